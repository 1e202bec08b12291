//! Finds the resources and clients of the history by a part of their name.
//!
//! An index keeps the rows of one name together, so the search reads one record per name and skips
//! the rest. Its cost therefore grows with the number of names, not of grants. If two names in one
//! partition have the same 64-bit hash, it sees only one of them.
//!
//! The records are stored in *partitions*, each with its own indexes. If a partition has only a few
//! records in the caller's *scope* (the resource names that it may see), the search finds these
//! through the index by name and reads nothing else. Otherwise a small team's search would spend
//! its time on the names of a busy team.

use super::merge::IndexValue;
use super::read::{record_in, unreadable};
use super::tables::{Key, Partition};
use super::{History, Narrow, by_name};
use crate::storage::fatal::{AnyError, StorageFault};
use leasehold_core::Scope;
use leasehold_core::outcome::GrantRecord;
use leasehold_core::search::lower_case;
use redb::{ReadOnlyTable, ReadableTable};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many of a client's grants outside the caller's scope are read in each partition, before the
/// search skips that client.
///
/// A client may work in several scopes, so one such grant does not rule it out. But reading all of
/// them would let one busy client of another team use up the search's time.
const FOREIGN_GRANTS_MAX: usize = 16;
/// If a scope has at most this many records in a partition, the search reads each of them.
const FEW_RECORDS: usize = 512;

pub(crate) struct NameSearch {
    /// The text to find within a name. Upper and lower case are treated alike.
    pub(crate) text: String,
    pub(crate) scope: Scope,
    pub(crate) limit: usize,
}

#[derive(Default)]
pub(crate) struct Matches {
    /// The newest grant found for each matching name, keyed by its token.
    pub(crate) records: BTreeMap<u64, Arc<GrantRecord>>,
    /// Whether more names match than the limit allows.
    pub(crate) more: bool,
    /// Whether the search ran out of time, so that older records were not searched.
    pub(crate) timed_out: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    Resource,
    Client,
}

/// A search in progress.
struct Scan<'a> {
    search: &'a NameSearch,
    lower_text: String,
    before_ms: u64,
    has_time: &'a mut dyn FnMut() -> bool,
    seen: BTreeSet<(Field, String)>,
    matches: Matches,
}

impl History {
    /// Finds resources and clients whose names contain the search text, from the newest records to
    /// the oldest. It stops early when `has_time`, which is called before each read of the file,
    /// returns `false`. Blocks the calling thread.
    pub(crate) fn search_names(
        &self,
        search: &NameSearch,
        mut has_time: impl FnMut() -> bool,
    ) -> Result<Matches, StorageFault> {
        let mut scan = Scan {
            search,
            lower_text: lower_case(&search.text),
            before_ms: self.core.pending.before_ms(),
            has_time: &mut has_time,
            seen: BTreeSet::new(),
            matches: Matches::default(),
        };
        // Read memory before the file, so that a record that moves to the file in between is seen
        // twice instead of being missed. The records are copied and searched afterwards, because
        // applying waits for the lock that `read` holds.
        let (newer, older) = self.core.pending.read(|generation| generation.records().to_vec());
        let older = older.unwrap_or_default();
        older.iter().chain(&newer).rev().for_each(|record| scan.offer_both(record));
        for partition in &self.view().partitions {
            scan.read(partition).map_err(unreadable)?;
        }
        Ok(scan.matches)
    }
}

