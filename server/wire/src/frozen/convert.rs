//! Converts between the current types and the old forms, where the client's released calls need it.
//!
//! An old form drops the fields that it does not have.

use super::{Acquire, CycleStep, Grant, Holder, Operation, Problem, WithSlot};
use crate::api;

impl<'a> From<api::Problem<'a>> for Problem<'a> {
    fn from(current: api::Problem<'a>) -> Self {
        Self {
            kind: current.kind,
            title: current.title,
            status: current.status,
            code: current.code,
            detail: current.detail,
            trace_id: current.trace_id,
            field: current.field,
            allowed: current.allowed,
            min: current.min,
            max: current.max,
            expected: current.expected,
            policy: current.policy,
            version: current.version,
            reason_code: current.reason_code,
            reason: current.reason,
            domain: current.domain,
            holders: current.holders.map(each),
            holders_total: current.holders_total,
            queue_length: current.queue_length,
            waited_ms: current.waited_ms,
            position: current.position,
            cycle: current.cycle.map(each),
            how: current.how,
            ended_at: current.ended_at,
            token: current.token,
            current: current.current,
            request_id: current.request_id,
            retry_after_ms: current.retry_after_ms,
        }
    }
}

impl<'a> From<Problem<'a>> for api::Problem<'a> {
    fn from(old: Problem<'a>) -> Self {
        Self {
            kind: old.kind,
            title: old.title,
            trace_id: old.trace_id,
            field: old.field,
            allowed: old.allowed,
            min: old.min,
            max: old.max,
            expected: old.expected,
            policy: old.policy,
            version: old.version,
            reason_code: old.reason_code,
            reason: old.reason,
            domain: old.domain,
            holders: old.holders.map(each),
            holders_total: old.holders_total,
            queue_length: old.queue_length,
            waited_ms: old.waited_ms,
            position: old.position,
            cycle: old.cycle.map(each),
            how: old.how,
            ended_at: old.ended_at,
            token: old.token,
            current: old.current,
            request_id: old.request_id,
            retry_after_ms: old.retry_after_ms,
            ..Self::new(old.status, old.code, old.detail)
        }
    }
}

impl<'a> From<api::Holder<'a>> for Holder<'a> {
    fn from(current: api::Holder<'a>) -> Self {
        Self {
            client_id: current.client_id,
            token: current.token,
            mode: current.mode,
            granted_at: current.granted_at,
            expires_in_ms: current.expires_in_ms,
            draining: current.draining,
            metadata: current.metadata,
            lease_metadata: current.lease_metadata,
            address: current.address,
            renewed_at: current.renewed_at,
        }
    }
}

impl<'a> From<Holder<'a>> for api::Holder<'a> {
    fn from(old: Holder<'a>) -> Self {
        Self {
            expires_in_ms: old.expires_in_ms,
            draining: old.draining,
            metadata: old.metadata,
            lease_metadata: old.lease_metadata,
            address: old.address,
            renewed_at: old.renewed_at,
            ..Self::new(old.client_id, old.token, old.mode, old.granted_at)
        }
    }
}

impl<'a> From<api::CycleStep<'a>> for CycleStep<'a> {
    fn from(current: api::CycleStep<'a>) -> Self {
        Self { client_id: current.client_id, resource: current.resource }
    }
}

impl<'a> From<CycleStep<'a>> for api::CycleStep<'a> {
    fn from(old: CycleStep<'a>) -> Self {
        Self::new(old.client_id, old.resource)
    }
}

impl<'a> From<api::Grant<'a>> for WithSlot<Grant<'a>> {
    fn from(current: api::Grant<'a>) -> Self {
        let grant = Grant {
            resource: current.resource,
            token: current.token,
            lease_id: current.lease_id,
            client_id: current.client_id,
            mode: current.mode,
            ttl_ms: current.ttl_ms,
            expires_in_ms: current.expires_in_ms,
            valid_for_ms: current.valid_for_ms,
            remaining_ms: current.remaining_ms,
            granted_at: current.granted_at,
            waited_ms: current.waited_ms,
            policies: current.policies,
        };
        Self::new(grant, current.slot, current.permits)
    }
}

impl<'a> From<Acquire<'a>> for api::Acquire<'a> {
    fn from(old: Acquire<'a>) -> Self {
        Self {
            ttl_ms: old.ttl_ms,
            lease_id: old.lease_id,
            mode: old.mode,
            wait_ms: old.wait_ms,
            request_id: old.request_id,
            claim_ms: old.claim_ms,
            keep_place: old.keep_place,
            holding: old.holding,
            metadata: old.metadata,
            ..Self::new(old.resource, old.client_id)
        }
    }
}

impl<'a> From<Operation<'a>> for api::Operation<'a> {
    fn from(old: Operation<'a>) -> Self {
        match old {
            Operation::Acquire(request) => Self::Acquire(request.into()),
            Operation::Renew(request) => Self::Renew(request),
            Operation::Release(request) => Self::Release(request),
        }
    }
}

fn each<T: Into<U>, U>(items: Vec<T>) -> Vec<U> {
    items.into_iter().map(Into::into).collect()
}
