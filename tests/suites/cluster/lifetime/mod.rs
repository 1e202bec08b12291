//! The lifetime of unrenewed leases across leader changes: at least the TTL, and at most the TTL
//! plus an election after the last change. Every node reports correct bounds throughout.

mod judge;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use leasehold_harness::{
    Client, Cluster, Random, Response, Roaming, Stop, Value, ask, by_tier, json, rounds, with,
    within,
};

use crate::{TIMEOUT, nodes};
use judge::{Ends, Leaderships, Lifetime, Sample, TTL, breaches};

/// The sampling interval.
const PACE: Duration = Duration::from_millis(50);
/// Some leases are shortened to this TTL.
const SHORTER: Duration = Duration::from_secs(3);
/// The longest time between leader changes, except in the long rounds.
const REIGN_MS: u64 = 4_000;

/// Shared between observers and waiters.
#[derive(Default)]
struct Scene {
    /// The running nodes. A restart changes the address.
    addresses: Mutex<BTreeMap<u64, SocketAddr>>,
    /// By lease.
    lives: Mutex<BTreeMap<String, Lifetime>>,
    leaders: Mutex<Leaderships>,
    stop: Stop,
}

#[test]
fn an_unrenewed_lease_lives_its_ttl_and_ends_soon_after_it_under_any_leader() {
    let mut cluster = nodes().start(3);
    let count = rounds("LEASEHOLD_LIFETIME_ROUNDS", 3, 5);
    let scene = &Scene::default();
    cluster.up().into_iter().for_each(|id| scene.set_address(id, cluster.node(id).addr()));
    let mut random = Random::new(Random::seed_from_environment());
    std::thread::scope(|scope| {
        let ending = scene.stop.on_drop();
        cluster.up().into_iter().for_each(|id| drop(scope.spawn(move || scene.observe(id))));
        let open = |resource: String, shorter: bool| {
            let lease = scene.open(&resource, shorter);
            scope.spawn(move || scene.succeed(&resource, &lease));
        };
        for round in 0..count {
            open(format!("life/{round}"), false);
            open(format!("short/{round}"), true);
            // Every fifth leader stays long enough to expire leases.
            let long = if round % 5 == 4 { TTL } else { Duration::ZERO };
            std::thread::sleep(long + Duration::from_millis(random.below(REIGN_MS)));
            if round % 2 == 0 {
                depose(&mut cluster, scene);
            } else {
                cluster.hand_over(None);
            }
        }
        // End with a transfer: the delay of an election could hide a deadline that is too early.
        open(format!("life/{count}"), false);
        open(format!("short/{count}"), true);
        cluster.hand_over(None);
        within(TIMEOUT, "every lease ends", || scene.all_ended().then_some(()));
        drop(ending);
    });
    scene.assert_right(count);
}

/// Kills and restarts the leader.
fn depose(cluster: &mut Cluster, scene: &Scene) {
    let leader = cluster.leader();
    scene.addresses.lock().expect("not poisoned").remove(&leader);
    cluster.kill9(leader);
    cluster.restart(leader);
    scene.set_address(leader, cluster.node(leader).addr());
}

impl Scene {
    fn set_address(&self, node: u64, addr: SocketAddr) {
        self.addresses.lock().expect("not poisoned").insert(node, addr);
    }

    /// Retries an idempotent request until it completes or the test ends.
    fn post(&self, path: &str, body: &Value) -> Option<Response> {
        while !self.stop.is_set() {
            let addresses = self.addresses.lock().expect("not poisoned").clone();
            let mut roaming = Roaming::new(addresses.into_values().collect::<Vec<_>>());
            // Give up soon and reread the addresses, which restarts change.
            let answer = roaming.post(path, body, Duration::from_secs(1));
            if let Some(answer) = answer {
                return Some(answer);
            }
        }
        None
    }

    /// Acquires a lock, optionally shortens its TTL, and returns the lease id.
    fn open(&self, resource: &str, shorter: bool) -> String {
        let body =
            with(ask(resource, "first", TTL.as_millis() as u64), json!({"request_id": resource}));
        let answer = self.post("/v1/acquire-lock", &body).expect("a grant");
        let (lease, token) = (answer.ok()["lease_id"].clone(), answer.token());
        let lease = lease.as_str().expect("a grant has a lease").to_owned();
        let mut life = Lifetime::new(answer.sent, answer.received);
        if shorter {
            let ttl_ms = SHORTER.as_millis() as u64;
            let body = json!({"resource": resource, "token": token, "ttl_ms": ttl_ms});
            let renewed = self.post("/v1/renew-lock", &body).expect("it is held");
            renewed.ok();
            life.shortened(renewed.sent, renewed.received, SHORTER);
        }
        self.lives.lock().expect("not poisoned").insert(lease.clone(), life);
        lease
    }

    /// Waits for the lock and records when the grant arrives.
    fn succeed(&self, resource: &str, lease: &str) {
        let more = json!({"request_id": resource, "wait_ms": 60_000});
        let body = with(ask(resource, "next", 60_000), more);
        while let Some(answer) = self.post("/v1/acquire-lock", &body) {
            if answer.status == 409 {
                answer.problem(409, "wait_timeout");
                continue;
            }
            answer.token();
            self.of(lease, |life| life.succeeded = Some(answer.received));
            return;
        }
    }

