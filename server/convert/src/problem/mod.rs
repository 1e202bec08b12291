//! Converts each failure of the node to a `Problem`, the JSON body of an error response: an HTTP
//! status, an error code for programs, a message for people, and fields with details.
//!
//! If a retry can help, the problem suggests a delay in `retry_after_ms`. The delays here are base
//! values, to which [`spread`] adds jitter before the problem is sent.

pub mod cluster;
mod job;
mod overload;

pub use overload::{busy, out_of_time};

use crate::to_wire::date;
use crate::{ApiError, to_wire};
use leasehold_core::command::Holding;
use leasehold_core::outcome::{Blockers, Bound, CycleStep, Grant, Refusal};
use leasehold_node::{CATALOG_WAITERS_MAX, Failure, Gone, Holder, OverQuota, WaitTimeout};
use leasehold_wire::api::{BatchResult, Code, Problem};

/// Retry delay for a short-lived cause.
pub(crate) const SOON_MS: u64 = 1_000;
/// Retry delay during an election. It is short, so that clients add little to the 1-2 s outage.
const ELECTION_MS: u64 = 250;
/// Retry delay at a limit on capacity, where any release or expiry makes room. Jitter only shortens
/// it.
const ROOM_MS: u64 = 2_000;
/// Retry delay when an operator has to act.
const LATER_MS: u64 = 5_000;

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        // Whether the request had waited for the Raft log before it was refused. `Gate` is a
        // refusal by admission control.
        let was_queued = match &failure {
            Failure::Gate(refusal) => refusal.was_queued,
            other => matches!(other, Failure::DeadlinePassed),
        };
        match failure {
            Failure::Internal(cause) => Self::internal(cause),
            other => Self { was_queued, ..without_jitter(other).into() },
        }
    }
}

/// Converts a failure to its problem, with jitter on the retry delay. It is for failures that do
/// not become an [`ApiError`] directly, such as that of one operation in a batch.
pub fn of(failure: Failure) -> Problem<'static> {
    let mut problem = without_jitter(failure);
    spread(&mut problem);
    problem
}

/// Adds jitter to the retry delay, so that refused clients do not all retry at the same moment.
///
/// - If a policy refuses the request until a given time, the delay lasts until then. An earlier
///   retry would fail, so up to a second is added.
/// - If the delay was predicted from a position in the lock's queue, it is also the earliest useful
///   time, so up to 25 % is added.
/// - After a refusal for lack of capacity, the delay becomes 25 to 100 % of its value.
pub fn spread(problem: &mut Problem<'_>) {
    let is_not_yet = problem.is_not_yet();
    let full = problem.max.is_some()
        || matches!(problem.code, Code::Shed | Code::Overloaded | Code::StorageFull);
    match &mut problem.retry_after_ms {
        Some(ms) if is_not_yet => *ms += fastrand::u64(..SOON_MS),
        Some(ms) if problem.position.is_some() => *ms += fastrand::u64(..=*ms / 4),
        Some(ms) if full => *ms = fastrand::u64(*ms / 4..=*ms),
        _ => {}
    }
}

