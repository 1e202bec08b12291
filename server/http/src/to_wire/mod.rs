//! Converts the node's results to wire shapes.

pub(crate) mod cluster;
pub(crate) mod history;
pub(crate) mod network;

use leasehold_core::command::{EndedHow, LeftHow, Metadata, Mode, PolicyVerdict};
use leasehold_core::outcome::{CycleStep, Grant};
use leasehold_core::row::LostGrant;
use leasehold_core::{LeaseId, Principal};
use leasehold_node::{
    ClientStatus, DrainingGrant, FenceStatus, Granted, Holder, LeaseStatus, LockStatus,
    LockSummary, Page, Released, Renewed, WaiterStatus,
};
use leasehold_wire::{self as wire, HexId, Time};
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) fn granted(granted: &Granted) -> wire::Grant<'_> {
    let grant = &*granted.grant;
    wire::Grant {
        resource: grant.resource.as_str().into(),
        token: grant.token.0,
        lease_id: hex(grant.lease),
        client_id: grant.owner.client.as_str().into(),
        mode: mode(grant.mode),
        ttl_ms: granted.ttl_ms,
        expires_in_ms: granted.validity.expires_in_ms,
        valid_for_ms: granted.validity.valid_for_ms,
        remaining_ms: Some(granted.validity.remaining_ms),
        granted_at: Time(grant.granted_at_ms),
        waited_ms: granted.waited_ms,
        policies: policies(grant.policies.as_deref()).into_iter().map(without_notes).collect(),
    }
}

pub(crate) fn policies(verdicts: Option<&[PolicyVerdict]>) -> Vec<wire::PolicyVerdict<'_>> {
    let shapes = verdicts.into_iter().flatten().map(|verdict| wire::PolicyVerdict {
        name: (&*verdict.name).into(),
        version: (&*verdict.version).into(),
        verdict: verdict.word().into(),
        notes: verdict.notes().map(Into::into).collect(),
    });
    shapes.collect()
}

fn without_notes(verdict: wire::PolicyVerdict<'_>) -> wire::PolicyVerdict<'_> {
    wire::PolicyVerdict { notes: Vec::new(), ..verdict }
}

/// The token for storage. A shared grant does not fence.
pub(crate) fn fencing_token(grant: &Grant) -> Option<u64> {
    (grant.mode == Mode::Exclusive).then_some(grant.token.0)
}

pub(crate) fn renewed(renewed: &Renewed) -> wire::Renewed<'static> {
    wire::Renewed {
        expires_in_ms: renewed.validity.expires_in_ms,
        valid_for_ms: renewed.validity.valid_for_ms,
        remaining_ms: Some(renewed.validity.remaining_ms),
        ended_grants: ended_grants(&renewed.lost),
        draining_grants: draining_grants(&renewed.draining),
    }
}

pub(crate) fn draining_grants(grants: &[DrainingGrant]) -> Vec<wire::DrainingGrant<'static>> {
    let shape = |grant: &DrainingGrant| wire::DrainingGrant {
        resource: owned(grant.resource.as_str()),
        token: grant.token.0,
        expires_in_ms: grant.validity.expires_in_ms,
        valid_for_ms: grant.validity.valid_for_ms,
    };
    grants.iter().map(shape).collect()
}

pub(crate) fn ended_grants(lost: &[LostGrant]) -> Vec<wire::EndedGrant<'static>> {
    let shape = |lost: &LostGrant| wire::EndedGrant {
        resource: owned(lost.resource.as_str()),
        token: lost.token.0,
        how: ended_how(lost.how).into(),
        ended_at: Time(lost.ended_at_ms),
    };
    lost.iter().map(shape).collect()
}

pub(crate) fn released(released: &Released) -> wire::Released {
    match released {
        Released::Now => wire::Released { released: true, reason: None },
        Released::Before => {
            wire::Released { released: false, reason: Some(wire::NotReleased::AlreadyReleased) }
        }
    }
}

