//! The workload of a trial. Every response goes into the history.

use std::time::{Duration, Instant};

use leasehold_harness::{Random, Response, Roaming, Value, WatchItem, Watcher, ask, json, with};

use super::trial::Scene;

/// The prefix of all resources in a trial.
pub(super) const PREFIX: &str = "f/";
/// The release of this resource is the last event of a trial.
pub(super) const END: &str = "f/end";
/// The semaphore. Requests name one to three permits, so it is often full and their numbers differ.
/// Some want it for themselves alone.
const POOL: &str = "f/pool";
/// The timeout of an attempt, on top of its `wait_ms`.
const SLACK: Duration = Duration::from_secs(2);
/// After this silence the watcher suspects a partition and switches nodes.
const SILENCE: Duration = Duration::from_secs(1);

/// One client with one request at a time.
pub(super) struct Worker<'a> {
    scene: &'a Scene,
    who: String,
    /// It holds its locks for milliseconds.
    is_hasty: bool,
    random: Random,
    roaming: Roaming,
}

/// The parameters of an acquire.
struct Request {
    resource: String,
    request: String,
    shared: bool,
    permits: Option<u64>,
    wait: Duration,
    ttl: Duration,
}

struct Held {
    resource: String,
    token: u64,
    /// The end of its validity.
    until: Instant,
}

impl<'a> Worker<'a> {
    pub(super) fn new(scene: &'a Scene, id: u64, is_hasty: bool, seed: u64) -> Self {
        let random = Random::new(seed.wrapping_mul(1_000).wrapping_add(id));
        let roaming = Roaming::by(scene.book.clone()).from_node(id as usize);
        Self { scene, who: format!("w{id}"), is_hasty, random, roaming }
    }

    /// Works until the trial ends. Failed requests are retried on other nodes with the same id.
    pub(super) fn run(mut self) {
        for request in 0_u64.. {
            if !self.scene.goes_on() {
                return;
            }
            let plan = self.draw(request);
            if let Some(held) = self.acquire(&plan) {
                self.use_up(held, plan.ttl);
            }
            // Spread the requests over all nodes.
            if self.random.chance(10) {
                self.roaming.next_node();
            }
        }
    }

    fn draw(&mut self, request: u64) -> Request {
        let random = &mut self.random;
        let (resource, shared) = match random.below(13) {
            _ if self.is_hasty => (format!("{PREFIX}hasty/{}", random.below(3)), false),
            0..6 => (format!("{PREFIX}x/{}", random.below(5)), false),
            6..8 => (format!("{PREFIX}m/{}", random.below(2)), random.chance(70)),
            8..11 => (POOL.to_owned(), random.chance(90)),
            _ => (format!("{PREFIX}own/{}", self.who), false),
        };
        let permits = (resource == POOL && shared).then(|| 1 + random.below(3));
        let wait = Duration::from_millis([0, 300, 1_000, 2_000][random.below(4) as usize]);
        let ttl = Duration::from_millis(1_600 + random.below(1_400));
        Request { resource, request: request.to_string(), shared, permits, wait, ttl }
    }

    fn acquire(&mut self, plan: &Request) -> Option<Held> {
        let mut more = json!({
            "request_id": plan.request,
            "wait_ms": plan.wait.as_millis() as u64,
            "mode": if plan.shared { "shared" } else { "exclusive" },
        });
        if let Some(permits) = plan.permits {
            more["permits"] = permits.into();
        }
        let body = with(ask(&plan.resource, &self.who, plan.ttl.as_millis() as u64), more);
        let history = &self.scene.history;
        history.asking(&self.who, &plan.request);
        let (answer, _) = self.post("/v1/acquire-lock", &body, plan.wait + SLACK)?;
        let token = history.answered(&self.who, &plan.request, &answer);
        if token.is_some() {
            self.scene.acknowledged();
            if answer.json()["permits"].as_u64() != plan.permits {
                history.broken(format!("{body} was granted with other permits: {answer}"));
            }
        } else {
            // Back off after a refusal.
            self.pass(Duration::from_millis(50));
        }
        let until = answer.sent + token.map(|_| answer.valid_for())?;
        Some(Held { resource: plan.resource.clone(), token: token?, until })
    }

