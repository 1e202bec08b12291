//! Streaks without a node.

use super::table::{KEPT, ROWS_MAX};
use super::*;
use leasehold_core::Token;
use leasehold_wire::api::Problem;

const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

fn lock(name: &str) -> ResourceName {
    ResourceName::parse(name).expect("a valid name")
}

fn client(name: &str) -> ClientId {
    ClientId::parse(name).expect("a valid name")
}

fn scope(part: &str) -> Scope {
    Scope::of([part.to_owned()])
}

fn suffer(health: &Health, trouble: Trouble, resource: &str, who: &str, at_ms: u64) {
    let event =
        Event { resource: &lock(resource), client: &client(who), binding: None, apart_ms: 0 };
    health.streaks.count(trouble, &event, at_ms);
}

fn said(health: &Health, at_ms: u64) -> Vec<String> {
    let concerns = concerns::of_streaks(&health.streaks, &Scope::default(), |_| None, at_ms);
    concerns.into_iter().map(|it| it.message.into_owned()).collect()
}

#[track_caller]
fn assert_says(health: &Health, at_ms: u64, words: &str) {
    let said = said(health, at_ms);
    assert!(said.len() == 1 && said[0].contains(words), "{said:?}");
}

#[test]
fn a_nightly_job_with_new_names_is_found_among_healthy_ones() {
    let health = Health::new();
    for night in 0..3 {
        let at_ms = night * DAY_MS;
        health.streaks.trim(at_ms);
        assert!(said(&health, at_ms).is_empty());
        let resource = format!("pay/report-{night}");
        suffer(&health, Trouble::Expired, &resource, &format!("host/{night}"), at_ms);
        for order in 0..2_000 {
            health.released(&lock(&format!("pay/{order}")), &client(&format!("host/9{order}")));
        }
    }
    assert_says(&health, 3 * DAY_MS, "3 grants with similar names in the domain `pay` all expired");
    assert!(said(&health, 4 * DAY_MS).is_empty(), "it has stopped running");
    health.released(&lock("pay/report-3"), &client("host/3"));
    assert!(said(&health, 3 * DAY_MS).is_empty());
}

#[test]
fn one_broken_worker_is_found_on_a_lock_that_others_release() {
    let health = Health::new();
    for _ in 0..3 {
        suffer(&health, Trouble::Expired, "pay/ledger", "worker-1", 0);
        health.released(&lock("pay/ledger"), &client("worker-2"));
    }
    assert_says(&health, 0, "3 grants of `worker-1`");
}

#[test]
fn a_streak_names_its_latest_expiry_also_if_that_is_not_counted() {
    let health = Health::new();
    for night in 1..=3 {
        suffer(&health, Trouble::Expired, "pay/report", "host/1", night * DAY_MS);
    }
    let resource = &lock("pay/report");
    let client = &client("host/2");
    let event = Event { resource, client, binding: None, apart_ms: MINUTE_MS };
    health.streaks.count(Trouble::Expired, &event, 3 * DAY_MS + 1);
    let said = said(&health, 3 * DAY_MS + 1).concat();
    assert!(said.contains("3 grants for `pay/report` all expired. The latest client was `host/2`"));
}

#[test]
fn a_mass_expiry_is_one_event_and_displaces_no_rare_job() {
    let health = Health::new();
    let long_ago_ms = START_MS - DAY_MS;
    suffer(&health, Trouble::Expired, "pay/report", "host/1", long_ago_ms);
    for order in 1..=5_000 {
        let resource = lock(&format!("pay/{order}"));
        health.expired(&resource, &client("worker"), Duration::from_secs(3_600));
        if order == 4_999 {
            assert!(health.streaks.select(Trouble::Expired, |_| true).len() <= ROWS_MAX);
            suffer(&health, Trouble::Expired, "mail/digest", "cron", START_MS);
        }
        if order % 1_000 == 0 {
            health.streaks.trim(START_MS);
        }
    }
    assert!(said(&health, START_MS).is_empty());
    assert_eq!(health.streaks.select(Trouble::Expired, |_| true).len(), KEPT);
    for rare in ["pay/report", "mail/digest"] {
        let rows = health.streaks.select(Trouble::Expired, |it| it.resource.as_str() == rare);
        assert!(rows.iter().any(|it| it.unit == Unit::Lock), "{rare}");
    }
}

