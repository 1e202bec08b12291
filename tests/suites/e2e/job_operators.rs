//! What an operator sees of scheduled jobs: the commands, the concerns and the metrics.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use leasehold_client::api::{Code, JobState};
use leasehold_harness::process::{clean_command, client_of, text};
use leasehold_harness::{Client, Value, ask, eventually, json, leasehold_bin, with};
use tempfile::TempDir;

use crate::cli::{document, expect_exit, expect_ok, leasehold};
use crate::{HOUR_MS, configured, server};

fn run_of(name: &str, job: Value) -> Value {
    with(ask(name, "cron", HOUR_MS), json!({"job": job}))
}

/// Runs a job, and reports `exit_code` as `exec` does.
#[track_caller]
fn run(client: &mut Client, name: &str, job: Value, exit_code: u8) {
    let token = client.acquire(&run_of(name, job)).token();
    let outcome = if exit_code == 0 { "succeeded" } else { "failed" };
    let end = json!({"resource": name, "token": token, "outcome": outcome, "exit_code": exit_code});
    client.post("/v1/release-lock", &end).ok();
}

/// The options of a job that is overdue at once.
fn impatient() -> Value {
    json!({"alert_after_ms": 1})
}

/// The code and the lock of each concern.
fn concerns(client: &mut Client) -> Value {
    let attention = client.get("/v1/attention").ok();
    let items = attention["items"].as_array().expect("a list");
    items.iter().map(|it| json!([it["code"], it["about"]["resource"]])).collect()
}

fn troubled(client: &mut Client, labels: &[(&str, &str)]) -> u64 {
    client.get("/metrics").total("leasehold_job_trouble", labels)
}

/// The first two cells and the last cell of each row of a table.
fn rows(table: &str) -> Vec<String> {
    let rows = table.lines().skip(1).map(|row| Vec::from_iter(row.split_whitespace()));
    rows.map(|cells| [cells[0], cells[1], cells[cells.len() - 1]].join(" ")).collect()
}

#[test]
fn troubled_jobs_are_listed_first_and_each_end_of_a_run_looks_different() {
    let server = server();
    let mut client = server.client();
    assert_eq!(expect_ok(&server, &["jobs"]), "No job has run yet.\n");
    run(&mut client, "z/removed", impatient(), 0);
    run(&mut client, "a/good", json!({}), 0);
    run(&mut client, "b/broken", json!({}), 1);
    run(&mut client, "a/mixed", json!({"period": "monday"}), 0);
    run(&mut client, "a/mixed", json!({}), 3);
    let token = client.acquire(&run_of("a/mixed", json!({}))).token().to_string();
    expect_ok(&server, &["force-release", "a/mixed", &token, "--now", "--reason", "it hangs"]);
    let token = client.acquire(&run_of("a/mixed", json!({}))).token();
    client.let_go("a/mixed", token);
    client.acquire(&run_of("a/mixed", json!({}))).token();

    let all = ["z/removed overdue +", "b/broken failed x", "a/mixed running +x?.>", "a/good ok +"];
    let listed = |flags: &[&str]| rows(&expect_ok(&server, &[&["jobs"], flags].concat()));
    assert_eq!(listed(&[]), all);
    assert_eq!(listed(&["--limit", "1", "--all"]), all);
    assert_eq!(listed(&["--prefix", "a/"]), all[2..]);
    assert_eq!(listed(&["--state", "failed"]), all[1..2]);
    let running = expect_ok(&server, &["jobs", "--state", "running"]);
    assert!(!running.contains(" - "), "a live run has its time so far: {running}");
    assert_eq!(document(&server, &["jobs"]), client.get("/v1/jobs").ok());
    expect_exit(&server, &["jobs", "--state", "late"], 64);

    let shown = expect_ok(&server, &["jobs", "a/mixed"]);
    assert!(shown.starts_with("a/mixed: running\n") && shown.contains("monday"), "{shown}");
    let runs = shown.lines().skip_while(|line| !line.starts_with("TOKEN")).skip(1);
    assert_eq!(
        Vec::from_iter(runs.filter_map(|row| row.rsplit("  ").next())),
        [
            "is still running",
            "was released without an outcome",
            "was lost (forced)",
            "failed with exit code 3",
            "succeeded"
        ]
    );
    expect_exit(&server, &["jobs", "a/"], 1);
    let grants = expect_ok(&server, &["grants", "--resource", "a/mixed"]);
    assert_eq!(grants.matches(", failed with exit code 3").count(), 1, "{grants}");

    let mut watch = client_of(leasehold_bin(), &server);
    watch.args(["watch", "--resource", "b/broken", "--from", "0"]).stdout(Stdio::piped());
    let mut watch = watch.spawn().expect("the binary is there");
    let lines = BufReader::new(watch.stdout.take().expect("a pipe")).lines();
    let released = lines.map_while(Result::ok).find(|line| line.contains("released"));
    // It exits because its reader has closed the pipe.
    watch.wait().expect("it has started");
    assert!(
        released.as_ref().is_some_and(|it| it.contains("failed with exit code 1")),
        "{released:?}"
    );
}

