//! Searches and sorts locks. It uses only the indexes that exist anyway, so it adds no cost to an
//! acquire.
//!
//! A search runs in bounded steps, between which the table may change. It never misses a lock whose
//! position in the sort order stays the same meanwhile.

use crate::ids::Token;
use crate::list::{LockFilter, LocksAfter, Page, SCAN_MAX, Slice, items_on};
use crate::machine::LockTable;
use crate::name::{ClientId, ResourceName};
use crate::state::{Item, Lock};
use crate::view::LockView;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The rank of a lock that lacks what the list is sorted by: waiters or holders. Such locks come
/// last, in the order of their names.
const UNRANKED: u64 = u64::MAX;

/// The order of a list of locks. Locks that rank equally are sorted by name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LockOrder {
    /// By name alone.
    #[default]
    Name,
    /// The longest queue first.
    Waiters,
    /// The oldest waiter first.
    Waiting,
    /// The earliest live grant first.
    Oldest,
    /// The latest live grant first.
    Newest,
}

impl LockOrder {
    /// The number by which a lock is sorted in this order, lowest first. Tokens and ticket ids rise
    /// with time, so they stand in for the age of grants and waiters.
    fn rank(self, lock: &Lock) -> u64 {
        match self {
            Self::Name => UNRANKED,
            Self::Waiters => UNRANKED - lock.queue_len() as u64,
            Self::Waiting => lock.oldest_ticket().map_or(UNRANKED, |ticket| ticket.0),
            Self::Oldest => lock.holders.iter().next().map_or(UNRANKED, |token| token.0),
            Self::Newest => UNRANKED - lock.holders.highest().map_or(0, |token| token.0),
        }
    }
}

/// A lock's rank and name: its place in a sorted list, and the cursor of that list.
pub type SortKey = (u64, ResourceName);

/// An index that a search reads to find locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The grants by token. They yield the held locks in the order of the list, so the search can
    /// stop when the page is full.
    Grants,
    /// The locks by name, of which only the unranked ones are taken. They come in the order of the
    /// list, so the search can stop when the page is full.
    Names,
    /// The locks of the filter's client, or without a client the locks that have waiters. They are
    /// not in the order of the list, so the search must read all of them.
    Unsorted,
    /// All locks that match the filter, by name. They are not in the order of the list, so the
    /// search must read all of them.
    All,
}

/// A search in progress, which fills one page of a sorted list of locks.
#[derive(Debug, Clone)]
pub struct LockSearch {
    filter: LockFilter,
    /// The client that must hold or await each lock, if the search reads the locks of all clients.
    /// `filter` has no client then.
    client: Option<ClientId>,
    /// How many holders and waiters the last step has compared with `client`.
    compared: usize,
    /// The text that the names must contain, in lower case.
    text: String,
    order: LockOrder,
    after: Option<SortKey>,
    limit: usize,
    /// The indexes that remain to be read, the current one first. The locks that each adds sort
    /// after those of the earlier ones, so the rest can be skipped once the page is full.
    sources: &'static [Source],
    /// The rank of the last grant that was read from `Source::Grants`. The next step continues
    /// after it.
    rank: u64,
    /// The cursor in the current source, unless that is `Source::Grants`.
    position: Option<LocksAfter>,
    /// The locks found so far that sort first. It keeps one more than `limit`, which shows that
    /// there is a next page.
    best: BTreeMap<SortKey, LockView>,
}

impl LockSearch {
    /// Starts a search for the locks that match `filter` and whose names contain `text`, ignoring
    /// case. The page has up to `limit` locks, and starts behind the cursor `after`.
    #[must_use]
    pub fn new(
        filter: LockFilter,
        text: &str,
        order: LockOrder,
        after: Option<SortKey>,
        limit: usize,
    ) -> Self {
        let sources: &[Source] = match order {
            _ if filter.client.is_some() => &[Source::Unsorted],
            LockOrder::Name => &[Source::Names],
            _ if filter.contended => &[Source::Unsorted],
            LockOrder::Waiters | LockOrder::Waiting => &[Source::Unsorted, Source::Names],
            // The grants yield all held locks. Any other lock has waiters, or it would have no
            // entry, so it is among the contended locks that `Unsorted` reads.
            LockOrder::Oldest | LockOrder::Newest => &[Source::Grants, Source::Unsorted],
        };
        let (text, rank) = (lower_case(text), after.as_ref().map_or(0, |(rank, _)| *rank));
        Self {
            filter,
            client: None,
            compared: 0,
            text,
            order,
            after,
            limit,
            sources,
            rank,
            position: None,
            best: BTreeMap::new(),
        }
    }

    /// Returns a search that finds the same page in another way, if that way may need fewer steps.
    /// The caller can run both in turns, and take the page of the one that finishes first. Call
    /// this before the first step.
    ///
    /// A search by the age of grants reads the grants of all locks until its page is full, which
    /// takes long if few locks match the filter. The alternative reads only the matching locks, and
    /// sorts them.
    ///
    /// A search for one client reads and sorts all locks of that client, which takes long if it has
    /// many. The alternative reads everybody's locks in the order of the list, and keeps the
    /// client's until the page is full. It gives up if the locks of one step have too many holders
    /// and waiters to check, so the caller must not rely on the alternative alone.
    #[must_use]
    pub fn alternative(&self) -> Option<Self> {
        // A list of awaited locks reads only the client's tickets, so it needs no alternative.
        if self.filter.client.is_some() && !self.filter.awaited {
            let mut filter = self.filter.clone();
            let client = filter.client.take();
            let of_all = Self::new(filter, &self.text, self.order, self.after.clone(), self.limit);
            return Some(Self { client, ..of_all });
        }
        let may_be_cheaper = self.sources.contains(&Source::Grants) && self.filter.skips_names();
        may_be_cheaper.then(|| Self { sources: &[Source::All], ..self.clone() })
    }

