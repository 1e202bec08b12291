//! Reads a policy or a form, within limits of size, time and uploads at once.

use super::body;
use crate::app::App;
use crate::dashboard::FORM_MAX;
use crate::failure::Fault;
use crate::overload::SHORT_TIMEOUT;
use crate::routes::Body;
use actix_web::dev::Payload;
use actix_web::http::header::{self, HeaderMap};
use bytes::Bytes;
use futures_util::StreamExt as _;
use leasehold_policy_host::sandbox::{Step, Tier};
use leasehold_wire::{Code, Problem};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

pub(crate) const WASM: &str = "application/wasm";
/// The last is the default of curl.
const TYPES: [&str; 3] = [WASM, "application/octet-stream", "application/x-www-form-urlencoded"];
/// Uploads that a node has in memory, whether it compiles or forwards them.
pub(crate) const AT_ONCE: usize = 4;
/// What an upload may take beyond the time-out of any body.
const TIME_A_MIB: Duration = Duration::from_secs(2);
/// For how long, and how much, a refused upload is read and dropped.
const DRAIN_MAX: Duration = Duration::from_secs(10);
const DRAIN_BYTES_MAX: usize = 64 << 20;

/// The room for uploads on one node.
#[derive(Debug)]
pub(crate) struct Uploads(Arc<Semaphore>);

impl Default for Uploads {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(AT_ONCE)))
    }
}

impl Uploads {
    pub(crate) fn take(&self) -> Result<Room, Fault> {
        let permit = Arc::clone(&self.0).try_acquire_owned().map_err(|_| {
            let detail = format!("the node is busy with {AT_ONCE} other uploads: try again");
            crate::overload::refusal(Code::Overloaded, "uploads", AT_ONCE, detail)
        })?;
        Ok(Room { bytes: Bytes::new(), _permit: permit })
    }
}

/// The room for one upload.
pub(crate) struct Room {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl Room {
    /// Ties the room to the bytes, because a compilation outlives a client that hangs up.
    pub(crate) fn fill(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Self { bytes, ..self })
    }
}

impl AsRef<[u8]> for Room {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The whole upload.
pub(crate) async fn read(
    app: &App,
    kind: Body,
    headers: &HeaderMap,
    payload: &mut Payload,
) -> Result<Bytes, Fault> {
    let read = within_limits(app, kind, headers, payload).await;
    let cut_off = |fault: &Fault| matches!(fault.problem.status, 400 | 408);
    if read.as_ref().is_err_and(|fault| !cut_off(fault)) {
        // Many clients send all before they read, and would see a reset instead of the refusal.
        let _ = timeout(DRAIN_MAX, drain(payload)).await;
    }
    read
}

async fn within_limits(
    app: &App,
    kind: Body,
    headers: &HeaderMap,
    payload: &mut Payload,
) -> Result<Bytes, Fault> {
    let (uploads, fields_max) = match kind {
        Body::Form => {
            return body::read(headers, payload, FORM_MAX, app.settings.body_timeout).await;
        }
        Body::FormWithWasm => (&app.dashboard.uploads, FORM_MAX),
        _ => check_type(headers).map(|()| (&app.uploads, 0))?,
    };
    let tier = if app.settings.large_policies { Tier::Large } else { Tier::Standard };
    let (size, size_max) = (body::announced(headers), tier.limits().upload_bytes);
    let mib = size.unwrap_or(size_max).min(size_max) >> 20;
    let within = app.settings.body_timeout + TIME_A_MIB * mib as u32;
    let room = uploads.take()?;
    match body::read(headers, payload, size_max + fields_max, within).await {
        Err(fault) if fault.problem.code == Code::TooLarge => {
            // The size of a form is not that of its file.
            Err(too_large(size.filter(|_| fields_max == 0), size_max))
        }
        read => Ok(room.fill(read?)),
    }
}

fn check_type(headers: &HeaderMap) -> Result<(), Fault> {
    let known = headers.get(header::CONTENT_TYPE).is_none_or(|value| {
        let essence = value.to_str().unwrap_or_default().split(';').next().unwrap_or_default();
        TYPES.iter().any(|known| essence.trim().eq_ignore_ascii_case(known))
    });
    if known && !headers.contains_key(header::CONTENT_ENCODING) {
        return Ok(());
    }
    let detail = "the body is the .wasm file itself, as application/wasm and not compressed: \
                  with curl, use --data-binary @FILE";
    let problem = Problem::new(415, Code::UnsupportedMediaType, detail);
    Err(Problem { expected: Some(WASM.into()), ..problem }.into())
}

fn too_large(size: Option<usize>, max: usize) -> Fault {
    let size = size.map_or_else(|| format!("more than {max}"), |size| size.to_string());
    let mut detail = format!("the policy has {size} bytes, and the limit is {max}");
    let large = Tier::Large.limits().upload_bytes;
    if max < large {
        detail.push_str(&format!(": nodes that run with --large-policies take {large}"));
    }
    let problem = Problem::new(422, Code::InvalidPolicy, detail);
    Problem { max: Some(max as u64), reason: Some(Step::Size.name().into()), ..problem }.into()
}

async fn drain(payload: &mut Payload) {
    let mut dropped = 0;
    while dropped < DRAIN_BYTES_MAX
        && let Ok(Some(Ok(chunk))) = timeout(SHORT_TIMEOUT, payload.next()).await
    {
        dropped += chunk.len();
    }
}
