//! How the past is told: the rows of the Journal, and grants that the history has partly forgotten.

use super::fake::{answer, get, sample, visit};
use crate::{Request, Response};
use leasehold_wire::api::{Code, Journal, JournalEntry, JournalKind, Problem, Time};
use serde_json::json;

/// The Journal with one entry whose times are 55 s apart.
fn journal_with(kind: JournalKind, count: u64) -> String {
    let mut entry = JournalEntry::new(kind, Time(0));
    entry.until = Time(55_000);
    entry.count = count;
    journal_of(vec![entry])
}

fn journal_of(entries: Vec<JournalEntry>) -> String {
    let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
    journal.entries = entries;
    let api = |call: &Request| match call.path.as_str() {
        "/v1/journal" => answer(&json!(journal)),
        _ => sample(call, "pay", 0),
    };
    visit(get("journal"), api).body
}

#[test]
fn an_outage_and_a_flood_last_but_a_crash_does_not() {
    assert!(journal_with(JournalKind::Outage, 1).contains("No leader <b>for 55 s"));
    assert!(journal_with(JournalKind::Shed, 1_562).contains("1,562 times in 55 s"));
    let crash = journal_with(JournalKind::Crash, 1);
    assert!(crash.contains("at the latest"));
    assert!(!crash.contains("55 s") && !crash.contains("<small>to "));
}

#[test]
fn a_flood_has_one_row_with_its_whole_count_and_a_rare_job_keeps_its_own() {
    let shed = |(client, count): (Option<&str>, u64)| {
        let mut entry = JournalEntry::new(JournalKind::Shed, Time(0));
        entry.domain = Some("pay".to_owned());
        entry.client_id = client.map(str::to_owned);
        entry.others = client.is_none();
        entry.count = count;
        entry
    };
    let listed = [(Some("bot-1"), 1), (Some("nightly"), 1), (Some("bot-2"), 1), (None, 958)];
    let page = journal_of(listed.map(shed).into());
    assert_eq!(page.matches("<tr id=\"entry-").count(), 2);
    for words in ["960 times", "bot-*", "client_id=nightly"] {
        assert!(page.contains(words), "no `{words}` in {page}");
    }
}

#[test]
fn a_lock_shows_its_reserved_grants_in_a_period_that_is_partly_forgotten() {
    let api = |call: &Request| {
        if call.path == "/v1/grants" && call.query.contains("from=") {
            let problem = Problem::new(404, Code::NotFound, "too old").with_reason("forgotten");
            return Response { status: 404, ..answer(&json!(problem)) };
        }
        sample(call, "pay", 0)
    };
    let page = visit(get("lock?resource=pay&window_ms=3600000"), api).body;
    assert!(page.contains("grant-1") && page.contains("may have left the history"));
}

#[test]
fn an_address_without_its_subject_leads_to_the_list() {
    for (page, list) in [("backtest", "policies"), ("lock", "locks"), ("domain", "domains")] {
        assert_eq!(visit(get(page), |call| sample(call, "pay", 0)).header("location"), list);
    }
}