    /// Continues the search by reading up to `entries` index entries; 0 counts as 1. Returns the
    /// page once it is complete, and `None` if another step is needed.
    pub fn step(&mut self, table: &LockTable, entries: usize) -> Option<Slice<LockView, SortKey>> {
        if self.has_given_up() {
            return None;
        }
        self.compared = 0;
        if let Some((&source, rest)) = self.sources.split_first() {
            let ended = match source {
                Source::Grants => self.read_grants(table, entries.max(1)),
                _ => self.read_locks(table, source, entries.max(1)),
            };
            if self.is_full() && (ended || matches!(source, Source::Grants | Source::Names)) {
                self.sources = &[];
            } else if ended {
                self.sources = rest;
            }
        }
        (self.sources.is_empty() && !self.has_given_up()).then(|| self.take_page())
    }

    /// Whether the last step has stopped looking for `client`, and so may have missed a lock.
    fn has_given_up(&self) -> bool {
        self.compared >= SCAN_MAX
    }

    /// Reads up to `entries` grants in the order of the list, and adds their locks to the page if
    /// they match. Returns true if no grants are left or the page is full.
    fn read_grants(&mut self, table: &LockTable, entries: usize) -> bool {
        let (all, newest) = (&table.state.grants, self.order == LockOrder::Newest);
        let mut grants: Box<dyn Iterator<Item = _>> = match newest {
            true => Box::new(all.downwards_from(Some(Token(UNRANKED - self.rank)))),
            false => Box::new(all.range_from(Bound::Excluded(&Token(self.rank)))),
        };
        for _ in 0..entries {
            let Some((token, grant)) = grants.next().filter(|_| !self.is_full()) else {
                return true;
            };
            self.rank = if newest { UNRANKED - token.0 } else { token.0 };
            let name = &grant.resource;
            // Check the name first, because looking up the lock costs more.
            if self.filter.matches_name(name)
                && self.finds(name)
                && let Some(lock) = table.state.locks.get(name)
                && self.filter.matches(table, name, lock)
                // Look for the client once in a shared lock, and not again at each of its grants.
                && (self.client.is_none() || self.order.rank(lock) == self.rank)
            {
                self.offer(table, name, lock, None);
            }
        }
        false
    }

    /// Reads up to `entries` locks from `source`, and adds those that match to the page. Returns
    /// true if the source has no more locks.
    fn read_locks(&mut self, table: &LockTable, source: Source, entries: usize) -> bool {
        let mut filter = LockFilter { after: self.position.take(), ..self.filter.clone() };
        let mut wanted = usize::MAX;
        if source == Source::Names {
            let start = self.after.clone().filter(|(rank, _)| *rank == UNRANKED);
            filter.after = filter.after.or(start.map(|(_, name)| LocksAfter::Name(name)));
            // With a client, `offer` rejects some locks, so we cannot tell how many are needed.
            if self.client.is_none() {
                wanted = self.limit + 1 - self.best.len();
            }
        } else if source == Source::Unsorted {
            filter.contended |= filter.client.is_none();
        }
        let belongs = |lock| source != Source::Names || self.order.rank(lock) == UNRANKED;
        let found =
            |name, lock, item| (belongs(lock) && self.finds(name)).then_some((name, lock, item));
        let slice = table.scan_locks(&filter, Page::bounded(wanted, entries), found);
        slice.items.into_iter().for_each(|(name, lock, item)| self.offer(table, name, lock, item));
        self.position = slice.next;
        self.position.is_none()
    }

    fn finds(&self, name: &ResourceName) -> bool {
        self.text.is_empty() || lower_case(name.as_str()).contains(&self.text)
    }

    fn is_full(&self) -> bool {
        self.best.len() > self.limit
    }

    fn offer(&mut self, table: &LockTable, name: &ResourceName, lock: &Lock, item: Option<Item>) {
        let key = (self.order.rank(lock), name.clone());
        let worst = self.best.keys().next_back().filter(|_| self.is_full());
        if Some(&key) > self.after.as_ref() && worst.is_none_or(|worst| key < *worst) {
            let item = item.or_else(|| self.find_client(table, lock));
            if self.client.is_some() && item.is_none() {
                return;
            }
            self.best.insert(key, table.listed(name, lock, item));
            if self.best.len() > self.limit + 1 {
                self.best.pop_last();
            }
        }
    }

    /// The first grant of `client` on the lock, or else its first ticket there.
    fn find_client(&mut self, table: &LockTable, lock: &Lock) -> Option<Item> {
        let client = self.client.as_ref()?;
        let items = items_on(lock).take(SCAN_MAX - self.compared);
        items.inspect(|_| self.compared += 1).find(|item| table.is_item_of(client, *item))
    }

    fn take_page(&mut self) -> Slice<LockView, SortKey> {
        let next = self.best.keys().nth_back(1).filter(|_| self.is_full()).cloned();
        let views = std::mem::take(&mut self.best).into_values().take(self.limit);
        // Remove duplicates: a lock whose rank changed between two steps may have been found twice.
        let mut seen = BTreeSet::new();
        Slice { items: views.filter(|view| seen.insert(view.resource.clone())).collect(), next }
    }
}

/// Converts a text to the lower-case form in which a search compares names.
///
/// `to_lowercase` turns the Greek `Σ` into `ς` at the end of a word, and into `σ` elsewhere. A
/// search text can end in the middle of a word and would then not match, so both become `σ`.
#[must_use]
pub fn lower_case(text: &str) -> String {
    if text.is_ascii() {
        text.to_ascii_lowercase()
    } else {
        text.to_lowercase().replace('ς', "σ")
    }
}
