//! The feed of ended grants and audit records, in the API and from its command.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use leasehold_client::wire::Time;
use leasehold_harness::feed::{covers, cursor_of, gaps, last_cursor, records, sorted, time_of};
use leasehold_harness::process::{clean_command, client_of, finish, text};
use leasehold_harness::{
    Client, Server, Value, WallClock, WatchItem, Watcher, ask, ask_on, churn, encode, enforced,
    eventually, json, leasehold_bin, with,
};

use crate::cli::{expect_exit, expect_ok, leasehold};
use crate::{HOUR_MS, configured, server};

const GAUGE: &str = "leasehold_history_complete_since_timestamp_seconds";
/// The highest `limit`.
const PAGE: usize = 1_000;

fn cycle(client: &mut Client, resource: &str) -> u64 {
    let token = client.acquire(&ask(resource, "a", HOUR_MS)).token();
    client.let_go(resource, token);
    token
}

fn gauge(client: &mut Client) -> Option<u64> {
    let page = text(&client.get("/metrics").body);
    page.lines().find_map(|line| line.strip_prefix(GAUGE)?.trim().parse().ok())
}

/// Takes locks, and returns the releases of them with the highest token first.
fn falling_releases(client: &mut Client, count: usize) -> Vec<Value> {
    let name = |nth: usize| format!("busy/{nth}");
    let tokens = client.acquire_all((0..count).map(name), "a", HOUR_MS);
    let release =
        |nth: usize| json!({"op": "release", "resource": name(nth), "token": tokens[nth]});
    (0..count).rev().map(release).collect()
}

/// Ends grants in one log entry, and so in one millisecond.
fn end_together(client: &mut Client, count: usize) {
    let releases = falling_releases(client, count);
    client.batch(&releases);
}

