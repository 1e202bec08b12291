//! `GET /ui/events`: the ticks at which an open page refreshes itself.

use crate::answer::{Answer, Answered};
use crate::request::Request;
use actix_web::http::Method;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use std::time::Duration;

/// A tick comes without a change too: ages move, and the page takes it as a heartbeat.
const TICK: Duration = Duration::from_secs(2);

pub(crate) async fn get(Request { app, head, .. }: Request) -> Answered {
    if head.method == Method::HEAD {
        return Ok(Answer::events(stream::empty()));
    }
    let permit = app.dashboard.streams.take()?;
    let mut stopping = app.stop_signal();
    let stopped = async move {
        let _permit = permit;
        // This cannot fail: `app` holds the sender.
        let _ = stopping.wait_for(|stopping| *stopping).await;
    };
    let ticks = stream::iter([Duration::ZERO]).chain(stream::repeat(TICK)).then(tokio::time::sleep);
    let events = ticks.map(move |()| Ok(Bytes::from(format!("data: {}\n\n", app.node.revision()))));
    Ok(Answer::events(events.take_until(stopped)))
}
