//! Reads a request body that is not JSON: the Wasm file of a policy, or a form of the dashboard.
//!
//! Such a body can have many megabytes. So its timeout grows with its size, and only a few files
//! are in memory at a time.

use super::body::{self, Chunks};
use crate::bounds::{Bounds, SHORT_TIMEOUT};
use crate::router::Body;
use crate::settings::Settings;
use actix_web::http::header::{self, HeaderMap};
use bytes::Bytes;
use futures_util::StreamExt as _;
use leasehold_convert::ApiError;
use leasehold_policy_host::sandbox::{Step, Tier};
use leasehold_wire::api::{Code, Problem};
use std::time::Duration;
use tokio::time::timeout;

pub(crate) const WASM: &str = "application/wasm";
/// The content types that are accepted for a policy. The last is the default of curl.
const TYPES: [&str; 3] = [WASM, "application/octet-stream", "application/x-www-form-urlencoded"];
/// The maximum size of a form, not counting its file.
pub(crate) const FORM_MAX: usize = 256 << 10;
/// The time that an upload gets for each MiB, in addition to the timeout of any body.
const TIME_A_MIB: Duration = Duration::from_secs(2);
/// For how long the rest of a refused upload is read and discarded.
const DRAIN_MAX: Duration = Duration::from_secs(10);
const DRAIN_BYTES_MAX: usize = 64 << 20;

/// Reads the whole body, or refuses it.
pub(crate) async fn read(
    settings: &Settings,
    bounds: &Bounds,
    kind: Body,
    headers: &HeaderMap,
    payload: &mut impl Chunks,
) -> Result<Bytes, ApiError> {
    let read = within_limits(settings, bounds, kind, headers, payload).await;
    // After a 400 or 408 the body has broken off or stalled, so there is nothing to drain.
    let cut_off = |error: &ApiError| matches!(error.problem.status, 400 | 408);
    if read.as_ref().is_err_and(|error| !cut_off(error)) {
        // Many clients send their whole body before they read the response. If the connection were
        // closed now, they would see a reset instead of the refusal.
        let _ = timeout(DRAIN_MAX, drain(payload)).await;
    }
    read
}

async fn within_limits(
    settings: &Settings,
    bounds: &Bounds,
    kind: Body,
    headers: &HeaderMap,
    payload: &mut impl Chunks,
) -> Result<Bytes, ApiError> {
    // `uploads` limits how many such bodies are in memory. `fields_max` is the room for a form's
    // fields beside the file, and so is 0 for a bare file.
    let (uploads, fields_max) = match kind {
        Body::Form => {
            return body::read(headers, payload, FORM_MAX, settings.body_timeout).await;
        }
        Body::FormWithWasm => (&bounds.forms, FORM_MAX),
        _ => check_type(headers).map(|()| (&bounds.uploads, 0))?,
    };
    let tier = if settings.large_policies { Tier::Large } else { Tier::Standard };
    let (size, size_max) = (body::announced(headers), tier.limits().upload_bytes);
    let mib = size.unwrap_or(size_max).min(size_max) >> 20;
    let within = settings.body_timeout + TIME_A_MIB * mib as u32;
    // Take a place in `uploads`. `hold` ties it to the bytes, so it is freed only with them.
    let in_flight = uploads.take()?;
    match body::read(headers, payload, size_max + fields_max, within).await {
        Err(error) if error.problem.code == Code::TooLarge => {
            // The error does not quote the size of a form, because that is not the size of its
            // file.
            Err(too_large(size.filter(|_| fields_max == 0), size_max))
        }
        read => Ok(in_flight.hold(read?)),
    }
}

fn check_type(headers: &HeaderMap) -> Result<(), ApiError> {
    let known = headers.get(header::CONTENT_TYPE).is_none_or(|value| {
        let essence = value.to_str().unwrap_or_default().split(';').next().unwrap_or_default();
        TYPES.iter().any(|known| essence.trim().eq_ignore_ascii_case(known))
    });
    if known && !headers.contains_key(header::CONTENT_ENCODING) {
        return Ok(());
    }
    let detail = "the upload's Content-Type or Content-Encoding is not supported: send the \
        policy's .wasm file uncompressed, as application/wasm; with curl, use --data-binary \
        @FILE";
    let mut problem = Problem::new(415, Code::UnsupportedMediaType, detail);
    problem.expected = Some(WASM.into());
    Err(problem.into())
}

fn too_large(size: Option<usize>, max: usize) -> ApiError {
    let mut detail = match size {
        Some(size) => format!("the policy has {size} bytes, and the limit is {max}"),
        None => format!("the policy is larger than the limit of {} MiB", max >> 20),
    };
    let large = Tier::Large.limits().upload_bytes;
    if max < large {
        detail.push_str(&format!(
            ": nodes that run with --large-policies accept up to {} MiB",
            large >> 20
        ));
    }
    let problem = Problem::new(422, Code::InvalidPolicy, detail);
    problem.with_max(max as u64).with_reason(Step::Size.name()).into()
}

async fn drain(payload: &mut impl Chunks) {
    let mut dropped = 0;
    while dropped < DRAIN_BYTES_MAX
        && let Ok(Some(Ok(chunk))) = timeout(SHORT_TIMEOUT, payload.next()).await
    {
        dropped += chunk.len();
    }
}
