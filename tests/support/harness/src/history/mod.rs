//! Records what clients observe and checks it afterwards.
//!
//! The checker uses the clients' own instants. A client may act from reading its grant until it
//! sends the release or its validity ends. Validity counts from *sending* the request.
//!
//! `windows` checks mutual exclusion, `permits` semaphores, `record` the service's grant records,
//! `events` a watch stream, `fairness` the order of its grants, `requests` repeated requests, and
//! `waits` the progress of waiters. `evidence` prints a verdict with the history of its lock.

mod events;
mod evidence;
mod fairness;
mod permits;
mod record;
mod requests;
mod view;
mod waits;
mod windows;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::Response;
pub use evidence::{About, Breach};
use permits::Permit;
use requests::RequestKey;
use view::View;
pub use waits::OpenAttempt;
use waits::{Calm, Waits};

/// One fault tends to cause many breaches.
const BREACHES_SHOWN: usize = 5;

/// One grant, as its client saw it.
#[derive(Debug, Clone)]
struct Window {
    client: String,
    asked: Instant,
    from: Instant,
    /// The client acts until this instant.
    until: Instant,
    /// The service must not expire the grant before this instant.
    promised: Instant,
    exclusive: bool,
    permit: Option<Permit>,
    /// Its client sent a release.
    gave_back: bool,
    /// The service acknowledged the release.
    released: bool,
    /// Its request had `claim_ms`.
    may_pass_on: bool,
    /// An operator has sent a forced release.
    may_be_forced: bool,
    /// When the service first said that it had ended.
    ended: Option<Instant>,
}

impl Window {
    const COLUMNS: &str = "resource token client asked from until promised released";

    /// Gives the instants in milliseconds from `start`.
    fn row(&self, resource: &str, token: u64, start: Instant) -> String {
        let instants = [self.asked, self.from, self.until, self.promised];
        let times = instants.map(|at| (at - start).as_millis().to_string());
        format!("{resource} {token} {} {} {}", self.client, times.join(" "), self.released)
    }
}

/// An acquire with all its repeats.
#[derive(Debug)]
struct Request {
    first_sent: Instant,
    /// The calls that have neither an answer nor been given up.
    open_calls: u32,
}

/// When a forced release ends its grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Force {
    /// At once, so the promised validity is void.
    Now,
    /// At its deadline, so the promise stands.
    Drain,
}

type Windows = BTreeMap<String, BTreeMap<u64, Window>>;

/// The calls of many clients. Shared by reference between their threads.
#[derive(Debug, Default)]
pub struct History {
    windows: Mutex<Windows>,
    requests: Mutex<BTreeMap<RequestKey, Request>>,
    waits: Mutex<Waits>,
    breaches: Mutex<Vec<Breach>>,
    /// The watch stream so far, to be printed with a breach.
    events: Mutex<Vec<Value>>,
}

impl History {
    /// Records a call of acquire before its first attempt. A request may be called several times.
    pub fn asking(&self, client: &str, request: &str) {
        let key = (client.to_owned(), request.to_owned());
        let new = Request { first_sent: Instant::now(), open_calls: 0 };
        lock(&self.requests).entry(key).or_insert(new).open_calls += 1;
    }

    /// Records that a call ends without a grant, for a reason that its caller has brought about.
    pub fn gave_up(&self, client: &str, request: &str) {
        self.close_call(client, request).expect("the call is open");
    }

    /// Returns when the request was first sent, or `None` if it has no open call.
    fn close_call(&self, client: &str, request: &str) -> Option<Instant> {
        let mut requests = lock(&self.requests);
        let request = requests.get_mut(&(client.to_owned(), request.to_owned()))?;
        request.open_calls = request.open_calls.checked_sub(1)?;
        Some(request.first_sent)
    }

    /// Records the final response to an acquire. Returns the token if it is a grant.
    #[track_caller]
    pub fn answered(&self, client: &str, request: &str, answer: &Response) -> Option<u64> {
        let Some(asked) = self.close_call(client, request) else {
            let verdict = format!("{client}/{request} was answered without being open: {answer}");
            self.broken(About::client(client), verdict);
            return None;
        };
        if answer.status == 200 {
            return Some(self.granted_since(asked, client, answer));
        }
        let code = answer.json()["code"].as_str().unwrap_or_default().to_owned();
        let defined = matches!(
            (answer.status, &*code),
            (409, "held" | "wait_timeout") | (410, "grant_ended" | "lease_ended") | (429, "shed")
        );
        if !defined {
            let verdict = format!("{client}/{request} ended in no defined way: {answer}");
            self.broken(About::client(client), verdict);
        }
        None
    }

    /// Records a grant. A repeated token must go to the same client.
    #[track_caller]
    pub fn granted(&self, client: &str, answer: &Response) -> u64 {
        self.granted_since(answer.sent, client, answer)
    }

