//! The results and failures that a node's operations return to the HTTP layer, which turns them
//! into JSON.
//!
//! Some terms recur here:
//! - A *repeat* is a retry of a request with the same request id. It has no second effect.
//! - A *ticket* is a waiter's place in a lock's queue.
//! - A grant *passes on* if it has not reached its client: the leader ends it, and the next waiter
//!   gets the lock.
//! - An operator *drains* a grant by forbidding its renewal, so that it ends at its deadline.
//! - A *team* is all callers whose credentials are limited to the same resources. Each team has a
//!   quota of every *bound*, which is a limit such as the number of grants.
//! - The *catalog* is the replicated map that stores policies, bindings and credentials.
//! - The *revision* is the sequence number of a change to the cluster's state.

use crate::runtime;
use crate::team::Team;
use crate::verbs::pending::Unanswered;
use leasehold_core::command::{Holding, Metadata, Mode};
use leasehold_core::outcome::{Grant, GrantRecord, Refusal};
use leasehold_core::row::LostGrant;
use leasehold_core::{LeaseId, Principal, RequestId, ResourceName, Token};
use leasehold_gate::HolderRefusal;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a request without a deadline of its own waits for the log. It then fails, with an
/// unknown outcome if its command may still be committed.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// The most changes of policies and credentials that may wait for the change in progress. Each
/// change takes a few commits, and they run one at a time.
pub const CATALOG_WAITERS_MAX: usize = 32;

/// The receipt time and the deadline of a request.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    /// When the request was received, by the monotonic clock. This must not be earlier than the
    /// arrival of its first byte, because the client counts its validity from when it sent the
    /// request.
    pub received: Instant,
    /// When the client stops waiting, if it has said so. No work starts after this time.
    pub deadline: Option<Instant>,
    /// The team whose quota a new grant or lease counts against.
    pub team: Option<Team>,
    /// A hash of the caller's scope, alike on every node. It identifies the team even where no
    /// quota applies, so that a hold target affects no other team.
    pub scope: u64,
    /// Whether the call is one operation of an *independent batch*, whose operations are served
    /// separately but share one HTTP response.
    ///
    /// Such a call must not delay that response, so it fails with [`Failure::ContinueAlone`] where
    /// it would have to wait. If it gets a grant, the caller must call [`Granted::hand_out`].
    pub shares_answer: bool,
}

impl Call {
    /// A call received now, without a deadline.
    #[must_use]
    pub fn now() -> Self {
        Self::new(runtime::now(), None)
    }

    /// A call that is not part of an independent batch, and counts against no team's quota.
    #[must_use]
    pub fn new(received: Instant, deadline: Option<Instant>) -> Self {
        Self { received, deadline, team: None, scope: 0, shares_answer: false }
    }

    /// When the caller gets an answer at the latest, unless it waits for a lock.
    #[must_use]
    pub fn give_up_at(self) -> Instant {
        self.deadline.unwrap_or(self.received + ANSWER_WITHIN)
    }
}

/// Describes a request that was refused because its team has used up its quota of a bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverQuota {
    /// The principal that sent the request.
    pub principal: Principal,
    /// The name of the bound: its setting, or else a few words on what it counts.
    pub bound: &'static str,
    /// The part of the bound that is reserved for the team.
    pub reserve: u64,
}

/// The bound that a new [job](leasehold_core::job) would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobsFull {
    /// That on the jobs with a period or an alert.
    Pinned {
        /// The bound.
        max: u64,
    },
    /// That on the other jobs whose at-least time is not over.
    Blocking,
}

/// How an acquire waits for its lock, and how long it expects to hold it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Wait {
    /// The longest wait, in milliseconds. With 0, the acquire tries once and does not queue.
    pub ms: u64,
    /// Whether to refuse the acquire at once if the predicted wait is longer than `ms`.
    pub shed_early: bool,
    /// The wait that the caller has asked for. A proxy or a policy may shorten `ms`, but that does
    /// not turn a job into a handler.
    pub asked_ms: u64,
    /// The hold target that the acquire states, in milliseconds. Only the leader needs it, so it is
    /// no part of the command.
    pub hold_target_ms: Option<u32>,
}

impl Wait {
    /// A plain wait of `ms` milliseconds.
    #[must_use]
    pub fn of(ms: u64) -> Self {
        Self { ms, asked_ms: ms, ..Self::default() }
    }
}

/// Describes an acquire that was not queued, because the queue is full or the predicted wait is too
/// long.
#[derive(Debug, Clone)]
pub struct WaitRefused {
    /// The queue's limit, if the queue is full. `None` if the predicted wait is too long.
    pub queue_max: Option<u64>,
    /// The number of waiters, including requests that are on their way through the log.
    pub queue_length: usize,
    /// The predicted wait, in milliseconds.
    pub predicted_ms: u64,
    /// The delay after which a retry should get the lock within its wait, in milliseconds.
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
    /// Computes the validity for the response to `call`. The client may rely on the lease until
    /// `promised`, and the service may end it at `deadline`.
    ///
    /// The time is measured from the receipt of the request. The client counts from sending, which
    /// was earlier, so its count ends first. A margin is subtracted in case the client's clock runs
    /// slower than the leader's.
    ///
    /// The margin is 20 ms plus a tenth, because chrony, as Debian ships it, changes a clock's rate
    /// by up to a twelfth while it corrects that clock. The tenth includes the wait in the queue,
    /// since the client's clock has measured that time too.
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

