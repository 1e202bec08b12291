//! Limits the work of compiling and evaluating CEL.
//!
//! The sandbox limits a policy's *fuel*, about one unit for each WebAssembly instruction. A policy
//! that runs out of fuel is aborted and counts as failed, without saying which rule was to blame.
//! So this crate has its own, lower limit: each operation charges its cost to a [`Meter`] before it
//! does the work. A rule that is too costly then ends with an ordinary error that quotes it.
//!
//! The unit of cost is a *step*: about the work of comparing one byte, and at most 22 units of
//! fuel.

/// The reason why an operation failed. It is a fixed text, so it cannot reveal data of the request,
/// which the operator may have chosen to redact.
pub(crate) type Fault = &'static str;

/// The steps that all expressions may take for one request. That is about half of a call's 5
/// million units of fuel, so that even a slow machine stays within the call's CPU time.
pub(crate) const STEPS_MAX: usize = 100_000;
/// The cost of one operator, literal or variable.
pub(crate) const NODE_STEPS: usize = 20;
/// The cost of making or comparing one element of a list or map.
pub(crate) const ELEMENT_STEPS: usize = 8;

/// Counts steps against a limit.
pub(crate) struct Meter {
    used: usize,
    limit: usize,
}

impl Default for Meter {
    fn default() -> Self {
        Self::of(STEPS_MAX)
    }
}

impl Meter {
    pub(crate) fn of(limit: usize) -> Self {
        Self { used: 0, limit }
    }

    /// Adds `steps`, and fails if the total is above the limit. After that, every charge fails.
    pub(crate) fn charge(&mut self, steps: usize) -> Result<(), Fault> {
        self.used = self.used.saturating_add(steps);
        if self.is_spent() { Err("too costly for a request of this size") } else { Ok(()) }
    }

    pub(crate) fn used(&self) -> usize {
        self.used
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.used > self.limit
    }
}