#[test]
fn a_job_is_forgotten_between_its_runs_whatever_its_name() {
    let server = server();
    let mut client = server.client();
    for name in ["forget", "help"] {
        let token = client.acquire(&run_of(name, json!({"period": "today"}))).token();
        assert!(expect_ok(&server, &["jobs", "--", name]).starts_with(&format!("{name}: running")));
        let said = expect_exit(&server, &["jobs", "forget", name], 75);
        assert!(said.contains("the job is running") && said.contains("held by cron"), "{said}");
        client.let_go(name, token);
        expect_exit(&server, &["jobs", "forget"], 64);
        expect_exit(&server, &["jobs", "--prefix", "other/", "forget", name], 64);

        let forget = ["jobs", "--output", "human", "forget", name, "--reason", "it is retired"];
        assert_eq!(expect_ok(&server, &forget), "forgotten\n");
        assert!(expect_exit(&server, &forget, 1).contains("not_found"));
    }
    assert_eq!(document(&server, &["jobs"])["items"], json!([]));
    assert!(expect_ok(&server, &["audit"]).contains("it is retired"));
}

#[tokio::test]
async fn the_rust_client_lists_and_forgets_jobs() -> Result<(), leasehold_client::Error> {
    let server = server();
    for (name, exit_code) in [("a/bad", 1), ("a/good", 0), ("b/bad", 1)] {
        run(&mut server.client(), name, json!({}), exit_code);
    }
    let client = leasehold_client::Client::new(server.url())?;
    let failed = client.jobs("a/", Some(JobState::Failed)).all().await?;
    assert_eq!(Vec::from_iter(failed.iter().map(|job| &job.resource)), ["a/bad"]);
    client.forget_job("a/bad", None).await?;
    assert_eq!(client.jobs("", None).all().await?.len(), 2);
    let again = client.forget_job("a/bad", None).await;
    assert_eq!(again.err().and_then(|error| error.code()), Some(Code::NotFound));
    Ok(())
}

#[test]
fn a_troubled_job_is_reported_until_it_succeeds_or_is_forgotten() {
    let server = server();
    let mut client = server.client();
    run(&mut client, "good", json!({"alert_after_ms": HOUR_MS}), 0);
    run(&mut client, "removed", impatient(), 0);
    run(&mut client, "broken", json!({}), 3);
    let rerun = client.acquire(&run_of("broken", json!({}))).token();
    let hung = client.acquire(&run_of("hung", impatient())).token();
    eventually("all three are exported", || {
        troubled(&mut client, &[("state", "overdue")]) == 2
            && troubled(&mut client, &[("resource", "broken"), ("state", "failed")]) == 1
    });
    let metrics = client.get("/metrics");
    let count = |state| metrics.total("leasehold_jobs", &[("state", state)]);
    assert_eq!(["overdue", "failed", "running", "ok"].map(count), [2, 0, 1, 1]);
    assert_eq!(
        concerns(&mut client),
        json!([["job_overdue", "hung"], ["job_overdue", "removed"], ["job_failed", "broken"]])
    );
    let said = expect_ok(&server, &["attention"]);
    for end in ["is still running", "succeeded", "failed with exit code 3", "`leasehold jobs hung`"]
    {
        assert!(said.contains(end), "{said}");
    }

    let success = json!({"resource": "broken", "token": rerun, "outcome": "succeeded"});
    client.post("/v1/release-lock", &success).ok();
    client.let_go("hung", hung);
    for name in ["hung", "removed"] {
        expect_ok(&server, &["jobs", "forget", name]);
    }
    assert_eq!(concerns(&mut client), json!([]));
    eventually("no name is exported", || troubled(&mut client, &[]) == 0);
}

#[test]
fn a_flood_of_troubled_jobs_is_bounded_and_a_team_sees_only_its_own() {
    let home = TempDir::new().expect("a directory");
    let secret = home.path().join("admin.secret");
    let made =
        clean_command(leasehold_bin()).args(["generate", "credential"]).arg(&secret).output();
    assert!(made.expect("the binary is there").status.success());
    let server = configured()
        .flag("--auth", "required")
        .flag("--admin-credential-file", secret.display())
        .start();
    let mut admin = server.client();
    let wanted = json!({"role": "client", "principal": "pay", "scopes": ["pay/"]});
    let credential = admin.post("/v1/credentials", &wanted).ok();
    let mut team = server.client().bearing(credential["secret"].as_str());

    run(&mut team, "pay/$broken", json!({}), 1);
    let hung = |n| with(run_of(&format!("other/{n}"), impatient()), json!({"op": "acquire"}));
    admin.batch(&Vec::from_iter((0..101).map(hung)));
    eventually("the overdue come first", || troubled(&mut admin, &[("state", "overdue")]) == 100);
    assert_eq!(troubled(&mut admin, &[]), 100);
    assert_eq!(concerns(&mut admin).as_array().map(Vec::len), Some(5));

    assert_eq!(concerns(&mut team), json!([["job_failed", "pay/$broken"]]));
    assert_eq!(team.get("/v1/attention").ok()["items"][0]["command"], "leasehold jobs NAME");
    team.get("/metrics").problem(403, "forbidden");
}

