//! What a waiter has before it.

use crate::line;
use leasehold_core::ahead::Place;
use leasehold_core::command::Mode;
use leasehold_core::{Header, LockTable, ResourceName};

/// The holds, the token of the first, and the holders side by side, after acquires with these terms.
fn ahead_after(acquires: &[&str], place: Place) -> (usize, Option<u64>, usize) {
    let mut table = LockTable::default();
    for (index, terms) in acquires.iter().enumerate() {
        let text = format!("acquire r by=a lease={:x} wait {terms}", index + 1);
        let command = line::parse(&text, 1, table.limits());
        table.apply(Header { term: 1, at_ms: 1 }, &[command]);
    }
    let ahead = table.ahead(&ResourceName::parse("r").expect("a name"), place);
    (ahead.holds, ahead.first.map(|token| token.0), ahead.side_by_side)
}

#[test]
fn each_waiter_of_a_pool_follows_another_holder() {
    let place = Place::last(Mode::Shared, Some(3));
    let after = |count: usize| ahead_after(&vec!["shared permits=3"; count], place);
    assert_eq!(after(2).0, 0);
    assert_eq!(after(3), (1, Some(1), 3));
    assert_eq!(after(5), (1, Some(3), 3));
    assert_eq!(after(7), (2, Some(2), 3));
}

#[test]
fn a_writer_and_those_behind_it_wait_for_the_youngest_reader() {
    let writer = Place::last(Mode::Exclusive, None);
    assert_eq!(ahead_after(&["shared"; 3], writer), (1, Some(3), 1));
    let permit = Place::last(Mode::Shared, Some(2));
    let acquires = ["shared permits=2", "shared permits=2", ""];
    assert_eq!(ahead_after(&acquires, permit), (2, Some(2), 1));
}

#[test]
fn a_writer_follows_the_last_waiter_of_a_pool() {
    let writer = Place::last(Mode::Exclusive, None);
    assert_eq!(ahead_after(&["shared permits=3"; 4], writer), (2, Some(1), 1));
}

#[test]
fn an_absent_waiter_is_ahead_only_while_the_lock_is_held() {
    let mut table = LockTable::default();
    let mut holds_after = |lines: &[&str]| {
        let commands: Vec<_> = lines.iter().map(|it| line::parse(it, 1, table.limits())).collect();
        table.apply(Header { term: 1, at_ms: 1 }, &commands);
        let resource = ResourceName::parse("r").expect("a name");
        table.ahead(&resource, Place::last(Mode::Exclusive, None)).holds
    };
    assert_eq!(holds_after(&["level 6", "acquire r by=a lease=1"]), 1);
    assert_eq!(holds_after(&["acquire r by=b lease=2 wait req=b", "detach 1 1"]), 2);
    assert_eq!(holds_after(&["release r 1"]), 0);
}

#[test]
fn an_absent_waiter_takes_no_free_permit_in_the_prediction() {
    let mut table = LockTable::default();
    let lines = [
        "level 7",
        "acquire r by=a lease=1 shared permits=2",
        "acquire r by=b lease=2 shared permits=2",
        "acquire r by=c lease=3 shared permits=2 wait req=c",
        "detach 1 1",
        "release r 1",
    ];
    let commands = lines.map(|it| line::parse(it, 1, table.limits()));
    table.apply(Header { term: 1, at_ms: 1 }, &commands);
    let resource = ResourceName::parse("r").expect("a name");
    assert_eq!(table.ahead(&resource, Place::last(Mode::Shared, Some(2))).holds, 0);
}
