//! What a failed test prints beside a verdict.
//!
//! A race may not come again, even with the same seed. So each verdict says what it is about, and
//! is printed with the history of that lock around that moment.

use serde_json::Value;

use super::{Window, Windows};

/// How many events of the lock are shown up to the moment of a verdict, and how many after it. A
/// busy lock has thousands, and a CI log shows only its end.
const EVENTS_BEFORE: usize = 50;
const EVENTS_AFTER: usize = 5;
/// The same for the grants that the clients saw.
const GRANTS_BEFORE: usize = 6;
const GRANTS_AFTER: usize = 2;

/// The lock and the moment that a verdict is about. The default is about no lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct About {
    /// If it is unknown, `mark` leads to it.
    lock: Option<String>,
    /// A field and its value. The moment is that of the last event that has them.
    mark: Option<(&'static str, Value)>,
}

impl About {
    /// A lock, at the time of the verdict.
    pub fn lock(resource: &str) -> Self {
        Self::default().on(resource)
    }

    /// An event of the watch stream.
    pub fn event(event: &Value) -> Self {
        let lock = event["resource"].as_str().map(str::to_owned);
        Self { lock, mark: Some(("revision", event["revision"].clone())) }
    }

    /// The grant with this token.
    pub fn grant(token: u64) -> Self {
        Self { lock: None, mark: Some(("token", token.into())) }
    }

    /// The last thing that this client did.
    pub fn client(client: &str) -> Self {
        Self { lock: None, mark: Some(("client_id", client.into())) }
    }

    /// Names the lock, for a client that may have used several.
    #[must_use]
    pub fn on(self, resource: &str) -> Self {
        Self { lock: Some(resource.to_owned()), ..self }
    }

    fn marks_event(&self, event: &Value) -> bool {
        self.mark.as_ref().is_some_and(|(field, value)| event[field] == *value)
    }

    fn marks_grant(&self, token: u64, window: &Window) -> bool {
        match &self.mark {
            Some(("token", value)) => *value == token,
            Some(("client_id", value)) => *value == *window.client,
            _ => false,
        }
    }

    fn find_lock<'a>(&'a self, events: &'a [Value], windows: &'a Windows) -> Option<&'a str> {
        let in_events = || {
            let mut marked = events.iter().rev().filter(|event| self.marks_event(event));
            marked.find_map(|event| event["resource"].as_str())
        };
        let in_windows = || {
            let (resource, _) = windows.iter().find(|(_, tokens)| {
                tokens.iter().any(|(token, window)| self.marks_grant(*token, window))
            })?;
            Some(resource.as_str())
        };
        self.lock.as_deref().or_else(in_events).or_else(in_windows)
    }
}

/// A violated guarantee. [`super::History::explain`] prints it with its evidence.
#[derive(Debug, PartialEq, Eq)]
pub struct Breach {
    /// What is wrong.
    pub verdict: String,
    about: About,
    /// How many events the watcher had read when the breach was reported.
    pub(super) events_seen: usize,
}

impl Breach {
    /// A breach that was found after the clients have stopped.
    pub fn new(about: About, verdict: impl Into<String>) -> Self {
        Self { verdict: verdict.into(), about, events_seen: usize::MAX }
    }

    pub(super) fn explain(&self, events: &[Value], windows: &Windows) -> String {
        let mut lines = vec![self.verdict.clone()];
        if let Some(lock) = self.about.find_lock(events, windows) {
            lines.extend(self.grants_of(lock, windows));
            lines.extend(self.events_of(lock, events));
        }
        lines.join("\n")
    }

