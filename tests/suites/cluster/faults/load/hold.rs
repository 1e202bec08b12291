//! What a worker does with the locks of a job: it renews them, loses them or releases them.

use std::io;
use std::time::{Duration, Instant};

use leasehold_harness::{About, Client, Force, Response, Value, json};

use super::caller::Request;
use super::worker::{Worker, results_of, try_batch};
use crate::faults::workload::Feature;

/// The timeout of one attempt at a renewal. Two fit into the shortest TTL.
const RENEWAL_ATTEMPT: Duration = Duration::from_millis(700);

pub(super) struct Held {
    pub(super) request: Request,
    pub(super) token: u64,
    /// The end of its validity.
    pub(super) until: Instant,
    pub(super) is_forced: bool,
}

/// How the locks of a job are renewed and released.
pub(super) enum Route {
    Single,
    Batch,
    Lease(String),
}

impl Held {
    fn to_body(&self) -> Value {
        let Request { resource, client, .. } = &self.request;
        json!({"resource": resource, "token": self.token, "client_id": client})
    }
}

/// A job may work while all of its locks are valid.
fn time_left(all: &[Held]) -> Duration {
    let now = Instant::now();
    all.iter().map(|held| held.until.saturating_duration_since(now)).min().unwrap_or_default()
}

impl Worker<'_> {
    /// To exercise leases, some jobs renew for a long time, and some use their whole validity without
    /// a renewal.
    pub(super) fn use_up(&mut self, mut all: Vec<Held>, route: &Route) {
        let Some(first) = all.first_mut() else {
            // Back off after a refusal. An explicit lease is left to expire.
            return std::thread::sleep(self.caller.time(0..50));
        };
        let ttl = first.request.ttl;
        if self.caller.uses(Feature::DeadHolders, 6) {
            return self.scene.count_use(Feature::DeadHolders);
        }
        if self.caller.uses(Feature::ForcedReleases, 15) {
            self.force(first);
            self.renew(&mut all, route);
        }
        match self.caller.random.below(100) {
            0..8 => {
                let over = Instant::now() + ttl + self.caller.time(0..6_000);
                while self.scene.goes_on() && Instant::now() < over && self.renew(&mut all, route) {
                    std::thread::sleep(ttl / 3);
                }
            }
            8..18 if self.scene.goes_on() => {
                std::thread::sleep(time_left(&all).saturating_sub(self.caller.time(0..200)));
            }
            _ => std::thread::sleep(self.caller.time(0..150)),
        }
        self.release(&all, route);
    }

    /// Plays the operator. The job learns of it only from the service.
    fn force(&mut self, held: &mut Held) {
        let history = &self.scene.history;
        let resource = &held.request.resource;
        let (force, when) =
            self.caller.random.pick(&[(Force::Now, "now"), (Force::Drain, "drain")]);
        history.forcing(resource, held.token, force);
        held.is_forced = true;
        let body =
            json!({"resource": resource, "token": held.token, "when": when, "reason": "test"});
        let Some(answer) = self.post("/v1/lock/force-release", &body) else { return };
        match answer.status {
            200 => self.scene.count_use(Feature::ForcedReleases),
            410 => {}
            _ => {
                return history.broken(
                    About::grant(held.token),
                    format!("the forced release {body}: {answer}"),
                );
            }
        }
        if answer.json()["ended"] != false {
            history.ended(resource, held.token, &answer);
        }
    }

    /// Returns whether all locks are still held.
    fn renew(&mut self, all: &mut [Held], route: &Route) -> bool {
        let Some(answers) = self.send_renewals(all, route) else { return false };
        let mut are_all_kept = true;
        for (held, answer) in all.iter_mut().zip(answers) {
            are_all_kept &= self.take_renewal(held, &answer);
        }
        are_all_kept
    }

    /// Returns the answer for each lock, or `None` if a validity ends first.
    fn send_renewals(&mut self, all: &[Held], route: &Route) -> Option<Vec<Response>> {
        let bodies: Vec<Value> = all.iter().map(Held::to_body).collect();
        match route {
            Route::Single => {
                let renew = |body| self.while_valid(all, |it| it.try_post("/v1/renew-lock", body));
                bodies.iter().map(renew).collect()
            }
            Route::Batch => {
                let answer = self.while_valid(all, |client| try_batch(client, "renew", &bodies))?;
                Some(results_of(&answer))
            }
            Route::Lease(lease) => {
                let path = format!("/v1/leases/{lease}/keep-alive");
                let answer = self.while_valid(all, |client| client.try_post(&path, &json!({})))?;
                Some(vec![answer; all.len()])
            }
        }
    }

    fn while_valid(
        &mut self,
        all: &[Held],
        call: impl Fn(&mut Client) -> io::Result<Response>,
    ) -> Option<Response> {
        self.roaming.try_for(RENEWAL_ATTEMPT);
        while !time_left(all).is_zero() {
            if let Some(answer) = self.roaming.attempt(&call) {
                return Some(answer);
            }
        }
        None
    }

    /// Returns whether the answer has extended the validity.
    fn take_renewal(&self, held: &mut Held, answer: &Response) -> bool {
        let history = &self.scene.history;
        let resource = &held.request.resource;
        let body = answer.json();
        let is_in = |list: &str| {
            body[list].as_array().into_iter().flatten().any(|grant| grant["token"] == held.token)
        };
        let is_draining = body["reason"] == "draining" || is_in("draining_grants");
        if answer.status == 410 || is_in("ended_grants") {
            history.ended(resource, held.token, answer);
            held.until = held.until.min(answer.received);
            return false;
        }
        if is_draining && held.is_forced {
            return false;
        }
        if is_draining || answer.status != 200 {
            history
                .broken(About::grant(held.token), format!("a renewal of {}: {answer}", held.token));
            return false;
        }
        // The validity ended before the response came, and a loss is final.
        if answer.received > held.until {
            return false;
        }
        history.renewed(resource, held.token, answer);
        held.until = held.until.max(answer.sent + answer.valid_for());
        true
    }

    pub(super) fn release(&mut self, all: &[Held], route: &Route) {
        for held in all {
            self.scene.history.releasing(&held.request.resource, held.token);
        }
        match route {
            Route::Single => all.iter().for_each(|held| self.release_one(held)),
            Route::Batch => {
                let bodies: Vec<Value> = all.iter().map(Held::to_body).collect();
                for (held, answer) in all.iter().zip(self.post_batch("release", &bodies)) {
                    self.take_release(held, &answer);
                }
            }
            Route::Lease(lease) => self.end_lease(all, lease),
        }
    }

    fn release_one(&mut self, held: &Held) {
        let mut tries = 0;
        let answer = self.persist(|client| {
            tries += 1;
            client.try_post("/v1/release-lock", &held.to_body())
        });
        let Some(answer) = answer else { return };
        if tries == 1 && answer.json()["released"] == false {
            self.scene.history.broken(
                About::grant(held.token),
                format!("{} was released before: {answer}", held.token),
            );
        }
        self.take_release(held, &answer);
    }

    fn end_lease(&mut self, all: &[Held], lease: &str) {
        let path = format!("/v1/leases/{lease}");
        let answer = self.persist(|client| client.try_call("DELETE", &path, &[], b""));
        let Some(answer) = answer else { return };
        for held in all {
            let may_have_ended_alone = held.is_forced || held.request.claim.is_some();
            if !may_have_ended_alone {
                self.take_release(held, &answer);
            }
        }
    }

    fn take_release(&self, held: &Held, answer: &Response) {
        let history = &self.scene.history;
        let resource = &held.request.resource;
        let has_ended_its_lease_before =
            held.request.lease.is_some() && answer.json()["how"] == "released";
        // An attempt without an answer may have released it, and a trim has dropped that record.
        let is_forgotten =
            self.scene.workload.has(Feature::SmallHistory) && answer.json()["how"].is_null();
        match answer.status {
            200 => history.released(resource, held.token),
            410 if has_ended_its_lease_before => history.released(resource, held.token),
            410 if is_forgotten => {}
            410 => history.ended(resource, held.token, answer),
            _ => history
                .broken(About::grant(held.token), format!("a release of {}: {answer}", held.token)),
        }
    }
}
