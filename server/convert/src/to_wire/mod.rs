//! Converts the node's results about locks, leases and clients to the JSON types of the API.
//!
//! A *grant* is one client's hold on a lock, and belongs to a *lease*, which expires unless it is
//! renewed. A grant is *draining* while an operator's forced release waits for it to run out.

pub mod cluster;
pub mod history;
pub mod holders;
pub mod job;
pub mod network;

use leasehold_core::command::{EndedHow, LeftHow, Metadata, Mode, PolicyVerdict};
use leasehold_core::outcome::{CycleStep, Grant};
use leasehold_core::row::LostGrant;
use leasehold_core::{LeaseId, Principal};
use leasehold_node::{
    ClientStatus, DrainingGrant, FenceStatus, Granted, Holder, LeaseStatus, LockStatus,
    LockSummary, Page, Released, Renewed, WaiterStatus,
};
use leasehold_wire::api::{self, HexId, Time};
use std::net::IpAddr;
use std::sync::Arc;

/// Converts a record's *stamp*, the time that is stored with it, to the wall-clock time that the
/// API shows. Stamps follow the wall clock but never decrease, so the two differ if that clock was
/// set back.
#[must_use]
pub fn date(stamp_ms: u64) -> Time {
    Time(leasehold_node::date_of(stamp_ms))
}

/// The answer to an acquire.
pub fn granted(granted: &Granted) -> api::Grant<'_> {
    let grant = &*granted.grant;
    let mut shape = api::Grant::new(
        grant.resource.as_str(),
        grant.token.0,
        hex(grant.lease),
        grant.owner.client.as_str(),
        mode(grant.mode),
        date(grant.granted_at_ms),
    );
    shape.ttl_ms = granted.ttl_ms;
    shape.expires_in_ms = granted.validity.expires_in_ms;
    shape.valid_for_ms = granted.validity.valid_for_ms;
    shape.remaining_ms = Some(granted.validity.remaining_ms);
    shape.waited_ms = granted.waited_ms;
    // A policy's notes are for operators, so the client does not get them.
    shape.policies = policies(grant.policies.as_deref()).into_iter().map(without_notes).collect();
    shape.slot = grant.permit.map(|permit| permit.slot);
    shape.permits = grant.permit.map(|permit| permit.permits);
    shape
}

/// The policies' verdicts on a grant.
pub fn policies(verdicts: Option<&[PolicyVerdict]>) -> Vec<api::PolicyVerdict<'_>> {
    let shapes = verdicts.into_iter().flatten().map(|verdict| {
        let mut shape = api::PolicyVerdict::new(&*verdict.name, &*verdict.version, verdict.word());
        shape.notes = verdict.notes().map(Into::into).collect();
        shape
    });
    shapes.collect()
}

fn without_notes(mut verdict: api::PolicyVerdict<'_>) -> api::PolicyVerdict<'_> {
    verdict.notes.clear();
    verdict
}

/// The token that a holder may show to its storage. A shared grant has none, because its holder
/// does not exclude other holders.
pub fn fencing_token(grant: &Grant) -> Option<u64> {
    (grant.mode == Mode::Exclusive).then_some(grant.token.0)
}

/// The answer to a renewal.
pub fn renewed(renewed: &Renewed) -> api::Renewed<'static> {
    let validity = &renewed.validity;
    let mut shape = api::Renewed::new(validity.expires_in_ms, validity.valid_for_ms);
    shape.remaining_ms = Some(validity.remaining_ms);
    shape.ended_grants = ended_grants(&renewed.lost);
    shape.draining_grants = draining_grants(&renewed.draining);
    shape
}

/// Converts the grants of a lease that an operator is force-releasing, with the time that each has
/// left.
pub fn draining_grants(grants: &[DrainingGrant]) -> Vec<api::DrainingGrant<'static>> {
    let shape = |grant: &DrainingGrant| api::DrainingGrant {
        resource: owned(grant.resource.as_str()),
        token: grant.token.0,
        expires_in_ms: grant.validity.expires_in_ms,
        valid_for_ms: grant.validity.valid_for_ms,
    };
    grants.iter().map(shape).collect()
}

/// Converts the grants that have ended while their lease lives on, so that the holder learns of the
/// loss.
pub fn ended_grants(lost: &[LostGrant]) -> Vec<api::EndedGrant<'static>> {
    let shape = |lost: &LostGrant| api::EndedGrant {
        resource: owned(lost.resource.as_str()),
        token: lost.token.0,
        how: ended_how(lost.how).into(),
        ended_at: date(lost.ended_at_ms),
    };
    lost.iter().map(shape).collect()
}

