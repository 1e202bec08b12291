//! Validates the JSON types of requests, and converts them to the commands and names of the lock
//! rules (`leasehold_core`).
//!
//! A parameter named `shape` is a request as it was parsed from JSON. Every error is an `Invalid`,
//! which becomes a 400 that names the field and says which values are allowed. Each value is
//! validated here once, so the code behind this module can rely on it.

mod job;

use leasehold_core::command::{self, Basis, ForceWhen, GrantRef, Holding, Report};
use leasehold_core::limits::{DomainLimits, Share};
use leasehold_core::name::NameError;
use leasehold_core::{ClientId, LeaseId, Limits, Owner, Principal, RequestId, ResourceName, Token};
use leasehold_node::{Node, Operation, Timing, Wait};
use leasehold_wire::api::policy_version::{NAME_ALLOWED, is_name};
use leasehold_wire::api::{self, Invalid, schema};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

/// Who has sent a request.
#[derive(Debug, Clone, Copy)]
pub struct Sender<'a> {
    principal: &'a Principal,
    address: Option<IpAddr>,
}

impl<'a> Sender<'a> {
    /// `principal` must be the caller's authenticated name, because it will own the grants and
    /// leases that the request creates.
    pub fn new(principal: &'a Principal, address: Option<IpAddr>) -> Self {
        Self { principal, address }
    }

    fn owner(self, client: ClientId) -> Owner {
        Owner { principal: self.principal.clone(), client }
    }
}

/// What the validation of a request needs besides the request: its sender, the cluster's limits,
/// and a source of ids for new leases.
#[expect(missing_debug_implementations, reason = "it holds the node")]
pub struct Rules<'a> {
    sender: Sender<'a>,
    limits: Limits,
    ids: &'a dyn LeaseIds,
}

impl<'a> Rules<'a> {
    /// Uses the limits that are in force at `node`.
    pub fn new(sender: Sender<'a>, node: &'a Node) -> Self {
        Self { sender, limits: node.limits(), ids: node }
    }
}

/// Makes ids for new leases. It is a trait so that tests need no node.
trait LeaseIds {
    fn new_lease_id(&self) -> LeaseId;
}

impl LeaseIds for Node {
    fn new_lease_id(&self) -> LeaseId {
        Self::new_lease_id(self)
    }
}

/// Validates an acquire. Returns the command, and what only the leader needs to know.
/// `key` is the value of the `Idempotency-Key` header.
pub fn acquire(
    shape: api::Acquire<'_>,
    key: Option<&str>,
    rules: &Rules<'_>,
) -> Result<(command::Acquire, Wait), Invalid> {
    let job = job::run_request(&shape)?;
    let permits = shape.permits.map(|number| permits(number, shape.mode)).transpose()?;
    let resource = resource(&shape.resource)?;
    let owner = rules.sender.owner(client_id(&shape.client_id)?);
    let wait_ms = wait_ms(shape.wait_ms)?;
    let command = command::Acquire {
        resource,
        owner,
        // The lease for the grant: a new one with this TTL, or an existing one.
        basis: basis(shape.ttl_ms, shape.lease_id.as_deref(), rules)?,
        mode: mode(shape.mode),
        wait: wait_ms > 0,
        request_id: one_request_id(shape.request_id.as_deref(), key)?,
        // The lock passes on unless the new holder renews or releases it within this time.
        claim_ms: claim_ms(shape.claim_ms, &rules.limits)?,
        keep_place: shape.keep_place,
        // The locks that the client says it holds already, for deadlock detection.
        holding: holding(&shape.holding)?,
        metadata: shape.metadata.map(metadata),
        address: rules.sender.address,
        // This field, `ttl_cap_ms`, `policies` and `approval` are not the client's to choose. They
        // are filled in when the policies (the operator's rules) evaluate the request.
        priority: 0,
        ttl_cap_ms: None,
        permits,
        policies: None,
        approval: leasehold_core::Approval::default(),
        job,
    };
    let hold_target_ms = shape.hold_target_ms.map(hold_target_ms).transpose()?;
    Ok((command, Wait { hold_target_ms, ..Wait::of(wait_ms) }))
}

fn hold_target_ms(ms: u64) -> Result<u32, Invalid> {
    let (least_ms, most_ms) = api::SetDomain::HOLD_TARGET_MS.into_inner();
    number_within("hold_target_ms", ms, least_ms, most_ms).map(|ms| ms as u32)
}

