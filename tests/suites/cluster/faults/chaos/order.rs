//! Waiters get a lock in the order of their arrival, while the load goes on.
//!
//! The history also looks for a wrong order, but the random load seldom builds a queue that can
//! show one. So this check builds such a queue itself.

use leasehold_harness::{Client, Value, ask, json, with, within};

use super::Chaos;
use crate::TIMEOUT;

const ACQUIRE: &str = "/v1/acquire-lock";

impl Chaos<'_, '_> {
    pub(super) fn assert_order_of_waiters(&mut self) {
        let [first, second] = within(TIMEOUT, "two waiters are served within one term", || {
            // An election detaches all waiters, and a detached waiter may be passed.
            let term = self.term()?;
            let tokens = self.serve_two_waiters()?;
            (self.term()? == term).then_some(tokens)
        });
        assert!(first < second, "the first waiter was present and passed by the second");
        self.tell("InOrder", format_args!("tokens {first} and {second}"));
    }

    /// Returns the waiters' tokens in the order of their arrival, or `None` if a request fails.
    fn serve_two_waiters(&self) -> Option<[u64; 2]> {
        let resource = format!("order/{}", self.unique_name());
        let mut holder = self.client_of_leader()?;
        let request = ask(&resource, "holder", TIMEOUT.as_millis() as u64);
        let token = holder.try_post(ACQUIRE, &request).ok()?.json()["token"].as_u64()?;
        let first = self.join_queue(&resource, "first")?;
        let second = self.join_queue(&resource, "second")?;
        holder.try_post("/v1/release-lock", &json!({"resource": resource, "token": token})).ok()?;

        // Nobody releases these grants, so the lock passes on when the short TTL ends.
        let token_of = |mut waiter: Client| {
            let answer = waiter.read().ok()?;
            (answer.status == 200).then(|| answer.token())
        };
        Some([token_of(first)?, token_of(second)?])
    }

    /// Returns the waiter's connection once the waiter is in the queue.
    fn join_queue(&self, resource: &str, client_id: &str) -> Option<Client> {
        let mut waiter = self.client_of_leader()?;
        let request = ask(resource, client_id, self.mix.workload.ttl_min.as_millis() as u64);
        waiter.try_begin(ACQUIRE, &with(request, json!({"wait_ms": 20_000}))).ok()?;
        let is_queued = || {
            let lock = self.read(&format!("/v1/lock?resource={resource}"))?;
            lock["queue"].as_array()?.iter().any(|it| it["client_id"] == client_id).then_some(true)
        };
        let has_joined = within(TIMEOUT, "the waiter is queued or answered", || {
            if waiter.has_answer() { Some(false) } else { is_queued() }
        });
        has_joined.then_some(waiter)
    }

    fn term(&self) -> Option<u64> {
        self.read("/v1/cluster")?["term"].as_u64()
    }

    fn read(&self, path: &str) -> Option<Value> {
        Some(self.client_of_leader()?.try_call("GET", path, &[], b"").ok()?.json())
    }

    fn client_of_leader(&self) -> Option<Client> {
        let cluster = &*self.trial.cluster;
        cluster.node(cluster.leader()).try_client().ok()
    }
}
