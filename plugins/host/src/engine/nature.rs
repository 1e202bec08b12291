//! What a policy's denial or TTL cap can depend on. Only of a built-in policy is that known.

use crate::catalog::builtin_name;
use leasehold_wire::api::policy::{SettingValue, Settings};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Nature {
    /// The same request can be denied or capped differently later.
    pub varies: bool,
    /// It can take part in limiting the TTL.
    pub limits_ttl: bool,
    /// It can read the previous grant.
    pub reads_previous: bool,
}

impl Nature {
    pub(super) fn of(sha256: &str, settings: &Settings) -> Self {
        match builtin_name(sha256) {
            // `load-shedding` reads the load, but neither denies nor caps.
            Some("allow-list" | "required-metadata" | "load-shedding") => {
                Self { varies: false, limits_ttl: false, reads_previous: false }
            }
            // A later policy may cap by the priority.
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

    /// A rule can reach a variable only by its name. The same word in a string counts too, which is safe.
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
