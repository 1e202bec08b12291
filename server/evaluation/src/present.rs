//! Shows an operator which of the present holders and waiters a policy would affect.
//!
//! Each holder and waiter is evaluated as if it made its request now. That is a dry run, which
//! changes no grant and no queue. A [`Trial`] is the policy version that is tried, with its
//! settings and its pattern of locks.
//!
//! The result appears in two places: in a back-test, beside the verdicts on recorded requests, and
//! in the response when somebody changes which locks a policy applies to.

use super::{Evaluator, input};
use leasehold_convert::ApiError;
use leasehold_core::outcome::Grant;
use leasehold_core::row::Ticket;
use leasehold_core::{LeaseId, LockTable, Owner, ResourceName, Scope};
use leasehold_node::{AtRevision, date_of, group_of};
use leasehold_policy_host::{Inquiry, Question, Trial};
use leasehold_wire::api::{
    Affected, Backtest, Backtested, Binding, BindingMode, CoverageGap, PolicyOperation, Present,
};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// The time limit for evaluating the holders, and again for the waiters. An operator is waiting for
/// the response, so the rest are reported as skipped.
const TIME_MAX: Duration = Duration::from_millis(500);
/// The most affected holders that are listed by name, and the most waiters. The other lists of a
/// back-test have the same limit.
const NAMED_MAX: u64 = 50;

impl Evaluator {
    /// Runs a version of the policy `name` on the recorded requests, the holders and the waiters of
    /// the locks in `scope`, which are those that the caller may see.
    pub async fn backtest(
        self: &Arc<Self>,
        name: String,
        version: u64,
        asked: Backtest,
        scope: Scope,
    ) -> Result<AtRevision<Backtested>, ApiError> {
        let survey = self.policies.survey(Inquiry::Recording).await;
        let snapshot = self.snapshot(scope);
        let test = self.policies.run_test(move |engine| {
            let trial = engine.trial(&name, version, asked)?;
            let present = snapshot.of(&trial);
            let mut report = trial.backtest(&survey, |resource| snapshot.scope.covers(resource))?;
            report.present = Some(present);
            Ok(report)
        });
        test.await
    }

    /// Adds to a binding that has just been changed how many holders and waiters it matches and, if
    /// it is enforced, which of them it affects. If the node is too busy, the binding is returned
    /// as it is.
    pub async fn with_reach(self: &Arc<Self>, binding: Binding, scope: Scope) -> Binding {
        let snapshot = self.snapshot(scope);
        let mut described = binding.clone();
        let describe = move || {
            let engine = &snapshot.evaluator.policies.engine;
            let name = &described.name;
            let current = &described.current;
            described.matches = engine.matches(name, |matches| snapshot.count(matches));
            let is_in_use = described.matches.is_some_and(|it| it.locks + it.waiters > 0);
            if current.mode == BindingMode::Enforce && is_in_use {
                let asked = Backtest { binding: Some(name.clone()), ..Backtest::default() };
                let trial = engine.trial(&current.policy, current.version, asked);
                described.present = trial.ok().map(|trial| snapshot.of(&trial));
            }
            described
        };
        self.policies.run_if_idle(describe).await.unwrap_or(binding)
    }

    fn snapshot(self: &Arc<Self>, scope: Scope) -> TableSnapshot {
        TableSnapshot {
            evaluator: Arc::clone(self),
            table: self.node.copy_of_table(),
            scope,
            runtime: Handle::current(),
        }
    }
}

/// A copy of the lock table, with the holders and waiters of one moment. Its methods block, so call
/// them only on a thread of their own.
struct TableSnapshot {
    evaluator: Arc<Evaluator>,
    table: LockTable,
    scope: Scope,
    runtime: Handle,
}

/// The node had no time or no thread for an evaluation.
struct Skipped;

/// What a policy has said about the holders, or about the waiters.
#[derive(Default)]
struct Tally {
    evaluated: u64,
    affected: u64,
    skipped: u64,
    named: Vec<Affected>,
}

impl Tally {
    /// Evaluates each item until [`TIME_MAX`] is over, and counts the rest as skipped.
    fn of<T>(
        all: impl Iterator<Item = T>,
        evaluate: impl Fn(T) -> Result<Option<Affected>, Skipped>,
    ) -> Self {
        let mut tally = Self::default();
        let began = Instant::now();
        for one in all {
            let said = if began.elapsed() < TIME_MAX { evaluate(one) } else { Err(Skipped) };
            let Ok(affected) = said else {
                tally.skipped += 1;
                continue;
            };
            tally.evaluated += 1;
            tally.affected += u64::from(affected.is_some());
            if tally.affected <= NAMED_MAX {
                tally.named.extend(affected);
            }
        }
        tally
    }
}

