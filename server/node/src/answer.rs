//! The results and failures that the node returns to the HTTP layer.

use crate::runtime;
use crate::team::Team;
use crate::verbs::pending::Unanswered;
use leasehold_core::command::{Holding, Metadata, Mode};
use leasehold_core::outcome::{Grant, GrantRecord, Refusal};
use leasehold_core::row::LostGrant;
use leasehold_core::{LeaseId, Principal, RequestId, ResourceName, Token};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this long, a request fails with an unknown outcome.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// Changes of policies and credentials that wait for the one in progress. Each takes a few commits.
pub const CATALOG_WAITERS_MAX: usize = 32;

/// The receipt time and the deadline of a request.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    /// Read from the monotonic clock after the first byte of the request was there.
    pub received: Instant,
    /// No work starts after this.
    pub deadline: Option<Instant>,
    /// The team whose quota a new grant or lease counts against.
    pub team: Option<Team>,
    /// It is an operation of an independent batch, whose one answer it must not hold up. So it fails with
    /// [`Failure::ContinueAlone`] where it would wait, and its grant needs [`Granted::hand_out`].
    pub shares_answer: bool,
}

impl Call {
    /// A call received now, without a deadline.
    #[must_use]
    pub fn now() -> Self {
        Self::new(runtime::now(), None)
    }

    /// A call that has a request of its own, and no team.
    #[must_use]
    pub fn new(received: Instant, deadline: Option<Instant>) -> Self {
        Self { received, deadline, team: None, shares_answer: false }
    }

    /// When the caller gets an answer at the latest, unless it waits for a lock.
    #[must_use]
    pub fn give_up_at(self) -> Instant {
        self.deadline.unwrap_or(self.received + ANSWER_WITHIN)
    }
}

/// A request for which its team has no room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverQuota {
    /// Who asked.
    pub principal: Principal,
    /// The setting of the bound, or what it counts.
    pub bound: &'static str,
    /// The part of the bound that is reserved for the team.
    pub reserve: u64,
}

/// How an acquire waits for its lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Wait {
    /// For how long; 0 tries once.
    pub ms: u64,
    /// It is refused at once if the lock will not be its own by then.
    pub shed_early: bool,
}

/// A waiter that was not queued, and when it would fit.
#[derive(Debug, Clone)]
pub struct WaitRefused {
    /// The bound of the queue if that is full; otherwise the wait would be too long.
    pub queue_max: Option<u64>,
    /// The waiters, with those that are not applied yet.
    pub queue_length: usize,
    /// How long it would wait.
    pub predicted_ms: u64,
    /// When the wait would fit into its time.
    pub retry_after_ms: u64,
}

/// How long a grant or lease is valid. The client's figures already exclude a margin for clock
/// drift.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Milliseconds until the service may end it, from now.
    pub expires_in_ms: u64,
    /// Milliseconds for which the client may act, from the sending of this request.
    pub valid_for_ms: u64,
    /// What is left of `valid_for_ms` now.
    pub remaining_ms: u64,
}

impl Validity {
    /// The client counts from sending, which was before the receipt. The margin covers clock drift.
    ///
    /// It is a tenth because chrony, as Debian ships it, changes a clock's rate by up to a twelfth while
    /// it corrects that clock. It includes the wait, since the client's clock has measured that too.
    pub(crate) fn new(call: Call, promised: Instant, deadline: Instant) -> Self {
        let valid = runtime::ms(promised.saturating_duration_since(call.received));
        let margin = 20 + valid.div_ceil(10);
        let now = runtime::now();
        let left = |until: Instant| runtime::ms(until.saturating_duration_since(now));
        Self {
            expires_in_ms: left(deadline),
            valid_for_ms: valid.saturating_sub(margin),
            remaining_ms: left(promised).saturating_sub(margin),
        }
    }

    /// Takes off the time for which the answer has waited.
    pub(crate) fn bring_up_to_date(&mut self, call: Call) {
        let left = self.valid_for_ms.saturating_sub(runtime::ms(runtime::since(call.received)));
        let waited = self.remaining_ms.saturating_sub(left);
        self.remaining_ms -= waited;
        self.expires_in_ms = self.expires_in_ms.saturating_sub(waited);
    }
}

/// A lock that was granted.
#[derive(Debug)]
pub struct Granted {
    /// The grant.
    pub grant: Arc<Grant>,
    /// The TTL of its lease, in milliseconds.
    pub ttl_ms: u64,
    /// How long it is valid.
    pub validity: Validity,
    /// From the receipt of this request to the hand-over of the granting entry.
    pub waited_ms: u64,
    /// The same, not rounded.
    pub waited: Duration,
    /// The state's revision at the grant or later.
    pub revision: u64,
    /// While this is set, dropping the grant counts as a hang-up.
    pub(crate) unanswered: Option<Unanswered>,
}

impl Granted {
    /// Call it when the answer that the grant shares is ready. Until then the grant can pass on.
    pub fn hand_out(&mut self) {
        if let Some(unanswered) = self.unanswered.take() {
            unanswered.mark_answered();
        }
    }
}

