//! A team takes nothing from another, and sees who did what to its own locks.

use leasehold_harness::process::text;
use leasehold_harness::{Client, Server, Value, ask, ask_on, enforced, eventually, json, with};

use crate::{Credential, Files, HOUR_MS, sign_in, stream};

/// The operators of `pay/` and `reports/`, and the person on call. Of a bound of 12, 6 are then common,
/// and a reserve is 2.
fn company(server: &Server) -> [Credential; 3] {
    [("pay-lead", "pay/"), ("reports-lead", "reports/"), ("on-call", "")]
        .map(|(principal, scope)| Credential::of(server, "operator", principal, scope))
}

/// How many of 20 requests pass.
fn passed(client: &mut Client, path: &str, body: impl Fn(u32) -> Value) -> usize {
    (0..20).filter(|n| client.post(path, &body(*n)).status == 200).count()
}

fn lease(n: u32) -> Value {
    json!({"client_id": format!("c{n}"), "ttl_ms": HOUR_MS})
}

fn limit(pattern: &str) -> Value {
    enforced("ttl-limits", pattern, json!({}))
}

fn revoke(client: &mut Client, lease: &str) -> u16 {
    client.call("DELETE", &format!("/v1/leases/{lease}?reason=r&now=true"), &[], b"").status
}

fn audited(client: &mut Client) -> Vec<Value> {
    let records = client.list("audit", 100, "");
    records.iter().map(|it| json!([it["action"], it["result"]])).collect()
}

#[test]
fn a_team_with_many_names_leaves_the_others_their_reserves() {
    for (flag, max) in [("--grants-max", 12), ("--leases-max", 12), ("--metadata-max-bytes", 24)] {
        let files = Files::new();
        let server = files.node().flag(flag, max).start();
        let [mut pay, mut reports, mut on_call] = company(&server).map(|it| it.at(&server));
        let mut colleague = Credential::of(&server, "client", "job", "reports/").at(&server);
        let fill = |client: &mut Client, prefix: &str| {
            passed(client, "/v1/acquire-lock", |n| {
                let request = ask(&format!("{prefix}{n}"), &format!("c{n}"), HOUR_MS);
                with(request, json!({"metadata": {"k": "v"}, "request_id": "r"}))
            })
        };
        assert_eq!(fill(&mut reports, "reports/a"), 6, "{flag}");
        assert_eq!(fill(&mut reports, "reports/a"), 6, "{flag}: repeats pass");
        assert_eq!(fill(&mut colleague, "reports/b"), 0, "{flag}");
        let attention = on_call.get("/v1/attention").ok().to_string();
        assert!(attention.contains("The team of `job`"), "{attention}");
        assert_eq!(fill(&mut pay, "pay/"), 2, "{flag}");
        assert_eq!(fill(&mut on_call, "ops/"), 4, "{flag}");
    }
}

#[test]
fn a_team_sees_and_forgets_only_its_own_jobs_and_leaves_the_others_their_reserves() {
    let files = Files::new();
    let server = files.node().flag("--jobs-max", 12).start();
    let [mut pay, mut reports, mut on_call] = company(&server).map(|it| it.at(&server));
    let fill = |client: &mut Client, prefix: &str| {
        passed(client, "/v1/acquire-lock", |n| {
            with(ask(&format!("{prefix}{n}"), "c", HOUR_MS), json!({"job": {"period": "p"}}))
        })
    };
    assert_eq!(fill(&mut reports, "reports/"), 6);
    assert_eq!(fill(&mut pay, "pay/"), 2);
    assert_eq!(
        [&mut pay, &mut reports, &mut on_call].map(|it| it.list("jobs", 1, "").len()),
        [2, 6, 8]
    );
    for query in ["resource=reports/0", "prefix=reports/"] {
        pay.get(&format!("/v1/jobs?{query}")).problem(403, "forbidden");
    }

    let token = reports.holders("reports/0")[0];
    reports.let_go("reports/0", token);
    let forget =
        |client: &mut Client| client.call("DELETE", "/v1/jobs?resource=reports/0", &[], b"");
    forget(&mut pay).problem(403, "forbidden");
    forget(&mut Credential::of(&server, "client", "job", "reports/").at(&server))
        .problem(403, "forbidden");
    forget(&mut on_call).ok();
    assert_eq!(audited(&mut reports), [json!(["forget_job", "done"])]);
    assert!(audited(&mut pay).is_empty());
}

