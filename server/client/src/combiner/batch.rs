//! Sends queued calls as one batch, and tells each caller its result.

use super::Told;
use super::queue::{BatchEnd, OpenBatch, Seat};
use crate::call::{Call, Done, Repeat, timeout_ms};
use crate::client::Client;
use crate::failure::Failure;
use hyper::{HeaderMap, Method, StatusCode};
use leasehold_wire::api::BatchResult;
use leasehold_wire::api::batch::Verb;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Deserialize)]
struct Results<'a> {
    #[serde(borrow)]
    results: Vec<Outcome<'a>>,
}

/// The result of one operation. Its caller reads the body.
#[derive(Deserialize)]
struct Outcome<'a> {
    status: u16,
    #[serde(borrow, alias = "grant", alias = "renewed", alias = "released", alias = "problem")]
    body: Option<&'a RawValue>,
    #[serde(default)]
    held: bool,
    revision: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

impl OpenBatch {
    /// Dropping `_open` tells the clean-ups of cancelled calls that the batch has ended.
    pub(super) async fn send_batch(self, seats: Vec<Seat>, _open: watch::Sender<()>) {
        let client = self.client.clone();
        let Some(combiner) = client.combiner_for(self.verb) else { return };
        let mut batch = Call::new(Method::POST, "/v1/batch".to_owned(), Repeat::Freely)
            .body("application/json", body_of(&seats));
        let status = Arc::clone(batch.last_status.insert(Arc::default()));
        let choice = client.inner.servers.choice();
        let limit = match self.verb {
            // A late answer still renews the locks.
            Verb::Renew => seats.iter().map(|seat| seat.timeout).max().unwrap_or_default(),
            _ => client.repeatable_limit(0),
        };
        let begun = Instant::now();
        let answered = client.attempt(&batch, choice, limit, limit).await;
        let answered = answered.map_err(|failure| client.blame_dns(choice, failure));

        let results = answered.as_ref().ok().and_then(|done| {
            let results = done.parse::<Results<'_>>().ok()?.results;
            (results.len() == seats.len()).then_some((done, results))
        });
        let end = match results {
            Some(_) => BatchEnd::Results,
            None if is_refused(&answered, status.load(Ordering::Relaxed)) => BatchEnd::Refused,
            None => BatchEnd::Failed,
        };
        combiner.pause(&end);
        drop(self);
        if end == BatchEnd::Refused {
            // Dropping the seats sends each call alone. They stay in doubt, in case a gateway has lied.
            return;
        }
        let Some((done, results)) = results else {
            let failure = answered.err().unwrap_or_else(Failure::of_other_request);
            client.judge_attempt(choice, begun, limit, Some(&failure));
            return seats.into_iter().for_each(|seat| fail(seat, &failure));
        };
        let deliver = |(seat, result)| client.deliver(seat, result, done);
        let told: Vec<_> = seats.iter().zip(results).map(deliver).collect();
        let fault = told.iter().find_map(|told| match told {
            Told::Shared(Err(failure)) => failure.server_fault().map(|_| failure),
            _ => None,
        });
        client.judge_attempt(choice, begun, limit, fault);
        for (seat, told) in seats.into_iter().zip(told) {
            drop(seat.tell.send(told));
        }
    }
}

impl Client {
    /// Makes of a result the answer that the call would have got alone.
    fn deliver(&self, seat: &Seat, result: Outcome<'_>, answer: &Done) -> Told {
        result.warnings.iter().for_each(|warning| self.inner.transport.warn_once(warning));
        if result.status == BatchResult::CONTINUE_ALONE {
            if result.held {
                self.inner.turns.mark_held(seat.lock_call.lock);
            }
            seat.sent.add(-1);
            return Told::GoAlone(None);
        }
        let body = answer.body.slice_ref(result.body.map_or("", RawValue::get).as_bytes());
        let status = StatusCode::from_u16(result.status).unwrap_or(StatusCode::BAD_GATEWAY);
        if status.is_success() {
            let done = Done { sent: answer.sent, body, revision: result.revision, age_ms: None };
            return Told::Shared(Ok(done));
        }
        let failure = Failure::of_answer(status, &HeaderMap::new(), &body);
        if failure.leaves_nothing() {
            seat.sent.add(-1);
        }
        Told::Shared(Err(failure))
    }
}

/// Puts the verb and the time-out into each call's own body.
fn body_of(seats: &[Seat]) -> Vec<u8> {
    let mut body = br#"{"independent":true,"operations":["#.to_vec();
    for seat in seats {
        body.extend_from_slice(match seat.lock_call.verb {
            Verb::Acquire => br#"{"op":"acquire","timeout_ms":"#,
            Verb::Renew => br#"{"op":"renew","timeout_ms":"#,
            Verb::Release => br#"{"op":"release","timeout_ms":"#,
        });
        _ = serde_json::to_writer(&mut body, &timeout_ms(seat.timeout));
        body.push(b',');
        body.extend_from_slice(&seat.body[1..]);
        body.push(b',');
    }
    body.pop();
    body.extend_from_slice(b"]}");
    body
}

/// Whether an answer without results would not have met a single call, as with a gateway that does not
/// know the route, or a firewall with a body limit.
fn is_refused(answered: &Result<Done, Failure>, status: u16) -> bool {
    let is_foreign = matches!(answered, Err(Failure::Malformed(_)));
    match status {
        401 => is_foreign,
        407 | 408 | 429 => false,
        _ => matches!(status, 200..=499 | 501),
    }
}

/// The whole batch has failed.
fn fail(seat: Seat, failure: &Failure) {
    if failure.leaves_nothing() || failure.was_not_sent() {
        seat.sent.add(-1);
    }
    // A node that is full or stopping turns a batch away, and still serves a release.
    if !seat.is_release() {
        drop(seat.tell.send(Told::Shared(Err(failure.clone()))));
    }
}
