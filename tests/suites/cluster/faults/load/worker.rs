//! A caller that speaks plain HTTP, and its jobs.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use leasehold_harness::{Client, Response, Roaming, Value, json, with};

use super::caller::{Caller, Request};
use super::hold::Route;
use crate::faults::scene::Scene;
use crate::faults::workload::Feature;

/// The timeout of an attempt, on top of its `wait_ms`.
pub(super) const SLACK: Duration = Duration::from_secs(2);
/// The shortest cycle of a steady worker. Without one, close nodes would use up the processors.
const STEADY_CYCLE: Duration = Duration::from_millis(200);
/// How many requests a worker keeps for late repeats. The service remembers far more.
const PAST_MAX: usize = 8;

/// One client with one job at a time.
pub(super) struct Worker<'a> {
    pub(super) scene: &'a Scene,
    pub(super) caller: Caller<'a>,
    pub(super) roaming: Roaming,
    /// The open connection of the last waiter that has died.
    pub(super) unread: Option<Roaming>,
    /// Earlier requests, each with the token that it got.
    past: VecDeque<(Request, Option<u64>)>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(caller: Caller<'a>) -> Self {
        let scene = caller.scene;
        let roaming = Roaming::by(scene.book.clone()).from_node(caller.number);
        Self { scene, caller, roaming, unread: None, past: VecDeque::new() }
    }

    pub(super) fn compete(mut self) {
        while self.scene.goes_on() {
            if self.caller.uses(Feature::Leases, 12) {
                self.lock_on_a_lease();
            } else if self.caller.uses(Feature::Batches, 12) {
                self.lock_in_a_batch();
            } else if self.caller.uses(Feature::LateRepeats, 20) {
                self.repeat_late();
            } else if self.caller.uses(Feature::HangUps, 8) {
                self.lock_without_an_id();
            } else {
                self.lock();
            }
            // Spread the requests over all nodes.
            if self.caller.random.chance(10) {
                self.roaming.next_node();
            }
        }
    }

    pub(super) fn write_steadily(mut self, draw: fn(&mut Caller<'a>) -> Request) {
        while self.scene.goes_on() {
            let began = Instant::now();
            let request = draw(&mut self.caller);
            if let Some(held) = self.acquire(&request) {
                // Otherwise the workers fall into step, and the log is idle between their rounds.
                std::thread::sleep(self.caller.time(0..40));
                self.release(&[held], &Route::Single);
                self.scene.count_use(Feature::SteadyWrites);
            }
            std::thread::sleep(STEADY_CYCLE.saturating_sub(began.elapsed()));
        }
    }

    fn lock(&mut self) {
        let request = self.caller.draw_first();
        let first = self.acquire_in_any_manner(&request);
        // The events could not tell two requests of one client for one lock apart.
        self.past
            .retain(|(old, _)| old.client != request.client || old.resource != request.resource);
        self.past.push_front((request, first.as_ref().map(|held| held.token)));
        self.past.truncate(PAST_MAX);

        let mut second = None;
        if let Some(first) = &first
            && self.caller.uses(Feature::Holding, 25)
        {
            let mut request = self.caller.draw();
            request.client.clone_from(&first.request.client);
            request.holding.push((first.request.resource.clone(), first.token));
            second = self.acquire_in_any_manner(&request);
            self.scene.count_use(Feature::Holding);
        }
        self.use_up(first.into_iter().chain(second).collect(), &Route::Single);
    }

    fn lock_without_an_id(&mut self) {
        let request = self.caller.draw();
        let mut body = request.to_wait(request.wait);
        body.as_object_mut().expect("an object").remove("request_id");
        let held = self.acquire_or_hang_up(&request, &body);
        self.use_up(held.into_iter().collect(), &Route::Single);
    }

    fn lock_on_a_lease(&mut self) {
        let Request { client, ttl, .. } = self.caller.draw_own();
        let body = json!({"client_id": client, "ttl_ms": ttl.as_millis()});
        let Some(opened) = self.post("/v1/leases", &body) else { return };
        if opened.status == 429 {
            return;
        }
        let lease = opened.ok()["lease_id"].as_str().expect("an id").to_owned();
        let mut all = Vec::new();
        for _ in 0..=self.caller.random.below(3) {
            let lease = Some(lease.clone());
            let request = Request { client: client.clone(), ttl, lease, ..self.caller.draw() };
            let Some(held) = self.acquire_in_any_manner(&request) else { break };
            all.push(held);
            self.scene.count_use(Feature::Leases);
        }
        self.use_up(all, &Route::Lease(lease));
    }

    fn lock_in_a_batch(&mut self) {
        let count = 2 + self.caller.random.below(3);
        let requests: Vec<Request> = (0..count).map(|_| self.caller.draw()).collect();
        for request in &requests {
            self.scene.history.asking(&request.client, &request.id);
        }
        let bodies: Vec<Value> = requests.iter().map(Request::to_try).collect();
        let mut all = Vec::new();
        for (request, answer) in requests.iter().zip(self.post_batch("acquire", &bodies)) {
            all.extend(self.take_answer(request, &answer));
        }
        if !all.is_empty() {
            self.scene.count_use(Feature::Batches);
        }
        self.use_up(all, &Route::Batch);
    }

    /// As from a queue of retries that has been stuck.
    fn repeat_late(&mut self) {
        if self.past.is_empty() {
            return;
        }
        let (request, token) = self.caller.random.pick(self.past.make_contiguous());
        if let Some(token) = token {
            let body = json!({"resource": request.resource, "token": token});
            let answer = self.post("/v1/renew-lock", &body);
            if let Some(renewed) = answer.filter(|answer| answer.status == 200) {
                self.scene.history.renewed(&request.resource, token, &renewed);
            }
            self.scene.count_use(Feature::LateRepeats);
        }
        let held = self.acquire(&request);
        self.release(held.as_slice(), &Route::Single);
    }

    pub(super) fn post(&mut self, path: &str, body: &Value) -> Option<Response> {
        self.persist(|client| client.try_post(path, body))
    }

    /// Repeats a batch until each operation has an outcome. It is empty if the trial is abandoned.
    pub(super) fn post_batch(&mut self, verb: &str, bodies: &[Value]) -> Vec<Response> {
        let answer = self.persist(|client| try_batch(client, verb, bodies));
        answer.map_or(Vec::new(), |answer| results_of(&answer))
    }

    pub(super) fn persist(
        &mut self,
        call: impl FnMut(&mut Client) -> io::Result<Response>,
    ) -> Option<Response> {
        persist(self.scene, &mut self.roaming, SLACK, call)
    }
}

