//! How the past is told: the rows of the Journal, and grants that the history has partly forgotten.

use super::fake::{answer, get, sample, visit};
use crate::{Request, Response};
use leasehold_wire::api::{Code, Journal, JournalEntry, JournalGap, JournalKind, Problem, Time};
use serde_json::{Value, json};

/// The Journal with one entry whose times are 55 s apart.
fn journal_with(kind: JournalKind, count: u64) -> String {
    let mut entry = JournalEntry::new(kind, Time(0));
    entry.until = Time(55_000);
    entry.count = count;
    journal_of(vec![entry])
}

fn journal_of(entries: Vec<JournalEntry>) -> String {
    let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
    let outages = entries.iter().filter(|entry| entry.kind == JournalKind::Outage);
    journal.outage_starts = outages.map(|outage| outage.at).collect();
    journal.entries = entries;
    page_of(&journal)
}

fn page_of(journal: &Journal) -> String {
    let api = |call: &Request| match call.path.as_str() {
        "/v1/journal" => answer(&json!(journal)),
        _ => sample(call, "pay", 0),
    };
    visit(get("journal"), api).body
}

fn incident_lines(page: &str) -> Vec<&str> {
    let incidents = page.split("<details id=\"incident-").skip(1);
    incidents.filter_map(|it| it.split("</summary>").next()).collect()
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
fn a_capped_journal_is_not_blamed_on_a_flood_alone() {
    let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
    journal.capped = true;
    assert!(page_of(&journal).contains("or not all actions of operators"));
}

/// An entry with these fields, at this second.
fn entry(kind: JournalKind, second: u64, fields: &Value) -> JournalEntry {
    let mut whole = json!(JournalEntry::new(kind, Time(second * 1_000)));
    for (field, value) in fields.as_object().expect("some fields") {
        whole[field] = value.clone();
    }
    serde_json::from_value(whole).expect("an entry")
}

#[test]
fn a_calm_ends_a_flood_and_a_scattered_count_bridges_none() {
    let flood = |second, count| {
        let example = json!({"domain": "pay", "resource": "pay/1", "client_id": "bot-1"});
        let rest = json!({
            "domain": "pay", "resource_pattern": "pay/*", "client_pattern": "bot-*",
            "others": true, "count": count,
        });
        [entry(JournalKind::Shed, second, &rest), entry(JournalKind::Shed, second + 1, &example)]
    };
    let scattered = json!({
        "domain": "pay", "others": true, "scattered": true, "count": 7, "until": Time(1_300_000),
    });
    let mut entries = [flood(10, 99), flood(1_210, 199)].concat();
    entries.push(entry(JournalKind::Shed, 5, &scattered));
    let page = journal_of(entries);
    let [second, first, rest] = incident_lines(&page)[..] else { panic!("{page}") };
    assert!(second.contains("200 requests shed") && first.contains("100 requests shed"), "{page}");
    assert!(rest.contains("7 more, at various times"), "{rest}");
}

#[test]
fn a_line_quotes_nothing_that_one_of_its_rows_lacks() {
    use JournalKind::{Access, Action, Binding, Denial, Member, Refusal, StaleHolder};
    let kinds = [
        (Action, ["set_domain", "set_domain"]),
        (Binding, ["put_binding", "delete_binding"]),
        (Member, ["add_node", "remove_node"]),
        (Access, ["not_permitted", "out_of_scope"]),
        (Denial, ["policy_denied", "policy_unavailable"]),
        (Refusal, ["invalid_request", "invalid_request"]),
        (StaleHolder, ["renewal", "release"]),
    ];
    // What the line says of these rows, without their times and their lists of names.
    let words = |rows: &[JournalEntry]| -> Vec<String> {
        let page = journal_of(rows.to_vec());
        let [line] = incident_lines(&page)[..] else { panic!("{page}") };
        let line = line.replace("A client used a lock that it had lost", "calls on lost locks");
        let told = line.split("<strong>").nth(1).and_then(|it| it.split("</span>").next());
        // The story of the cluster has a step for each row.
        let told =
            if rows[0].kind == Member { told.and_then(|it| it.split('<').next()) } else { told };
        told.expect("words")
            .split(|sign: char| !sign.is_alphanumeric())
            .map(str::to_owned)
            .collect()
    };
    let mut random = fastrand::Rng::with_seed(1);
    for (kind, reasons) in kinds.repeat(20) {
        let mut draw = || {
            let fields = json!({
                "reason": reasons[random.usize(..2)],
                "target": (["alpha", "beta"][random.usize(..2)]),
                "detail": (["gamma", "delta"][random.usize(..2)]),
                "result": ([None, Some("not_live")][random.usize(..2)]),
                "node": random.u64(41..43),
                "binding": (kind == Binding).then_some("rule"),
                "resource": (kind == StaleHolder).then_some("pay/1"),
            });
            entry(kind, 10, &fields)
        };
        let rows = [draw(), draw()];
        let [of_one, of_other] = rows.clone().map(|row| words(&[row]));
        for word in words(&rows).iter().filter(|word| !word.is_empty()) {
            assert_eq!(of_one.contains(word), of_other.contains(word), "`{word}` for {rows:?}");
        }
    }
}

#[test]
fn the_bounds_of_a_crash_do_not_pass_for_the_times_of_its_incident() {
    let crash = entry(JournalKind::Crash, 10, &json!({"node": 1, "until": Time(50_000)}));
    let outage = entry(JournalKind::Outage, 20, &json!({"until": Time(23_000)}));
    let start = entry(JournalKind::Start, 55, &json!({"node": 1}));
    let line = incident_lines(&journal_of(vec![start.clone(), crash.clone()])).concat();
    assert!(
        line.contains("00:00:10</time> <small>or later") && !line.contains("00:00:55"),
        "{line}"
    );

    // The line of an outage has the times of the outage itself.
    let refused = entry(JournalKind::Refusal, 19, &json!({"reason": "no_leader"}));
    let line = incident_lines(&journal_of(vec![start, outage, refused, crash])).concat();
    assert!(line.contains("At least 1 request failed"), "{line}");
    assert!(line.contains("00:00:20</time> <small>to ") && line.contains("00:00:23"), "{line}");
}

#[test]
fn the_line_of_a_concern_does_not_end_at_the_border_of_the_period() {
    let is_hedged = |at_least| {
        let fields = json!({"until": Time(59_000), "at_least": at_least});
        let page = journal_of(vec![entry(JournalKind::Concern, 0, &fields)]);
        incident_lines(&page)[0].contains("00:00:59</time> at least")
    };
    assert_eq!([true, false].map(is_hedged), [true, false]);
}

#[test]
fn the_time_of_a_concern_does_not_pass_for_the_time_of_its_cause() {
    assert!(journal_with(JournalKind::Concern, 1).contains("<b>reported for 55 s"));
    let denials = entry(JournalKind::Concern, 10, &json!({"reason": "policy_denies"}));
    assert!(incident_lines(&journal_of(vec![denials]))[0].contains("may be older than its start"));
}

#[test]
fn a_silent_leader_makes_its_replacement_an_incident_and_a_restart_stays_routine() {
    let silent =
        json!({"node": 1, "reason": "members_unreachable", "detail": "Node 1 did not answer."});
    let mut entries = vec![
        entry(JournalKind::Concern, 12, &silent),
        entry(JournalKind::Leader, 10, &json!({"node": 2})),
    ];
    let page = journal_of(entries.clone());
    let [line] = incident_lines(&page)[..] else { panic!("{page}") };
    assert!(
        line.contains("<strong>Node 1 did not answer") && line.contains("Node 2 became"),
        "{line}"
    );
    assert!(page.contains("<h2>Incidents"));

    entries.push(entry(JournalKind::Stop, 5, &json!({"node": 3})));
    assert!(journal_of(entries.clone()).contains("<strong>Node 1 did not answer"));

    entries.push(entry(JournalKind::Stop, 9, &json!({"node": 1})));
    assert!(!journal_of(entries).contains("<h2>Incidents"));
}

#[test]
fn a_concern_does_not_claim_its_last_figure_for_its_whole_time() {
    let line_of = |reason, detail| {
        let fields = json!({"reason": reason, "detail": detail, "until": Time(50_000)});
        incident_lines(&journal_of(vec![entry(JournalKind::Concern, 10, &fields)])).concat()
    };
    assert!(line_of("expiries", "40 grants have expired.").contains("As reported at the end"));
    assert!(!line_of("no_leader", "Node 1 had no leader.").contains("As last"));
}

#[test]
fn two_spells_of_a_concern_do_not_read_as_one() {
    let silent = |second: u64| {
        let until = Time((second + 10) * 1_000);
        entry(
            JournalKind::Concern,
            second,
            &json!({"reason": "members_unreachable", "until": until}),
        )
    };
    assert_eq!(incident_lines(&journal_of(vec![silent(240), silent(0)])).len(), 2);
    assert_eq!(incident_lines(&journal_of(vec![silent(15), silent(0)])).len(), 1);
}

#[test]
fn a_late_renewal_takes_no_expiry_out_of_its_count() {
    let grant =
        |token: u64| json!({"domain": "pay", "resource": format!("pay/{token}"), "token": token});
    let mut entries = Vec::from([1, 2, 3].map(|it| entry(JournalKind::Expiry, 10, &grant(it))));
    entries.push(entry(JournalKind::StaleHolder, 50, &grant(2)));
    let page = journal_of(entries);
    let [stale, expiries] = incident_lines(&page)[..] else { panic!("{page}") };
    assert!(stale.contains("00:00:50") && expiries.contains("3 grants expired"), "{page}");
}

#[test]
fn an_incident_that_the_period_cuts_claims_nothing_about_the_rest() {
    let line_of = |entries| incident_lines(&journal_of(entries)).concat();
    let until = |second: u64| json!({"until": Time(second * 1_000)});
    let crash = |second| line_of(vec![entry(JournalKind::Crash, 50, &until(second))]);
    assert!(crash(58).contains("No outage") && !crash(63).contains("No outage"));

    let refused = entry(JournalKind::Refusal, 55, &json!({"reason": "no_leader"}));
    let line = line_of(vec![refused, entry(JournalKind::Outage, 50, &until(90))]);
    assert!(line.contains("1 request of this period failed"), "{line}");
}

#[test]
fn an_unknown_time_is_not_stated_as_known() {
    let outage = json!({"until": Time(12_800), "at_least": true});
    let page = journal_of(vec![entry(JournalKind::Outage, 10, &outage)]);
    assert_eq!(page.matches("for at least 2 s").count(), 2, "{page}");

    let silent = json!({"until": Time(18_000), "reason": "silent", "node": 3});
    let page = journal_of(vec![entry(JournalKind::Crash, 10, &silent)]);
    assert!(page.contains("Node 3 went silent") && !page.contains("at the latest"), "{page}");
}

#[test]
fn a_refused_action_does_not_count_as_done() {
    let forced = |result: Option<&str>| {
        entry(JournalKind::Action, 10, &json!({"reason": "force_release", "result": result}))
    };
    assert!(journal_of(vec![forced(None), forced(Some("not_live"))]).contains(", 2 attempts"));
    assert!(journal_of(vec![forced(None), forced(None)]).contains(", 2 times"));
}

#[test]
fn a_transfer_is_not_the_end_of_the_outage_before_it() {
    let page = journal_of(vec![
        entry(JournalKind::Leader, 26, &json!({"node": 2})),
        entry(JournalKind::Action, 25, &json!({"reason": "transfer_leadership"})),
        entry(JournalKind::Leader, 20, &json!({"node": 1})),
        entry(JournalKind::Outage, 10, &json!({"until": Time(20_000)})),
    ]);
    let [outage, transfer] = incident_lines(&page)[..] else { panic!("{page}") };
    assert!(!outage.contains("Node 2") && transfer.contains("Node 2 became"), "{page}");
}

#[test]
fn the_refusals_of_two_outages_do_not_fold_into_one() {
    let refused = |second| {
        let job = json!({"reason": "no_leader", "others": true, "resource_pattern": "pay/*"});
        entry(JournalKind::Refusal, second, &job)
    };
    assert_eq!(incident_lines(&journal_of(vec![refused(50), refused(10)])).len(), 2);
}

#[test]
fn a_refusal_neither_blames_the_holder_nor_invents_a_grant() {
    let refused = |reason| json!({"reason": reason, "behind": "owner"});
    let page = |reason| journal_of(vec![entry(JournalKind::Refusal, 10, &refused(reason))]);
    assert!(page("held").contains("Lock held by <a"));
    assert!(!page("grant_ended").contains("has ended"), "the token may be made up");
    assert!(page("not_holder").contains("not the holder; held by <a"));
}

#[test]
fn a_restart_soon_after_an_outage_keeps_its_own_steps_and_failed_requests() {
    let page = journal_of(vec![
        entry(JournalKind::Refusal, 32, &json!({"reason": "not_ready"})),
        entry(JournalKind::Start, 32, &json!({"node": 3})),
        entry(JournalKind::Stop, 30, &json!({"node": 3})),
        entry(JournalKind::Leader, 21, &json!({"node": 1})),
        entry(JournalKind::Outage, 10, &json!({"until": Time(20_000)})),
    ]);
    let [restart, outage] = incident_lines(&page)[..] else { panic!("{page}") };
    assert!(restart.contains("1 request failed") && outage.contains("Node 1 became"), "{page}");
}

#[test]
fn an_outage_takes_in_no_request_that_failed_before_or_after_it() {
    let refused = |second| entry(JournalKind::Refusal, second, &json!({"reason": "no_leader"}));
    let outage = entry(JournalKind::Outage, 20, &json!({"until": Time(25_000)}));
    let page = journal_of(vec![refused(30), refused(22), outage, refused(15)]);
    let [after, outage, before] = incident_lines(&page)[..] else { panic!("{page}") };
    assert!([after, outage, before].iter().all(|it| it.contains("1 request failed")), "{page}");
}

#[test]
fn one_example_does_not_pass_for_all_who_were_hit() {
    let example = json!({"domain": "sync", "resource": "sync/9", "client_id": "sync-9"});
    let rest = json!({"domain": "sync", "others": true, "count": 19});
    let page = journal_of([example, rest].map(|it| entry(JournalKind::Expiry, 10, &it)).into());
    assert!(
        page.contains("sync-9 and perhaps others") && page.contains("sync/9 and perhaps others"),
        "{page}"
    );
}

#[test]
fn a_pause_is_routine_and_no_denial() {
    let of_rule = |reason| json!({"reason": reason, "binding": "rest", "count": 3});
    let pause = entry(JournalKind::Denial, 10, &of_rule("not_yet"));
    let page = journal_of(vec![pause.clone()]);
    assert!(page.contains("3 requests paused by") && page.contains(">Pauses<"), "{page}");
    assert!(
        !["<h2>Incidents", ">Denials</span>", "<a class=\"warn\""]
            .iter()
            .any(|it| page.contains(it))
    );

    let page = journal_of(vec![pause, entry(JournalKind::Denial, 11, &of_rule("policy_denied"))]);
    assert!(page.contains("3 requests denied by"), "{page}");
}

#[test]
fn a_flood_has_one_row_with_its_whole_count_and_a_rare_job_keeps_its_own() {
    let shed = |(client, count): (Option<&str>, u64)| {
        let mut entry = JournalEntry::new(JournalKind::Shed, Time(0));
        entry.domain = Some("pay".to_owned());
        entry.client_id = client.map(str::to_owned);
        entry.resource = client.map(|_| "pay/1".to_owned());
        entry.others = client.is_none();
        entry.count = count;
        entry
    };
    let listed = [(Some("bot-1"), 1), (Some("nightly"), 1), (Some("bot-2"), 1), (None, 77)];
    let mut entries = Vec::from(listed.map(shed));
    let mut of_bots = shed((None, 958));
    of_bots.resource_pattern = Some("pay/1".to_owned());
    of_bots.client_pattern = Some("bot-*".to_owned());
    entries.push(of_bots);
    let page = journal_of(entries);
    assert_eq!(page.matches("<tr id=\"entry-").count(), 3);
    for words in ["960 times", "77 times", "bot-*", "client_id=nightly"] {
        assert!(page.contains(words), "no `{words}` in {page}");
    }
}

#[test]
fn an_outage_lists_what_happened_in_it_and_comes_before_newer_routine() {
    let event = |kind, second: u64, node| {
        let mut entry = JournalEntry::new(kind, Time(second * 1_000));
        entry.node = node;
        entry
    };
    let mut outage = event(JournalKind::Outage, 11, None);
    outage.until = Time(19_000);
    let mut refused = event(JournalKind::Refusal, 12, None);
    refused.reason = Some("no_leader".to_owned());
    refused.domain = Some("pay".to_owned());
    refused.count = 40;
    let page = journal_of(vec![
        event(JournalKind::Start, 55, Some(2)),
        event(JournalKind::Leader, 19, Some(1)),
        event(JournalKind::Start, 18, Some(3)),
        refused,
        outage,
        event(JournalKind::Stop, 10, Some(3)),
        event(JournalKind::Crash, 9, Some(2)),
    ]);
    let [trouble, routine] = incident_lines(&page)[..] else { panic!("{page}") };
    let story = "Node 2 crashed, Node 3 shut down, Node 3 started, Node 1 became the leader";
    for words in ["No leader for 8 s", story, "Every client", "40 requests failed in pay"] {
        assert!(trouble.contains(words), "no `{words}` in {trouble}");
    }
    assert!(routine.contains("Node 2 started"), "{routine}");
    // The crash marks its second and the one before, and the outage every second up to its end.
    assert_eq!(page.matches("<a class=\"bad\"").count(), 12);
}

#[test]
fn a_late_renewal_is_one_row_on_the_page_of_its_lock() {
    let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
    for (kind, reason) in
        [(JournalKind::StaleHolder, "renewal"), (JournalKind::Refusal, "grant_ended")]
    {
        let mut entry = JournalEntry::new(kind, Time(0));
        entry.reason = Some(reason.to_owned());
        entry.token = Some(1);
        journal.entries.push(entry);
    }
    let api = |call: &Request| match call.path.as_str() {
        "/v1/journal" => answer(&json!(journal)),
        _ => sample(call, "pay", 0),
    };
    assert_eq!(visit(get("lock?resource=pay"), api).body.matches("<tr id=\"entry-").count(), 1);
}

#[test]
fn only_a_refused_acquire_is_an_attempt_at_a_lock() {
    let attempts_with = |(reason, operation): (&str, Option<&str>)| {
        let fields = json!({"reason": reason, "operation": operation});
        let entry = entry(JournalKind::Refusal, 0, &fields);
        let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
        journal.entries.push(entry);
        let api = |call: &Request| match call.path.as_str() {
            "/v1/journal" => answer(&json!(journal)),
            _ => sample(call, "pay", 0),
        };
        visit(get("job?resource=pay"), api).body.matches("<tr id=\"attempt-").count()
    };
    // The sample has one grant.
    let operations = ["acquire", "renew", "release"].map(|it| ("not_found", Some(it)));
    assert_eq!(operations.map(attempts_with), [2, 1, 1]);
    assert_eq!([("held", None), ("grant_ended", None)].map(attempts_with), [2, 1]);
}

#[test]
fn a_gap_of_under_a_second_gets_a_notice_on_every_page() {
    let pages_with_notice = |lost_ms: u64| {
        let api = |call: &Request| {
            let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
            journal.gaps.extend((lost_ms > 0).then(|| JournalGap::new(Time(0), Time(lost_ms))));
            let mut response = sample(call, "pay", 0);
            if call.path == "/v1/journal" {
                response = answer(&json!(journal));
            } else if call.path == "/v1/performance" {
                let mut body: Value = serde_json::from_slice(&response.body).expect("JSON");
                body["window"]["lost_ms"] = json!([lost_ms]);
                body["window"]["missing_nodes"] = json!([]);
                response = answer(&body);
            }
            response
        };
        let has_notice = |page| visit(get(page), api).body.contains("ome statistics");
        ["journal", "domains", "job?resource=pay", "client?client_id=pay"].map(has_notice)
    };
    assert_eq!(pages_with_notice(0), [false; 4]);
    assert_eq!(pages_with_notice(300), [true; 4]);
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

#[test]
fn the_line_of_an_outage_names_its_absent_nodes_and_cuts_a_long_story() {
    let nodes = json!([{"cause": "crash", "node": 4}, {"cause": "freeze", "node": 1}]);
    let outage = json!({"until": Time(20_000), "nodes": nodes});
    let start = |id| entry(JournalKind::Start, id, &json!({"node": id}));
    let mut entries = Vec::from_iter((11..20).map(start));
    entries.push(entry(JournalKind::Outage, 10, &outage));
    let line = incident_lines(&journal_of(entries)).concat();
    assert!(line.contains(">Node 4 crashed. Node 1 froze. Node 11 started, Node 12"), "{line}");
    assert!(line.contains("Node 13 started, …, Node 17 started"), "{line}");
}

#[test]
fn a_count_beside_a_lost_record_says_that_it_may_be_too_low() {
    let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
    journal.entries = vec![entry(JournalKind::Denial, 10, &json!({"count": 80}))];
    for (from_ms, is_hedged) in [(11_000, true), (40_000, false)] {
        journal.gaps = vec![JournalGap::new(Time(from_ms), Time(from_ms + 8_000))];
        let line = incident_lines(&page_of(&journal)).concat();
        assert_eq!(line.contains("There may have been more"), is_hedged, "{line}");
    }
}

#[test]
fn two_floods_do_not_fold_across_an_outage_also_if_the_filter_hides_it() {
    let flood = |second, count| {
        let job = json!({"resource_pattern": "pay/*", "others": true, "count": count});
        entry(JournalKind::Shed, second, &job)
    };
    let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
    journal.entries = vec![flood(50, 182), flood(5, 279)];
    assert!(incident_lines(&page_of(&journal))[0].contains("461 requests shed"));
    journal.outage_starts = vec![Time(10_000)];
    let page = page_of(&journal);
    let [second, first] = incident_lines(&page)[..] else { panic!("{page}") };
    assert!(second.contains("182 requests") && first.contains("279 requests"), "{page}");
}

#[test]
fn a_burst_of_stale_holders_is_one_line_with_their_refusals() {
    let late = |token: u64| {
        let fields = json!({"domain": "pay", "resource": format!("pay/{token}"), "token": token});
        entry(JournalKind::StaleHolder, 10, &fields)
    };
    let refused = json!({"domain": "pay", "reason": "grant_ended", "others": true, "count": 60});
    let mut entries = Vec::from_iter((1..=60).map(late));
    entries.push(entry(JournalKind::Refusal, 10, &refused));
    let page = journal_of(entries);
    let [line] = incident_lines(&page)[..] else { panic!("{page}") };
    assert!(line.contains("60 calls on lost locks"), "{line}");
}

#[test]
fn the_notice_of_missing_statistics_lasts_to_the_end_of_the_longest_gap() {
    let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
    journal.gaps = [45_000, 8_000].map(|to_ms| JournalGap::new(Time(0), Time(to_ms))).into();
    let page = page_of(&journal);
    assert!(page.contains("00:00:45, so counts may be too low"), "{page}");
}

#[test]
fn a_concern_with_changing_figures_has_its_latest_words_as_its_headline() {
    let seen = |second, count| {
        let detail = format!("The last {count} requests were all denied.");
        entry(JournalKind::Concern, second, &json!({"reason": "policy_denies", "detail": detail}))
    };
    let line = incident_lines(&journal_of(vec![seen(20, 90), seen(10, 12)])).concat();
    assert!(line.contains("<strong>The last 90 requests were all denied<"), "{line}");
}

#[test]
fn a_full_stop_in_a_name_does_not_cut_a_concern_short() {
    let detail = "`c` has waited for `St. Ives` for 20 minutes.";
    let fields = json!({"reason": "old_waiter", "detail": detail});
    let line = incident_lines(&journal_of(vec![entry(JournalKind::Concern, 10, &fields)])).concat();
    assert!(line.contains("St. Ives") && line.contains("for 20 minutes"), "{line}");
}

#[test]
fn a_long_silence_takes_in_no_later_step() {
    let silent = json!({"reason": "members_unreachable", "node": 5, "until": Time(59_000)});
    let crash = entry(JournalKind::Crash, 40, &json!({"node": 1}));
    let page = journal_of(vec![crash, entry(JournalKind::Concern, 1, &silent)]);
    assert_eq!(incident_lines(&page).len(), 2);
}
