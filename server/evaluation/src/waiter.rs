//! Judges a request again while it waits: at each part of a long wait, and at each change of a binding.
//!
//! The hand-over of a lock runs no policy. A waiter that is refused leaves its queue by a command first.

use super::{Evaluator, Verdict, input};
use leasehold_core::command::Acquire;
use leasehold_core::row::Ticket;
use leasehold_node::{Call, Failure, Granted, Stop, Wait, Warden};
use leasehold_policy_host::{Chain, Occasion, Terms};
use leasehold_util::metrics::GaugeGuard;
use leasehold_wire::api::{Code, PolicyOperation, Problem};
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

impl Evaluator {
    /// The ticket that this request repeats. The core refuses other content under the same id.
    pub(crate) fn waiting(&self, acquire: &Acquire) -> Option<Arc<Ticket>> {
        self.node.ticket_of(acquire).filter(|ticket| {
            (&ticket.resource, ticket.mode, ticket.permits, &ticket.metadata)
                == (&acquire.resource, acquire.mode, acquire.permits, &acquire.metadata)
        })
    }

    /// Of the terms only the wait counts: the ticket has its TTL cap and its priority already.
    pub(crate) async fn again(
        &self,
        call: Call,
        chain: Chain,
        acquire: &Acquire,
        wait_ms: u64,
    ) -> Verdict<Terms> {
        let mut question = self.of_acquire((call, &chain), acquire, wait_ms, |_| 0);
        question.occasion = Occasion::Waiting;
        if let Some(ticket) = self.node.ticket_of(acquire) {
            question.facts.waited_ms =
                question.input.request.received_ms.saturating_sub(ticket.asked_at_ms);
        }
        input::without_itself(&mut question);
        let waited_ms = question.facts.waited_ms;
        let mut terms = Terms { waited_ms, ..self.run(call, chain, question).await? };
        // Without any wait the repeat would be a try, which leaves the ticket in its queue.
        terms.wait_ms = terms.wait_ms.map(|wait_ms| wait_ms.max(1));
        Ok(terms)
    }

    /// Runs an acquire that was judged by the catalog's version `seen`, with the result `terms`. The
    /// outer error is a refusal by a later version.
    pub(crate) async fn propose(
        &self,
        (call, acquire, wait): (Call, Acquire, Wait),
        seen: u64,
        terms: &mut Terms,
        turn: impl Send,
    ) -> Verdict<Result<Granted, Failure>> {
        let _waiting = (wait.ms > 0).then(|| GaugeGuard::new(&self.waiting));
        // The repeat of a granted request is no waiter.
        if wait.ms == 0 || self.node.token_of(&acquire).is_some() {
            return Ok(self.node.acquire_in_turn(call, acquire, wait, turn, &mut ()).await);
        }
        let (asked, ends) = (acquire.clone(), call.received + Duration::from_millis(wait.ms));
        let mut waiter =
            Waiter { judge: self, asked, seen, terms, ends, shortened: false, refusal: None };
        let acquired = self.node.acquire_in_turn(call, acquire, wait, turn, &mut waiter).await;
        match (acquired, waiter.refusal) {
            (Err(Failure::WaitTimeout(_) | Failure::Refused(_)), Some(refusal)) => Err(refusal),
            (acquired, _) => Ok(acquired),
        }
    }
}

struct Waiter<'a> {
    judge: &'a Evaluator,
    asked: Acquire,
    /// The version of the catalog that has judged it.
    seen: u64,
    terms: &'a mut Terms,
    ends: Instant,
    /// Whether a changed binding has set `ends`.
    shortened: bool,
    refusal: Option<Box<Problem<'static>>>,
}

impl Warden for Waiter<'_> {
    async fn alerted(&mut self) {
        tokio::select! {
            biased;
            Some(_) = self.judge.node.catalog_changed(self.seen) => {}
            () = tokio::time::sleep_until(self.ends.into()), if self.shortened => {}
            else => pending().await,
        }
    }

    async fn review(&mut self) -> Option<Stop> {
        let Evaluator { node, policies, .. } = self.judge;
        let before = std::mem::replace(&mut self.seen, node.catalog_version());
        // If the catalog cannot be read now, the next part of the wait is refused.
        let _ = policies.sync().await;
        let chain = policies.engine.chain(self.asked.resource.as_str(), PolicyOperation::Acquire);
        if let Some(chain) = chain.filter(|chain| chain.changed_since(before)) {
            let call = Call::now();
            let left_ms = self.ends.saturating_duration_since(call.received).as_millis() as u64;
            match self.judge.again(call, chain, &self.asked, left_ms).await {
                Ok(Terms { wait_ms: Some(wait_ms), wait_by, waited_ms, .. }) => {
                    self.terms.waited_ms = waited_ms;
                    self.ends = call.received + Duration::from_millis(wait_ms);
                    self.shortened = true;
                    (self.terms.wait_ms, self.terms.wait_by) = (Some(wait_ms), wait_by);
                }
                Ok(_) => {}
                Err(refusal) => {
                    let is_denial = self.refusal.insert(refusal).code == Code::PolicyDenied;
                    return Some(if is_denial { Stop::Denied } else { Stop::Unjudged });
                }
            }
        }
        (self.shortened && self.ends <= Instant::now()).then_some(Stop::TimedOut)
    }
}
