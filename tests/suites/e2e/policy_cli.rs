//! `leasehold policy`, and what the other commands and the Rust client do under a policy.

use std::fs;
use std::time::Duration;

use leasehold_client::{Client, Lost};
use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Server, Value, guest_path, json};
use tempfile::TempDir;

use crate::cli::{document, expect_exit, expect_ok, leasehold};
use crate::exec::{exec, run, start_job};
use crate::server;

/// Runs a command line without quotes, in which `NAME.wasm` is a built guest.
fn with_words<T>(line: &str, run: impl FnOnce(&[&str]) -> T) -> T {
    let path = |name| guest_path(name).display().to_string();
    let words = line.split(' ').map(|word| word.strip_suffix(".wasm").map_or(word.into(), path));
    run(&words.collect::<Vec<String>>().iter().map(String::as_str).collect::<Vec<_>>())
}

/// The command must exit with `code` and say `part`.
#[track_caller]
fn says(server: &Server, line: &str, code: i32, part: &str) {
    let said = with_words(line, |args| match code {
        0 => expect_ok(server, args),
        _ => expect_exit(server, args, code),
    });
    assert!(said.contains(part), "{line}: {said}");
}

fn json_of(server: &Server, line: &str) -> Value {
    with_words(line, |args| document(server, args))
}

/// A server on which the binding `b` enforces `ttl-limits` everywhere.
fn limited(flags: &str) -> Server {
    let server = server();
    server.client().push("ttl-limits");
    json_of(
        &server,
        &format!("policy bind b --pattern ** --policy ttl-limits --mode enforce {flags}"),
    );
    server
}

