//! The built-in policy `hours`, which grants locks only in the allowed hours and outside
//! maintenance windows.
//!
//! A request that arrives within those hours is allowed, but its wait is shortened so that it ends
//! at closing time. The principals (authenticated identities) in `exempt_principals` always pass.
//! So does a request with the metadata that `exempt_metadata` names, such as an incident ticket.
//! That emergency override, known as *break glass*, leaves a note for operators.
//!
//! All times are in milliseconds.

mod window;
mod zone;

use leasehold_policy::{
    Changes, Key, Load, Outcome, Policy, Problem, Request, Settings, matches_pattern,
};

use window::{DAY, Window, parse_offset};
use zone::Zone;

const ALLOWED: Key = Key::texts("allowed", "When locks are granted, as in mon-fri 09:00-17:00.");
const MAINTENANCE: Key =
    Key::texts("maintenance", "When none are, as in 2026-12-24T18:00/2026-12-27T06:00.");
const ZONE: Key = Key::text(
    "time_zone",
    "The time zone of all windows, as in Europe/Berlin. UTC unless it is set.",
);
const OFFSET: Key = Key::text("utc_offset", "A fixed offset instead of a time zone, as in +05:30.");
const BREAK_GLASS: Key =
    Key::texts("exempt_metadata", "Metadata that always passes, and is noted, as in ticket=INC-*.");
const EXEMPT: Key = Key::texts("exempt_principals", "Patterns of principals that always pass.");

/// The most windows in one setting, which bounds the work of an evaluation.
const WINDOWS_MAX: usize = 32;
/// How far ahead the closing time is searched for, which also bounds the work. A longer wait is
/// shortened to this.
const LOOK_AHEAD: i64 = 7 * DAY;

struct Hours;
leasehold_policy::export_policy!(Hours);

impl Policy for Hours {
    const KEYS: &[Key] = &[ALLOWED, MAINTENANCE, ZONE, OFFSET, BREAK_GLASS, EXEMPT];

    fn check(settings: &Settings) -> Vec<Problem> {
        let mut problems = Vec::new();
        let expected = "a window like mon-fri 09:00-17:00 or 2026-12-24T18:00/2026-12-27T06:00";
        for key in &[ALLOWED, MAINTENANCE] {
            let texts = windows(settings, key);
            let wrong = texts.iter().filter(|one| Window::parse(one).is_none()).take(8);
            problems
                .extend(wrong.map(|one| key.problem(format!("got \"{one}\"; write {expected}"))));
            let count = texts.len();
            if count > WINDOWS_MAX {
                problems
                    .push(key.problem(format!("got {count}; write at most {WINDOWS_MAX} windows")));
            }
        }
        if settings.texts(&ALLOWED).is_empty() && settings.texts(&MAINTENANCE).is_empty() {
            problems.push(ALLOWED.problem("no window is given; set allowed, maintenance or both"));
        }
        let (zone, offset) = (settings.text(&ZONE), settings.text(&OFFSET));
        if !offset.is_empty() && parse_offset(offset).is_none() {
            problems
                .push(OFFSET.problem(format!(
                    "got \"{offset}\"; write -14:00 to +14:00, or set time_zone"
                )));
        }
        if !zone.is_empty() && !offset.is_empty() {
            problems.push(ZONE.problem("set this or utc_offset, not both"));
        } else if !zone.is_empty() && Zone::parse(zone).is_none() {
            problems.push(ZONE.problem(format!(
                "got \"{zone}\"; write a zone with a regular rule, as in Europe/Berlin"
            )));
        }
        problems.extend(settings.check_each(
            &BREAK_GLASS,
            "KEY=PATTERN, as in ticket=INC-*",
            |rule| {
                rule.split_once('=').is_some_and(|(key, pattern)| {
                    !key.is_empty() && key.trim() == key && !pattern.is_empty()
                })
            },
        ));
        problems
    }

    fn evaluate(request: &Request, _: &Load, settings: &Settings) -> Outcome {
        if settings.texts(&EXEMPT).iter().any(|pattern| request.principal_matches(pattern)) {
            return Outcome::allow();
        }
        let outcome = by_time(request, settings);
        let exempt = settings.texts(&BREAK_GLASS).into_iter().find_map(|rule| {
            let (key, pattern) = rule.split_once('=')?;
            let value = request.metadata(key).filter(|value| !value.trim().is_empty())?;
            matches_pattern(pattern, value).then_some((key, value))
        });
        match exempt {
            Some((key, value)) if outcome != Outcome::allow() => {
                Outcome::allow().note(format!("break glass: {key}={value}"))
            }
            _ => outcome,
        }
    }
}

