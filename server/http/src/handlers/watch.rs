//! `GET /v1/watch`: streams the changes of locks as server-sent events.
//!
//! The id of each event is its *revision*, the sequence number of the change. Events are produced
//! at the reader's pace: nothing is buffered for a slow reader, which continues from the history
//! instead. If the history lacks some of the changes, the reader gets a `gap` event. A reader that
//! stops reading is disconnected, and can resume with its last event id.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::bounds::InFlight;
use crate::request::Request;
use crate::request::head::LAST_EVENT_ID;
use crate::request::query::digits;
use actix_web::http::Method;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, Stream};
use leasehold_convert::{from_wire, to_wire};
use leasehold_node::{Change, Failure, Portion, Watch, WatchFilter, Watched};
use leasehold_util::metrics::GaugeGuard;
use leasehold_wire::api::{Code, Gap, Invalid, Problem};
use prometheus::IntCounter;
use std::fmt::Write as _;
use std::io;
use std::time::Duration;
use tokio::time::timeout;

/// An idle stream sends a comment this often. The API promises one at least every 15 s.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    let filter = filter(request)?;
    let from = from(request)?;
    let caller = &request.caller;
    match &filter {
        WatchFilter::All => {}
        WatchFilter::Resource(name) => caller.may_read(name.as_str())?,
        WatchFilter::Prefix(prefix) => caller.may_search(Some(prefix), None)?,
        WatchFilter::Domain(domain) => caller.may_search(None, Some(domain))?,
    }
    if request.head.method == Method::HEAD {
        return Ok(Answer::events(stream::empty()));
    }
    let portion = app.teams.take(&app.teams.watches, caller)?;
    let in_flight =
        app.bounds.watches.try_take().ok_or_else(|| too_many(app.bounds.watches.max))?;
    let counted = (in_flight, portion, GaugeGuard::new(&app.metrics.streams));
    let watch = app.node.watch(filter, from).await?.within(caller.read_scope.clone());
    let at = watch.at();
    let (events, gaps) = (app.metrics.events.clone(), app.metrics.gaps.clone());
    let stopping = Box::pin(app.bounds.draining());
    let streaming = Streaming { events, gaps, watch, stopping, begun: false, _counted: counted };
    Ok(Answer::events(streaming.chunks()).at(at))
}

fn too_many(max: usize) -> Problem<'static> {
    let detail = format!("a limit is reached: {max} watch streams are open on this node");
    Problem::new(429, Code::Shed, detail)
        .with_reason("capacity")
        .with_max(max as u64)
        .with_retry_after_ms(1_000)
}

fn filter(request: &Request<'_>) -> Result<WatchFilter, Invalid> {
    let query = request.query()?;
    match (query.text("resource"), query.text("prefix"), query.text("domain")) {
        (None, None, None) => Ok(WatchFilter::All),
        (Some(name), None, None) => Ok(WatchFilter::Resource(from_wire::resource(name)?)),
        (None, Some(prefix), None) => Ok(WatchFilter::Prefix(from_wire::prefix(prefix)?)),
        (None, None, Some(domain)) => {
            Ok(WatchFilter::Domain(from_wire::domain(domain)?.to_string()))
        }
        (Some(_), Some(_), _) | (None, Some(_), Some(_)) => Err(one_of("prefix")),
        (Some(_), None, Some(_)) => Err(one_of("domain")),
    }
}

fn one_of(field: &'static str) -> Invalid {
    let allowed = "at most one of resource, prefix and domain";
    Invalid::field(
        field,
        "cannot be combined with another filter: give only one of `resource`, `prefix` and \
         `domain`",
        allowed,
    )
}

/// The revision after which the stream begins. `Last-Event-ID` wins over the parameter `from`,
/// because a browser reconnects with its original URL and the id of the last event that it got.
fn from(request: &Request<'_>) -> Result<Option<u64>, Invalid> {
    let query = request.query()?;
    let header = request.head.headers.get(LAST_EVENT_ID);
    match (header, query.text("from")) {
        (Some(value), _) if !value.is_empty() => {
            revision("Last-Event-ID", value.to_str().unwrap_or_default()).map(Some)
        }
        (_, Some(text)) => revision("from", text).map(Some),
        _ => Ok(None),
    }
}

fn revision(field: &'static str, text: &str) -> Result<u64, Invalid> {
    digits(text).ok_or_else(|| {
        Invalid::field(field, "is not a revision number", "a revision that the service returned")
    })
}

/// The state of one open stream.
struct Streaming {
    events: IntCounter,
    gaps: IntCounter,
    watch: Watch,
    stopping: BoxFuture<'static, ()>,
    begun: bool,
    /// Counts the stream against the node's limit and the team's quota, and in the gauge of open
    /// streams.
    _counted: (InFlight, Option<Portion>, GaugeGuard),
}

impl Streaming {
    fn chunks(self) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::unfold(Some(self), |state| async move {
            let mut streaming = state?;
            let (chunk, goes_on) = streaming.chunk().await;
            Some((Ok(Bytes::from(chunk)), goes_on.then_some(streaming)))
        })
    }

    /// Waits for the next chunk of the body. Returns it, and whether the stream goes on after it.
    async fn chunk(&mut self) -> (String, bool) {
        if !std::mem::replace(&mut self.begun, true) {
            // Send the position first, so that a reader can resume before any event.
            return (format!("retry: 1000\n{}", position_marker(self.watch.position())), true);
        }
        let Self { watch, stopping, .. } = self;
        let next = tokio::select! {
            biased;
            () = stopping => None,
            next = timeout(HEARTBEAT, watch.next()) => Some(next),
        };
        match next {
            None => (": the node is stopping\n\n".to_owned(), false),
            Some(Err(_)) => {
                (format!(": still here\n{}", position_marker(self.watch.position())), true)
            }
            Some(Ok(Ok(next))) => (self.render(&next), true),
            // This node would get no more changes. Ending the stream lets the reader resume on
            // another node.
            Some(Ok(Err(Failure::NoLeader))) => {
                (": this node has lost touch with the leader\n\n".to_owned(), false)
            }
            Some(Ok(Err(failure))) => {
                tracing::warn!(?failure, "a watch stream ended with an error");
                (": this node ends the watch stream because of an error\n\n".to_owned(), false)
            }
        }
    }

    fn render(&self, next: &Watched) -> String {
        let mut text = String::new();
        match next {
            Watched::Changes(changes) => {
                self.events.inc_by(changes.len() as u64);
                changes.iter().for_each(|change| write_event(change, &mut text));
            }
            Watched::Gap { from, to } => {
                self.gaps.inc();
                let gap = Gap { from: from.to_string().into(), to: to.to_string().into() };
                write(*to, Gap::EVENT, &gap, &mut text);
            }
        }
        text
    }
}

fn write_event(change: &Change, into: &mut String) {
    let event = to_wire::history::event(change);
    write(change.revision, event.event.as_str(), &event, into);
}

fn write(id: u64, kind: &str, data: &impl serde::Serialize, into: &mut String) {
    let data = serde_json::to_string(data).expect("shapes have string keys");
    // JSON has no raw line ends, so the data is one line.
    writeln!(into, "id: {id}\nevent: {kind}\ndata: {data}\n").expect("a string grows");
}

/// A message with an id and no data. It is no event, but it moves the position from which the
/// reader resumes.
fn position_marker(revision: u64) -> String {
    format!("id: {revision}\n\n")
}
