//! What the journal keeps of refused callers, and who sees it.

use leasehold_harness::process::text;
use leasehold_harness::{Client, Server, ask, eventually, json, leasehold_bin};

use crate::{Credential, Files, HOUR_MS, TIMEOUT};

fn failures(client: &mut Client, filter: &str) -> String {
    client.get(&format!("/v1/journal?kind=access&{filter}")).ok().to_string()
}

#[test]
fn a_job_whose_credential_failed_is_found_after_a_restart_and_a_stranger_names_nothing() {
    let files = Files::new();
    let mut server = files.node().start();
    let wanted = json!({"role": "client", "principal": "late", "expires_in_ms": 1});
    let expired = Credential::new(&server, &wanted);
    let revoked = Credential::of(&server, "client", "gone", "pay/");
    let foreign = Credential::of(&server, "client", "mailer", "mail/");
    let viewer = Credential::of(&server, "viewer", "reader", "pay/");
    revoked.revoke(&server);
    eventually("it expires", || expired.at(&server).get("/v1/whoami").status == 401);
    let jobs = [
        (&expired, "invoices", 401, "`late` has expired", true),
        (&revoked, "refunds", 401, "`gone` is revoked", true),
        (&viewer, "reports", 403, "`reader` has only the role viewer", true),
        (&foreign, "digest", 403, "outside of the scope of `mailer`", false),
    ];
    for (credential, job, status, ..) in jobs {
        let answer = credential.at(&server).acquire(&ask(&format!("pay/{job}"), job, HOUR_MS));
        assert_eq!(answer.status, status, "{answer}");
    }
    for secret in [None, Some("guess")] {
        let answer =
            server.client().bearing(secret).acquire(&ask("pay/planted", "planted", HOUR_MS));
        answer.problem(401, "unauthenticated");
    }

    server.stop_and_restart();
    for (_, job, _, words, is_shown_to_team) in jobs {
        for filter in [format!("client_id={job}"), format!("resource=pay/{job}")] {
            let found = failures(&mut server.client(), &filter);
            assert!(found.contains(words), "{found}");
            let found = failures(&mut viewer.at(&server), &filter);
            assert_eq!(found.contains(job), is_shown_to_team, "{found}");
        }
    }
    assert!(failures(&mut server.client(), "client_id=digest").contains(r#""principal":"mailer""#));
    assert!(failures(&mut server.client(), "limit=100").contains("no known credential"));
    assert!(!failures(&mut server.client(), "search=planted").contains("planted"));
    assert_eq!(server.client().get("/v1/refusals").ok()["recent"], json!([]));
}

#[test]
fn the_most_refused_locks_keep_to_the_scope() {
    let files = Files::new();
    let server = files.node().start();
    let viewer = Credential::of(&server, "viewer", "reader", "pay/eu/");
    for lock in ["pay/eu/1", "pay/us/1"] {
        server.client().acquire(&ask(lock, "holder", HOUR_MS)).ok();
        server.client().acquire(&ask(lock, "rival", HOUR_MS)).problem(409, "held");
    }
    let health = viewer.at(&server).get("/v1/health").ok();
    assert_eq!(health["most_refused"][0]["held"], 1);
    assert!(!health.to_string().contains("pay/us"), "{health}");
}

/// The refusals of the domain `pay`, which is what its team's tiles count.
fn refusals_of_pay(node: &Server) -> u64 {
    let refusals = node.client().get("/v1/refusals?domain=pay").ok();
    let reasons = refusals["reasons"].as_array().expect("a list");
    reasons.iter().filter_map(|reason| reason["count"].as_u64()).sum()
}

#[test]
fn a_503_at_the_door_counts_for_the_domain_only_if_the_caller_may_lock_there() {
    let files = Files::new();
    let mut cluster = files.nodes().flag("--credential-staleness-max-ms", 2_000).start(3);
    let left = cluster.follower();
    let node = cluster.node(left);
    let wanted = json!({"role": "client", "principal": "late", "expires_in_ms": 1});
    let expired = Credential::new(node, &wanted);
    let revoked = Credential::of(node, "client", "gone", "pay/");
    revoked.revoke(node);
    let foreign = Credential::of(node, "client", "mailer", "mail/");
    let viewer = Credential::of(node, "viewer", "reader", "pay/");
    let job = Credential::of(node, "client", "job", "pay/");
    let read = |node: &Server| job.at(node).get("/v1/locks?consistency=stale");
    eventually("the node knows them all", || read(node).status == 200);

    cluster.others(left).into_iter().for_each(|id| cluster.kill9(id));
    let node = cluster.node_mut(left);
    let request = ask("pay/run", "job", HOUR_MS);
    eventually("it is cut off", || read(node).json()["reason"] == "credentials");
    job.at(node).acquire(&request).problem(503, "no_leader");
    eventually("it is counted", || refusals_of_pay(node) == 1);

    node.begin_stop();
    assert!(node.finish_stop(TIMEOUT).success());
    node.begin_restart();
    let is_waiting = || node.client().get("/readyz").json().to_string().contains("quorum");
    eventually("it has read its data", is_waiting);
    node.client().bearing(Some("guess")).acquire(&request).problem(503, "not_ready");
    for credential in [&expired, &revoked, &foreign, &viewer, &job] {
        credential.at(node).acquire(&request).problem(503, "not_ready");
    }
    cluster.restart_all();
    let node = cluster.node_mut(left);
    node.ready();
    eventually("the job is counted again", || refusals_of_pay(node) > 1);
    assert_eq!(refusals_of_pay(node), 2);
}

#[test]
fn a_request_without_tls_is_not_blamed_on_its_credential() {
    let files = Files::new();
    let server = crate::tls::secured(&files, Server::builder(leasehold_bin())).start();
    server.client().acquire(&ask("pay/planted", "planted", HOUR_MS)).problem(403, "forbidden");
    let url = crate::tls::url(&server);
    let listed =
        files.run(leasehold_bin(), &format!("journal --server {url} --server-ca tls/ca.pem"));
    let listed = text(&listed.stdout);
    assert!(
        listed.contains("tls, this port requires TLS") && !listed.contains("planted"),
        "{listed}"
    );
}
