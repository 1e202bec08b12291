//! The built-in policy `priority-class`, which sets a request's priority in the lock's queue by its
//! principal (the authenticated identity) or its client id. Higher priorities are served first.

use leasehold_policy::{
    Changes, Key, Load, Outcome, Policy, Problem, Request, Settings, matches_pattern,
};

const CLASSES: Key =
    Key::texts("classes", "As in client:web-*=200 or principal:ops=255. The first match counts.")
        .required();
const DEFAULT: Key =
    Key::int("default_priority", "The priority when no class matches.").between(0, 255);

/// Who belongs to a class: the clients or the principals that match a pattern.
enum Members<'a> {
    Clients(&'a str),
    Principals(&'a str),
}

/// Parses a class such as `client:web-*=200` into its members and their priority.
fn parse(class: &str) -> Option<(Members<'_>, u8)> {
    let (members, priority) = class.rsplit_once('=')?;
    let members = match members.split_once(':')? {
        (_, pattern) if pattern.is_empty() || pattern.trim() != pattern => return None,
        ("client", pattern) => Members::Clients(pattern),
        ("principal", pattern) => Members::Principals(pattern),
        _ => return None,
    };
    Some((members, priority.parse().ok()?))
}

struct PriorityClass;
leasehold_policy::export_policy!(PriorityClass);

impl Policy for PriorityClass {
    const KEYS: &[Key] = &[CLASSES, DEFAULT];

    fn check(settings: &Settings) -> Vec<Problem> {
        let expected = "client:PATTERN=N or principal:PATTERN=N, with N from 0 to 255";
        settings.check_each(&CLASSES, expected, |class| parse(class).is_some())
    }

    fn evaluate(request: &Request, _: &Load, settings: &Settings) -> Outcome {
        if request.is_renewal() {
            return Outcome::allow();
        }
        let mut classes = settings.texts(&CLASSES).into_iter().filter_map(parse);
        let class = classes.find(|(members, _)| match members {
            Members::Clients(pattern) => matches_pattern(pattern, &request.client_id),
            Members::Principals(pattern) => request.principal_matches(pattern),
        });
        let default = settings.optional_int(&DEFAULT).map(|priority| priority as u8);
        let priority = class.map(|(_, priority)| priority).or(default);
        Outcome::adjust(Changes { priority, ..Changes::NONE })
    }
}

#[test]
fn malformed_classes_are_refused() {
    let classes = ["a=1", "client:a", "client:=1", "client: a=1", "client:a=256", "team:a=1"];
    let case = leasehold_policy::testing::Case::default().set("classes", &classes[..]);
    assert_eq!(case.check::<PriorityClass>().len(), classes.len());
}
