//! Pages of the live locks, leases and clients.
//!
//! No log entry can be applied while the lock table is being read. So a list that may have to
//! search far reads the table in short steps, and releases it in between.
//!
//! A caller's *scope* is the set of resources that its credential may see. If a scope has only a
//! few grants and *tickets* (places in queues), they are first collected in a [`Census`]. That is
//! cheaper than scanning the leases or clients of all other teams.
//!
//! A cursor names the last item of its page, and is opaque to clients. Each list refuses the
//! cursors of other lists. A lease id is a secret, so only the cursors of the lease list contain
//! one. A `Piece` is a position in the table's index of one client's grants and tickets.

use crate::answer::{AtRevision, Failure, Holder, LeaseStatus, Page};
use crate::node::Node;
use crate::runtime;
use crate::runtime::dates::date_of;
use leasehold_core::list::{ClientView, LeasesAfter, LockFilter, LocksAfter, Slice};
use leasehold_core::search::{LockOrder, LockSearch, SortKey};
use leasehold_core::view::{LeaseView, LockView};
use leasehold_core::{
    Census, ClientId, LeaseId, LockTable, Owner, Piece, Principal, ResourceName, Scope, Token,
};
use std::collections::BTreeSet;

/// The most index entries that a search reads before it releases the table's lock.
const SEARCH_STEP: usize = 500;
/// The most grants and tickets in a [`Census`] that is taken under the table's lock.
pub(super) const CENSUS_MAX: usize = 2_000;

/// Selects the locks of a list, and its page.
#[derive(Debug, Clone, Default)]
pub struct LocksFilter {
    /// Only names in this scope.
    pub scope: Scope,
    /// Only names that start with this.
    pub prefix: Option<String>,
    /// Only this domain.
    pub domain: Option<String>,
    /// Only locks that this client holds or waits for.
    pub client: Option<ClientId>,
    /// Only locks in this state.
    pub state: Option<LockState>,
    /// With `true`, only the locks of clients' leader elections. With `false`, only the others.
    pub election: Option<bool>,
    /// Only names that contain this text, in upper or lower case.
    pub search: Option<String>,
    /// The order. Without one, a search is sorted by name, and any other list keeps the order of
    /// the table's index that it reads.
    pub sort: Option<LockOrder>,
    /// How many a page has at most.
    pub limit: usize,
    /// Where the page before ended.
    pub after: Option<LocksAfter>,
    /// Where the previous page ended, in a list with `search` or `sort`.
    pub after_key: Option<SortKey>,
}

/// The states that a list can ask for. A free lock leaves no trace and is never listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockState {
    /// It has a holder.
    Held,
    /// It has a waiter.
    Contended,
    /// The filter's client waits for it, or anybody if the filter has no client.
    Awaited,
}

/// A lock in a list.
#[derive(Debug, Clone)]
pub struct LockSummary {
    /// Its resource.
    pub resource: ResourceName,
    /// At most eight of its holders.
    pub holders: Vec<Holder>,
    /// The total number.
    pub holders_total: usize,
    /// The highest `permits` among the holders, if it is a semaphore.
    pub permits: Option<u16>,
    /// The number of waiters.
    pub queue_length: usize,
    /// When the oldest waiter joined the queue.
    pub waiting_since_ms: Option<u64>,
}

/// Which leases are listed.
#[derive(Debug, Clone, Default)]
pub struct LeasesFilter {
    /// Only leases that have a grant or a waiter in this scope, and none outside of it.
    pub scope: Scope,
    /// A lease without grants and waiters counts as in the scope if one of these principals has
    /// opened it.
    pub principals: BTreeSet<Principal>,
    /// Only leases of this client.
    pub client: Option<ClientId>,
    /// How many a page has at most.
    pub limit: usize,
    /// Where the page before ended.
    pub after: Option<LeasesAfter>,
}

/// How many of a client's leases are sampled to find its address.
const LEASES_SAMPLED: usize = 16;

