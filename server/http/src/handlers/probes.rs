//! The health probes `/livez`, `/healthz` and `/readyz`, and `/metrics`. They read only this node's
//! memory, so they wait for neither the disk nor the leader, and admission control never refuses
//! them.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use actix_web::http::header::HeaderValue;
use leasehold_convert::ApiError;
use leasehold_wire::api::Health;
use prometheus::{Encoder as _, Registry, TextEncoder};

/// `/livez` and `/healthz`: succeed unless one of the process's threads is stuck.
///
/// The response says how long ago the leader changed. A client whose own node does not respond asks
/// this route, to learn whether the leader has changed.
pub(crate) async fn live(app: &App, _: &Request<'_>) -> Answered {
    match app.watchdog.stuck() {
        Some(name) => Err(ApiError::stuck(name)),
        None => Ok(healthy(app).with_leader_age(app.node.leader_age_ms())),
    }
}

/// `/readyz`: whether a load balancer should send requests to this node.
pub(crate) async fn ready_to_serve(app: &App, _: &Request<'_>) -> Answered {
    app.check_ready().map(|()| healthy(app))
}

pub(crate) async fn metrics(app: &App, _: &Request<'_>) -> Answered {
    render(&app.registry)
}

/// Renders a registry in the Prometheus text format.
pub(super) fn render(registry: &Registry) -> Answered {
    let mut body = Vec::with_capacity(64 << 10);
    let written = TextEncoder::new().encode(&registry.gather(), &mut body);
    let answer =
        Answer::bytes(body, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    written.map(|()| answer.no_store()).map_err(|cause| ApiError::internal(cause.to_string()))
}

fn healthy(app: &App) -> Answer {
    let cluster_id = app.node.served_cluster().map(|id| id.to_string());
    Answer::json(&Health::new(cluster_id)).no_store()
}