fn without_jitter(failure: Failure) -> Problem<'static> {
    match failure {
        Failure::Refused(refusal) => refused(refusal),
        Failure::Held { holders, holders_total, queue_length } => {
            held(&holders, holders_total, queue_length)
        }
        // An operation of a batch that the client must send again by itself, for example because it
        // has to wait for its lock.
        Failure::ContinueAlone { is_held } => {
            let code = if is_held { Code::Held } else { Code::NotReady };
            Problem::new(BatchResult::CONTINUE_ALONE, code, "send it as a request of its own")
        }
        Failure::WaitTimeout(timeout) => wait_timeout(&timeout),
Failure::Denied => Problem::new(403, Code::PolicyDenied, "a policy denied another attempt of this request, which ends the wait"),
Failure::NotEvaluated => soon(Code::PolicyUnavailable, "the policies gave no verdict in time; nothing was granted: send the request again"),
        Failure::WaitRefused(refused) => overload::wait_refused(&refused),
        Failure::HoldersSlow(slow) => overload::holders_slow(*slow),
        Failure::Gate(refusal) => overload::at_gate(&refusal),
        Failure::Gone(gone) => self::gone(gone),
        Failure::NotHolding { named, grant } => not_holding(&named, grant.as_deref()),
        Failure::ClientFull { max } => client_full(max),
        Failure::TeamFull(over) => team_full(&over),
        Failure::JobsFull(full) => job::full(full),
        Failure::JobsUnsupported { command_version } => job::not_yet_supported(command_version),
        Failure::MemoryShort { max } => memory_short(max),
        // The catalog is the replicated store of policies and credentials.
        Failure::CatalogBusy => busy("policies", "changes of policies", CATALOG_WAITERS_MAX),
        Failure::CatalogChanged => Problem::new(
            409,
            Code::Conflict,
            "the change conflicted with a concurrent change and was not applied: send it again",
        ),
        Failure::NoLeader => no_leader("the cluster has no leader; try again shortly"),
        Failure::CommandVersionTooLow { needs, command_version } => Problem::new(
            503,
            Code::NotReady,
            format!(
                "this request needs command version {needs} (the format of Raft log entries), \
                     but the cluster is at {command_version} until all of its members are upgraded and run \
                     without --command-version-max"
            ),
        )
        .with_retry_after_ms(LATER_MS),
        Failure::Overloaded => soon(Code::Overloaded, "the node is overloaded"),
        Failure::OutcomeUnknown { request_id } => outcome_unknown(request_id.as_ref()),
        Failure::StorageFull => Problem::new(
            503,
            Code::StorageFull,
            "the disk is full, except for the space reserved for releasing locks",
        )
        .with_retry_after_ms(LATER_MS),
        Failure::ShuttingDown => soon(Code::ShuttingDown, "the node is stopping"),
        Failure::DeadlinePassed => {
            out_of_time("the request timed out while it waited for the Raft log; nothing was done")
        }
        Failure::AnswerTooLarge => Problem::new(
            400,
            Code::InvalidRequest,
            "the response is too large to forward between nodes: ask with a smaller `limit`, \
                 or ask the leader itself",
        )
        .with_field("limit"),
        Failure::Internal(cause) => {
            // Only `of` gets here, whose result has no room for the cause, so log it now. An
            // `ApiError` keeps the cause, and the HTTP layer logs it with the trace id.
            tracing::error!(cause, "operation failed");
            *ApiError::internal(cause).problem
        }
    }
}