/// Makes one audit record.
fn configure(client: &mut Client, domain: &str) {
    let path = format!("/v1/domains?domain={domain}");
    client.call("PUT", &path, &[("If-None-Match", "*")], br#"{"share":2}"#).ok();
}

/// Ends grants in several ways and with most of their optional fields, between operators' actions.
fn make_varied_records(client: &mut Client, domain: &str) {
    let name = |lock: &str| format!("{domain}/{lock}");
    configure(client, domain);
    client.bind(domain, &enforced("ttl-limits", &name("bound"), json!({}))).ok();
    let token = client.acquire(&ask(&name("bound"), "a", 60_000)).token();
    client.let_go(&name("bound"), token);
    end_together(client, 12);

    let more = json!({"mode": "shared", "permits": 2, "metadata": {"note": "\u{0}\n\"\\é"}});
    let token = client.acquire(&with(ask(&name("pool"), "b", HOUR_MS), more)).token();
    client.renew(&name("pool"), token).ok();
    let failure =
        json!({"resource": name("pool"), "token": token, "outcome": "failed", "exit_code": 3});
    client.post("/v1/release-lock", &failure).ok();

    let token = client.acquire(&ask(&name("stuck"), "c", HOUR_MS)).token();
    let order = json!({"resource": name("stuck"), "token": token, "reason": "hung", "when": "now"});
    client.post("/v1/lock/force-release", &order).ok();

    let lease = json!({"client_id": "d", "ttl_ms": HOUR_MS, "metadata": {"host": "h"}});
    let lease = client.post("/v1/leases", &lease).json();
    let lease = lease["lease_id"].as_str().expect("an id");
    for lock in ["first", "second"] {
        client.acquire(&ask_on(&name(lock), "d", lease)).token();
    }
    client.call("DELETE", &format!("/v1/leases/{lease}?reason=gone&now=true"), &[], b"").ok();
    client.acquire(&ask(&name("live"), "e", HOUR_MS)).token();
}

/// Appends what a loader gets that has stored `loaded`.
fn load(client: &mut Client, loaded: &mut Vec<Value>) {
    let new = client.feed(last_cursor(loaded), PAGE);
    loaded.extend(new);
}

/// A node writes its history, and trims it, when it stops.
fn trim(server: &mut Server) -> Client {
    server.stop_and_restart();
    server.client()
}

/// Asserts that `items` begin with their only gap, that the gap covers all of `wanted` that can no
/// longer be listed, and that the rest of `wanted` follows.
#[track_caller]
fn assert_gap_and_rest(client: &mut Client, items: &[Value], wanted: &[Value]) {
    let listed = client.listed_records();
    let (kept, deleted): (Vec<_>, Vec<_>) =
        wanted.iter().cloned().partition(|record| listed.contains(record));
    assert!(!kept.is_empty() && !deleted.is_empty(), "kept {kept:?}, and deleted {deleted:?}");
    let gap = &items[0];
    assert_eq!(gaps(items), [gap]);
    for record in &deleted {
        assert!(covers(gap, record), "{gap} does not cover {record}");
    }
    assert_eq!(sorted(records(items)), sorted(kept));

    // A loader that stops within the gap's period is not told of it twice.
    for (nth, item) in items.iter().enumerate() {
        let rest = client.feed(cursor_of(item), PAGE);
        assert!(gaps(&rest).is_empty(), "after {item}: {rest:?}");
        assert_eq!(records(&rest), records(&items[nth + 1..]), "after {item}");
    }
}

#[test]
fn it_has_the_whole_records_of_both_lists_and_resumes_after_every_line() {
    let mut server = server();
    // The older records are in the file, and the newer ones at first only in memory.
    make_varied_records(&mut server.client(), "old");
    server.stop_and_restart();
    let mut client = server.client();
    make_varied_records(&mut client, "new");

    let items = client.feed("", PAGE);
    let all = records(&items);
    assert_eq!(sorted(all.clone()), client.listed_records());
    for field in ["rule", "ended_by", "metadata", "lease_metadata", "exit_code", "slot"] {
        assert!(all.iter().any(|record| record.get(field).is_some()), "no record has {field}");
    }
    assert!(all.windows(12).any(|run| time_of(&run[0]) == time_of(&run[11])), "{all:?}");
    assert!(gaps(&items).is_empty(), "{items:?}");
    assert_eq!(items[items.len() - 1]["kind"], "mark");

    for limit in [1, 5] {
        assert_eq!(records(&client.feed("", limit)), all, "limit {limit}");
    }
    for (nth, item) in items.iter().enumerate() {
        let rest = client.feed(cursor_of(item), PAGE);
        assert_eq!(records(&rest), records(&items[nth + 1..]), "after {item}");
    }
    let page = client.get("/v1/feed").ok();
    assert_eq!(page["items"][0], items[0]);
}

#[test]
fn a_page_does_not_skip_grants_between_many_audit_records() {
    let server = server();
    let mut client = server.client();
    for release in falling_releases(&mut client, 150) {
        let order = json!({
            "resource": release["resource"], "token": release["token"], "reason": "r", "when": "now"
        });
        client.post("/v1/lock/force-release", &order).ok();
    }
    let all = sorted(records(&client.feed("", PAGE)));
    assert_eq!(all.len(), 300);
    assert_eq!(all, client.listed_records());
}

#[test]
fn the_last_release_of_an_idle_node_is_there_at_once() {
    let server = server();
    let mut client = server.client();
    let mut loaded = client.feed("", PAGE);
    for release in falling_releases(&mut client, 10) {
        client.batch(std::slice::from_ref(&release));
        let new = client.feed(last_cursor(&loaded), PAGE);
        let [grant, mark] = &new[..] else { panic!("{new:?}") };
        assert_eq!((&grant["grant"]["token"], &mark["kind"]), (&release["token"], &json!("mark")));
        assert!(mark["to"].as_str() >= Some(time_of(&grant["grant"])), "{new:?}");
        loaded.extend(new);
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn nothing_is_missed_while_the_stamps_stand_still() {
    let clock = WallClock::default();
    let environment = clock.environment();
    let mut server =
        environment.iter().fold(configured(), |all, (name, value)| all.env(name, value)).start();
    let releases = falling_releases(&mut server.client(), 5);
    // After a step of less than 30 s, the stamps wait for the clock.
    clock.step(-29);
    server.stop_and_restart();
    let (mut client, mut loaded) = (server.client(), Vec::new());
    for release in releases {
        client.batch(&[release]);
        load(&mut client, &mut loaded);
    }
    let listed = client.listed_records();
    assert_eq!(time_of(&listed[0]), time_of(&listed[1]));

    clock.step(0);
    eventually("the loader has every record once", || {
        load(&mut client, &mut loaded);
        sorted(records(&loaded)) == listed
    });
}

#[test]
fn it_reaches_further_back_than_the_events() {
    let mut server = configured().flag("--events-max", 1).start();
    let before = server.client().feed("", PAGE);
    churn::bulk(&[server.addr()], "busy", 600);
    let mut client = trim(&mut server);
    assert!(matches!(Watcher::new(server.addr(), "", Some(0)).wait(), WatchItem::Gap(..)));

    let items = client.feed(last_cursor(&before), PAGE);
    assert!(gaps(&items).is_empty(), "{:?}", gaps(&items));
    assert_eq!(records(&items).len(), 300);
}

#[test]
fn a_trim_by_count_is_a_gap_only_for_a_loader_that_had_not_come_so_far() {
    const ROUND: usize = 8;
    let mut server = configured().flag("--history-max", 2 * ROUND).start();
    let mut client = server.client();
    assert_eq!(gauge(&mut client), None);
    cycle(&mut client, "first");
    let late = client.feed("", PAGE);
    // This audit record and this grant of the reserve remain within the gap.
    configure(&mut client, "quiet");
    let reserved = cycle(&mut client, "quiet/job");
    let mut loaded = late.clone();
    for _ in 0..4 {
        end_together(&mut client, ROUND);
        load(&mut client, &mut loaded);
    }
    // The loader pauses for just as many grants as the history keeps.
    end_together(&mut client, ROUND);
    end_together(&mut client, ROUND);
    let mut client = trim(&mut server);
    load(&mut client, &mut loaded);
    assert!(gaps(&loaded).is_empty(), "{:?}", gaps(&loaded));
    assert_eq!(records(&loaded).len(), 3 + 6 * ROUND);

    let items = client.feed(last_cursor(&late), PAGE);
    assert_gap_and_rest(&mut client, &items, &records(&loaded[late.len()..]));
    let gap = &items[0];
    let within: Vec<_> = records(&items).into_iter().filter(|it| covers(gap, it)).collect();
    assert!(within.iter().any(|record| record["token"] == reserved), "{within:?}");
    let all = records(&loaded);
    assert!(gap["from"].as_str() >= Some(time_of(&all[0])), "{gap}");
    assert!(!covers(gap, &all[all.len() - 1]), "{gap}");

    let first_load = client.feed("", 1);
    assert_eq!(gaps(&first_load), [&first_load[0]]);
    assert_eq!((first_load[0].get("from"), &first_load[0]["to"]), (None, &gap["to"]));
    assert_eq!(records(&first_load), records(&items));

    let Time(to_ms) = gap["to"].as_str().and_then(Time::read).expect("a time");
    eventually("the gauge names the gap's end", || {
        gauge(&mut client) == Some(to_ms.div_ceil(1_000))
    });
}

#[test]
fn a_grant_beyond_the_age_limit_is_a_gap() {
    let server = configured().flag("--history-ms", 1_000).start();
    let mut client = server.client();
    let late = client.feed("", PAGE);
    cycle(&mut client, "r");
    eventually("it is too old", || client.listed_records().is_empty());
    let items = client.feed(last_cursor(&late), PAGE);
    assert_eq!(gaps(&items), [&items[0]]);
    assert!(records(&items).is_empty(), "{items:?}");
}

#[test]
fn a_trim_of_the_audit_log_is_a_gap_only_for_a_loader_that_had_not_come_so_far() {
    let mut server = configured().flag("--audit-max", 3).start();
    let mut client = server.client();
    let late = client.feed("", PAGE);
    let mut loaded = late.clone();
    for nth in 0..6 {
        configure(&mut client, &format!("d{nth}"));
        cycle(&mut client, "r");
        load(&mut client, &mut loaded);
    }
    configure(&mut client, "last");
    let mut client = trim(&mut server);
    load(&mut client, &mut loaded);
    assert!(gaps(&loaded).is_empty(), "{:?}", gaps(&loaded));
    assert_eq!(records(&loaded).len(), 13);

    let items = client.feed(last_cursor(&late), PAGE);
    assert_gap_and_rest(&mut client, &items, &records(&loaded));
}

#[test]
fn a_restore_is_a_gap_for_every_loader() {
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("backup");
    let mut server = server();
    let mut client = server.client();
    let late = client.feed("", PAGE);
    cycle(&mut client, "saved");
    let live = client.acquire(&ask("live", "a", HOUR_MS)).token();
    let backup = leasehold(&server, &["backup", file.to_str().expect("a plain path")]);
    assert!(backup.status.success(), "{backup:?}");
    cycle(&mut client, "lost");
    let loaded = client.feed("", PAGE);
    let unseen = cycle(&mut client, "never loaded");
    let mut old = client.listed_records();

    server.kill9();
    std::fs::remove_dir_all(server.data_dir()).expect("the data can be removed");
    let mut restore = clean_command(leasehold_bin());
    restore.arg("restore").arg(&file).arg("--data-dir").arg(server.data_dir());
    let restore = restore.args(["--token-floor", "auto", "--no-wait"]).output().expect("it runs");
    assert!(restore.status.success(), "{restore:?}");
    server.restart();
    let mut client = server.client();
    let new = cycle(&mut client, "new");

    let items = client.feed(last_cursor(&loaded), PAGE);
    assert_eq!(gaps(&items), [&items[0]]);
    let unseen = old.iter().find(|record| record["token"] == unseen).expect("it was listed");
    assert!(covers(&items[0], unseen), "{items:?}");
    assert!(records(&items).iter().any(|record| record["token"] == new), "{items:?}");
    assert!(records(&items).iter().all(|record| record["resource"] != "saved"), "{items:?}");

    let items = client.feed(last_cursor(&late), PAGE);
    let mut wanted = client.listed_records();
    assert!(wanted.iter().any(|it| it["token"] == live && it["how"] == "restored"), "{wanted:?}");
    old.retain(|record| !wanted.contains(record));
    wanted.extend(old);
    assert_gap_and_rest(&mut client, &items, &wanted);
    eventually("the gauge is exported", || gauge(&mut client).is_some());
}

#[test]
fn a_cursor_of_a_cluster_that_ran_beside_this_one_gets_a_gap() {
    let (old, new) = (server(), server());
    let mut client = new.client();
    cycle(&mut client, "passed over");
    let passed_over = records(&client.feed("", PAGE));
    let loaded = old.client().feed("", PAGE);
    end_together(&mut client, 10);
    // This moves the newest stamp past the old cluster's cursor.
    client.feed("", PAGE);

    let items = client.feed(last_cursor(&loaded), PAGE);
    assert_eq!(gaps(&items), [&items[0]]);
    assert!(covers(&items[0], &passed_over[0]), "{items:?}");
    assert!(gaps(&client.feed(cursor_of(&items[0]), PAGE)).is_empty());
}

#[test]
fn the_largest_grants_do_not_make_a_page_too_large_for_the_command() {
    const COUNT: usize = 800;
    let server = server();
    let mut client = server.client();
    // JSON has six bytes for each of these.
    let metadata = json!({"note": "\u{1}".repeat(4_000)});
    let lease = json!({"client_id": "a", "ttl_ms": HOUR_MS, "metadata": metadata});
    let lease = client.post("/v1/leases", &lease).json();
    let lease = lease["lease_id"].as_str().expect("an id");
    for nth in 0..COUNT {
        let request = ask_on(&format!("large/{nth}"), "a", lease);
        client.acquire(&with(request, json!({"metadata": metadata}))).token();
    }
    client.call("DELETE", &format!("/v1/leases/{lease}?reason=gone&now=true"), &[], b"").ok();
    let printed = expect_ok(&server, &["feed"]);
    assert!(printed.len() > 32 << 20);
    assert_eq!(printed.matches(r#""kind":"grant""#).count(), COUNT);
}

#[test]
fn a_cursor_that_is_ahead_or_malformed_is_refused() {
    let other = server();
    let mut client = other.client();
    end_together(&mut client, 10);
    configure(&mut client, "d");
    let foreign = client.feed("", PAGE);
    // This node is ahead of the other in time, but not in its tokens or revisions.
    let server = configured().flag("--token-jump", "off").start();
    let mut client = server.client();
    cycle(&mut client, "r");
    let own = client.feed("", PAGE);
    let own = last_cursor(&own);
    // Cursors sort by their times, so the first digits are those of the time.
    let zeros = own.len() - own.trim_start_matches('0').len();
    let future = format!("{}9{}", &own[..zeros], &own[zeros + 1..]);

    let last = |kind: &str| cursor_of(foreign.iter().rfind(|it| it["kind"] == kind).expect(kind));
    for cursor in [last("grant"), last("audit"), last("mark"), &future] {
        let problem = client.get(&format!("/v1/feed?cursor={cursor}")).problem(409, "conflict");
        assert_eq!(problem["reason"], "cursor_ahead", "{problem}");
    }
    let cut = &own[..own.len() - 1];
    let (longer, huge) = (format!("{own}-1-1"), "9".repeat(own.len()));
    for cursor in ["x", "0", "-", "1-2-3", "null", cut, &longer, &huge, &format!("{own} ")] {
        let answer = client.get(&format!("/v1/feed?cursor={}", encode(cursor)));
        assert_eq!(answer.problem(400, "invalid_request")["field"], "cursor", "{cursor}");
    }
    for limit in [0, PAGE + 1] {
        let answer = client.get(&format!("/v1/feed?limit={limit}"));
        assert_eq!(answer.problem(400, "invalid_request")["field"], "limit");
    }

    let said = expect_exit(&server, &["feed", "--after", &future], 1);
    assert!(said.contains(&future) && said.contains("ahead"), "{said}");
    let said = expect_exit(&server, &["feed", "--after", "yesterday"], 64);
    assert!(said.contains("yesterday"), "{said}");
}

#[test]
fn the_command_prints_all_pages_as_lines_and_ends_quietly_at_a_closed_pipe() {
    let server = server();
    let mut client = server.client();
    churn::bulk(&[server.addr()], "busy", 2 * PAGE + 200);
    configure(&mut client, "d");
    let print = |args: &[&str]| -> Vec<Value> {
        let printed = expect_ok(&server, &[&["feed"], args].concat());
        assert!(printed.ends_with('\n'), "{printed:.200}");
        printed.lines().map(|line| serde_json::from_str(line).expect("it is JSON")).collect()
    };
    let lines = print(&[]);
    let all = records(&client.feed("", PAGE));
    assert_eq!(all.len(), PAGE + 101);
    assert_eq!(records(&lines), all);
    assert_eq!(lines[lines.len() - 1]["kind"], "mark");
    assert_eq!(records(&print(&["--after", ""])), all);
    assert_eq!(records(&print(&["--after", cursor_of(&lines[PAGE - 1])])), records(&lines[PAGE..]));

    // The output is larger than a pipe, so the command is still writing.
    let mut command = client_of(leasehold_bin(), &server);
    let command = command.arg("feed").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    BufReader::new(child.stdout.take().expect("a pipe")).lines().next();
    let output = finish(child);
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(0), String::new()));
}
