//! What differs between two revisions of a binding.

use super::fields;
use leasehold_wire::api::{Binding, BindingRevision};
use std::collections::BTreeSet;
use std::iter::once;

pub(super) struct Difference {
    pub(super) label: String,
    /// Absent for a setting that is not set.
    pub(super) from: Option<String>,
    pub(super) to: Option<String>,
}

pub(super) fn between(old: &BindingRevision, new: &BindingRevision) -> Vec<Difference> {
    let compare = |label: &str, show: &dyn Fn(&BindingRevision) -> Option<String>| Difference {
        label: label.to_owned(),
        from: show(old),
        to: show(new),
    };
    let mut all = vec![
        compare("Mode", &|of| Some(of.mode.to_string())),
        compare("Policy", &|of| Some(format!("{}@{}", of.policy, of.version))),
        compare("Pattern", &|of| Some(of.pattern.clone())),
        compare("Except", &|of| Some(fields::show_list(&of.except)).filter(|it| !it.is_empty())),
        compare("Counts by", &|of| Some(of.count_by.to_string())),
        compare("On failure", &|of| Some(of.on_failure.to_string())),
        compare("Applies to renewals", &|of| Some(of.on_renew.to_string())),
        compare("Applies at a waiter's turn", &|of| Some(of.on_turn.to_string())),
        compare("Role", &|of| Some(of.role.to_string())),
        compare("Order", &|of| Some(of.order.to_string())),
    ];
    if old.rank.is_some() && new.rank.is_some() {
        all.push(compare("Rank", &|of| of.rank.map(|rank| rank.to_string())));
    }
    for key in old.settings.keys().chain(new.settings.keys()).collect::<BTreeSet<_>>() {
        all.push(compare(key, &|of| of.settings.get(key).map(fields::show)));
    }
    all.retain(|difference| difference.from != difference.to);
    all
}

/// Each kept revision, newest first, with what it changed. That is unknown for the oldest.
pub(super) fn history(binding: &Binding) -> Vec<(&BindingRevision, Option<Vec<Difference>>)> {
    let revisions = once(&binding.current).chain(&binding.earlier).enumerate();
    revisions.map(|(at, new)| (new, binding.earlier.get(at).map(|old| between(old, new)))).collect()
}
