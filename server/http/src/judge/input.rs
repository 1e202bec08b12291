//! What a policy is told about a request and the load.

use super::Judge;
use crate::to_wire;
use leasehold_core::command::{Acquire, Basis, Metadata, Mode};
use leasehold_core::outcome::Grant;
use leasehold_core::{Owner, ResourceName};
use leasehold_node::Call;
use leasehold_wire::{PolicyHolder, PolicyInput, PolicyLoad, PolicyOperation, PolicyRequest};
use std::time::Instant;

impl Judge {
    /// The TTL that an acquire asks for; `None` if its lease is not live.
    pub(super) fn ttl_ms(&self, acquire: &Acquire) -> Option<u64> {
        match acquire.basis {
            Basis::Single { ttl_ms, .. } => Some(ttl_ms),
            Basis::Explicit { lease } => self.node.live_lease(lease).map(|(_, ttl_ms)| ttl_ms),
        }
    }

    pub(super) fn input_of_acquire(
        &self,
        call: Call,
        acquire: &Acquire,
        wait_ms: u64,
    ) -> PolicyInput {
        let Acquire { resource, owner, mode, metadata, .. } = acquire;
        let mut input = self.gather(call, resource, owner, *mode, metadata.as_ref());
        input.request.ttl_ms = self.ttl_ms(acquire).unwrap_or(0);
        input.request.wait_ms = wait_ms;
        input.request.priority = acquire.priority;
        input
    }

    pub(super) fn input_of_renewal(&self, call: Call, grant: &Grant, ttl_ms: u64) -> PolicyInput {
        let Grant { resource, owner, mode, metadata, .. } = grant;
        let mut input = self.gather(call, resource, owner, *mode, metadata.as_ref());
        input.request.operation = PolicyOperation::Renew;
        input.request.ttl_ms = ttl_ms;
        input
    }

    fn gather(
        &self,
        call: Call,
        resource: &ResourceName,
        owner: &Owner,
        mode: Mode,
        metadata: Option<&Metadata>,
    ) -> PolicyInput {
        let now = Instant::now();
        let age_ms = u64::try_from((now - call.received).as_millis()).unwrap_or(u64::MAX);
        let anonymous = owner.principal.is_anonymous();
        let load = self.node.load(resource, owner);
        let holders = load.holders.iter().map(|holder| PolicyHolder {
            client_id: holder.grant.owner.client.as_str().to_owned(),
            held_ms: load.now_ms.saturating_sub(holder.grant.granted_at_ms),
            remaining_ms: holder.expires_in_ms.unwrap_or(0),
        });
        let [p50_us, p99_us] = self.latency.percentiles(now);
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        PolicyInput {
            request: PolicyRequest {
                resource: resource.as_str().to_owned(),
                domain: resource.domain().to_owned(),
                client_id: owner.client.as_str().to_owned(),
                principal: if anonymous { "" } else { owner.principal.as_str() }.to_owned(),
                mode: to_wire::mode(mode),
                metadata: metadata.map(to_wire::metadata).unwrap_or_default(),
                received_ms: load.now_ms.saturating_sub(age_ms),
                ..PolicyRequest::default()
            },
            load: PolicyLoad {
                queue_depth: count(load.queue_depth),
                resource_holders: holders.collect(),
                client_held: load.client_held,
                client_queued: load.client_queued,
                node_inflight: count(load.proposals),
                node_limit: count(load.proposals_max),
                p50_us,
                p99_us,
                raft_lag: load.raft_lag,
            },
        }
    }
}