fn refused(refusal: Refusal) -> Problem<'static> {
    match refusal {
        Refusal::Held(blockers) => blocked(&blockers),
        Refusal::AlreadyRan { resource, run } => job::already_ran(&resource, &run),
        Refusal::NoJob => {
            Problem::new(404, Code::NotFound, "no job has this name").with_field("resource")
        }
        Refusal::Full { bound, max, queue_length } => full(bound, max, queue_length),
        Refusal::WouldDeadlock { cycle } => deadlock(&cycle),
        Refusal::TtlOutOfRange { min_ms, max_ms } => ttl_out_of_range(min_ms, max_ms),
        Refusal::TtlAboveCap { cap_ms } => ttl_above_cap(cap_ms),
        Refusal::LeaseIsExplicit => {
            let detail = "`ttl_ms` cannot be changed for this grant: the grant is attached to a \
                lease that was opened separately, and that lease's TTL is fixed";
            Problem::new(409, Code::Conflict, detail).with_field("ttl_ms")
        }
        Refusal::LeaseIsSingle => {
            let detail =
                "the lease was opened for a single grant, so no other grant can be attached to it";
            Problem::new(409, Code::Conflict, detail).with_field("lease_id")
        }
        Refusal::LeaseEnded { how, ended_at_ms } => {
            let mut problem = Problem::new(410, Code::LeaseEnded, "the lease has ended");
            problem.how = how.map(|how| to_wire::ended_how(how).into());
            problem.ended_at = ended_at_ms.map(date);
            problem
        }
        Refusal::LeaseUnknown => {
            let detail = "no such lease: it never existed, or ended too long ago to be on record";
            Problem::new(404, Code::NotFound, detail).with_field("lease_id")
        }
        Refusal::NotOwner => {
            let detail = "the lease belongs to another client";
            Problem::new(403, Code::Forbidden, detail).with_field("lease_id")
        }
        Refusal::NotLive => Problem::new(410, Code::GrantEnded, "the grant has ended"),
        Refusal::NotHolder => {
            Problem::new(409, Code::NotHolder, "the grant belongs to another client")
        }
        Refusal::Draining => {
            let detail = "an operator is force-releasing the grant, so it can no longer be renewed";
            Problem::new(409, Code::Conflict, detail).with_reason("draining")
        }
        Refusal::RequestEnded { token, how, ended_at_ms } => {
            let mut problem = Problem::new(
                410,
                Code::GrantEnded,
                "the grant or wait that this request refers to has already ended",
            );
            problem.how = Some(to_wire::ended_how(how).into());
            problem.ended_at = Some(date(ended_at_ms));
            problem.token = token.map(|token| token.0);
            problem
        }
        Refusal::RequestReused => {
            let detail = "this request id was already used for a different request";
            Problem::new(422, Code::RequestIdReused, detail).with_field("request_id")
        }
        Refusal::VersionDiffers { current } => {
            let current = current.map_or_else(|| "none".to_owned(), |now| now.0.to_string());
            let detail = format!("version conflict: the current version is {current}");
            let mut problem = Problem::new(412, Code::PreconditionFailed, detail);
            problem.current = Some(current.into());
            problem
        }
        Refusal::NotWaiting => Problem::new(
            404,
            Code::NotFound,
            "no such acquire request is waiting for a lock: its wait has ended, or never began",
        )
        .with_reason("not_waiting"),
        Refusal::GrantsPaused { pause_ms } => {
            let detail = "the service was restored from a backup, or may have lost the end of its \
                Raft log; grants are paused until all earlier leases must have expired, unless an \
                admin runs `leasehold cluster lift-hold --reason TEXT`";
            Problem::new(503, Code::NotReady, detail).with_retry_after_ms(pause_ms.max(50))
        }
        // What the policies saw had changed by the time of the grant, so nothing was granted.
        Refusal::Outdated(_) => soon(
            Code::NotReady,
            "the state kept changing while the policies were evaluated; nothing was done: send the request again",
        ),
        // The command had no effect, because it was decided in another Raft term, or because the
        // wait, grant or lease that it concerns has changed since.
        Refusal::Void => no_leader("the leader changed; nothing was done"),
    }
}

fn no_leader(detail: &'static str) -> Problem<'static> {
    Problem::new(503, Code::NoLeader, detail).with_retry_after_ms(ELECTION_MS)
}

fn blocked(blockers: &Blockers) -> Problem<'static> {
    let holders: Vec<Holder> = blockers.holders.iter().cloned().map(Holder::from).collect();
    held(&holders, blockers.holders_total, blockers.queue_length)
}

fn held(holders: &[Holder], total: usize, queue_length: usize) -> Problem<'static> {
    let detail = who_holds(holders, total);
    let mut problem = Problem::new(409, Code::Held, detail);
    problem.holders = Some(to_wire::holders(holders));
    problem.holders_total = Some(total);
    problem.queue_length = Some(queue_length);
    problem
}

/// Says who holds the lock. The message names the lock, because a client may have asked for several
/// locks in one call.
fn who_holds(holders: &[Holder], total: usize) -> String {
    let Some(Holder { grant, .. }) = holders.first() else {
        return "other clients are queued for the lock".to_owned();
    };
    let client = match to_wire::principal(&grant.owner.principal) {
        Some(principal) => format!("{} ({principal})", grant.owner.client),
        None => grant.owner.client.to_string(),
    };
    let who = match (total, grant.address) {
        (1, Some(address)) => format!("{client} from {address}"),
        (1, None) => client,
        _ => format!("{total} clients"),
    };
    match grant.permit {
        Some(permit) if total < usize::from(permit.permits) => format!(
            "{total} of the {} permits of the semaphore `{}` are held by {who}",
            permit.permits, grant.resource
        ),
        Some(_) => format!("the permits of the semaphore `{}` are held by {who}", grant.resource),
        None => format!("the lock `{}` is held by {who}", grant.resource),
    }
}

