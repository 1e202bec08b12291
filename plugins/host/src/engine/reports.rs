//! The two destinations that all bindings of a node report to: the log of denials, and the journal,
//! which keeps the counts of verdicts for the dashboard. They outlive each change of the bindings.
//!
//! A *binding* applies a policy to some locks, and each change of it makes a new *revision*. In
//! *shadow mode*, its verdicts are only counted.

use super::denial_log::DenialLog;
use leasehold_wire::api::Verdict;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// A callback that counts one request's final verdict. Its arguments are the binding's name, its
/// revision, whether it is in shadow mode, and the verdict, which is `None` if the policy failed.
pub type VerdictCounter = dyn Fn(&Arc<str>, u64, bool, Option<Verdict>) + Send + Sync;

#[derive(Default)]
pub(super) struct Reports {
    pub log: DenialLog,
    /// Set by `Policies::count_verdicts_with`. Until then, verdicts do not reach the journal.
    pub journal: OnceLock<Box<VerdictCounter>>,
}

impl fmt::Debug for Reports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reports")
    }
}
