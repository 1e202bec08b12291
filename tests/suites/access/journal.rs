//! What the journal keeps of refused callers, and who sees it.

use leasehold_harness::{Client, ask, eventually, json};

use crate::{Credential, Files, HOUR_MS};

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
