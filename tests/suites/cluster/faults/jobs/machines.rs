//! A machine that starts a job at each tick of its own clock, over plain HTTP.

use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

use leasehold_client::api::{Problem, RunRequest, Time};
use leasehold_harness::{About, Random, Response, Roaming, Value, ask, json, with};

use super::{Job, Note};
use crate::faults::scene::Scene;
use crate::faults::workload::Feature;

const ACQUIRE: &str = "/v1/acquire-lock";
/// The date of the first tick. It is unrelated to the nodes' clocks.
const FIRST_TICK_MS: u64 = 1_800_000_000_000;
const TICK_MS: u64 = 500;
/// Far below the skew, so the service's clock alone would let most ticks run twice.
const AT_LEAST_MS: u64 = 100;
const SKEW_MAX_MS: u64 = 4 * TICK_MS;
/// After this time without an answer, a call is tried at another node.
const ATTEMPT: Duration = Duration::from_secs(2);

struct Machine<'a> {
    scene: &'a Scene,
    job: Job,
    client: String,
    roaming: Roaming,
    random: Random,
}

pub(super) fn follow_schedule(
    scene: &Scene,
    job: Job,
    number: usize,
    began: Instant,
    mut random: Random,
) {
    let mut roaming = Roaming::by(scene.book.clone()).from_node(number);
    roaming.try_for(ATTEMPT);
    let client = format!("{job:?}{number}");
    let mut machine = Machine { scene, job, client, roaming, random: random.fork() };
    let mut ahead_ms = random.below(SKEW_MAX_MS);
    for request in (0_u64..).take_while(|_| scene.goes_on()) {
        // A clock that is set back starts some ticks again.
        if random.chance(10) {
            ahead_ms = random.below(SKEW_MAX_MS);
        }
        let clock_ms = began.elapsed().as_millis() as u64 + ahead_ms;
        let tick = clock_ms / TICK_MS + 1;
        let delay_ms = if random.chance(20) { random.below(2 * TICK_MS) } else { 0 };
        sleep(Duration::from_millis(tick * TICK_MS - clock_ms + delay_ms));
        machine.start(tick, &request.to_string());
    }
}

impl Machine<'_> {
    fn post(&mut self, path: &str, body: &Value) -> Option<Response> {
        self.roaming.post(path, body, 2 * ATTEMPT)
    }

    fn note(&self, note: Note) {
        self.scene.job_notes.lock().expect("no test thread panicked").push((self.job, note));
    }

    fn draw(&mut self, tick: u64, id: &str) -> Value {
        let due_ms = FIRST_TICK_MS + tick * TICK_MS + self.random.below(AT_LEAST_MS);
        let job = match self.job {
            // The alert pins it. Otherwise a clock that leaps by months could end its first run's memory.
            Job::DueTime => json!({
                "due_at": Time(due_ms).to_string(),
                "at_least_ms": AT_LEAST_MS,
                "alert_after_ms": RunRequest::DURATION_MS_MAX,
            }),
            Job::Period => json!({"period": tick.to_string()}),
            Job::UntilSuccess => json!({"period": tick.to_string(), "until_success": true}),
        };
        let ttl_ms = self.scene.workload.ttl_min.as_millis() as u64;
        let more = json!({"request_id": id, "metadata": {"request": id}, "job": job});
        with(ask(&self.job.resource(), &self.client, ttl_ms), more)
    }

    fn start(&mut self, tick: u64, id: &str) {
        let request = self.draw(tick, id);
        let was_upgraded = self.scene.is_upgraded.load(Ordering::Relaxed);
        let answer = self.post(ACQUIRE, &request);
        match answer {
            Some(grant) if grant.status == 200 && self.random.chance(90) => {
                return self.work(tick, grant.token(), &request);
            }
            Some(refusal) if refusal.status != 200 => {
                self.heed(&refusal, was_upgraded);
                // An earlier attempt may have got the lock.
                if refusal.status < 500 && self.roaming.tries() == 1 {
                    return;
                }
            }
            _ => {}
        }
        let resource = self.job.resource();
        let body = json!({"resource": resource, "client_id": self.client, "request_id": id});
        self.post("/v1/withdraw", &body);
    }

    fn heed(&self, refusal: &Response, was_upgraded: bool) {
        let problem = refusal.json();
        let reason = problem["reason"].as_str().unwrap_or_default();
        if reason == Problem::ALREADY_RAN {
            let token = problem["run"]["token"].as_u64().expect("it names the run");
            self.note(Note::Refused { token });
            self.scene.count_use(Feature::Jobs);
        }
        let is_wrong = match reason {
            Problem::HOLDERS | Problem::HOLDERS_STALLED => true,
            // The last release does not know the field, and this one waits for all members.
            _ if problem["field"] == "job" => was_upgraded,
            _ => refusal.status == 400,
        };
        if is_wrong {
            let about = About::client(&self.client).on(&self.job.resource());
            self.scene.history.broken(about, format!("a job was wrongly refused: {refusal}"));
        }
    }

    fn work(&mut self, tick: u64, token: u64, request: &Value) {
        let outcome = if self.random.chance(30) { "failed" } else { "succeeded" };
        let outcome = self.random.chance(97).then_some(outcome);
        self.note(Note::Worked { tick, token, outcome });
        // A late copy of the request, whose answer nobody takes, must not undo the run.
        if self.random.chance(15) {
            let _ = self.roaming.connection().and_then(|it| it.try_begin(ACQUIRE, request));
            self.roaming.next_node();
        }
        sleep(Duration::from_millis(self.random.below(200)));
        if let Some(outcome) = outcome {
            let body = json!({"resource": self.job.resource(), "token": token, "outcome": outcome});
            self.post("/v1/release-lock", &body);
        }
    }
}