impl Scan<'_> {
    /// Searches one partition: through the records of the caller's scope if those are few, and
    /// otherwise through all resource names and client ids.
    fn read(&mut self, partition: &Partition) -> Result<(), AnyError> {
        let narrow = Narrow { scope: self.search.scope.clone(), ..Narrow::default() };
        // `find` gives up when this countdown ends, and the indexes are walked instead. If the
        // scope has all names, it gives up at once.
        let mut rows = 0..if narrow.scope.is_whole() { 0 } else { FEW_RECORDS };
        let is_few = || Ok(rows.next().is_some() && (self.has_time)());
        let Some(mut keys) = by_name::find(partition, &narrow, None, is_few)? else {
            self.walk(Field::Resource, partition, &partition.by_resource)?;
            return self.walk(Field::Client, partition, &partition.by_client);
        };
        keys.sort_unstable_by_key(|(_, token)| std::cmp::Reverse(*token));
        for (_, token) in keys {
            if let Some(record) = record_in(partition, token)?.map(Arc::new) {
                self.offer_both(&record);
            }
        }
        Ok(())
    }

    fn offer_both(&mut self, record: &Arc<GrantRecord>) {
        if self.is_in_scope(record) {
            self.offer(Field::Resource, record);
            self.offer(Field::Client, record);
        }
    }

    /// Goes through an index by resource or by client from its highest key, and reads the records
    /// of each name only until the rest of them can be skipped.
    fn walk<V: IndexValue>(
        &mut self,
        field: Field,
        partition: &Partition,
        index: &ReadOnlyTable<Key, V>,
    ) -> Result<(), AnyError> {
        let lowest: Key = (0, 0);
        let mut below: Key = (u64::MAX, u64::MAX);
        let mut foreign_grants = 0;
        while !self.matches.more {
            let Some(row) = index.range(lowest..below)?.next_back() else { break };
            if !(self.has_time)() {
                self.matches.timed_out = true;
                break;
            }
            let (hash, token) = row?.0.value();
            let record = record_in(partition, token)?.map(Arc::new);
            if hash != below.0 {
                foreign_grants = 0;
            }
            // Whether the older records of this name can be skipped.
            let is_settled = match record {
                None => false,
                Some(record) if self.is_in_scope(&record) => self.offer(field, &record),
                // The record is outside the caller's scope, so do not compare its name with the
                // text. Otherwise the duration of a search could reveal names that the caller may
                // not see.
                Some(_) => {
                    foreign_grants += 1;
                    field == Field::Resource || foreign_grants >= FOREIGN_GRANTS_MAX
                }
            };
            below = if is_settled { (hash, 0) } else { (hash, token) };
        }
        Ok(())
    }

    fn is_in_scope(&self, record: &GrantRecord) -> bool {
        self.search.scope.covers(record.grant.resource.as_str())
    }

    /// Adds the record to the matches if its name contains the text and has not been found before.
    /// Returns whether the older records of that name can be skipped.
    fn offer(&mut self, field: Field, record: &Arc<GrantRecord>) -> bool {
        let grant = &record.grant;
        let name = match field {
            Field::Resource => grant.resource.as_str(),
            Field::Client => grant.owner.client.as_str(),
        };
        if self.matches.more || !lower_case(name).contains(&self.lower_text) {
            return true;
        }
        if record.ended_at_ms < self.before_ms {
            return false;
        }
        if self.seen.insert((field, name.to_owned())) {
            self.matches.records.insert(grant.token.0, Arc::clone(record));
        }
        if self.matches.records.len() > self.search.limit {
            self.matches.records.pop_first();
            self.matches.more = true;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples;
    use crate::storage::history::{Effects, HistorySetup, tables};
    use crate::storage::testing::{Disk, database};

    /// Three rare grants, and then 2,000 of one busy lock. Each ends at the time of its token.
    fn history() -> History {
        let file = database(&Disk::default(), tables::create);
        let history = History::start(file, HistorySetup::unbounded()).expect("it starts");
        let rare = [
            samples::record(1, "backup/Nightly-eu", "cron", 1),
            samples::record(2, "backup/Nightly-eu", "cron", 2),
            samples::record(3, "pay/nightly", "cron", 3),
        ];
        let busy = (4..2_004).map(|token| samples::record(token, "pay/hot", "worker", token));
        let records = rare.into_iter().chain(busy).map(Arc::new).collect();
        history.push(Effects { records, ..Effects::default() }, 1);
        history
    }

    fn search(text: &str) -> NameSearch {
        NameSearch { text: text.to_owned(), scope: Scope::default(), limit: 2 }
    }

    /// Searches with time for far fewer reads than there are grants.
    fn tokens(history: &History, search: &NameSearch) -> Vec<u64> {
        let mut reads = 0..100;
        let found = history.search_names(search, || reads.next().is_some()).expect("readable");
        assert!(!found.timed_out && !found.more);
        found.records.into_keys().collect()
    }

    #[test]
    fn a_rare_name_in_the_scope_is_found_behind_a_busy_one() {
        let history = history();
        let scoped = |text| NameSearch { scope: Scope::of(["backup/".to_owned()]), ..search(text) };
        for flushed in [0, 1] {
            history.flush(flushed).expect("written");
            assert_eq!(tokens(&history, &search("NIGHT")), [2, 3]);
            assert_eq!(tokens(&history, &search("cro")), [3]);
            assert_eq!(tokens(&history, &scoped("cro")), [2]);
            assert!(tokens(&history, &scoped("pay")).is_empty());
        }
        history.trim_before(3);
        assert_eq!(tokens(&history, &search("night")), [3]);
    }

    #[test]
    fn the_work_of_a_search_does_not_reveal_a_foreign_client() {
        let history = history();
        history.flush(1).expect("written");
        let reads_for = |text: &str| {
            let scoped = NameSearch { scope: Scope::of(["backup/".to_owned()]), ..search(text) };
            let mut reads = 0;
            let has_time = || {
                reads += 1;
                true
            };
            assert!(history.search_names(&scoped, has_time).expect("readable").records.is_empty());
            reads
        };
        assert_eq!(reads_for("worker"), reads_for("nobody"));
    }

    #[test]
    fn a_search_says_which_bound_ended_it() {
        let history = history();
        history.flush(1).expect("written");
        let full = history.search_names(&search("/"), || true).expect("readable");
        assert!(full.more && !full.timed_out);
        assert_eq!(full.records.len(), 2);
        let late = history.search_names(&search("night"), || false).expect("readable");
        assert!(late.timed_out && !late.more);
    }
}