    /// Holds a lock and releases it. To exercise leases, some holders abandon it, some renew it for
    /// a long time, and some use its whole validity without a renewal.
    fn use_up(&mut self, mut held: Held, ttl: Duration) {
        let now = Instant::now();
        let ms = |bound| Duration::from_millis(bound);
        match self.random.below(100) {
            _ if self.is_hasty => self.pass(ms(40)),
            0..6 => return,
            6..14 => {
                let over = now + ms(self.random.below(6_000)) + ttl;
                self.hold_on(&mut held, over, ttl / 3);
            }
            14..24 => {
                let over = held.until - ms(self.random.below(200)).min(held.until - now);
                self.hold_on(&mut held, over, ttl);
            }
            _ => self.pass(ms(150)),
        }
        self.release(&held);
    }

    fn hold_on(&mut self, held: &mut Held, over: Instant, renew_every: Duration) {
        while self.scene.goes_on() {
            let rest = over.saturating_duration_since(Instant::now());
            if rest <= renew_every {
                return std::thread::sleep(rest);
            }
            std::thread::sleep(renew_every);
            if !self.renew(held) {
                return;
            }
        }
    }

    /// Returns whether the lock is still held.
    fn renew(&mut self, held: &mut Held) -> bool {
        let left = held.until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return false;
        }
        self.roaming.try_for(left.min(Duration::from_millis(700)));
        let body = json!({"resource": held.resource, "token": held.token, "client_id": self.who});
        let Some(answer) = self.roaming.post("/v1/renew-lock", &body, left) else { return false };
        match answer.status {
            // The validity ended before the response came, and a loss is final.
            200 if answer.received > held.until => return false,
            200 => self.scene.history.renewed(&held.resource, held.token, &answer),
            410 => self.scene.history.ended(&held.resource, held.token, &answer),
            _ => self.scene.history.broken(format!("a renewal of {}: {answer}", held.token)),
        }
        if answer.status == 200 {
            held.until = held.until.max(answer.sent + answer.valid_for());
        }
        answer.status == 200
    }

    fn release(&mut self, held: &Held) {
        let history = &self.scene.history;
        history.releasing(&held.resource, held.token);
        let body = json!({"resource": held.resource, "token": held.token, "client_id": self.who});
        let Some((answer, tries)) = self.post("/v1/release-lock", &body, SLACK) else { return };
        match answer.status {
            200 if answer.json()["released"] == false && tries == 1 => {
                history.broken(format!("{} was released before: {answer}", held.token));
            }
            200 => history.released(&held.resource, held.token),
            410 => history.ended(&held.resource, held.token, &answer),
            _ => history.broken(format!("a release of {}: {answer}", held.token)),
        }
    }

    /// Returns the response and the number of attempts, or `None` if the trial is abandoned.
    fn post(&mut self, path: &str, body: &Value, each: Duration) -> Option<(Response, usize)> {
        self.roaming.try_for(each);
        let mut tries = 0;
        while !self.scene.is_given_up() {
            let answer = self.roaming.post(path, body, Duration::from_secs(1));
            tries += self.roaming.tries();
            if let Some(answer) = answer {
                return Some((answer, tries));
            }
        }
        None
    }

    fn pass(&mut self, at_most: Duration) {
        let micros = self.random.below(at_most.as_micros() as u64);
        std::thread::sleep(Duration::from_micros(micros));
    }
}

/// Collects all events of the trial, switching nodes when one is silent.
pub(super) fn watch(scene: &Scene) -> Vec<Value> {
    let first = scene.book.nth(0).expect("all nodes run in the beginning");
    let mut watcher = Watcher::new(first, &format!("prefix={PREFIX}"), Some(0));
    let (mut events, mut at) = (Vec::new(), 0);
    loop {
        match watcher.next_within(SILENCE) {
            Some(WatchItem::Event(event)) => {
                let is_last = event["resource"] == END && event["event"] == "released";
                events.push(event);
                if is_last {
                    return events;
                }
            }
            Some(WatchItem::Gap(from, to)) => {
                scene.history.broken(format!("a watcher missed what is from {from} to {to}"));
            }
            None if scene.is_given_up() => {
                scene.history.broken("a watcher was not told of the end");
                return events;
            }
            None => {
                at += 1;
                if let Some(address) = scene.book.nth(at) {
                    watcher.moved_to(address);
                }
            }
        }
    }
}
