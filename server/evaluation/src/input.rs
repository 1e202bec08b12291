//! Builds the input for policies: a [`Question`] that describes one request and the load on the
//! service.
//!
//! A *chain* is the *bindings* (policies with their settings) that match the request's lock. Only
//! those parts of the load are gathered that the chain needs. The load includes *counts*: how many
//! locks the client holds and waits for, as `(held, queued)`. A binding can ask for the counts of a
//! *group* instead, such as all clients of one principal. A *ticket* is a waiter's place in a
//! lock's queue.

use super::Evaluator;
use super::quota_mutexes::QuotaKey;
use leasehold_convert::to_wire;
use leasehold_core::command::{Acquire, Basis, Metadata, Mode};
use leasehold_core::outcome::Grant;
use leasehold_core::row::Ticket;
use leasehold_core::{Owner, ResourceName};
use leasehold_node::date_of;
use leasehold_node::{Failure, group_of};
use leasehold_policy_host::{Chain, LoadParts, Occasion, Question};
use leasehold_util::group::Grouping;
use leasehold_wire::api::{
    PolicyHolder, PolicyInput, PolicyLoad, PolicyOperation, PolicyRequest, PreviousGrant,
};
use std::time::Instant;

impl Evaluator {
    /// The TTL that an acquire asks for; `None` if its lease is not live.
    ///
    /// The run of a job refuses plain tries for its at-least time, as a lock with that TTL would. So
    /// the policies judge the longer of the two, and their cap limits those refusals too.
    pub(crate) fn ttl_ms(&self, acquire: &Acquire) -> Option<u64> {
        match acquire.basis {
            Basis::Single { ttl_ms, .. } if let Some(job) = &acquire.job => {
                Some(ttl_ms.max(job.at_least_ms.min(self.node.limits().ttl_max_ms)))
            }
            Basis::Single { ttl_ms, .. } => Some(ttl_ms),
            Basis::Explicit { lease } => self.node.live_lease(lease).map(|(_, ttl_ms)| ttl_ms),
        }
    }

    /// The question for an acquire that arrives.
    ///
    /// `earlier` returns how many acquires of a client or group were allowed earlier in the same
    /// batch. The node does not count those yet, so they are added here.
    pub(crate) fn of_acquire(
        &self,
        chain: &Chain,
        acquire: &Acquire,
        wait_ms: u64,
        earlier: impl Fn(QuotaKey) -> u32,
    ) -> Question {
        let Acquire { resource, owner, mode, metadata, .. } = acquire;
        let mut question = self.gather(
            |now_ms| chain.wanted_load(now_ms),
            resource,
            owner,
            *mode,
            metadata.as_ref(),
        );
        let Question { input, facts, .. } = &mut question;
        input.request.ttl_ms = self.ttl_ms(acquire).unwrap_or(0);
        input.request.wait_ms = wait_ms;
        input.request.priority = acquire.priority;
        input.load.client_held += earlier(QuotaKey::Client(owner.clone()));
        facts.holding =
            acquire.holding.iter().map(|held| held.resource.as_str().to_owned()).collect();
        facts.permits = acquire.permits;
        let on_lease = matches!(acquire.basis, Basis::Explicit { .. });
        question.needs_ttl_ms = self.needs(on_lease.then_some(input.request.ttl_ms));
        question.address = acquire.address;
        question.counts = self.counts(chain, resource, owner, earlier);
        question
    }

    /// The question for an acquire that is already waiting. `ticket` is `None` while the acquire is
    /// still on its way to the log.
    pub(crate) fn of_waiter(
        &self,
        chain: &Chain,
        acquire: &Acquire,
        ticket: Option<&Ticket>,
        wait_ms: u64,
    ) -> Question {
        let mut question = self.of_acquire(chain, acquire, wait_ms, |_| 0);
        self.place_in_queue(&mut question, ticket);
        question
    }

