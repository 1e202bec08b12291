//! Which bindings read the previous grant, so that the history can keep it for them.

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
    /// Finds them without running a policy, so it takes every uploaded policy for one. A binding that
    /// is off counts too, because it needs its records as soon as it is on again.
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
    /// As [`ReadsPrevious::all_in`], without those whose policy says that it does not read it. Blocks.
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

    /// The concern about a binding for which the history has dropped a previous grant.
    #[must_use]
    pub fn previous_dropped(&self, binding: &str) -> Option<Concern<'static>> {
        let snapshot = self.snapshot();
        let link = snapshot.links.iter().find(|it| *it.name == *binding && it.needs_previous())?;
        let message = format!(
            "The binding {binding} reads `previous` for more locks than its share of the history's \
             reserve holds. This node has dropped the last grant of those that were idle longest, \
             so the policy takes them for never held. Narrow the binding's pattern, or keep more \
             history."
        );
        Some(about(link, Concern::new(Severity::Warning, "previous_dropped", message, 1, 0)))
    }
}