    fn events_of(&self, lock: &str, events: &[Value]) -> Vec<String> {
        let own: Vec<(usize, &Value)> =
            events.iter().enumerate().filter(|(_, event)| event["resource"] == lock).collect();
        if own.is_empty() {
            return Vec::new();
        }
        let marked = own.iter().rposition(|(_, event)| self.about.marks_event(event));
        let last_seen = own.iter().rposition(|(position, _)| *position < self.events_seen);
        let moment = marked.or(last_seen).unwrap_or_default();
        let shown = around(&own, moment, EVENTS_BEFORE, EVENTS_AFTER);
        let title = format!("  {} of the {} events of {lock}:", shown.len(), own.len());
        [title].into_iter().chain(shown.iter().map(|(_, event)| format!("    {event}"))).collect()
    }

    /// Some tests have no watcher, and the verdicts on overlaps go by the clients' own instants.
    fn grants_of(&self, lock: &str, windows: &Windows) -> Vec<String> {
        let own: Vec<(&u64, &Window)> = windows.get(lock).into_iter().flatten().collect();
        let marked = own.iter().rposition(|(token, it)| self.about.marks_grant(**token, it));
        let Some(moment) = marked else { return Vec::new() };
        let shown = around(&own, moment, GRANTS_BEFORE, GRANTS_AFTER);
        let start = super::first_request(windows);
        let title = format!("  as the clients saw it ({}):", Window::COLUMNS);
        let rows = shown.iter().map(|(token, it)| format!("    {}", it.row(lock, **token, start)));
        [title].into_iter().chain(rows).collect()
    }
}

fn around<T>(all: &[T], position: usize, before: usize, after: usize) -> &[T] {
    &all[position.saturating_sub(before)..all.len().min(position + 1 + after)]
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use serde_json::json;

    use super::super::History;
    use super::super::tests::grant;
    use super::*;

    /// The odd revisions are about the lock `odd`, and the others about `even`.
    fn event(revision: u64) -> Value {
        json!({
            "revision": revision.to_string(),
            "resource": if revision % 2 == 1 { "odd" } else { "even" },
            "client_id": format!("c{revision}"),
            "token": revision,
        })
    }

    fn revisions_in(text: &str) -> Vec<u64> {
        let events = text.lines().filter_map(|line| line.parse::<Value>().ok());
        events.filter_map(|event| event["token"].as_u64()).collect()
    }

    #[test]
    fn a_verdict_comes_with_the_events_of_its_lock_around_its_moment() {
        let expected: Vec<u64> = (401..=511).step_by(2).collect();
        for about in [
            About::event(&event(501)),
            About::grant(501),
            About::client("c501"),
            About::lock("odd"),
        ] {
            let history = History::default();
            (1..=501).for_each(|revision| history.watched(&event(revision)));
            history.broken(about, "wrong");
            (502..=1_000).for_each(|revision| history.watched(&event(revision)));
            let text = history.first_breach().expect("a breach");
            assert!(text.starts_with("wrong\n"), "{text}");
            assert_eq!(revisions_in(&text), expected, "{text}");
        }
    }

    #[test]
    fn a_passed_writer_comes_with_the_story_of_its_lock() {
        let story = [("a", "granted", "shared"), ("w", "queued", ""), ("b", "granted", "shared")];
        let history = History::default();
        let mut events = Vec::new();
        for (revision, (client, kind, mode)) in (1..).zip(story) {
            let event = json!({
                "revision": format!("{revision}"), "token": revision, "resource": "r",
                "client_id": client, "event": kind, "mode": mode,
            });
            history.watched(&event);
            events.push(event);
        }
        history.judge_fairness(&events, |_| 0);
        assert_eq!(revisions_in(&history.first_breach().expect("a breach")), [1, 2, 3]);
    }

    #[test]
    fn without_a_watcher_a_verdict_comes_with_the_grants_that_the_clients_saw() {
        let start = Instant::now();
        let history = History::default();
        history.granted("a", &grant("r", 1, start, 100));
        history.granted("b", &grant("r", 2, start, 100));
        history.granted("c", &grant("other", 3, start, 100));
        let text = history.explain(&history.breaches());
        assert!(text.contains("r 1 a 0 1 100 100 false\n    r 2 b 0 1 100 100 false"), "{text}");
        assert!(!text.contains("other"), "{text}");
    }
}
