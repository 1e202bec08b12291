//! Sends queued calls as one batch, and tells each caller its result.

use super::Told;
use super::queue::{Combiner, Queued};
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
    #[serde(borrow, alias = "grant", alias = "released", alias = "problem")]
    body: Option<&'a RawValue>,
    #[serde(default)]
    held: bool,
    revision: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

impl Client {
    /// Dropping `_open` tells the clean-ups of cancelled calls that the batch has ended.
    pub(super) async fn send_batch(
        self,
        mut calls: Vec<Queued>,
        flight: u64,
        _open: watch::Sender<()>,
    ) {
        let Some(combiner) = &self.inner.combiner else { return };
        calls.sort_by_key(|call| call.combinable.verb != Verb::Release);
        let mut batch = Call::new(Method::POST, "/v1/batch".to_owned(), Repeat::Freely)
            .body("application/json", body_of(&calls));
        let status = Arc::clone(batch.last_status.insert(Arc::default()));
        let (choice, patience) = (self.inner.servers.choice(), self.brief(0));
        let begun = Instant::now();
        let answered = self.attempt(&batch, choice, patience, patience).await;
        let answered = answered.map_err(|failure| self.blame_dns(choice, failure));
        combiner.land(flight);

        let results = answered.as_ref().ok().and_then(|done| {
            let results = serde_json::from_slice::<Results<'_>>(&done.body).ok()?.results;
            (results.len() == calls.len()).then_some((done, results))
        });
        let is_foreign = matches!(answered, Err(Failure::Malformed(_)));
        if results.is_none() && (is_foreign || is_not_understood(status.load(Ordering::Relaxed))) {
            // Dropping the calls sends each alone. They stay in doubt, in case a gateway has lied.
            return combiner.note_understood(Some(false));
        }
        combiner.note_understood(results.is_some().then_some(true));
        let Some((done, results)) = results else {
            let failure = answered.err().unwrap_or_else(Failure::of_other_request);
            self.judge_attempt(choice, begun, patience, Some(&failure));
            return calls.into_iter().for_each(|call| fail(call, &failure));
        };
        let read = |(call, result)| self.read_result(combiner, call, result, done);
        let told: Vec<_> = calls.iter().zip(results).map(read).collect();
        let fault = told.iter().find_map(|told| match told {
            Told::Shared(Err(failure)) => failure.server_fault().map(|_| failure),
            _ => None,
        });
        self.judge_attempt(choice, begun, patience, fault);
        for (call, told) in calls.into_iter().zip(told) {
            drop(call.tell.send(told));
        }
    }

    fn read_result(
        &self,
        combiner: &Combiner,
        call: &Queued,
        result: Outcome<'_>,
        answer: &Done,
    ) -> Told {
        result.warnings.iter().for_each(|warning| self.inner.transport.warn_once(warning));
        if result.status == BatchResult::CONTINUE_ALONE {
            if result.held {
                combiner.note_held(call.combinable.lock);
            }
            call.sent.add(-1);
            return Told::Alone(None);
        }
        let body = answer.body.slice_ref(result.body.map_or("", RawValue::get).as_bytes());
        let status = StatusCode::from_u16(result.status).unwrap_or(StatusCode::BAD_GATEWAY);
        if status.is_success() {
            let done = Done { sent: answer.sent, body, revision: result.revision, age_ms: None };
            return Told::Shared(Ok(done));
        }
        let failure = Failure::of_answer(status, &HeaderMap::new(), &body);
        if failure.leaves_nothing() {
            call.sent.add(-1);
        }
        Told::Shared(Err(failure))
    }
}

/// Puts the verb and the time-out into each call's own body.
fn body_of(calls: &[Queued]) -> Vec<u8> {
    let mut body = br#"{"independent":true,"operations":["#.to_vec();
    for (index, call) in calls.iter().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        let verb = if call.combinable.verb == Verb::Release { "release" } else { "acquire" };
        let start = format!(r#"{comma}{{"op":"{verb}","timeout_ms":{},"#, timeout_ms(call.timeout));
        body.extend_from_slice(start.as_bytes());
        body.extend_from_slice(&call.body[1..]);
    }
    body.extend_from_slice(b"]}");
    body
}

/// Whether an answer without results comes from release 0.6.0, or from a gateway that does not
/// pass batches. The exceptions would have met a single call too.
fn is_not_understood(status: u16) -> bool {
    matches!(status, 200..=499 | 501) && !matches!(status, 401 | 408 | 429)
}

/// The whole batch has failed.
fn fail(call: Queued, failure: &Failure) {
    if failure.leaves_nothing() || failure.was_not_sent() {
        call.sent.add(-1);
    }
    // A node that is full or stopping refuses a batch, and still serves a release.
    let is_refused = matches!(failure, Failure::Refused(_)) && failure.nothing_was_done();
    let goes_alone = is_refused && call.combinable.verb == Verb::Release;
    if !goes_alone {
        drop(call.tell.send(Told::Shared(Err(failure.clone()))));
    }
}
