//! Pages of the grants that have not ended, newest first: of all locks, of one lock, or of one
//! client.
//!
//! A page looks at no more than `SCAN_MAX` entries, so that it does not keep the table locked for
//! long. It may therefore be short or empty, and still have a cursor for the next page.

use crate::ids::Token;
use crate::index::Piece;
use crate::list::{LockFilter, SCAN_MAX, Slice};
use crate::machine::LockTable;
use crate::name::{ClientId, ResourceName};
use crate::outcome::Grant;
use crate::state::Item;
use std::ops::Bound;
use std::sync::Arc;

impl LockTable {
    /// A page of the live grants with tokens below `before`, highest token first. If `at_ms` is
    /// given, grants that were made after that time are left out.
    pub fn newest_grants(
        &self,
        before: Option<Token>,
        at_ms: Option<u64>,
        limit: usize,
        wanted: impl Fn(&Grant) -> bool,
    ) -> Slice<Arc<Grant>, Token> {
        let later = at_ms.map(|at_ms| self.first_granted_after(at_ms));
        let end = before.into_iter().chain(later).min();
        let all = self.state.grants.downwards_from(end);
        cut(all.map(|(token, grant)| (*token, Some(grant))), limit, wanted)
    }

    /// The token that separates the live grants made up to `at_ms` from later ones: the later ones
    /// have this token or a higher one. Grant times rise with tokens, so a binary search finds it.
    fn first_granted_after(&self, at_ms: u64) -> Token {
        let (mut low, mut high) = (0, self.last_token().0 + 1);
        while low < high {
            let middle = Token(low.midpoint(high));
            match self.state.grants.range_from(Bound::Included(&middle)).next() {
                Some((token, grant)) if grant.granted_at_ms <= at_ms => low = token.0 + 1,
                _ => high = middle.0,
            }
        }
        Token(low)
    }

    /// Live grants of a resource with tokens below `before`, the highest first.
    pub fn newest_grants_on(
        &self,
        resource: &ResourceName,
        before: Option<Token>,
        limit: usize,
        wanted: impl Fn(&Grant) -> bool,
    ) -> Slice<Arc<Grant>, Token> {
        let lock = self.state.locks.get(resource);
        let tokens = lock.into_iter().flat_map(|lock| lock.holders.downwards_from(before));
        cut(tokens.map(|token| (token, self.state.grants.get(&token))), limit, wanted)
    }

    /// A page of a client's live grants below the cursor `before`. Grants on explicit leases, which
    /// can hold many locks, come first. Then come the grants that have a lease of their own. Within
    /// each kind, the highest token is first.
    ///
    /// `locks` and `at_ms` only shorten the scan: grants on other locks, and those made after that
    /// time, may be skipped. So `wanted` must reject them too.
    pub fn newest_grants_of(
        &self,
        client: &ClientId,
        locks: &LockFilter,
        before: Option<Piece>,
        at_ms: Option<u64>,
        limit: usize,
        wanted: impl Fn(&Grant) -> bool,
    ) -> Slice<Arc<Grant>, Piece> {
        let with_grant = |piece: Piece| match piece.item() {
            Item::Grant(token) => (piece, self.state.grants.get(&token)),
            Item::Ticket(_) => (piece, None),
        };
        if let Some(few) = self.few_pieces(client, locks) {
            let below = few.into_iter().rev().filter(|piece| before.is_none_or(|it| *piece < it));
            return cut(below.map(with_grant), limit, wanted);
        }
        let later = self.first_granted_after(at_ms.unwrap_or(u64::MAX));
        let of_kind = |single: bool| {
            let [start, end] = [Token(0), later].map(|it| Piece::new(Item::Grant(it), single));
            let end = before.map_or(end, |before| before.min(end));
            let below = self.state.index.items_of_downwards(client, Some(end));
            below.take_while(move |piece| *piece >= start)
        };
        cut(of_kind(false).chain(of_kind(true)).map(with_grant), limit, wanted)
    }
}

