//! The grant history, and whether token N was valid at time T.

use std::collections::BTreeMap;

use leasehold_harness::{Client, Random, Server, Value, Watcher, ask, encode, eventually, json};

use crate::{configured, server};

/// A grant as the watch stream shows it.
#[derive(Debug, Clone)]
struct Known {
    resource: String,
    client: String,
    from: String,
    until: Option<String>,
}

/// Makes a random history of acquires, releases, expiries and forced releases.
fn make_history(server: &Server, random: &mut Random) {
    let mut client = server.client();
    let mut held: Vec<(String, u64)> = Vec::new();
    for _ in 0..160 {
        match random.below(10) {
            0..6 => {
                let resource = format!("r/{}", random.below(5));
                let name = format!("c{}", random.below(3));
                let ttl_ms = if random.below(3) == 0 { 500 } else { 600_000 };
                let answer = client.acquire(&ask(&resource, &name, ttl_ms));
                if answer.status == 200 {
                    held.push((resource, answer.token()));
                }
            }
            6..9 if !held.is_empty() => {
                let at = random.below(held.len() as u64) as usize;
                let (resource, token) = held.swap_remove(at);
                // The grant may have expired.
                client.release(&resource, token);
            }
            _ if !held.is_empty() => {
                let at = random.below(held.len() as u64) as usize;
                let (resource, token) = held.swap_remove(at);
                let order = json!({
                    "resource": resource, "token": token, "reason": "test", "when": "now"
                });
                client.post("/v1/lock/force-release", &order);
            }
            _ => {}
        }
    }
    // The history must not change during the checks.
    eventually("the short leases have run out", || {
        let page = client.get("/v1/leases?limit=1000").ok();
        let leases = page["items"].as_array().cloned().unwrap_or_default();
        leases.iter().all(|lease| lease["ttl_ms"] != 500)
    });
}

/// Builds the reference from the watch stream.
fn replay_events(server: &Server) -> BTreeMap<u64, Known> {
    let mut watcher = Watcher::new(server.addr(), "", Some(0));
    let mut known: BTreeMap<u64, Known> = BTreeMap::new();
    for event in watcher.follow(server.client().revision()) {
        let text = |name: &str| event[name].as_str().unwrap_or_default().to_owned();
        let Some(token) = event["token"].as_u64() else { continue };
        match event["event"].as_str() {
            Some("granted") => {
                let grant = Known {
                    resource: text("resource"),
                    client: text("client_id"),
                    from: text("happened_at"),
                    until: None,
                };
                known.insert(token, grant);
            }
            Some("released" | "expired" | "forced") => {
                known.get_mut(&token).expect("granted before").until = Some(text("happened_at"));
            }
            _ => {}
        }
    }
    known
}

/// A sample of the instants at which a grant began or ended, and one before all of them.
fn instants(known: &BTreeMap<u64, Known>) -> Vec<String> {
    let all = known.values().flat_map(|grant| [Some(grant.from.clone()), grant.until.clone()]);
    let mut all: Vec<String> = all.flatten().collect();
    all.sort();
    all.dedup();
    let step = all.len().div_ceil(12);
    let mut some: Vec<String> = all.into_iter().step_by(step).collect();
    some.push("2020-01-01T00:00:00.000Z".to_owned());
    some
}

fn was_valid(grant: &Known, at: &str) -> bool {
    grant.from.as_str() <= at && grant.until.as_ref().is_none_or(|until| at < until.as_str())
}

/// All tokens of a list, page by page.
fn tokens(client: &mut Client, query: &str, limit: usize) -> Vec<u64> {
    let items = client.list("grants", limit, query);
    items.iter().map(|item| item["token"].as_u64().expect("a token")).collect()
}

fn sorted(mut tokens: Vec<u64>) -> Vec<u64> {
    tokens.sort_unstable();
    tokens
}

/// Compares every kind of query with the reference.
fn check(server: &Server, known: &BTreeMap<u64, Known>) {
    let mut client = server.client();
    let expected = |wanted: &dyn Fn(&Known) -> bool| -> Vec<u64> {
        known.iter().filter(|(_, grant)| wanted(grant)).map(|(token, _)| *token).collect()
    };
    let all = known.keys().copied().collect::<Vec<_>>();
    for limit in [7, 1_000] {
        assert_eq!(sorted(tokens(&mut client, "", limit)), all);
        assert_eq!(
            sorted(tokens(&mut client, "&resource=r/1", limit)),
            expected(&|grant| grant.resource == "r/1")
        );
        let of_client = tokens(&mut client, "&client_id=c1", limit);
        assert_eq!(sorted(of_client), expected(&|grant| grant.client == "c1"));
        let of_both = tokens(&mut client, "&client_id=c1&resource=r/1", limit);
        let wanted = |grant: &Known| grant.client == "c1" && grant.resource == "r/1";
        assert_eq!(sorted(of_both), expected(&wanted));
    }
    for at in instants(known) {
        let query = format!("&at={}", encode(&at));
        let valid = sorted(tokens(&mut client, &query, 3));
        assert_eq!(valid, expected(&|grant| was_valid(grant, &at)), "at {at}");
        let of_one = sorted(tokens(&mut client, &format!("{query}&resource=r/2"), 1_000));
        let wanted = |grant: &Known| grant.resource == "r/2" && was_valid(grant, &at);
        assert_eq!(of_one, expected(&wanted), "at {at}");
        assert!(of_one.len() <= 1, "an exclusive lock has one holder at a time");
        for (token, grant) in known {
            let answer = client.get(&format!("/v1/grants?token={token}{query}"));
            let found = &answer.ok()["items"][0];
            assert_eq!(found["valid"], was_valid(grant, &at), "{token} at {at}: {found}");
            assert_eq!(found["ended_at"].as_str(), grant.until.as_deref(), "{found}");
        }
    }
}

