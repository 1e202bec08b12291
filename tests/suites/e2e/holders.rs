//! Who holds a lock: address, last renewal and metadata, wherever a holder is named.

use leasehold_harness::process::clean_command;
use leasehold_harness::{Value, ask, ask_on, eventually, json, leasehold_bin, with};

use crate::cli::{expect_exit, expect_ok};
use crate::{configured, server};

#[test]
fn every_view_of_a_holder_has_its_address_its_last_renewal_and_its_metadata() {
    let mut server = configured().flag("--trusted-proxies", "127.0.0.0/8").start();
    let mut client = server.client();
    let mut proxied = |path, body: Value| {
        client
            .call("POST", path, &[("X-Forwarded-For", "192.0.2.7")], body.to_string().as_bytes())
            .ok()
    };
    let opened = proxied(
        "/v1/leases",
        json!({"client_id": "a", "ttl_ms": 600_000, "metadata": {"pod": "w-1"}}),
    );
    let lease = opened["lease_id"].as_str().expect("an id");
    proxied("/v1/acquire-lock", with(ask_on("r", "a", lease), json!({"metadata": {"job": "pay"}})));
    assert_eq!(client.lock("r")["holders"][0]["renewed_at"], Value::Null);
    client.keep_alive(lease).ok();

    let check = |one: &Value, field: &str| {
        assert_eq!(
            (&one["address"], &one[field]["pod"]),
            (&json!("192.0.2.7"), &json!("w-1")),
            "{one}"
        );
        assert!(one["renewed_at"].is_string(), "{one}");
    };
    check(&client.lock("r")["holders"][0], "lease_metadata");
    check(&client.get("/v1/lock/why?resource=r&client_id=b").ok()["holders"][0], "lease_metadata");
    check(
        &client.acquire(&ask("r", "b", 1_000)).problem(409, "held")["holders"][0],
        "lease_metadata",
    );
    check(&client.get("/v1/grants").ok()["items"][0], "lease_metadata");
    check(&client.get("/v1/leases").ok()["items"][0], "metadata");
    check(&client.get("/v1/clients").ok()["items"][0], "metadata");
    for line in ["lock r", "why r --client-id b", "grants", "leases list", "clients"] {
        let said = expect_ok(&server, &line.split(' ').collect::<Vec<_>>());
        assert!(
            ["192.0.2.7", "RENEWED", "pod=w-1"].iter().all(|fact| said.contains(fact)),
            "{said}"
        );
    }
    let said = expect_exit(&server, &["acquire", "r"], 75);
    assert!(
        ["a from 192.0.2.7", "renewed", "job=pay pod=w-1"].iter().all(|fact| said.contains(fact)),
        "{said}"
    );

    let token = client.holders("r")[0];
    let wrong = (token + 8).to_string();
    let said = expect_exit(&server, &["force-release", "r", &wrong, "--reason", "x"], 76);
    let why = format!("token {wrong} does not hold r; the token of the current holder is {token}");
    assert!(said.contains(&why), "{said}");
    let token = token.to_string();
    expect_ok(&server, &["force-release", "r", &token, "--now", "--reason", "host 7 is gone"]);
    server.crash_and_restart();
    check(&server.client().get("/v1/grants").ok()["items"][0], "lease_metadata");
    let said = expect_ok(&server, &["grants"]);
    assert!(
        said.contains("forced by anonymous from 127.0.0.1:") && said.contains(": host 7 is gone"),
        "{said}"
    );
    let before = crate::cli::leasehold(&server, &["grants", "--at", "2020-12-24 20:03:50"]);
    assert!(before.status.success() && before.stdout.starts_with(b"No such grant"), "{before:?}");
}

#[test]
fn the_history_has_the_last_renewal_of_a_lock_that_expired() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "a", 2_000)).token();
    client.renew("r", token).ok();
    eventually("it expires", || client.holders("r").is_empty());
    let record = &client.get("/v1/grants").ok()["items"][0];
    let renewed_at = record["renewed_at"].as_str();
    assert!(renewed_at.is_some() && renewed_at < record["ended_at"].as_str(), "{record}");
    assert_eq!(record["address"], "127.0.0.1");
}

