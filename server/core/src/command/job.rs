//! What clients say about their work: which run of a job an acquire is for, and how the work under
//! a grant has ended.
//!
//! The order of fields is the stored format: see [`crate::stored`].

use crate::name::Period;
use serde::{Deserialize, Serialize};

/// Makes an acquire a run of a [job](crate::job). Such an acquire is exclusive, has a lease of its
/// own and no `claim_ms`, and does not wait.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRequest {
    /// When the run was due, by the caller's wall clock.
    pub due_at_ms: Option<u64>,
    /// The least time between this run's start and that of another.
    pub at_least_ms: u64,
    /// No two runs have the same period.
    pub period: Option<Period>,
    /// Whether only a run that has succeeded keeps this one from starting.
    pub until_success: bool,
    /// The job is overdue this long after the start of its last success.
    pub alert_after_ms: Option<u64>,
}

/// How the work under a grant has ended, according to its holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkOutcome {
    /// Whether the work has succeeded or failed.
    pub has_succeeded: bool,
    /// The exit code of the process that did the work.
    pub exit_code: Option<u8>,
}

/// What a holder says when it releases its grant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// How the work has ended.
    pub outcome: Option<WorkOutcome>,
    /// Replaces [`RunRequest::at_least_ms`]. It has no effect unless the grant is a run.
    pub at_least_ms: Option<u64>,
}
