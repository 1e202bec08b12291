//! A team's feed has what the team can list, and other teams' records cause it no gap.

use leasehold_harness::feed::{gaps, last_cursor, records, sorted};
use leasehold_harness::{Client, ask, enforced, json};

use crate::{Credential, Files, HOUR_MS};

/// Makes an ended grant and an audit record.
fn force(client: &mut Client, resource: &str) {
    let token = client.acquire(&ask(resource, "w", HOUR_MS)).token();
    let order = json!({"resource": resource, "token": token, "reason": "r", "when": "now"});
    client.post("/v1/lock/force-release", &order).ok();
}

#[test]
fn a_team_gets_only_what_it_can_list_and_a_page_reads_no_more_than_its_limit() {
    let files = Files::new();
    let server = files.node().start();
    let mut team = Credential::of(&server, "operator", "lead", "pay/").at(&server);
    let mut admin = server.client();
    for resource in ["zz/1", "zz/2", "pay/1", "zz/3"] {
        force(&mut admin, resource);
    }
    for (name, pattern) in [("own", "pay/**"), ("all", "**"), ("zz", "zz/**")] {
        admin.bind(name, &enforced("ttl-limits", pattern, json!({}))).ok();
    }

    let listed = team.listed_records();
    assert_eq!(listed.len(), 4, "{listed:?}");
    for limit in [1, 1_000] {
        let items = team.feed("", limit);
        assert_eq!(sorted(records(&items)), listed, "limit {limit}");
        assert!(!json!(items).to_string().contains("zz"), "{items:?}");
    }
    let page = team.get("/v1/feed?limit=3").ok();
    assert_eq!(page["items"].as_array().map(Vec::len), Some(1), "{page}");
    assert!(page["items"][0]["kind"] == "mark" && page["next_cursor"].is_string(), "{page}");

    for role in ["viewer", "client"] {
        let mut other = Credential::of(&server, role, role, "").at(&server);
        other.get("/v1/feed").problem(403, "forbidden");
    }
}

#[test]
fn a_quiet_team_gets_no_gap_when_the_records_of_another_are_trimmed() {
    let files = Files::new();
    let mut server = files.node().flag("--history-max", 8).flag("--audit-max", 8).start();
    let team = Credential::of(&server, "operator", "lead", "pay/");
    let (mut own, mut admin) = (team.at(&server), server.client());
    force(&mut admin, "pay/1");
    let first = own.feed("", 100);
    let mut loaded = first.clone();
    for _ in 0..6 {
        (0..3).for_each(|_| force(&mut admin, "zz/1"));
        loaded.extend(own.feed(last_cursor(&loaded), 100));
    }
    force(&mut admin, "pay/2");
    // A node trims its history when it stops.
    server.stop_and_restart();

    let mut own = team.at(&server);
    loaded.extend(own.feed(last_cursor(&loaded), 100));
    assert!(gaps(&loaded).is_empty(), "{loaded:?}");
    assert_eq!(records(&loaded).len(), 4, "{loaded:?}");
    // Only the marks have kept the team's cursor young.
    assert_eq!(gaps(&own.feed(last_cursor(&first), 100)).len(), 1);
}