/// Repeats a call on one node after the other. Returns `None` if the trial is abandoned.
pub(super) fn persist(
    scene: &Scene,
    roaming: &mut Roaming,
    each: Duration,
    mut call: impl FnMut(&mut Client) -> io::Result<Response>,
) -> Option<Response> {
    roaming.try_for(each);
    while !scene.is_given_up() {
        if let Some(answer) = roaming.attempt(&mut call) {
            return Some(answer);
        }
    }
    None
}

/// Fails if the batch, or one of its operations, has to be sent again.
pub(super) fn try_batch(client: &mut Client, verb: &str, bodies: &[Value]) -> io::Result<Response> {
    let operations: Vec<_> =
        bodies.iter().map(|it| with(it.clone(), json!({"op": verb}))).collect();
    let answer = client.try_post("/v1/batch", &json!({"operations": operations}))?;
    let is_refused = matches!(answer.status, 429 | 503);
    if is_refused || results_of(&answer).iter().any(|result| result.status == 503) {
        return Err(io::Error::other(answer.to_string()));
    }
    Ok(answer)
}

/// The answer to each operation of a batch.
pub(super) fn results_of(answer: &Response) -> Vec<Response> {
    let read = |result: &Value| {
        let status = result["status"].as_u64().expect("a status") as u16;
        let body = ["grant", "renewed", "released", "problem"].iter().find_map(|it| result.get(it));
        Response::of_outcome(status, body.expect("an outcome"), answer.sent, answer.received)
    };
    answer.ok()["results"].as_array().expect("a list").iter().map(read).collect()
}
