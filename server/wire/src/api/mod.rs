//! The types of the API: one for each *shape*, which is the structure of a JSON request or
//! response. A *verb* is an operation such as acquire, renew or release.
//!
//! | file | holds |
//! | --- | --- |
//! | [`acquire`], [`renew`], [`release`], [`cancel_wait`], [`withdraw`], [`batch`], [`lease`], [`fence`] | one verb, its request and its answer |
//! | [`force_release`], [`domain`], [`domain_state`], [`retention`], [`cluster`] | what operators ask for |
//! | [`access`], [`closed`] | credentials, roles, and who was denied |
//! | [`policy`], [`facts`], [`policy_version`], [`binding`], [`denial`], [`rehearsal`] | what policies see and say, and how they are uploaded, bound and tried |
//! | [`lock`], [`why`], [`client`], [`page`], [`health`] | what readers get |
//! | [`event`], [`history`], [`audit`], [`feed`], [`journal`], [`stats`], [`performance`], [`refusals`], [`verdicts`], [`stale`], [`health_report`], [`gate`] | what happened, and how things are |
//! | [`code`], [`problem`] | the one error shape |
//! | [`parse()`], `loose` | reading a request: first fast, then, only after a failure, lenient and precise |
//! | [`mode`], [`metadata`], [`semaphore`], [`id`], [`time`], `words` | the pieces that several shapes share |
//! | [`schema`] | all of it as JSON Schema, for descriptions of the API |
//!
//! Invariants:
//!
//! - Doc comments on types that derive `JsonSchema` are served in the OpenAPI document.
//! - A request with an unknown or repeated field, or with a value of the wrong kind, is never
//!   read as something else. The error names the field and says what is allowed.
//! - Answers may gain fields, so readers ignore unknown ones.
//! - Tokens, versions of policies and revisions of bindings are numbers below 2^53; every other
//!   identifier is an opaque string.

#[macro_use]
mod words;

pub mod access;
pub mod acquire;
pub mod audit;
pub mod batch;
pub mod binding;
pub mod cancel_wait;
pub mod client;
pub mod closed;
pub mod cluster;
pub mod code;
pub mod denial;
pub mod domain;
pub mod domain_state;
pub mod event;
pub mod facts;
pub mod feed;
pub mod fence;
pub mod force_release;
pub mod gate;
pub mod health;
pub mod health_report;
pub mod history;
pub mod id;
pub mod job;
pub mod journal;
pub mod lease;
pub mod lock;
mod loose;
pub mod metadata;
pub mod mode;
pub mod order;
pub mod page;
pub mod parse;
pub mod pattern;
pub mod performance;
pub mod policy;
pub mod policy_version;
pub mod problem;
pub mod refusals;
pub mod rehearsal;
pub mod release;
pub mod renew;
pub mod retention;
pub mod schema;
pub mod semaphore;
pub mod stale;
pub mod stats;
pub mod time;
pub mod verdicts;
pub mod why;
pub mod withdraw;

pub use access::{
    Access, AuthMode, Caller, CreateCredential, Credential, CredentialCreated, CredentialKind,
    CredentialRevoked, Denial, Role, Straggler,
};
pub use acquire::{Acquire, Grant, Holding, PolicyVerdict};
pub use audit::{AuditRecord, ChangedBinding};
pub use batch::{Batch, BatchResult, BatchResults, Operation};
pub use binding::{
    Binding, BindingActivity, BindingDeleted, BindingMatches, BindingMode, BindingRank,
    BindingRevision, BindingRole, CountBy, EarlierActivity, OnFailure, Rollback, SetBinding,
};
pub use cancel_wait::{CancelWait, WaitCancelled};
pub use client::ClientSummary;
pub use closed::{ClusterAccess, MemberAccess, Reopen};
pub use cluster::{
    AddNode, BackupSaved, ChangeNode, Cluster, ClusterFounded, ClusterNode, Empty, HoldLifted,
    LeadershipTransferred, LiftHold, MemberNetwork, MoveConfirmed, NodeChanged, NodeRole,
    NodeStanding, SetTokenJump, TokenJump, TransferLeadership,
};
pub use code::Code;
pub use denial::DeniedRequest;
pub use domain::{Domain, DomainReset, SetDomain};
pub use domain_state::{DomainState, DomainStates};
pub use event::{Event, EventKind, Gap};
pub use facts::{PolicyFacts, PreviousGrant};
pub use feed::{FeedItem, FeedKind};
pub use fence::{FenceCheck, FenceChecked};
pub use force_release::{ForceRelease, ForceReleased, ForceWhen};
pub use gate::{Gate, GateDomain, GatePoint, GateState};
pub use health::Health;
pub use health_report::{DeniedClient, HealthReport, LongHolder, RefusedLock, ShedDomain};
pub use history::{EndedBy, EndedHow, GrantMatches, GrantRecord, GrantState};
pub use id::HexId;
pub use job::{Job, JobForgotten, JobState, Run, RunRequest, RunState};
pub use journal::{
    AbsenceCause, AbsentNode, Journal, JournalCount, JournalEntry, JournalGap, JournalKind,
};
pub use lease::{
    KeepAlive, KeepAliveMany, KeptAlive, KeptAliveMany, Lease, LeaseEnded, LeaseGrant, LeaseOpened,
    OpenLease,
};
pub use lock::{Holder, Lock, LockState, LockSummary, Waiter};
pub use metadata::Metadata;
pub use mode::Mode;
pub use page::Page;
pub use parse::{Invalid, Shape, parse};
pub use performance::{
    Change, ChangeKind, DomainTiming, Percentiles, Performance, Stage, StageTiming, Timing, Window,
};
pub use policy::{
    PolicyAbout, PolicyHolder, PolicyInput, PolicyLoad, PolicyOperation, PolicyOutcome,
    PolicyRequest, SettingHelp, SettingValue, Settings, Verdict,
};
pub use policy_version::{
    Policy, PolicyCheck, PolicyDeleted, PolicyOnNode, PolicyState, PolicyUploaded, PolicyVersion,
    Tier,
};
pub use problem::{CycleStep, PolicyProblem, Problem};
pub use refusals::{DomainRefusals, Refusal, RefusalKind, RefusalReason, Refusals};
pub use rehearsal::{
    Affected, Backtest, BacktestChange, Backtested, Coverage, CoverageGap, PolicyTested, Present,
    RefusedRequest, TestPolicy, VerdictCounts,
};
pub use release::{NotReleased, Release, Released, WorkOutcome};
pub use renew::{DrainingGrant, EndedGrant, Renew, Renewed};
pub use retention::{Retention, SetRetention};
pub use semaphore::{PERMITS_MAX, Semaphore, Slot};
pub use stale::{StaleHolder, StaleHolders};
pub use stats::{
    About, Attention, Concern, Config, Latency, LimitedKind, Setting, Severity, Stats, WaitClass,
};
pub use time::Time;
pub use verdicts::{BindingVerdicts, Verdicts};
pub use why::{Usage, Why, WhyState};
pub use withdraw::{Withdraw, Withdrawn};
