//! Secondary indexes for lists, so that the cost of a page depends on the page's size and not on
//! the table's.
//!
//! Snapshots omit them and an import rebuilds them. [`sound`](crate::LockTable::sound) checks them.
//!
//! An *item* is a grant or a *ticket*, which is a waiter's place in a queue. A *single* lease has
//! one item and ends with it, and an *explicit* lease can have many. An *owner* is a principal
//! together with a client id.
//!
//! The indexes of items and leases by client ignore the principal, so a list can find them by the
//! client id alone. Their keys begin with a checksum of the client id, which is faster to compare
//! than the text. That puts the clients in an arbitrary order, which is safe because no outcome of
//! a command and no row of a snapshot depends on it.

use crate::cow_map::CowMap;
use crate::ids::{LeaseId, TicketId, Token};
use crate::name::{ClientId, Owner, Principal, ResourceName};
use crate::outcome::Grant;
use crate::state::Item;
use std::cmp::Ordering;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(crate) struct Index {
    /// Every ticket and grant, by client id.
    items: CowMap<ClientKey<Piece>, ()>,
    /// The explicit leases, by client id. Single leases are not listed here, because each is found
    /// through its one grant or ticket in `items`.
    leases: CowMap<ClientKey<LeaseId>, ()>,
    /// The explicit leases, by the principal that opened them. A lease without items belongs to no
    /// lock, so a list for one team finds it only through this index.
    opened: CowMap<(Principal, LeaseId), ()>,
    /// The owners that have a lease. Owners that have only ended requests are left out, because
    /// there may be a million of them.
    pub(crate) owners: CowMap<ByClientId, ()>,
    /// Resources with a queue.
    pub(crate) contended: CowMap<ResourceName, ()>,
    /// The resources that are held by the winner of a client's leader election, each with the
    /// number of such grants on it.
    pub(crate) elections: CowMap<ResourceName, usize>,
}

/// The sort key of a ticket or grant in the lists of one client.
///
/// Items of single leases come before those of explicit leases. Within each kind, tickets come
/// before grants, and then the number decides. A ticket that is granted between two pages thus
/// moves towards the end: it may appear twice, but is never missed.
///
/// The key is packed into eight bytes, because every grant and ticket has one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Piece(u64);

impl Piece {
    /// Set for an item of an explicit lease. The next bit is set for a grant, and the other bits
    /// are the token or the ticket's id.
    const ON_MANY: u64 = 1 << 63;
    const GRANT: u64 = 1 << 62;
    const NUMBER: u64 = Self::GRANT - 1;

    pub(crate) fn new(item: Item, single: bool) -> Self {
        let of_lease = if single { 0 } else { Self::ON_MANY };
        Self(match item {
            Item::Ticket(TicketId(id)) => of_lease | (id & Self::NUMBER),
            Item::Grant(Token(token)) => of_lease | Self::GRANT | (token & Self::NUMBER),
        })
    }

    pub(crate) fn item(self) -> Item {
        let number = self.0 & Self::NUMBER;
        if self.0 & Self::GRANT == 0 {
            Item::Ticket(TicketId(number))
        } else {
            Item::Grant(Token(number))
        }
    }

    /// Whether the ticket or grant belongs to a single lease.
    #[must_use]
    pub fn single(self) -> bool {
        self.0 & Self::ON_MANY == 0
    }

    /// Parses the text that [`fmt::Display`] writes, such as `sg42`: `s` or `m` for a single or an
    /// explicit lease, `t` or `g` for a ticket or a grant, and the number. Any other spelling of
    /// the same value, such as `sg042`, is rejected.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, digits) = text.split_at_checked(2)?;
        let bits = match kind {
            "st" => 0,
            "sg" => Self::GRANT,
            "mt" => Self::ON_MANY,
            "mg" => Self::ON_MANY | Self::GRANT,
            _ => return None,
        };
        let number = digits.parse::<u64>().ok().filter(|number| *number <= Self::NUMBER)?;
        let piece = Self(bits | number);
        (piece.to_string() == text).then_some(piece)
    }
}

impl fmt::Display for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lease = if self.single() { 's' } else { 'm' };
        match self.item() {
            Item::Ticket(id) => write!(f, "{lease}t{id}"),
            Item::Grant(token) => write!(f, "{lease}g{token}"),
        }
    }
}

