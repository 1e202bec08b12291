//! `GET /v1/lock`, which shows one lock's holders and waiters, and `GET /v1/locks`, which lists
//! locks.
//!
//! With `consistency=stale`, the node answers from its own state without asking the leader. Such a
//! *stale read* reports how far that state can be behind, instead of a revision.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::forward::Forwarder;
use crate::request::Request;
use crate::request::query::bad_cursor;
use leasehold_convert::{from_wire, to_wire};
use leasehold_core::search::LockOrder;
use leasehold_node::{LockState, LocksFilter};
use leasehold_wire::api::Invalid;
use std::time::{Duration, Instant};

/// How many waiters the response for one lock lists. Its `queue_length` counts all of them.
const QUEUE_SHOWN: usize = 256;

const ORDERS: [(&str, LockOrder); 5] = [
    ("name", LockOrder::Name),
    ("waiters", LockOrder::Waiters),
    ("waiting", LockOrder::Waiting),
    ("oldest", LockOrder::Oldest),
    ("newest", LockOrder::Newest),
];

/// `GET /v1/lock?resource=`
pub(crate) async fn one(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let resource = from_wire::resource(query.required("resource")?)?;
    request.caller.may_read(resource.as_str())?;
    let reading = Reading::begin(&*app.forwarder, query.stale()?);
    let status = app.node.lock(resource, QUEUE_SHOWN, reading.stale).await?;
    Ok(reading.stamp(Answer::json(&to_wire::lock(&status.value)), status.revision))
}

/// `GET /v1/locks`
pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let filter = filter(request)?;
    request.caller.may_search(filter.prefix.as_deref(), filter.domain.as_deref())?;
    let reading = Reading::begin(&*app.forwarder, request.query()?.stale()?);
    let page = app.node.locks(filter, reading.stale).await?;
    Ok(reading.stamp(Answer::json(&to_wire::locks(&page.value)), page.revision))
}

fn filter(request: &Request<'_>) -> Result<LocksFilter, Invalid> {
    let query = request.query()?;
    let states = [
        ("held", LockState::Held),
        ("contended", LockState::Contended),
        ("awaited", LockState::Awaited),
    ];
    let filter = LocksFilter {
        scope: request.caller.read_scope.clone(),
        prefix: query.text("prefix").map(from_wire::prefix).transpose()?,
        domain: query.text("domain").map(from_wire::domain).transpose()?.map(|d| d.to_string()),
        client: query.client()?,
        state: query.choice("state", &states)?,
        election: query.choice("kind", &[("election", true), ("lock", false)])?,
        search: query.text("search").map(|it| from_wire::name_part("search", it)).transpose()?,
        sort: query.choice("sort", &ORDERS)?,
        limit: query.limit()?,
        ..LocksFilter::default()
    };
    match query.text("cursor") {
        Some(cursor) => filter.go_on(cursor).ok_or_else(bad_cursor),
        None => Ok(filter),
    }
}

/// A read in progress, which remembers what its response must say about the freshness of the data.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    pub(crate) stale: bool,
    /// For a stale read, how far the node was behind at most when the read began, and that instant.
    seen: Option<(Duration, Instant)>,
}

impl Reading {
    /// Call this before the read. Afterwards the node may have caught up, and would report the data
    /// as fresher than it is.
    pub(crate) fn begin(forwarder: &dyn Forwarder, stale: bool) -> Self {
        let begun = Instant::now();
        let age = stale.then(|| forwarder.age()).flatten();
        Self { stale, seen: age.map(|age| (age, begun)) }
    }

    /// Sets the header with the revision, or for a stale read the header with the maximum age of
    /// the data.
    pub(crate) fn stamp(self, answer: Answer, revision: u64) -> Answer {
        let age_ms = self.seen.map(|(age, begun)| {
            // An age of zero means that the node is a quorum by itself, and so is never behind.
            let age = if age.is_zero() { age } else { age + begun.elapsed() };
            age.as_micros().div_ceil(1_000) as u64
        });
        let answer = if self.stale { answer.aged(age_ms) } else { answer.at(revision) };
        answer.no_store()
    }
}