pub(crate) fn lock(status: &LockStatus) -> wire::WithPrincipals<wire::LockWithWait<'_>> {
    let lock = wire::Lock {
        resource: status.resource.as_str().into(),
        state: state(&status.holders),
        holders: holders(&status.holders),
        queue: status.queue.iter().map(waiter).collect(),
        queue_length: status.queue_length,
        last_token: status.last_token.map(|token| token.0),
    };
    let shape = wire::LockWithWait {
        lock,
        predicted_wait_ms: status.prediction.map(|it| it.wait.as_millis() as u64),
        typical_hold_ms: status.prediction.map(|it| it.hold.as_millis() as u64),
    };
    with_holders(shape, &status.holders, status.holders_total, status.permits)
}

/// Adds the principals and slots of the `listed` holders, of `total` in all.
pub(crate) fn with_holders<T>(
    shape: T,
    listed: &[Holder],
    total: usize,
    permits: Option<u16>,
) -> wire::WithPrincipals<T> {
    let mut shape = wire::WithPrincipals::new(shape, Vec::new());
    let principals = || listed.iter().map(|holder| &holder.grant.owner.principal);
    if !principals().all(Principal::is_anonymous) {
        shape.holder_principals = principals().map(Principal::to_string).collect();
    }
    let slots = listed.iter().filter_map(|Holder { grant, .. }| {
        grant.permit.map(|permit| wire::Slot::new(permit.slot, grant.token.0, permit.permits))
    });
    shape.semaphore = permits.map(|permits| wire::Semaphore::new(permits, total, slots.collect()));
    shape
}

pub(crate) fn with_slot<T>(shape: T, grant: &Grant) -> wire::WithSlot<T> {
    let (slot, permits) = grant.permit.map(|permit| (permit.slot, permit.permits)).unzip();
    wire::WithSlot::new(shape, slot, permits)
}

/// The name of a principal, unless it is the anonymous one.
pub(crate) fn principal(principal: &Principal) -> Option<String> {
    (!principal.is_anonymous()).then(|| principal.to_string())
}

pub(crate) fn locks(
    page: &Page<LockSummary>,
) -> wire::Page<'_, wire::WithPrincipals<wire::LockSummary<'_>>> {
    let item = |summary: &LockSummary| wire::LockSummary {
        resource: owned(summary.resource.as_str()),
        state: state(&summary.holders),
        holders: summary.holders.iter().map(holder_in_brief).collect(),
        holders_total: summary.holders_total,
        queue_length: summary.queue_length,
        waiting_since: summary.waiting_since_ms.map(Time),
    };
    self::page(page, |summary| {
        with_holders(item(summary), &summary.holders, summary.holders_total, summary.permits)
    })
}

fn state(holders: &[Holder]) -> wire::LockState {
    if holders.is_empty() { wire::LockState::Free } else { wire::LockState::Held }
}

pub(crate) fn waiter(waiter: &WaiterStatus) -> wire::Waiter<'_> {
    wire::Waiter {
        position: waiter.position,
        client_id: waiter.client_id.as_str().into(),
        mode: mode(waiter.mode),
        priority: waiter.priority,
        waiting_ms: waiter.waiting_ms,
        attached: waiter.attached,
        address: address(waiter.address),
        metadata: waiter.metadata.as_ref().map(metadata),
    }
}

pub(crate) fn holders(holders: &[Holder]) -> Vec<wire::Holder<'static>> {
    let in_full = |holder: &Holder| wire::Holder {
        metadata: holder.grant.metadata.as_ref().map(metadata),
        lease_metadata: holder.lease_metadata.as_ref().map(metadata),
        ..holder_in_brief(holder)
    };
    holders.iter().map(in_full).collect()
}

