//! The manual's Python worker takes, renews, loses and fences a lock.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use leasehold_harness::{Server, eventually, json};

use crate::server;

const RESOURCE: &str = "account/42";

/// A running worker. It exits when its standard input is dropped.
struct Worker {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Worker {
    fn start(server: &Server, dir: &Path, ttl_seconds: u64) -> Self {
        let mut child = Command::new("python3")
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/worker.py"))
            .arg(format!("http://{}", server.addr()))
            .arg(dir.join("bank.db"))
            .arg(ttl_seconds.to_string())
            .env("no_proxy", "*")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("python3 is installed");
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        Self { child, stdout }
    }

    /// Returns the line that confirms the payment, or the error with which the worker exited.
    fn pay(&mut self, amount: u64) -> String {
        let stdin = self.child.stdin.as_mut().expect("stdin is piped");
        writeln!(stdin, "{amount}").expect("the worker runs");
        let mut line = String::new();
        if self.stdout.read_line(&mut line).expect("stdout is text") == 0 {
            let stderr = self.child.stderr.as_mut().expect("stderr is piped");
            line = io::read_to_string(stderr).expect("stderr is text");
        }
        line.trim_end().to_owned()
    }

    /// Closes the input and returns the exit code.
    fn finish(mut self) -> Option<i32> {
        self.child.wait().expect("the worker exits").code()
    }
}

#[test]
fn the_worker_renews_while_it_works_and_stops_after_a_stall() {
    let (server, dir) = (server(), tempfile::tempdir().expect("a directory"));
    let ttl = Duration::from_secs(3);
    let mut worker = Worker::start(&server, dir.path(), ttl.as_secs());
    assert_eq!(worker.pay(10), "token 1: balance 10");

    let granted = Instant::now();
    eventually("it has worked for longer than its TTL", || {
        let outlived = granted.elapsed() > ttl;
        assert_eq!(worker.pay(0), "token 1: balance 10");
        outlived
    });
    let mut client = server.client();
    assert_eq!(client.holders(RESOURCE), [1]);

    eventually("the stalled worker's lease expires", || client.holders(RESOURCE).is_empty());
    assert_eq!(worker.pay(1000), "could not renew the lock in time");
    assert_eq!(worker.finish(), Some(1));
}

#[test]
fn the_database_refuses_a_worker_that_was_overtaken_without_noticing() {
    let (server, dir) = (server(), tempfile::tempdir().expect("a directory"));
    let start = || Worker::start(&server, dir.path(), 3600);
    let mut old = start();
    assert_eq!(old.pay(10), "token 1: balance 10");

    let force = json!({"resource": RESOURCE, "token": 1, "reason": "test", "when": "now"});
    server.client().post("/v1/lock/force-release", &force).ok();
    let mut new = start();
    assert_eq!(new.pay(5), "token 2: balance 15");
    assert_eq!(old.pay(1000), "token 1 is stale");
    assert_eq!((old.finish(), new.finish()), (Some(1), Some(0)));

    // The second worker released the lock, and the stale write changed nothing.
    let mut next = start();
    assert_eq!(next.pay(0), "token 3: balance 15");
    assert_eq!(next.finish(), Some(0));
}