#[test]
fn a_stated_hold_target_limits_no_other_team_in_the_default_domain() {
    let files = Files::new();
    let server = files.node().start();
    let [mut slow, mut other] = [("slow", "a"), ("other", "b")]
        .map(|(principal, scope)| Credential::of(&server, "client", principal, scope).at(&server));
    let mut asked = 0;
    let mut take = |client: &mut Client, resource: &str, more: Value| {
        asked += 1;
        let request = with(ask(resource, &format!("c{asked}"), HOUR_MS), json!({"mode": "shared"}));
        client.acquire(&with(request, more))
    };
    let handler = json!({"wait_ms": 2_000, "hold_target_ms": 800});
    for _ in 0..10 {
        eventually("the slow team is refused", || {
            take(&mut slow, "a", handler.clone()).json()["reason"] == "holders"
        });
        // These jobs keep their locks, so all but the first would have to yield to those handlers.
        take(&mut other, "b", json!({"wait_ms": 60_000})).token();
    }
    // The same kind in the other team has no holders yet.
    take(&mut other, "b", handler).token();
}

#[test]
fn a_batch_keeps_to_the_quota() {
    let files = Files::new();
    let server = files.node().flag("--grants-max", 12).start();
    let [mut pay, ..] = company(&server).map(|it| it.at(&server));
    let acquire =
        |n| with(ask(&format!("pay/{n}"), &format!("c{n}"), HOUR_MS), json!({"op": "acquire"}));
    let operations: Vec<_> = (0..12).map(acquire).collect();
    pay.post("/v1/batch", &json!({"operations": operations})).ok();
    assert_eq!(pay.list("locks", 100, "").len(), 6);
}

#[test]
fn waiters_keep_to_the_quota() {
    let files = Files::new();
    let server = files.node().flag("--waiters-max", 12).flag("--claim-window-ms", HOUR_MS).start();
    let [pay, reports, _] = company(&server).map(|it| it.at(&server));
    for (mut team, resource, quota) in [(reports, "reports/1", 6), (pay, "pay/1", 2)] {
        team.acquire(&ask(resource, "holder", HOUR_MS)).ok();
        for n in 0..8 {
            let stays = json!({"wait_ms": 1, "request_id": "r", "keep_place": true});
            let answer = team.acquire(&with(ask(resource, &format!("c{n}"), HOUR_MS), stays));
            assert_eq!(answer.status, if n < quota { 409 } else { 429 }, "{resource} {n}");
        }
    }
}

#[test]
fn a_single_principal_has_the_whole_bound_and_so_has_a_team_without_reserves() {
    for (percent, second) in [(50, "worker"), (0, "other")] {
        let files = Files::new();
        let server =
            files.node().flag("--leases-max", 12).flag("--team-reserve-percent", percent).start();
        let mut worker = Credential::of(&server, "client", "worker", "pay/").at(&server);
        Credential::of(&server, "client", second, "reports/");
        assert_eq!(passed(&mut worker, "/v1/leases", lease), 12, "{percent}");
    }
}

#[test]
fn a_teams_operator_ends_the_empty_leases_of_a_revoked_credential() {
    let files = Files::new();
    let server = files.node().flag("--leases-max", 12).start();
    let [mut pay, mut reports, _] = company(&server).map(|it| it.at(&server));
    let job = Credential::of(&server, "client", "job", "reports/");
    assert_eq!(passed(&mut job.at(&server), "/v1/leases", lease), 6);
    job.revoke(&server);
    assert_eq!(passed(&mut reports, "/v1/leases", lease), 0);
    assert_eq!(pay.list("leases", 100, "").len(), 0);
    for listed in reports.list("leases", 100, "") {
        let id = listed["lease_id"].as_str().expect("an id");
        assert_eq!((revoke(&mut pay, id), revoke(&mut reports, id)), (403, 200));
        let gone = reports.get(&format!("/v1/leases/{id}")).status;
        assert!(matches!(gone, 404 | 410), "{gone}");
        assert_eq!(revoke(&mut reports, id), gone);
    }
    assert_eq!(passed(&mut reports, "/v1/leases", lease), 6);
}