    /// Adjusts a question for a request that is already waiting, so that it does not count against
    /// itself.
    ///
    /// The queue's depth becomes the number of waiters ahead of it. No waiter of its client or
    /// group is counted, because otherwise each of them would be refused because of the others.
    pub(crate) fn place_in_queue(&self, question: &mut Question, ticket: Option<&Ticket>) {
        question.occasion = Occasion::Waiting;
        // If `queued` is 0, the request has not reached the queue yet. The node counts an acquire
        // that is on its way to the log in `held`, so subtract it there.
        change_counts(question, |(held, queued)| (held.saturating_sub(u32::from(queued == 0)), 0));
        let Some(ticket) = ticket else { return };
        let Question { input, facts, .. } = question;
        facts.waited_ms = input.request.received_ms.saturating_sub(date_of(ticket.asked_at_ms));
        question.earlier_cap_ms = ticket.ttl_cap_ms;
        // `pressure` says that the policies may read the queue's depth.
        if question.gathered.pressure {
            input.load.queue_depth =
                self.node.waiters_before(ticket).try_into().unwrap_or(u32::MAX);
        }
    }

    /// The question for the renewal of `grant`, whose lease has the TTL `ttl_ms`. `new_ttl_ms` is
    /// the TTL that the renewal asks for, if any.
    pub(crate) fn of_renewal(
        &self,
        chain: &Chain,
        grant: &Grant,
        ttl_ms: u64,
        new_ttl_ms: Option<u64>,
    ) -> Question {
        let Grant { resource, owner, mode, metadata, .. } = grant;
        let mut question = self.gather(
            |now_ms| chain.wanted_load(now_ms),
            resource,
            owner,
            *mode,
            metadata.as_ref(),
        );
        let Question { input, facts, .. } = &mut question;
        input.request.operation = PolicyOperation::Renew;
        input.request.ttl_ms = new_ttl_ms.unwrap_or(ttl_ms);
        facts.held_ms = input.request.received_ms.saturating_sub(date_of(grant.granted_at_ms));
        facts.permits = grant.permit.map(|permit| permit.permits);
        question.needs_ttl_ms = self.needs(new_ttl_ms.filter(|new_ttl_ms| *new_ttl_ms > ttl_ms));
        question.address = grant.address;
        question.counts = self.counts(chain, resource, owner, |_| 0);
        question
    }

    /// Adds the lock's previous grant, which it reads from the history.
    pub(crate) async fn add_previous(&self, question: &mut Question) -> Result<(), Failure> {
        let resource = ResourceName::parse(&question.input.request.resource);
        let resource = resource.map_err(|wrong| Failure::Internal(wrong.to_string()))?;
        let record = self.node.previous_grant(resource).await?;
        question.facts.previous = record.map(|record| {
            PreviousGrant::new(
                to_wire::history::ended_word(record.how),
                date_of(record.ended_at_ms),
            )
        });
        question.knows_previous = true;
        // Read the time again. The previous grant may have ended during the read, and a policy must
        // not see its end in the future.
        question.input.request.received_ms = self.node.wall_clock_ms();
        Ok(())
    }

    /// The value of `Question::needs_ttl_ms` for a TTL that a policy cannot shorten, such as that
    /// of an existing lease. A lower cap then denies the request. No cap is below the service's
    /// shortest TTL, so a TTL up to that always passes, and gives `None`.
    pub(crate) fn needs(&self, ttl_ms: Option<u64>) -> Option<u64> {
        ttl_ms.filter(|ttl_ms| *ttl_ms > self.node.limits().ttl_min_ms)
    }

    /// The counts of the request's group, for each binding of the chain that counts by groups.
    fn counts(
        &self,
        chain: &Chain,
        resource: &ResourceName,
        owner: &Owner,
        earlier: impl Fn(QuotaKey) -> u32,
    ) -> Vec<(u32, u32)> {
        let counts = chain.groupings().map(|(by, _)| {
            let Some(group) = group_of(&*by, resource, owner) else { return (0, 0) };
            let (held, queued) = self.node.group_load(&by, group);
            (held + earlier(QuotaKey::Group(group)), queued)
        });
        counts.collect()
    }

