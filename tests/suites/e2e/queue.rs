//! Queue order, lost wake-ups, and ghosts (waiters that have disconnected).

use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_harness::{Client, History, Random, Server, ask, by_tier, eventually, json, with};

use crate::{HOUR_MS, configured, server};

#[test]
fn many_waiters_are_served_in_the_order_of_their_arrival_one_at_a_time() {
    let count: u64 = by_tier(300, 2_000);
    let server = configured().flag("--queue-max", 4096).start();
    let mut holder = server.client();
    let mut token = holder.acquire(&ask("r", "holder", 60_000)).token();
    let mut waiters: Vec<Client> =
        (0..count).map(|i| server.enqueue(&ask("r", &format!("w{i}"), 60_000), i + 1)).collect();

    for i in 0..waiters.len() {
        holder.let_go("r", token);
        let grant = waiters[i].finish();
        assert_eq!(grant.ok()["client_id"], format!("w{i}"));
        assert!(grant.token() > token, "tokens rise in the order of the line");
        token = grant.token();
        let left = count - i as u64 - 1;
        // Checking every waiter is expensive, so do it rarely.
        let looked_at = if i % 100 == 0 { waiters.len() } else { 4 };
        let mut behind = waiters[i + 1..].iter_mut().take(looked_at);
        let woken = behind.any(|waiter| waiter.has_answer());
        assert!(!woken, "release {i} woke more than one waiter");
        if i % 100 == 0 {
            assert_eq!(holder.queue_length("r"), left);
        }
    }
    holder.let_go("r", token);
    assert_eq!(holder.lock("r")["state"], "free");
}

fn ghosts(server: &Server, holder: &mut Client) -> (Vec<Client>, Client) {
    let ghosts = (0..100)
        .map(|i| {
            let mut ghost = server.client();
            let more = json!({"wait_ms": 60_000, "request_id": "1"});
            // One whose grant is sent before its hang-up is seen keeps the lock for this TTL.
            ghost.begin_acquire(&with(ask("r", &format!("g{i}"), 40_000), more));
            ghost
        })
        .collect();
    eventually("the ghosts are in line", || holder.queue_length("r") == 100);
    let live = server.enqueue(&ask("r", "live", 60_000), 101);
    (ghosts, live)
}

#[test]
fn a_hundred_ghosts_whose_hang_up_was_seen_delay_a_live_waiter_by_nothing() {
    let server = configured().flag("--claim-window-ms", HOUR_MS).start();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "holder", 60_000)).token();
    let (ghosts, mut live) = ghosts(&server, &mut holder);
    drop(ghosts);
    eventually("only the live one is attached", || {
        let lock = holder.lock("r");
        let queue = lock["queue"].as_array().expect("a queue");
        queue.iter().filter(|ticket| ticket["attached"] == true).count() == 1
    });
    holder.let_go("r", token);
    assert_eq!(live.finish().ok()["client_id"], "live");
    assert_eq!(holder.queue_length("r"), 100, "the ghosts keep their places");
}

#[test]
fn a_hundred_ghosts_that_vanish_with_the_release_delay_a_live_waiter_by_one_window_at_most() {
    let server = server();
    let mut holder = server.client();
    let token = holder.acquire(&ask("r", "holder", 60_000)).token();
    let (ghosts, mut live) = ghosts(&server, &mut holder);
    drop(ghosts);
    holder.let_go("r", token);
    // One window is 2 s. A hundred would outlast the wait of a minute.
    assert_eq!(live.finish().ok()["client_id"], "live");
}

/// Handovers race with arrivals, short waits and disconnects. The lock is held only briefly, so a
/// long wait that times out is a lost wake-up.
#[test]
fn many_random_rounds_lose_no_wake_up() {
    let count: u64 = by_tier(2_000, 10_000);
    let seed = Random::seed_from_environment();
    let server = server();
    let history = History::default();
    let rounds = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for worker in 0..8 {
            let (server, history, rounds) = (&server, &history, &rounds);
            let random = Random::new(seed + worker);
            scope.spawn(move || {
                let mut contender = Contender { server, client: server.client(), random, worker };
                while rounds.fetch_add(1, Ordering::Relaxed) < count {
                    contender.round(history);
                }
            });
        }
    });
    history.assert_no_breach();
    assert!(history.grants() as u64 > count / 2, "only {} grants", history.grants());
    let mut watcher = server.client();
    for resource in ["hot/0", "hot/1"] {
        eventually("nothing is left behind", || watcher.lock(resource)["state"] == "free");
        assert_eq!(watcher.queue_length(resource), 0);
    }
}

struct Contender<'a> {
    server: &'a Server,
    client: Client,
    random: Random,
    worker: u64,
}

impl Contender<'_> {
    fn round(&mut self, history: &History) {
        let resource = format!("hot/{}", self.random.below(2));
        let who = format!("w{}", self.worker);
        // A short lease bounds what one vanished client can cost.
        let ask = ask(&resource, &who, 500);
        if self.random.below(1_000) < 5 {
            self.client.begin_acquire(&with(ask, json!({"wait_ms": 20_000})));
            self.client = self.server.client();
            return;
        }
        let hasty = self.random.chance(10);
        let wait = if hasty { self.random.below(5) } else { 60_000 };
        let answer = self.client.acquire(&with(ask, json!({"wait_ms": wait})));
        if hasty && answer.status == 409 {
            return;
        }
        let token = history.granted(&who, &answer);
        history.releasing(&resource, token);
        let release = self.client.release(&resource, token);
        match release.status {
            200 => history.released(&resource, token),
            // A starved thread may lose its lease.
            _ => drop(release.problem(410, "grant_ended")),
        }
    }
}
