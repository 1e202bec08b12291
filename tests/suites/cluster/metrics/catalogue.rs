//! Which series exist: those of the manual, those of earlier releases, and none for a name.

use super::{RESOURCES, await_role, parse, reference, scrape, text};
use crate::nodes;
use crate::policies::await_ready;
use leasehold_harness::process::clean_command;
use leasehold_harness::{Server, ask, churn, eventually, guest, json, leasehold_bin, with};
use tempfile::TempDir;

/// Only a node with TLS and `--auth transitional` exports all metrics of access.
fn scrape_of_a_node_in_transition() -> String {
    let dir = TempDir::new().expect("a directory");
    for what in [["certificates", "."], ["credential", "admin.secret"]] {
        let mut command = clean_command(leasehold_bin());
        command.current_dir(dir.path()).arg("generate").args(what);
        let output = command.output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    }
    let server = Server::builder(leasehold_bin())
        .flag("--auth", "transitional")
        .flag("--admin-credential-file", dir.path().join("admin.secret").display())
        .flag("--tls-cert", dir.path().join("node.pem").display())
        .flag("--tls-key", dir.path().join("node.key").display())
        .start();
    let mut client = server.client();
    eventually("the node has read its certificate's expiry", || {
        scrape(&mut client).contains_key("leasehold_tls_certificate_expiry_timestamp_seconds")
    });
    text(&mut client, "/metrics")
}

/// Three metrics exist only while a domain's holders are limited.
fn scrape_of_slow_holders() -> String {
    let server = Server::builder(leasehold_bin()).start();
    let mut client = server.client();
    let target = br#"{"hold_target_ms":500}"#;
    client.call("PUT", "/v1/domains?domain=pay", &[("If-None-Match", "*")], target).ok();
    let (mut page, mut asked) = (String::new(), 0);
    eventually("all are exported", || {
        asked += 1;
        client.acquire(&ask(&format!("pay/{asked}"), "shop", 600_000));
        page = text(&mut client, "/metrics");
        let names = ["domain_holders_limit{", "kind_holders_limit{", "holders_slowdown{"];
        names.iter().all(|name| page.contains(name))
    });
    page
}

/// One metric exists only while a job is overdue or has failed.
fn scrape_of_troubled_jobs() -> String {
    let server = Server::builder(leasehold_bin()).start();
    let mut client = server.client();
    let run = |name, job| with(ask(name, "cron", 600_000), json!({"job": job}));
    client.acquire(&run("hung", json!({"alert_after_ms": 1}))).token();
    let token = client.acquire(&run("broken", json!({}))).token();
    let failure = json!({"resource": "broken", "token": token, "outcome": "failed"});
    client.post("/v1/release-lock", &failure).ok();
    eventually("both are exported", || {
        client.get("/metrics").total("leasehold_job_trouble", &[]) == 2
    });
    text(&mut client, "/metrics")
}

/// One metric exists only after the history has been trimmed, which a node does when it stops.
fn scrape_of_a_trimmed_history() -> String {
    let mut server = Server::builder(leasehold_bin()).flag("--history-max", 16).start();
    churn::bulk(&[server.addr()], "busy", 200);
    server.stop_and_restart();
    let mut client = server.client();
    eventually("it is exported", || {
        scrape(&mut client).contains_key("leasehold_history_complete_since_timestamp_seconds")
    });
    text(&mut client, "/metrics")
}

#[test]
fn a_leader_exports_what_the_manual_lists_and_all_that_was_released() {
    let cluster = nodes().flag("--memory-max-bytes", 1 << 30).start(3);
    cluster.hand_over(Some(1));
    let mut client = cluster.client(cluster.leader());
    client.upload("gate", &guest("required-metadata")).ok();
    await_ready(&mut client, "gate", 3);
    client.enforce("gate", "gate", "shut/**", json!({"keys": ["secret"]}));
    client.acquire(&ask("r", "a", 600_000)).token();
    client.acquire(&ask("r", "b", 600_000)).problem(409, "held");
    await_role(&mut client, true);
    eventually("both members have answered", || {
        scrape(&mut client).keys().filter(|it| it.contains("member_answered")).count() == 2
    });
    let page = text(&mut client, "/metrics") + &text(&mut client, RESOURCES);

    let rare = [
        scrape_of_a_node_in_transition(),
        scrape_of_slow_holders(),
        scrape_of_troubled_jobs(),
        scrape_of_a_trimmed_history(),
    ];
    reference::check(&(rare.concat() + &page));

    let series = parse(&page);
    for line in include_str!("released.txt").lines().skip(1) {
        let (pattern, values) = line.split_once(' ').unwrap_or((line, ""));
        for released in values.split(' ').map(|value| pattern.replace('*', value)) {
            assert!(series.contains_key(&released), "{released} is gone");
        }
    }
}

#[test]
fn an_idle_node_has_few_series_and_ten_thousand_names_add_none() {
    let server = Server::builder(leasehold_bin()).start();
    let mut client = server.client();
    await_role(&mut client, true);
    let idle = scrape(&mut client).len();
    assert!(idle <= 650, "{idle} series");

    // Each has its own domain, resource and client.
    let acquire =
        |n| with(ask(&format!("d{n}/r"), &format!("c{n}"), 600_000), json!({"op": "acquire"}));
    let operations: Vec<_> = (0..10_016).map(acquire).collect();
    let (first, rest) = operations.split_at(16);
    client.batch(first);
    let before = scrape(&mut client);
    assert!(before.len() <= idle + 820, "{} series", before.len());
    for chunk in rest.chunks(250) {
        client.batch(chunk);
    }
    let after = scrape(&mut client);
    assert_eq!(after.keys().find(|series| !before.contains_key(*series)), None);
    assert_eq!(
        after[r#"leasehold_domain_operations_total{domain="other",outcome="ok"}"#],
        10_000.0
    );
}

#[test]
fn names_that_begin_with_an_id_leave_other_domains_their_figures() {
    let server = Server::builder(leasehold_bin()).start();
    let mut client = server.client();
    let acquire = |n| with(ask(&format!("d{n}/r"), "job", 600_000), json!({"op": "acquire"}));
    client.batch(&(0..200).map(acquire).collect::<Vec<_>>());
    let served = |domain: &str| {
        format!(r#"leasehold_domain_operations_total{{domain="{domain}",outcome="ok"}}"#)
    };

    client.acquire(&ask("payments/1", "job", 600_000)).ok();
    assert_eq!(scrape(&mut client).get(&served("payments")), Some(&1.0));

    // Only its settings tell this one from the ids.
    let headers = [("If-None-Match", "*")];
    let answer = client.call("PUT", "/v1/domains?domain=d999", &headers, br#"{"share":2}"#);
    assert!(answer.status < 300, "{answer}");
    let mut acquires = 201;
    eventually("the configured domain has a label", || {
        acquires += 1;
        client.acquire(&ask(&format!("d999/{acquires}"), "job", 600_000)).ok();
        scrape(&mut client).contains_key(&served("d999"))
    });

    let series = scrape(&mut client);
    let labels = series.keys().filter(|it| it.starts_with("leasehold_domain_acquire_seconds_sum"));
    assert_eq!(labels.count(), 17);
    assert_eq!(series[&served("payments")], 1.0);
    let figures = client.get("/v1/performance").ok();
    assert_eq!(figures["acquire"]["total"]["count"], acquires);
    let rows = figures["domains"].as_array().expect("a list");
    for domain in ["payments", "d999"] {
        assert!(rows.iter().any(|row| row["domain"] == domain), "{domain}");
    }
}
