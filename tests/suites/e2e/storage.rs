//! A filling disk stops acquires. Only the end of the reserve stops the process.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Child;
use std::time::Duration;

use leasehold_harness::process::clean_command;
use leasehold_harness::{
    Client, Disk, Server, ask, by_tier, eventually, json, leasehold_bin, with,
};
use rustix::process::{Pid, Signal, kill_process};

use crate::configured;

const MIB: u64 = 1 << 20;

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn below_the_reserve_nothing_is_granted_and_everything_that_ends_something_goes_on() {
    let disk = Disk::mount(64 * MIB);
    let server = configured().flag("--reserve-bytes", 8 * MIB).inside(disk.path()).start();
    let mut client = server.client();
    let held = client.acquire(&ask("held", "a", 60_000)).token();
    let kept = client.acquire(&ask("kept", "a", 60_000)).token();
    let short = client.acquire(&ask("short", "a", 3_000)).token();
    let lease = client.open_lease("a", 60_000);
    let mut waiter = server.enqueue(&ask("held", "b", 60_000), 1);

    disk.fill(6 * MIB);
    let mut refused = None;
    eventually("acquires are refused", || {
        let answer = client.acquire(&ask("new", "a", 500));
        refused = (answer.status != 200 && answer.status != 409).then_some(answer);
        refused.is_some()
    });
    let problem = refused.expect("an answer").problem(503, "storage_full");
    assert!(problem["retry_after_ms"].is_u64(), "{problem}");
    let opened = client.post("/v1/leases", &json!({"client_id": "a", "ttl_ms": 60_000}));
    opened.problem(503, "storage_full");

    client.renew("held", held).ok();
    client.keep_alive(&lease).ok();
    // A new TTL is a log entry, unlike a plain renewal.
    let longer = json!({"resource": "held", "token": held, "ttl_ms": 70_000});
    client.post("/v1/renew-lock", &longer).ok();
    client.let_go("kept", kept);
    client.let_go("held", held);
    assert_eq!(waiter.finish().ok()["client_id"], "b", "a release hands over");
    eventually("what nobody renews expires", || client.lock("short")["state"] == "free");
    assert_eq!(client.renew("short", short).problem(410, "grant_ended")["how"], "expired");
    client.acquire(&ask("late", "a", 60_000)).problem(503, "storage_full");
    assert_eq!(client.metric("leasehold_storage_full"), 1);
    assert_eq!(client.get("/readyz").status, 200, "it is in use, so nobody may turn away");

    disk.clear();
    eventually("acquires work again", || client.acquire(&ask("late", "a", 60_000)).status == 200);
    client.acquire(&ask("later", "a", 60_000)).token();
}

/// A retry takes no new lock, and the client needs it to learn an unknown outcome.
#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn below_the_reserve_a_repeated_request_still_finds_its_grant() {
    let disk = Disk::mount(64 * MIB);
    let server = configured().flag("--reserve-bytes", 8 * MIB).inside(disk.path()).start();
    let mut client = server.client();
    let named = with(ask("named", "a", 60_000), json!({"request_id": "1"}));
    let token = client.acquire(&named).token();
    disk.fill(6 * MIB);
    eventually("acquires are refused", || client.acquire(&ask("new", "a", 500)).status == 503);
    assert_eq!(client.acquire(&named).token(), token);
    let batch = json!({"operations": [with(named, json!({"op": "acquire"}))]});
    assert_eq!(client.post("/v1/batch", &batch).ok()["results"][0]["grant"]["token"], token);
    client.let_go("named", token);
}

/// The acknowledged grants and releases.
#[derive(Default)]
struct Known {
    held: BTreeMap<String, u64>,
    released: BTreeMap<String, u64>,
}

