//! Pages of locks, leases and clients.
//!
//! Each list uses the most selective index and filters the rest. A page scans a bounded number of
//! entries and then ends early with a cursor, so it never holds the table's lock for long.
//!
//! A caller's *scope* is the names and prefixes that it may see, and a cursor must not reveal any
//! other name. So a scan of locks skips from one name or prefix of the scope to the next, and a
//! page of leases or clients ends at a lease or client that it shows.
//!
//! An *item* of a client or a lease is one of its grants or *tickets* (places in queues). An
//! *owner* is a principal together with a client id. A [`Piece`] is the sort key of an item in the
//! index by client. A *single* lease has one item and ends with it, and an *explicit* lease can
//! have many.

use crate::ids::{LeaseId, TicketId, Token};
use crate::index::Piece;
use crate::machine::LockTable;
use crate::name::{ClientId, DEFAULT_DOMAIN, Owner, ResourceName};
use crate::scope::Scope;
use crate::state::{Content, Item, Lock, State};
use crate::view::{LeaseView, LockView};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The most entries that are scanned for one page. The page then ends early with a cursor.
pub(crate) const SCAN_MAX: usize = 10_000;
/// Skipping all locks of a domain takes a new search in the map. Towards a page's scan limit, that
/// counts as this many scanned entries.
const DOMAIN_SKIP_COST: usize = 10;
/// The most grants and tickets of a client id that are checked to decide whether an owner is within
/// a scope.
const OWNER_ITEMS_MAX: usize = 256;
/// If a filter leaves at most this many locks, grants and tickets, a list for one client reads
/// those instead of a larger number of the client's items.
const FEW: usize = 256;
/// The most holders that a list shows for each lock.
const HOLDERS_SHOWN: usize = 8;

/// Selects the locks that meet all conditions.
#[derive(Debug, Clone, Default)]
pub struct LockFilter {
    /// Only locks in this scope. The returned cursor does not reveal a name outside of it either.
    pub scope: Scope,
    /// Only locks whose names start with this prefix.
    pub prefix: Option<String>,
    /// Only locks in this domain.
    pub domain: Option<String>,
    /// Only locks that this client holds or waits for, under any principal.
    pub client: Option<ClientId>,
    /// With `true`, only the locks that the winner of a leader election holds. With `false`, only
    /// the other locks.
    pub election: Option<bool>,
    /// Only held locks.
    pub held: bool,
    /// Only locks with waiters.
    pub contended: bool,
    /// Only the locks that `client` waits for. It has no effect without a client.
    pub awaited: bool,
    /// The cursor from the previous page.
    pub after: Option<LocksAfter>,
}

/// Where the next page of locks starts.
///
/// A list of one client's locks takes [`LocksAfter::Piece`], and every other list takes
/// [`LocksAfter::Name`]. A cursor of the wrong kind is ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocksAfter {
    /// Continue after the lock with this name.
    Name(ResourceName),
    /// Continue after this ticket or grant of the client whose locks are listed.
    Piece(Piece),
}

/// Where the next page of leases starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeasesAfter {
    /// Continue after the lease with this id.
    Lease(LeaseId),
    /// Continue after the single lease that has this ticket or grant. A list of one client's leases
    /// shows the explicit ones first, and then the single ones in the order of their items.
    Piece(Piece),
}

/// One page of a list.
#[derive(Debug, Clone)]
pub struct Slice<T, K> {
    /// The items.
    pub items: Vec<T>,
    /// The cursor for the next page, if any. A page with a cursor may be shorter than the limit.
    pub next: Option<K>,
}

/// How many leases, grants and tickets one owner has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientView {
    /// The owner.
    pub owner: Arc<Owner>,
    /// The number of the owner's leases.
    pub leases: u32,
    /// The number of the owner's grants.
    pub grants: u32,
    /// The number of the owner's tickets.
    pub tickets: u32,
}

/// A page that is being filled. It takes up to `limit` items and scans up to `scan_max` entries.
/// `last` is the cursor from which the next page would continue.
pub(crate) struct Page<T, K> {
    items: Vec<T>,
    limit: usize,
    scanned: usize,
    scan_max: usize,
    last: Option<K>,
}

impl<T, K> Page<T, K> {
    fn new(limit: usize) -> Self {
        Self::bounded(limit, SCAN_MAX)
    }

    pub(crate) fn bounded(limit: usize, scan_max: usize) -> Self {
        Self { items: Vec::new(), limit, scanned: 0, scan_max, last: None }
    }

