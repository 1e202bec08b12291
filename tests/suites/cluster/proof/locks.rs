//! The two lock services of the proof.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use leasehold_harness::process::clean_command;
use leasehold_harness::redis::Redis;
use leasehold_harness::{
    About, Cluster, History, Network, Nodes, Roaming, ask, enforced, json, leasehold_bin, with,
    within,
};
use tempfile::TempDir;

use super::TTL_MS;
use crate::TIMEOUT;
use crate::faults::records;

const WAIT: Duration = Duration::from_secs(5);
/// A semaphore within the scope of the tellers. It guards nothing, and only the history judges it.
const POOL: &str = "account/pool";
/// Fewer than the tellers that want one at a time.
const PERMITS: u64 = 3;
/// A teller tries for a permit in one of so many turns, which leaves most of the load to the accounts.
const TURNS_PER_PERMIT: u64 = 8;

pub(super) trait Service {
    type Locker: Locker + Send + 'static;

    fn locker(&self, nth: usize) -> Self::Locker;

    /// Takes the leader away until `progress` returns. Returns whether there is one to lose.
    fn lose_leader(&mut self, _nth: u64, _progress: impl Fn()) -> bool {
        false
    }

    /// Checks the promises of the service itself.
    fn judge(&self) {}
}

/// One client.
pub(super) trait Locker {
    /// Waits a while for the lock, and returns its token.
    fn acquire(&mut self, resource: &str) -> Option<u64>;

    fn release(&mut self, resource: &str, token: u64);
}

/// Three nodes with TLS, a cluster key, credentials, a policy and the default gate.
pub(super) struct Leasehold {
    cluster: Cluster,
    network: Network,
    home: TempDir,
    secret: String,
    history: Arc<History>,
}

impl Leasehold {
    pub(super) fn start() -> Self {
        let network = Network::between(3);
        let home = TempDir::new().expect("a directory");
        for made in [["credential", "admin"], ["cluster-key", "key"], ["certificates", "tls"]] {
            let mut generate = clean_command(leasehold_bin());
            let made = generate.current_dir(home.path()).arg("generate").args(made).output();
            assert!(made.expect("it runs").status.success());
        }
        let cluster = Nodes::of(leasehold_bin())
            .on(&network)
            .with_tls(&home.path().join("tls"))
            .flag("--auth", "required")
            .flag("--admin-credential-file", home.path().join("admin").display())
            .flag("--cluster-key-file", home.path().join("key").display())
            .start(3);
        let mut admin = cluster.client(cluster.leader());
        let wanted = json!({"role": "client", "principal": "teller", "scopes": ["account/"]});
        let made = within(TIMEOUT, "the cluster knows credentials", || {
            Some(admin.post("/v1/credentials", &wanted)).filter(|it| it.status != 503)
        });
        let rule = enforced("ttl-limits", "account/**", json!({"max_ttl_ms": 30_000}));
        within(TIMEOUT, "the policy is bound", || {
            (admin.bind("short", &rule).status == 200).then_some(())
        });
        let secret = made.ok()["secret"].as_str().expect("a secret").to_owned();
        Self { cluster, network, home, secret, history: Arc::default() }
    }
}

impl Service for Leasehold {
    type Locker = Teller;

    fn locker(&self, nth: usize) -> Teller {
        let roaming = Roaming::by(self.cluster.book()).from_node(nth);
        let mut roaming = roaming.secured(&self.secret, &self.home.path().join("tls/ca.pem"));
        roaming.try_for(2 * WAIT);
        Teller {
            roaming,
            who: format!("t{nth}"),
            requests: 0,
            permit: None,
            history: Arc::clone(&self.history),
        }
    }

    fn lose_leader(&mut self, nth: u64, progress: impl Fn()) -> bool {
        let leader = self.cluster.leader();
        if nth % 2 == 1 {
            self.cluster.kill9(leader);
            progress();
            self.cluster.restart(leader);
        } else {
            self.network.isolate(leader);
            self.cluster.leader_among(&self.cluster.others(leader));
            progress();
            self.network.heal();
        }
        true
    }