#[test]
fn refusals_are_a_concern_until_a_request_passes() {
    for (code, words) in
        [(Code::PolicyDenied, "`pay/run` were all denied"), (Code::Shed, "`pay` were all shed")]
    {
        let health = Health::new();
        let refuse = |code| {
            health.refused(
                &lock("pay/run"),
                &client("c"),
                &Cause::of(&Problem::new(400, code, "")),
            );
        };
        for _ in 0..10 {
            assert!(said(&health, START_MS).is_empty());
            refuse(code);
            health.granted(&lock("orders/1"), &client("c"));
        }
        assert_says(&health, START_MS, words);
        let seen = |part| concerns::of_streaks(&health.streaks, &scope(part), |_| None, START_MS);
        assert_eq!(seen("pay/").len(), 1);
        assert_eq!(seen("pay/other").len(), 0);
        refuse(Code::Held);
        assert!(said(&health, START_MS).is_empty());
    }
}

#[test]
fn a_job_that_has_already_run_ends_a_streak_and_begins_none() {
    let health = Health::new();
    suffer(&health, Trouble::Shed, "pay/daily", "poller", START_MS);
    let problem = Problem::new(409, Code::Held, "").with_reason(Problem::ALREADY_RAN);
    health.refused(&lock("pay/daily"), &client("poller"), &Cause::of(&problem));
    for trouble in Trouble::ALL {
        assert!(health.streaks.select(trouble, |_| true).is_empty(), "{trouble:?}");
    }
}

#[test]
fn polling_rivals_are_a_concern_only_behind_a_stuck_holder() {
    let stuck = |minutes: u64, is_released: bool, is_long_by_design: bool| {
        let health = Health::new();
        for minute in 0..=minutes {
            if is_released {
                health.released(&lock("job"), &client("holder"));
            }
            suffer(&health, Trouble::Held, "job", &format!("cron/{minute}"), minute * MINUTE_MS);
        }
        let grant = OldestGrant {
            client: client("holder"),
            token: Token(1),
            held_ms: DAY_MS,
            waiters: 0,
            is_long_by_design,
        };
        let whole = Scope::default();
        let now_ms = minutes * MINUTE_MS;
        let found = concerns::of_streaks(&health.streaks, &whole, |_| Some(grant.clone()), now_ms);
        found.into_iter().find_map(|it| it.about.client_id)
    };
    assert_eq!(stuck(15, false, false).as_deref(), Some("holder"));
    assert_eq!(stuck(14, false, false), None);
    assert_eq!(stuck(60, true, false), None);
    assert_eq!(stuck(60, false, true), None);
}

#[test]
fn the_next_leader_continues_a_streak_on_its_own_clock() {
    let [old, new] = [Health::new(), Health::new()];
    suffer(&old, Trouble::Expired, "job", "a", 0);
    suffer(&old, Trouble::Expired, "job", "b", 1_000);
    let bytes = encode(&old.streaks.hand_over(2_000));
    new.streaks.take_over(decode(&bytes).expect("it is readable"), DAY_MS);
    suffer(&new, Trouble::Expired, "job", "c", DAY_MS);
    assert_says(&new, DAY_MS, "3 grants for `job`");
    assert!(said(&new, DAY_MS + WINDOW_MS).is_empty());
}

#[test]
fn a_shortened_list_of_concerns_says_so() {
    let health = Health::new();
    for nth in 0..21 {
        suffer(&health, Trouble::Expired, &format!("team-{}/job", nth % 7), "c", 0);
    }
    let said = said(&health, 0);
    assert_eq!(said.len(), 5);
    assert!(said[4].ends_with("Only 5 such concerns are listed."), "{said:?}");
}
