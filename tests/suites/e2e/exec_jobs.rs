//! `exec` as a scheduled job, and the outcomes that `exec` and `release` report.

use std::process::Output;
use std::time::Duration;

use leasehold_client::wire::{Code, Problem};
use leasehold_client_fake::{Fake, Reply};
use leasehold_harness::process::{clean_command, client_of, finish, signal, text};
use leasehold_harness::{Server, Value, ask, eventually, free_ports, json, leasehold_bin};
use rustix::process::Signal;
use tokio::runtime::Runtime;

use crate::exec::{SHORT_TTL, exec, job, run, start_job};
use crate::exec_recipes::{force, run_script};
use crate::{configured, server};

/// Runs the binary with the words of `line`.
fn leasehold(server: &Server, line: &str) -> Output {
    let mut command = client_of(leasehold_bin(), server);
    command.args(line.split(' '));
    run(command)
}

fn job_at(server: &Server, resource: &str) -> Value {
    server.client().get(&format!("/v1/jobs?resource={resource}")).ok()["items"][0].clone()
}

/// How the newest grant of a lock has ended, with its outcome and exit code.
fn record(server: &Server, resource: &str) -> Value {
    let grant = &server.client().get(&format!("/v1/grants?resource={resource}")).ok()["items"][0];
    json!([grant["how"], grant["outcome"], grant["exit_code"]])
}

#[track_caller]
fn assert_exit(output: &Output, code: i32) {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
}

#[test]
fn each_way_to_end_has_its_own_record() {
    let server = server();
    let flags = ["-r", "killed", "--until-success", "--ttl", SHORT_TTL];
    let (mut killed, _dir) = start_job(&server, &flags, "exec sleep 600");
    killed.kill().expect("the process is ours");
    finish(killed);

    for (script, outcome, code) in [
        ("true", "succeeded", 0),
        ("exit 3", "failed", 3),
        ("timeout 0.01 sleep 600", "failed", 124),
        ("kill -TERM $$", "failed", 143),
        // The shell has started, so this is a run, unlike a command that `exec` cannot find.
        ("/no/such/program", "failed", 127),
    ] {
        for (resource, flag) in [("job", "--until-success"), ("plain", "")] {
            assert_exit(&run_script(&server, &format!("-r {resource} {flag}"), script), code);
            assert_eq!(record(&server, resource), json!(["released", outcome, code]), "{script}");
        }
    }
    assert_eq!(job_at(&server, "job")["runs"].as_array().map(Vec::len), Some(5));
    assert_eq!(job_at(&server, "plain"), Value::Null);

    eventually("the lock expires", || job_at(&server, "killed")["state"] == "failed");
    assert_eq!(record(&server, "killed"), json!(["expired", null, null]));
}

#[test]
fn a_job_that_exec_has_to_stop_has_failed() {
    let server = server();
    // The command succeeds at SIGTERM, but leaves a process that `exec` must stop.
    let flags = ["-r", "stopped", "--until-success", "--forward-to", "first"];
    let script = "trap 'sleep 600 & exit 0' TERM; while :; do sleep 0.05; done";
    let (child, _dir) = start_job(&server, &flags, script);
    signal(child.id(), Signal::TERM);
    assert_exit(&finish(child), 74);
    assert_eq!(record(&server, "stopped"), json!(["released", "failed", 74]));

    let flags = ["-r", "lost", "--until-success", "--ttl", SHORT_TTL];
    let (child, _dir) = start_job(&server, &flags, "exec sleep 600");
    force(&server, "lost", "now");
    assert_exit(&finish(child), 76);
    assert_eq!(job_at(&server, "lost")["state"], "failed");
}

#[test]
fn exec_ends_with_its_job_and_a_second_run_is_a_conflict() {
    let server = server();
    // Longer than any TTL that the node allows.
    let flags = "-r r --hold-at-least 6d --alert-after 7d";
    assert_exit(&run_script(&server, &format!("{flags} --client-id first"), "exit 3"), 3);
    assert_eq!(server.client().lock("r")["state"], "free");
    let job = job_at(&server, "r");
    assert_eq!(job["alert_after_ms"], 7 * 86_400_000);
    assert_eq!(job["runs"][0]["at_least_ms"], 6 * 86_400_000);
    assert!(job["runs"][0]["due_at"].is_string(), "{job}");

    let refused = run_script(&server, flags, "true");
    assert_exit(&refused, 75);
    let said = text(&refused.stderr);
    let began = job["runs"][0]["granted_at"].as_str().expect("a time");
    assert!(said.contains(&format!("first began it at {began}")), "{said}");
    assert!(said.contains("that run failed with exit code 3"), "{said}");
    let quiet = run_script(&server, &format!("{flags} -E 0"), "exit 4");
    assert_eq!((quiet.status.code(), &*text(&quiet.stderr)), (Some(0), ""));

    for code in [0, 75] {
        assert_exit(&run_script(&server, &format!("{flags} --until-success"), "true"), code);
    }
}

