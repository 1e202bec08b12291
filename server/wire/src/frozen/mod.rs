//! The paths of the releases up to 0.4.0, and the old forms of the types that have grown since.
//!
//! Programs build and match these types field by field, so nothing in here may change. Each
//! submodule also names the types of [`crate::api`] that have not had to grow.

pub mod access;
pub mod acquire;
pub mod batch;
pub mod binding;
pub mod cluster;
mod convert;
pub mod domain;
pub mod health;
pub mod history;
pub mod lease;
pub mod lock;
pub mod principals;
pub mod problem;
pub mod rehearsal;
pub mod semaphore;
pub mod why;

pub use crate::api::{
    audit, cancel_wait, client, closed, code, event, facts, fence, force_release, gate,
    health_report, id, metadata, mode, page, parse, pattern, performance, policy, policy_version,
    refusals, release, renew, retention, schema, stale, stats, time,
};

pub use access::{
    Access, AuthMode, Caller, CreateCredential, Credential, CredentialCreated, CredentialKind,
    CredentialRequest, CredentialRevoked, Denial, Role, Straggler, WithRule,
};
pub use acquire::{Acquire, AcquireLock, AcquireRequest, Grant, Holding, PolicyVerdict};
pub use audit::AuditRecord;
pub use batch::{Batch, BatchResult, BatchResults, Operation};
pub use binding::{
    Binding, BindingActivity, BindingDeleted, BindingMatches, BindingMode, BindingRevision,
    BindingRole, BindingRule, CountBy, OnFailure, Rollback, SetBinding,
};
pub use cancel_wait::{CancelWait, WaitCancelled};
pub use client::ClientSummary;
pub use closed::{ClusterAccess, MemberAccess, Reopen};
pub use cluster::{
    AddNode, BackupSaved, ChangeNode, Cluster, ClusterFounded, ClusterNode, ClusterReport,
    ClusterStatus, Empty, HoldLifted, LeadershipTransferred, LiftHold, MemberNetwork,
    MoveConfirmed, NodeChanged, NodeRole, NodeStanding, NodeStatus, TransferLeadership,
};
pub use code::Code;
pub use domain::{Domain, DomainReset, DomainSettings, SetDomain, SetDomainSettings};
pub use event::{Event, EventKind, Gap};
pub use facts::{PolicyFacts, PreviousGrant};
pub use fence::{FenceCheck, FenceChecked};
pub use force_release::{ForceRelease, ForceReleased, ForceWhen};
pub use gate::{Gate, GateDomain, GatePoint, GateState};
pub use health::Health;
pub use health_report::{DeniedClient, HealthReport, LongHolder, RefusedLock, ShedDomain};
pub use history::{EndedBy, EndedHow, GrantMatches, GrantRecord, GrantState};
pub use id::HexId;
pub use lease::{
    KeepAlive, KeepAliveMany, KeptAlive, KeptAliveMany, Lease, LeaseEnded, LeaseGrant, LeaseOpened,
    OpenLease,
};
pub use lock::{Holder, Lock, LockState, LockSummary, LockWithWait, Waiter};
pub use metadata::Metadata;
pub use mode::Mode;
pub use page::Page;
pub use parse::{Invalid, Shape};
pub use performance::{
    Change, ChangeKind, DomainTiming, Percentiles, Performance, Stage, StageTiming, Timing, Window,
};
pub use policy::{
    PolicyAbout, PolicyHolder, PolicyInput, PolicyLoad, PolicyOperation, PolicyOutcome,
    PolicyRequest, SettingHelp, SettingProblem, SettingValue, Settings, Verdict,
};
pub use policy_version::{
    Policy, PolicyCheck, PolicyDeleted, PolicyOnNode, PolicyState, PolicyUploaded, PolicyVersion,
    Tier,
};
pub use principals::{LeaseWithPrincipal, WithPrincipals};
pub use problem::{CycleStep, Problem};
pub use refusals::{DomainRefusals, Refusal, RefusalKind, RefusalReason, Refusals};
pub use rehearsal::{
    Backtest, BacktestChange, Backtested, Coverage, CoverageGap, PolicyTested, RefusedRequest,
    TestPolicy, TestPolicyWithFacts, VerdictCounts, WithCoverage,
};
pub use release::{NotReleased, Release, Released};
pub use renew::{DrainingGrant, EndedGrant, Renew, Renewed};
pub use retention::{Retention, SetRetention};
pub use semaphore::{PERMITS_MAX, Semaphore, Slot, WithSlot};
pub use stale::{StaleHolder, StaleHolders};
pub use stats::{About, Attention, Concern, Config, Latency, Setting, Severity, Stats};
pub use time::Time;
pub use why::{Usage, Why, WhyState, WhyWithWait};
