//! The manners in which a worker asks for a lock.

use std::io;
use std::time::Duration;

use leasehold_harness::{Client, Response, Roaming, Value, json, with};

use super::caller::Request;
use super::hold::Held;
use super::worker::{SLACK, Worker, persist};
use crate::faults::scene::Scene;
use crate::faults::workload::{Feature, URGENT};

const ACQUIRE: &str = "/v1/acquire-lock";
/// With these, a wait in parts outlasts most holds.
const PARTS: usize = 12;

impl Worker<'_> {
    /// Asks until it has an answer, with the same id on other nodes.
    pub(super) fn acquire(&mut self, request: &Request) -> Option<Held> {
        let answer = ask(self.scene, &mut self.roaming, request, &request.to_wait(request.wait))?;
        self.take_answer(request, &answer)
    }

    pub(super) fn acquire_in_any_manner(&mut self, request: &Request) -> Option<Held> {
        let waits = !request.wait.is_zero();
        if self.caller.uses(Feature::DoubleRepeats, 15) {
            self.acquire_twice_at_once(request)
        } else if self.caller.uses(Feature::HangUps, 25) {
            self.acquire_or_hang_up(request, &request.to_wait(request.wait))
        } else if waits && self.caller.uses(Feature::WaitsInParts, 25) {
            self.wait_in_parts(request)
        } else if waits && self.caller.uses(Feature::Cancellations, 25) {
            self.wait_and_cancel(request)
        } else if self.caller.uses(Feature::Cancellations, 10) {
            self.ask_and_withdraw(request)
        } else if waits && self.caller.uses(Feature::DeadWaiters, 8) {
            self.wait_and_die(request);
            None
        } else {
            self.acquire(request)
        }
    }

    /// Some hang up in the queue, and some while their acquire is on its way through the log.
    pub(super) fn acquire_or_hang_up(&mut self, request: &Request, body: &Value) -> Option<Held> {
        let timeout_ms = self.caller.random.pick(&[1..10, 10..300, 300..1_000]);
        self.roaming.try_for(self.caller.time(timeout_ms));
        self.scene.history.asking(&request.client, &request.id);
        let Some(answer) = self.roaming.attempt(|client| attempt(self.scene, client, body)) else {
            self.scene.history.gave_up(&request.client, &request.id);
            self.scene.count_use(Feature::HangUps);
            self.caller.restart();
            return None;
        };
        self.take_answer(request, &answer)
    }

    fn acquire_twice_at_once(&mut self, request: &Request) -> Option<Held> {
        let (other_answer, held) = self.ask_beside(request, |worker| {
            if worker.caller.uses(Feature::HangUps, 50) {
                worker.acquire_or_hang_up(request, &request.to_wait(request.wait))
            } else {
                worker.acquire(request)
            }
        });
        let other = self.take_answer(request, &other_answer?);
        if held.is_some() && other.is_some() {
            self.scene.count_use(Feature::DoubleRepeats);
        }
        held.or(other)
    }

    fn wait_in_parts(&mut self, request: &Request) -> Option<Held> {
        for part in 1..=PARTS {
            let keep_place = part < PARTS && self.scene.goes_on();
            let body = request.to_wait(self.caller.time(50..400));
            let body = with(body, json!({"keep_place": keep_place}));
            let answer = ask(self.scene, &mut self.roaming, request, &body)?;
            let held = self.take_answer(request, &answer);
            if !keep_place || answer.json()["code"] != "wait_timeout" {
                return held;
            }
            self.scene.count_use(Feature::WaitsInParts);
            // It is absent meanwhile.
            std::thread::sleep(self.caller.time(0..100));
        }
        None
    }

    /// The cancellation races with the grant. If it wins, not even a repeat gets the lock.
    fn wait_and_cancel(&mut self, request: &Request) -> Option<Held> {
        let (answer, cancelled) = self.ask_beside(request, |worker| {
            std::thread::sleep(worker.caller.time(0..300));
            let body = json!({"client_id": request.client, "request_id": request.id});
            worker.post("/v1/cancel-wait", &body)
        });
        let answer = answer?;
        let held = if answer.json()["reason"] == "not_waiting" {
            self.scene.history.gave_up(&request.client, &request.id);
            None
        } else {
            self.take_answer(request, &answer)
        };
        if cancelled?.ok()["cancelled"] == false {
            return held;
        }
        self.scene.count_use(Feature::Cancellations);
        let held = held.or_else(|| self.acquire(request))?;
        self.scene
            .history
            .broken(request.about(), format!("{request:?} was cancelled, and got {}", held.token));
        Some(held)
    }

    /// The withdrawal races with the request and with its grant. No repeat gets the lock after it.
    fn ask_and_withdraw(&mut self, request: &Request) -> Option<Held> {
        let mut unread = self.another_connection();
        let body = request.to_wait(request.wait);
        self.scene.history.asking(&request.client, &request.id);
        let _ = unread.connection().and_then(|client| client.try_begin(ACQUIRE, &body));
        self.scene.history.gave_up(&request.client, &request.id);
        let pause_ms = self.caller.random.pick(&[0..1, 1..200]);
        std::thread::sleep(self.caller.time(pause_ms));
        let body = json!({"resource": request.resource, "client_id": request.client, "request_id": request.id});
        let answer = self.post("/v1/withdraw", &body)?;
        let is_older_cluster = answer.status == 404;
        if is_older_cluster {
            return self.acquire(request);
        }
        let was = answer.ok()["was"].clone();
        let held = self.acquire(request)?;
        self.scene.history.broken(
            request.about(),
            format!("{request:?} was withdrawn as {was}, and got {}", held.token),
        );
        Some(held)
    }

    fn wait_and_die(&mut self, request: &Request) {
        let mut roaming = self.another_connection();
        let body = request.to_wait(request.wait);
        self.scene.history.asking(&request.client, &request.id);
        if roaming.connection().and_then(|client| client.try_begin(ACQUIRE, &body)).is_ok() {
            self.scene.count_use(Feature::DeadWaiters);
        }
        self.scene.history.gave_up(&request.client, &request.id);
        self.unread = Some(roaming);
        self.caller.restart();
    }

    /// Asks on another connection, and does something else meanwhile.
    fn ask_beside<T>(
        &mut self,
        request: &Request,
        meanwhile: impl FnOnce(&mut Self) -> T,
    ) -> (Option<Response>, T) {
        let scene = self.scene;
        let mut roaming = self.another_connection();
        let body = request.to_wait(request.wait);
        std::thread::scope(|scope| {
            let asking = scope.spawn(|| ask(scene, &mut roaming, request, &body));
            let outcome = meanwhile(self);
            (asking.join().expect("the call ends"), outcome)
        })
    }

    fn another_connection(&mut self) -> Roaming {
        let node = self.caller.random.below(u64::from(u16::MAX)) as usize;
        Roaming::by(self.scene.book.clone()).from_node(node)
    }

    /// Ends a call in the history.
    pub(super) fn take_answer(&mut self, request: &Request, answer: &Response) -> Option<Held> {
        let history = &self.scene.history;
        let body = answer.json();
        // A wait that holds nothing closes a cycle only through a waiter that it goes before.
        let nested_jobs = [Feature::Leases, Feature::Holding];
        let has_cycles = nested_jobs.iter().any(|feature| self.scene.workload.has(*feature));
        if has_cycles && body["code"] == "would_deadlock" {
            history.gave_up(&request.client, &request.id);
            return None;
        }
        let token = history.answered(&request.client, &request.id, answer)?;
        self.scene.count_grant();
        if body["permits"] != json!(request.permits) {
            history.broken(
                request.about(),
                format!("{request:?} was granted with other permits: {answer}"),
            );
        }
        if request.claim.is_some() {
            history.must_claim(&request.resource, token);
            self.scene.count_use(Feature::Claims);
        }
        let mut policies = body["policies"].as_array().into_iter().flatten();
        if request.client.starts_with(URGENT) && policies.any(|it| it["name"] == "priority-class") {
            self.scene.count_use(Feature::Priorities);
        }
        let until = answer.sent + answer.valid_for();
        Some(Held { request: request.clone(), token, until, is_forced: false })
    }
}

/// Begins a call in the history, and repeats it until it has an answer.
fn ask(scene: &Scene, roaming: &mut Roaming, request: &Request, body: &Value) -> Option<Response> {
    scene.history.asking(&request.client, &request.id);
    let wait = Duration::from_millis(body["wait_ms"].as_u64().expect("a number"));
    persist(scene, roaming, wait + SLACK, |client| attempt(scene, client, body))
}

fn attempt(scene: &Scene, client: &mut Client, body: &Value) -> io::Result<Response> {
    let _open = scene.history.attempting(body);
    client.try_post(ACQUIRE, body)
}
