//! Every route and page, for every role, in and out of scope, at the leader and at a member
//! that was started without `--auth`.
//!
//! All that belongs to the other team has `zz` in its name, and no answer to this team may have it.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_harness::process::text;
use leasehold_harness::{Cluster, Server, Value, ask, ask_on, by_tier, json, with};

use crate::{Credential, Files, HOUR_MS, sign_in, stream};

/// A test of `server/http` holds these against the table of routes.
pub(crate) const ROUTES: &str = include_str!("../../../server/http/src/route_table/routes.txt");
const PAGES: &str = include_str!("../../../web/src/pages/mod.rs");
const ROLES: [&str; 5] = ["stranger", "viewer", "client", "operator", "admin"];

/// What a route does for a caller with a scope.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Reach {
    /// It refuses a target outside of it.
    Target,
    /// It has no target, and shows nothing outside of it.
    Own,
    Closed,
}

/// What one team has.
struct Team {
    name: &'static str,
    token: u64,
    lease: String,
}

/// The least role, the reach, the query and the body. No request changes what a later one needs.
fn rule(name: &str, team: &Team) -> (&'static str, Reach, String, Value) {
    use Reach::{Closed, Own, Target};
    let Team { name: team, token, lease } = team;
    let (held, free) = (format!("{team}/held"), format!("{team}/free"));
    let shared = with(ask(&free, "w", HOUR_MS), json!({"mode": "shared"}));
    let gone = json!({"resource": free, "token": token});
    let bound = json!({"policy": "ttl-limits", "pattern": format!("{team}/**")});
    let (none, no) = (String::new(), Value::Null);
    match name {
        "healthz" | "livez" | "readyz" | "openapi" => ("stranger", Own, none, no),
        "whoami" | "stats" | "attention" | "health" | "policies" | "policy" | "bindings"
        | "ready-policies" | "resource-metrics" | "verdicts" | "sign-in" | "sign-out" => {
            ("viewer", Own, none, no)
        }
        "metrics" | "gate" => ("viewer", Closed, none, no),
        "lock" | "watch" => ("viewer", Target, format!("resource={held}"), no),
        "why" => ("viewer", Target, format!("resource={held}&client_id=w"), no),
        "locks" | "jobs" => ("viewer", Target, format!("prefix={team}/"), no),
        "grants" => ("viewer", Target, format!("token={token}"), no),
        "domains" | "performance" | "refusals" => ("viewer", Target, format!("domain={team}"), no),
        "stale-holders" | "journal" | "domain-states" => {
            ("viewer", Target, format!("domain={team}"), no)
        }
        "binding" => ("viewer", Target, none, no),
        "search-grants" => ("viewer", Own, "search=forced".to_owned(), no),
        "fence-check" => ("viewer", Target, none, gone),
        "acquire-lock" => ("client", Target, none, shared),
        "batch" => (
            "client",
            Target,
            none,
            json!({"operations": [with(shared, json!({"op": "acquire"}))]}),
        ),
        "renew-lock" | "release-lock" => ("client", Target, none, gone),
        "cancel-wait" => ("client", Own, none, json!({"client_id": "w", "request_id": "r"})),
        "withdraw" => (
            "client",
            Target,
            none,
            json!({"resource": gone["resource"], "client_id": "w", "request_id": "late"}),
        ),
        "open-lease" => ("client", Own, none, json!({"client_id": "w", "ttl_ms": HOUR_MS})),
        "keep-alive" => ("client", Own, none, no),
        "keep-alive-many" => ("client", Own, none, json!({"lease_ids": [lease]})),
        // They are another principal's.
        "lease" => ("operator", Target, none, no),
        "end-lease" => ("operator", Target, "reason=".to_owned(), no),
        "force-release" => ("operator", Target, none, with(gone, json!({"reason": "r"}))),
        "forget-job" => ("operator", Target, format!("resource={free}"), no),
        "leases" | "clients" | "audit" | "feed" => ("operator", Own, none, no),
        "test-policy" => ("operator", Own, none, json!({"request": {"resource": "x"}})),
        "backtest-policy" => (
            "operator",
            Target,
            none,
            json!({"binding": format!("{team}-binding"), "pattern": "**"}),
        ),
        "set-binding" => ("operator", Target, none, bound),
        "delete-binding" | "rollback-binding" => ("operator", Target, none, no),
        "backup" | "backup-saved" | "cluster" | "config" | "access" | "download-policy" => {
            ("operator", Closed, none, no)
        }
        "retention" => ("operator", Closed, none, no),
        "set-retention" | "set-token-jump" => ("admin", Closed, none, json!({"odd": 1})),
        "confirm-move" => ("admin", Closed, none, json!({"odd": 1})),
        "transfer-leadership" => ("operator", Closed, none, json!({"to": 99})),
        "found-cluster"
        | "reopen-cluster"
        | "end-sessions"
        | "add-node"
        | "promote-node"
        | "remove-node"
        | "lift-hold"
        | "set-domain"
        | "reset-domain"
        | "upload-policy"
        | "upload-named-policy"
        | "delete-policy"
        | "credentials"
        | "create-credential"
        | "revoke-credential" => ("admin", Closed, none, json!({"odd": 1})),
        other => panic!("say here who may use the route `{other}`"),
    }
}