    /// Like `granted`, for a request that was first sent at `asked`.
    #[track_caller]
    pub fn granted_since(&self, asked: Instant, client: &str, answer: &Response) -> u64 {
        let grant = answer.ok();
        let token = answer.token();
        let resource = grant["resource"].as_str().unwrap_or_default().to_owned();
        let until = answer.sent + answer.valid_for();
        let window = Window {
            client: client.to_owned(),
            asked,
            from: answer.received,
            until,
            promised: until,
            exclusive: grant["mode"] != "shared",
            permit: Permit::of(&grant),
            gave_back: false,
            released: false,
            may_pass_on: false,
            may_be_forced: false,
            ended: None,
        };
        let mut windows = lock(&self.windows);
        let known = windows.entry(resource.clone()).or_default().entry(token);
        known
            .and_modify(|known| {
                if known.client == client {
                    self.extend(known, &resource, token, answer);
                } else {
                    let text =
                        format!("{resource}: token {token} went to {} and {client}", known.client);
                    self.broken(About::grant(token), text);
                }
            })
            .or_insert(window);
        token
    }

    /// Records an acknowledged renewal.
    #[track_caller]
    pub fn renewed(&self, resource: &str, token: u64, answer: &Response) {
        self.change(resource, token, |window| self.extend(window, resource, token, answer));
    }

    /// Takes the answer to a renewal or a repeat.
    fn extend(&self, window: &mut Window, resource: &str, token: u64, answer: &Response) {
        if let Some(ended) = window.ended.filter(|ended| *ended < answer.sent) {
            let later = answer.sent - ended;
            let body = answer.json();
            let verdict = format!("{resource}: {token} came back {later:?} after its end: {body}");
            self.broken(About::grant(token), verdict);
        }
        let until = answer.sent + answer.valid_for();
        window.until = window.until.max(until);
        window.promised = window.promised.max(until);
    }

    /// Records that the request of a grant had `claim_ms`.
    pub fn must_claim(&self, resource: &str, token: u64) {
        self.change(resource, token, |window| window.may_pass_on = true);
    }

    /// Records a forced release before it is sent.
    pub fn forcing(&self, resource: &str, token: u64, force: Force) {
        let now = Instant::now();
        self.change(resource, token, |window| {
            window.may_be_forced = true;
            if force == Force::Now {
                window.until = window.until.min(now);
                window.promised = window.promised.min(now);
            }
        });
    }

    /// Records that a client stops acting and is about to release.
    pub fn releasing(&self, resource: &str, token: u64) {
        let now = Instant::now();
        self.change(resource, token, |window| {
            window.until = window.until.min(now);
            window.gave_back = true;
        });
    }

    /// Records an acknowledged release.
    pub fn released(&self, resource: &str, token: u64) {
        self.change(resource, token, |window| {
            window.released = true;
            window.ended.get_or_insert_with(Instant::now);
        });
    }

    /// Records that a client learned that it lost its grant.
    pub fn ended(&self, resource: &str, token: u64, answer: &Response) {
        let mut early = None;
        self.change(resource, token, |window| {
            early = window.promised.checked_duration_since(answer.received);
            window.ended.get_or_insert(answer.received);
        });
        if let Some(early) = early.filter(|early| !early.is_zero()) {
            let verdict = format!("{resource}: {token} ended {early:?} too early: {answer}");
            self.broken(About::grant(token), verdict);
        }
    }

    /// Begins a time without faults, in which a waiter is answered within this bound of its turn. That holds
    /// for the attempts since `healed`, the end of the last fault.
    pub fn begin_calm(&self, healed: Instant, answer_within: Duration) {
        lock(&self.waits).calm = Some(Calm { began: Instant::now(), healed, answer_within });
    }

    /// Call this before the next fault.
    pub fn end_calm(&self) {
        lock(&self.waits).end_calm();
    }