    fn is_spent(&self) -> bool {
        self.scanned >= self.scan_max
    }

    /// Moves the cursor to `key`, and adds the item that was found there. Returns false if the page
    /// must end before `key`.
    ///
    /// A full page ends only when the scan meets one more matching item, or reaches its limit.
    /// Otherwise the last page of a filtered list would have a cursor that leads to an empty page.
    /// Meanwhile the cursor stays at the page's last item, because a later key could reveal a grant
    /// outside of the caller's scope.
    fn advance(&mut self, key: K, found: Option<T>) -> bool {
        self.scanned += 1;
        if self.items.len() >= self.limit {
            return found.is_none();
        }
        self.items.extend(found);
        self.last = Some(key);
        true
    }

    /// Ends the page before the end of the list, with a cursor for the next page.
    fn cut(self) -> Slice<T, K> {
        Slice { items: self.items, next: self.last }
    }

    /// Ends the page as the last one of the list, without a cursor.
    fn end(self) -> Slice<T, K> {
        Slice { items: self.items, next: None }
    }
}

/// The grants and the tickets of a lock.
pub(crate) fn items_on(lock: &Lock) -> impl Iterator<Item = Item> {
    let tickets = lock.queue.iter().flat_map(|queue| queue.all.keys());
    let grants = lock.holders.iter().map(Item::Grant);
    grants.chain(tickets.map(|(_, id)| Item::Ticket(*id)))
}

impl LockTable {
    /// Lists the locks that match `filter`, by name.
    ///
    /// If the filter names a client, the locks are instead in the [`Piece`] order of that client's
    /// first grant or ticket on each. If the client holds a lock, its grant is then always among
    /// the holders that are shown.
    #[must_use]
    pub fn locks(&self, filter: &LockFilter, limit: usize) -> Slice<LockView, LocksAfter> {
        let view = |name, lock, item| Some(self.listed(name, lock, item));
        self.scan_locks(filter, Page::new(limit), view)
    }

    /// A lock as a list shows it. Only the holders with the lowest tokens are shown. If `item` is a
    /// grant that is not among them, it replaces the last one.
    pub(crate) fn listed(&self, name: &ResourceName, lock: &Lock, item: Option<Item>) -> LockView {
        let mut view = self.view_of(name, lock, HOLDERS_SHOWN, 0);
        if let Some(Item::Grant(token)) = item
            && let Some(last) = view.holders.last_mut().filter(|last| last.token < token)
            && let Some(grant) = self.grant(token)
        {
            *last = Arc::clone(grant);
        }
        view
    }