    fn judge(&self) {
        let records = within(TIMEOUT, "every grant has ended", || {
            let records = records(&mut self.cluster.client(self.cluster.leader()))?;
            records.iter().all(|record| !record["how"].is_null()).then_some(records)
        });
        assert!(self.history.has_permits(), "no teller got a permit");
        self.history.judge_record(&records);
        self.history.assert_no_breach();
    }
}

pub(super) struct Teller {
    roaming: Roaming,
    who: String,
    requests: u64,
    /// The token of the permit that it holds for this turn.
    permit: Option<u64>,
    history: Arc<History>,
}

impl Teller {
    /// It does not wait, so that the pool keeps nobody from the accounts.
    fn try_permit(&mut self) -> Option<u64> {
        let request = format!("permit-{}", self.requests);
        let more =
            json!({"request_id": request, "wait_ms": 0, "mode": "shared", "permits": PERMITS});
        let body = with(ask(POOL, &self.who, TTL_MS), more);
        self.history.asking(&self.who, &request);
        let answer = self.roaming.post("/v1/acquire-lock", &body, TIMEOUT).expect("it serves");
        let token = self.history.answered(&self.who, &request, &answer)?;
        assert_eq!(answer.json()["permits"], PERMITS, "{answer}");
        Some(token)
    }
}

impl Locker for Teller {
    fn acquire(&mut self, resource: &str) -> Option<u64> {
        if let Some(token) = self.permit.take() {
            self.release(POOL, token);
        }
        if self.requests.is_multiple_of(TURNS_PER_PERMIT) {
            self.permit = self.try_permit();
        }
        self.requests += 1;
        let request = self.requests.to_string();
        let more = json!({"request_id": request, "wait_ms": WAIT.as_millis() as u64});
        let body = with(ask(resource, &self.who, TTL_MS), more);
        self.history.asking(&self.who, &request);
        let answer = self.roaming.post("/v1/acquire-lock", &body, TIMEOUT).expect("it serves");
        let token = self.history.answered(&self.who, &request, &answer);
        match token {
            Some(_) => assert_eq!(answer.json()["policies"][0]["name"], "ttl-limits", "{answer}"),
            None => std::thread::sleep(Duration::from_millis(50)),
        }
        token
    }

    fn release(&mut self, resource: &str, token: u64) {
        self.history.releasing(resource, token);
        let body = json!({"resource": resource, "token": token, "client_id": self.who});
        let answer = self.roaming.post("/v1/release-lock", &body, TIMEOUT).expect("it serves");
        match answer.status {
            200 => self.history.released(resource, token),
            410 => self.history.ended(resource, token, &answer),
            _ => {
                self.history.broken(About::grant(token), format!("a release of {token}: {answer}"))
            }
        }
    }
}

/// `SET NX PX` on a Redis that never fails.
pub(super) struct PlainRedis {
    server: Redis,
    /// Numbers the grants, so that the test can tell a stale write. No storage checks the number.
    grants: Arc<AtomicU64>,
}

impl PlainRedis {
    pub(super) fn start() -> Self {
        Self { server: Redis::start(), grants: Arc::default() }
    }
}

impl Service for PlainRedis {
    type Locker = Poller;

    fn locker(&self, nth: usize) -> Poller {
        let client = redis::Client::open(self.server.url()).expect("a URL");
        let connection = client.get_connection().expect("it listens");
        Poller { connection, nth, grants: Arc::clone(&self.grants) }
    }
}

pub(super) struct Poller {
    connection: redis::Connection,
    nth: usize,
    grants: Arc<AtomicU64>,
}

impl Locker for Poller {
    fn acquire(&mut self, resource: &str) -> Option<u64> {
        let mut set = redis::cmd("SET");
        set.arg(resource).arg(self.nth).arg("NX").arg("PX").arg(TTL_MS);
        if set.query::<Option<String>>(&mut self.connection).expect("it answers").is_some() {
            return Some(self.grants.fetch_add(1, Relaxed) + 1);
        }
        // Such a lock has no queue.
        std::thread::sleep(Duration::from_millis(50));
        None
    }

    fn release(&mut self, resource: &str, _: u64) {
        let own = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end";
        let mut eval = redis::cmd("EVAL");
        eval.arg(own).arg(1).arg(resource).arg(self.nth);
        eval.exec(&mut self.connection).expect("it answers");
    }
}