/// The grant to renew, and its new TTL if the request has one.
pub fn renew(
    shape: &api::Renew<'_>,
    rules: &Rules<'_>,
) -> Result<(GrantRef, Option<u64>), Invalid> {
    let grant = grant_ref(&shape.resource, shape.token, shape.client_id.as_deref(), rules.sender)?;
    let ttl_ms = shape.ttl_ms.map(|ms| ttl_ms(ms, &rules.limits)).transpose()?;
    Ok((grant, ttl_ms))
}

/// The grant to release, and what its holder says about the work.
pub fn release(
    shape: &api::Release<'_>,
    sender: Sender<'_>,
) -> Result<(GrantRef, Report), Invalid> {
    let grant = grant_ref(&shape.resource, shape.token, shape.client_id.as_deref(), sender)?;
    Ok((grant, job::report(shape)?))
}

/// Validates a request to cancel a wait. Returns the waiter, and the id of its acquire request.
pub fn cancel_wait(
    shape: &api::CancelWait<'_>,
    sender: Sender<'_>,
) -> Result<(Owner, RequestId), Invalid> {
    let owner = sender.owner(client_id(&shape.client_id)?);
    Ok((owner, request_id("request_id", &shape.request_id)?))
}

/// Validates a withdrawal, with which a client takes back an acquire that it has given up on.
pub fn withdraw(
    shape: &api::Withdraw<'_>,
    sender: Sender<'_>,
) -> Result<command::Withdraw, Invalid> {
    let owner = sender.owner(client_id(&shape.client_id)?);
    let id = request_id("request_id", &shape.request_id)?;
    Ok(command::Withdraw::new(owner, id, resource(&shape.resource)?))
}

/// The resource and the token to check.
pub fn fence_check(shape: &api::FenceCheck<'_>) -> Result<(ResourceName, Token), Invalid> {
    Ok((resource(&shape.resource)?, token(shape.token)?))
}

/// Validates a request to open a lease, and chooses the id of the new lease.
pub fn open_lease(
    shape: api::OpenLease<'_>,
    rules: &Rules<'_>,
) -> Result<command::OpenLease, Invalid> {
    Ok(command::OpenLease {
        owner: rules.sender.owner(client_id(&shape.client_id)?),
        ttl_ms: ttl_ms(shape.ttl_ms, &rules.limits)?,
        metadata: shape.metadata.map(metadata),
        address: rules.sender.address,
        lease: rules.ids.new_lease_id(),
    })
}

/// The leases to renew, and who renews them.
pub fn keep_alive_many(
    shape: &api::KeepAliveMany<'_>,
    sender: Sender<'_>,
) -> Result<(command::Caller, Vec<LeaseId>), Invalid> {
    bounded("lease_ids", shape.lease_ids.len(), api::KeepAliveMany::LEASES_MAX)?;
    let leases = shape.lease_ids.iter().enumerate().map(|(index, text)| {
        lease_id(text).map_err(|invalid| within(&format!("lease_ids[{index}]"), invalid))
    });
    Ok((acting_for(shape.client_id.as_deref(), sender)?, leases.collect::<Result<_, _>>()?))
}

/// Validates a batch without the flag `independent`, whose operations run in order. One invalid
/// operation rejects the whole batch.
pub fn batch(shape: api::Batch<'_>, rules: &Rules<'_>) -> Result<Vec<Operation>, Invalid> {
    bounded("operations", shape.operations.len(), api::Batch::OPERATIONS_MAX)?;
    let operations = shape.operations.into_iter().enumerate().map(|(index, raw)| {
        let read = raw.in_order().and_then(|shape| operation(shape, rules));
        read.map_err(|invalid| within(&format!("operations[{index}]."), invalid))
    });
    operations.collect()
}

fn operation(shape: api::Operation<'_>, rules: &Rules<'_>) -> Result<Operation, Invalid> {
    match shape {
        api::Operation::Acquire(shape) => {
            acquire(shape, None, rules).map(|(command, wait)| Operation::Acquire(command, wait))
        }
        api::Operation::Renew(shape) => renew(&shape, rules)
            .map(|(grant, ttl_ms)| Operation::Renew(grant, ttl_ms.map(Into::into))),
        api::Operation::Release(shape) => {
            release(&shape, rules.sender).map(|(grant, report)| Operation::Release(grant, report))
        }
        _ => Err(Invalid::field("op", "is not known", "acquire, renew or release")),
    }
}

