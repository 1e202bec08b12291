//! Checks a complete watch stream against itself, the clients' history and the grant records.

use std::collections::BTreeMap;

use serde_json::Value;

use super::record::by_token;
use super::{About, Breach, Windows};

/// The events that end a grant. A record's `how` uses the same names.
pub(super) const ENDS: [&str; 6] =
    ["released", "expired", "forced", "revoked", "passed_on", "restored"];

pub(super) fn judge(windows: &Windows, events: &[Value], records: &[Value]) -> Vec<Breach> {
    let mut replay = Replay::default();
    events.iter().for_each(|event| replay.apply(event));
    replay.end();
    let Replay { mut found, ends, .. } = replay;
    let acknowledged = windows.values().flat_map(BTreeMap::keys);
    for &token in acknowledged.filter(|token| !ends.contains_key(token)) {
        found.push(Breach::new(About::grant(token), format!("nobody told of the grant {token}")));
    }
    let (records, _) = by_token(records);
    for (token, how) in ends {
        let known = records.get(&token).map_or(&Value::Null, |record| &record["how"]);
        if *known != how {
            let verdict =
                format!("{token} ended as {how} to the watcher, and as {known} on record");
            found.push(Breach::new(About::grant(token), verdict));
        }
    }
    found
}

/// The lock state rebuilt from the events so far.
#[derive(Default)]
struct Replay {
    found: Vec<Breach>,
    revision: u64,
    resources: BTreeMap<String, Resource>,
    /// The number of tickets by resource and client.
    waiting: BTreeMap<(String, String), u64>,
    /// How each grant ended.
    ends: BTreeMap<u64, String>,
}

#[derive(Default)]
struct Resource {
    newest: u64,
    /// The holders' tokens, and whether each is exclusive.
    holders: BTreeMap<u64, bool>,
}

impl Replay {
    fn apply(&mut self, event: &Value) {
        let text = |field: &str| event[field].as_str().unwrap_or_default().to_owned();
        let revision = text("revision").parse().unwrap_or_default();
        if revision <= self.revision {
            let verdict = format!("after revision {} came {event}", self.revision);
            self.found.push(Breach::new(About::event(event), verdict));
        }
        self.revision = revision;
        let ticket = (text("resource"), text("client_id"));
        match &*text("event") {
            "queued" => *self.waiting.entry(ticket).or_default() += 1,
            "left" => self.leave(&ticket),
            "granted" => {
                self.grant(event, &ticket.0);
                self.leave(&ticket);
            }
            end if ENDS.contains(&end) => self.finish(event, &ticket.0, end),
            _ => {}
        }
    }

    fn grant(&mut self, event: &Value, resource: &str) {
        let token = event["token"].as_u64().unwrap_or_default();
        let exclusive = event["mode"] != "shared";
        let known = self.resources.entry(resource.to_owned()).or_default();
        if known.holders.values().any(|other| exclusive || *other) {
            let holders: Vec<_> = known.holders.keys().collect();
            let verdict = format!("{holders:?} still held when there came {event}");
            self.found.push(Breach::new(About::event(event), verdict));
        }
        if token <= known.newest {
            let verdict = format!("after token {} came {event}", known.newest);
            self.found.push(Breach::new(About::event(event), verdict));
        }
        known.newest = known.newest.max(token);
        known.holders.insert(token, exclusive);
    }

    fn finish(&mut self, event: &Value, resource: &str, how: &str) {
        let token = event["token"].as_u64().unwrap_or_default();
        let known = self.resources.entry(resource.to_owned()).or_default();
        if known.holders.remove(&token).is_none() {
            let verdict = format!("it did not hold when there came {event}");
            self.found.push(Breach::new(About::event(event), verdict));
        }
        self.ends.insert(token, how.to_owned());
    }

    /// Removes a ticket. An immediate grant never had one.
    fn leave(&mut self, ticket: &(String, String)) {
        if let Some(standing) = self.waiting.get_mut(ticket) {
            *standing = standing.saturating_sub(1);
        }
    }

    fn end(&mut self) {
        for (resource, known) in &self.resources {
            for token in known.holders.keys() {
                let verdict = format!("{resource}: nobody told of the end of {token}");
                self.found.push(Breach::new(About::grant(*token), verdict));
            }
        }
        for ((resource, client), standing) in &self.waiting {
            if *standing > 0 {
                let verdict = format!("{resource}: {client} still stands in line");
                self.found.push(Breach::new(About::client(client).on(resource), verdict));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use serde_json::json;

    use super::super::History;
    use super::super::tests::grant;
    use super::*;

    fn event(revision: u64, kind: &str, token: u64) -> Value {
        json!({
            "revision": revision.to_string(), "event": kind, "resource": "r", "client_id": "a",
            "token": token, "mode": "exclusive",
        })
    }

    /// Counts the breaches in these events, given that a client acquired and released grant 2.
    fn breaches(events: &[Value]) -> usize {
        let history = History::default();
        history.granted("a", &grant("r", 2, Instant::now(), 100));
        history.releasing("r", 2);
        history.released("r", 2);
        let records =
            [json!({"token": 2, "how": "released"}), json!({"token": 3, "how": "expired"})];
        history.judge_events(events, &records);
        history.breaches().len()
    }

    #[test]
    fn events_delivered_in_order_are_sound() {
        let events = [
            event(1, "queued", 0),
            event(2, "granted", 2),
            event(4, "released", 2),
            event(5, "granted", 3),
            event(6, "queued", 0),
            event(7, "left", 0),
            event(8, "expired", 3),
        ];
        assert_eq!(breaches(&events), 0);
    }

    #[test]
    fn an_event_that_is_missing_is_a_breach() {
        assert_eq!(breaches(&[]), 1, "the grant");
        assert_eq!(breaches(&[event(1, "granted", 2)]), 2, "the end, and so the grant as a whole");
        assert_eq!(breaches(&[event(1, "released", 2)]), 1, "the beginning");
    }

    #[test]
    fn an_event_delivered_twice_or_out_of_order_is_a_breach() {
        let (granted, released) = (event(1, "granted", 2), event(2, "released", 2));
        let twice = [granted.clone(), released.clone(), released.clone()];
        assert_eq!(breaches(&twice), 2, "by its revision and by its sense");
        let late = [event(1, "granted", 3), event(2, "expired", 3), event(3, "granted", 2)];
        let late: Vec<Value> = late.into_iter().chain([event(4, "released", 2)]).collect();
        assert_eq!(breaches(&late), 1);
    }

    #[test]
    fn two_holders_at_once_are_a_breach() {
        let events = [
            event(1, "granted", 2),
            event(2, "granted", 3),
            event(3, "released", 2),
            event(4, "expired", 3),
        ];
        assert_eq!(breaches(&events), 1);
    }

    #[test]
    fn who_stands_in_line_for_ever_is_a_breach() {
        let events = [event(1, "granted", 2), event(2, "queued", 0), event(3, "released", 2)];
        assert_eq!(breaches(&events), 1);
    }

    #[test]
    fn an_end_that_the_record_tells_otherwise_is_a_breach() {
        assert_eq!(breaches(&[event(1, "granted", 2), event(2, "expired", 2)]), 1);
    }
}