/// The answer to a release.
pub fn released(released: &Released) -> api::Released {
    match released {
        Released::Now => api::Released::now(),
        Released::Before => api::Released::already(),
    }
}

/// One lock with its holders and waiters.
pub fn lock(status: &LockStatus) -> api::Lock<'_> {
    let mut shape = api::Lock::new(status.resource.as_str(), holders(&status.holders));
    shape.queue = status.queue.iter().map(waiter).collect();
    shape.queue_length = status.queue_length;
    shape.last_token = status.last_token.map(|token| token.0);
    shape.predicted_wait_ms = status.prediction.map(|it| it.wait.as_millis() as u64);
    shape.typical_hold_ms = status.prediction.map(|it| it.hold.as_millis() as u64);
    shape.semaphore = semaphore(status.permits, &status.holders, status.holders_total);
    shape.election = is_election(&status.holders);
    shape
}

/// A page of locks.
pub fn locks(page: &Page<LockSummary>) -> api::Page<'_, api::LockSummary<'_>> {
    self::page(page, lock_summary)
}

fn lock_summary(summary: &LockSummary) -> api::LockSummary<'_> {
    let holders = summary.holders.iter().map(holder_in_brief).collect();
    let mut shape = api::LockSummary::new(summary.resource.as_str(), holders);
    shape.holders_total = summary.holders_total;
    shape.queue_length = summary.queue_length;
    shape.waiting_since = summary.waiting_since_ms.map(date);
    shape.semaphore = semaphore(summary.permits, &summary.holders, summary.holders_total);
    shape.election = is_election(&summary.holders);
    shape
}

/// Whether the lock is used for a leader election, which the holder's metadata marks.
fn is_election(holders: &[Holder]) -> bool {
    holders.first().is_some_and(|holder| holder.grant.is_elected())
}

/// Describes a semaphore, or returns `None` for an ordinary lock. `listed` are the holders whose
/// slots are shown, and `total` counts all holders.
pub fn semaphore(permits: Option<u16>, listed: &[Holder], total: usize) -> Option<api::Semaphore> {
    let slots = listed.iter().filter_map(|Holder { grant, .. }| {
        grant.permit.map(|permit| api::Slot::new(permit.slot, grant.token.0, permit.permits))
    });
    permits.map(|permits| api::Semaphore::new(permits, total, slots.collect()))
}

/// The name of a principal, unless it is the anonymous one.
pub fn principal(principal: &Principal) -> Option<std::borrow::Cow<'static, str>> {
    (!principal.is_anonymous()).then(|| owned(principal.as_str()))
}

/// One waiter of a queue.
pub fn waiter(waiter: &WaiterStatus) -> api::Waiter<'_> {
    let mut shape = api::Waiter::new(waiter.position, waiter.client_id.as_str(), mode(waiter.mode));
    shape.priority = waiter.priority;
    shape.waiting_ms = waiter.waiting_ms;
    // A waiter is `attached` while it has an open request. It is `called` when its turn has come,
    // and the lock is kept for it while the policies check it again.
    shape.attached = waiter.attached;
    shape.called = waiter.called;
    shape.address = address(waiter.address);
    shape.metadata = waiter.metadata.as_ref().map(metadata);
    shape.principal = principal(&waiter.principal);
    shape.permits = waiter.permits;
    shape
}

/// The holders of a lock.
pub fn holders(holders: &[Holder]) -> Vec<api::Holder<'static>> {
    let in_full = |holder: &Holder| {
        let mut shape = holder_in_brief(holder);
        shape.metadata = holder.grant.metadata.as_ref().map(metadata);
        shape.lease_metadata = holder.lease_metadata.as_ref().map(metadata);
        shape
    };
    holders.iter().map(in_full).collect()
}

/// A holder without its metadata, which would make a page of locks, with up to 8,000 holders, too
/// large.
fn holder_in_brief(holder: &Holder) -> api::Holder<'static> {
    let grant = &holder.grant;
    let mut shape = api::Holder::new(
        owned(grant.owner.client.as_str()),
        grant.token.0,
        mode(grant.mode),
        date(grant.granted_at_ms),
    );
    shape.expires_in_ms = holder.expires_in_ms;
    shape.draining = grant.draining;
    shape.address = address(grant.address);
    shape.renewed_at = holder.renewed_at_ms.map(Time);
    shape.principal = principal(&grant.owner.principal);
    shape
}