    /// Samples all leases through one node until the test ends.
    fn observe(&self, node: u64) {
        let mut client = None;
        while !self.stop.is_set() {
            let at = self.addresses.lock().expect("not poisoned").get(&node).copied();
            let looked = at.map(|at| self.look_around(node, at, &mut client));
            if looked.is_none_or(|looked| looked.is_err()) {
                client = None;
            }
            std::thread::sleep(PACE);
        }
    }

    fn look_around(
        &self,
        node: u64,
        at: SocketAddr,
        client: &mut Option<Client>,
    ) -> io::Result<()> {
        let client = match client {
            Some(client) => client,
            none => none.insert(Client::try_new(at)?),
        };
        self.see_who_leads(node, at, &get(client, "/metrics")?);
        for lease in self.living(node) {
            let answer = get(client, &format!("/v1/leases/{lease}"))?;
            let ends = match answer.status {
                200 => Some(ends(&answer.json())),
                404 | 410 => None,
                503 => continue,
                _ => panic!("node {node}: {answer}"),
            };
            self.note(&lease, sample(node, &answer, ends));
        }
        // The node's local view. It may lag, so a missing lease proves nothing.
        let answer = get(client, "/v1/leases?client_id=first&consistency=stale")?;
        for item in answer.ok()["items"].as_array().into_iter().flatten() {
            let lease = item["lease_id"].as_str().expect("a lease has an id");
            self.note(lease, Sample { stale: true, ..sample(node, &answer, Some(ends(item))) });
        }
        Ok(())
    }

    /// The leases that this node has not reported as ended.
    fn living(&self, node: u64) -> Vec<String> {
        let lives = self.lives.lock().expect("not poisoned");
        let ended =
            |life: &Lifetime| life.samples.iter().any(|l| l.node == node && l.ends.is_none());
        lives.iter().filter(|(_, life)| !ended(life)).map(|(lease, _)| lease.clone()).collect()
    }

    fn note(&self, lease: &str, sample: Sample) {
        self.of(lease, |life| life.samples.push(sample));
    }

    fn see_who_leads(&self, node: u64, at: SocketAddr, answer: &Response) {
        let text = String::from_utf8_lossy(&answer.body);
        let value = |name: &str| -> f64 {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name}"))
        };
        let outages = Duration::from_secs_f64(value("leasehold_outage_seconds_total"));
        let reign = (node, at, value("leasehold_leader_changes_total") as u64);
        let leads = (value("leasehold_leading") > 0.0).then_some(reign);
        let mut leaders = self.leaders.lock().expect("not poisoned");
        leaders.record(node, answer.received, leads, outages);
    }

    fn of(&self, lease: &str, change: impl FnOnce(&mut Lifetime)) {
        self.lives.lock().expect("not poisoned").get_mut(lease).map(change);
    }

    fn all_ended(&self) -> bool {
        let lives = self.lives.lock().expect("not poisoned");
        lives.values().all(|life| life.ended_by().is_some() && life.succeeded.is_some())
    }

    #[allow(clippy::print_stderr)]
    fn assert_right(&self, count: u64) {
        let lives = self.lives.lock().expect("not poisoned");
        let leaders = self.leaders.lock().expect("not poisoned");
        // Only on the quiet machine of the full tier is a late end the fault of the service.
        let grace = by_tier(Duration::from_secs(3_600), Duration::ZERO);
        let found = lives.iter().flat_map(|(lease, life)| breaches(lease, life, &leaders, grace));
        let found: Vec<String> = found.take(20).collect();
        let samples: Vec<&Sample> = lives.values().flat_map(|life| &life.samples).collect();
        let (leases, changes) = (lives.len(), leaders.seen.len());
        eprintln!("{} samples at {leases} leases under {changes} leaders", samples.len());
        assert!(found.is_empty(), "{}", found.join("\n"));
        assert!(changes as u64 > count, "only {changes} leaders were seen");
        for node in 1..=3 {
            // A node that always reported zero would pass the other checks.
            let fresh = |sample: &&&Sample| sample.node == node && !sample.stale;
            let promised =
                samples.iter().filter(fresh).filter_map(|sample| Some(sample.ends?.earliest));
            assert!(promised.max() > Some(TTL / 2), "node {node} promised nothing");
        }
    }
}

fn get(client: &mut Client, path: &str) -> io::Result<Response> {
    client.try_call("GET", path, &[("Leasehold-Timeout-Ms", "2000")], b"")
}

fn sample(node: u64, answer: &Response, ends: Option<Ends>) -> Sample {
    Sample { node, sent: answer.sent, received: answer.received, stale: false, ends }
}

fn ends(status: &Value) -> Ends {
    let ms = |name: &str| {
        let ms = status[name].as_u64().unwrap_or_else(|| panic!("no {name} in {status}"));
        Duration::from_millis(ms)
    };
    Ends { earliest: ms("earliest_end_in_ms"), latest: ms("latest_end_in_ms") }
}
