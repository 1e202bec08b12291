//! Finds the bindings whose policy reads the input `previous`: how and when a lock's last grant
//! ended. A *binding* applies a policy to the locks that match a pattern.
//!
//! That input comes from the node's history of grants, in which busy locks push out older records.
//! So the history has a *reserve*, which keeps the last grant of each lock that such a binding
//! covers.

use super::Policies;
use super::nature::Nature;
use super::status::about;
use crate::catalog::{Catalog, ParsedBinding};
use leasehold_wire::api::{Concern, Severity};
use std::sync::Arc;

/// A binding that may read the previous grant of its locks.
#[derive(Debug)]
#[non_exhaustive]
pub struct ReadsPrevious(Arc<ParsedBinding>);

impl ReadsPrevious {
    /// Finds all such bindings without running a policy, so every binding of an uploaded policy is
    /// included. A binding that is off is included too, because it needs the records as soon as it
    /// is switched on again.
    #[must_use]
    pub fn all_in(catalog: &Catalog) -> Vec<Self> {
        let may_read = |bound: &&Arc<ParsedBinding>| {
            let rule = &bound.binding.current;
            let version = catalog.stored_version(&rule.policy, Some(rule.version));
            version.is_ok_and(|it| Nature::of(&it.sha256, &rule.settings).reads_previous)
        };
        catalog.bound().filter(may_read).cloned().map(Self).collect()
    }

    /// The name of the binding.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.binding.name
    }

    /// Whether the binding covers this lock.
    #[must_use]
    pub fn covers(&self, resource: &str) -> bool {
        self.0.matches(resource)
    }
}

impl Policies {
    /// Like [`ReadsPrevious::all_in`], but asks each compiled policy whether it needs `previous`
    /// with the binding's settings, and leaves out those that do not. A policy that is not compiled
    /// yet, or fails, stays in. Blocks the thread.
    #[must_use]
    pub fn reading_previous(&self, catalog: &Catalog) -> Vec<ReadsPrevious> {
        let snapshot = self.snapshot();
        let mut bindings = ReadsPrevious::all_in(catalog);
        bindings.retain(|ReadsPrevious(bound)| {
            let rule = &bound.binding.current;
            let module = snapshot.module(&rule.policy, rule.version).ok();
            let needs = module.and_then(|it| it.policy()?.needs(&bound.settings).ok());
            needs.is_none_or(|needs| needs.previous)
        });
        bindings
    }

    /// The warning for operators that the reserve was too small for this binding, and has evicted a
    /// lock's last grant. `None` if the binding is not running or does not read `previous`.
    #[must_use]
    pub fn previous_dropped(&self, binding: &str) -> Option<Concern<'static>> {
        let snapshot = self.snapshot();
        let link = snapshot.links.iter().find(|it| *it.name == *binding && it.needs_previous())?;
        let finding = format!(
            "The binding {binding} reads `previous` for more locks than its share of the history's \
             reserve holds. This node has dropped the last grant of those that were idle longest, \
             so the policy takes them for never held."
        );
        let advice = "Narrow the binding's pattern, or keep more history.";
        Some(about(
            link,
            Concern::new(Severity::Warning, "previous_dropped", finding, 1, 0).advise(advice),
        ))
    }
}
