//! Checks that a request gets at most one token while the service remembers its id.
//!
//! A caller repeats the id in the metadata `request`, so the records also tell of the grants that
//! nobody has read. The nodes must remember ids for longer than the test runs, by their wall clocks.

use std::collections::BTreeMap;

use serde_json::Value;

use super::events::ENDS;
use super::record::by_token;
use super::{About, Breach};

/// The default of `--client-remembered-max`.
const REMEMBERED: u64 = 64;

/// A client and its request id.
pub(super) type RequestKey = (String, String);

/// Reads an acquire, a holder, a waiter or a record.
pub(super) fn key_of(json: &Value) -> Option<RequestKey> {
    let client = json["client_id"].as_str()?;
    let request = json["metadata"]["request"].as_str()?;
    Some((client.to_owned(), request.to_owned()))
}

pub(super) fn judge(events: &[Value], records: &[Value]) -> Vec<Breach> {
    let (records, _) = by_token(records);
    let mut found = Vec::new();
    let mut ends_by_client: BTreeMap<&str, u64> = BTreeMap::new();
    // For each ended token, the count of its client's ends at which its request is forgotten.
    let mut forgotten_at: BTreeMap<u64, u64> = BTreeMap::new();
    let mut tokens: BTreeMap<RequestKey, u64> = BTreeMap::new();
    for event in events {
        let text = |field: &str| event[field].as_str().unwrap_or_default();
        let token = event["token"].as_u64().unwrap_or_default();
        let ends = ends_by_client.entry(text("client_id")).or_default();
        match text("event") {
            "granted" => {
                let Some(key) = records.get(&token).and_then(|it| key_of(it)) else { continue };
                let Some(first) = tokens.insert(key.clone(), token) else { continue };
                let is_remembered = forgotten_at.get(&first).is_none_or(|at| *ends < *at);
                if is_remembered {
                    let (client, request) = key;
                    let verdict = format!(
                        "{client}/{request} got a second token while its id was remembered: \
                         {}, and then {}",
                        records[&first], records[&token]
                    );
                    found.push(Breach::new(About::event(event), verdict));
                }
            }
            "left" if text("how") == "cancelled" => *ends += 1,
            end if ENDS.contains(&end) => {
                *ends += 1;
                forgotten_at.insert(token, *ends + REMEMBERED);
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Counts the breaches if one request gets the tokens 1 and 2, with these events between them.
    fn breaches(between: Vec<Value>) -> usize {
        let record =
            |token| json!({"token": token, "client_id": "a", "metadata": {"request": "r"}});
        let events = [vec![event("granted", "a", 1)], between, vec![event("granted", "a", 2)]];
        judge(&events.concat(), &[record(1), record(2)]).len()
    }

    fn event(kind: &str, client: &str, token: u64) -> Value {
        json!({"event": kind, "client_id": client, "token": token})
    }

    #[test]
    fn a_second_token_is_a_breach_until_later_requests_of_the_client_have_displaced_the_id() {
        let ends = |client, count| (100..100 + count).map(move |it| event("expired", client, it));
        let after_release =
            |ends| [event("released", "a", 1)].into_iter().chain(ends).collect::<Vec<_>>();
        assert_eq!(breaches(ends("a", REMEMBERED).collect()), 1, "the first is live");
        assert_eq!(breaches(after_release(ends("a", REMEMBERED - 1))), 1);
        assert_eq!(breaches(after_release(ends("b", REMEMBERED))), 1);
        assert_eq!(breaches(after_release(ends("a", REMEMBERED))), 0);
    }
}
