//! `GET /v1/backup`: the whole state as one file, streamed at the reader's pace.
//!
//! An incomplete backup fails as a transfer: it lacks the last chunk, or with HTTP/1.0 its
//! connection is reset. The file also has its own end mark.

use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::request::Request;
use actix_web::http::Method;
use actix_web::http::header::{HeaderValue, USER_AGENT};
use bytes::Bytes;
use futures_util::stream;
use leasehold_node::backup::Backup;
use leasehold_wire::api::{BackupSaved, Empty};
use std::io;

const BACKUP: HeaderValue = HeaderValue::from_static("application/octet-stream");

const FIRST_RELEASE: &str = "the request has no User-Agent header, so the backup is in the format \
    of release 0.1.0: its grants lack client addresses, last renewals and the metadata of ended \
    leases";

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    if request.head.method == Method::HEAD {
        return Ok(Answer::stream(stream::empty(), BACKUP));
    }
    // `leasehold backup` of release 0.1.0 sends none, and discards a file that it cannot read.
    let backup = app.node.backup(!request.head.headers.contains_key(USER_AGENT)).await?;
    let first_release = backup.is_for_first_release();
    let revision = backup.revision();
    let answer = Answer::stream(stream::unfold(backup, next), BACKUP).at(revision);
    answer::with_warnings(
        Ok(answer),
        first_release.then(|| FIRST_RELEASE.to_owned()).into_iter().collect(),
    )
}

/// `POST /v1/backup/saved`
pub(crate) async fn saved(app: &App, request: &Request<'_>) -> Answered {
    request.body_or_default::<Empty>()?;
    app.metrics.last_backup.set((app.node.wall_clock_ms() / 1_000).cast_signed());
    Ok(Answer::json(&BackupSaved { node: app.node.id() }).no_store())
}

async fn next(mut backup: Backup) -> Option<(io::Result<Bytes>, Backup)> {
    match backup.next().await {
        Ok(bytes) => Some((Ok(Bytes::from(bytes?)), backup)),
        Err(failure) => {
            tracing::error!(?failure, "a backup download was cut short");
            Some((Err(io::Error::other("the backup is incomplete")), backup))
        }
    }
}
