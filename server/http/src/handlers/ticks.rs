//! `GET /ui/events`: a stream of server-sent events, called *ticks*, on which an open page of the
//! dashboard refreshes itself. Each tick carries the revision of the node's state.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use actix_web::http::Method;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use std::time::Duration;

/// The interval between ticks. A tick is sent even if nothing has changed, because the ages that a
/// page shows keep growing, and because the page takes silence for a broken stream.
const TICK: Duration = Duration::from_secs(2);

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    if request.head.method == Method::HEAD {
        return Ok(Answer::events(stream::empty()));
    }
    // The stream needs two permits: one of the quota of the caller's team, and one of the node's
    // limit.
    let portion = app.teams.take(&app.teams.ticks, &request.caller)?;
    let in_flight = app.bounds.ticks.take()?;
    let node = app.node.clone();
    let ticks = stream::iter([Duration::ZERO]).chain(stream::repeat(TICK)).then(tokio::time::sleep);
    let events = ticks.map(move |()| {
        // Moves both permits into the closure, so that they are held for as long as the stream
        // lives.
        let _counted = (&in_flight, &portion);
        Ok(Bytes::from(format!("data: {}\n\n", node.revision())))
    });
    Ok(Answer::events(events.take_until(app.bounds.draining())))
}
