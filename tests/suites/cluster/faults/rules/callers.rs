//! The callers of the locks that have rules. The events show what they got, so they note only denials.

use std::time::Duration;

use leasehold_harness::{Random, Response, Roaming, Value, ask, ask_on, json, with};

use super::{ATTEMPT, LOCKS, POOLS, raised_ttl_ms, ttl_ms};
use crate::faults::scene::Scene;

const ACQUIRE: &str = "/v1/acquire-lock";
const PARTS: usize = 6;

struct Caller<'a> {
    scene: &'a Scene,
    roaming: Roaming,
    random: Random,
}

pub(super) fn compete(scene: &Scene, number: usize, random: Random) {
    let mut roaming = Roaming::by(scene.book.clone()).from_node(number);
    roaming.try_for(ATTEMPT);
    let mut caller = Caller { scene, roaming, random };
    for job in (0_u64..).take_while(|_| scene.goes_on()) {
        let client = format!("r{number}.{job}");
        if let Some(grant) = caller.acquire(&client) {
            caller.hold(&client, &grant);
        }
        caller.pause(100);
    }
}

impl Caller<'_> {
    fn post(&mut self, path: &str, body: &Value) -> Option<Response> {
        self.roaming.post(path, body, 2 * ATTEMPT)
    }

    fn pause(&mut self, below_ms: u64) {
        std::thread::sleep(Duration::from_millis(self.random.below(below_ms)));
    }

    /// Its TTL is above both caps, or on a lease between them.
    fn draw(&mut self, client: &str, resource: &str) -> Option<Value> {
        let mut body = ask(resource, client, ttl_ms(self.scene, 800));
        if self.random.chance(15) {
            let open = json!({"client_id": client, "ttl_ms": ttl_ms(self.scene, 200)});
            body = ask_on(
                resource,
                client,
                self.post("/v1/leases", &open)?.json()["lease_id"].as_str()?,
            );
        }
        if POOLS.contains(&resource) {
            body = with(body, json!({"mode": "shared", "permits": 2}));
        }
        Some(with(body, json!({"request_id": "1", "metadata": {"request": "1"}})))
    }

    fn acquire(&mut self, client: &str) -> Option<Value> {
        let resource = self.random.pick(&[&LOCKS[..], &POOLS].concat());
        let mut body = self.draw(client, resource)?;
        let wait_ms = self.random.pick(&[0, 60, 1_500, 1_500]);
        body["wait_ms"] = wait_ms.into();
        body["keep_place"] = (wait_ms == 60).into();
        if self.random.chance(2) {
            self.roaming.connection().ok()?.try_begin(ACQUIRE, &body).ok()?;
            self.pause(200);
            // It hangs up.
            self.roaming.next_node();
            return None;
        }
        // An attempt without an answer may arrive later, and is then a new request.
        let mut has_lost_attempt = false;
        for _ in 0..PARTS {
            let answer = self.post(ACQUIRE, &body)?;
            has_lost_attempt |= self.roaming.tries() > 1;
            if answer.status == 403 && !has_lost_attempt {
                self.scene
                    .denied
                    .lock()
                    .expect("no test thread panicked")
                    .insert(client.to_owned());
            }
            let is_paused = answer.json()["reason"] == "not_yet";
            if is_paused {
                // It comes back with the same id, and at times too early.
                self.pause(400);
            }
            let goes_on = body["keep_place"] == true && answer.json()["code"] == "wait_timeout";
            if !goes_on && !is_paused {
                return (answer.status == 200).then(|| answer.json());
            }
        }
        None
    }

    fn hold(&mut self, client: &str, grant: &Value) -> Option<()> {
        let mut named = json!({"resource": grant["resource"], "token": grant["token"]});
        self.pause(300);
        if self.random.chance(30) {
            // It is sent only once, because a repeat would raise nothing and so pass any cap.
            let raise = with(named.clone(), json!({"ttl_ms": raised_ttl_ms(self.scene)}));
            self.roaming.attempt(|client| client.try_post("/v1/renew-lock", &raise));
        }
        if self.random.chance(20) {
            let again = self.draw(&format!("{client}.again"), grant["resource"].as_str()?)?;
            let operations = [
                with(named.clone(), json!({"op": "release"})),
                with(again, json!({"op": "acquire"})),
            ];
            let results = self.post("/v1/batch", &json!({"operations": operations}))?.json();
            named["token"] = results["results"][1]["grant"]["token"].as_u64()?.into();
        }
        self.post("/v1/release-lock", &named).map(drop)
    }
}
