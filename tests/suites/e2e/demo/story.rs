//! Each event of the story, against the API at the printed address and against the ledger.

use super::Demo;
use leasehold_harness::{Value, eventually, process};
use std::collections::BTreeMap;

const ACCOUNT: &str = "payments/alice";

#[test]
fn every_event_of_the_story_has_happened() {
    let mut demo = Demo::start();
    demo.read_until("/ui/cluster");

    check_late_write(&demo);
    check_stale_holder(&demo);
    check_denial(&demo);
    check_brownout(&demo);
    check_failover(&demo);
    check_elections(&demo);
    check_scheduled_jobs(&demo);
    check_ledger(&demo);
    check_links(&demo);
    check_company(&demo);

    let paid = ledger(&demo).len();
    eventually("the traffic goes on", || ledger(&demo).len() > paid);
    // The demo prints nothing more, and must still notice that its reader has gone.
    demo.assert_ends_cleanly(|child| drop(child.stdout.take()));
}

fn check_late_write(demo: &Demo) {
    let old = paused_token(demo);
    let new = demo.number_after("worker-2 gets the lock with token");
    assert!(new > old);
    let paused = grant(demo, ACCOUNT, old);
    assert_eq!(paused["client_id"], "worker-1");
    assert_eq!(paused["how"], "expired");
    let next = grant(demo, ACCOUNT, new);
    assert_eq!(next["client_id"], "worker-2");
    assert_eq!(next["how"], "released");

    let refusal = format!("token {old} is stale: {ACCOUNT} has seen token {new}.");
    assert_eq!(demo.text_after("refuses the write:"), refusal);
    let entries = ledger(demo);
    assert!(entries.iter().all(|entry| entry["token"] != old));
    assert_eq!(entries[0]["token"], new);
    assert_eq!(entries[0]["amount"], demo.number_after("worker-2 pays in"));
    assert_eq!(entries[0]["balance"], demo.number_after("The balance is still"));
}

fn check_stale_holder(demo: &Demo) {
    let report = demo.api().get("/v1/stale-holders").ok();
    let token = paused_token(demo);
    let stale = items(&report["items"]).iter().find(|item| item["token"] == token);
    let stale = stale.unwrap_or_else(|| panic!("token {token} is not in {report}"));
    assert_eq!(stale["resource"], ACCOUNT);
    assert_eq!(stale["client_id"], "worker-1");
    assert!(number(&stale["renewals"]) > 0 && number(&stale["releases"]) > 0, "{stale}");
}

fn check_denial(demo: &Demo) {
    let report = demo.api().get("/v1/refusals?client_id=old-script").ok();
    let denial = &report["recent"][0];
    assert_eq!(denial["code"], "policy_denied", "{report}");
    assert_eq!(denial["resource"], ACCOUNT);
    let told = demo.text_after("The service answers:");
    assert!(told.contains(text(&denial["policy"])), "{told}");
    assert!(told.contains(text(&denial["detail"])), "{told}: {denial}");
}

fn check_brownout(demo: &Demo) {
    let mut api = demo.api();
    assert_eq!(api.get("/v1/domains?domain=payments").status, 404, "the domain needs no setting");

    let told = demo.number_after("late, and refuses");
    assert!(told > 0);
    eventually("the service has counted as many", || {
        let report = api.get("/v1/refusals?domain=payments").ok();
        let mut reasons = items(&report["reasons"]).iter();
        // The patient workers yield too, and their client library hides that.
        reasons.any(|it| it["reason"] == "holders" && number(&it["count"]) >= told)
    });
    let all = api.get("/v1/refusals").ok();
    let mut limited = items(&all["domains"]).iter().filter(|it| it["reason"] == "holders");
    assert!(limited.all(|it| it["domain"] == "payments"), "{all}");

    let figures = api.get("/v1/performance?domain=payments&window_ms=3600000").ok();
    assert!(number(&figures["hold"]["total"]["p99_us"]) > 500_000, "{figures}");
    assert!(items(&figures["holders_limit"]).iter().any(Value::is_number), "{figures}");
    let concerns = api.get("/v1/attention").ok();
    let is_of_load =
        |it: &Value| ["holders_slow", "shedding", "always_shed"].contains(&text(&it["code"]));
    assert!(!items(&concerns["items"]).iter().any(is_of_load), "{concerns}");
}

