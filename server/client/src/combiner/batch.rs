//! Sends queued calls as one request to `/v1/batch`, and gives each caller its own result.
//!
//! Each call is represented by its entry, a `QueuedCall`, which has the call's JSON body and a
//! channel to its caller. A caller gets either the outcome that a request of its own would have
//! had, or the message to *go alone*, which means to send such a request. Dropping an entry also
//! makes its call go alone.
//!
//! Before the batch is sent, `queue` has added one to each call's `sent` count, which tells a
//! cancelled acquire that it may have left a grant behind. This file subtracts that one again
//! wherever the call certainly had no effect.

use super::Told;
use super::queue::{BatchEnd, OpenBatch, QueuedCall};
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

/// The result of one call in a batch. The body stays unparsed, because the caller parses it.
#[derive(Deserialize)]
struct Outcome<'a> {
    status: u16,
    #[serde(borrow, alias = "grant", alias = "renewed", alias = "released", alias = "problem")]
    body: Option<&'a RawValue>,
    /// Set if the call must go alone because it would have to wait for a held lock.
    #[serde(default)]
    held: bool,
    revision: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

impl OpenBatch {
    /// Sends the batch and delivers its results.
    ///
    /// `_open` is dropped at the end. An acquire that was cancelled meanwhile then tells the
    /// service once more to end its request, because its first such message may have overtaken the
    /// batch.
    pub(super) async fn send_batch(self, entries: Vec<QueuedCall>, _open: watch::Sender<()>) {
        let client = self.client.clone();
        let Some(combiner) = client.combiner_for(self.verb) else { return };
        let mut batch = Call::new(Method::POST, "/v1/batch".to_owned(), Repeat::Freely)
            .body("application/json", body_of(&entries));
        let status = Arc::clone(batch.last_status.insert(Arc::default()));
        let choice = client.inner.servers.choice();
        let limit = match self.verb {
            // Keep a batch of renewals open for long, because a late response still renews the
            // locks.
            Verb::Renew => entries.iter().map(|entry| entry.timeout).max().unwrap_or_default(),
            _ => client.repeatable_limit(0),
        };
        let begun = Instant::now();
        let answered = client.attempt(&batch, choice, limit, limit).await;
        let answered = answered.map_err(|failure| client.blame_dns(choice, failure));

        let results = answered.as_ref().ok().and_then(|done| {
            let results = done.parse::<Results<'_>>().ok()?.results;
            (results.len() == entries.len()).then_some((done, results))
        });
        let end = match results {
            Some(_) => BatchEnd::Results,
            None if is_refused(&answered, status.load(Ordering::Relaxed)) => BatchEnd::Refused,
            None => BatchEnd::Failed,
        };
        // If this end suggests that a gateway blocks batches, all calls go alone for a while.
        combiner.pause(&end);
        // The batch counts as open no longer, so the next one may be sent.
        drop(self);
        if end == BatchEnd::Refused {
            // Dropping the entries makes each call go alone. The calls still count as sent, in case
            // a gateway has refused the batch after passing it on.
            return;
        }
        let Some((done, results)) = results else {
            let failure = answered.err().unwrap_or_else(Failure::of_other_request);
            client.judge_attempt(choice, begun, limit, Some(&failure));
            return entries.into_iter().for_each(|entry| fail(entry, &failure));
        };
        let deliver = |(entry, result)| client.deliver(entry, result, done);
        let told: Vec<_> = entries.iter().zip(results).map(deliver).collect();
        let fault = told.iter().find_map(|told| match told {
            Told::Shared(Err(failure)) => failure.server_fault().map(|_| failure),
            _ => None,
        });
        client.judge_attempt(choice, begun, limit, fault);
        for (entry, told) in entries.into_iter().zip(told) {
            drop(entry.tell.send(told));
        }
    }
}

impl Client {
    /// Converts one result into the outcome that the call would have had as a request of its own.
    fn deliver(&self, entry: &QueuedCall, result: Outcome<'_>, answer: &Done) -> Told {
        result.warnings.iter().for_each(|warning| self.inner.transport.warn_once(warning));
        if result.status == BatchResult::CONTINUE_ALONE {
            if result.held {
                self.inner.turns.mark_held(entry.lock_call.lock);
            }
            entry.sent.add(-1);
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
            entry.sent.add(-1);
        }
        Told::Shared(Err(failure))
    }
}

/// Builds the batch's JSON without parsing the calls' bodies: it replaces the opening brace of each
/// body with a brace and the fields `op` and `timeout_ms`.
fn body_of(entries: &[QueuedCall]) -> Vec<u8> {
    let mut body = br#"{"independent":true,"operations":["#.to_vec();
    for entry in entries {
        body.extend_from_slice(match entry.lock_call.verb {
            Verb::Acquire => br#"{"op":"acquire","timeout_ms":"#,
            Verb::Renew => br#"{"op":"renew","timeout_ms":"#,
            Verb::Release => br#"{"op":"release","timeout_ms":"#,
        });
        _ = serde_json::to_writer(&mut body, &timeout_ms(entry.timeout));
        body.push(b',');
        body.extend_from_slice(&entry.body[1..]);
        body.push(b',');
    }
    body.pop();
    body.extend_from_slice(b"]}");
    body
}

/// Whether a response without results rejects the batch as such, so that the same calls could
/// succeed alone. A gateway that does not know the route answers so, and so does a firewall with a
/// body limit. A single call would also have got a 407, 408, 429 or Leasehold's own 401. `status`
/// is 0 if there was no response.
fn is_refused(answered: &Result<Done, Failure>, status: u16) -> bool {
    let is_foreign = matches!(answered, Err(Failure::Malformed(_)));
    match status {
        401 => is_foreign,
        407 | 408 | 429 => false,
        _ => matches!(status, 200..=499 | 501),
    }
}

/// Tells one call that its whole batch has failed.
fn fail(entry: QueuedCall, failure: &Failure) {
    if failure.leaves_nothing() || failure.was_not_sent() {
        entry.sent.add(-1);
    }
    // A release goes alone instead, because a node that is full or stopping rejects batches but
    // still serves releases.
    if !entry.is_release() {
        drop(entry.tell.send(Told::Shared(Err(failure.clone()))));
    }
}
