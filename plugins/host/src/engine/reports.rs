//! Where the bindings of all catalogs report to.

use super::denial_log::DenialLog;
use leasehold_wire::api::Verdict;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Takes a binding's name, its revision, whether that is in shadow mode, and its last verdict on an
/// attempt. A failure is `None`.
pub type VerdictCounter = dyn Fn(&Arc<str>, u64, bool, Option<Verdict>) + Send + Sync;

#[derive(Default)]
pub(super) struct Reports {
    pub log: DenialLog,
    pub journal: OnceLock<Box<VerdictCounter>>,
}

impl fmt::Debug for Reports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reports")
    }
}
