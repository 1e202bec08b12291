//! Grants locks only in allowed hours and outside maintenance windows.

mod window;

use leasehold_policy::{Changes, Key, Load, Outcome, Policy, Problem, Request, Settings};

use window::{DAY, Window, parse_offset};

const ALLOWED: Key = Key::texts("allowed", "When locks are granted, as in mon-fri 09:00-17:00.");
const MAINTENANCE: Key =
    Key::texts("maintenance", "When none are, as in 2026-12-24T18:00/2026-12-27T06:00.");
const OFFSET: Key = Key::text("utc_offset", "The time zone of all windows.").default_text("+00:00");
const EXEMPT: Key = Key::texts("exempt_principals", "Patterns of principals that always pass.");

/// These two bound the work of one call.
const WINDOWS_MAX: usize = 32;
const LOOK_AHEAD: i64 = 7 * DAY;

struct Hours;
leasehold_policy::export_policy!(Hours);

impl Policy for Hours {
    const KEYS: &[Key] = &[ALLOWED, MAINTENANCE, OFFSET, EXEMPT];

    fn check(settings: &Settings) -> Vec<Problem> {
        let mut problems = Vec::new();
        let expected = "a window like mon-fri 09:00-17:00 or 2026-12-24T18:00/2026-12-27T06:00";
        for key in &[ALLOWED, MAINTENANCE] {
            problems.extend(settings.check_each(key, expected, |one| Window::parse(one).is_some()));
            let count = settings.texts(key).len();
            if count > WINDOWS_MAX {
                problems
                    .push(key.problem(format!("got {count}; write at most {WINDOWS_MAX} windows")));
            }
        }
        if settings.texts(&ALLOWED).is_empty() && settings.texts(&MAINTENANCE).is_empty() {
            problems.push(ALLOWED.problem("no window is given; set allowed, maintenance or both"));
        }
        let offset = settings.text(&OFFSET);
        if parse_offset(offset).is_none() {
            problems.push(OFFSET.problem(format!("got \"{offset}\"; write -14:00 to +14:00")));
        }
        problems
    }

    fn evaluate(request: &Request, _: &Load, settings: &Settings) -> Outcome {
        if settings.texts(&EXEMPT).iter().any(|pattern| request.principal_matches(pattern)) {
            return Outcome::allow();
        }
        let parse = |text: &str| Window::parse(text).expect("a checked window");
        let offset = settings.text(&OFFSET);
        let now = request.received_ms as i64 + parse_offset(offset).expect("a checked offset");
        let horizon = now + request.wait_ms.clamp(1, LOOK_AHEAD as u64) as i64;

        let mut closes = horizon;
        for text in settings.texts(&MAINTENANCE) {
            let Some(next) = parse(text).next(now) else { continue };
            if next.contains(&now) {
                let reason = format!("closed for maintenance: {text} (UTC{offset})");
                return Outcome::deny("maintenance", reason);
            }
            closes = closes.min(next.start);
        }
        let allowed = settings.texts(&ALLOWED);
        if !allowed.is_empty() {
            let windows: Vec<_> = allowed.iter().copied().map(parse).collect();
            closes = first_gap(&windows, now, closes);
        }
        if closes == now {
            let reason = format!("open only {} (UTC{offset})", allowed.join(" and "));
            return Outcome::deny("outside_hours", reason);
        }
        // A waiter is granted without being judged again, so its wait ends at closing time.
        let wait_ms = Some(closes.abs_diff(now)).filter(|&open| open < request.wait_ms);
        Outcome::adjust(Changes { wait_ms, ..Changes::NONE })
    }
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
