//! The jobs of a night. Each request goes into the log. A job gives up at an answer that it has not
//! planned for, as in an election.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use leasehold_harness::{Client, Cluster, Random, Value, ask, json, with, within};

use super::log::{Action, Call, Log, Outcome, Span, Wait, now_ms};
use super::{STRANGER, last_word};
use crate::TIMEOUT;

/// So many waiters fill a queue.
pub(super) const QUEUE_MAX: u64 = 3;
/// The pause between the attempts of a job. It keeps the nodes nearly idle.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// It outlasts a queue on a busy machine.
const TTL_MS: u64 = 30_000;
/// A probe may be granted without an answer, and must not block its lock for long.
const PROBE_TTL_MS: u64 = 3_000;
/// The journal lists the waits of a second or more.
const LONG_HOLD_MS: u64 = 1_200;
/// More than the journal lists of one job in a minute.
const FLOOD_MIN: u64 = 35;
/// Each of these jobs is denied so often by a binding of its own name.
pub(super) const RULED_JOBS: [(&str, u64); 2] = [("refund", 150), ("payout", 12)];
/// A little above the shortest TTL of a cluster.
const LAPSE_TTL_MS: u64 = 2_000;
/// No night gets that far.
const WRONG_TOKEN: u64 = 1 << 52;
const ACQUIRE: &str = "/v1/acquire-lock";
const RENEW: &str = "/v1/renew-lock";
const RELEASE: &str = "/v1/release-lock";

#[derive(Default)]
pub(super) struct Callers(Mutex<Log>);

/// The jobs of one lock. Each request goes to one of `nodes`, at random.
pub(super) struct Jobs<'a> {
    pub(super) nodes: Vec<u64>,
    pub(super) callers: &'a Callers,
    pub(super) cluster: &'a Cluster,
    pub(super) lock: &'static str,
    pub(super) random: Random,
}

/// A request whose outcome is unknown until its answer is read.
struct Pending {
    connection: Client,
    index: usize,
}

impl Callers {
    pub(super) fn log(&self) -> MutexGuard<'_, Log> {
        self.0.lock().expect("no test thread panicked")
    }
}

