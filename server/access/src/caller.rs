//! The caller's identity, and what its role and scope permit.

use leasehold_convert::from_wire::Sender;
use leasehold_core::command;
use leasehold_core::{ClientId, Principal, Scope};
use leasehold_node::Operator;
use leasehold_wire::api::{Code, CycleStep, Problem, Role};
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::sync::Arc;

/// What a route requires of its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Permission {
    /// Anybody may call it.
    None,
    /// See locks and their history.
    Read,
    /// Acquire, renew and release.
    Lock,
    /// See the leases of others, end their grants, and bind policies.
    Operate,
    /// Change credentials, policies, settings and membership.
    Administer,
}

impl Permission {
    /// The least role that has it.
    pub fn role(self) -> Option<Role> {
        match self {
            Self::None => None,
            Self::Read => Some(Role::Viewer),
            Self::Lock => Some(Role::Client),
            Self::Operate => Some(Role::Operator),
            Self::Administer => Some(Role::Admin),
        }
    }
}

/// A 401 or a 403, or the 503 of a node that cannot tell.
pub type Denied = Box<Problem<'static>>;

pub(crate) fn unauthenticated(reason: &'static str, detail: impl Into<String>) -> Denied {
    let problem = Problem::new(401, Code::Unauthenticated, detail.into());
    Box::new(problem.with_reason(reason))
}

fn forbidden(reason: &'static str, detail: String) -> Denied {
    Box::new(Problem::new(403, Code::Forbidden, detail).with_reason(reason))
}

/// A stranger's text in a message.
pub fn quoted(text: &str) -> String {
    /// Enough to recognise a value, and too little to flood a log.
    const SHOWN_CHARS: usize = 200;

    let escaped = text.escape_debug().to_string();
    let ellipsis = if escaped.chars().count() > SHOWN_CHARS { "…" } else { "" };
    format!("`{escaped:.SHOWN_CHARS$}{ellipsis}`")
}

/// What a credential stands for.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The owner of its grants.
    pub principal: Principal,
    /// What it may do.
    pub role: Role,
    /// The resources that it may change.
    pub scope: Scope,
    /// The resources that it may read. They include `scope`.
    pub read_scope: Scope,
    pub(crate) basis: Basis,
}

/// Why a caller has its identity.
#[derive(Debug, Clone)]
pub(crate) enum Basis {
    /// The node asks for no credential, or another node vouches for the caller.
    Trust,
    /// The node's admin credential, by its id.
    File(String),
    /// A replicated credential, by its id.
    Stored(String),
    /// It was refused, and may use only the routes that need no permission.
    Stranger(Denied),
}

impl Identity {
    /// An admin.
    pub(crate) fn new(principal: Principal, basis: Basis) -> Self {
        let (scope, read_scope) = Default::default();
        Self { principal, role: Role::Admin, scope, read_scope, basis }
    }

    /// The id of its credential, if it has one.
    pub fn credential(&self) -> Option<&str> {
        match &self.basis {
            Basis::File(id) | Basis::Stored(id) => Some(id),
            Basis::Trust | Basis::Stranger(_) => None,
        }
    }

    /// Whether an admin can revoke or replace its credential through the API.
    pub fn is_revocable(&self) -> bool {
        matches!(self.basis, Basis::Stored(_))
    }

    /// Whether its role has the permission.
    pub fn may(&self, permission: Permission) -> Result<(), Denied> {
        let Some(needed) = permission.role() else { return Ok(()) };
        match &self.basis {
            Basis::Stranger(why) => Err(why.clone()),
            _ if self.role >= needed => Ok(()),
            _ => {
                let Self { principal, role, .. } = self;
                let detail = format!(
                    "permission denied: this request needs the role {needed}, and `{principal}` \
                     has the role {role}"
                );
                Err(forbidden("role", detail))
            }
        }
    }

    /// A stream keeps the rights that it was opened with, so its client has to open it again.
    pub fn has_rights_of(&self, before: &Self) -> Result<(), Denied> {
        if (self.role, &self.scope, &self.read_scope)
            == (before.role, &before.scope, &before.read_scope)
        {
            return Ok(());
        }
        Err(forbidden(
            "scope",
            "the credential was replaced, and its role or scope changed while the request was \
             open: send the request again"
                .to_owned(),
        ))
    }

    /// Whether it may take or end the lock of a resource, as far as its role allows that.
    pub fn may_change(&self, resource: &str) -> Result<(), Denied> {
        self.within(&self.scope, self.scope.covers(resource), || quoted(resource))
    }

    /// Whether it may see the lock of a resource.
    pub fn may_read(&self, resource: &str) -> Result<(), Denied> {
        self.within(&self.read_scope, self.read_scope.covers(resource), || quoted(resource))
    }

    /// Refuses a filter that can match nothing in its scope: an empty answer would mislead.
    pub fn may_search(&self, prefix: Option<&str>, domain: Option<&str>) -> Result<(), Denied> {
        let below = domain
            .filter(|it| *it != leasehold_core::name::DEFAULT_DOMAIN)
            .map(|it| format!("{it}/"));
        prefix.into_iter().chain(below.as_deref()).try_for_each(|prefix| {
            self.within(&self.read_scope, self.read_scope.meets_prefix(prefix), || quoted(prefix))
        })
    }