#[test]
fn the_period_is_the_local_date_and_reaches_only_the_steps_of_its_own_job() {
    let server = server();
    let script = "echo $LEASEHOLD_PERIOD; $L exec -r step -- printenv LEASEHOLD_PERIOD; \
                  $L exec -r other --until-success -- printenv LEASEHOLD_PERIOD || true";
    let in_zone = |zone: &str| {
        let mut command = exec(&server, &["-r", "r", "--once-per", "day"], script);
        command.env("L", leasehold_bin()).env("TZ", zone);
        run(command)
    };
    // These zones are 26 hours apart, so they never have the same date.
    for zone in ["Etc/GMT+12", "Pacific/Kiritimati"] {
        let output = in_zone(zone);
        assert_exit(&output, 0);
        let period = job_at(&server, "r")["runs"][0]["period"].clone();
        let period = period.as_str().expect("a period");
        assert_eq!(text(&output.stdout), format!("{period}\n{period}\n"));
    }
    let mistyped = in_zone("Europe/Berln");
    assert_exit(&mistyped, 64);
    assert!(text(&mistyped.stderr).contains("TZ"), "{mistyped:?}");
}

#[test]
fn a_command_that_never_started_is_no_run() {
    let server = server();
    let flags = "-r a -r b --hold-at-least 1h";
    for (program, code) in [("/no/such/program", 127), ("/etc/passwd", 126)] {
        assert_exit(&leasehold(&server, &format!("exec {flags} -- {program}")), code);
        assert_eq!(record(&server, "a"), json!(["passed_on", null, null]));
        assert_eq!(record(&server, "b"), json!(["released", "failed", code]));
    }
    let token = server.client().acquire(&ask("b", "other", 60_000)).token();
    assert_exit(&run_script(&server, &format!("{flags} -E 9"), "true"), 9);
    server.client().let_go("b", token);

    assert_exit(&run_script(&server, flags, "true"), 0);
    assert_eq!(job_at(&server, "a")["runs"].as_array().map(Vec::len), Some(1));
    assert_eq!(job_at(&server, "b"), Value::Null);
}

#[test]
fn wrong_use_names_the_flags() {
    let server = server();
    for (flags, words) in [
        ("--hold-at-least 1m --wait 60s", "--hold-at-least cannot be combined with --wait"),
        ("--once-per day --mode shared", "--once-per cannot be combined with --mode shared"),
        ("--until-success --permits 2", "--until-success cannot be combined with --permits"),
        ("--alert-after 1h --wait 1s", "--alert-after cannot be combined with --wait"),
        ("--alert-after 0s", "from 1ms to 400d"),
        ("--hold-at-least 401d", "from 0ms to 400d"),
        ("--once-per year", "hour, day, week, month"),
    ] {
        let output = run_script(&server, &format!("-r r {flags}"), "true");
        assert_exit(&output, 64);
        assert!(text(&output.stderr).contains(words), "{output:?}");
    }
    assert!(server.client().lock("r")["last_token"].is_null());
}

#[test]
fn below_command_version_9_a_job_fails_with_the_upgrade_step_and_a_plain_lock_works() {
    let server = configured().flag("--command-version-max", 8).start();
    let runtime = Runtime::new().expect("a runtime");
    let unknown = Problem::new(400, Code::InvalidRequest, "unknown field").with_field("job");
    let old = runtime.block_on(Fake::start(move |_| Reply::problem(&unknown))).expect("a port");
    for (url, code) in [(server.url(), 75), (old.url(), 64)] {
        let output = run_script(&server, &format!("-r r -E 0 --once-per day --server {url}"), ":");
        assert_exit(&output, code);
        assert!(text(&output.stderr).contains("shows command version 9"), "{output:?}");
    }
    assert_eq!(old.received().len(), 1);
    assert_exit(&run_script(&server, "-r r", "exit 3"), 3);
    assert_eq!(record(&server, "r"), json!(["released", null, null]));
}

#[test]
fn only_the_release_of_the_jobs_lock_has_the_outcome_in_its_body() {
    let runtime = Runtime::new().expect("a runtime");
    let fake = Fake::start(|received| match received.path() {
        "/v1/acquire-lock" => Reply::grant(received, 1, 600_000),
        _ => Reply::json(200, &json!({"released": true})),
    });
    let fake = runtime.block_on(fake).expect("a port");
    let mut command = clean_command(leasehold_bin());
    command.args("exec -r b -r a --until-success -- false".split(' '));
    command.env("LEASEHOLD_SERVER", fake.url());
    assert_exit(&run(command), 1);

    let report = |resource: &str| {
        let mut received = fake.received().into_iter();
        let release = received.rfind(|it| it.json()["resource"] == resource).expect("a release");
        let (body, header) = (release.json(), |name| release.header(name));
        json!([
            body["outcome"],
            body["exit_code"],
            header("work-outcome"),
            header("work-exit-code")
        ])
    };
    assert_eq!(report("b"), json!(["failed", 1, null, null]));
    assert_eq!(report("a"), json!([null, null, "failed", "1"]));
}

#[test]
fn release_records_an_outcome_and_refuses_an_exit_code_without_one() {
    let server = server();
    let token = server.client().acquire(&ask("r", "a", 60_000)).token();
    for (flags, code) in [("--exit-code 3", 64), ("--outcome failed --exit-code 3", 0)] {
        assert_exit(&leasehold(&server, &format!("release r {token} {flags}")), code);
    }
    assert_eq!(record(&server, "r"), json!(["released", "failed", 3]));
}

#[test]
fn the_release_of_a_long_ttl_outlasts_a_restart() {
    let mut server = configured().flag("--listen", free_ports(1)[0]).start();
    let (child, dir) = start_job(&server, &["-r", "r", "--ttl", "1h"], "exec sleep 600");
    server.kill9();
    signal(job(&dir), Signal::TERM);
    // Longer than the release of a short TTL is tried.
    std::thread::sleep(Duration::from_secs(6));
    server.restart();
    finish(child);
    assert_eq!(record(&server, "r"), json!(["released", "failed", 143]));
}