/// Without metadata: a page of locks has up to 8,000 holders.
fn holder_in_brief(holder: &Holder) -> wire::Holder<'static> {
    let grant = &holder.grant;
    wire::Holder {
        client_id: owned(grant.owner.client.as_str()),
        token: grant.token.0,
        mode: mode(grant.mode),
        granted_at: Time(grant.granted_at_ms),
        expires_in_ms: holder.expires_in_ms,
        draining: grant.draining,
        metadata: None,
        lease_metadata: None,
        address: address(grant.address),
        renewed_at: holder.renewed_at_ms.map(Time),
    }
}

fn address(address: Option<IpAddr>) -> Option<std::borrow::Cow<'static, str>> {
    address.map(|address| address.to_string().into())
}

pub(crate) fn metadata(pairs: &Metadata) -> wire::Metadata<'static> {
    wire::Metadata(pairs.iter().map(|(name, value)| (owned(name), owned(value))).collect())
}

/// A lease with its grants and tickets.
pub(crate) fn lease(status: &LeaseStatus) -> wire::LeaseWithPrincipal<'_> {
    let grant = |grant: &Arc<Grant>| wire::LeaseGrant {
        resource: owned(grant.resource.as_str()),
        token: grant.token.0,
        mode: mode(grant.mode),
        granted_at: Time(grant.granted_at_ms),
    };
    let waiting_for = status.waiting_for.iter().map(|resource| resource.as_str().into());
    let mut shape = lease_summary(status);
    shape.lease.grants = Some(status.grants.iter().map(grant).collect());
    shape.lease.waiting_for = Some(waiting_for.collect());
    shape
}

pub(crate) fn lease_summary(status: &LeaseStatus) -> wire::LeaseWithPrincipal<'_> {
    let lease = wire::Lease {
        lease_id: hex(status.id),
        client_id: status.client_id.as_str().into(),
        ttl_ms: status.ttl_ms,
        opened_at: Time(status.opened_at_ms),
        single: status.single,
        earliest_end_in_ms: status.earliest_end_in_ms,
        latest_end_in_ms: status.latest_end_in_ms,
        grants_total: status.grants_total,
        waiting_total: status.waiting_total,
        grants: None,
        waiting_for: None,
        address: address(status.address),
        renewed_at: status.renewed_at_ms.map(Time),
        metadata: status.metadata.as_ref().map(metadata),
    };
    wire::LeaseWithPrincipal::new(lease, principal(&status.principal))
}

pub(crate) fn page<'a, T, W>(page: &'a Page<T>, item: impl Fn(&'a T) -> W) -> wire::Page<'a, W> {
    let next_cursor = page.next.as_deref().map(Into::into);
    wire::Page { next_cursor, items: page.items.iter().map(item).collect(), total: page.total }
}

pub(crate) fn clients(page: &Page<ClientStatus>) -> wire::Page<'_, wire::ClientSummary<'_>> {
    let item = |ClientStatus { view, lease }: &ClientStatus| wire::ClientSummary {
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

pub(crate) fn cycle(steps: &[CycleStep]) -> Vec<wire::CycleStep<'static>> {
    let shape = |step: &CycleStep| wire::CycleStep {
        client_id: owned(step.owner.client.as_str()),
        resource: owned(step.resource.as_str()),
    };
    steps.iter().map(shape).collect()
}

pub(crate) fn fence(status: FenceStatus) -> wire::FenceChecked {
    wire::FenceChecked {
        current: status.current,
        highest_token: status.highest_token.map(|token| token.0),
    }
}

pub(crate) fn hex(lease: LeaseId) -> HexId {
    HexId(lease.0)
}

pub(crate) fn mode(mode: Mode) -> wire::Mode {
    match mode {
        Mode::Exclusive => wire::Mode::Exclusive,
        Mode::Shared => wire::Mode::Shared,
    }
}

pub(crate) fn ended_how(how: EndedHow) -> &'static str {
    match how {
        EndedHow::Released => "released",
        EndedHow::Expired => "expired",
        EndedHow::Forced => "forced",
        EndedHow::Revoked => "revoked",
        EndedHow::PassedOn => "passed_on",
        EndedHow::Restored => "restored",
        EndedHow::Cancelled => "cancelled",
    }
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