#[test]
#[ignore = "needs example policies"]
fn a_policy_is_tried_without_a_server() {
    let server = server();
    server.freeze();
    says(&server, "policy check ttl-limits.wasm", 0, "max_wait_ms");
    says(&server, "policy check /dev/null", 64, "invalid_policy");
    says(&server, "policy check ttl-limits.wasm --set min_ttl_ms=2h", 64, "at most max_ttl_ms");
    says(&server, r#"policy test /dev/null --request {"resource":"a","ttl":1}"#, 64, "ttl_ms");

    let asked = r#"--request {"resource":"a","ttl_ms":9000}"#;
    let capped = format!("ttl-limits.wasm {asked} --set max_ttl_ms=5s");
    let tested = json_of(&server, &format!("policy test {capped}"));
    assert_eq!(tested["outcome"], json!({"verdict": "adjust", "ttl_ms": 5_000}));
    let timed = json_of(&server, &format!("policy bench {capped} --calls 20"));
    assert!(timed["p99_us"].is_f64() && timed["fuel"].as_u64() > Some(0), "{timed}");
    assert_eq!(timed["fuel"], tested["fuel"]);
    says(&server, &format!("policy test hostile.wasm {asked} --set does=loop"), 1, "policy_failed");
    let large = tempfile::NamedTempFile::new().expect("a file");
    large.as_file().set_len(2 << 20).expect("a size");
    says(&server, &format!("policy check {}", large.path().display()), 64, "--large here");
    server.thaw();
}

#[test]
#[ignore = "needs example policies"]
fn a_case_that_differs_fails_and_one_that_cannot_fail_is_refused() {
    let (server, dir) = (server(), TempDir::new().expect("a directory"));
    let file = dir.path().join("cases.json");
    let case = |expect| json!({"name": "one", "request": {"resource": "a"}, "expect": expect});
    let [allow, deny] = ["allow", "deny"].map(|verdict| case(json!({"verdict": verdict})));
    for (cases, code, part) in [
        (json!([deny, allow]), 1, "1 passed, 1 failed"),
        (json!([]), 64, "empty"),
        (json!([case(json!({}))]), 64, "expects nothing"),
        (json!([case(json!({"ttl": null}))]), 64, "expects `ttl`"),
    ] {
        fs::write(&file, cases.to_string()).expect("a file");
        let line = format!("policy test example-rust.wasm --cases {}", file.display());
        let output = with_words(&line, |args| leasehold(&server, args));
        let said = text(&output.stdout) + &text(&output.stderr);
        assert!(output.status.code() == Some(code) && said.contains(part), "{cases}: {said}");
    }
    fs::write(&file, b"\xff\xfe[\0]\0").expect("a file");
    says(&server, &format!("policy test /dev/null --cases {}", file.display()), 64, "UTF-16");
}

#[test]
#[ignore = "needs example policies"]
fn a_policy_goes_from_a_file_to_enforced_and_back() {
    let server = server();
    for (line, code, part) in [
        ("policy push p example-rust.wasm", 0, "p@1 is uploaded"),
        ("policy push p example-rust.wasm", 0, "p@1 was already uploaded"),
        ("policy show ../locks", 64, "is not a valid name"),
        ("acquire pay/1", 0, "token"),
        ("policy backtest p --pattern pay/**", 0, "1 of 1 recorded"),
        ("policy backtest p", 0, "on ** with the default settings"),
        ("policy bind b --policy p", 64, "give --pattern"),
        ("policy bind b --pattern pay/** --policy p@2", 1, "no version 2; its versions are: 1"),
        ("policy bind b --pattern pay/** --policy p --set max_ttl_ms=1m", 0, "shadow"),
        ("acquire pay/2", 0, "token"),
        ("policy enforce b --reason launch", 0, "is enforced on pay/** with max_ttl_ms=60000"),
        ("policy enforce b", 0, "no change"),
        ("audit", 0, "launch"),
        ("acquire pay/3", 1, "missing_ticket"),
        ("exec -r pay/3 -E 0 -- echo ran", 75, "policy_denied"),
        ("acquire pay/3 --ttl 1h --metadata ticket=7 --client-id me", 0, "p@1 adjust"),
        ("grants --resource pay/3", 0, "p@1 adjust"),
        ("why pay/3 --client-id me", 0, "p@1 adjust"),
        ("policy backtest p --binding b --unset max_ttl_ms", 0, "TTL at most 30s"),
        ("policy list", 0, "enforce"),
        ("policy show p", 0, "ready"),
        ("policy show b", 0, "shadow"),
        ("policy delete p@1", 1, "conflict"),
        ("policy rollback b", 0, "shadow"),
        ("acquire pay/4", 0, "token"),
        ("policy unbind b", 0, "deleted"),
        ("policy delete p@1", 0, "deleted"),
        ("policy show p", 1, "not_found"),
    ] {
        says(&server, line, code, part);
    }
}

#[test]
#[ignore = "needs example policies"]
fn a_change_keeps_what_it_does_not_name_and_loses_to_an_earlier_one() {
    let server = limited("--set max_ttl_ms=5s --order 7 --on-failure open --on-renew");
    let first = json_of(&server, "policy show b")["binding"].clone();
    says(&server, "policy push ttl-limits example-rust.wasm", 0, "ttl-limits@2");
    let second = json_of(&server, "policy bind b --set deny_above=true");
    assert_eq!(second["settings"], json!({"max_ttl_ms": 5_000, "deny_above": true}));
    let kept = ["version", "order", "on_failure", "on_renew", "mode"].map(|field| &second[field]);
    assert_eq!(json!(kept), json!([1, 7, "open", true, "enforce"]));
    for verb in ["bind", "shadow", "rollback", "unbind"] {
        let line = format!("policy {verb} b --if-revision {}", first["revision"]);
        says(&server, &line, 1, "precondition_failed");
    }
    says(
        &server,
        &format!("policy shadow b --if-revision {}", first["revision"]),
        1,
        "revision is",
    );
    says(&server, "policy push ttl-limits ttl-limits.wasm", 0, "ttl-limits@1 was already uploaded");
    says(&server, "policy bind b --policy ttl-limits", 0, "ttl-limits@1");
}

#[test]
fn exec_lives_by_the_ttl_that_was_granted() {
    let server = limited("--set max_ttl_ms=2s");
    // The margin of the TTL that it asked for is longer than the whole TTL that it got.
    let output = run(exec(&server, &["-r", "a", "--ttl", "1h"], "sleep 2.5"));
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
}

#[test]
fn a_wait_that_a_policy_shortened_is_not_taken_up_again() {
    let server = limited("--set max_wait_ms=100");
    says(&server, "acquire a --ttl 20s --client-id other", 0, "token");
    says(&server, "acquire a --wait 1h", 75, "ttl-limits");
    says(&server, "lock a", 0, "There are no waiters.");
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_renewals_end_a_job_and_a_guard_with_their_validity() {
    let server = limited("--set max_ttl_ms=2s --on-renew");
    let (job, _dir) = start_job(&server, &["-r", "a"], "exec sleep 30");
    let client = Client::new(server.url()).expect("a client");
    let guard = client.acquire("b").ttl(Duration::from_secs(3_600)).await.expect("a grant");
    assert_eq!(guard.grant().ttl_ms, 2_000);

    says(&server, "policy bind b --set max_ttl_ms=1m --set min_ttl_ms=1m", 0, "enforced");
    let lost = tokio::time::timeout(Duration::from_secs(30), guard.lost()).await;
    assert_eq!(lost, Ok(Lost::ValidityOver));
    let output = job.wait_with_output().expect("it ends");
    let said = text(&output.stderr);
    assert_eq!(output.status.code(), Some(76), "{said}");
    assert!(said.contains("policy_denied: a: ") && said.contains("ask for at least"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl, example policies"]
async fn a_failed_policy_is_asked_once_and_a_quarantine_is_named() {
    static NAMED: tokio::sync::Notify = tokio::sync::Notify::const_new();
    let server = server();
    server.client().push("hostile");
    json_of(&server, "policy bind b --pattern ** --policy hostile --mode enforce --set does=loop");
    says(&server, "acquire a", 69, "the policy `hostile`");
    let metrics = server.client().get("/metrics");
    assert_eq!(metrics.total("leasehold_policy_failures_total", &[("kind", "cpu")]), 1);

    for caller in 2..=5 {
        let mut curl = clean_command("curl");
        curl.args(["-s", "--interface", &format!("127.0.0.{caller}"), "--json"]);
        curl.arg(r#"{"resource":"a","client_id":"c","ttl_ms":1000}"#);
        let output = curl.arg(format!("{}/v1/acquire-lock", server.url())).output();
        assert!(text(&output.expect("curl is there").stdout).contains("policy_unavailable"));
    }
    says(&server, "policy show b", 0, "is quarantined");
    let builder = Client::builder().server(server.url());
    let builder = builder.on_warning(|line| {
        if line.contains("`hostile`") {
            NAMED.notify_one();
        }
    });
    let client = builder.build().expect("a client").with_budget(Duration::from_secs(60));
    tokio::select! {
    () = NAMED.notified() => {}
    _ = client.acquire("a").grant() => panic!("it did not announce a wait"),
    }
}