fn check_failover(demo: &Demo) {
    let mut api = demo.api();
    let killed = u32::try_from(demo.number_after("Node 2 (process")).expect("a process id");
    assert!(!process::lives(killed));
    assert!(!demo.line("leads now").contains("Node 2"));

    eventually("node 2 is back, as the youngest process", || {
        let cluster = api.get("/v1/cluster").ok();
        let nodes = items(&cluster["nodes"]);
        let uptimes: Vec<u64> = nodes.iter().filter_map(|it| it["uptime_ms"].as_u64()).collect();
        // The others ran through the paused worker's TTL before it restarted.
        uptimes.len() == 3 && uptimes[1] + demo.number_after("and a TTL of") < uptimes[0]
    });
    let term = number(&api.get("/v1/cluster").ok()["term"]);
    assert!(term >= 3, "the bootstrap, the transfer and the kill each begin a term");

    let token = demo.number_after("later, with token");
    assert!(ledger(demo).iter().any(|entry| entry["token"] == token));
}

/// Node 2 leads only for a moment.
fn check_elections(demo: &Demo) {
    eventually("the elections of node 2 and of its successor are listed", || {
        let report = demo.api().get("/v1/performance").ok();
        let changes = items(&report["window"]["changes"]).iter();
        let elections = changes.filter(|change| change["kind"] == "election");
        elections.skip_while(|election| election["name"] != "2").count() >= 2
    });
    assert!(demo.lines.iter().any(|line| line.contains("/ui/journal")));
}

/// Today has failed once and then succeeded, and the refused try in between was no run.
fn check_scheduled_jobs(demo: &Demo) {
    let mut api = demo.api();
    eventually("four jobs have a past, and none is troubled", || {
        let jobs = api.list("jobs", 100, "");
        jobs.len() == 4 && jobs.iter().all(|it| it["state"] == "ok" && items(&it["runs"]).len() > 9)
    });
    let page = api.get("/v1/jobs?resource=billing/reconcile").ok();
    let runs = items(&page["items"][0]["runs"]);
    let today = runs.iter().filter(|run| run["period"] == runs[0]["period"]);
    let told = Vec::from_iter(today.map(|run| (text(&run["client_id"]), text(&run["outcome"]))));
    assert_eq!(told, [("app-3", "succeeded"), ("app-1", "failed")]);
}

/// Every payment was made under its worker's grant, and none has erased another.
fn check_ledger(demo: &Demo) {
    let mut balances = BTreeMap::<String, u64>::new();
    for entry in ledger(demo) {
        let account = text(&entry["account"]);
        let granted = grant(demo, account, number(&entry["token"]));
        assert_eq!(granted["client_id"], entry["client_id"], "{entry}");
        let balance = balances.entry(account.to_owned()).or_default();
        *balance += number(&entry["amount"]);
        assert_eq!(entry["balance"], *balance, "{entry}");
    }
}

fn check_links(demo: &Demo) {
    let links: Vec<_> = demo.lines.iter().filter_map(|it| it.split_once(demo.address())).collect();
    assert_eq!(links.len(), 12, "{:#?}", demo.lines);
    for (_, link) in links {
        let path = link.split_once('#').map_or(link, |(path, _)| path);
        assert_eq!(demo.api().get(path).status, 200, "{path}");
    }
}

/// The dashboard has something of everything to show, and nothing to warn of.
fn check_company(demo: &Demo) {
    let mut api = demo.api();
    eventually("some twenty locks are held, with a semaphore and an election", || {
        let locks = api.list("locks", 100, "");
        let has_semaphore = locks.iter().any(|lock| lock["semaphore"].is_object());
        locks.len() >= 20 && has_semaphore && locks.iter().any(|lock| lock["election"] == true)
    });
    for (binding, verdict) in [("large-payments", "deny"), ("import-limits", "adjust")] {
        eventually(&format!("{binding} has the verdict {verdict}"), || {
            let found = api.get(&format!("/v1/bindings/{binding}")).ok();
            found["activity"]["verdicts"][verdict].as_u64() > Some(0)
        });
    }
    // A busy machine may raise concerns of its own.
    let attention = api.get("/v1/attention").ok();
    let is_of_story = |it: &&Value| {
        ["shedding", "always_shed", "policy_denies", "grants_lost", "job_failed", "job_overdue"]
            .contains(&text(&it["code"]))
    };
    assert_eq!(items(&attention["items"]).iter().find(is_of_story), None);
}

fn paused_token(demo: &Demo) -> u64 {
    demo.number_after(&format!("worker-1 locks {ACCOUNT} with token"))
}

fn grant(demo: &Demo, resource: &str, token: u64) -> Value {
    let page = demo.api().get(&format!("/v1/grants?resource={resource}&token={token}")).ok();
    page["items"][0].clone()
}

/// The accepted writes, without a line that is being appended.
fn ledger(demo: &Demo) -> Vec<Value> {
    let journal = std::fs::read_to_string(demo.text_after("Ledger:")).expect("it exists");
    let whole = journal.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    whole.map(|line| serde_json::from_str(line).expect(line)).collect()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

fn number(value: &Value) -> u64 {
    value.as_u64().expect("a number")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}