#[test]
fn a_team_leaves_watches_to_the_others() {
    let files = Files::new();
    let server = files.node().flag("--watch-streams-max", 12).start();
    let open = company(&server).map(|credential| {
        let header = format!("Authorization: Bearer {}", credential.secret);
        let tries = (0..12).map(|_| stream(&server, "/v1/watch", &header));
        tries.filter(|(status, _)| *status == 200).collect::<Vec<_>>()
    });
    assert_eq!(open.map(|streams| streams.len()), [6, 2, 4]);
}

#[test]
fn a_team_keeps_no_more_connections_than_its_quota() {
    let files = Files::new();
    let server = files.node().flag("--connections-max", 24).start();
    let [pay, ..] = company(&server);
    let mut kept = Vec::new();
    for _ in 0..16 {
        let mut client = pay.at(&server);
        let answer = client.get("/v1/whoami");
        answer.ok();
        if answer.header("connection") != Some("close") {
            kept.push(client);
        }
    }
    assert_eq!(kept.len(), 12);
}

#[test]
fn neither_the_refusals_nor_the_changes_of_a_team_fill_the_audit() {
    let files = Files::new();
    let server = files.node().flag("--audit-max", 60).start();
    let [mut pay, mut reports, mut on_call] = company(&server).map(|it| it.at(&server));
    let token = reports.acquire(&ask("reports/1", "w", HOUR_MS)).token();
    let order = |resource: &str| json!({"resource": resource, "token": token, "reason": "r"});
    // The server audits the closing of the cluster in the background, at a time of its own.
    let of_callers =
        |client: &mut Client| audited(client).iter().filter(|it| it[0] != "close_cluster").count();
    let before = of_callers(&mut on_call);
    for _ in 0..5 {
        pay.bind("wide", &limit("**")).problem(403, "forbidden");
        reports.post("/v1/lock/force-release", &order("reports/2")).problem(409, "not_holder");
        assert_eq!(revoke(&mut on_call, &"1".repeat(32)), 404);
    }
    assert_eq!(of_callers(&mut on_call), before + 3);
    assert_eq!(passed(&mut reports, "/v1/lock/force-release", |_| order("reports/1")), 10);
    pay.bind("own", &limit("pay/**")).ok();
}

#[test]
fn a_lease_is_closed_to_its_principal_outside_of_the_present_scope() {
    let files = Files::new();
    let server = files.node().start();
    let [mut old, mut new] = ["pay/", "reports/"]
        .map(|scope| Credential::of(&server, "client", "worker", scope).at(&server));
    // The check of a lease this large is remembered.
    let large = new.open_lease("w", HOUR_MS);
    let acquire = |n| with(ask_on(&format!("reports/{n}"), "w", &large), json!({"op": "acquire"}));
    let operations: Vec<_> = (0..100).map(acquire).collect();
    new.post("/v1/batch", &json!({"operations": operations})).ok();
    assert_eq!(new.get(&format!("/v1/leases/{large}")).ok()["grants_total"], 100);
    old.acquire(&ask_on("pay/1", "w", &large)).ok();
    let single = old.acquire(&with(ask("pay/2", "w", HOUR_MS), json!({"request_id": "r"}))).ok();

    for id in [large.as_str(), single["lease_id"].as_str().expect("an id")] {
        for (method, rest) in [("GET", ""), ("POST", "/keep-alive"), ("DELETE", "")] {
            new.call(method, &format!("/v1/leases/{id}{rest}"), &[], b"").problem(403, "forbidden");
        }
        new.post("/v1/leases/keep-alive", &json!({"lease_ids": [id]})).problem(403, "forbidden");
    }
    let request = json!({"client_id": "w", "request_id": "r"});
    new.post("/v1/cancel-wait", &request).problem(403, "forbidden");
    let request = with(request, json!({"resource": "pay/2"}));
    new.post("/v1/withdraw", &request).problem(403, "forbidden");
    assert_eq!(server.client().post("/v1/withdraw", &request).ok()["was"], "unknown");
    assert_eq!(old.post("/v1/withdraw", &request).ok()["was"], "holding");
}