/// Fills a page with up to `limit` of the `grants` that are `wanted`. Each entry comes with the key
/// that serves as its cursor. An entry without a grant is skipped, but counts towards `SCAN_MAX`.
pub(crate) fn cut<'a, K: Copy>(
    grants: impl Iterator<Item = (K, Option<&'a Arc<Grant>>)>,
    limit: usize,
    wanted: impl Fn(&Grant) -> bool,
) -> Slice<Arc<Grant>, K> {
    let (mut items, mut last) = (Vec::new(), None);
    for (looked_at, (key, grant)) in grants.enumerate() {
        if items.len() == limit || looked_at == SCAN_MAX {
            return Slice { items, next: last };
        }
        last = Some(key);
        items.extend(grant.filter(|grant| wanted(grant)).cloned());
    }
    Slice { items, next: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Acquire, Basis, Command, GrantRef, Header, Mode};
    use crate::ids::LeaseId;
    use crate::limits::Limits;
    use crate::name::{Owner, Principal};
    use crate::search::{LockOrder, LockSearch};

    fn owner() -> Owner {
        Owner {
            principal: Principal::parse("p").expect("a name"),
            client: ClientId::parse("c").expect("a name"),
        }
    }

    fn resource(i: u64) -> ResourceName {
        ResourceName::parse(&format!("r{i}")).expect("a name")
    }

    fn take(i: u64) -> Command {
        Command::Acquire(Box::new(Acquire {
            address: None,
            resource: resource(i),
            owner: owner(),
            basis: Basis::Single { lease: LeaseId(i.into()), ttl_ms: 1_000 },
            mode: Mode::Exclusive,
            wait: false,
            request_id: None,
            claim_ms: None,
            keep_place: false,
            holding: Vec::new(),
            metadata: None,
            priority: 0,
            ttl_cap_ms: None,
            permits: None,
            policies: None,
            approval: Default::default(),
            job: None,
        }))
    }

    /// `r1000` is the only lock with its prefix, and is neither the oldest nor the newest.
    #[test]
    fn a_few_locks_among_many_are_found_in_one_step() {
        let mut table = LockTable::new(Limits::default());
        for i in 1..=2_000 {
            let Command::Acquire(mut acquire) = take(i) else { unreachable!() };
            let mark = (Arc::from(crate::row::ELECTION), Arc::from("true"));
            acquire.metadata = (i == 1_000).then(|| [mark].into_iter().collect());
            table.apply(Header { term: 1, at_ms: 0 }, &[Command::Acquire(acquire)]);
        }
        assert_eq!(table.counts().grants, 2_000);
        for filter in [
            LockFilter { prefix: Some("r1000".to_owned()), ..LockFilter::default() },
            LockFilter { scope: crate::Scope::of(["r1000".to_owned()]), ..LockFilter::default() },
            LockFilter { election: Some(true), ..LockFilter::default() },
        ] {
            let census = crate::Census::take(&table, &filter, 5);
            assert_eq!(census.map(|it| it.totals()), Some([1, 1, 0, 1, 1]));
            for order in [LockOrder::Oldest, LockOrder::Newest] {
                let search = LockSearch::new(filter.clone(), "", order, None, 10);
                let page = search.alternative().and_then(|mut it| it.step(&table, 5));
                assert_eq!(page.expect("one step is enough").items[0].resource, resource(1_000));
            }
        }
    }

    /// Makes three grants per instant and releases every fourth.
    #[test]
    fn an_instant_splits_the_live_grants_where_it_should() {
        let mut table = LockTable::new(Limits::default());
        for i in 1..=300 {
            table.apply(Header { term: 1, at_ms: 10 * (i / 3) }, &[take(i)]);
        }
        for token in (4..=300).step_by(4).map(Token) {
            let caller = crate::command::Caller { principal: owner().principal, client: None };
            let grant = GrantRef { resource: resource(token.0), token, caller };
            table.apply(Header { term: 1, at_ms: 5_000 }, &[Command::Release(grant)]);
        }
        for at_ms in (0..1_010).step_by(5) {
            let wanted = |grant: &Arc<Grant>| grant.granted_at_ms <= at_ms;
            let mut expected: Vec<_> = table.grants().filter(|grant| wanted(grant)).collect();
            expected.sort_by_key(|grant| std::cmp::Reverse(grant.token));
            let slice = table.newest_grants(None, Some(at_ms), 1_000, |_| true);
            assert!(slice.items.iter().eq(expected), "at {at_ms}");
            let some = table.newest_grants(Some(Token(50)), Some(at_ms), 7, |_| true);
            assert!(some.items.iter().all(|grant| grant.token < Token(50) && wanted(grant)));
        }
    }
}