impl Jobs<'_> {
    /// Takes the lock and releases it. Returns the acquire.
    pub(super) fn probe(&mut self) -> Option<Call> {
        let body = with(self.request("probe"), json!({"ttl_ms": PROBE_TTL_MS}));
        let call = self.call(ACQUIRE, &body)?;
        if call.outcome == Outcome::Granted {
            self.release(&call);
        }
        Some(call)
    }

    /// Fills the queue and floods it. Then one holder is slow, but never the one before the last.
    pub(super) fn queue(&mut self) -> Option<()> {
        let mut holder = self.hold("first", TTL_MS);
        let began_ms = now_ms();
        let mut waiters = Vec::new();
        for length in 1..=QUEUE_MAX {
            waiters.push(self.enqueue(length)?);
        }
        for _ in 0..FLOOD_MIN + self.random.below(FLOOD_MIN) {
            let body = with(self.request("flood"), json!({"wait_ms": TTL_MS}));
            self.call(ACQUIRE, &body).filter(|it| it.outcome == Outcome::Shed)?;
        }
        let body = self.request("hasty");
        self.call(ACQUIRE, &body)?;

        let slow_turn = self.random.below(QUEUE_MAX - 1);
        let held_ms = LONG_HOLD_MS + Span::since(began_ms).ms();
        let mut culprit = String::new();
        for (turn, waiter) in (0..).zip(waiters) {
            if turn == slow_turn {
                culprit.clone_from(&holder.client);
                std::thread::sleep(Duration::from_millis(held_ms));
            }
            self.release(&holder)?;
            holder = self.finish(waiter).filter(|it| it.outcome == Outcome::Granted)?;
        }
        let has_caused_most = 2 * held_ms > holder.time.ms();
        if has_caused_most {
            self.callers.log().waits.push(Wait { call: holder.clone(), culprit, held_ms });
        }
        self.release(&holder)
    }

    pub(super) fn break_rules(&mut self) {
        for (job, count) in RULED_JOBS {
            for _ in 0..count {
                let body = self.request(job);
                self.call(ACQUIRE, &body);
            }
        }
    }

    /// An operator ends the grant of a stuck job.
    pub(super) fn get_stuck(&mut self) -> Option<()> {
        let stuck = self.hold("stuck", TTL_MS);
        self.force(&stuck, "now", "force_release_now")
    }

    /// One acquire is granted and one refused. Between them, two renewals and a release are refused.
    pub(super) fn make_mistakes(&mut self) -> Option<()> {
        let holder = self.hold("clumsy", TTL_MS);
        let mistakes = self.mistake(RENEW, WRONG_TOKEN).and_then(|()| {
            self.mistake(RELEASE, WRONG_TOKEN)?;
            self.force(&holder, "drain", "force_release_drain")?;
            self.mistake(RENEW, holder.token?)
        });
        let body = self.request("hasty");
        self.call(ACQUIRE, &body);
        self.release(&holder).and(mistakes)
    }

    /// Lets a grant expire, and renews it too late.
    pub(super) fn oversleep(&mut self) -> Option<()> {
        let mut call = self.hold("sleeper", LAPSE_TTL_MS);
        let token = call.token?;
        let path = format!("/v1/lock?resource={}", self.lock);
        within(TIMEOUT, "the grant expires", || {
            std::thread::sleep(PAUSE);
            let lock = self.connect().1.get(&path);
            (lock.status == 200 && lock.json()["holders"][0]["token"] != token).then_some(())
        });
        self.mistake(RENEW, token)?;
        call.time.to = now_ms();
        self.callers.log().lapses.push(call);
        Some(())
    }

    /// Asks with each of these known secrets, then with a wrong one and with none.
    pub(super) fn fail_to_enter(&mut self, secrets: &[String]) -> Option<()> {
        let known = secrets.iter().map(|secret| (Some(secret.as_str()), self.request("nightly")));
        let mut attempts: Vec<_> = known.collect();
        let made_up = ask(&format!("{STRANGER}/{STRANGER}"), STRANGER, TTL_MS);
        attempts.extend([(Some(STRANGER), made_up), (None, self.request(STRANGER))]);
        for (secret, body) in attempts {
            let (node, connection) = self.connect();
            self.finish(self.begin(node, connection.bearing(secret), ACQUIRE, &body)?)?;
        }
        Some(())
    }

    /// An acquire by a new client.
    fn request(&mut self, job: &str) -> Value {
        let run = self.random.below(u32::MAX.into());
        ask(self.lock, &format!("{job}-{}-{run}", last_word(self.lock)), TTL_MS)
    }

    fn hold(&mut self, job: &str, ttl_ms: u64) -> Call {
        within(TIMEOUT, "the lock is granted", || {
            std::thread::sleep(PAUSE);
            let body = with(self.request(job), json!({"ttl_ms": ttl_ms}));
            self.call(ACQUIRE, &body).filter(|it| it.outcome == Outcome::Granted)
        })
    }

    fn enqueue(&mut self, length: u64) -> Option<Pending> {
        let body = with(self.request("waiter"), json!({"wait_ms": 2 * TTL_MS}));
        let (node, connection) = self.connect();
        let mut waiter = self.begin(node, connection, ACQUIRE, &body)?;
        let path = format!("/v1/lock?resource={}", self.lock);
        let is_queued = within(TIMEOUT, "the waiter is queued or answered", || {
            let is_queued = self.cluster.client(node).get(&path).json()["queue_length"] == length;
            (is_queued || waiter.connection.has_answer()).then_some(is_queued)
        });
        is_queued.then_some(waiter)
    }

    fn release(&mut self, grant: &Call) -> Option<()> {
        let body = json!({"resource": self.lock, "token": grant.token});
        (self.call(RELEASE, &body)?.outcome == Outcome::Released).then_some(())
    }

    fn mistake(&mut self, path: &str, token: u64) -> Option<()> {
        let body = json!({"resource": self.lock, "token": token});
        (self.call(path, &body)?.outcome == Outcome::Mistaken).then_some(())
    }

    /// An operator ends a grant. The audit log has this `name` for it.
    fn force(&mut self, grant: &Call, when: &str, name: &'static str) -> Option<()> {
        let token = grant.token;
        let order = json!({"resource": self.lock, "token": token, "reason": "r", "when": when});
        let began_ms = now_ms();
        let answer = self.connect().1.try_post("/v1/lock/force-release", &order).ok()?;
        let action = Action { name, lock: Some(self.lock), time: Span::since(began_ms) };
        (answer.status == 200).then(|| self.callers.log().actions.push(action))
    }

    fn connect(&mut self) -> (u64, Client) {
        let node = self.random.pick(&self.nodes);
        (node, self.cluster.client(node))
    }

    fn call(&mut self, path: &str, body: &Value) -> Option<Call> {
        let (node, connection) = self.connect();
        self.finish(self.begin(node, connection, path, body)?)
    }

    fn begin(
        &self,
        node: u64,
        mut connection: Client,
        path: &str,
        body: &Value,
    ) -> Option<Pending> {
        let call = Call {
            node,
            lock: self.lock,
            client: body["client_id"].as_str().unwrap_or_default().to_owned(),
            time: Span::since(now_ms()),
            outcome: Outcome::Unknown,
            is_acquire: path == ACQUIRE,
            token: None,
        };
        let mut log = self.callers.log();
        let index = log.calls.len();
        log.calls.push(call);
        connection.try_begin(path, body).ok()?;
        Some(Pending { connection, index })
    }

    fn finish(&self, mut pending: Pending) -> Option<Call> {
        let answer = pending.connection.read().ok()?;
        let mut log = self.callers.log();
        let call = &mut log.calls[pending.index];
        call.time.to = now_ms();
        call.outcome = Outcome::of(&answer);
        call.token = answer.json()["token"].as_u64().filter(|_| call.outcome == Outcome::Granted);
        Some(call.clone())
    }
}