fn grant_ref(
    name: &str,
    number: u64,
    client: Option<&str>,
    sender: Sender<'_>,
) -> Result<GrantRef, Invalid> {
    Ok(GrantRef {
        resource: resource(name)?,
        token: token(number)?,
        caller: acting_for(client, sender)?,
    })
}

/// Validates an optional client id, and pairs it with the sender's principal. The lock rules use
/// the pair to check who owns a grant or a lease.
pub fn acting_for(client: Option<&str>, sender: Sender<'_>) -> Result<command::Caller, Invalid> {
    let client = client.map(client_id).transpose()?;
    Ok(command::Caller { principal: sender.principal.clone(), client })
}

/// Validates the field `resource`, the name of a lock.
pub fn resource(text: &str) -> Result<ResourceName, Invalid> {
    ResourceName::parse(text).map_err(|cause| name("resource", cause, ResourceName::MAX_BYTES))
}

/// Validates the field `client_id`, a label that the client chooses for itself.
pub fn client_id(text: &str) -> Result<ClientId, Invalid> {
    ClientId::parse(text).map_err(|cause| name("client_id", cause, ClientId::MAX_BYTES))
}

/// Validates a request id. `field` names the field or header in an error.
pub fn request_id(field: &'static str, text: &str) -> Result<RequestId, Invalid> {
    RequestId::parse(text).map_err(|cause| name(field, cause, RequestId::MAX_BYTES))
}

fn name(field: &'static str, cause: NameError, max_bytes: usize) -> Invalid {
    let allowed = format!("1 to {max_bytes} bytes of UTF-8 without control characters");
    Invalid::field(field, cause.to_string(), allowed)
}

/// The request id from the body, from the header, or from both if they agree.
fn one_request_id(body: Option<&str>, key: Option<&str>) -> Result<Option<RequestId>, Invalid> {
    match (body, key) {
        (None, None) => Ok(None),
        (Some(body), None) => request_id("request_id", body).map(Some),
        (None, Some(key)) => request_id("Idempotency-Key", key).map(Some),
        (Some(body), Some(key)) if body == key => request_id("request_id", body).map(Some),
        (Some(_), Some(_)) => Err(Invalid::field(
            "request_id",
            "must match the Idempotency-Key header if both are given",
            "one of them, or both with the same value",
        )),
    }
}

/// Validates a forced release. Returns the resource and the token of the grant, and when to end it.
pub fn force_release(
    shape: &api::ForceRelease<'_>,
) -> Result<(ResourceName, Token, ForceWhen), Invalid> {
    let when = match shape.when {
        api::ForceWhen::Drain => ForceWhen::Drain,
        api::ForceWhen::Now => ForceWhen::Now,
    };
    Ok((resource(&shape.resource)?, token(shape.token)?, when))
}

/// Validates the reason that an operator gives for the audit log.
pub fn reason(text: &str) -> Result<Arc<str>, Invalid> {
    let max = api::ForceRelease::REASON_MAX;
    if (1..=max).contains(&text.len()) && !text.chars().any(char::is_control) {
        return Ok(Arc::from(text));
    }
    let allowed = format!("1 to {max} bytes without control characters");
    Err(Invalid::field("reason", format!("must have {allowed}"), allowed))
}

/// Like [`reason()`], but for a reason that is optional. A missing one becomes the empty string.
pub fn reason_or_none(text: Option<&str>) -> Result<Arc<str>, Invalid> {
    text.map_or_else(|| Ok(Arc::from("")), reason)
}

/// Validates the id of a node. `field` names the field in an error.
pub fn node_id(field: &'static str, number: u64) -> Result<u64, Invalid> {
    number_within(field, number, 1, schema::EXACT_MAX)
}

