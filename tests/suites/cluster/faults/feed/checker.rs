//! Checks each line that a loader stores, and at the end compares its records with the service's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use leasehold_harness::Value;
use leasehold_harness::feed::{covers, cursor_of, record_in, time_of};

/// Whether a record shows the same dates whenever it is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dates {
    Stay,
    /// A wall clock was stepped. Each correction of it changes the dates of earlier records.
    Shift,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Id {
    Token(u64),
    Revision(u64),
}

impl Id {
    /// Takes a grant, the event of its end, or an audit record.
    fn of(record: &Value) -> Self {
        if record["action"].is_null() {
            Self::Token(record["token"].as_u64().expect("a grant has a token"))
        } else {
            Self::Revision(leasehold_harness::churn::revision(record))
        }
    }
}

/// What a loader has stored.
#[derive(Debug, Default)]
pub(super) struct Loaded {
    may_have_gaps: bool,
    cursor: String,
    /// The time of the last record.
    newest: String,
    /// The time of the last mark.
    marked: String,
    /// The cursor and the text of each record. A long trial has too many to keep them parsed.
    records: BTreeMap<Id, (String, String)>,
    gaps: Vec<Value>,
}

impl Loaded {
    pub(super) fn new(may_have_gaps: bool) -> Self {
        Self { may_have_gaps, ..Self::default() }
    }

    /// The cursor of the last line.
    pub(super) fn cursor(&self) -> &str {
        &self.cursor
    }

    pub(super) fn store(&mut self, line: &Value, dates: Dates) -> Result<(), String> {
        let previous = std::mem::replace(&mut self.cursor, cursor_of(line).to_owned());
        if self.cursor <= previous {
            return Err(format!("the feed's cursor does not rise after {previous}: {line}"));
        }
        match (record_in(line), line["kind"].as_str(), line["to"].as_str()) {
            (Some(record), ..) => {
                let stored = (self.cursor.clone(), record.to_string());
                if let Some((cursor, _)) = self.records.insert(Id::of(record), stored) {
                    return Err(format!("the feed repeats the record of {cursor}: {line}"));
                }
                let time = time_of(record);
                if dates == Dates::Stay && (time < &*self.newest || time <= &*self.marked) {
                    return Err(format!("the feed goes back in time after {previous}: {line}"));
                }
                time.clone_into(&mut self.newest);
            }
            (None, Some("mark"), Some(to)) => to.clone_into(&mut self.marked),
            (None, Some("gap"), Some(_)) if self.may_have_gaps => self.gaps.push(line.clone()),
            (None, Some("gap"), Some(_)) => {
                return Err(format!("the feed has a gap, and nothing was deleted: {line}"));
            }
            _ => return Err(format!("the feed has an unknown line: {line}")),
        }
        Ok(())
    }

    /// Compares with the service's `listed` records, which were read when the loader had come to the
    /// cursor `listed_after`. The `events` also show the grants that a small history has deleted.
    pub(super) fn compare(
        &self,
        listed: &[Value],
        listed_after: &str,
        events: &[Value],
        dates: Dates,
    ) -> Vec<String> {
        let mut verdicts = Vec::new();
        // Of all events, only an end names the time of its grant.
        let ends = events.iter().filter(|event| !event["granted_at"].is_null());
        for record in listed.iter().chain(ends) {
            let is_in_gap = |gap| dates == Dates::Shift || covers(gap, record);
            if !self.records.contains_key(&Id::of(record)) && !self.gaps.iter().any(is_in_gap) {
                verdicts.push(format!("the feed lacks {record}"));
            }
        }
        for record in listed {
            let Some((_, text)) = self.records.get(&Id::of(record)) else { continue };
            let loaded: Value = serde_json::from_str(text).expect("it was JSON");
            if !fields(&loaded, dates).eq(fields(record, dates)) {
                verdicts.push(format!("the feed has {loaded}, and the list has {record}"));
            }
        }
        if !self.may_have_gaps {
            let known: BTreeSet<Id> = listed.iter().map(Id::of).collect();
            for (id, (cursor, text)) in &self.records {
                if cursor.as_str() <= listed_after && !known.contains(id) {
                    verdicts.push(format!("the feed has {text}, which is in no list"));
                }
            }
        }
        verdicts
    }
}

impl fmt::Display for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let grants = self.records.keys().filter(|id| matches!(id, Id::Token(_))).count();
        let (audited, gaps) = (self.records.len() - grants, self.gaps.len());
        write!(f, "{grants} grants, {audited} audit records and {gaps} gaps")
    }
}