/// The problem for an acquire whose field `holding` claims a grant that the client does not have.
/// `grant` is the grant that has the claimed token, if there is one.
fn not_holding(named: &Holding, grant: Option<&Grant>) -> Problem<'static> {
    let Holding { resource, token } = named;
    let why = match grant {
        None => "that token was never issued".to_owned(),
        Some(grant) if grant.resource != *resource => {
            "that token belongs to another resource".to_owned()
        }
        Some(grant) => {
            format!(
                "that token was granted to {}: ask with that client_id, or leave it out",
                grant.owner.client
            )
        }
    };
    let detail = format!(
        "the field `holding` says that the client holds {resource} with token {token}, but {why}"
    );
    Problem::new(409, Code::Conflict, detail).with_field("holding")
}

fn wait_timeout(timeout: &WaitTimeout) -> Problem<'static> {
    let holders = to_wire::holders(&timeout.holders);
    let detail = format!(
        "the lock was not granted within {} ms: {}",
        timeout.waited_ms,
        who_holds(&timeout.holders, timeout.holders_total)
    );
    let mut problem = Problem::new(409, Code::WaitTimeout, detail);
    problem.waited_ms = Some(timeout.waited_ms);
    problem.position = Some(timeout.position);
    problem.retry_after_ms = timeout.retry_after_ms;
    problem.holders = Some(holders);
    problem.holders_total = Some(timeout.holders_total);
    problem.queue_length = Some(timeout.queue_length);
    problem
}

/// The problem for a request that would exceed one of the lock table's limits.
fn full(bound: Bound, max: u64, queue_length: usize) -> Problem<'static> {
    let (reason, what, retry_ms) = match bound {
        Bound::Queue => ("queue_full", "waiters are queued for the lock", Some(SOON_MS)),
        Bound::ClientTickets => ("client", "requests of this client are queued", Some(SOON_MS)),
        Bound::LeaseItems => {
            ("capacity", "grants and queued requests are attached to the lease", Some(SOON_MS))
        }
        Bound::Tickets => ("capacity", "waiters are queued in total", Some(SOON_MS)),
        Bound::Grants => ("capacity", "grants are live in total", Some(ROOM_MS)),
        Bound::Leases => ("capacity", "leases are open in total", Some(ROOM_MS)),
        Bound::Metadata => ("capacity", "bytes of metadata are stored in total", Some(ROOM_MS)),
        Bound::Domains => ("capacity", "domains have settings of their own", None),
        Bound::CatalogWrite => (
            "capacity",
            "bytes is the most that one change of policies, bindings or credentials may write",
            None,
        ),
        Bound::CatalogKeys => ("capacity", "chunks of policies and bindings are stored", None),
        Bound::CatalogBytes => ("capacity", "bytes of policies and bindings are stored", None),
        // There is no retry delay, because waiting cannot help: an operator has to bootstrap a new
        // cluster.
        Bound::Tokens => (
            "capacity",
            "fencing tokens have been issued, and the token counter cannot go higher",
            None,
        ),
    };
    let mut problem = Problem::new(429, Code::Shed, format!("a limit is reached: {max} {what}"))
        .with_reason(reason)
        .with_max(max);
    problem.queue_length = Some(queue_length);
    problem.retry_after_ms = retry_ms;
    problem
}

fn client_full(max: u64) -> Problem<'static> {
    let detail = format!(
        "the client has reached client_grants_max ({max}), the limit on grants per client: \
         release some of its locks"
    );
    Problem::new(429, Code::Shed, detail)
        .with_retry_after_ms(ROOM_MS)
        .with_reason("client")
        .with_max(max)
}

/// The problem of a node that is near its memory limit. It is a 429, as at the limit `grants_max`,
/// and not a 503. After a 503, clients withdraw their request, and recording the withdrawal would
/// take more memory.
fn memory_short(max: u64) -> Problem<'static> {
    let detail = "the node is near its memory limit (memory_max_bytes), and takes no new locks, \
        waiters or leases; this attempt had no effect";
    Problem::new(429, Code::Shed, detail)
        .with_retry_after_ms(ROOM_MS)
        .with_reason("capacity")
        .with_max(max)
}