/// A client in a list.
#[derive(Debug, Clone)]
pub struct ClientStatus {
    /// The client's name, and the numbers of its leases, grants and waiters.
    pub view: ClientView,
    /// The lease that was renewed or opened last, among a sample of the client's leases. It tells
    /// the client's address.
    pub lease: Option<LeaseStatus>,
}

/// Which clients are listed.
#[derive(Debug, Clone, Default)]
pub struct ClientsFilter {
    /// Only clients that have a grant or a waiter in this scope, and none outside of it.
    pub scope: Scope,
    /// Only clients with this client id, under any principal.
    pub client: Option<ClientId>,
    /// Only client ids that contain this text, in upper or lower case.
    pub search: Option<String>,
    /// How many a page has at most.
    pub limit: usize,
    /// Where the page before ended.
    pub after: Option<Owner>,
}

impl LocksFilter {
    /// Continues after `cursor`; `None` if it is not a cursor of this list.
    #[must_use]
    pub fn go_on(self, cursor: &str) -> Option<Self> {
        if let Some(order) = self.order() {
            let (rank, name) = cursor.strip_prefix(cursor_kind(order))?.split_once('.')?;
            let after_key = Some((rank.parse().ok()?, ResourceName::parse(name).ok()?));
            return Some(Self { after_key, ..self });
        }
        let (kind, rest) = cursor.split_at_checked(1)?;
        let after = match (kind, &self.client) {
            ("p", Some(_)) => LocksAfter::Piece(Piece::parse(rest)?),
            ("n", None) => LocksAfter::Name(ResourceName::parse(rest).ok()?),
            _ => return None,
        };
        Some(Self { after: Some(after), ..self })
    }

    fn order(&self) -> Option<LockOrder> {
        self.sort.or(self.search.as_ref().map(|_| LockOrder::Name))
    }

    fn filter(self) -> LockFilter {
        LockFilter {
            scope: self.scope,
            prefix: self.prefix,
            domain: self.domain,
            client: self.client,
            held: self.state == Some(LockState::Held),
            contended: matches!(self.state, Some(LockState::Contended | LockState::Awaited)),
            awaited: self.state == Some(LockState::Awaited),
            election: self.election,
            after: self.after,
        }
    }
}

impl LeasesFilter {
    fn covers(&self, table: &LockTable, lease: &LeaseView) -> bool {
        if lease.grants_total + lease.tickets_total == 0 {
            return self.principals.contains(&lease.owner.principal);
        }
        !table.is_lease_beyond(lease.id, &self.scope, Token(0))
    }

    /// Continues after `cursor`; `None` if it is not a cursor of this list.
    #[must_use]
    pub fn go_on(self, cursor: &str) -> Option<Self> {
        let after = match cursor.strip_prefix('p') {
            Some(piece) => {
                let piece = Piece::parse(piece).filter(|_| self.client.is_some());
                LeasesAfter::Piece(piece.filter(|piece| piece.single())?)
            }
            None => LeasesAfter::Lease(LeaseId::parse(cursor)?),
        };
        Some(Self { after: Some(after), ..self })
    }
}

impl ClientsFilter {
    /// Continues after `cursor`; `None` if it is not a cursor of this list.
    #[must_use]
    pub fn go_on(self, cursor: &str) -> Option<Self> {
        let owner = read_owner(cursor)?;
        let of_list = self.client.as_ref().is_none_or(|client| *client == owner.client);
        of_list.then_some(Self { after: Some(owner), ..self })
    }
}

/// The first letter of a cursor in this order, by which a cursor of another order is refused.
fn cursor_kind(order: LockOrder) -> char {
    match order {
        LockOrder::Name => 's',
        LockOrder::Waiters => 'w',
        LockOrder::Waiting => 'a',
        LockOrder::Oldest => 'o',
        LockOrder::Newest => 'l',
    }
}