#[test]
fn losing_a_job_is_no_trouble_and_why_explains_it() {
    let server = server();
    let mut client = server.client();
    let today = || json!({"period": "today"});
    run(&mut client, "daily", today(), 1);
    run(&mut client, "daily", with(today(), json!({"until_success": true})), 0);
    for _ in 0..23 {
        client.acquire(&run_of("daily", today())).problem(409, "held");
    }
    eventually("the refusals are counted under their own reason", || {
        let reasons = client.get("/v1/refusals").ok()["reasons"].take();
        reasons[0]["reason"] == "already_ran" && reasons[0]["count"] == 23
    });
    assert_eq!(concerns(&mut client), json!([]));
    assert_eq!(client.get("/v1/health").ok()["most_refused"], json!([]));

    run(&mut client, "paced", json!({"at_least_ms": HOUR_MS}), 1);
    let refusal = client.acquire(&run_of("paced", json!({}))).json();
    let detail = refusal["detail"].as_str().expect("a text");
    assert!(detail.contains("with an at-least time of 1h (until 2"), "{detail}");
    run(&mut client, "open", json!({}), 0);
    for (name, code, end) in [
        ("daily", None, "for the period `today`. A repeat is refused"),
        ("paced", Some("held"), "gets the lock only if it may wait"),
        ("open", None, "the lock is free"),
    ] {
        let why = document(&server, &["why", name, "--client-id", "other"]);
        let explanation = why["explanation"].as_str().expect("a text");
        let (explanation, _) = explanation.split_once(". Recent").unwrap_or((explanation, ""));
        assert!(explanation.ends_with(end), "{why}");
        assert_eq!((why["code"].as_str(), why["run"].is_null()), (code, name == "open"), "{why}");
        let tried = client.acquire(&ask(name, "other", HOUR_MS));
        assert_eq!(tried.json()["code"].as_str(), code, "{name}");
    }
}

#[test]
fn jobs_count_against_their_bounds() {
    let server = configured().flag("--jobs-max", 2).start();
    let mut client = server.client();
    let today = || json!({"period": "today"});
    run(&mut client, "blocking", json!({"at_least_ms": HOUR_MS}), 0);
    run(&mut client, "first", today(), 0);
    assert_eq!(concerns(&mut client), json!([]));
    run(&mut client, "second", today(), 0);
    assert_eq!(concerns(&mut client), json!([["jobs_max", null]]));
    let stats = client.get("/v1/stats").ok();
    let used = |name: &str| {
        let mut usage = stats["usage"].as_array()?.iter();
        usage.find(|it| it["name"] == name)?["used"].as_u64()
    };
    assert_eq!((used("jobs_max"), used("grants_max")), (Some(2), Some(1)));

    client.acquire(&run_of("third", today())).problem(429, "shed");
    eventually("the refusal is counted", || {
        client.get("/metrics").total("leasehold_shed_total", &[("reason", "capacity")]) == 1
    });
}

#[test]
fn a_restore_names_the_jobs_whose_periods_can_run_again() {
    let server = server();
    let mut client = server.client();
    run(&mut client, "a/timed", json!({"at_least_ms": HOUR_MS}), 0);
    run(&mut client, "b/0", json!({"period": "monday"}), 0);
    run(&mut client, "b/0", json!({"period": "tues\u{202e}day"}), 0);
    let other =
        |n| with(run_of(&format!("c/{n}"), json!({"period": "p"})), json!({"op": "acquire"}));
    client.batch(&Vec::from_iter((0..21).map(other)));
    assert!(expect_ok(&server, &["jobs", "b/0"]).contains(r"tues\u{202e}day"));

    let home = TempDir::new().expect("a directory");
    let backup = home.path().join("backup");
    assert!(leasehold(&server, &["backup", &backup.to_string_lossy()]).status.success());
    let mut restore = clean_command(leasehold_bin());
    restore.arg("restore").arg(&backup).arg("--data-dir").arg(home.path().join("data"));
    let output = restore.args(["--token-floor", "auto", "--no-wait"]).output().expect("it runs");
    let shown = text(&output.stdout);
    assert!(output.status.success(), "{}", text(&output.stderr));
    assert!(shown.contains(":\n  b/0: tues\\u{202e}day\n  c/0: p\n"), "{shown}");
    assert!(shown.contains("\n  and 2 more: "), "{shown}");
}