    /// Reduces `remaining_ms` and `expires_in_ms` by the time since they were computed. The result
    /// of an operation in a batch needs this, because it waits for the other operations.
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
    /// The time from the receipt of this request until the log entry that granted the lock was
    /// handed to Raft, in whole milliseconds.
    pub waited_ms: u64,
    /// The time of `waited_ms`, not rounded.
    pub waited: Duration,
    /// The state's revision at the grant or later.
    pub revision: u64,
    /// Set while the grant waits for the response of its independent batch. Dropping the grant then
    /// counts as a hang-up of its client, and the lock passes on.
    pub(crate) unanswered: Option<Unanswered>,
}

impl Granted {
    /// Marks the grant as delivered. Call this when the response of its independent batch is ready.
    /// If the grant is dropped before that, the lock passes on to the next waiter.
    pub fn hand_out(&mut self) {
        if let Some(unanswered) = self.unanswered.take() {
            unanswered.mark_answered();
        }
    }
}

/// An acquire whose wait timed out.
#[derive(Debug, Clone)]
pub struct WaitTimeout {
    /// How long the client has waited, in milliseconds. This includes earlier attempts that waited
    /// on the same ticket.
    pub waited_ms: u64,
    /// Its position in the queue at the timeout, from 1.
    pub position: usize,
    /// At most eight of the holders.
    pub holders: Vec<Holder>,
    /// The total number.
    pub holders_total: usize,
    /// The number of waiters.
    pub queue_length: usize,
    /// The delay after which a retry with the same wait should get the lock, if that can be
    /// predicted.
    pub retry_after_ms: Option<u64>,
}

/// Describes an acquire that was refused or delayed because holders are slow.
#[derive(Debug, Clone)]
pub struct HoldersSlow {
    /// The name of the domain.
    pub domain: String,
    /// The kind of the acquire, and what it has met.
    pub refusal: HolderRefusal,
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

/// A grant that an operator drains: renewals of its lease no longer extend it.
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
    /// The grant has ended, and this is its record in the history.
    Known(Arc<GrantRecord>),
    /// The token was issued, but the history no longer has a record of its grant.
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
    /// An operation of an independent batch would have to wait. Nothing was done, and the client
    /// must send the operation as a request of its own.
    ContinueAlone {
        /// Whether the operation would wait for its lock. If false, it would wait for admission
        /// control or for another request in flight.
        is_held: bool,
    },
    /// The wait is over without a grant.
    WaitTimeout(Box<WaitTimeout>),
    /// A policy has denied a waiter, and its ticket has left the queue.
    Denied,
    /// The policies of a waiter gave no verdict. A repeat may be allowed.
    NotEvaluated,
    /// The acquire was not queued, because the queue is full or the predicted wait is too long.
    WaitRefused(Box<WaitRefused>),
    /// The domain's holders are slow, and it has no room for another.
    HoldersSlow(Box<HoldersSlow>),
    /// The grant asked about is not live.
    Gone(Gone),
    /// The acquire's list `holding`, in which the client declares its locks for deadlock detection,
    /// names a grant that is not the caller's.
    NotHolding {
        /// The entry of `holding`.
        named: Holding,
        /// The grant with that token; `None` if the token was never issued.
        grant: Option<Arc<Grant>>,
    },
    /// No leader is known.
    NoLeader,
    /// The request needs a newer format of log entries (command version) than the cluster uses.
    CommandVersionTooLow {
        /// The command version that the request needs.
        needs: u16,
        /// The version that is in force.
        command_version: u16,
    },
    /// Admission control has refused the command.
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
    /// The service has no room for another job.
    JobsFull(JobsFull),
    /// The cluster's command version has no jobs.
    JobsUnsupported {
        /// The version that is in force.
        command_version: u16,
    },
    /// [`CATALOG_WAITERS_MAX`] changes of the catalog are waiting already.
    CatalogBusy,
    /// The catalog has changed since the change was decided.
    CatalogChanged,
    /// The command may or may not take effect.
    OutcomeUnknown {
        /// A retry with this id reveals the outcome.
        request_id: Option<RequestId>,
    },
    /// The disk has only the space left that is reserved for releases and expiries.
    StorageFull,
    /// The node is near its memory limit.
    MemoryShort {
        /// The most memory that the node may use, in bytes.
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
    /// The predicted wait of a new exclusive request.
    pub prediction: Option<leasehold_gate::Prediction>,
}

/// A ticket as a reader sees it.
#[derive(Debug, Clone)]
pub struct WaiterStatus {
    /// The position in the queue, from 1.
    pub position: usize,
    /// The client.
    pub client_id: String,
    /// The client's authenticated identity.
    pub principal: Principal,
    /// Exclusive or shared.
    pub mode: Mode,
    /// The limit that its request names, if it waits for a semaphore.
    pub permits: Option<u16>,
    /// The priority in the queue. A higher one is served first.
    pub priority: u8,
    /// How long the client has waited, in milliseconds by the service's wall clocks.
    pub waiting_ms: u64,
    /// Whether a connected request waits on the ticket. If not, the ticket gets no grant.
    pub attached: bool,
    /// Whether the ticket's turn has come, and the lock is reserved while the policies evaluate the
    /// request again.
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
    /// Whether the lease was opened for one grant, and ends with it.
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
    /// Whether the checked token is that of the resource's live exclusive grant.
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
