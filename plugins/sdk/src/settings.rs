//! Reads and validates the settings of a *binding*, which applies a policy to some locks. The
//! policy declares each of its settings as a [`Key`].

use crate::bindings::Setting;
use crate::key::Kind;
use crate::{Key, Policy, Problem, Value};

/// The values that a binding gives to a policy's settings.
///
/// Each getter falls back to the key's default. It panics if the value has another type, so that a
/// mistake in the policy never switches a rule off silently.
#[derive(Clone, Debug, Default)]
pub struct Settings(pub(crate) Vec<Setting>);

impl Settings {
    fn given(&self, key: &Key) -> Option<&Value> {
        self.0.iter().find(|setting| setting.key == key.name).map(|setting| &setting.value)
    }

    /// Whether a switch is on.
    #[track_caller]
    pub fn flag(&self, key: &Key) -> bool {
        match (self.given(key), key.kind) {
            (Some(Value::Flag(on)), _) => *on,
            (None, Kind::Flag) => false,
            _ => panic!("{} is not a flag", key.name),
        }
    }

    /// The value of a number that is required or has a default. Panics if there is no value.
    #[track_caller]
    pub fn int(&self, key: &Key) -> u64 {
        let Some(number) = self.optional_int(key) else {
            panic!("{} is not set, and has no default", key.name)
        };
        number
    }

    /// A number that may be absent.
    #[track_caller]
    pub fn optional_int(&self, key: &Key) -> Option<u64> {
        match (self.given(key), key.kind) {
            (Some(Value::Int(number @ 0..)), _) => Some(number.unsigned_abs()),
            (None, Kind::Int { default, .. }) => default,
            _ => panic!("{} is not an int", key.name),
        }
    }

    /// A string. Empty if it is absent and has no default.
    #[track_caller]
    pub fn text(&self, key: &Key) -> &str {
        match (self.given(key), key.kind) {
            (Some(Value::Text(text)), _) => text,
            (None, Kind::Text { default }) => default,
            _ => panic!("{} is not a text", key.name),
        }
    }

    /// A list. Empty if it is absent and has no default.
    #[track_caller]
    pub fn texts(&self, key: &Key) -> Vec<&str> {
        match (self.given(key), key.kind) {
            (Some(Value::Texts(texts)), _) => texts.iter().map(String::as_str).collect(),
            (Some(Value::Text(text)), _) => vec![text],
            (None, Kind::Texts { default }) => default.to_vec(),
            _ => panic!("{} is not a list", key.name),
        }
    }

    /// Validates a list, and returns a problem for each of the first 8 entries that are not
    /// `valid`. `expected` tells the operator what to write instead.
    pub fn check_each(
        &self,
        key: &Key,
        expected: &str,
        valid: impl Fn(&str) -> bool,
    ) -> Vec<Problem> {
        let wrong = self.texts(key).into_iter().filter(|entry| !valid(entry));
        // The host limits the size of a result, so do not report every entry.
        wrong
            .take(8)
            .map(|entry| key.problem(format!("got \"{entry}\"; write {expected}")))
            .collect()
    }

    /// Validates all settings for the exported `check` function. Reports unknown keys, wrong values
    /// and missing keys. If there are none, it returns the result of [`Policy::check`].
    pub fn problems<P: Policy>(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for Setting { key: name, value } in &self.0 {
            let message = match P::KEYS.iter().find(|key| key.name == name) {
                Some(key) if key.accepts(value) => continue,
                Some(key) => format!("got {}; write {}", shown(value), key.expected()),
                None if P::KEYS.is_empty() => "unknown setting; this policy has none".into(),
                None => {
                    let names: Vec<_> = P::KEYS.iter().map(|key| key.name).collect();
                    format!("unknown setting; use {}", names.join(", "))
                }
            };
            problems.push(Problem { key: name.clone(), message });
        }
        for key in P::KEYS.iter().filter(|key| key.required && self.given(key).is_none()) {
            problems.push(key.problem(format!("missing; write {}", key.expected())));
        }
        if problems.is_empty() { P::check(self) } else { problems }
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Flag(on) => format!("{on}"),
        Value::Int(number) => format!("{number}"),
        Value::Text(text) => format!("\"{text}\""),
        Value::Texts(_) => "a list".into(),
    }
}

impl From<Vec<Setting>> for Settings {
    fn from(settings: Vec<Setting>) -> Self {
        Self(settings)
    }
}

impl From<Settings> for Vec<Setting> {
    fn from(settings: Settings) -> Self {
        settings.0
    }
}

impl From<bool> for Value {
    fn from(on: bool) -> Self {
        Self::Flag(on)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<&[&str]> for Value {
    fn from(texts: &[&str]) -> Self {
        Self::Texts(texts.iter().map(|&text| text.into()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Case;
    use crate::{Load, Outcome, Request};

    const SIZE: Key = Key::int("size", "").between(1, 9).default_int(3);
    const NAMES: Key = Key::texts("names", "").required();

    struct Sample;

    impl Policy for Sample {
        const KEYS: &[Key] = &[SIZE, NAMES];

        fn check(settings: &Settings) -> Vec<Problem> {
            settings.check_each(&NAMES, "less", |name| name.len() as u64 <= settings.int(&SIZE))
        }

        fn evaluate(_: &Request, _: &Load, _: &Settings) -> Outcome {
            Outcome::allow()
        }
    }

    #[test]
    fn unknown_wrong_and_missing_keys_are_all_named() {
        assert_eq!(
            Case::default().set("sise", 1).set("size", "5s").check::<Sample>(),
            [
                "sise: unknown setting; use size, names",
                "size: got \"5s\"; write a whole number from 1 to 9",
                "names: missing; write a list of strings",
            ]
        );
    }

    #[test]
    fn a_range_includes_both_ends() {
        for (size, problems) in [(-1, 1), (0, 1), (1, 0), (9, 0), (10, 1)] {
            let case = Case::default().set("names", "a").set("size", size);
            assert_eq!(case.check::<Sample>().len(), problems, "{size}");
        }
    }

    #[test]
    fn the_check_of_the_policy_sees_defaults() {
        let case = Case::default().set("names", &["abc", "abcd"][..]);
        assert_eq!(case.check::<Sample>(), ["names: got \"abcd\"; write less"]);
    }

    #[test]
    #[should_panic = "size is not an int"]
    fn a_wrong_value_does_not_read_as_the_default() {
        Case::default().set("size", true).settings.int(&SIZE);
    }
}