fn write_locks(after: &LocksAfter) -> String {
    match after {
        LocksAfter::Name(name) => format!("n{name}"),
        LocksAfter::Piece(piece) => format!("p{piece}"),
    }
}

fn write_leases(after: LeasesAfter) -> String {
    match after {
        LeasesAfter::Lease(id) => id.to_string(),
        LeasesAfter::Piece(piece) => format!("p{piece}"),
    }
}

/// The cursor after a client: its principal and its client id. Both may contain any character, so
/// the principal's length separates them.
fn write_owner(owner: &Owner) -> String {
    format!("{}.{}{}", owner.principal.as_str().len(), owner.principal, owner.client)
}

fn read_owner(cursor: &str) -> Option<Owner> {
    let (length, names) = cursor.split_once('.')?;
    let (principal, client) = names.split_at_checked(length.parse().ok()?)?;
    let principal = Principal::parse(principal).ok()?;
    let owner = Owner { principal, client: ClientId::parse(client).ok()? };
    (write_owner(&owner) == cursor).then_some(owner)
}

/// Takes a census if the list is limited to a scope, and that scope is small. The list of a single
/// client needs none, because the table has an index by client.
fn census_for(table: &LockTable, scope: &Scope, client: Option<&ClientId>) -> Option<Census> {
    let filter = LockFilter { scope: scope.clone(), ..LockFilter::default() };
    (client.is_none() && !scope.is_whole()).then(|| Census::take(table, &filter, CENSUS_MAX))?
}

impl Node {
    /// A page of locks, by default by name or, for one client, in request order. An empty page is
    /// the last.
    pub async fn locks(
        &self,
        filter: LocksFilter,
        stale: bool,
    ) -> Result<AtRevision<Page<LockSummary>>, Failure> {
        self.confirm_read(stale).await?;
        let LocksFilter { limit, search, after_key, .. } = filter.clone();
        let (order, filter) = (filter.order(), filter.filter());
        let total = self.table().locks_total(&filter).filter(|_| search.is_none());
        let AtRevision { value: (views, next), revision } = match order {
            Some(order) => {
                let text = search.unwrap_or_default();
                let mut search = LockSearch::new(filter, &text, order, after_key, limit);
                // For some filters there are two ways to find the page, and either may be much
                // faster. Run both in turn, and take the first result.
                let mut alternative = search.alternative();
                let cursor = |(rank, name)| format!("{}{rank}.{name}", cursor_kind(order));
                self.read_in_steps(|table| {
                    let slice = search.step(table, SEARCH_STEP);
                    let slice = slice.or_else(|| alternative.as_mut()?.step(table, SEARCH_STEP))?;
                    Some((slice.items, slice.next.map(cursor)))
                })
                .await
            }
            None => self.locks_by_index(filter, limit).await,
        };
        let items = views.into_iter().map(|view| LockSummary {
            permits: view.permits,
            holders: view.holders.iter().map(|grant| self.holder(grant)).collect(),
            holders_total: view.holders_total,
            queue_length: view.queue_length,
            waiting_since_ms: view.waiting_since_ms,
            resource: view.resource,
        });
        let value = Page { items: items.collect(), next, total: total.map(|total| total as u64) };
        Ok(AtRevision { value, revision })
    }

    async fn locks_by_index(
        &self,
        mut filter: LockFilter,
        limit: usize,
    ) -> AtRevision<(Vec<LockView>, Option<String>)> {
        self.read_in_steps(|table| {
            let slice = table.locks(&filter, limit);
            filter.after = slice.next;
            let done = !slice.items.is_empty() || filter.after.is_none();
            done.then(|| (slice.items, filter.after.as_ref().map(write_locks)))
        })
        .await
    }

