//! `GET /ui/events`: the ticks at which an open page refreshes itself.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use actix_web::http::Method;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use std::time::Duration;

/// A tick comes without a change too: ages move, and the page takes it as a heartbeat.
const TICK: Duration = Duration::from_secs(2);

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    if request.head.method == Method::HEAD {
        return Ok(Answer::events(stream::empty()));
    }
    let portion = app.teams.take(&app.teams.ticks, &request.caller)?;
    let in_flight = app.bounds.ticks.take()?;
    let node = app.node.clone();
    let ticks = stream::iter([Duration::ZERO]).chain(stream::repeat(TICK)).then(tokio::time::sleep);
    let events = ticks.map(move |()| {
        let _counted = (&in_flight, &portion);
        Ok(Bytes::from(format!("data: {}\n\n", node.revision())))
    });
    Ok(Answer::events(events.take_until(app.bounds.draining())))
}
