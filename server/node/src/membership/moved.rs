//! Decides which members' new addresses the leader stores in the membership. A member that restarts
//! at another address advertises it to its peers, and the leader commits it so that every node can
//! reach the member.

use crate::types::Member;
use std::collections::{BTreeMap, BTreeSet};

/// The members whose `advertised` addresses differ from the `stored` ones, and can be stored now.
///
/// Two members must never have the same peer address. So a member gets another member's address
/// only if that one moves away in the same change. Two members that swap addresses are updated
/// together.
pub(super) fn moved(
    stored: &BTreeMap<u64, Member>,
    mut advertised: BTreeMap<u64, Member>,
) -> BTreeMap<u64, Member> {
    advertised.retain(|id, now| stored.get(id).is_some_and(|known| is_news(known, now)));
    loop {
        // A member that is dropped from the change keeps its old address, which may collide with
        // another member's new one. So repeat until no collision is left.
        let taken = taken_twice(stored, &advertised);
        if taken.is_empty() {
            return advertised;
        }
        advertised.retain(|id, _| !taken.contains(id));
    }
}

/// Whether `now` describes the same data directory as `known`, with addresses that should replace
/// the stored ones.
fn is_news(known: &Member, now: &Member) -> bool {
    // Never replace a stored peer address with an empty one. A node that was restarted without
    // `--peer-listen` advertises none, yet can still call the others, and even lead.
    let unknown = now.peer.is_empty() && !known.peer.is_empty();
    known.incarnation == now.incarnation && known != now && !unknown
}

/// Members whose new address would collide with another member's.
fn taken_twice(stored: &BTreeMap<u64, Member>, moved: &BTreeMap<u64, Member>) -> BTreeSet<u64> {
    let then = || stored.iter().map(|(id, known)| (*id, moved.get(id).unwrap_or(known)));
    let moves = |(id, now): &(&u64, &Member)| stored.get(*id).is_some_and(|k| k.peer != now.peer);
    let taken = |id: u64, at: &str| then().any(|(other, one)| other != id && one.peer == at);
    let moving = moved.iter().filter(moves);
    moving.filter(|(id, now)| taken(**id, &now.peer)).map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(places: &[(u64, &str)]) -> BTreeMap<u64, Member> {
        let member = |id: u64, peer: &str| {
            let incarnation = u128::from(id) << 100;
            (id, Member { http: "http".to_owned(), peer: peer.to_owned(), incarnation })
        };
        places.iter().map(|(id, peer)| member(*id, peer)).collect()
    }

    fn ids(moved: &BTreeMap<u64, Member>) -> Vec<u64> {
        moved.keys().copied().collect()
    }

    #[test]
    fn those_that_changed_places_are_entered_together() {
        let stored = at(&[(1, "a"), (2, "b"), (3, "c")]);
        let advertised = at(&[(1, "b"), (2, "a"), (3, "c")]);
        assert_eq!(ids(&moved(&stored, advertised)), [1, 2]);
        let advertised = at(&[(1, "b"), (2, "c"), (3, "a")]);
        assert_eq!(ids(&moved(&stored, advertised)), [1, 2, 3]);
        let advertised = at(&[(1, "x"), (2, "y"), (3, "z")]);
        assert_eq!(ids(&moved(&stored, advertised)), [1, 2, 3]);
    }

    #[test]
    fn an_address_that_its_owner_has_not_left_is_not_reassigned() {
        let stored = at(&[(1, "a"), (2, "b"), (3, "c")]);
        assert_eq!(ids(&moved(&stored, at(&[(1, "b"), (3, "z")]))), [3]);
        // The second waits for the third, and the first for the second.
        assert_eq!(ids(&moved(&stored, at(&[(1, "b"), (2, "c")]))), [0; 0]);
        assert_eq!(ids(&moved(&stored, at(&[(1, "x"), (2, "x")]))), [0; 0]);
    }

    #[test]
    fn only_what_is_new_is_entered_and_only_of_the_same_life() {
        let stored = at(&[(1, "a"), (2, "b")]);
        assert_eq!(ids(&moved(&stored, at(&[(1, "a"), (2, ""), (4, "x")]))), [0; 0]);
        let mut advertised = at(&[(1, "x"), (2, "b")]);
        advertised.entry(1).and_modify(|member| member.incarnation += 1);
        advertised.entry(2).and_modify(|member| member.http = "elsewhere".to_owned());
        assert_eq!(ids(&moved(&stored, advertised)), [2], "clients find it elsewhere");
    }
}