    /// Builds the part of a question that acquires and renewals have in common. `wanted_at` is
    /// given the current time, and returns which parts of the load to gather.
    pub(crate) fn gather(
        &self,
        wanted_at: impl FnOnce(u64) -> LoadParts,
        resource: &ResourceName,
        owner: &Owner,
        mode: Mode,
        metadata: Option<&Metadata>,
    ) -> Question {
        let now_ms = self.node.wall_clock_ms();
        let anonymous = owner.principal.is_anonymous();
        let request = PolicyRequest {
            resource: resource.as_str().to_owned(),
            domain: resource.domain().to_owned(),
            client_id: owner.client.as_str().to_owned(),
            principal: if anonymous { "" } else { owner.principal.as_str() }.to_owned(),
            mode: to_wire::mode(mode),
            metadata: metadata.map(to_wire::metadata).unwrap_or_default(),
            received_ms: now_ms,
            ..PolicyRequest::default()
        };
        let gathered = wanted_at(now_ms);
        let mut load = match gathered.pressure {
            true => self.pressure(resource, now_ms),
            false => PolicyLoad::default(),
        };
        if gathered.counts {
            (load.client_held, load.client_queued) = self.node.client_load(owner);
        }
        Question { input: PolicyInput { request, load }, gathered, ..Question::default() }
    }

    /// The load on the lock and on the node, which is all of the load except the client's counts.
    fn pressure(&self, resource: &ResourceName, now_ms: u64) -> PolicyLoad {
        let load = self.node.load(resource);
        let holders = load.holders.iter().map(|holder| PolicyHolder {
            client_id: holder.grant.owner.client.as_str().to_owned(),
            held_ms: now_ms.saturating_sub(date_of(holder.grant.granted_at_ms)),
            remaining_ms: holder.expires_in_ms.unwrap_or(0),
        });
        let [p50_us, p99_us] = self.latency.percentiles(Instant::now());
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        PolicyLoad {
            queue_depth: count(load.queue_depth),
            resource_holders: holders.collect(),
            node_inflight: count(load.proposals),
            node_limit: count(load.proposals_max),
            p50_us,
            p99_us,
            raft_lag: load.raft_lag,
            ..PolicyLoad::default()
        }
    }
}

/// Turns a question about a holder into the acquire that the holder would send if it did not have
/// the lock yet. Otherwise its own grant would count against it, for example under a quota.
pub(crate) fn as_if_not_held(question: &mut Question) {
    change_counts(question, |(held, _)| (held.saturating_sub(1), 0));
    let PolicyInput { request, load } = &mut question.input;
    request.operation = PolicyOperation::Acquire;
    load.queue_depth = 0;
    load.resource_holders.retain(|holder| holder.client_id != request.client_id);
    question.facts.held_ms = 0;
}

/// Applies `change` to the counts of the client and of each of its groups.
fn change_counts(question: &mut Question, change: impl Fn((u32, u32)) -> (u32, u32)) {
    let load = &mut question.input.load;
    (load.client_held, load.client_queued) = change((load.client_held, load.client_queued));
    question.counts.iter_mut().for_each(|counts| *counts = change(*counts));
}

/// The client and the groups whose counts this acquire adds to.
pub(crate) fn counted(chain: &Chain, acquire: &Acquire) -> Vec<QuotaKey> {
    let groups = chain.groupings().filter_map(|(by, _)| group(&*by, acquire));
    groups.chain([QuotaKey::Client(acquire.owner.clone())]).collect()
}

/// The keys of the mutexes that must be held while this acquire is evaluated: those of its client
/// and groups, where an enforced binding reads their counts.
///
/// If the verdict can vary from one moment to the next, the request's own key is included.
/// Otherwise one attempt of the request could be denied while a concurrent one is granted.
pub(crate) fn enforced_counts(chain: &Chain, acquire: &Acquire) -> Vec<QuotaKey> {
    let enforced = chain.groupings().filter(|(_, is_enforced)| *is_enforced);
    let groups = enforced.filter_map(|(by, _)| group(&*by, acquire));
    let client = chain.enforces_counts().then(|| QuotaKey::Client(acquire.owner.clone()));
    let request = match &acquire.request_id {
        Some(id) if chain.varies() => Some(QuotaKey::Request(acquire.owner.clone(), id.clone())),
        _ => None,
    };
    groups.chain(client).chain(request).collect()
}

fn group(by: &dyn Grouping, acquire: &Acquire) -> Option<QuotaKey> {
    group_of(by, &acquire.resource, &acquire.owner).map(QuotaKey::Group)
}