#[test]
fn holding_what_is_not_ones_own_is_an_error() {
    let server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("r", "a", 60_000)).token();
    let holding = |who, resource, token| {
        with(ask("next", who, 60_000), json!({"holding": [{"resource": resource, "token": token}]}))
    };
    for (asked, why) in [
        (holding("b", "r", token), "granted to a"),
        (holding("a", "s", token), "another resource"),
        (holding("a", "r", token + 99), "never issued"),
    ] {
        let problem = client.acquire(&asked).problem(409, "conflict");
        assert!(problem["detail"].to_string().contains(why), "{problem}");
        let batch = json!({"operations": [with(asked, json!({"op": "acquire"}))]});
        assert!(client.post("/v1/batch", &batch).ok().to_string().contains(why));
    }
    client.let_go("r", token);
    client.acquire(&holding("b", "r", token)).problem(409, "conflict");
    client.acquire(&holding("a", "r", token)).token();
}

#[test]
fn what_remains_of_a_grant_that_waited_is_less_than_its_lease() {
    let server = server();
    let mut client = server.client();
    client.acquire(&ask("r", "a", 1_000)).token();
    let grant = client.acquire(&with(ask("r", "b", 60_000), json!({"wait_ms": 20_000}))).ok();
    let ms = |field: &str| grant[field].as_u64().expect("a number");
    assert!((1..ms("expires_in_ms")).contains(&ms("remaining_ms")), "{grant}");
    assert!(ms("remaining_ms") + ms("waited_ms") <= ms("valid_for_ms"), "{grant}");
}

#[test]
fn a_grant_that_its_own_batch_releases_is_not_called_expired() {
    let server = server();
    let first = server.client().acquire(&ask("first", "a", 60_000)).token();
    let operations = [
        with(ask("r", "a", 60_000), json!({"op": "acquire"})),
        json!({"op": "release", "resource": "r", "token": first + 1}),
    ];
    let results = server.client().post("/v1/batch", &json!({"operations": operations})).ok();
    assert!(results["results"][0].to_string().contains(r#""how":"released""#), "{results}");
}

#[test]
fn a_job_may_name_the_lock_of_its_exec_as_held() {
    let script = &format!("{} acquire z --holding n=$FENCING_TOKEN", leasehold_bin());
    let server = server();
    let said = expect_ok(&server, &["exec", "--resource", "n", "--", "sh", "-c", script]);
    let token = server.client().holders("z")[0];
    assert!(said.starts_with(&format!("z: token {token}")), "{said}");
}

#[test]
#[ignore = "needs curl"]
fn a_backup_has_addresses_also_if_its_request_has_no_user_agent() {
    let (server, dir) = (server(), tempfile::tempdir().expect("a directory"));
    let mut client = server.client();
    let token = client.acquire(&ask("ended", "a", 60_000)).token();
    client.let_go("ended", token);
    client.acquire(&ask("live", "a", 60_000)).token();
    let [saved, fetched] =
        ["saved", "fetched"].map(|name| dir.path().join(name).display().to_string());
    expect_ok(&server, &["backup", &saved]);
    let url = format!("http://{}/v1/backup", server.addr());
    let curl = clean_command("curl").args(["-fsSH", "User-Agent:", "-o", &fetched, &url]).status();
    assert!(curl.expect("curl is there").success());

    let mut restored = server;
    for (file, floor) in [(saved, 1_u64 << 49), (fetched, 1 << 50)] {
        let data = format!("{file}.data");
        let floor = format!("--token-floor={floor}");
        expect_ok(&restored, &["restore", &file, "--data-dir", &data, &floor, "--no-wait"]);
        restored.kill9();
        std::fs::remove_dir_all(restored.data_dir()).expect("it is there");
        std::fs::rename(data, restored.data_dir()).expect("one file system");
        restored.restart();
        let grants = restored.client().get("/v1/grants").ok();
        let found = grants["items"].as_array().expect("a page").iter().map(|one| &one["address"]);
        assert_eq!(found.collect::<Vec<_>>(), ["127.0.0.1"; 2]);
    }
}
