//! `GET /v1/backup`, which streams the whole state as one file at the reader's pace, and `POST
//! /v1/backup/saved`.
//!
//! A backup that fails halfway must not look complete. So the HTTP transfer fails too: it lacks its
//! last chunk, or with HTTP/1.0 the connection is reset. The file also has an end mark of its own.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use actix_web::http::Method;
use actix_web::http::header::HeaderValue;
use bytes::Bytes;
use futures_util::stream;
use leasehold_node::backup::Backup;
use leasehold_wire::api::{BackupSaved, Empty};
use std::io;

const BACKUP: HeaderValue = HeaderValue::from_static("application/octet-stream");

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    if request.head.method == Method::HEAD {
        return Ok(Answer::stream(stream::empty(), BACKUP));
    }
    let backup = app.node.backup().await?;
    let revision = backup.revision();
    Ok(Answer::stream(stream::unfold(backup, next), BACKUP).at(revision))
}

/// `POST /v1/backup/saved`: sets the metric for the time of the last backup. The download does not
/// set it, because only the client knows whether the file has reached its disk.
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