fn team_full(OverQuota { principal, bound, reserve }: &OverQuota) -> Problem<'static> {
    let detail = format!(
        "the team of `{principal}` (all callers with the same scope) has used its quota of \
         {bound}; the share reserved for each team is {reserve}"
    );
    Problem::new(429, Code::Shed, detail)
        .with_retry_after_ms(ROOM_MS)
        .with_reason("capacity")
        .with_max(*reserve)
}

fn deadlock(cycle: &[CycleStep]) -> Problem<'static> {
    let detail = "the wait would deadlock: it closes a cycle of clients that wait for each other";
    let mut problem = Problem::new(409, Code::WouldDeadlock, detail);
    problem.cycle = Some(to_wire::cycle(cycle));
    problem
}

fn ttl_out_of_range(min_ms: u64, max_ms: u64) -> Problem<'static> {
    let detail = format!("`ttl_ms` must be from {min_ms} to {max_ms}");
    let mut problem =
        Problem::new(400, Code::InvalidRequest, detail).with_field("ttl_ms").with_max(max_ms);
    problem.allowed = Some(format!("{min_ms} to {max_ms}").into());
    problem.min = Some(min_ms);
    problem
}

fn ttl_above_cap(cap_ms: u64) -> Problem<'static> {
    let detail = format!("the policies allow a TTL of at most {cap_ms} ms for this grant");
    let mut problem =
        Problem::new(403, Code::PolicyDenied, detail).with_field("ttl_ms").with_max(cap_ms);
    problem.reason_code = Some("ttl_above_cap".into());
    problem
}

/// The problem for a request that names a grant that is not live.
fn gone(gone: Gone) -> Problem<'static> {
    match gone {
        Gone::Known(record) => {
            let how = to_wire::ended_how(record.how);
            let detail = format!("grant {} has ended: {how}", record.grant.token);
            let mut problem = Problem::new(410, Code::GrantEnded, detail);
            problem.how = Some(how.into());
            problem.ended_at = Some(date(record.ended_at_ms));
            problem.token = Some(record.grant.token.0);
            problem
        }
        Gone::Forgotten => Problem::new(
            410,
            Code::GrantEnded,
            "the history has no grant with this token: it ended long ago, or was never issued",
        ),
        Gone::Never { asked, holders } => never(&asked, &holders),
    }
}

/// The problem for a token that was never granted to this client for this resource.
fn never(Holding { resource, token }: &Holding, holders: &[Holder]) -> Problem<'static> {
    let holder = holders.first().map_or("none".to_owned(), |one| one.grant.token.to_string());
    let detail = format!(
        "token {token} does not hold {resource}; the token of the current holder is {holder}"
    );
    let mut problem = Problem::new(409, Code::NotHolder, detail);
    problem.holders = Some(to_wire::holders(holders));
    problem
}

fn outcome_unknown(request_id: Option<&leasehold_core::RequestId>) -> Problem<'static> {
    let detail = match request_id {
        Some(_) => {
            "the outcome is unknown: the request may or may not take effect; repeat it with its \
             request_id"
        }
        None => {
            "the outcome is unknown: the request may or may not take effect; check the current \
             state before you repeat it"
        }
    };
    let mut problem = soon(Code::OutcomeUnknown, detail);
    problem.request_id = request_id.map(|id| id.as_str().to_owned().into());
    problem
}

/// The problem for a read that this node has forwarded to the leader, and that got no response.
pub fn leader_silent() -> Problem<'static> {
    no_leader("the leader did not answer the request that this node forwarded; nothing was changed")
}

/// The 503 for a request that this node refuses because it has reached one of its own limits,
/// `max`.
pub fn at_bound(code: Code, reason: &'static str, max: usize, detail: String) -> Problem<'static> {
    let problem = Problem::new(503, code, detail).with_retry_after_ms(SOON_MS);
    problem.with_reason(reason).with_max(max as u64)
}

/// A 503 with a short retry delay.
fn soon(code: Code, detail: &'static str) -> Problem<'static> {
    Problem::new(503, code, detail).with_retry_after_ms(SOON_MS)
}

#[cfg(test)]
mod tests;