impl fmt::Debug for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An index key that groups entries by client id, and sorts each group by `what`.
///
/// The principal is not compared. `what` is unique without it, so a cursor need not name the
/// principal. The groups are in the order of their checksums, which no reader sees.
#[derive(Debug, Clone)]
struct ClientKey<T> {
    checksum: u64,
    owner: Arc<Owner>,
    what: T,
}

impl<T> ClientKey<T> {
    fn new(owner: Arc<Owner>, what: T) -> Self {
        Self { checksum: owner.client.checksum(), owner, what }
    }
}

impl<T: Ord> Ord for ClientKey<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        // Compare the texts of the client ids only if the checksums are equal and the owners are
        // different allocations. The state stores each owner once, so that is rare.
        let label = if self.checksum != other.checksum || Arc::ptr_eq(&self.owner, &other.owner) {
            self.checksum.cmp(&other.checksum)
        } else {
            self.owner.client.cmp(&other.owner.client)
        };
        label.then_with(|| self.what.cmp(&other.what))
    }
}

impl<T: Ord> PartialOrd for ClientKey<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Ord> PartialEq for ClientKey<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<T: Ord> Eq for ClientKey<T> {}

/// An owner, sorted by client id and then by principal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ByClientId(pub(crate) Arc<Owner>);

impl Ord for ByClientId {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        let (one, other) = (&*self.0, &*other.0);
        one.client.cmp(&other.client).then_with(|| one.principal.cmp(&other.principal))
    }
}

impl PartialOrd for ByClientId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Index {
    pub(crate) fn put(&mut self, owner: &Arc<Owner>, item: Item, single: bool) {
        let what = Piece::new(item, single);
        self.items.insert(ClientKey::new(owner.clone(), what), ());
    }

    /// Adds many tickets and grants to the index. It sorts them first, because inserting in key
    /// order is several times faster.
    pub(crate) fn put_all(&mut self, items: Vec<(Arc<Owner>, Piece)>) {
        let keys = items.into_iter().map(|(owner, what)| ClientKey::new(owner, what));
        let mut keys: Vec<_> = keys.collect();
        keys.sort_unstable();
        for key in keys {
            self.items.insert(key, ());
        }
    }

    pub(crate) fn take(&mut self, owner: &Arc<Owner>, item: Item, single: bool) {
        let what = Piece::new(item, single);
        self.items.remove(&ClientKey::new(owner.clone(), what));
    }

    pub(crate) fn put_lease(&mut self, owner: &Arc<Owner>, lease: LeaseId) {
        self.leases.insert(ClientKey::new(owner.clone(), lease), ());
        self.opened.insert((owner.principal.clone(), lease), ());
    }

    pub(crate) fn take_lease(&mut self, owner: &Arc<Owner>, lease: LeaseId) {
        self.leases.remove(&ClientKey::new(owner.clone(), lease));
        self.opened.remove(&(owner.principal.clone(), lease));
    }

    pub(crate) fn put_grant(&mut self, grant: &Grant) {
        if grant.is_elected() {
            *self.elections.get_or_default(&grant.resource).1 += 1;
        }
    }

    pub(crate) fn take_grant(&mut self, grant: &Grant) {
        if grant.is_elected()
            && let Some(winners @ 2..) = self.elections.remove(&grant.resource)
        {
            self.elections.insert(grant.resource.clone(), winners - 1);
        }
    }

    /// The lowest id among a principal's explicit leases, starting at `from`.
    pub(crate) fn first_lease_by(&self, who: &Principal, from: Bound<LeaseId>) -> Option<LeaseId> {
        let from = match from {
            Bound::Unbounded => Bound::Included((who.clone(), LeaseId(0))),
            bound => bound.map(|id| (who.clone(), id)),
        };
        let ((principal, id), ()) = self.opened.range_from(from.as_ref()).next()?;
        (principal == who).then_some(*id)
    }

