//! What a policy is told about a request and the load.

use crate::request::Request;
use crate::to_wire;
use leasehold_core::command::{Acquire, Basis, Metadata, Mode};
use leasehold_core::outcome::Grant;
use leasehold_core::{Owner, ResourceName};
use leasehold_node::Node;
use leasehold_wire::{PolicyHolder, PolicyInput, PolicyLoad, PolicyOperation, PolicyRequest};
use std::time::Instant;

/// The TTL that an acquire asks for; `None` if its lease is not live.
pub(super) fn ttl_ms(node: &Node, acquire: &Acquire) -> Option<u64> {
    match acquire.basis {
        Basis::Single { ttl_ms, .. } => Some(ttl_ms),
        Basis::Explicit { lease } => node.live_lease(lease).map(|(_, ttl_ms)| ttl_ms),
    }
}

pub(super) fn of_acquire(request: &Request, acquire: &Acquire, wait_ms: u64) -> PolicyInput {
    let Acquire { resource, owner, mode, metadata, .. } = acquire;
    let mut input = gather(request, resource, owner, *mode, metadata.as_ref());
    input.request.ttl_ms = ttl_ms(request.node(), acquire).unwrap_or(0);
    input.request.wait_ms = wait_ms;
    input.request.priority = acquire.priority;
    input
}

pub(super) fn of_renewal(request: &Request, grant: &Grant, ttl_ms: u64) -> PolicyInput {
    let Grant { resource, owner, mode, metadata, .. } = grant;
    let mut input = gather(request, resource, owner, *mode, metadata.as_ref());
    input.request.operation = PolicyOperation::Renew;
    input.request.ttl_ms = ttl_ms;
    input
}

fn gather(
    request: &Request,
    resource: &ResourceName,
    owner: &Owner,
    mode: Mode,
    metadata: Option<&Metadata>,
) -> PolicyInput {
    let (app, now) = (&request.app, Instant::now());
    let age_ms = u64::try_from((now - request.call.received).as_millis()).unwrap_or(u64::MAX);
    let anonymous = owner.principal == app.anonymous.principal;
    let load = app.node.load(resource, owner);
    let holders = load.holders.iter().map(|holder| PolicyHolder {
        client_id: holder.grant.owner.client.as_str().to_owned(),
        held_ms: load.now_ms.saturating_sub(holder.grant.granted_at_ms),
        remaining_ms: holder.expires_in_ms.unwrap_or(0),
    });
    let [p50_us, p99_us] = app.latency.percentiles(now);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ready_for_policies, request_to};
    use crate::{admission, from_wire};
    use futures_util::FutureExt as _;

    #[actix_web::test]
    async fn a_policy_is_told_the_request_and_the_load_as_they_are() {
        let alone = ready_for_policies().await;
        let (request, node) = (request_to(&alone), &alone.app.node);
        let any = vec![("key", Some([0].into()))];
        node.write_catalog(request.call, 0, any, None).await.expect("the first write");
        let json = |resource: &str, client: &str| {
            let rest = r#""ttl_ms":600000,"wait_ms":60000,"metadata":{"k":"v"}"#;
            format!(r#"{{"resource":"{resource}","client_id":"{client}",{rest}}}"#)
        };
        let ask = |resource, client| {
            let body = json(resource, client);
            let shape = leasehold_wire::parse(body.as_bytes()).expect("an acquire");
            from_wire::acquire(shape, None, &request.rules()).expect("it is valid").0
        };
        let acquire =
            |resource, client| admission::acquire(&request, ask(resource, client), 60_000);
        acquire("pay/x", "holder").await.expect("it is free");
        let mut waiter = Box::pin(acquire("pay/x", "a"));
        assert!((&mut waiter).now_or_never().is_none());
        acquire("own/1", "a").await.expect("it is free");
        let mut unapplied = Box::pin(acquire("own/2", "a"));
        // It counts the same if the log's thread is quick enough to apply it.
        let _ = (&mut unapplied).now_or_never();

        let PolicyInput { request: told, load } = of_acquire(&request, &ask("pay/x", "a"), 60_000);
        let asked: PolicyRequest = serde_json::from_str(&json("pay/x", "a")).expect("a request");
        let received_ms = told.received_ms;
        assert_eq!(told, PolicyRequest { domain: "pay".into(), received_ms, ..asked });
        assert_eq!((load.queue_depth, load.client_held, load.client_queued), (1, 2, 1));
        let holder = &load.resource_holders[0];
        assert_eq!(holder.client_id, "holder");
        let measured = [received_ms, holder.remaining_ms, load.p50_us, load.node_limit.into()];
        assert!(!measured.contains(&0), "{measured:?}");
        drop((waiter, unapplied));
        node.shutdown().await;
    }
}