    /// Records one attempt of an acquire, whose metadata `request` must name its request.
    pub fn attempting(&self, body: &Value) -> OpenAttempt<'_> {
        OpenAttempt::begin(&self.waits, body)
    }

    /// Checks a linearizable read of a lock. One thread must make all of these reads.
    pub fn viewed(&self, answer: &Response) {
        let view = View::of(answer);
        let about = About::lock(&view.resource);
        let found = lock(&self.waits).judge(view);
        found.into_iter().for_each(|text| self.broken(about.clone(), text));
    }

    /// Keeps the next event of the watch stream, as evidence for the breaches on its lock.
    pub fn watched(&self, event: &Value) {
        lock(&self.events).push(event.clone());
    }

    /// All those events, one on each line.
    pub fn event_lines(&self) -> String {
        lock(&self.events).iter().map(|event| format!("{event}\n")).collect()
    }

    /// How many such reads were checked.
    pub fn views(&self) -> u64 {
        lock(&self.waits).views
    }

    /// A lock that has owed a waiter its answer since before `instant`. Further views decide the case.
    pub fn owing_since(&self, instant: Instant) -> Option<String> {
        lock(&self.waits).owing_since(instant)
    }

    /// The first breach that was found while the clients ran, with its evidence.
    pub fn first_breach(&self) -> Option<String> {
        // Other threads report a breach while they hold the windows, so we must lock those first.
        let windows = lock(&self.windows);
        let breaches = lock(&self.breaches);
        Some(breaches.first()?.explain(&lock(&self.events), &windows))
    }

    /// The first few of these breaches, each with the history of its lock.
    pub fn explain(&self, breaches: &[Breach]) -> String {
        let windows = lock(&self.windows);
        let events = lock(&self.events);
        let shown = breaches.iter().take(BREACHES_SHOWN);
        let texts: Vec<String> = shown.map(|breach| breach.explain(&events, &windows)).collect();
        format!("{}\n{} breaches in all", texts.join("\n"), breaches.len())
    }

    /// Runs the remaining checks, and panics with the evidence if there is a breach.
    #[track_caller]
    pub fn assert_no_breach(&self) {
        let breaches = self.breaches();
        assert!(breaches.is_empty(), "{}", self.explain(&breaches));
    }

    /// Records a breach that the caller found.
    pub fn broken(&self, about: About, verdict: impl Into<String>) {
        self.report(Breach::new(about, verdict));
    }

    /// The resource, token and client of each unreleased grant that is valid for `margin` longer.
    pub fn must_hold(&self, margin: Duration) -> Vec<(String, u64, String)> {
        self.select(|window, now| !window.released && window.until > now + margin)
    }

    /// Every token whose release was acknowledged.
    pub fn must_be_released(&self) -> Vec<(String, u64, String)> {
        self.select(|window, _| window.released)
    }

    /// Checks the service's grant records, in any order. `breaches` returns the findings.
    pub fn judge_record(&self, records: &[Value]) {
        let found = record::judge(&lock(&self.windows), records);
        found.into_iter().for_each(|breach| self.report(breach));
    }

    /// Checks a watch stream that runs from revision 0 until every grant has ended.
    pub fn judge_events(&self, events: &[Value], records: &[Value]) {
        let mut found = events::judge(&lock(&self.windows), events, records);
        found.extend(requests::judge(events, records));
        found.into_iter().for_each(|breach| self.report(breach));
    }

    /// Checks that nobody in such a stream passes a writer while the lock stays held. All requests
    /// of a client must have the priority that `priority_of` gives its name.
    pub fn judge_fairness(&self, events: &[Value], priority_of: impl Fn(&str) -> u8) {
        fairness::judge(events, priority_of).into_iter().for_each(|breach| self.report(breach));
    }

    /// How many grants were recorded.
    pub fn grants(&self) -> usize {
        lock(&self.windows).values().map(BTreeMap::len).sum()
    }

    /// Whether a grant of a semaphore was recorded.
    pub fn has_permits(&self) -> bool {
        lock(&self.windows).values().flat_map(BTreeMap::values).any(|it| it.permit.is_some())
    }

    /// A line for each grant, with its instants in milliseconds from the first request.
    pub fn table(&self) -> String {
        let windows = lock(&self.windows);
        let start = first_request(&windows);
        let mut lines = vec![Window::COLUMNS.to_owned()];
        for (resource, tokens) in windows.iter() {
            lines.extend(tokens.iter().map(|(token, it)| it.row(resource, *token, start)));
        }
        lines.join("\n")
    }

    /// All resources that were granted.
    pub fn resources(&self) -> Vec<String> {
        lock(&self.windows).keys().cloned().collect()
    }

    /// Runs the remaining checks and returns all breaches.
    pub fn breaches(&self) -> Vec<Breach> {
        let windows = lock(&self.windows);
        let mut owners: BTreeMap<u64, &str> = BTreeMap::new();
        for (resource, tokens) in windows.iter() {
            for &token in tokens.keys() {
                if let Some(other) = owners.insert(token, resource) {
                    let verdict =
                        format!("token {token} was issued for {other} and for {resource}");
                    self.broken(About::grant(token).on(resource), verdict);
                }
            }
            for breach in permits::judge(resource, tokens) {
                self.report(breach);
            }
            for breach in windows::judge(resource, tokens) {
                self.report(breach);
            }
        }
        for ((client, id), request) in lock(&self.requests).iter() {
            if request.open_calls > 0 {
                self.broken(About::client(client), format!("{client}/{id} never ended"));
            }
        }
        std::mem::take(&mut lock(&self.breaches))
    }

    fn select(&self, wanted: impl Fn(&Window, Instant) -> bool) -> Vec<(String, u64, String)> {
        let now = Instant::now();
        let windows = lock(&self.windows);
        let all = windows.iter().flat_map(|(resource, tokens)| {
            tokens.iter().map(move |(&token, window)| (resource, token, window))
        });
        all.filter(|(_, _, window)| wanted(window, now))
            .map(|(resource, token, window)| (resource.clone(), token, window.client.clone()))
            .collect()
    }

    fn change(&self, resource: &str, token: u64, change: impl FnOnce(&mut Window)) {
        let mut windows = lock(&self.windows);
        let window = windows.get_mut(resource).and_then(|tokens| tokens.get_mut(&token));
        match window {
            Some(window) => change(window),
            None => {
                let verdict = format!("{resource}: token {token} was used but never granted");
                self.broken(About::grant(token).on(resource), verdict);
            }
        }
    }

    fn report(&self, mut breach: Breach) {
        breach.events_seen = lock(&self.events).len();
        lock(&self.breaches).push(breach);
    }
}

