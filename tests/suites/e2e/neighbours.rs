//! A quiet team's history, and the previous grant of its daily job, beside a busy team.

use leasehold_harness::{Client, Server, ask, eventually, json};

use crate::cli::{expect_ok, leasehold};
use crate::configured;
use crate::retention::end_grants;

const MIB: u64 = 1 << 20;
const DAILY: &str = "now - previous.ended >= duration('24h')";

fn bind(server: &Server, name: &str, pattern: &str, rule: &str) {
    let binding = ["--pattern", pattern, "--rule", rule, "--mode", "enforce"];
    let output = leasehold(server, &[&["policy", "bind", name], &binding[..]].concat());
    assert!(output.status.success(), "{output:?}");
}

fn run(client: &mut Client, lock: &str) -> u64 {
    let token = client.acquire(&ask(lock, "job", 60_000)).token();
    // Makes the grant last, so that there is an instant at which it was valid.
    client
        .acquire(&json!({"resource": lock, "client_id": "rival", "ttl_ms": 60_000, "wait_ms": 5}));
    client.let_go(lock, token);
    token
}

/// The tokens of a night's jobs, which a flood follows.
struct Night {
    of_configured: u64,
    of_other: u64,
}

impl Night {
    fn play(server: &Server) -> Self {
        expect_ok(server, &["domains", "set", "quiet"]);
        bind(server, "daily", "reports/**", DAILY);
        let mut client = server.client();
        run(&mut client, "reports/daily");
        let of_configured = run(&mut client, "quiet/job");
        let of_other = run(&mut client, "other/job");
        end_grants(&mut client, 1);
        Self { of_configured, of_other }
    }

    #[track_caller]
    fn check_morning(&self, server: &Server) {
        let mut client = server.client();
        let other = format!("/v1/grants?token={}", self.of_other);
        eventually("the history is trimmed", || client.get(&other).status == 404);
        let forgotten = client.get(&other).problem(404, "not_found");
        assert!(forgotten["detail"].to_string().contains("domains set"), "{forgotten}");

        let grant = client.get("/v1/grants?resource=quiet/job").ok()["items"][0].take();
        assert_eq!(grant["token"], self.of_configured);
        let at = grant["granted_at"].as_str().expect("a time");
        let holders = client.get(&format!("/v1/grants?resource=quiet/job&at={at}")).ok();
        assert_eq!(holders["items"][0]["token"], self.of_configured);
        client.get(&format!("/v1/grants?resource=other/job&at={at}")).problem(404, "not_found");

        let again = ask("reports/daily", "job", 60_000);
        eventually("the job is denied", || client.acquire(&again).status == 403);
        assert_eq!(client.list("grants", 10, "&resource=reports/daily").len(), 1);
        assert_eq!(client.concern("previous_dropped"), None);
    }
}

#[test]
fn the_count_spares_a_configured_domain_and_a_daily_job() {
    let mut server = configured().flag("--history-max", 100).start();
    let night = Night::play(&server);
    night.check_morning(&server);
    server.crash_and_restart();
    night.check_morning(&server);
}

#[test]
fn a_budget_spares_them_from_the_start_that_lowers_it() {
    let mut server = configured().start();
    let night = Night::play(&server);
    server.set_flag("--history-max-bytes", MIB);
    server.stop_and_restart();
    night.check_morning(&server);
    end_grants(&mut server.client(), 1);
    server.stop_and_restart();
    night.check_morning(&server);
}

#[test]
fn a_binding_with_too_many_locks_is_named() {
    let server = configured().flag("--history-max", 8).start();
    bind(&server, "by-name", "reports/**", "resource != 'previous'");
    bind(&server, "daily", "reports/**", DAILY);
    let mut client = server.client();
    for nth in 0..20 {
        run(&mut client, &format!("reports/{nth}"));
    }
    eventually("it says so", || client.concern("previous_dropped").is_some());
    let concern = client.concern("previous_dropped").expect("it lasts");
    assert_eq!(concern["about"]["binding"], "daily", "{concern}");
}
