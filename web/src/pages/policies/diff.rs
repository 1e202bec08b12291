//! Compares two revisions of a binding, field by field and setting by setting. A *binding* applies
//! a version of a policy, with settings, to the locks that match a pattern. Each change gives it a
//! new *revision*.

use super::fields;
use leasehold_wire::api::{Binding, BindingRevision, SettingValue};
use std::collections::BTreeSet;
use std::iter::once;

pub(super) struct Difference {
    pub(super) label: String,
    /// The old value, or `None` for a setting that was not set.
    pub(super) from: Option<String>,
    /// The new value, or `None` for a setting that is not set.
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
    // A revision that a release up to 0.7.0 has stored has no *rank*, the level of the caller who
    // set the binding (team, operator or admin). That is not a difference.
    if old.rank.is_some() && new.rank.is_some() {
        all.push(compare("Rank", &|of| of.rank.map(|rank| rank.to_string())));
    }
    for key in old.settings.keys().chain(new.settings.keys()).collect::<BTreeSet<_>>() {
        all.push(compare(key, &|of| of.settings.get(key).map(show_setting)));
    }
    all.retain(|difference| difference.from != difference.to);
    all
}

/// Writes a list of several texts as JSON. Between rules, a bare comma would look like part of one.
fn show_setting(value: &SettingValue) -> String {
    match value {
        SettingValue::Texts(texts) if texts.len() > 1 => fields::show_as(fields::PHRASES, value),
        _ => fields::show(value),
    }
}

/// Each revision that the binding keeps, newest first, with its differences from the revision
/// before. The oldest has `None`, because there is nothing to compare it with.
pub(super) fn history(binding: &Binding) -> Vec<(&BindingRevision, Option<Vec<Difference>>)> {
    let revisions = once(&binding.current).chain(&binding.earlier).enumerate();
    revisions.map(|(at, new)| (new, binding.earlier.get(at).map(|old| between(old, new)))).collect()
}

#[cfg(test)]
mod tests {
    use super::{SettingValue, show_setting};

    #[test]
    fn several_rules_are_told_apart() {
        let rules = SettingValue::Texts(vec!["a > 1".to_owned(), "b".to_owned()]);
        assert_eq!(show_setting(&rules), r#"["a > 1","b"]"#);
    }
}