fn furnish(server: &Server, name: &'static str) -> Team {
    let operator = Credential::of(server, "operator", &format!("{name}-lead"), &format!("{name}/"));
    let (mut own, mut admin) = (operator.at(server), server.client());
    let (held, client) = (format!("{name}/held"), format!("{name}-client"));
    let lease = own.open_lease(&client, HOUR_MS);
    let token = own.acquire(&ask_on(&held, &client, &lease)).token();
    own.acquire(&ask(&held, &format!("{name}-late"), HOUR_MS)).problem(409, "held");
    let forced = own.acquire(&ask(&format!("{name}/forced"), &client, HOUR_MS)).token();
    let order = json!({"resource": format!("{name}/forced"), "token": forced, "reason": name, "when": "now"});
    own.post("/v1/lock/force-release", &order).ok();
    own.release(&format!("{name}/forced"), forced).problem(410, "grant_ended");
    own.bind(
        &format!("{name}-binding"),
        &json!({"policy": "ttl-limits", "pattern": format!("{name}/**")}),
    )
    .ok();
    admin
        .call(
            "PUT",
            &format!("/v1/domains?domain={name}"),
            &[("If-None-Match", "*")],
            br#"{"share":2}"#,
        )
        .ok();
    Team { name, token, lease }
}

/// A role, whether it has a scope, and its secret.
type Visitor = (&'static str, bool, Option<String>);

fn set_up(files: &Files) -> (Cluster, Server, [Team; 2], Vec<Visitor>) {
    let cluster = files.nodes().start(3);
    let leader = cluster.node(cluster.leader());
    let mut visitors =
        vec![("stranger", false, None), ("stranger", false, Some("lhs_guessed".to_owned()))];
    for (role, scope) in ROLES[1..]
        .iter()
        .flat_map(|role| [(*role, ""), (*role, "pay/")])
        .filter(|it| *it != ("admin", "pay/"))
    {
        let credential = Credential::of(leader, role, &format!("{role}{}", scope.len()), scope);
        visitors.push((role, !scope.is_empty(), Some(credential.secret)));
    }
    leader.client().push("ttl-limits");
    let teams = [furnish(leader, "pay"), furnish(leader, "zz")];
    let lax =
        crate::peers::joiner(4, &cluster, 1).flag("--cluster-key-file", files.flag("key")).start();
    (cluster, lax, teams, visitors)
}

fn rank(role: &str) -> Option<usize> {
    ROLES.iter().position(|it| *it == role)
}

#[test]
fn every_route_keeps_to_role_and_scope() {
    let files = Files::new();
    let (cluster, lax, teams, visitors) = set_up(&files);
    let routes = ROUTES.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let routes: Vec<_> = routes.filter(|words| words[2] != "dashboard").collect();
    let walk = |node: &Server, (role, has_scope, secret): &Visitor, team: &Team, words: &[&str]| {
        let (least, reach, query, body) = rule(words[2], team);
        let name = if words[1].contains("bindings") {
            format!("{}-binding", team.name)
        } else {
            "ttl-limits".to_owned()
        };
        // Only its owner keeps a lease alive.
        let lease = if words[2] == "keep-alive" { "0".repeat(32) } else { team.lease.clone() };
        let path =
            words[1].replace("{id}", &lease).replace("{name}", &name).replace("{version}", "1");
        let (target, body) = (
            format!("{path}?{query}"),
            if body.is_null() { String::new() } else { body.to_string() },
        );
        let (status, answer) = if words[2] == "watch" {
            let header = secret
                .as_ref()
                .map_or("X: y".to_owned(), |it| format!("Authorization: Bearer {it}"));
            (stream(node, &target, &header).0, String::new())
        } else {
            let answer = node.client().bearing(secret.as_deref()).call(
                words[0],
                &target,
                &[],
                body.as_bytes(),
            );
            (answer.status, text(&answer.body))
        };
        let expected = match reach {
            _ if rank(role) < rank(least) => Some(if *role == "stranger" { 401 } else { 403 }),
            Reach::Closed if *has_scope => Some(403),
            Reach::Target if *has_scope && team.name == "zz" => Some(403),
            _ => None,
        };
        let story =
            format!("{} {target} as {role} (scope: {has_scope}): {status} {answer:.600}", words[0]);
        assert_eq!(Some(status).filter(|it| matches!(it, 401 | 403)), expected, "{story}");
        assert!(status < 500, "{story}");
        let named = format!("{target}{body}").contains("zz");
        // The record of a refused change repeats what the visitor itself has typed.
        let has_audit = matches!(words[2], "audit" | "feed");
        let own = |part: &&str| has_audit && part.contains(r#""result":"refused""#);
        let shows = answer.split("},{").filter(|part| !own(part)).any(|part| part.contains("zz"));
        assert!(named || !*has_scope || words[2] == "openapi" || !shows, "{story}");
    };
    for node in [cluster.node(cluster.leader()), &lax] {
        // The guesses are answered slowly, so they come side by side.
        std::thread::scope(|scope| {
            for (visitor, words) in
                visitors.iter().flat_map(|visitor| routes.iter().map(move |words| (visitor, words)))
            {
                let teams = &teams;
                let both = move || teams.iter().for_each(|team| walk(node, visitor, team, words));
                if visitor.0 == "stranger" { drop(scope.spawn(both)) } else { both() }
            }
        });
    }
}

#[test]
fn lists_show_all_of_a_scope_and_nothing_else() {
    let files = Files::new();
    let server = files.node().start();
    let team = Credential::of(&server, "operator", "lead", "pay/ solo/one");
    server.client().push("ttl-limits");
    furnish(&server, "pay");
    furnish(&server, "zz");
    let mut admin = server.client();
    admin.acquire_all(
        (0..300).flat_map(|n| ["a", "solo/one", "solo/", "q"].map(|it| format!("{it}zz/{n}"))),
        "zz-bulk",
        HOUR_MS,
    );
    admin.acquire(&ask("solo/one", "single", HOUR_MS)).ok();
    let mut own = team.at(&server);
    for (list, filters, count) in [
        ("locks", "", 2),
        ("locks", "&sort=newest", 2),
        ("locks", "&search=o", 1),
        ("locks", "&client_id=zz-bulk", 0),
        ("grants", "", 3),
        ("grants", "&client_id=zz-client", 0),
        ("leases", "", 2),
        ("clients", "", 2),
        ("audit", "", 3),
        ("domains", "", 1),
        ("bindings", "", 1),
        ("stale-holders", "", 1),
        ("stale-holders", "&client_id=zz-client", 0),
    ] {
        let items = own.list(list, 1, filters);
        assert!(
            items.len() == count && !json!(items).to_string().contains("zz"),
            "{list}{filters}: {items:?}"
        );
        let page = own.get(&format!("/v1/{list}?limit=1{filters}")).ok();
        assert!(
            !page["next_cursor"].to_string().contains("zz")
                && page["total"].as_u64() <= Some(count as u64),
            "{page}"
        );
    }
    let found = own.get("/v1/grants/search?search=FORCE&limit=1").ok();
    assert_eq!(json!([found["items"][0]["resource"], found["more"]]), json!(["pay/forced", false]));
    let stats = own.get("/v1/stats").ok();
    assert_eq!(
        json!([stats["locks"], stats["grants"], stats["leases"], stats["clients"]]),
        json!([2, 2, 2, 2])
    );

    let (_, lines) =
        stream(&server, "/v1/watch?from=0", &format!("Authorization: Bearer {}", team.secret));
    let events: Vec<_> = lines.take_while(|line| !line.contains("solo/one\"")).collect();
    assert!(
        events.iter().any(|it| it.contains("pay/held")) && !events.concat().contains("zz"),
        "{events:?}"
    );
}

#[test]
fn a_cycle_of_waits_hides_the_locks_of_others() {
    let files = Files::new();
    let server = files.node().start();
    let (team, mut admin) = (Credential::of(&server, "client", "worker", "pay/"), server.client());
    let mut own = team.at(&server);
    let holding = |resource: &str, token| json!({"wait_ms": 60_000, "holding": [{"resource": resource, "token": token}]});
    let first = own.acquire(&ask("pay/1", "a", HOUR_MS)).token();
    let second = admin.acquire(&ask("pay/2", "b", HOUR_MS)).token();
    let third = admin.acquire(&ask("zz/3", "zz", HOUR_MS)).token();
    let _b = server.enqueue(&with(ask("zz/3", "b", HOUR_MS), holding("pay/2", second)), 1);
    let _c = server.enqueue(&with(ask("pay/1", "zz", HOUR_MS), holding("zz/3", third)), 1);
    let cycle = own
        .acquire(&with(ask("pay/2", "a", HOUR_MS), holding("pay/1", first)))
        .problem(409, "would_deadlock");
    assert!(
        cycle["cycle"].to_string().contains("(hidden)") && !cycle.to_string().contains("zz/3"),
        "{cycle}"
    );
}

/// The relative links of a page.
fn links(html: &str) -> Vec<String> {
    let targets = html.split(" href=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let targets = targets.filter(|it| !it.starts_with(['#', '.', '/']) && !it.contains(':'));
    targets.map(|it| it.replace("&amp;", "&").replace("&#38;", "&")).collect()
}

#[test]
fn every_page_keeps_to_role_and_scope_and_links_to_none_that_is_closed() {
    let files = Files::new();
    let (cluster, lax, _, visitors) = set_up(&files);
    let rows = PAGES.lines().filter(|line| line.starts_with("    \"") && line.ends_with(';'));
    let pages: Vec<Vec<_>> =
        rows.map(|row| row.split_whitespace().map(|it| it.trim_matches('"')).collect()).collect();
    assert!(pages.len() > 35, "{pages:?}");
    for (node, (role, has_scope, secret)) in [cluster.node(cluster.leader()), &lax]
        .iter()
        .flat_map(|node| visitors.iter().map(|it| (*node, it)))
    {
        let cookie = secret
            .as_ref()
            .filter(|_| *role != "stranger")
            .map(|it| sign_in(node, it))
            .unwrap_or_default();
        let mut browser = node.client().bearing(None);
        let mut open = |method, target: &str| {
            let headers =
                [("Cookie", &*cookie), ("Content-Type", "application/x-www-form-urlencoded")];
            let answer = browser.call(method, &format!("/ui/{target}"), &headers, b"");
            // A workbook is compressed, so it has any letters by chance. Its rows are the CSV's.
            let html = if target.contains(".xlsx") { String::new() } else { text(&answer.body) };
            assert!(
                !*has_scope && *role != "stranger" || !html.replace("fuzz", "").contains("zz"),
                "{target} as {role}: {html}"
            );
            (answer.status, html)
        };
        for page in pages.iter().filter(|page| !page[0].starts_with("sign-")) {
            let least = page[2].to_lowercase().replace("unscoped", "operator");
            let expected = match *role {
                "stranger" => Some(401),
                _ => (rank(role) < rank(&least) || *has_scope && page[2] == "Unscoped")
                    .then_some(403),
            };
            for method in if page[1] == "Form" { &["GET", "POST"][..] } else { &["GET"] } {
                let status = open(method, page[0]).0;
                assert_eq!(
                    Some(status).filter(|it| matches!(it, 401 | 403)),
                    expected,
                    "{method} {page:?} as {role}"
                );
            }
        }
        for page in pages.iter().filter(|page| page[0].starts_with("sign-in")) {
            assert!(open("GET", page[0]).1.contains("Secret or JWT"), "{page:?} as {role}");
        }
        // Pages are slow to render, so CI follows their links only at the leader.
        let follows_links = by_tier(!std::ptr::eq(node, &lax), true);
        if !follows_links {
            continue;
        }
        // Two links of each kind, from the overview on.
        let (mut seen, mut todo, mut kinds) =
            (BTreeSet::new(), vec![String::new()], BTreeMap::new());
        while let Some(target) = todo.pop().filter(|_| *role != "stranger") {
            let (status, html) = open("GET", &target);
            assert!(status < 400, "{target} as {role} (scope: {has_scope}): {status}");
            todo.extend(links(&html).into_iter().filter(|link| {
                let name = link.split(['?', '#']).next().unwrap_or_default().to_owned();
                pages.iter().any(|page| page[0] == name)
                    && seen.insert(link.clone())
                    && *kinds.entry(name).and_modify(|n| *n += 1).or_insert(1) <= 2
            }));
        }
        assert!(*role == "stranger" || kinds.contains_key("lock"), "{kinds:?}");
    }
}