/// The verdict that follows from the time alone, without exemptions.
fn by_time(request: &Request, settings: &Settings) -> Outcome {
    let (zone, offset) = (settings.text(&ZONE), settings.text(&OFFSET));
    let text =
        [zone, offset, "+00:00"].into_iter().find(|text| !text.is_empty()).unwrap_or_default();
    let named = || if zone.is_empty() { format!("UTC{text}") } else { zone.to_owned() };
    let zone = Zone::parse(text).expect("a checked zone");
    let [allowed, maintenance] = [&ALLOWED, &MAINTENANCE].map(|key| windows(settings, key));
    let parse = |texts: &[String]| -> Vec<_> {
        texts.iter().map(|text| Window::parse(text).expect("a checked window")).collect()
    };
    let (open, closed) = (parse(&allowed), parse(&maintenance));

    let now = request.received_ms.min(i64::MAX as u64 / 2) as i64;
    // Look at least 1 ms ahead, so that a request without a wait is checked too.
    let horizon = now + request.wait_ms.clamp(1, LOOK_AHEAD as u64) as i64;
    // Find the first instant before `horizon` at which locks are not granted. The windows are in
    // local time, which jumps when the clocks change, so search each period of constant UTC offset
    // separately.
    let mut closes = now;
    while closes < horizon {
        let (offset, changes) = zone.offset(closes);
        let (from, to) = (closes + offset, changes.min(horizon) + offset);
        let starts =
            closed.iter().filter_map(|window| window.next(from)).map(|next| next.start.max(from));
        let limit = starts.fold(to, i64::min);
        let ends = if open.is_empty() { limit } else { first_gap(&open, from, limit) };
        closes = ends - offset;
        if ends < to {
            break;
        }
    }
    if closes > now {
        // End the wait at closing time, because the waiter would be denied if it got the lock
        // later.
        let wait_ms = Some(closes.abs_diff(now)).filter(|&open| open < request.wait_ms);
        return Outcome::adjust(Changes { wait_ms, ..Changes::NONE });
    }
    let local = now + zone.offset(now).0;
    match closed
        .iter()
        .position(|window| window.next(local).is_some_and(|next| next.contains(&local)))
    {
        Some(at) => Outcome::deny(
            "maintenance",
            format!("closed for maintenance: {} ({})", maintenance[at], named()),
        ),
        None => Outcome::deny(
            "outside_hours",
            format!("open only {} ({})", allowed.join(" and "), named()),
        ),
    }
}

/// The windows of a setting, as texts. The command line splits a list at commas, so
/// `mon,wed 09:00-17:00` arrives as `mon` and `wed 09:00-17:00`. This joins such entries again.
fn windows(settings: &Settings, key: &Key) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for text in settings.texts(key) {
        match all.last_mut().filter(|days| !days.contains(':')) {
            Some(days) if text.starts_with(|first: char| first.is_ascii_alphabetic()) => {
                *days += &format!(",{text}")
            }
            _ => all.push(text.to_owned()),
        }
    }
    all
}

/// The first instant from `at` on that is in no window, but at most `limit`.
fn first_gap(windows: &[Window], mut at: i64, limit: i64) -> i64 {
    while at < limit {
        match windows.iter().filter_map(|window| window.next(at)).find(|next| next.contains(&at)) {
            Some(current) => at = current.end,
            None => return at,
        }
    }
    limit
}

#[test]
fn each_wrong_setting_is_named() {
    let empty = leasehold_policy::testing::Case::default();
    assert!(empty.check::<Hours>()[0].starts_with("allowed: no window"));
    let case = empty.set("allowed", "9-5").set("maintenance", &["01:00-02:00"; 33][..]);
    let problems = case.set("utc_offset", "CET").check::<Hours>();
    let starts: Vec<_> = problems.iter().filter_map(|problem| problem.split(';').next()).collect();
    assert_eq!(starts, ["allowed: got \"9-5\"", "maintenance: got 33", "utc_offset: got \"CET\""]);
}