/// An acquire whose wait timed out.
#[derive(Debug, Clone)]
pub struct WaitTimeout {
    /// From the receipt of this request.
    pub waited_ms: u64,
    /// Its position in the queue at the time-out, from 1.
    pub position: usize,
    /// At most eight of the holders.
    pub holders: Vec<Holder>,
    /// The total number.
    pub holders_total: usize,
    /// The number of waiters.
    pub queue_length: usize,
    /// When the same wait would fit, if that can be predicted.
    pub retry_after_ms: Option<u64>,
}

/// An acquire that the limit on its domain's holders has refused.
#[derive(Debug, Clone)]
pub struct HoldersSlow {
    /// The name of the domain.
    pub domain: String,
    /// Its holders and their limit.
    pub status: leasehold_gate::HolderStatus,
    /// Absent if the client library would otherwise keep its caller waiting.
    pub retry_after_ms: Option<u64>,
}

/// A holder as other clients see it.
#[derive(Debug, Clone)]
pub struct Holder {
    /// The grant.
    pub grant: Arc<Grant>,
    /// Milliseconds until its lease may end. Only the leader knows this.
    pub expires_in_ms: Option<u64>,
    /// The last renewal that the leader received, by its wall clock.
    pub renewed_at_ms: Option<u64>,
    /// What the client attached to its lease.
    pub lease_metadata: Option<Metadata>,
}

impl From<Arc<Grant>> for Holder {
    fn from(grant: Arc<Grant>) -> Self {
        Self { grant, expires_in_ms: None, renewed_at_ms: None, lease_metadata: None }
    }
}

/// A successful renewal.
#[derive(Debug, Clone)]
pub struct Renewed {
    /// How long the lease is valid now.
    pub validity: Validity,
    /// Grants of the lease that ended without a release.
    pub lost: Vec<LostGrant>,
    /// Grants that an operator drains. This renewal does not extend them.
    pub draining: Vec<DrainingGrant>,
    /// The state's revision that it reflects.
    pub revision: u64,
}

/// A grant that is not renewed any more while its lease is.
#[derive(Debug, Clone)]
pub struct DrainingGrant {
    /// The resource.
    pub resource: ResourceName,
    /// Its token.
    pub token: Token,
    /// How long it is still valid.
    pub validity: Validity,
}

/// A lease that was opened.
#[derive(Debug, Clone, Copy)]
pub struct Opened {
    /// How long it is valid.
    pub validity: Validity,
    /// Its TTL, in milliseconds.
    pub ttl_ms: u64,
}

/// The result of a release.
#[derive(Debug, Clone)]
pub enum Released {
    /// This request released the grant.
    Now,
    /// The caller had already released it.
    Before,
}

/// Why a grant is not live.
#[derive(Debug, Clone)]
pub enum Gone {
    /// It is in the history.
    Known(Arc<GrantRecord>),
    /// It was issued, and its record was trimmed.
    Forgotten,
    /// This token was never a grant of this resource, or not of this client.
    Never {
        /// The resource and the token that were asked about.
        asked: Holding,
        /// The present holders.
        holders: Vec<Holder>,
    },
}

/// Why a request was refused or stayed undecided.
#[derive(Debug, Clone)]
pub enum Failure {
    /// The lock rules refuse it.
    Refused(Refusal),
    /// Like [`Refusal::Held`], with the time that the holders have left.
    Held {
        /// At most eight of the holders.
        holders: Vec<Holder>,
        /// The total number.
        holders_total: usize,
        /// The number of waiters.
        queue_length: usize,
    },
    /// The call shares its answer, and would have to wait. Nothing was done.
    ContinueAlone {
        /// It would wait for its lock, and not for the node.
        is_held: bool,
    },
    /// The wait is over without a grant.
    WaitTimeout(Box<WaitTimeout>),
    /// A policy has denied a waiter, and its ticket has left the queue.
    Denied,
    /// The policies of a waiter gave no verdict. A repeat may be allowed.
    NotEvaluated,
    /// The wait was not begun.
    WaitRefused(Box<WaitRefused>),
    /// The domain's holders are slow, and it has no room for another.
    HoldersSlow(Box<HoldersSlow>),
    /// The grant asked about is not live.
    Gone(Gone),
    /// `holding` names a grant that is not the caller's.
    NotHolding {
        /// The entry of `holding`.
        named: Holding,
        /// The grant with that token; `None` if the token was never issued.
        grant: Option<Arc<Grant>>,
    },
    /// No leader is known.
    NoLeader,
    /// Not every member of the cluster is new enough for it.
    CommandVersionTooLow {
        /// The command version that the request needs.
        needs: u16,
        /// The version that is in force.
        command_version: u16,
    },
    /// The gate did not take the command.
    Gate(Box<leasehold_gate::Refusal>),
    /// Another bound of the node is reached.
    Overloaded,
    /// The client has as many grants and waiting requests, or leases, as one client may have.
    ClientFull {
        /// The bound.
        max: u64,
    },
    /// The caller's team has used its quota of a bound.
    TeamFull(Box<OverQuota>),
    /// [`CATALOG_WAITERS_MAX`] changes of the catalog are waiting already.
    CatalogBusy,
    /// The catalog has changed since the change was decided.
    CatalogChanged,
    /// The entry may or may not take effect.
    OutcomeUnknown {
        /// A retry with this id reveals the outcome.
        request_id: Option<RequestId>,
    },
    /// The disk has only its reserve left.
    StorageFull,
    /// The node is near its memory limit.
    MemoryShort {
        /// The bytes that it may fill.
        max: u64,
    },
    /// The node is stopping.
    ShuttingDown,
    /// The client's time ended before its request was proposed.
    DeadlinePassed,
    /// The response is too large to forward.
    AnswerTooLarge,
    /// A fault of the service itself.
    Internal(String),
}