    /// Whether it may see all of a domain.
    pub fn may_read_domain(&self, domain: &str) -> Result<(), Denied> {
        let what = || format!("the whole domain {}", quoted(domain));
        self.within(&self.read_scope, self.read_scope.covers_domain(domain), what)
    }

    /// Refuses, unless `is_within`, with the name of what `scope` lacks.
    pub fn within(
        &self,
        scope: &Scope,
        is_within: bool,
        what: impl FnOnce() -> String,
    ) -> Result<(), Denied> {
        if is_within {
            return Ok(());
        }
        let (what, principal) = (what(), &self.principal);
        Err(forbidden(
            "scope",
            format!(
                "permission denied: this request needs a scope with {what}, and `{principal}` has \
                 the scope {scope}"
            ),
        ))
    }

    /// A cycle of waits may lead through the locks of others.
    pub fn hide_foreign(&self, cycle: Option<&mut Vec<CycleStep<'_>>>) {
        for step in cycle.into_iter().flatten().filter(|it| !self.read_scope.covers(&it.resource)) {
            *step = CycleStep::new("(hidden)", "(hidden)");
        }
    }
}

/// The sender of one request.
#[derive(Debug, Clone)]
pub struct Caller {
    /// Shared by the requests of one credential.
    pub identity: Arc<Identity>,
    /// Where the request came from.
    pub source: Option<SocketAddr>,
    /// When its credential ends, or the JWT, certificate or session that proved it.
    pub(crate) until_ms: Option<u64>,
    /// Only the node that has checked the certificate or the JWT knows it.
    pub(crate) anchor: Option<Anchor>,
}

/// The trust anchor of a proof, by its fingerprint. All that rests on it ends when it is taken away.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Anchor {
    /// A CA of `--tls-client-ca`.
    Ca([u8; 32]),
    /// A key of an issuer.
    Key([u8; 32]),
}

impl Deref for Caller {
    type Target = Identity;

    fn deref(&self) -> &Identity {
        &self.identity
    }
}

impl From<Identity> for Caller {
    fn from(identity: Identity) -> Self {
        Self { identity: Arc::new(identity), source: None, until_ms: None, anchor: None }
    }
}

impl Caller {
    /// The caller without a credential, where none is required. It may do everything.
    pub fn anonymous() -> Self {
        Identity::new(Principal::anonymous(), Basis::Trust).into()
    }

    /// The service itself, or a node that has shown the cluster key.
    pub fn service() -> Self {
        Identity::new(Principal::service(), Basis::Trust).into()
    }

    /// The same caller at this address.
    #[must_use]
    pub fn at(self, source: Option<SocketAddr>) -> Self {
        Self { source, ..self }
    }

    /// The same caller, without the end of its JWT, certificate or session.
    #[must_use]
    pub fn without_expiry(self) -> Self {
        Self { until_ms: None, ..self }
    }

    /// Whether it has shown a certificate or a JWT to this node.
    pub fn has_anchor(&self) -> bool {
        self.anchor.is_some()
    }

    /// A caller that was refused. It may use only the routes that need no permission.
    pub fn stranger(why: Denied) -> Self {
        let (scope, read_scope, basis) = (Scope::of([]), Scope::of([]), Basis::Stranger(why));
        Identity { principal: Principal::anonymous(), role: Role::Viewer, scope, read_scope, basis }
            .into()
    }

    /// One of the callers that a rule stands for.
    pub(crate) fn named(&self, principal: Principal) -> Self {
        Self { identity: Arc::new(Identity { principal, ..Identity::clone(self) }), ..self.clone() }
    }

    /// Ends at `until_ms` at the latest.
    pub(crate) fn until(self, until_ms: u64) -> Self {
        Self { until_ms: Some(self.until_ms.map_or(until_ms, |own| own.min(until_ms))), ..self }
    }

    /// The caller for the validation of its request.
    pub fn sender(&self) -> Sender<'_> {
        Sender::new(&self.principal, self.address())
    }

    /// Its IP address, with IPv4 in its own form.
    pub fn address(&self) -> Option<IpAddr> {
        self.source.map(|source| source.ip().to_canonical())
    }

    /// The caller for an audit record.
    pub fn operator(&self, reason: Arc<str>) -> Operator {
        let source = match self.source {
            // A proxy names no port.
            Some(from) if from.port() == 0 => from.ip().to_string(),
            Some(from) => from.to_string(),
            None => "unknown".to_owned(),
        };
        Operator { by: self.principal.clone(), source: Arc::from(source), reason }
    }

    /// The caller for the core's ownership checks.
    pub fn acting_for(&self, client: Option<ClientId>) -> command::Caller {
        command::Caller { principal: self.principal.clone(), client }
    }
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn a_shortened_value_ends_with_an_ellipsis() {
        let longest = "é".repeat(200);
        assert_eq!(quoted(&longest), format!("`{longest}`"));
        assert_eq!(quoted(&format!("{longest}x")), format!("`{longest}…`"));
    }
}