impl TableSnapshot {
    /// The numbers of holders and of waiters whose lock `matches`.
    fn count(&self, matches: impl Fn(&str) -> bool) -> [usize; 2] {
        let holders = self.table.grants().filter(|it| matches(it.resource.as_str()));
        let waiters = self.table.tickets().filter(|it| matches(it.resource.as_str()));
        [holders.count(), waiters.count()]
    }

    /// Evaluates the holders and waiters that the trial matches, within the caller's scope.
    fn of(&self, trial: &Trial) -> Present {
        let is_tested =
            |lock: &ResourceName| trial.matches(lock.as_str()) && self.scope.covers(lock.as_str());
        let grants = self.table.grants().filter(|grant| is_tested(&grant.resource));
        let holders = Tally::of(grants, |grant| self.holder(trial, grant));
        let tickets = self.table.tickets().filter(|ticket| is_tested(&ticket.resource));
        let waiters = Tally::of(tickets, |ticket| self.waiter(trial, ticket));

        let mut present = Present::default();
        present.holders = holders.evaluated;
        present.holders_affected = holders.affected;
        present.waiters = waiters.evaluated;
        present.waiters_affected = waiters.affected;
        present.affected = [holders.named, waiters.named].concat();
        if let skipped @ 1.. = holders.skipped + waiters.skipped {
            let message = format!(
                "There was no time for {skipped} of the holders and waiters. Back-test a narrower pattern."
            );
            present.gaps.push(CoverageGap::new("out_of_time", message));
        }
        if trial.needs.holding && present.holders + present.waiters > 0 {
            let message = "Holders and waiters were evaluated with an empty `holding`, which the service does not keep.";
            present.gaps.push(CoverageGap::new("missing_facts", message));
        }
        present
    }

    /// Evaluates a holder: first its renewal, if the trial applies to renewals, and then the
    /// acquire that it would send if it did not have the lock. Returns `None` if neither is
    /// affected.
    fn holder(&self, trial: &Trial, grant: &Grant) -> Result<Option<Affected>, Skipped> {
        let Grant { resource, owner, mode, metadata, .. } = grant;
        let mut question =
            self.evaluator.gather(|_| trial.reads, resource, owner, *mode, metadata.as_ref());
        self.complete(&mut question, trial, resource, owner, grant.lease)?;
        question.facts.permits = grant.permit.map(|permit| permit.permits);
        let mut affected = None;
        if trial.evaluates_renewals() {
            let request = &mut question.input.request;
            request.operation = PolicyOperation::Renew;
            question.facts.held_ms =
                request.received_ms.saturating_sub(date_of(grant.granted_at_ms));
            affected = trial.affects(&question).map_err(|_| Skipped)?;
        }
        if affected.is_none() {
            input::as_if_not_held(&mut question);
            affected = trial.affects(&question).map_err(|_| Skipped)?;
        }
        if let Some(affected) = &mut affected {
            affected.token = Some(grant.token.0);
        }
        Ok(affected)
    }

    fn waiter(&self, trial: &Trial, ticket: &Ticket) -> Result<Option<Affected>, Skipped> {
        let Ticket { resource, owner, mode, metadata, .. } = ticket;
        let mut question =
            self.evaluator.gather(|_| trial.reads, resource, owner, *mode, metadata.as_ref());
        self.complete(&mut question, trial, resource, owner, ticket.lease)?;
        self.evaluator.place_in_queue(&mut question, Some(ticket));
        question.facts.permits = ticket.permits;
        let request = &mut question.input.request;
        request.priority = ticket.priority;
        // The lock table does not store how long a waiter is willing to wait. Any wait above 0
        // tells the policy that this is a waiter.
        request.wait_ms = 1;
        let is_on_lease = self.table.lease_view(ticket.lease, 0).is_some_and(|lease| !lease.single);
        question.needs_ttl_ms = self.evaluator.needs(is_on_lease.then_some(request.ttl_ms));
        trial.affects(&question).map_err(|_| Skipped)
    }

    /// Adds to a question the lease's TTL and, if the trial needs them, the number of locks of the
    /// client's group and the lock's previous grant.
    fn complete(
        &self,
        question: &mut Question,
        trial: &Trial,
        resource: &ResourceName,
        owner: &Owner,
        lease: LeaseId,
    ) -> Result<(), Skipped> {
        question.input.request.ttl_ms = self.table.lease(lease).map_or(0, |(_, ttl_ms)| ttl_ms);
        if let Some(by) = trial.grouping()
            && let Some(group) = group_of(&*by, resource, owner)
        {
            let load = &mut question.input.load;
            (load.client_held, load.client_queued) = self.evaluator.node.group_load(&by, group);
        }
        if trial.needs.previous {
            self.runtime.block_on(self.evaluator.add_previous(question)).map_err(|_| Skipped)?;
        }
        Ok(())
    }
}
