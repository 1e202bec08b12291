//! Secrets: how they are made, rotated and revoked, and what a stranger can and cannot cause.

use std::os::unix::fs::PermissionsExt as _;

use leasehold_harness::process::text;
use leasehold_harness::{Server, ask, eventually, json, leasehold_bin, with, within};

use crate::{Credential, Files, HOUR_MS, TIMEOUT, stream};

#[test]
fn the_first_secret_is_made_once_and_makes_one_for_a_scope() {
    let files = Files::new();
    let mut server = Server::builder(leasehold_bin()).flag("--auth", "required").start();
    let path = server.data_dir().join("admin-credential");
    assert_eq!(path.metadata().expect("it is there").permissions().mode() & 0o777, 0o600);
    let first = std::fs::read_to_string(&path).expect("readable");
    files.write("first", format!("\u{feff}{}\r\n", first.trim()));
    server.stop_and_restart();

    let refused = server.client().acquire(&ask("payments/1", "w", HOUR_MS));
    assert_eq!(refused.header("www-authenticate"), Some("Bearer"));
    let trace = refused.problem(401, "unauthenticated")["trace_id"]
        .as_str()
        .expect("a trace id")
        .to_owned();
    eventually("the log has the reason", || {
        server.read_log().lines().any(|it| it.contains(&trace) && it.contains("missing"))
    });

    let at = format!("--server {} --credential-file", server.url());
    let secret = files.ok(&format!(
        "credential create --role client --scope payments/ --principal worker {at} first"
    ));
    files.write("worker", &secret);
    files.ok(&format!("exec {at} worker --resource payments/1 -- true"));
    assert!(
        files
            .ok(&format!("whoami {at} worker"))
            .starts_with("worker: client of payments/ (credential cred-")
    );
    files.fails(
        &format!("acquire payments2/1 {at} worker"),
        1,
        &["forbidden", "`payments2/1`", "`payments/`"],
    );
    files.fails(&format!("credential list {at} worker"), 1, &["the role admin", "the role client"]);
    files.fails(&format!("credential revoke {secret} {at} first"), 64, &["like cred-"]);
    for shown in ["credential list", "audit", "config", "access"] {
        assert!(!files.ok(&format!("{shown} {at} first")).contains("lhs_"), "{shown}");
    }
    assert!(
        files.ok(&format!("grants {at} worker --output json")).contains(r#""principal":"worker""#)
    );
    assert!(!server.read_log().contains("lhs_"));

    // The way back of an admin who lost the secret.
    std::fs::remove_file(&path).expect("removed");
    server.stop_and_restart();
    server.client().bearing(Some(first.trim())).get("/v1/whoami").problem(401, "unauthenticated");
    files.ok(&format!(
        "credential list --server {} --credential-file {}",
        server.url(),
        path.display()
    ));
}

#[test]
fn a_slip_in_a_credential_is_named() {
    let files = Files::new();
    let server = files.node().start();
    let own = json!({"role": "client", "jwt_subject": "job"});
    assert_eq!(
        Credential::new(&server, &own).id,
        Credential::new(&server, &own).id,
        "a script may repeat it"
    );
    server
        .client()
        .post("/v1/credentials", &with(own, json!({"role": "admin"})))
        .problem(409, "conflict");
    for (more, words) in [
        (json!({"scopes": ["pay/*"]}), "is a pattern"),
        (json!({"scopes": ["/"]}), "give no scope"),
        (json!({"scopes": [""]}), "empty"),
        (json!({"scopes": ["a/,b/"]}), "has a comma"),
        (json!({"scopes": ["pay/ "]}), "has a space"),
        (json!({"scopes": ["pay/"], "role": "admin"}), "cannot limit an admin"),
        (json!({"read_scopes": ["pay/"]}), "without scopes"),
        (json!({"principal": "anonymous"}), "a reserved name"),
        (json!({"jwt_subject": "repo:*"}), "one whole name"),
        (
            json!({"sha256": "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"}),
            "SHA-256 hash of a secret",
        ),
    ] {
        let problem = server
            .client()
            .post("/v1/credentials", &with(json!({"role": "client"}), more))
            .problem(400, "invalid_request");
        assert!(problem["detail"].to_string().contains(words), "{problem}");
    }
    files.write("weak", "hunter2");
    let serve = "serve --check-config --auth required";
    files.fails(
        &format!("{serve} --admin-credential-file weak"),
        64,
        &["weak: the secret in the file must", "generate credential"],
    );
    files.fails(&format!("{serve} --admin-credential-file key"), 64, &["a cluster key, not a"]);
    files.fails("serve --check-config --admin-credential-file admin", 64, &["--auth required"]);
    files.fails("generate credential admin", 64, &["is not replaced"]);
}

#[test]
fn a_grant_is_its_principals_and_a_fence_proxy_only_reads_it() {
    let files = Files::new();
    let server = files.node().start();
    let [old, new, other] =
        ["worker", "worker", "other"].map(|name| Credential::of(&server, "client", name, "pay/"));
    let token = old.at(&server).acquire(&ask("pay/1", "w", HOUR_MS)).token();
    old.revoke(&server);
    old.at(&server).renew("pay/1", token).problem(401, "unauthenticated");
    other.at(&server).renew("pay/1", token).problem(409, "not_holder");
    other.at(&server).release("pay/1", token).problem(409, "not_holder");

    let proxy = Credential::new(
        &server,
        &json!({"role": "client", "scopes": ["fence-proxy/"], "read_scopes": ["pay/"]}),
    );
    proxy.at(&server).acquire(&ask("fence-proxy/store", "p", HOUR_MS)).ok();
    proxy.at(&server).post("/v1/fence/check", &json!({"resource": "pay/1", "token": token})).ok();
    proxy.at(&server).acquire(&ask("pay/2", "p", HOUR_MS)).problem(403, "forbidden");
    let lease = new.at(&server).open_lease("w", HOUR_MS);
    other.at(&server).keep_alive(&lease).problem(403, "forbidden");
    other
        .at(&server)
        .call("DELETE", &format!("/v1/leases/{lease}"), &[], b"")
        .problem(403, "forbidden");
    new.at(&server).get(&format!("/v1/leases/{lease}")).ok();
    new.at(&server).renew("pay/1", token).ok();
    new.at(&server).let_go("pay/1", token);

    let brief = Credential::new(&server, &json!({"role": "viewer", "expires_in_ms": 1}));
    eventually("it expires", || brief.at(&server).get("/v1/whoami").json()["reason"] == "expired");
}

#[test]
fn a_revocation_holds_at_once_on_every_node_and_ends_waits_and_watches() {
    let files = Files::new();
    let cluster = files.nodes().start(3);
    let (leader, follower) = (cluster.node(cluster.leader()), cluster.node(cluster.follower()));
    for _ in 0..5 {
        let credential = Credential::of(leader, "client", "worker", "");
        credential.at(follower).get("/v1/whoami").ok();
        assert_eq!(credential.revoke(follower)["missing_nodes"], json!([]));
        credential.at(follower).get("/v1/whoami").problem(401, "unauthenticated");
    }
    let (credential, mut admin) = (Credential::of(leader, "client", "worker", ""), leader.client());
    admin.acquire(&ask("before", "a", HOUR_MS)).ok();
    let mut waiter = credential.at(follower);
    waiter.begin_acquire(&with(ask("before", "w", HOUR_MS), json!({"wait_ms": 60_000})));
    eventually("it waits", || admin.queue_length("before") == 1);
    let (status, lines) = stream(
        follower,
        "/v1/watch?from=0",
        &format!("Authorization: Bearer {}", credential.secret),
    );
    credential.revoke(leader);
    admin.acquire(&ask("after", "a", HOUR_MS)).ok();
    let seen: String = lines.collect();
    assert!(
        status == 200
            && seen.contains("before")
            && !seen.contains("after")
            && !seen.contains("policy_changed"),
        "{seen}"
    );
    waiter.finish().problem(401, "unauthenticated");
    eventually("its ticket is gone", || admin.queue_length("before") == 0);
}

#[test]
fn a_cut_off_node_stops_honouring_credentials_but_serves_metrics_and_its_admin() {
    let files = Files::new();
    let mut cluster = files.nodes().flag("--credential-staleness-max-ms", 2_000).start(3);
    let (left, viewer) =
        (cluster.follower(), Credential::of(cluster.node(1), "viewer", "prometheus", ""));
    cluster.client(left).acquire(&ask("payroll", "w", HOUR_MS)).ok();
    let on_call = Credential::of(cluster.node(1), "operator", "on-call", "");
    cluster.others(left).into_iter().for_each(|id| cluster.kill9(id));
    let node = cluster.node(left);
    within(TIMEOUT, "it stops", || {
        (viewer.at(node).get("/v1/locks?consistency=stale").json()["reason"] == "credentials")
            .then_some(())
    });
    assert_eq!(viewer.at(node).get("/metrics").status, 200);
    node.client().get("/v1/cluster").ok();
    on_call.at(node).get("/v1/cluster").ok();
    on_call.at(node).get("/v1/attention").ok();
    let session = crate::sign_in(node, &on_call.secret);
    let page =
        |name| leasehold_harness::process::text(&crate::open_page(node, name, &session).body);
    assert!(page("cluster").contains("1 of 3 voters"));
    assert!(!page("locks").contains("payroll"));
}

#[test]
fn guesses_are_summed_and_slowed_and_write_nothing() {
    let files = Files::new();
    let server = files.node().flag("--log-format", "json").start();
    crate::closed::wait_until_closed(&server);
    let good = Credential::of(&server, "client", "worker", "");
    let (revision, mut guesser, mut guesses) =
        (server.client().revision(), server.client().bearing(Some("guess")), 0);
    within(TIMEOUT, "a guess is slowed", || {
        guesses += 1;
        let answer = guesser.acquire(&ask("a", "b", HOUR_MS));
        answer.problem(401, "unauthenticated");
        (guesses > 20 && (answer.received - answer.sent).as_secs() >= 1).then_some(())
    });
    assert_eq!(server.client().revision(), revision);
    good.at(&server).acquire(&ask("a", "b", HOUR_MS)).ok();
    let denials =
        server.client().get("/v1/access").ok()["denials"].as_array().cloned().expect("a list");
    assert!(
        denials.len() <= 2
            && denials.iter().filter_map(|it| it["count"].as_u64()).sum::<u64>() == guesses,
        "{denials:?}"
    );
    assert_eq!(
        server
            .client()
            .get("/metrics")
            .total("leasehold_access_denied_total", &[("reason", "unknown")]),
        guesses
    );
}

#[test]
fn a_restore_warns_that_it_revives_credentials() {
    let files = Files::new();
    let server = files.node().start();
    Credential::of(&server, "client", "worker", "");
    files.ok(&format!("backup saved --server {} --credential-file admin", server.url()));
    let restored = files
        .run(leasehold_bin(), "restore saved --data-dir restored --token-floor auto --no-wait");
    assert!(
        restored.status.success()
            && text(&restored.stderr).contains("revoked after this backup are valid again")
    );
}

#[test]
fn a_lease_id_is_in_no_log() {
    let server =
        Server::builder(leasehold_bin()).env("LEASEHOLD_LOG_REQUESTS", "true".as_ref()).start();
    let lease = server.client().open_lease("w", HOUR_MS);
    server.client().keep_alive(&lease).ok();
    eventually("the request is logged", || server.read_log().contains("../keep-alive"));
    assert!(!server.read_log().contains(&lease));
}

#[test]
fn holding_tells_nothing_of_a_lock_beyond_the_scope() {
    let files = Files::new();
    let server = files.node().start();
    let token = server.client().acquire(&ask("hr/payroll", "payroll-host", HOUR_MS)).token();
    let mut team = Credential::of(&server, "client", "worker", "pay/").at(&server);
    let holding = json!({"holding": [{"resource": "hr/payroll", "token": token}]});
    let acquire = leasehold_harness::with(ask("pay/1", "w", HOUR_MS), holding);
    team.acquire(&acquire).problem(403, "forbidden");
    let batch = json!({"operations": [leasehold_harness::with(acquire, json!({"op": "acquire"}))]});
    team.post("/v1/batch", &batch).problem(403, "forbidden");
}

#[test]
fn an_idempotency_key_belongs_to_one_principal_and_one_request() {
    let files = Files::new();
    let server = files.node().start();
    let mut clients = [server.client(), Credential::of(&server, "admin", "bo", "").at(&server)];
    let mut create = |who: usize, role: &str| {
        let (key, body) = ([("Idempotency-Key", "k")], json!({"role": role}).to_string());
        clients[who].call("POST", "/v1/credentials", &key, body.as_bytes())
    };
    assert_ne!(create(0, "client").ok()["id"], create(1, "client").ok()["id"]);
    for (role, advice) in [("client", "if you lack it, revoke"), ("viewer", "use a new key")] {
        let problem = create(0, role).problem(409, "conflict").to_string();
        assert!(problem.contains(advice), "{problem}");
    }
}