    /// Scans the locks that match `filter`, and adds the result of `pick` for each to `page`, until
    /// the page is full. `pick` can skip a lock by returning `None`. If the filter names a client,
    /// `pick` also gets that client's first item on the lock.
    pub(crate) fn scan_locks<'a, T>(
        &'a self,
        filter: &LockFilter,
        page: Page<T, LocksAfter>,
        pick: impl Fn(&'a ResourceName, &'a Lock, Option<Item>) -> Option<T>,
    ) -> Slice<T, LocksAfter> {
        match &filter.client {
            Some(client) => self.locks_of(client, filter, page, pick),
            None => self.locks_by_name(filter, page, |name, lock| pick(name, lock, None)),
        }
    }

    /// The first `limit` domains that have locks. The locks of the default domain cannot be skipped
    /// together, so very many of them may hide the domains that sort after them.
    #[must_use]
    pub fn domains_in_use(&self, limit: usize) -> BTreeSet<&str> {
        let mut domains = BTreeSet::new();
        let mut locks = self.state.locks.range_from(Bound::<&str>::Unbounded);
        for _ in 0..SCAN_MAX {
            let Some((name, _)) = locks.next().filter(|_| domains.len() < limit) else { break };
            let domain = name.domain();
            domains.insert(domain);
            if domain != DEFAULT_DOMAIN {
                // `0` is the character after `/`.
                let end = format!("{domain}0");
                locks = self.state.locks.range_from(Bound::Included(end.as_str()));
            }
        }
        domains
    }

    /// How many locks match, if that is known without a scan.
    #[must_use]
    pub fn locks_total(&self, filter: &LockFilter) -> Option<usize> {
        let LockFilter {
            prefix: None,
            domain: None,
            client: None,
            election: None,
            held: false,
            ..
        } = filter
        else {
            return None;
        };
        let state = &self.state;
        let all = if filter.contended { state.index.contended.len() } else { state.locks.len() };
        filter.scope.is_whole().then_some(all)
    }

    fn locks_of<'a, T>(
        &'a self,
        client: &ClientId,
        filter: &LockFilter,
        mut page: Page<T, LocksAfter>,
        pick: impl Fn(&'a ResourceName, &'a Lock, Option<Item>) -> Option<T>,
    ) -> Slice<T, LocksAfter> {
        let after = match filter.after {
            Some(LocksAfter::Piece(piece)) => Some(piece),
            _ => None,
        };
        for piece in self.pieces_to_scan(client, filter, after) {
            if page.is_spent() {
                return page.cut();
            }
            let found = self.lock_of(piece.item()).filter(|(name, lock)| {
                filter.matches(self, name, lock)
                    && self.is_first_item(client, filter, piece, name, lock, &mut page.scanned)
            });
            let found = found.and_then(|(name, lock)| pick(name, lock, Some(piece.item())));
            if !page.advance(LocksAfter::Piece(piece), found) {
                return page.cut();
            }
        }
        page.end()
    }

    /// The client's items after the cursor, in their order. Items on locks that do not match
    /// `filter` may be left out.
    fn pieces_to_scan<'a>(
        &'a self,
        client: &'a ClientId,
        filter: &LockFilter,
        after: Option<Piece>,
    ) -> Box<dyn Iterator<Item = Piece> + 'a> {
        if filter.awaited {
            return Box::new(self.state.index.tickets_of(client, after));
        }
        match self.few_pieces(client, filter) {
            Some(few) => Box::new(few.into_iter().filter(move |piece| Some(*piece) > after)),
            None => Box::new(self.state.index.items_of(client, after)),
        }
    }

    /// The client's items on the locks that match `filter`, if the client has many items and those
    /// locks have few. With `None`, the caller should scan the client's items.
    ///
    /// One client id may hold very many locks. A search for it in a small scope or under a rare
    /// prefix would read them all, so that search begins with the few matching locks instead.
    pub(crate) fn few_pieces(
        &self,
        client: &ClientId,
        filter: &LockFilter,
    ) -> Option<BTreeSet<Piece>> {
        self.state.index.items_of(client, None).nth(FEW)?;
        let locks = self.locks_by_name(filter, Page::bounded(FEW, FEW), |_, lock| Some(lock));
        let sizes = locks.items.iter().map(|lock| lock.holders.len() + lock.queue_len());
        if locks.next.is_some() || sizes.sum::<usize>() > FEW {
            return None;
        }
        let is_own = |item: &Item| self.is_item_of(client, *item);
        let items = locks.items.into_iter().flat_map(items_on).filter(is_own);
        Some(items.filter_map(|item| self.piece_of(item)).collect())
    }

    pub(crate) fn is_item_of(&self, client: &ClientId, item: Item) -> bool {
        self.item_of(item).is_some_and(|(_, owner)| owner.client == *client)
    }

    fn piece_of(&self, item: Item) -> Option<Piece> {
        let lease = self.state.leases.get(&self.lease_of(item)?)?;
        Some(Piece::new(item, lease.single()))
    }

    /// Whether the list of a client's locks shows this lock at the item `piece`.
    ///
    /// The list goes through the client's items, and the client may have several on one lock. So
    /// that no later page repeats the lock, it is shown only at the client's first grant on it, or
    /// at its first ticket if it has no grant there. Grants take precedence because a new ticket
    /// can sort before the cursor. If that ticket counted as the first item, the list would never
    /// show a lock that the client holds all along. In a list of awaited locks, only tickets count.
    ///
    /// We could search for an earlier item either among the lock's items or among the client's, and
    /// either set may be very large. So we read both side by side, and stop when the shorter one
    /// ends. If both have more than `SCAN_MAX` items, we give up, and the lock may be listed twice,
    /// which is better than missing it.
    fn is_first_item(
        &self,
        client: &ClientId,
        filter: &LockFilter,
        piece: Piece,
        name: &ResourceName,
        lock: &Lock,
        scanned: &mut usize,
    ) -> bool {
        if lock.holders.len() + lock.queue_len() == 1 {
            return true;
        }
        let rank = |piece: Piece| (matches!(piece.item(), Item::Ticket(_)), piece);
        let is_earlier = |item: Item| {
            (!filter.awaited || matches!(item, Item::Ticket(_)))
                && self.item_of(item).is_some_and(|(on, of)| on == name && of.client == *client)
                && self.piece_of(item).is_some_and(|it| rank(it) < rank(piece))
        };
        let index = &self.state.index;
        let of_client = index.items_of_downwards(client, Some(piece));
        let of_client = of_client.chain(index.items_of(client, Some(piece))).map(Piece::item);
        let mut pairs = items_on(lock).zip(of_client).take(SCAN_MAX).inspect(|_| *scanned += 1);
        !pairs.any(|(one, other)| is_earlier(one) || is_earlier(other))
    }

    fn lock_of(&self, item: Item) -> Option<(&ResourceName, &Lock)> {
        let (name, _) = self.item_of(item)?;
        Some((name, self.state.locks.get(name)?))
    }

    fn item_of(&self, item: Item) -> Option<(&ResourceName, &Owner)> {
        match item {
            Item::Ticket(id) => self.state.tickets.get(&id).map(|it| (&it.resource, &*it.owner)),
            Item::Grant(token) => {
                self.state.grants.get(&token).map(|it| (&it.resource, &*it.owner))
            }
        }
    }

    /// Whether a lease has a grant or ticket on a resource outside of `scope`.
    ///
    /// Grants with tokens up to `checked` are skipped, because the caller has checked them before.
    /// So the renewals of a large lease need not scan all its grants again.
    #[must_use]
    pub fn is_lease_beyond(&self, id: LeaseId, scope: &Scope, checked: Token) -> bool {
        let Some(lease) = self.state.leases.get(&id) else { return false };
        let is_beyond =
            |item: Item| self.item_of(item).is_some_and(|(name, _)| !scope.covers(name.as_str()));
        if let Content::Single(item) = lease.content {
            return is_beyond(item);
        }
        let tickets = (id, Item::Ticket(TicketId(0)))..=(id, Item::Ticket(TicketId(u64::MAX)));
        let grants = (id, Item::Grant(Token(checked.0 + 1)))..=(id, Item::Grant(Token(u64::MAX)));
        let mut items = self.state.on_lease.range(tickets).chain(self.state.on_lease.range(grants));
        items.any(|((_, item), ())| is_beyond(*item))
    }

    /// Whether an owner has at least one grant or ticket, and all of them are on resources in
    /// `scope`. Only the first `OWNER_ITEMS_MAX` items of the owner's client id are checked.
    #[must_use]
    pub fn is_owner_within(&self, owner: &Owner, scope: &Scope) -> bool {
        let pieces = self.state.index.items_of(&owner.client, None).take(OWNER_ITEMS_MAX);
        let items = pieces.filter_map(|piece| self.item_of(piece.item()));
        let mut own = items.filter(|(_, of)| *of == owner).peekable();
        own.peek().is_some() && own.all(|(name, _)| scope.covers(name.as_str()))
    }

    fn locks_by_name<'a, T>(
        &'a self,
        filter: &LockFilter,
        mut page: Page<T, LocksAfter>,
        pick: impl Fn(&'a ResourceName, &'a Lock) -> Option<T>,
    ) -> Slice<T, LocksAfter> {
        let Some(prefix) = filter.common_prefix() else { return page.end() };
        let after = match &filter.after {
            Some(LocksAfter::Name(name)) if name.as_str() >= prefix.as_str() => Some(name.as_str()),
            _ => None,
        };
        let from = after.map_or(Bound::Included(prefix.as_str()), Bound::Excluded);
        let mut names = self.names(filter, from);
        while let Some((name, lock)) = names.next().filter(|(name, _)| name.starts_with(&prefix)) {
            if page.is_spent() {
                return page.cut();
            }
            if !filter.scope.covers(name.as_str()) {
                let Some(next) = filter.scope.next_after(name.as_str()) else { break };
                names = self.names(filter, Bound::Included(next));
                continue;
            }
            if let Some(foreign) = filter.foreign_domain(name) {
                // Skip this whole domain: its names all sort between `domain/` and `domain0`,
                // because `0` is the character after `/`. The cursor becomes `domain/`, which
                // reveals no resource of that domain.
                let (all, end) = (format!("{foreign}/"), format!("{foreign}0"));
                names = self.names(filter, Bound::Included(&end));
                // A page that starts at the cursor `domain/` has to skip that domain again. We do
                // not count that skip towards the scan limit, so every page makes progress.
                if after != Some(all.as_str()) {
                    page.scanned += DOMAIN_SKIP_COST;
                }
                page.last = ResourceName::parse(&all).ok().map(LocksAfter::Name).or(page.last);
                continue;
            }
            let found = filter.matches(self, name, lock).then(|| pick(name, lock)).flatten();
            if !page.advance(LocksAfter::Name(name.clone()), found) {
                return page.cut();
            }
        }
        page.end()
    }

    fn names<'a>(
        &'a self,
        filter: &LockFilter,
        from: Bound<&str>,
    ) -> Box<dyn Iterator<Item = (&'a ResourceName, &'a Lock)> + 'a> {
        let locks = &self.state.locks;
        if filter.election == Some(true) {
            let names = self.state.index.elections.range_from(from);
            Box::new(names.filter_map(|(name, _)| Some((name, locks.get(name)?))))
        } else if filter.contended {
            let names = self.state.index.contended.range_from(from);
            Box::new(names.filter_map(|(name, ())| Some((name, locks.get(name)?))))
        } else {
            Box::new(locks.range_from(from))
        }
    }

    /// Lists leases by id. For one client, explicit leases come before single ones.
    #[must_use]
    pub fn leases(
        &self,
        client: Option<&ClientId>,
        after: Option<LeasesAfter>,
        limit: usize,
    ) -> Slice<LeaseView, LeasesAfter> {
        self.page_of_leases(self.lease_ids(client, after), limit)
    }

    /// The single leases of a client in `scope`, if the client has many items and the scope has
    /// few. [`LockTable::leases_among`] can then list them without reading the client's others.
    #[must_use]
    pub fn few_single_leases(
        &self,
        client: &ClientId,
        scope: &Scope,
    ) -> Option<BTreeMap<Piece, LeaseId>> {
        let filter = LockFilter { scope: scope.clone(), ..LockFilter::default() };
        let single = self.few_pieces(client, &filter)?.into_iter().filter(|piece| piece.single());
        Some(single.filter_map(|piece| Some((piece, self.lease_of(piece.item())?))).collect())
    }

    /// Like [`LockTable::leases`] for one client, with the same order and cursors. It lists all
    /// explicit leases of the client, but of its single leases only those in `single`.
    #[must_use]
    pub fn leases_among(
        &self,
        client: &ClientId,
        single: &BTreeMap<Piece, LeaseId>,
        after: Option<LeasesAfter>,
        limit: usize,
    ) -> Slice<LeaseView, LeasesAfter> {
        let all = self.lease_ids(Some(client), after);
        let explicit = all.take_while(|(key, _)| matches!(key, LeasesAfter::Lease(_)));
        let from = match after {
            Some(LeasesAfter::Piece(piece)) => Bound::Excluded(piece),
            _ => Bound::Unbounded,
        };
        let single = single.range((from, Bound::Unbounded));
        let single = single.map(|(piece, id)| (LeasesAfter::Piece(*piece), *id));
        self.page_of_leases(explicit.chain(single), limit)
    }

    fn page_of_leases(
        &self,
        ids: impl Iterator<Item = (LeasesAfter, LeaseId)>,
        limit: usize,
    ) -> Slice<LeaseView, LeasesAfter> {
        let mut page = Page::new(limit);
        for (key, id) in ids {
            if page.is_spent() || !page.advance(key, self.lease_view(id, 0)) {
                return page.cut();
            }
        }
        page.end()
    }

    fn lease_ids<'a>(
        &'a self,
        client: Option<&'a ClientId>,
        after: Option<LeasesAfter>,
    ) -> Box<dyn Iterator<Item = (LeasesAfter, LeaseId)> + 'a> {
        let (id, piece) = match after {
            Some(LeasesAfter::Lease(id)) => (Some(id), None),
            Some(LeasesAfter::Piece(piece)) => (None, Some(piece)),
            None => (None, None),
        };
        let by_id = |id: LeaseId| (LeasesAfter::Lease(id), id);
        let Some(client) = client else {
            let from = id.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
            return Box::new(self.state.leases.range_from(from).map(move |(id, _)| by_id(*id)));
        };
        let index = &self.state.index;
        let first = piece.is_none().then(|| index.leases_of(client, id));
        let second = index.items_of(client, piece).take_while(|piece| piece.single());
        let second = second
            .filter_map(|piece| Some((LeasesAfter::Piece(piece), self.lease_of(piece.item())?)));
        Box::new(first.into_iter().flatten().map(by_id).chain(second))
    }

    /// The leases of `owner`, each with the time at which it was opened.
    ///
    /// Only the first `scanned` leases of the owner's client id are looked at. This is cheaper than
    /// [`LockTable::leases`], because it needs only one look-up for each lease.
    pub fn lease_openings<'a>(
        &'a self,
        owner: &'a Owner,
        scanned: usize,
    ) -> impl Iterator<Item = (LeaseId, u64)> + 'a {
        let State { index, leases, grants, tickets, .. } = &self.state;
        let explicit = index.leases_of(&owner.client, None);
        let explicit =
            explicit.filter_map(|id| leases.get(&id).map(|it| (&it.owner, id, it.opened_at_ms)));
        // A single lease was opened by the request for its grant or ticket. So that request's time
        // is the lease's too, and we need not look up the lease.
        let single = index.items_of(&owner.client, None).take_while(|piece| piece.single());
        let single = single.filter_map(|piece| match piece.item() {
            Item::Ticket(id) => tickets.get(&id).map(|it| (&it.owner, it.lease, it.asked_at_ms)),
            Item::Grant(id) => grants.get(&id).map(|it| (&it.owner, it.lease, it.asked_at_ms)),
        });
        let all = explicit.chain(single).take(scanned);
        all.filter_map(move |(of, id, at_ms)| (**of == *owner).then_some((id, at_ms)))
    }

    fn lease_of(&self, item: Item) -> Option<LeaseId> {
        match item {
            Item::Ticket(id) => self.state.tickets.get(&id).map(|ticket| ticket.lease),
            Item::Grant(token) => self.state.grants.get(&token).map(|grant| grant.lease),
        }
    }

    /// Lists owners that have a lease, by client id and then by principal.
    #[must_use]
    pub fn clients(
        &self,
        client: Option<&ClientId>,
        after: Option<&Owner>,
        limit: usize,
    ) -> Slice<ClientView, Owner> {
        let mut page = Page::new(limit);
        for owner in self.state.index.owners_from(client, after) {
            if page.is_spent() || !page.advance((**owner).clone(), self.client_view(owner)) {
                return page.cut();
            }
        }
        page.end()
    }

    pub(crate) fn client_view(&self, owner: &Arc<Owner>) -> Option<ClientView> {
        let client = self.state.clients.get(owner)?;
        Some(ClientView {
            owner: owner.clone(),
            leases: client.leases,
            grants: client.grants,
            tickets: client.tickets,
        })
    }

    /// How many owners have a lease.
    #[must_use]
    pub fn clients_total(&self) -> usize {
        self.state.index.owners.len()
    }
}