/// The fields that must be the same whenever a record is read.
fn fields(record: &Value, dates: Dates) -> impl Iterator<Item = (&String, &Value)> {
    let all = record.as_object().into_iter().flatten();
    all.filter(move |(name, _)| dates == Dates::Stay || !name.ends_with("_at"))
}

#[cfg(test)]
mod tests {
    use leasehold_harness::{json, with};

    use super::*;

    fn grant(token: u64) -> Value {
        json!({"token": token, "how": "released", "ended_at": token.to_string()})
    }

    /// It has the token of a grant, and that number as its revision.
    fn audit() -> Value {
        json!({"revision": "2", "action": "force_release_now", "token": 2, "happened_at": "2"})
    }

    fn line(record: Value) -> Value {
        let kind = if record["action"].is_null() { "grant" } else { "audit" };
        json!({"kind": kind, kind: record})
    }

    fn gap(from: &str, to: &str) -> Value {
        json!({"kind": "gap", "from": from, "to": to})
    }

    /// The verdicts on lines with rising cursors. The service lists the grants 2 and 3 and the audit
    /// record. The events show the end of grant 1, if the history is small.
    fn judge(lines: &[Value], is_small: bool, dates: Dates) -> Vec<String> {
        let mut loaded = Loaded::new(is_small);
        for (nth, line) in lines.iter().enumerate() {
            let line = with(json!({"cursor": nth.to_string()}), line.clone());
            if let Err(verdict) = loaded.store(&line, dates) {
                return vec![verdict];
            }
        }
        let end = json!({"event": "released", "token": 1, "granted_at": "0", "happened_at": "1"});
        let events = Vec::from_iter(is_small.then_some(end));
        loaded.compare(&[grant(3), grant(2), audit()], "8", &events, dates)
    }

    #[track_caller]
    fn assert_breach(verdicts: &[String], words: &str) {
        assert!(verdicts.len() == 1 && verdicts[0].contains(words), "{verdicts:?}");
    }

    #[test]
    fn each_kind_of_wrong_feed_is_a_breach_whatever_the_clocks_did() {
        let [a, b, c] = [audit(), grant(2), grant(3)].map(line);
        let altered = line(with(grant(3), json!({"how": "expired"})));
        let stuck = with(c.clone(), json!({"cursor": "1"}));
        let (unlisted, gap) = (line(grant(4)), gap("2", "2"));
        for dates in [Dates::Stay, Dates::Shift] {
            let judge = |lines: &[&Value]| {
                judge(&Vec::from_iter(lines.iter().copied().cloned()), false, dates)
            };
            assert_eq!(judge(&[&a, &b, &c]), [""; 0]);
            assert_breach(&judge(&[&a, &c]), "lacks");
            assert_breach(&judge(&[&b, &c]), "lacks");
            assert_breach(&judge(&[&a, &b, &b, &c]), "repeats");
            assert_breach(&judge(&[&a, &a, &b, &c]), "repeats");
            assert_breach(&judge(&[&a, &b, &altered]), "the list has");
            assert_breach(&judge(&[&a, &b, &c, &unlisted]), "in no list");
            assert_breach(&judge(&[&a, &b, &stuck]), "does not rise");
            assert_breach(&judge(&[&gap, &a, &b, &c]), "has a gap");
            // This one has ended after the lists were read.
            let later = with(unlisted.clone(), json!({"cursor": "9"}));
            assert_eq!(judge(&[&a, &b, &c, &later]), [""; 0]);
        }
    }

    #[test]
    fn dates_are_judged_unless_a_clock_was_stepped() {
        let mark = json!({"kind": "mark", "to": "3"});
        let redated = with(grant(3), json!({"ended_at": "4"}));
        for (lines, words) in [
            ([audit(), grant(3), grant(2)].map(line).to_vec(), "goes back"),
            (vec![line(audit()), line(grant(2)), mark, line(grant(3))], "goes back"),
            ([audit(), grant(2), redated].map(line).to_vec(), "the list has"),
        ] {
            assert_breach(&judge(&lines, false, Dates::Stay), words);
            assert_eq!(judge(&lines, false, Dates::Shift), [""; 0]);
        }
    }

    #[test]
    fn a_deleted_grant_must_be_loaded_or_lie_in_a_gap() {
        let after = |first: Value| {
            let lines = [first, line(audit()), line(grant(2)), line(grant(3))];
            judge(&lines, true, Dates::Stay)
        };
        assert_eq!(after(line(grant(1))), [""; 0]);
        assert_eq!(after(gap("0", "1")), [""; 0]);
        assert_breach(&after(gap("0", "0")), "lacks");
        assert_breach(&after(gap("2", "3")), "lacks");
        assert_breach(&after(json!({"kind": "mark", "to": "1"})), "lacks");
    }
}
