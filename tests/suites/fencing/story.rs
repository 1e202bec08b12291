//! The paused worker, end to end: the example scripts against real stores.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use leasehold_harness::nginx::Nginx;
use leasehold_harness::postgres::Postgres;
use leasehold_harness::process::{children, clean_command, client_of, text};
use leasehold_harness::redis::Redis;
use leasehold_harness::{Server, eventually, leasehold_bin, repository, within};

use crate::proxy::process::Proxy;

const TIMEOUT: Duration = Duration::from_secs(60);

fn example(name: &str) -> PathBuf {
    repository().join("plugins/fences/examples").join(name)
}

/// One store, and the script that pays into it.
struct Store<'a> {
    script: &'a str,
    /// Tells the script where the store is.
    environment: &'a [(&'a str, String)],
}

impl Store<'_> {
    /// `leasehold exec` with the script.
    fn pay(&self, server: &Server, payment: &str, flags: &[&str], arguments: &[&str]) -> Child {
        let mut command = client_of(leasehold_bin(), server);
        command.args(["exec", "--resource", "account/42", "--ttl", "2s"]).args(flags);
        command.arg("--").arg(example(self.script)).args(arguments);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.env("PAYMENT_ID", payment);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("the binary is there")
    }

    /// A reads and is frozen. B gets the lock and pays. A wakes up and writes. B's payment is run
    /// again, and adds nothing. Returns the output of B and of A.
    fn tell(&self, server: &Server) -> (String, String) {
        let mut a = self.pay(server, "a", &[], &["100", "1"]);
        eventually("a has read, and thinks", || thinks(a.id()));
        let mut freeze = clean_command(example("freeze.sh"));
        let mut freeze = freeze.arg(a.id().to_string()).stdin(Stdio::piped()).spawn();
        let freeze = freeze.as_mut().expect("the script can be run");

        let b = ended(self.pay(server, "b", &["--wait", "60s"], &["10"]));
        let said = text(&b.stderr);
        assert!(b.status.success(), "{said}");

        // The end of its input lets A go on.
        drop(freeze.stdin.take());
        let a_ended = within(TIMEOUT, "a ends", || a.try_wait().expect("the process is ours"));
        freeze.wait().expect("the process is ours");
        assert_eq!(a_ended.code(), Some(76), "the lock was lost");
        let a = a.wait_with_output().expect("the process is ours");

        let again = ended(self.pay(server, "b", &["--wait", "60s"], &["10"]));
        assert!(text(&again.stdout).ends_with(": b is already paid\n"), "{again:?}");
        (text(&b.stdout), text(&a.stderr))
    }
}

/// Whether the job of this `exec` is at its `sleep`.
fn thinks(exec: u32) -> bool {
    let jobs = children(exec).into_iter().flat_map(children);
    let mut steps = jobs.flat_map(children);
    steps.any(|step| {
        fs::read_to_string(format!("/proc/{step}/comm")).is_ok_and(|name| name.trim() == "sleep")
    })
}

fn ended(mut child: Child) -> Output {
    within(TIMEOUT, "it ends", || child.try_wait().expect("the process is ours"));
    child.wait_with_output().expect("the process is ours")
}

#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {}", text(&output.stderr));
    text(&output.stdout).trim().to_owned()
}

/// A's refusal names B's token, and only B's payment is stored.
fn check((b, a): (String, String), balance: &str) {
    let token = b.split([' ', ':']).nth(1).expect("B says its token");
    assert_eq!(b, format!("token {token}: 0 + 10 = 10\n"));
    let stale = a.split_once("\"code\":\"stale_token\"").expect("the store refuses A").1;
    assert!(stale.contains(&format!("\"highest_token\":{token}")), "{a}");
    assert_eq!(balance, "10", "100 was not written over it");
}

#[test]
#[ignore = "needs PostgreSQL, pgrep"]
fn postgres_refuses_the_worker_that_was_paused() {
    let server = Server::builder(leasehold_bin()).start();
    let postgres = Postgres::start();
    let environment = [
        ("PGHOST", "127.0.0.1".to_owned()),
        ("PGPORT", postgres.port().to_string()),
        ("PGUSER", "postgres".to_owned()),
    ];
    let sql = |sql: &str| {
        let mut psql = clean_command("psql");
        psql.envs(environment.iter().map(|(name, value)| (name, value)));
        run(psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-c", sql]))
    };
    run(clean_command(leasehold_bin()).args(["fence", "install", "--postgres", &postgres.url()]));
    sql("CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL)");
    sql("CREATE TABLE payment (id text PRIMARY KEY)");
    sql("INSERT INTO account VALUES (42, 0)");
    let story = Store { script: "pay-postgres.sh", environment: &environment }.tell(&server);
    check(story, &sql("SELECT balance FROM account WHERE id = 42"));
}

#[test]
#[ignore = "needs Redis, pgrep"]
fn redis_refuses_the_worker_that_was_paused() {
    let server = Server::builder(leasehold_bin()).start();
    let redis = Redis::start();
    let port = redis.addr().port().to_string();
    run(clean_command(leasehold_bin()).args(["fence", "install", "--redis", &redis.url()]));
    let environment = [("REDIS", format!("-p {port}"))];
    let story = Store { script: "pay-redis.sh", environment: &environment }.tell(&server);
    let balance = ["-p", &port, "HGET", "account:{account/42}", "balance"];
    check(story, &run(clean_command("redis-cli").args(balance)));
}

#[test]
#[ignore = "needs nginx, curl, pgrep"]
fn a_proxy_refuses_the_worker_that_was_paused() {
    let server = Server::builder(leasehold_bin()).start();
    let nginx = Nginx::start();
    fs::create_dir_all(nginx.file("account")).expect("a directory can be made");
    fs::write(nginx.file("account/42"), "0").expect("a file can be written");
    let proxy = Proxy::builder(&server, &nginx.url()).start();
    let environment = [("STORE", format!("http://{}", proxy.addr()))];
    let story = Store { script: "pay-http.sh", environment: &environment }.tell(&server);
    let stored = text(&nginx.stored("account/42").expect("it is there"));
    check(story, stored.lines().next().expect("the balance"));
}