/// Checks that a peer address has the form `HOST:PORT`. Whether it can be reached is checked later,
/// by the node.
pub fn peer_addr(text: &str) -> Result<&str, Invalid> {
    let legal = |host: &str| {
        let odd = |c: char| matches!(c, '\0'..=' ' | '\u{7f}'..='\u{9f}' | '/' | '@');
        !host.is_empty() && !host.contains(odd)
    };
    let digits = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    let port = |port: &str| digits(port) && port.parse::<u16>().is_ok_and(|port| port > 0);
    let fits = text.chars().count() <= schema::ADDR_MAX as usize
        && text.rsplit_once(':').is_some_and(|(host, at)| legal(host) && port(at));
    fits.then_some(text).ok_or_else(|| {
        Invalid::field(
            "peer_addr",
            "is not a valid address: write HOST:PORT",
            "HOST:PORT, as 10.0.0.4:7171",
        )
    })
}

/// Validates a domain: the part of a resource's name before the first slash.
pub fn domain(text: &str) -> Result<Arc<str>, Invalid> {
    let allowed = "the name of a resource up to its first slash, or default";
    let problem = match ResourceName::parse(text) {
        Err(cause) => cause.to_string(),
        Ok(name) if text.contains('/') => {
            format!("is {text:?}, but a domain has no slash: write {:?}", name.domain())
        }
        Ok(_) => return Ok(Arc::from(text)),
    };
    Err(Invalid::field("domain", problem, allowed))
}

/// The start of a resource's name. An empty prefix matches every name.
pub fn prefix(text: &str) -> Result<String, Invalid> {
    name_part("prefix", text)
}

/// A part of a resource's name, which may be empty.
pub fn name_part(field: &'static str, text: &str) -> Result<String, Invalid> {
    match ResourceName::parse(text) {
        Ok(_) | Err(NameError::Empty) => Ok(text.to_owned()),
        Err(cause) => Err(name(field, cause, ResourceName::MAX_BYTES)),
    }
}

/// Validates the settings that replace a domain's `old` ones.
///
/// If the request omits `hold_target_ms`, which protects a slow database behind the domain's locks,
/// the old value stays, and only a zero removes it. Otherwise a program that does not know the
/// field would remove that protection with every change that it makes.
pub fn domain_limits(shape: &api::SetDomain, old: DomainLimits) -> Result<DomainLimits, Invalid> {
    let read = |field, number: Option<u64>, max| {
        let number = number.map(|number| number_within(field, number, 1, max)).transpose()?;
        Ok::<_, Invalid>(number.and_then(|number| u32::try_from(number).ok()))
    };
    let queue_max = read("queue_max", shape.queue_max, QUEUE_MAX)?;
    let weight = read("share", shape.share, api::SetDomain::SHARE_MAX)?;
    let hold_target_ms = match shape.hold_target_ms {
        None => old.hold_target_ms,
        Some(0) => None,
        Some(ms) => Some(hold_target_ms(ms)?),
    };
    Ok(DomainLimits {
        queue_max,
        hold_target_ms,
        share: Share { weight, strict: shape.strict_latency, long_waits: shape.long_waits },
    })
}

/// The highest `queue_max` of a domain, which is stored as a `u32`.
const QUEUE_MAX: u64 = u32::MAX as u64;

/// Validates the name of a policy or a binding, or the id of a credential.
pub fn catalog_name(field: &'static str, text: &str) -> Result<String, Invalid> {
    is_name(text).then(|| text.to_owned()).ok_or_else(|| {
        let shown = text.escape_debug().to_string();
        Invalid::field(
            field,
            format!("is `{shown:.80}`, and must have {NAME_ALLOWED}"),
            NAME_ALLOWED,
        )
    })
}

/// Parses the field `lease_id`, which has 32 hexadecimal digits.
pub fn lease_id(text: &str) -> Result<LeaseId, Invalid> {
    LeaseId::parse(text).ok_or_else(|| {
        Invalid::field(
            "lease_id",
            "is not the id of a lease, which has 32 lower-case hexadecimal digits",
            "32 hexadecimal digits in lower case",
        )
    })
}

fn token(number: u64) -> Result<Token, Invalid> {
    number_within("token", number, 1, Token::LIMIT - 1).map(Token)
}

fn ttl_ms(number: u64, limits: &Limits) -> Result<u64, Invalid> {
    let Limits { ttl_min_ms: min, ttl_max_ms: max, .. } = *limits;
    // If the minimum is the one that follows from the cluster's election timing, say so, because
    // the operator has probably not set it.
    if number < min && [Timing::LAN, Timing::WAN].iter().any(|timing| timing.ttl_min_ms() == min) {
        let what = format!(
            "is {number}, and must be from {min} (the time of two elections in this cluster) \
                 to {max}"
        );
        return Err(Invalid::field("ttl_ms", what, format!("{min} to {max}")));
    }
    number_within("ttl_ms", number, min, max)
}