    /// The tickets and grants of a client, in ascending order, starting behind the cursor `after`.
    pub(crate) fn items_of(
        &self,
        client: &ClientId,
        after: Option<Piece>,
    ) -> impl Iterator<Item = Piece> + use<'_> {
        of_client(&self.items, client, after, Piece(0))
    }

    /// Like [`Self::items_of`], but skips the grants without reading them.
    pub(crate) fn tickets_of(
        &self,
        client: &ClientId,
        after: Option<Piece>,
    ) -> impl Iterator<Item = Piece> + use<'_> {
        let single = self.items_of(client, after).take_while(|it| it.0 < Piece::GRANT);
        let explicit = self.items_of(client, after.max(Some(Piece(Piece::ON_MANY - 1))));
        single.chain(explicit.take_while(|it| it.0 & Piece::GRANT == 0))
    }

    /// The tickets and grants of a client below `before`, descending.
    pub(crate) fn items_of_downwards(
        &self,
        client: &ClientId,
        before: Option<Piece>,
    ) -> impl Iterator<Item = Piece> {
        let what = before.unwrap_or(Piece(u64::MAX));
        let end = ClientKey::new(Arc::new(Owner::first_of(client)), what);
        let below = self.items.downwards_from(Some(end)).map(|(item, ())| item);
        let client = client.clone();
        below.take_while(move |item| item.owner.client == client).map(|item| item.what)
    }

    /// The explicit leases of a client, by id, starting behind the cursor `after`.
    pub(crate) fn leases_of(
        &self,
        client: &ClientId,
        after: Option<LeaseId>,
    ) -> impl Iterator<Item = LeaseId> + use<'_> {
        of_client(&self.leases, client, after, LeaseId(0))
    }

    /// The owners that have a lease, starting behind the cursor `after`. If `client` is given, only
    /// those with that client id.
    pub(crate) fn owners_from(
        &self,
        client: Option<&ClientId>,
        after: Option<&Owner>,
    ) -> impl Iterator<Item = &Arc<Owner>> {
        let first = client.map(|client| ByClientId(Arc::new(Owner::first_of(client))));
        let after = after.map(|after| ByClientId(Arc::new(after.clone())));
        let from = match (&first, &after) {
            (Some(first), Some(after)) if after < first => Bound::Included(first),
            (_, Some(after)) => Bound::Excluded(after),
            (Some(first), None) => Bound::Included(first),
            (None, None) => Bound::Unbounded,
        };
        let label = client.cloned();
        let owners = self.owners.range_from(from).map(|(owner, ())| &owner.0);
        owners.take_while(move |owner| label.as_ref().is_none_or(|label| owner.client == *label))
    }

    /// The sizes of the indexes, in the order of their fields.
    pub(crate) fn lens(&self) -> [usize; 6] {
        let Self { items, leases, opened, owners, contended, elections } = self;
        [items.len(), leases.len(), opened.len(), owners.len(), contended.len(), elections.len()]
    }

    pub(crate) fn has(&self, owner: &Arc<Owner>, item: Item, single: bool) -> bool {
        let what = Piece::new(item, single);
        let key = ClientKey::new(owner.clone(), what);
        // Keys compare equal whatever their principal, so check the stored owner as well.
        self.items.get_key(&key).is_some_and(|found| found.owner == *owner)
    }

    pub(crate) fn has_lease(&self, owner: &Arc<Owner>, lease: LeaseId) -> bool {
        let key = ClientKey::new(owner.clone(), lease);
        self.leases.get_key(&key).is_some_and(|found| found.owner == *owner)
            && self.opened.contains(&(owner.principal.clone(), lease))
    }
}

fn of_client<'a, T: Ord + Copy>(
    map: &'a CowMap<ClientKey<T>, ()>,
    client: &ClientId,
    after: Option<T>,
    first: T,
) -> impl Iterator<Item = T> + use<'a, T> {
    let probe = ClientKey::new(Arc::new(Owner::first_of(client)), after.unwrap_or(first));
    let from = if after.is_some() { Bound::Excluded(&probe) } else { Bound::Included(&probe) };
    let label = client.clone();
    map.range_from(from)
        .take_while(move |(key, ())| key.owner.client == label)
        .map(|(key, ())| key.what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_is_read_back_from_its_text_alone() {
        for item in [Item::Ticket(TicketId(1)), Item::Grant(Token(Token::LIMIT - 1))] {
            for single in [true, false] {
                let piece = Piece::new(item, single);
                assert_eq!(Piece::parse(&piece.to_string()), Some(piece));
                assert_eq!((piece.item(), piece.single()), (item, single));
            }
        }
        let beyond = format!("sg{}", 1u64 << 62);
        for text in ["", "s", "sg", "sg-1", "sg+1", "sg01", "xg1", "SG1", "sg1 ", "é1", &beyond] {
            assert_eq!(Piece::parse(text), None, "{text}");
        }
    }
}