impl Known {
    /// Sends each kind of write once. An error means that the server has exited.
    fn round(&mut self, client: &mut Client, i: u64) -> std::io::Result<()> {
        let name = format!("more/{i}");
        let answer = client.try_post("/v1/acquire-lock", &ask(&name, "a", 600_000))?;
        match answer.status {
            200 => drop(self.held.insert(name, answer.token())),
            _ => drop(answer.problem_of_any_kind()),
        }
        // Alternating TTLs force a log entry even when acquires are refused.
        let (name, token) = self.held.first_key_value().expect("more than are released");
        let ttl_ms = 600_000 + i % 2;
        let longer = json!({"resource": name, "token": token, "ttl_ms": ttl_ms});
        client.try_post("/v1/renew-lock", &longer)?;
        if i.is_multiple_of(10) && self.held.len() > 100 {
            let (name, token) = self.held.pop_last().expect("a hundred");
            // The grant's state is unknown until the response arrives.
            let body = json!({"resource": name, "token": token});
            let answer = client.try_post("/v1/release-lock", &body)?;
            if answer.status == 200 {
                self.released.insert(name, token);
            }
        }
        Ok(())
    }
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn a_reserve_that_is_used_up_ends_the_process_and_takes_back_nothing_that_was_answered() {
    let disk = Disk::mount(32 * MIB);
    let mut server = configured().flag("--reserve-bytes", MIB / 8).inside(disk.path()).start();
    let mut client = server.client();
    let mut known = Known::default();
    for i in 0..300 {
        let name = format!("first/{i}");
        let token = client.acquire(&ask(&name, "a", 600_000)).token();
        known.held.insert(name, token);
    }

    let flood = disk.flood();
    let mut rounds = 0;
    let gone = loop {
        match known.round(&mut client, rounds) {
            Ok(()) => rounds += 1,
            Err(error) => break error,
        }
        // Each round logs more than 16 bytes, so these are several times the log's free space.
        assert!(rounds < 100_000, "it goes on acknowledging on a full disk");
    };
    let status = server.finish_stop(Duration::from_secs(20));
    assert_eq!(status.code(), Some(74), "{status} after {rounds} rounds and {gone}");

    let waiting = WaitingForSpace::start(server.data_dir());
    drop(flood);
    waiting.says("is ready");
    drop(waiting);
    server.restart();
    let mut client = server.client();
    for (name, token) in &known.held {
        assert_eq!(client.holders(name), [*token], "{name} was granted");
    }
    for (name, token) in &known.released {
        assert_eq!(client.holders(name), [0; 0], "{name} was released");
        assert_eq!(client.release(name, *token).ok()["reason"], "already_released");
    }
    let newest = known.held.values().chain(known.released.values()).max();
    let token = client.acquire(&ask("afterwards", "a", 60_000)).token();
    assert!(Some(&token) > newest, "{token} is not above {newest:?}");
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN, loop devices"]
fn beside_a_writer_that_does_not_stop_a_node_releases_expires_and_restarts() {
    outlast_a_flood(&Disk::mount(64 * MIB));
    if by_tier(false, true) {
        outlast_a_flood(&Disk::format("ext4", 64 * MIB));
        // It has no `fallocate`.
        outlast_a_flood(&Disk::format("ext3", 64 * MIB));
    }
}

fn outlast_a_flood(disk: &Disk) {
    let mut server = configured().flag("--reserve-bytes", 8 * MIB).inside(disk.path()).start();
    let names = || (0..300).map(|i| format!("r/{i}"));
    let held: Vec<_> = names().zip(server.client().acquire_all(names(), "a", 600_000)).collect();
    server.client().acquire(&ask("short", "b", 2_000)).token();
    let flood = disk.flood();
    eventually("it notices", || server.client().metric("leasehold_storage_full") == 1);
    let restarts = [Server::crash_and_restart, Server::stop_and_restart, Server::crash_and_restart];
    for (part, restart) in held.chunks(100).zip(restarts) {
        let mut client = server.client();
        part.iter().for_each(|(name, token)| client.let_go(name, *token));
        // A backup makes the history write.
        assert_eq!(client.get("/v1/backup").status, 200);
        eventually("it expires", || client.holders("short").is_empty());
        client.acquire(&ask("new", "a", 60_000)).problem(503, "storage_full");
        drop(client);
        restart(&mut server);
    }
    assert!(!server.read_log().contains("there is disk space again"));

    drop(flood);
    let mut client = server.client();
    eventually("acquires work again", || client.acquire(&ask("new", "a", 60_000)).status == 200);
    server.crash_and_restart();
    assert_eq!(server.client().list("grants", 100, "&client_id=a").len(), held.len() + 1);
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn a_disk_of_twice_the_reserve_is_enough_and_too_large_a_reserve_is_fitted_to_it() {
    let disk = Disk::mount(32 * MIB);
    let mut server = configured().flag("--reserve-bytes", 16 * MIB).inside(disk.path()).start();
    let token = server.client().acquire(&ask("r", "a", 600_000)).token();
    server.set_flag("--reserve-bytes", 64 * MIB);
    server.crash_and_restart();
    server.client().acquire(&ask("new", "a", 60_000)).token();
    server.client().let_go("r", token);
    assert!(disk.free() > 20 * MIB);
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn sigterm_stops_a_node_that_waits_for_space() {
    let disk = Disk::mount(MIB);
    disk.fill(0);
    let mut waiting = WaitingForSpace::start(disk.path());
    kill_process(Pid::from_child(&waiting.child), Signal::TERM).expect("it runs");
    eventually("it exits with 0", || {
        waiting.child.try_wait().expect("a child").is_some_and(|status| status.success())
    });
}

/// A node on a full disk. Its log is on another one.
struct WaitingForSpace {
    child: Child,
    log: tempfile::NamedTempFile,
}

impl WaitingForSpace {
    fn start(dir: &Path) -> Self {
        let log = tempfile::NamedTempFile::new().expect("a file");
        let output = || log.as_file().try_clone().expect("a descriptor");
        let mut command = clean_command(leasehold_bin());
        command.args(["serve", "--listen", "127.0.0.1:0", "--data-dir"]).arg(dir);
        let child = command.stdout(output()).stderr(output()).spawn().expect("it starts");
        let waiting = Self { child, log };
        waiting.says("the disk is full");
        waiting
    }

    fn says(&self, text: &str) {
        eventually(text, || std::fs::read_to_string(&self.log).is_ok_and(|log| log.contains(text)));
    }
}

impl Drop for WaitingForSpace {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
