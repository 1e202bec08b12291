//! The stored form of a binding's change in the audit log. Only this file writes and reads it.
//!
//! The form is text, and part of the Raft log and of the history's file, so it can never change:
//!
//! ```text
//! NAME (revision N: MODE POLICY@VERSION on PATTERN)
//! RULE
//! ```
//!
//! It is unambiguous, because no part of the first line has a line break, and only the pattern can
//! have a space.

use super::Action;
use std::fmt;

/// A binding as an action has set it, or as it was when the action deleted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BindingChange<'a> {
    /// The binding's name.
    pub name: &'a str,
    /// The binding's own revision.
    pub revision: u64,
    /// The API's word for its mode.
    pub mode: &'a str,
    /// The name of its policy.
    pub policy: &'a str,
    /// The version of its policy.
    pub version: u64,
    /// The resources that it applies to. This decides who may read the record.
    pub pattern: &'a str,
    /// All of its configuration, as JSON. Releases up to 0.7.0 did not record it.
    pub rule: Option<&'a str>,
}

impl<'a> BindingChange<'a> {
    /// Reads the target of a change of the catalog, whose name in the API is `action`. `None` if
    /// the change is not to a binding.
    #[must_use]
    pub fn read(action: &str, target: &'a str) -> Option<Self> {
        if !Self::is_action(action) {
            return None;
        }
        let mut lines = target.splitn(2, '\n');
        let (name, rest) = lines.next()?.strip_suffix(')')?.split_once(" (revision ")?;
        let (revision, rest) = rest.split_once(": ")?;
        let (mode, rest) = rest.split_once(' ')?;
        let (policy, rest) = rest.split_once('@')?;
        let (version, pattern) = rest.split_once(" on ")?;
        let (revision, version) = (revision.parse().ok()?, version.parse().ok()?);
        Some(Self { name, revision, mode, policy, version, pattern, rule: lines.next() })
    }

    /// Whether the action with this name in the API changes a binding.
    #[must_use]
    pub fn is_action(action: &str) -> bool {
        matches!(action, "set_binding" | "rollback_binding" | "delete_binding")
    }

    /// The first line alone. Not every reader of a record may see the rule.
    #[must_use]
    pub fn without_rule(self) -> String {
        Self { rule: None, ..self }.to_string()
    }
}

impl fmt::Display for BindingChange<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, revision, mode, policy, version, pattern, rule } = self;
        write!(f, "{name} (revision {revision}: {mode} {policy}@{version} on {pattern})")?;
        rule.map_or(Ok(()), |rule| write!(f, "\n{rule}"))
    }
}

impl Action {
    /// The change of a binding that this action records, if it records one.
    #[must_use]
    pub fn binding_change(&self) -> Option<BindingChange<'_>> {
        match self {
            Self::ChangeCatalog { action, target } => BindingChange::read(action, target),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAP: BindingChange<'static> = BindingChange {
        name: "cap",
        revision: 7,
        mode: "enforce",
        policy: "cel",
        version: 2,
        pattern: "pay/**",
        rule: None,
    };

    #[test]
    fn the_texts_of_every_release_are_read_and_written_unchanged() {
        let with_rule = BindingChange { rule: Some(r#"{"pattern":"pay/**"}"#), ..CAP };
        for (change, text) in [
            (CAP, "cap (revision 7: enforce cel@2 on pay/**)"),
            (with_rule, "cap (revision 7: enforce cel@2 on pay/**)\n{\"pattern\":\"pay/**\"}"),
        ] {
            assert_eq!(change.to_string(), text);
            assert_eq!(BindingChange::read("set_binding", text), Some(change));
            assert_eq!(change.without_rule(), CAP.to_string());
        }
    }

    #[test]
    fn a_pattern_or_a_rule_cannot_pass_for_another_part() {
        for text in ["a on b", "a)", "a (revision 1: off x@1 on other/**)", "a@3 on **"] {
            let change = BindingChange { pattern: text, rule: Some(text), ..CAP };
            assert_eq!(BindingChange::read("delete_binding", &change.to_string()), Some(change));
        }
    }

    #[test]
    fn the_target_of_another_action_is_no_binding() {
        assert_eq!(BindingChange::read("create_credential", &CAP.to_string()), None);
    }
}
