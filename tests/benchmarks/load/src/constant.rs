//! The upper bound: Leasehold's HTTP stack, parsing the same requests and returning constants.
//!
//! With a log it is the `durable` server: the same stack and a thread that syncs, without consensus,
//! lock rules, history or metrics.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::path::Path;
use std::task::{Context, Waker};

use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse, fn_service};
use actix_web::error::{ErrorBadRequest, ErrorInternalServerError};
use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{App, HttpResponse, HttpServer};
use futures_util::StreamExt as _;
use serde::Deserialize;

use crate::plain_log::{GroupCommit, PlainLog};

/// A grant of realistic size.
const GRANT: &[u8] = br#"{"resource":"bench/1234-5/17","token":1048576,"lease_id":"6f1c0a52d93b4e87a0c4f51b7d2e9836","client_id":"w17","mode":"exclusive","ttl_ms":60000,"expires_in_ms":60000,"valid_for_ms":59940,"granted_at":"2026-01-01T00:00:00.000Z","waited_ms":0,"policies":[]}"#;

const RELEASED: &[u8] = br#"{"released":true}"#;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Acquire<'a> {
    resource: &'a str,
    client_id: &'a str,
    ttl_ms: u64,
    wait_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Release<'a> {
    resource: &'a str,
    token: u64,
}

/// The body and the token of the answer to a valid request. It uses the fields, so that parsing is
/// not optimised away.
fn constant(path: &str, body: &[u8]) -> Option<(&'static [u8], Option<&'static str>)> {
    match path {
        "/v1/acquire-lock" => {
            let ask: Acquire<'_> = serde_json::from_slice(body).ok()?;
            (ask.ttl_ms > ask.wait_ms.unwrap_or(0) / 1_000 && ask.resource != ask.client_id)
                .then_some((GRANT, Some("1048576")))
        }
        "/v1/release-lock" => {
            let ask: Release<'_> = serde_json::from_slice(body).ok()?;
            (ask.token > 0 && !ask.resource.is_empty()).then_some((RELEASED, None))
        }
        "/readyz" => Some((b"{}", None)),
        _ => None,
    }
}

async fn answer(
    log: Option<GroupCommit>,
    request: ServiceRequest,
) -> actix_web::Result<ServiceResponse> {
    let (http, mut payload) = request.into_parts();
    // The clients write a request at once. The connection polls again when it has passed the body
    // on, so a waker would only cause one more poll.
    let mut quiet = Context::from_waker(Waker::noop());
    let body = poll_fn(|_| payload.poll_next_unpin(&mut quiet)).await.transpose()?;
    let known = constant(http.path(), &body.unwrap_or_default());
    let (body, token) = known.ok_or_else(|| ErrorBadRequest("not a request of the benchmark"))?;
    if let Some(log) = log
        && !log.commit().await
    {
        return Err(ErrorInternalServerError("the sync failed"));
    }
    let mut answer = HttpResponse::with_body(StatusCode::OK, BoxBody::new(body));
    let fixed = [("content-type", "application/json"), ("leasehold-revision", "2097152")];
    for (name, value) in fixed.into_iter().chain(token.map(|token| ("fencing-token", token))) {
        answer.headers_mut().insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    Ok(ServiceResponse::new(http, answer))
}

/// Prints the address and serves until killed.
pub(crate) fn serve(listen: SocketAddr, sync_in: Option<&Path>) -> anyhow::Result<()> {
    let log = sync_in.map(PlainLog::open).transpose()?.map(GroupCommit::start);
    actix_web::rt::System::new().block_on(async {
        let server = HttpServer::new(move || {
            let log = log.clone();
            App::new().default_service(fn_service(move |request| answer(log.clone(), request)))
        })
        .tcp_nodelay(true)
        .bind(listen)?;
        for addr in server.addrs() {
            println!("constant answers on http://{addr} ");
        }
        server.run().await?;
        Ok(())
    })
}
