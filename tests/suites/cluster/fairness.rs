//! Waiters keep their turn when leaders die. A writer that waits behind readers or permits is not
//! overtaken while it is away.

use std::process::{Child, Stdio};

use leasehold_harness::process::{clean_command, finish, text};
use leasehold_harness::{
    Client, Cluster, Response, Roaming, Value, ask, eventually, json, leasehold_bin, with,
};

use crate::{TIMEOUT, nodes};

const HOUR_MS: u64 = 3_600_000;
/// The number of waiters for one exclusive lock.
const IN_LINE: u64 = 8;

#[test]
fn who_stands_in_line_keeps_its_place_when_leaders_die() {
    let mut cluster = nodes().start(3);
    let book = cluster.book();
    let mut holder = Roaming::by(book.clone());
    let asked = with(ask("q", "holder", HOUR_MS), json!({"request_id": "first"}));
    let held = holder.post("/v1/acquire-lock", &asked, TIMEOUT).expect("an answer").token();
    std::thread::scope(|scope| {
        let waiting: Vec<_> = (0..IN_LINE)
            .map(|nth| {
                // The waiters start on different nodes and fail over.
                let mut waiter = Roaming::by(book.clone()).from_node(nth as usize);
                let waits = scope.spawn(move || {
                    let more = json!({"request_id": "once", "wait_ms": 60_000});
                    let body = with(ask("q", &format!("w{nth}"), HOUR_MS), more);
                    let granted = waiter.post("/v1/acquire-lock", &body, TIMEOUT);
                    let token = granted.expect("an answer").token();
                    let body = json!({"resource": "q", "token": token});
                    waiter.post("/v1/release-lock", &body, TIMEOUT).expect("an answer").ok();
                    token
                });
                let mut client = cluster.client(cluster.leader());
                eventually("it stands in line", || client.queue_length("q") == nth + 1);
                waits
            })
            .collect();
        for _ in 0..2 {
            let leader = cluster.leader();
            cluster.kill9(leader);
            cluster.leader();
            cluster.restart(leader);
        }
        let mut client = cluster.client(cluster.leader());
        assert_eq!(client.queue_length("q"), IN_LINE);
        let body = json!({"resource": "q", "token": held});
        holder.post("/v1/release-lock", &body, TIMEOUT).expect("an answer").ok();
        let tokens: Vec<u64> =
            waiting.into_iter().map(|waits| waits.join().expect("it is granted")).collect();
        assert!(tokens.is_sorted_by(|before, after| before < after), "{tokens:?}");
    });
}

#[test]
fn a_writer_keeps_its_turn_through_two_failovers() {
    // The full tier names the last release, whose client must gain from the rule too.
    let exec = std::env::var("LEASEHOLD_RELEASED_BIN").unwrap_or_else(|_| leasehold_bin().into());
    let mut cluster = nodes().start(3);
    let readers = Readers::hold(&cluster, "report", &["--mode", "shared"], json!({}));
    let pool = Readers::hold(&cluster, "pool", &["--permits", "3"], json!({"permits": 3}));
    let mut jobs = Vec::new();
    for it in [&readers, &pool] {
        jobs.push(wait_in_line(&cluster, &exec, it.resource, "writer", &[]));
        jobs.push(wait_in_line(&cluster, &exec, it.resource, "later", it.flags));
    }

    cluster.hand_over(None);
    for it in [&readers, &pool] {
        it.assert_nobody_joins(&cluster, "after-transfer");
    }
    for it in [&readers, &pool] {
        it.wait_until_both_are_back(&cluster);
    }
    let _connection = wait_for_the_last_time(&cluster, "witness");
    cluster.kill9(cluster.leader());
    for it in [&readers, &pool] {
        it.assert_nobody_joins(&cluster, "after-kill");
    }
    // A new leader serves before it has detached the old tickets, and it detaches them in order.
    // A writer that only seems to be back would be skipped by the free lock.
    eventually("the newest ticket is detached", || {
        cluster.client(cluster.leader()).lock("witness")["queue"][0]["attached"] == false
    });
    for it in [&readers, &pool] {
        it.wait_until_both_are_back(&cluster);
        it.release(&cluster);
    }

    let tokens: Vec<u64> = jobs.into_iter().map(token_of).collect();
    assert!(tokens[0] < tokens[1], "a reader has passed the writer: {tokens:?}");
    assert!(tokens[2] < tokens[3], "a permit has passed the writer: {tokens:?}");
}

