//! Reads the feed, and the lists that it must equal.

use serde_json::Value;

use crate::Client;

const CURSOR_BYTES_MAX: usize = 63;

impl Client {
    /// Reads the feed after a cursor up to the present, and asserts the promises about its order.
    #[track_caller]
    pub fn feed(&mut self, after: &str, limit: usize) -> Vec<Value> {
        let (mut items, mut next) = (Vec::new(), Some(after.to_owned()));
        while let Some(cursor) = next {
            let page = self.get(&format!("/v1/feed?limit={limit}&cursor={cursor}")).ok();
            let new = page["items"].as_array().expect("a page has items");
            assert!(records(new).len() <= limit, "{page}");
            items.extend_from_slice(new);
            next = page["next_cursor"].as_str().map(str::to_owned);
        }
        assert_order(after, &items);
        items
    }

    /// The ended grants and the audit records that this client can list, in the order of [`sorted`].
    #[track_caller]
    pub fn listed_records(&mut self) -> Vec<Value> {
        let mut all = self.list("grants", 1_000, "");
        all.retain(|grant| grant["state"] == "ended");
        all.extend(self.list("audit", 1_000, ""));
        sorted(all)
    }
}

#[track_caller]
fn assert_order(after: &str, items: &[Value]) {
    let (mut previous, mut newest, mut marked) = (after, "", "");
    for item in items {
        let cursor = cursor_of(item);
        let is_plain = cursor.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
        assert!(is_plain && cursor.len() <= CURSOR_BYTES_MAX, "{item}");
        assert!(cursor > previous, "{item} follows the cursor {previous}");
        previous = cursor;
        if let Some(time) = record_in(item).map(time_of) {
            assert!(time >= newest, "{item} follows a record of {newest}");
            assert!(time > marked, "{item} follows the mark of {marked}");
            newest = time;
        } else if item["kind"] == "mark" {
            marked = item["to"].as_str().expect("a mark has a time");
        }
    }
}

/// The grant or the audit record in an item of the feed.
pub fn record_in(item: &Value) -> Option<&Value> {
    item.get(item["kind"].as_str()?)
}

/// The grants and audit records in some items of the feed.
pub fn records(items: &[Value]) -> Vec<Value> {
    items.iter().filter_map(record_in).cloned().collect()
}

/// The gaps among some items of the feed.
pub fn gaps(items: &[Value]) -> Vec<&Value> {
    items.iter().filter(|item| item["kind"] == "gap").collect()
}

/// Sorts records by their times, and those of one millisecond by their texts.
pub fn sorted(mut records: Vec<Value>) -> Vec<Value> {
    records.sort_by_cached_key(|record| (time_of(record).to_owned(), record.to_string()));
    records
}

/// The time of an ended grant, an audit record or an event. All are UTC in one format, so they
/// compare as text.
#[track_caller]
pub fn time_of(record: &Value) -> &str {
    let time = record["ended_at"].as_str().or(record["happened_at"].as_str());
    time.unwrap_or_else(|| panic!("no time in {record}"))
}

/// The cursor of an item of the feed.
#[track_caller]
pub fn cursor_of(item: &Value) -> &str {
    item["cursor"].as_str().unwrap_or_else(|| panic!("no cursor in {item}"))
}

/// The cursor with which a loader resumes after it has stored these items.
pub fn last_cursor(items: &[Value]) -> &str {
    items.last().map_or("", cursor_of)
}

/// Whether the period of a gap includes a record's time.
pub fn covers(gap: &Value, record: &Value) -> bool {
    let [from, to] = ["from", "to"].map(|field| gap[field].as_str().unwrap_or_default());
    (from..=to).contains(&time_of(record))
}
