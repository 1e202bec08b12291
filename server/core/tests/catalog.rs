//! The catalog at its bounds and in rows, and the cap of 0 in predictions.

use crate::line;
use leasehold_core::catalog::{BYTES_MAX, KEYS_MAX, VALUE_BYTES_MAX, Value, WRITE_BYTES_MAX};
use leasehold_core::command::WriteCatalog;
use leasehold_core::outcome::Bound;
use leasehold_core::row::Row;
use leasehold_core::{Command, Header, ImportError, LockTable, Outcome, Refusal};
use std::collections::BTreeSet;

const HEADER: Header = Header { term: 1, at_ms: 1_000 };

fn value(bytes: usize) -> Option<Value> {
    Some(Value::new(vec![7; bytes].into()))
}

/// Writes keys of eight bytes. Returns the bound that refused them, if any.
fn write(
    table: &mut LockTable,
    writes: impl IntoIterator<Item = (usize, Option<Value>)>,
) -> Option<Bound> {
    let state = |table: &LockTable| (table.catalog().version(), table.catalog().bytes());
    let before = state(table);
    let writes = writes.into_iter().map(|(key, new)| (format!("{key:08}").into(), new)).collect();
    let write = Box::new(WriteCatalog { expected: before.0, writes, audit: None, rebinds: None });
    match table.apply(HEADER, &[Command::WriteCatalog(write)]).outcomes[0] {
        Outcome::Done { .. } => None,
        Outcome::Refused(Refusal::Full { bound, .. }) if state(table) == before => Some(bound),
        ref other => panic!("{other:?}"),
    }
}

fn after(lines: &[&str]) -> LockTable {
    let mut table = LockTable::default();
    let commands: Vec<_> = lines.iter().map(|text| line::parse(text, 1, table.limits())).collect();
    table.apply(HEADER, &commands);
    table
}

#[test]
fn a_value_and_a_write_are_bounded() {
    let table = &mut LockTable::default();
    assert_eq!(write(table, [(0, value(VALUE_BYTES_MAX + 1))]), Some(Bound::CatalogWrite));
    let rest = WRITE_BYTES_MAX - VALUE_BYTES_MAX - 32;
    for (bytes, refused) in [(rest + 1, Some(Bound::CatalogWrite)), (rest, None)] {
        assert_eq!(write(table, [(0, value(VALUE_BYTES_MAX)), (1, value(bytes))]), refused);
    }
}

#[test]
fn a_full_catalog_takes_only_what_the_same_write_makes_room_for() {
    let large =
        (BYTES_MAX as usize / VALUE_BYTES_MAX, value(VALUE_BYTES_MAX - 8), Bound::CatalogBytes);
    for (fit, each, bound) in [large, (KEYS_MAX, value(1), Bound::CatalogKeys)] {
        let table = &mut LockTable::default();
        (1..=fit).for_each(|key| assert_eq!(write(table, [(key, each.clone())]), None));
        assert_eq!(write(table, [(0, value(0))]), Some(bound));
        assert_eq!(write(table, [(0, each.clone()), (1, None), (2, value(0))]), None);
        assert_eq!(table.sound(), []);
        let frozen = table.freeze();
        let surplus = Row::CatalogEntry { key: "zzzzzzzzz".into(), value: each.expect("a value") };
        assert_eq!(
            LockTable::import(frozen.rows().chain([surplus])).err(),
            Some(ImportError::Catalog)
        );
    }
}

#[test]
fn rows_begin_with_the_first_write_and_keep_their_order() {
    assert_eq!(after(&["level 3", "write 5 a:refused"]).freeze().rows().count(), 2);
    let rows: Vec<Row> = after(&["write 0 a:1 b:2"]).freeze().rows().collect();
    let import =
        |order: &[usize]| LockTable::import(order.iter().map(|at| rows[*at].clone())).err();
    assert_eq!(import(&[0, 1, 2, 3, 4]), None);
    assert_eq!(import(&[0, 1, 3, 4]), Some(ImportError::Catalog));
    for order in [[0, 1, 3, 2, 4], [0, 1, 2, 4, 3], [0, 1, 2, 3, 3], [0, 1, 2, 2, 3]] {
        assert_eq!(import(&order), Some(ImportError::OutOfOrder), "{order:?}");
    }
}

#[test]
fn the_digest_sees_the_version_the_keys_and_the_values() {
    let logs: [&[&str]; 6] = [
        &[],
        &["write 0"],
        &["write 0", "write 1"],
        &["write 0 a:1"],
        &["write 0 b:1"],
        &["write 0 a:2"],
    ];
    let digests = BTreeSet::from(logs.map(|log| after(log).freeze().digest()));
    assert_eq!(digests.len(), logs.len());
}

#[test]
fn a_cap_of_zero_is_a_sure_refusal_unless_the_request_is_known() {
    let table = after(&["level 3", "acquire x by=a lease=1 req=known"]);
    let refusal = |text| match line::parse(text, 1, table.limits()) {
        Command::Acquire(request) => table.sure_refusal(&request),
        other => panic!("{other:?}"),
    };
    assert_eq!(refusal("acquire x by=a lease=2 req=known cap=0 wait"), None);
    for new in ["acquire x by=a lease=2 req=new cap=0", "acquire free by=a lease=2 cap=0"] {
        assert_eq!(refusal(new), Some(Refusal::TtlAboveCap { cap_ms: 0 }));
    }
}