/// A lock with one shared holder.
struct Readers {
    resource: &'static str,
    /// What makes `exec` another such holder.
    flags: &'static [&'static str],
    terms: Value,
    token: u64,
}

impl Readers {
    fn hold(
        cluster: &Cluster,
        resource: &'static str,
        flags: &'static [&'static str],
        terms: Value,
    ) -> Self {
        let terms = with(terms, json!({"mode": "shared"}));
        let token = try_to_join(cluster, resource, "first", &terms).token();
        Self { resource, flags, terms, token }
    }

    /// Asks as soon as a leader answers, when the waiters may not be back yet.
    fn assert_nobody_joins(&self, cluster: &Cluster, client_id: &str) {
        try_to_join(cluster, self.resource, client_id, &self.terms).problem(409, "held");
    }

    fn wait_until_both_are_back(&self, cluster: &Cluster) {
        eventually("both waiters are back", || {
            let lock = cluster.client(cluster.leader()).lock(self.resource);
            let is_back = |place: usize| lock["queue"][place]["attached"] == true;
            let somebody_has_joined = lock["holders"].get(1).is_some();
            somebody_has_joined || (is_back(0) && is_back(1))
        });
        assert_eq!(cluster.client(cluster.leader()).holders(self.resource), [self.token]);
    }

    fn release(&self, cluster: &Cluster) {
        let body = json!({"resource": self.resource, "token": self.token});
        let answer = Roaming::by(cluster.book()).post("/v1/release-lock", &body, TIMEOUT);
        answer.expect("a node answers").ok();
    }
}

fn try_to_join(cluster: &Cluster, resource: &str, client_id: &str, terms: &Value) -> Response {
    let request = with(ask(resource, client_id, HOUR_MS), terms.clone());
    let request = with(request, json!({"request_id": resource}));
    let answer = Roaming::by(cluster.book()).post("/v1/acquire-lock", &request, TIMEOUT);
    answer.expect("a node answers")
}

/// Queues a waiter that does not repeat its request after a failover.
fn wait_for_the_last_time(cluster: &Cluster, resource: &str) -> Client {
    let mut client = cluster.client(cluster.leader());
    client.acquire(&ask(resource, "holder", HOUR_MS)).token();
    let terms = json!({"request_id": resource, "wait_ms": 60_000});
    client.begin_acquire(&with(ask(resource, "waiter", HOUR_MS), terms));
    eventually("it waits", || cluster.client(cluster.leader()).queue_length(resource) == 1);
    client
}

/// Starts a job that prints its token, and returns when it is in the queue.
fn wait_in_line(
    cluster: &Cluster,
    exec: &str,
    resource: &str,
    name: &str,
    flags: &[&str],
) -> Child {
    let queue_length = || cluster.client(cluster.leader()).queue_length(resource);
    let ahead = queue_length();
    let urls: Vec<_> = cluster.addresses().iter().map(|addr| format!("http://{addr}")).collect();
    let job = clean_command(exec)
        .env("LEASEHOLD_SERVER", urls.join(","))
        .args(["exec", "--resource", resource, "--client-id", name, "--ttl", "1m", "--wait", "5m"])
        .args(flags)
        .args(["--", "printenv", "FENCING_TOKEN"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary is there");
    eventually("it waits", || queue_length() > ahead);
    job
}

fn token_of(job: Child) -> u64 {
    let output = finish(job);
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout).trim().parse().expect("a token")
}