fn first_request(windows: &Windows) -> Instant {
    let requests = windows.values().flat_map(BTreeMap::values).map(|window| window.asked);
    requests.min().unwrap_or_else(Instant::now)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no test thread panicked")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// A grant requested at `at` and received a millisecond later.
    pub(super) fn grant(resource: &str, token: u64, at: Instant, valid_ms: u64) -> Response {
        let body = json!({
            "resource": resource, "token": token, "mode": "exclusive", "valid_for_ms": valid_ms,
        });
        let mut answer = response(200, at, &body);
        answer.headers.push(("fencing-token".to_owned(), token.to_string()));
        answer
    }

    pub(super) fn response(status: u16, at: Instant, body: &Value) -> Response {
        Response {
            status,
            headers: Vec::new(),
            body: body.to_string().into_bytes(),
            sent: at,
            received: at + Duration::from_millis(1),
        }
    }

    #[test]
    fn a_request_that_was_never_answered_is_a_breach() {
        let history = History::default();
        history.asking("a", "1");
        history.asking("a", "2");
        let refused = response(409, Instant::now(), &json!({"code": "wait_timeout"}));
        assert_eq!(history.answered("a", "1", &refused), None);
        let verdicts: Vec<String> = history.breaches().into_iter().map(|it| it.verdict).collect();
        assert_eq!(verdicts, ["a/2 never ended"]);
    }

    #[test]
    fn an_end_that_is_not_defined_is_a_breach() {
        let history = History::default();
        history.asking("a", "1");
        history.answered("a", "1", &response(500, Instant::now(), &json!({"code": "internal"})));
        history.answered("a", "1", &response(409, Instant::now(), &json!({"code": "held"})));
        assert_eq!(history.breaches().len(), 2, "an error, and an answer to nothing");
    }

    #[test]
    fn a_grant_that_ended_before_its_validity_was_over_is_a_breach() {
        let start = Instant::now();
        let history = History::default();
        let ended = |at_ms| {
            let at = start + Duration::from_millis(at_ms);
            response(410, at, &json!({"code": "grant_ended", "how": "expired"}))
        };
        history.granted("a", &grant("r", 1, start, 100));
        history.ended("r", 1, &ended(100));
        assert_eq!(history.breaches(), []);
        history.renewed("r", 1, &grant("r", 1, start + Duration::from_millis(50), 100));
        // Sending a release does not shorten the promised validity.
        history.releasing("r", 1);
        history.ended("r", 1, &ended(100));
        assert_eq!(history.breaches().len(), 1);
    }

    #[test]
    fn a_grant_that_is_renewed_or_repeated_after_its_end_is_a_breach() {
        let start = Instant::now();
        let history = History::default();
        history.granted("a", &grant("r", 1, start, 100));
        history.released("r", 1);
        history.renewed("r", 1, &grant("r", 1, start, 100));
        assert_eq!(history.breaches(), [], "that one was sent before the end");
        let late = grant("r", 1, Instant::now() + Duration::from_millis(1), 100);
        history.renewed("r", 1, &late);
        history.granted("a", &late);
        assert_eq!(history.breaches().len(), 2);
    }

    #[test]
    fn only_a_release_that_is_forced_at_once_may_break_the_validity() {
        for (force, breaches) in [(Force::Now, 0), (Force::Drain, 1)] {
            let history = History::default();
            history.granted("a", &grant("r", 1, Instant::now(), 3_600_000));
            history.forcing("r", 1, force);
            history.ended("r", 1, &response(410, Instant::now(), &json!({"how": "forced"})));
            assert_eq!(history.breaches().len(), breaches, "{force:?}");
        }
    }

    #[test]
    fn a_token_that_was_never_granted_cannot_be_released() {
        let history = History::default();
        history.released("r", 9);
        assert_eq!(history.breaches().len(), 1);
    }
}