#[test]
fn the_person_on_call_has_room_for_bindings_that_no_team_can_change() {
    let files = Files::new();
    let server = files.node().start();
    let [mut pay, _, mut on_call] = company(&server).map(|it| it.at(&server));
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        pay.bind(name, &limit("pay/**")).ok();
        server.client().bind(&format!("fixed-{name}"), &limit("**")).ok();
    }
    for n in 0..7 {
        on_call.bind(&format!("all-{n}"), &limit("**")).ok();
    }
    let own = on_call.bind("pay", &limit("pay/**"));
    on_call.bind("ninth", &limit("pay/**")).problem(409, "conflict");
    on_call.bind("fixed-a", &limit("x/**")).problem(403, "forbidden");
    let etag = [("If-Match", own.header("etag").expect("a tag"))];
    pay.call("DELETE", "/v1/bindings/pay", &etag, b"").problem(403, "forbidden");
    pay.bind("pay", &limit("pay/none")).problem(403, "forbidden");
    let granted = pay.acquire(&ask("pay/1", "w", 8_000)).ok();
    assert_eq!(granted["policies"].as_array().map(Vec::len), Some(24));
}

#[test]
fn a_teams_audit_goes_by_the_target_and_not_by_the_name() {
    let files = Files::new();
    let server = files.node().start();
    let [mut pay, mut reports, mut on_call] = company(&server).map(|it| it.at(&server));
    let mut namesake = Credential::of(&server, "operator", "on-call", "hr/").at(&server);
    let granted = pay.acquire(&ask("pay/1", "w", HOUR_MS)).ok();
    assert_eq!(revoke(&mut on_call, granted["lease_id"].as_str().expect("an id")), 200);
    on_call.bind("reports", &limit("reports/**")).ok();
    on_call.bind("all", &limit("**")).ok();
    let bound = json!(["set_binding", "done"]);
    assert_eq!(audited(&mut pay), [bound.clone(), json!(["revoke_lease", "done"])]);
    assert_eq!(audited(&mut reports), [bound.clone(), bound.clone()]);
    assert_eq!(audited(&mut namesake), [bound]);
}

#[test]
fn a_team_learns_neither_the_waits_nor_the_lead_of_another() {
    let files = Files::new();
    let server = files.node().start();
    let [mut pay, mut reports, _] = company(&server).map(|it| it.at(&server));
    pay.acquire(&ask("pay/1", "w", HOUR_MS)).ok();
    let _waiter = server.enqueue(&ask("pay/1", "x", HOUR_MS), 1);
    let waits = |team: &mut Client, resource: &str| {
        let why = team.get(&format!("/v1/lock/why?resource={resource}&client_id=x")).ok();
        why["limits"][1]["used"].as_u64()
    };
    assert_eq!((waits(&mut pay, "pay/9"), waits(&mut reports, "reports/9")), (Some(1), Some(0)));

    pay.bind("own", &limit("pay/other")).ok();
    for path in ["/v1/policies", "/v1/policies/ttl-limits"] {
        assert!(pay.get(path).ok().to_string().contains("pay-lead"), "{path}");
        assert!(!reports.get(path).ok().to_string().contains("pay-lead"), "{path}");
    }
}

