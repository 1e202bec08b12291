//! Classifies what a policy's denial or TTL cap can depend on, without running the policy.
//!
//! A *cap* is an upper limit that a policy sets on a grant's TTL. The leader uses this [`Nature`]
//! to skip work, such as evaluating a waiter a second time when the lock becomes available to it. A
//! wrong `false` would let a request escape a rule, while a wrong `true` only costs time. So only
//! built-in policies are classified, by the digest of their file, and an uploaded policy gets
//! `true` for everything.

use crate::catalog::builtin_name;
use leasehold_wire::api::policy::{SettingValue, Settings};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Nature {
    /// The policy can deny or cap the same request differently later, because it reads the time,
    /// the load or the lock's history.
    pub varies: bool,
    /// The policy can take part in limiting the TTL, so it must see a renewal that raises the TTL.
    pub limits_ttl: bool,
    /// The policy can read how and when the lock's previous grant ended.
    pub reads_previous: bool,
}

impl Nature {
    pub(super) fn of(sha256: &str, settings: &Settings) -> Self {
        match builtin_name(sha256) {
            // `load-shedding` reads the load, but neither denies nor caps.
            Some("allow-list" | "required-metadata" | "load-shedding") => {
                Self { varies: false, limits_ttl: false, reads_previous: false }
            }
            // `priority-class` sets no cap itself, but a later policy may cap by the priority that
            // it sets.
            Some("ttl-limits" | "priority-class") => {
                Self { varies: false, limits_ttl: true, reads_previous: false }
            }
            Some("hours" | "client-quota") => {
                Self { varies: true, limits_ttl: false, reads_previous: false }
            }
            Some("cel") => Self::of_rules(settings),
            _ => Self { varies: true, limits_ttl: true, reads_previous: true },
        }
    }

    /// Classifies the built-in policy `cel`, whose settings are expressions in the Common
    /// Expression Language, by the words in those expressions. An expression can read a variable
    /// only by naming it. The same word in a string literal is counted too, which errs on the safe
    /// side.
    fn of_rules(settings: &Settings) -> Self {
        let expressions = ["rules", "not_before", "max_ttl"].into_iter().flat_map(|key| {
            match settings.get(key) {
                Some(SettingValue::Text(rule)) => std::slice::from_ref(rule),
                Some(SettingValue::Texts(rules)) => rules,
                _ => &[],
            }
        });
        let is_separator = |letter: char| !letter.is_ascii_alphabetic() && letter != '_';
        let words: Vec<_> = expressions.flat_map(|rule| rule.split(is_separator)).collect();
        let reads_moment =
            ["now", "load", "previous", "waited"].iter().any(|it| words.contains(it));
        Self {
            // `not_before` is compared with the present time, even if no expression names `now`.
            varies: reads_moment || settings.contains_key("not_before"),
            limits_ttl: settings.contains_key("max_ttl") || words.contains(&"ttl"),
            reads_previous: words.contains(&"previous"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rules_are_known_by_the_variables_that_they_name() {
        for (settings, varies, limits_ttl) in [
            (
                json!({"rules": ["metadata.payload != 'unknown'"], "messages": ["Not now"]}),
                false,
                false,
            ),
            (json!({"rules": ["true", "(now).getHours()<17"]}), true, false),
            (json!({"rules": "previous\n.how == '' && ttl<duration('5s')"}), true, true),
            (json!({"max_ttl": "waited"}), true, true),
            (json!({"not_before": "timestamp(metadata.start)"}), true, false),
            (json!({"max_ttl": "duration('5s')"}), false, true),
        ] {
            let nature =
                Nature::of_rules(&serde_json::from_value(settings.clone()).expect("settings"));
            assert_eq!(nature, Nature { varies, limits_ttl, ..nature }, "{settings}");
        }
    }
}