#[test]
fn every_token_of_a_random_history_is_answered_right_also_after_crash_and_stop() {
    let mut random = Random::new(Random::seed_from_environment());
    let mut server = server();
    make_history(&server, &mut random);
    let truth = replay_events(&server);
    assert!(truth.len() > 30, "{} grants", truth.len());
    check(&server, &truth);
    server.crash_and_restart();
    check(&server, &truth);
    server.stop_and_restart();
    check(&server, &truth);
}

#[test]
fn a_page_of_a_prefix_is_full_and_names_each_order_however_much_lies_between() {
    let server = server();
    let mut client = server.client();
    let force = |client: &mut Client, name: &str, token: u64| {
        let order = json!({"resource": name, "token": token, "reason": name, "when": "now"});
        client.post("/v1/lock/force-release", &order).ok();
    };
    for n in 0..210 {
        let name = format!("{}/{n}", if n % 100 == 0 { "mine" } else { "other" });
        let token = client.acquire(&ask(&name, "a", 600_000)).token();
        force(&mut client, &name, token);
        client.acquire(&ask(&name, "b", 600_000)).token();
    }
    let page = client.get("/v1/grants?prefix=mine/&limit=6").ok();
    let items = page["items"].as_array().expect("a list");
    let told: Vec<_> = items.iter().map(|it| it["ended_by"]["reason"].as_str()).collect();
    let forced = ["mine/200", "mine/100", "mine/0"].map(Some);
    assert_eq!(told, [&[None; 3][..], &forced].concat(), "{page}");
}

#[test]
fn what_was_trimmed_is_said_to_be_forgotten_and_what_never_was_to_be_that() {
    let server = configured().flag("--history-ms", 1_000).start();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "a", 60_000)).token();
    client.let_go("r", token);
    let live = client.acquire(&ask("r", "b", 600_000)).token();
    let reason = |client: &mut Client, token: u64| -> Value {
        let answer = client.get(&format!("/v1/grants?token={token}"));
        if answer.status == 200 {
            Value::Null
        } else {
            answer.problem(404, "not_found")["reason"].clone()
        }
    };
    eventually("it is forgotten", || reason(&mut client, token) == "forgotten");
    assert_eq!(reason(&mut client, live), Value::Null, "what is live is never forgotten");
    assert_eq!(reason(&mut client, live + 1), "never_issued");
    assert_eq!(tokens(&mut client, "", 100), [live]);
    let elsewhere = client.get(&format!("/v1/grants?token={live}&resource=s"));
    assert_eq!(elsewhere.problem(404, "not_found")["reason"], "other_resource");
}

#[test]
fn what_cannot_be_asked_is_named() {
    let server = server();
    let mut client = server.client();
    for (query, field) in [
        ("token=0", "token"),
        ("token=9007199254740992", "token"),
        ("token=x", "token"),
        ("token=1&client_id=a", "client_id"),
        ("token=1&cursor=e", "cursor"),
        ("at=yesterday", "at"),
        ("at=2999-01-01T00:00:00Z", "at"),
        ("cursor=x", "cursor"),
        ("cursor=l", "cursor"),
        ("cursor=e1", "cursor"),
        ("cursor=cxx", "cursor"),
        ("cursor=csg5", "cursor"),
        ("cursor=e0-5", "cursor"),
        ("client_id=c&cursor=l3", "cursor"),
        ("client_id=c&cursor=e5-5", "cursor"),
        ("resource=r&cursor=csg5", "cursor"),
        ("client_id=", "client_id"),
        ("resource=", "resource"),
        ("limit=0", "limit"),
        ("until=1", "until"),
    ] {
        let answer = client.get(&format!("/v1/grants?{query}"));
        assert_eq!(answer.problem(400, "invalid_request")["field"], field, "{query}");
    }
    for at in ["2026-01-01T00:00:00Z", "2026-01-01T00:00:00.5%2B02:00", "2026-01-01t00:00:00.000z"]
    {
        assert_eq!(client.get(&format!("/v1/grants?at={at}")).ok()["items"], json!([]));
    }
}