    /// Calls `step` with the locked table until it returns a value, and releases the lock between
    /// the calls. The result has the revision of the first step, so that a watch from that revision
    /// misses no change.
    pub(super) async fn read_in_steps<T>(
        &self,
        mut step: impl FnMut(&LockTable) -> Option<T>,
    ) -> AtRevision<T> {
        let mut first_revision = None;
        loop {
            {
                let table = self.table();
                let revision = *first_revision.get_or_insert(table.revision());
                if let Some(value) = step(&table) {
                    return AtRevision { value, revision };
                }
            }
            runtime::yield_now().await;
        }
    }

    /// The numbers of locks, grants, waiters, leases and clients in a scope. A large scope is
    /// counted in a copy-on-write clone of the table, so that log entries can be applied meanwhile.
    pub async fn count(&self, scope: Scope) -> [usize; 5] {
        let filter = LockFilter { scope, ..LockFilter::default() };
        if let Some(census) = Census::take(&self.table(), &filter, CENSUS_MAX) {
            return census.totals();
        }
        let table = LockTable::clone(&self.table());
        let count = move || Census::take(&table, &filter, usize::MAX).map(|it| it.totals());
        runtime::blocking(count).await.flatten().unwrap_or_default()
    }

    /// Whether a lease meets the `scope` and the `principals` of a filter.
    #[must_use]
    pub fn is_lease_within(&self, lease: LeaseId, filter: &LeasesFilter) -> bool {
        let table = self.table();
        table.lease_view(lease, 0).is_some_and(|view| filter.covers(&table, &view))
    }

    /// A page of those items of `list` that pass `is_within`. With `takes_all`, every item passes,
    /// and the page is read in one step.
    ///
    /// A cursor names its item, so it must never point at one that the caller may not see. The page
    /// therefore ends at an item that passes, and has a cursor only if another such item follows.
    async fn page_within<T, K: Clone>(
        &self,
        (takes_all, mut after, limit): (bool, Option<K>, usize),
        mut list: impl FnMut(&LockTable, Option<K>, usize) -> Slice<T, K>,
        is_within: impl Fn(&LockTable, &T) -> bool,
    ) -> AtRevision<Slice<T, K>> {
        let mut page = Slice { items: Vec::new(), next: None };
        let step = |table: &LockTable| {
            if takes_all {
                page = list(table, after.take(), limit);
                return Some(());
            }
            (0..SEARCH_STEP / 10).find_map(|_| {
                let one = list(table, after.take(), 1);
                after = one.next;
                if let Some(item) = one.items.into_iter().find(|item| is_within(table, item)) {
                    if page.items.len() == limit {
                        return Some(());
                    }
                    page.items.push(item);
                    page.next = after.clone();
                }
                after.is_none().then(|| page.next = None)
            })
        };
        let revision = self.read_in_steps(step).await.revision;
        AtRevision { value: page, revision }
    }

    /// A page of leases, without their grants and tickets.
    pub async fn leases(
        &self,
        filter: LeasesFilter,
        stale: bool,
    ) -> Result<AtRevision<Page<LeaseStatus>>, Failure> {
        self.confirm_read(stale).await?;
        let LeasesFilter { scope, principals, client, limit, after } = &filter;
        let (mut census, mut few) = (None, None);
        let list = |table: &LockTable, after, limit| {
            if let Some(client) = client
                && let Some(single) =
                    few.get_or_insert_with(|| table.few_single_leases(client, scope))
            {
                return table.leases_among(client, single, after, limit);
            }
            let take = || census_for(table, scope, client.as_ref());
            match census.get_or_insert_with(take) {
                Some(census) => census.next_lease(table, principals, after),
                None => table.leases(client.as_ref(), after, limit),
            }
        };
        let AtRevision { value: slice, revision } = self
            .page_within((scope.is_whole(), *after, *limit), list, |table, it| {
                filter.covers(table, it)
            })
            .await;
        let total = self.table().counts().leases as u64;
        let value = Page {
            items: slice.items.into_iter().map(|view| self.lease_status(view)).collect(),
            next: slice.next.map(write_leases),
            total: (client.is_none() && scope.is_whole()).then_some(total),
        };
        Ok(AtRevision { value, revision })
    }