#[test]
fn a_holder_is_shown_with_its_principal() {
    let files = Files::new();
    let server = files.node().start();
    let [pay, _, on_call] = company(&server);
    pay.at(&server).acquire(&ask("pay/1", "w", HOUR_MS)).ok();
    let mut reader = on_call.at(&server);
    for (path, field) in [
        ("lock?resource=pay/1", "/holders/0/principal"),
        ("lock/why?resource=pay/1&client_id=x", "/holders/0/principal"),
        ("locks", "/items/0/holders/0/principal"),
        ("leases", "/items/0/principal"),
    ] {
        let answer = reader.get(&format!("/v1/{path}")).ok();
        assert_eq!(answer.pointer(field), Some(&json!("pay-lead")), "{path}");
    }
    let cookie = sign_in(&server, &on_call.secret);
    let mut browser = server.client().bearing(None);
    for page in ["lock?resource=pay/1", "locks", "leases", "history"] {
        let answer = browser.call("GET", &format!("/ui/{page}"), &[("Cookie", &*cookie)], b"");
        assert!(text(&answer.body).contains("Principal pay-lead"), "{page}");
    }
    for verb in ["lock pay/1", "why pay/1 --client-id x", "locks", "leases list"] {
        let line = format!("{verb} --server http://{} --credential-file admin", server.addr());
        assert!(files.ok(&line).contains("w (pay-lead)"), "{verb}");
    }
}

/// The value of `field` in each item of a list.
fn each(items: &[Value], field: &str) -> Value {
    items.iter().map(|item| item[field].clone()).collect()
}

#[test]
fn a_team_sees_only_its_own_awaited_locks() {
    let files = Files::new();
    let server = files.node().start();
    let [mut pay, _, mut on_call] = company(&server).map(|it| it.at(&server));
    let _waiters = ["hr/1", "pay/1", "pay/2", "reports/1"].map(|name| {
        on_call.acquire(&ask(name, "holder", HOUR_MS)).token();
        server.enqueue(&ask(name, "waiter", HOUR_MS), 1)
    });
    for client in ["", "&client_id=waiter"] {
        for order in ["", "&sort=name", "&sort=waiting", "&sort=oldest", "&search=1"] {
            let filters = format!("&state=awaited{client}{order}");
            let all = on_call.list("locks", 1, &filters);
            assert!(all.iter().any(|lock| lock["resource"] == "hr/1"), "{filters}");
            let own =
                if order == "&search=1" { json!(["pay/1"]) } else { json!(["pay/1", "pay/2"]) };
            assert_eq!(each(&pay.list("locks", 1, &filters), "resource"), own, "{filters}");

            // Neither the cursor nor the total tells of the others.
            let page = pay.get(&format!("/v1/locks?limit=1{filters}")).ok();
            let shown = page.to_string();
            assert!(!shown.contains("hr/") && !shown.contains("reports/"), "{filters}: {shown}");
            assert!(page["total"].as_u64().is_none_or(|total| total <= 2), "{filters}: {shown}");
        }
    }
}

#[test]
fn a_team_sees_only_its_own_among_the_slow_domains() {
    let files = Files::new();
    let server = files.node().start();
    let [mut pay, mut reports, mut on_call] = company(&server).map(|it| it.at(&server));
    let slow = |client: &mut Client| {
        let states = client.get("/v1/domain-states").ok();
        each(states["items"].as_array().expect("a list"), "domain")
    };
    let mut asked = 0;
    // The holders never release, and so outlast their target.
    let mut hold_more = |client: &mut Client, domain: &str| {
        asked += 1;
        let request = ask(&format!("{domain}/{asked}"), "shop", HOUR_MS);
        client.acquire(&with(request, json!({"hold_target_ms": 800})));
    };
    // A domain soon stops being slow without new requests, so each round reads all three lists.
    eventually("both domains are slow, and each team sees only its own", || {
        hold_more(&mut pay, "pay");
        hold_more(&mut reports, "reports");
        let [all, of_pay, of_reports] = [&mut on_call, &mut pay, &mut reports].map(slow);
        all == json!(["pay", "reports"])
            && of_pay == json!(["pay"])
            && of_reports == json!(["reports"])
    });
}
