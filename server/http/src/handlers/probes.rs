//! `/livez`, `/readyz`, `/healthz`, `/metrics`: never shed, and none waits for anything.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use actix_web::http::header::HeaderValue;
use leasehold_convert::ApiError;
use leasehold_wire::api::Health;
use prometheus::{Encoder as _, Registry, TextEncoder};

/// Whether the process can serve. It cannot while one of its threads is stuck.
///
/// A client whose own node is silent asks this, to learn whether the leader has changed.
pub(crate) async fn live(app: &App, _: &Request<'_>) -> Answered {
    match app.watchdog.stuck() {
        Some(name) => Err(ApiError::stuck(name)),
        None => Ok(healthy(app).with_leader_age(app.node.leader_age_ms())),
    }
}

/// Whether a load balancer should send requests here.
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