/// A lock as a reader sees it.
#[derive(Debug, Clone)]
pub struct LockStatus {
    /// Its resource.
    pub resource: ResourceName,
    /// All holders.
    pub holders: Vec<Holder>,
    /// The number of holders.
    pub holders_total: usize,
    /// The highest `permits` among the holders, if it is a semaphore.
    pub permits: Option<u16>,
    /// The front of the queue, up to the requested length.
    pub queue: Vec<WaiterStatus>,
    /// The number of waiters.
    pub queue_length: usize,
    /// The newest token of this resource that is still known.
    pub last_token: Option<Token>,
    /// The wait of a new exclusive request.
    pub prediction: Option<leasehold_gate::Prediction>,
}

/// A ticket as a reader sees it.
#[derive(Debug, Clone)]
pub struct WaiterStatus {
    /// From 1.
    pub position: usize,
    /// The client.
    pub client_id: String,
    /// The client's authenticated identity.
    pub principal: Principal,
    /// Exclusive or shared.
    pub mode: Mode,
    /// The limit that its request names, if it waits for a semaphore.
    pub permits: Option<u16>,
    /// Higher goes first.
    pub priority: u8,
    /// For how long, by the service's wall clocks.
    pub waiting_ms: u64,
    /// Whether a live request waits for it.
    pub attached: bool,
    /// The lock is reserved for it while its policies evaluate it.
    pub called: bool,
    /// The address that the request came from.
    pub address: Option<IpAddr>,
    /// What the client attached.
    pub metadata: Option<Metadata>,
}

/// One page of a list.
#[derive(Debug, Clone)]
pub struct Page<T> {
    /// Its items.
    pub items: Vec<T>,
    /// Where the next page starts, opaque to clients.
    pub next: Option<String>,
    /// How many there are in all, where that is known cheaply.
    pub total: Option<u64>,
}

/// A value read at a revision.
#[derive(Debug, Clone)]
pub struct AtRevision<T> {
    /// The value.
    pub value: T,
    /// The revision that it reflects.
    pub revision: u64,
}

/// A lease as its owner sees it.
#[derive(Debug, Clone)]
pub struct LeaseStatus {
    /// Its id.
    pub id: LeaseId,
    /// The owner's label.
    pub client_id: String,
    /// The owner's principal.
    pub principal: Principal,
    /// Its TTL, in milliseconds.
    pub ttl_ms: u64,
    /// When it was opened, by the proposer's wall clock.
    pub opened_at_ms: u64,
    /// Opened for one grant, and ends with it.
    pub single: bool,
    /// Milliseconds until the earliest possible end, from now, with no further renewal. Zero
    /// where that is not known.
    pub earliest_end_in_ms: u64,
    /// Milliseconds until the latest possible end, from now, with no further renewal and no
    /// further change of leader.
    pub latest_end_in_ms: u64,
    /// Its grants (at most 1,000 are listed).
    pub grants: Vec<Arc<Grant>>,
    /// The total number.
    pub grants_total: usize,
    /// The resources of its tickets (at most 1,000 are listed).
    pub waiting_for: Vec<ResourceName>,
    /// The total number.
    pub waiting_total: usize,
    /// The address that the request came from.
    pub address: Option<IpAddr>,
    /// The last renewal that the leader received, by its wall clock.
    pub renewed_at_ms: Option<u64>,
    /// What the client attached.
    pub metadata: Option<Metadata>,
}

/// The result of a fence check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FenceStatus {
    /// It is the token of a live exclusive grant.
    pub current: bool,
    /// The highest exclusive token of the resource; `None` if it is unknown or a restore may have
    /// lost a higher one.
    pub highest_token: Option<Token>,
}

impl Failure {
    /// An unknown outcome that names no request.
    pub(crate) const UNKNOWN: Self = Self::OutcomeUnknown { request_id: None };

    /// Adds the request id to an unknown outcome.
    pub(crate) fn of_request(self, id: Option<&RequestId>) -> Self {
        match self {
            Self::OutcomeUnknown { request_id: None } => {
                Self::OutcomeUnknown { request_id: id.cloned() }
            }
            other => other,
        }
    }
}