fn address(address: Option<IpAddr>) -> Option<std::borrow::Cow<'static, str>> {
    address.map(|address| address.to_string().into())
}

/// A client's metadata.
pub fn metadata(pairs: &Metadata) -> api::Metadata<'static> {
    api::Metadata(pairs.iter().map(|(name, value)| (owned(name), owned(value))).collect())
}

/// A lease, with its grants and the locks that it is waiting for.
pub fn lease(status: &LeaseStatus) -> api::Lease<'_> {
    let grant = |grant: &Arc<Grant>| api::LeaseGrant {
        resource: owned(grant.resource.as_str()),
        token: grant.token.0,
        mode: mode(grant.mode),
        granted_at: date(grant.granted_at_ms),
    };
    let waiting_for = status.waiting_for.iter().map(|resource| resource.as_str().into());
    let mut shape = lease_summary(status);
    shape.grants = Some(status.grants.iter().map(grant).collect());
    shape.waiting_for = Some(waiting_for.collect());
    shape
}

/// A lease with only the numbers of its grants and waits, for lists.
pub fn lease_summary(status: &LeaseStatus) -> api::Lease<'_> {
    let mut shape = api::Lease::new(
        hex(status.id),
        status.client_id.as_str(),
        status.ttl_ms,
        date(status.opened_at_ms),
    );
    shape.single = status.single;
    shape.earliest_end_in_ms = status.earliest_end_in_ms;
    shape.latest_end_in_ms = status.latest_end_in_ms;
    shape.grants_total = status.grants_total;
    shape.waiting_total = status.waiting_total;
    shape.address = address(status.address);
    shape.renewed_at = status.renewed_at_ms.map(Time);
    shape.metadata = status.metadata.as_ref().map(metadata);
    shape.principal = principal(&status.principal);
    shape
}

/// Converts a page of any list, using `item` for each entry.
pub fn page<'a, T, W>(page: &'a Page<T>, item: impl Fn(&'a T) -> W) -> api::Page<'a, W> {
    let next_cursor = page.next.as_deref().map(Into::into);
    api::Page { next_cursor, items: page.items.iter().map(item).collect(), total: page.total }
}

/// A page of clients.
pub fn clients(page: &Page<ClientStatus>) -> api::Page<'_, api::ClientSummary<'_>> {
    let item = |ClientStatus { view, lease }: &ClientStatus| api::ClientSummary {
        client_id: owned(view.owner.client.as_str()),
        principal: owned(view.owner.principal.as_str()),
        leases: view.leases.into(),
        grants: view.grants.into(),
        waiting: view.tickets.into(),
        address: lease.as_ref().and_then(|lease| address(lease.address)),
        renewed_at: lease.as_ref().and_then(|lease| lease.renewed_at_ms).map(Time),
        metadata: lease.as_ref().and_then(|lease| lease.metadata.as_ref()).map(metadata),
    };
    self::page(page, item)
}

/// The waits that form a deadlock.
pub fn cycle(steps: &[CycleStep]) -> Vec<api::CycleStep<'static>> {
    let shape = |CycleStep { owner, resource }: &CycleStep| {
        let mut step = api::CycleStep::new(owned(owner.client.as_str()), owned(resource.as_str()));
        step.principal = principal(&owner.principal);
        step
    };
    steps.iter().map(shape).collect()
}

/// The answer to a fence check.
pub fn fence(status: FenceStatus) -> api::FenceChecked {
    api::FenceChecked {
        current: status.current,
        highest_token: status.highest_token.map(|token| token.0),
    }
}

/// A lease's id in the type that is written as hexadecimal digits.
pub fn hex(lease: LeaseId) -> HexId {
    HexId(lease.0)
}

/// Converts a lock's mode, exclusive or shared, to the API's enum.
pub fn mode(mode: Mode) -> api::Mode {
    match mode {
        Mode::Exclusive => api::Mode::Exclusive,
        Mode::Shared => api::Mode::Shared,
    }
}

/// The word for how a grant has ended.
pub fn ended_how(how: EndedHow) -> &'static str {
    history::ended_word(how).as_str()
}

fn left_how(how: LeftHow) -> &'static str {
    match how {
        LeftHow::TimedOut => "timed_out",
        LeftHow::Disconnected => "disconnected",
        LeftHow::Cancelled => "cancelled",
        LeftHow::LeaseEnded => "lease_ended",
        LeftHow::Deadlock => "would_deadlock",
        LeftHow::Denied => "denied",
    }
}

fn owned(text: &str) -> std::borrow::Cow<'static, str> {
    text.to_owned().into()
}