impl LockFilter {
    /// Whether a scan by name can skip some locks without reading them, because the filter has a
    /// prefix, a domain or a limited scope, or selects only elections.
    #[must_use]
    pub fn skips_names(&self) -> bool {
        let has_prefix = self.prefix.is_some() || self.domain.is_some();
        has_prefix || !self.scope.is_whole() || self.election == Some(true)
    }

    /// The prefix of all matching names, or `None` if no name can match.
    fn common_prefix(&self) -> Option<String> {
        let prefix = self.prefix.as_deref().unwrap_or("");
        match self.domain.as_deref() {
            // Names in the default domain have no common prefix: they sort among those of all other
            // domains.
            None | Some(DEFAULT_DOMAIN) => Some(prefix.to_owned()),
            Some(domain) if domain.is_empty() || domain.contains('/') => None,
            Some(domain) => {
                let all = format!("{domain}/");
                match prefix.starts_with(&all) {
                    true => Some(prefix.to_owned()),
                    false => all.starts_with(prefix).then_some(all),
                }
            }
        }
    }

    /// The name's domain, if the filter excludes it.
    fn foreign_domain<'a>(&self, name: &'a ResourceName) -> Option<&'a str> {
        let wanted = self.domain.as_deref()?;
        Some(name.domain()).filter(|domain| *domain != wanted)
    }

    pub(crate) fn matches_name(&self, name: &ResourceName) -> bool {
        self.scope.covers(name.as_str())
            && self.prefix.as_deref().is_none_or(|prefix| name.starts_with(prefix))
            && self.domain.as_deref().is_none_or(|domain| name.domain() == domain)
    }

    pub(crate) fn matches(&self, table: &LockTable, name: &ResourceName, lock: &Lock) -> bool {
        let is_election = || table.holders(name).next().is_some_and(|grant| grant.is_elected());
        self.matches_name(name)
            && (!self.held || !lock.holders.is_empty())
            && (!self.contended || lock.queue.is_some())
            && self.election.is_none_or(|wanted| wanted == is_election())
    }
}

impl ResourceName {
    fn starts_with(&self, prefix: &str) -> bool {
        self.as_str().starts_with(prefix)
    }
}