fn permits(number: u64, mode: api::Mode) -> Result<u16, Invalid> {
    let permits = number_within("permits", number, 1, api::PERMITS_MAX.into())?;
    if mode == api::Mode::Exclusive {
        let problem =
            format!("is exclusive, but a semaphore (`permits` {permits}) needs the mode shared");
        return Err(Invalid::field("mode", problem, "shared"));
    }
    Ok(permits as u16)
}

fn wait_ms(number: u64) -> Result<u64, Invalid> {
    number_within("wait_ms", number, 0, api::Acquire::WAIT_MS_MAX)
}

fn claim_ms(number: Option<u64>, limits: &Limits) -> Result<Option<u64>, Invalid> {
    number.map(|ms| number_within("claim_ms", ms, 1, limits.ttl_max_ms)).transpose()
}

/// Checks that the `number` in `field` is from `min` to `max`, inclusive.
pub fn number_within(field: &'static str, number: u64, min: u64, max: u64) -> Result<u64, Invalid> {
    if (min..=max).contains(&number) {
        return Ok(number);
    }
    let allowed = format!("{min} to {max}");
    Err(Invalid::field(field, format!("must be from {allowed}, and is {number}"), allowed))
}

/// Checks that the list in `field` has at most `max` items.
pub fn bounded(field: &'static str, length: usize, max: usize) -> Result<(), Invalid> {
    if length <= max {
        return Ok(());
    }
    Err(Invalid::field(
        field,
        format!("has {length} items, but at most {max} are allowed"),
        format!("at most {max} items"),
    ))
}

/// Decides which lease the grant will belong to: a new one of its own with the TTL `ttl`, or the
/// existing `lease`.
fn basis(ttl: Option<u64>, lease: Option<&str>, rules: &Rules<'_>) -> Result<Basis, Invalid> {
    const ALLOWED: &str = "either ttl_ms or lease_id";
    match (ttl, lease) {
        (Some(ttl), None) => {
            let ttl_ms = ttl_ms(ttl, &rules.limits)?;
            Ok(Basis::Single { lease: rules.ids.new_lease_id(), ttl_ms })
        }
        (None, Some(lease)) => lease_id(lease).map(|lease| Basis::Explicit { lease }),
        (None, None) => {
            Err(Invalid::field("ttl_ms", "is required unless `lease_id` is given", ALLOWED))
        }
        (Some(_), Some(_)) => Err(Invalid::field(
            "lease_id",
            "cannot be combined with `ttl_ms`: a lease has its own TTL",
            ALLOWED,
        )),
    }
}

fn mode(mode: api::Mode) -> command::Mode {
    match mode {
        api::Mode::Exclusive => command::Mode::Exclusive,
        api::Mode::Shared => command::Mode::Shared,
    }
}

/// Validates the grants that the client says it already holds, which deadlock detection uses.
fn holding(grants: &[api::Holding<'_>]) -> Result<Vec<Holding>, Invalid> {
    bounded("holding", grants.len(), api::Acquire::HOLDING_MAX)?;
    let read = |grant: &api::Holding<'_>| {
        Ok(Holding { resource: resource(&grant.resource)?, token: token(grant.token)? })
    };
    let grants = grants.iter().enumerate().map(|(index, grant)| {
        read(grant).map_err(|invalid| within(&format!("holding[{index}]."), invalid))
    });
    grants.collect()
}

fn metadata(pairs: api::Metadata<'_>) -> command::Metadata {
    pairs.0.into_iter().map(|(name, value)| (Arc::from(&*name), Arc::from(&*value))).collect()
}

/// Makes an error name its place in a list. If `path` ends in a dot, as in `operations[2].`, it is
/// put before the error's field. Otherwise it replaces that field.
fn within(path: &str, invalid: Invalid) -> Invalid {
    let field = match (path.ends_with('.'), &invalid.field) {
        (true, Some(inner)) => format!("{path}{inner}"),
        _ => path.trim_end_matches('.').to_owned(),
    };
    Invalid { field: Some(Cow::Owned(field)), ..invalid }
}

#[cfg(test)]
mod tests;