    fn client_status(&self, view: ClientView) -> ClientStatus {
        let table = self.table();
        let newest = table
            .lease_openings(&view.owner, LEASES_SAMPLED)
            .max_by_key(|&(id, opened_at_ms)| {
                self.hub().renewed_at_ms(id).unwrap_or(date_of(opened_at_ms))
            })
            .and_then(|(id, _)| table.lease_view(id, 0));
        drop(table);
        ClientStatus { view, lease: newest.map(|lease| self.lease_status(lease)) }
    }

    /// A page of the clients that have a lease, ordered by client id.
    pub async fn clients(
        &self,
        filter: ClientsFilter,
        stale: bool,
    ) -> Result<AtRevision<Page<ClientStatus>>, Failure> {
        self.confirm_read(stale).await?;
        let ClientsFilter { scope, client, search, limit, after } = filter;
        let (takes_all, search) =
            (scope.is_whole() && search.is_none(), search.unwrap_or_default().to_lowercase());
        let mut census = None;
        let list = |table: &LockTable, after: Option<Owner>, limit| {
            let take = || census_for(table, &scope, client.as_ref());
            match census.get_or_insert_with(take) {
                Some(census) => census.next_client(table, after),
                None => table.clients(client.as_ref(), after.as_ref(), limit),
            }
        };
        let is_within = |table: &LockTable, it: &ClientView| {
            it.owner.client.as_str().to_lowercase().contains(&search)
                && (scope.is_whole() || table.is_owner_within(&it.owner, &scope))
        };
        let AtRevision { value: slice, revision } =
            self.page_within((takes_all, after, limit), list, is_within).await;
        let total = self.table().clients_total() as u64;
        let value = Page {
            items: slice.items.into_iter().map(|view| self.client_status(view)).collect(),
            next: slice.next.as_ref().map(write_owner),
            total: (client.is_none() && takes_all).then_some(total),
        };
        Ok(AtRevision { value, revision })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client() -> Option<ClientId> {
        ClientId::parse("a").ok()
    }

    #[test]
    fn a_list_takes_its_own_cursors_alone() {
        let (plain, of_a) =
            (LocksFilter::default(), LocksFilter { client: client(), ..LocksFilter::default() });
        assert!(plain.clone().go_on("npay/1").is_some() && of_a.clone().go_on("psg7").is_some());
        for text in ["", "n", "pay/1", "psg7", "xa", "é", "n\0"] {
            assert!(plain.clone().go_on(text).is_none(), "{text}");
        }
        for text in ["npay/1", "p", "pxx7", "psg07", "sg7"] {
            assert!(of_a.clone().go_on(text).is_none(), "{text}");
        }
        let id = LeaseId(7).to_string();
        let (plain, of_a) =
            (LeasesFilter::default(), LeasesFilter { client: client(), ..LeasesFilter::default() });
        assert!(plain.clone().go_on(&id).is_some() && of_a.clone().go_on("pst7").is_some());
        assert!(plain.go_on("pst7").is_none() && of_a.clone().go_on("pmg7").is_none());
        assert!(of_a.go_on(&id[1..]).is_none());
    }

    #[test]
    fn an_owner_is_read_back_whatever_its_names_look_like() {
        for (principal, label) in [("a", "b"), ("3.a", "1.é"), ("é", "."), ("12", "3")] {
            let owner = Owner {
                principal: Principal::parse(principal).expect("legal principal"),
                client: ClientId::parse(label).expect("legal label"),
            };
            assert_eq!(read_owner(&write_owner(&owner)), Some(owner));
        }
        for text in ["", ".", "1.a", "01.ab", "1.éb", "3.éb", "9.ab", "-1.ab", "+1.ab", "1"] {
            assert_eq!(read_owner(text), None, "{text}");
        }
        let other = ClientsFilter { client: client(), ..ClientsFilter::default() };
        assert!(other.go_on("1.pb").is_none(), "the cursor of another list");
    }
}
