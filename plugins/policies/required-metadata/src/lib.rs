//! The built-in policy `required-metadata`, which denies an acquire that lacks certain metadata,
//! such as a ticket or a reason, or whose metadata does not match the given patterns.

use leasehold_policy::{Key, Load, Outcome, Policy, Problem, Request, Settings, matches_pattern};

const REQUIRED: Key =
    Key::texts("keys", "Entries that must be present and not blank.").default_texts(&["ticket"]);
const PATTERNS: Key = Key::texts("patterns", "What an entry may hold, as in ticket=OPS-*.");

struct RequiredMetadata;
leasehold_policy::export_policy!(RequiredMetadata);

impl Policy for RequiredMetadata {
    const KEYS: &[Key] = &[REQUIRED, PATTERNS];

    fn check(settings: &Settings) -> Vec<Problem> {
        let keys = settings.check_each(&REQUIRED, "one metadata key per entry", is_key);
        let patterns = settings.check_each(&PATTERNS, "KEY=PATTERN, as in ticket=OPS-*", |rule| {
            rule.split_once('=').is_some_and(|(key, pattern)| is_key(key) && !pattern.is_empty())
        });
        let is_idle = settings.texts(&REQUIRED).is_empty() && settings.texts(&PATTERNS).is_empty();
        let idle = is_idle.then(|| REQUIRED.problem("it is empty, so nothing would be required"));
        [keys, patterns, idle.into_iter().collect()].concat()
    }

    fn evaluate(request: &Request, _: &Load, settings: &Settings) -> Outcome {
        if request.is_renewal() {
            return Outcome::allow();
        }
        let mut missing = settings.texts(&REQUIRED);
        missing.retain(|key| request.metadata(key).is_none_or(|value| value.trim().is_empty()));
        if !missing.is_empty() {
            let reason = format!("add this metadata: {}", missing.join(", "));
            return Outcome::deny("missing_metadata", reason);
        }
        let rules: Vec<_> =
            settings.texts(&PATTERNS).iter().filter_map(|rule| rule.split_once('=')).collect();
        for (key, value) in &request.metadata {
            let patterns: Vec<_> =
                rules.iter().filter(|(name, _)| name == key).map(|&(_, pattern)| pattern).collect();
            if !patterns.is_empty() && !patterns.iter().any(|one| matches_pattern(one, value)) {
                // Do not quote the value, because the operator may have chosen to redact it from
                // logs and recordings.
                let reason = format!("the metadata {key} must match {}", patterns.join(" or "));
                return Outcome::deny("invalid_metadata", reason);
            }
        }
        Outcome::allow()
    }
}

fn is_key(text: &str) -> bool {
    !text.is_empty() && text.trim() == text && !text.contains([',', '='])
}

#[test]
fn malformed_keys_and_patterns_are_refused() {
    let case = leasehold_policy::testing::Case::default()
        .set("keys", &["", "a,b", "a=b"][..])
        .set("patterns", &["OPS-*", "=a", "a=", "a = b"][..]);
    assert_eq!(case.check::<RequiredMetadata>().len(), 7);
    let nothing = case.set("keys", &[][..]).set("patterns", &[][..]);
    assert_eq!(
        nothing.check::<RequiredMetadata>(),
        ["keys: it is empty, so nothing would be required"]
    );
}
