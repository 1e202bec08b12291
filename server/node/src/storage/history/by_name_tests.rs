//! Pages that use the index by name: they equal a plain filter of all records, and read little more
//! than they show.

use super::page::MISSES_BEFORE_SIEVE;
use super::{
    BudgetSetup, Claims, Effects, FILE, Filter, History, HistorySetup, NameSearch, Narrow, tables,
};
use crate::codec::samples::{self, owner, resource};
use crate::storage::testing::{Dice, Disk, all_records, database, history_setup, reopen};
use leasehold_core::command::{EndedHow, Header, Mode};
use leasehold_core::outcome::GrantRecord;
use leasehold_core::row::Head;
use leasehold_core::{Limits, LockTable, Scope};
use redb::{Database, ReadableDatabase as _, TableDefinition, TableHandle as _};
use std::cell::RefCell;
use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;

/// What this thread has read from the file.
#[derive(Debug, Default)]
pub(super) struct Work {
    pub(super) decoded: usize,
    pub(super) rows: usize,
}

thread_local!(static WORK: RefCell<Work> = RefCell::default());

pub(super) fn count(add: impl FnOnce(&mut Work)) {
    WORK.with_borrow_mut(add);
}

fn work_of<T>(read: impl FnOnce() -> T) -> (T, Work) {
    WORK.take();
    (read(), WORK.take())
}

const RARE_NAMES: [&str; 8] =
    ["busy/rare-1", "busy/rare-é", "quiet/1", "quiet/10", "quiet/a/b", "quiet", "quiet0", "é/1"];
const PREFIXES: [&str; 8] = ["", "busy/", "busy/rare", "busy/1", "q", "quiet/", "é", "nothing"];
const SCOPES: [&str; 6] =
    ["busy/", "quiet/", "quiet/1 é/", "quiet/ quiet/a/", "quiet busy/1", "x/"];
const ENDS: [EndedHow; 4] =
    [EndedHow::Released, EndedHow::Expired, EndedHow::Forced, EndedHow::Restored];

fn pick<T: Copy>(dice: &mut Dice, all: &[T]) -> T {
    all[dice.below(all.len() as u64) as usize]
}

fn maybe<T: Copy>(dice: &mut Dice, all: &[T]) -> Option<T> {
    (dice.below(3) == 0).then(|| pick(dice, all))
}

fn scope(parts: &str) -> Scope {
    Scope::of(parts.split(' ').map(str::to_owned))
}

/// A shared grant that began at the time of its token.
fn record(token: u64, name: &str, client: &str, how: EndedHow, until: u64) -> Arc<GrantRecord> {
    let mut record = samples::record(token, name, client, until);
    let grant = Arc::make_mut(&mut record.grant);
    (grant.granted_at_ms, grant.mode, record.how) = (token, Mode::Shared, how);
    Arc::new(record)
}

/// Grants in the order of their end. Few have a rare name, client or outcome, or last for long.
/// Their tokens have gaps, so that a partition has several runs.
fn random_records(dice: &mut Dice, count: u64) -> Vec<Arc<GrantRecord>> {
    let one = |n: u64| {
        let [name, client, how, long] = [40, 40, 40, 20].map(|odds| dice.below(odds) == 0);
        let name = if name { pick(dice, &RARE_NAMES) } else { pick(dice, &["busy/1", "busy/10"]) };
        let client = if client { "rare" } else { pick(dice, &["a", "b"]) };
        let how = if how { pick(dice, &ENDS) } else { EndedHow::Released };
        let held = if long { dice.below(count * 30) } else { 0 };
        // Several grants end in each millisecond in which any does.
        record(n * 30, name, client, how, (n * 30 + held + 1).next_multiple_of(100))
    };
    let mut all: Vec<_> = (1..=count).map(one).collect();
    all.sort_by_key(|record| record.ended_at_ms);
    all
}

fn random_query(dice: &mut Dice, last_ms: u64) -> (Filter, Narrow) {
    let mut time = || (dice.below(4) == 0).then(|| dice.below(last_ms));
    let narrow = Narrow {
        from_ms: time(),
        to_ms: time(),
        scope: maybe(dice, &SCOPES).map(scope).unwrap_or_default(),
        prefix: maybe(dice, &PREFIXES).map(str::to_owned),
        client: maybe(dice, &["a", "rare"]).map(|name| owner(name).client),
        how: maybe(dice, &ENDS),
    };
    let filter = match (maybe(dice, &["busy/1", "quiet/1"]), narrow.client.clone(), narrow.from_ms)
    {
        (Some(name), ..) => Filter::Resource(resource(name)),
        (None, Some(client), _) => Filter::Client { client, principal: None },
        (None, None, Some(from_ms)) => Filter::EndedAfter(from_ms),
        (None, None, None) => Filter::EndedUntil(u64::MAX),
    };
    (filter, narrow)
}

fn tokens(history: &History, filter: &Filter, narrow: &Narrow, limit: usize) -> Vec<u64> {
    let page = |before| history.page_where(filter, before, limit, narrow).expect("readable");
    let pages = std::iter::successors(Some(page(None)), |last| Some(page(Some(last.next?))));
    pages.flat_map(|page| page.records).map(|record| record.grant.token.0).collect()
}

/// Compares random queries with a plain filter of all records that the history has.
fn assert_answers_are_whole(history: &History, dice: &mut Dice) {
    let all = all_records(history, &Filter::EndedUntil(u64::MAX));
    let queries = if std::env::var_os("LEASEHOLD_FULL").is_some() { 500 } else { 30 };
    for _ in 0..queries {
        let (filter, narrow) = random_query(dice, all[0].ended_at_ms);
        let matches = |it: &&Arc<GrantRecord>| filter.matches(it) && narrow.matches(it);
        let mut wanted: Vec<_> = all.iter().filter(matches).collect();
        wanted.sort_by_key(|record| Reverse(filter.cursor(record)));
        let wanted: Vec<_> = wanted.iter().map(|record| record.grant.token.0).collect();
        let limit = pick(dice, &[50, 300]);
        assert_eq!(tokens(history, &filter, &narrow, limit), wanted, "{filter:?} {narrow:?}");
    }
}

fn setup(keep: u64) -> HistorySetup {
    HistorySetup { keep, ..history_setup() }
}

fn start(db: Database, setup: HistorySetup) -> History {
    let history = History::start(db, setup).expect("it starts");
    let claims = Claims { domains: [Arc::from("quiet")].into(), ..Claims::default() };
    *history.core.file.reserve.claims.lock() = claims;
    history.allow_indexing(true);
    history
}

fn write(history: &History, records: &[Arc<GrantRecord>]) {
    let index = history.durable_index() + 1;
    history.push(Effects { records: records.to_vec(), ..Effects::default() }, index);
    history.flush(index).expect("written");
}

/// Writes batches of `batch` records, so that no partition is smaller than that.
fn fill(history: &History, records: &[Arc<GrantRecord>], batch: usize) {
    records.chunks(batch).for_each(|part| write(history, part));
}

fn unindexed(history: &History) -> usize {
    history.view().partitions.iter().filter(|it| it.by_name.is_none()).count()
}

fn indexes(db: &Database) -> Vec<String> {
    let txn = db.begin_read().expect("readable");
    let names = txn.list_tables().expect("readable");
    names.map(|it| it.name().to_owned()).filter(|name| name.contains("by_name")).collect()
}

/// Leaves the file as if only release 0.7.0 had ever written to it.
fn without_indexes(db: Database) -> Database {
    let txn = db.begin_write().expect("writable");
    for name in indexes(&db) {
        txn.delete_table(TableDefinition::<u64, u64>::new(&name)).expect("writable");
    }
    txn.open_table(META).expect("writable").remove("names_as_of").expect("writable");
    txn.commit().expect("written");
    db
}

const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");

#[test]
fn indexed_pages_equal_a_plain_filter_through_trims_an_upgrade_and_a_transfer() {
    let seed = std::env::var("LEASEHOLD_SEED").map_or(1, |it| it.parse().expect("a number"));
    let (disk, dice) = (Disk::default(), &mut Dice::new(seed));
    let all = random_records(dice, 5_000);
    let history = start(database(&disk, tables::create), setup(3_000));
    // The batches are so large that single rows are trimmed too.
    fill(&history, &all[..4_000], 700);
    assert!(history.reserved() > 0);
    assert_answers_are_whole(&history, dice);
    for partition in &history.view().partitions {
        let rows = redb::ReadableTableMetadata::len(partition.by_name.as_ref().expect("complete"));
        let records = redb::ReadableTableMetadata::len(&partition.records);
        assert_eq!(rows.expect("readable"), records.expect("readable"));
    }
    drop(history);

    let history = start(without_indexes(reopen(&disk)), setup(u64::MAX));
    let old_partitions = history.view().partitions.len();
    assert_eq!(unindexed(&history), old_partitions, "the start builds no index");
    assert_answers_are_whole(&history, dice);
    write(&history, &all[4_000..4_500]);
    assert_answers_are_whole(&history, dice);
    (0..old_partitions).for_each(|_| write(&history, &[]));
    assert_eq!(unindexed(&history), 0);
    history.put_off_writes(true);
    history.push(Effects { records: all[4_500..].to_vec(), ..Effects::default() }, 1_000);
    assert_answers_are_whole(&history, dice);

    history.flush(1_000).expect("written");
    let peer = start(database(&Disk::default(), tables::create), setup(u64::MAX));
    let (intake, reach) = peer.begin_intake(1_000).expect("writable");
    let mut intake = intake.in_batches_of(100_000);
    let head = Head { last_token: u64::MAX, at_ms: u64::MAX, ..Head::default() };
    let mut outgoing = history.outgoing(reach, head);
    while !outgoing.is_done() {
        intake.add(outgoing.next().expect("readable")).expect("it is taken in");
    }
    let mut table = LockTable::new(Limits::default());
    table.apply(Header { term: 1, at_ms: u64::MAX }, &[]);
    peer.adopt(1_000, &table).expect("writable");
    assert_eq!((peer.len().ok(), unindexed(&peer)), (history.len().ok(), 0));
    assert_answers_are_whole(&peer, dice);
}

#[test]
fn one_write_after_a_start_leads_to_all_indexes() {
    let disk = Disk::default();
    let history = start(database(&disk, tables::create), setup(1_000));
    fill(&history, &random_records(&mut Dice::new(2), 500), 100);
    drop(history);
    let history = start(without_indexes(reopen(&disk)), setup(1_000));
    write(&history, &[]);
    for _ in 0..10_000 {
        if unindexed(&history) == 0 {
            return;
        }
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    panic!("{} partitions still lack their index", unindexed(&history));
}

#[test]
fn the_indexes_are_kept_across_a_restart_unless_an_older_release_has_written() {
    let disk = Disk::default();
    let history = start(database(&disk, tables::create), setup(1_000));
    fill(&history, &random_records(&mut Dice::new(3), 500), 100);
    drop(history);
    assert_eq!(unindexed(&start(reopen(&disk), setup(1_000))), 0);

    // Release 0.7.0 deletes the oldest partition, but does not know its index.
    let db = reopen(&disk);
    let txn = db.begin_write().expect("writable");
    txn.open_table(META).expect("writable").insert("first", 1).expect("writable");
    txn.commit().expect("written");
    let history = start(db, setup(1_000));
    assert_eq!(unindexed(&history), 4);
    drop(history);
    assert!(!indexes(&reopen(&disk)).contains(&"by_name.0".to_owned()));
}

#[test]
fn a_damaged_record_does_not_stop_the_build_and_is_not_skipped_by_a_page() {
    let disk = Disk::default();
    let history = start(database(&disk, tables::create), setup(u64::MAX));
    write(&history, &random_records(&mut Dice::new(4), 1_000));
    drop(history);
    let db = without_indexes(reopen(&disk));
    let txn = db.begin_write().expect("writable");
    let records = TableDefinition::<u64, &[u8]>::new("records.0");
    txn.open_table(records).expect("writable").insert(30, &b"\xff"[..]).expect("writable");
    txn.commit().expect("written");
    let history = start(db, setup(u64::MAX));
    write(&history, &[]);
    let narrow = Narrow { scope: scope("x/"), ..Narrow::default() };
    let page = history.page_where(&Filter::EndedUntil(u64::MAX), None, 100, &narrow);
    assert_eq!(page.expect_err("the record may be in the scope").file, FILE);
}

#[test]
fn no_index_is_built_on_a_short_or_full_disk_or_at_a_shutdown() {
    let disk = Disk::default();
    let history = start(database(&disk, tables::create), setup(1_000));
    fill(&history, &random_records(&mut Dice::new(5), 500), 100);
    drop(history);
    let history = start(without_indexes(reopen(&disk)), setup(1_000));
    for (has_space, put_off) in [(false, false), (true, true)] {
        history.put_off_writes(put_off);
        history.allow_indexing(has_space);
        write(&history, &[]);
        assert_eq!(unindexed(&history), 5, "{has_space} {put_off}");
    }
    drop(history);
    drop(start(reopen(&disk), setup(1_000)));
    assert_eq!(unindexed(&start(reopen(&disk), setup(1_000))), 5);
}

const BUDGET_BYTES: u64 = 1 << 20;

fn file_in(dir: &Path) -> Database {
    let db = Database::create(dir.join(FILE)).expect("a file");
    tables::create(&db).expect("tables can be made");
    db
}

fn with_budget(dir: &Path, max_bytes: u64) -> HistorySetup {
    let budget = BudgetSetup { dir: dir.to_owned(), max_bytes: Some(max_bytes), reserve_bytes: 0 };
    HistorySetup { budget: Some(budget), ..history_setup() }
}

fn with_long_names(domain: &str, count: u64) -> Vec<Arc<GrantRecord>> {
    let one = |n: u64| record(n, &format!("{domain}/{n:0400}"), "a", EndedHow::Released, n + 1);
    (1..=count).map(one).collect()
}

#[test]
fn old_partitions_are_indexed_only_as_far_as_the_budget_has_room() {
    // Without their indexes, all ten partitions fit into the smaller budget.
    for (max_bytes, left) in [(BUDGET_BYTES, 1..=10), (2 * BUDGET_BYTES, 0..=0)] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let history = start(file_in(dir.path()), setup(1_200));
        fill(&history, &with_long_names("busy", 1_000), 100);
        drop(history);
        let db = without_indexes(file_in(dir.path()));
        let history = start(db, with_budget(dir.path(), max_bytes));
        (0..11).for_each(|_| write(&history, &[]));
        assert_eq!(history.len().expect("readable"), 1_000);
        assert!(left.contains(&unindexed(&history)), "{}", unindexed(&history));
    }
}

#[test]
fn the_reserve_keeps_as_many_records_as_in_a_release_without_the_index() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let history = start(file_in(dir.path()), with_budget(dir.path(), BUDGET_BYTES));
    let all = with_long_names("quiet", 1_500);
    fill(&history, &all, 100);
    let mut longest = Vec::new();
    crate::codec::encode_record(&all[1_499], &mut longest);
    let kept_by_0_7_0 = BUDGET_BYTES / 4 / (2 * (longest.len() as u64 + 64));
    assert!(history.view().reserved >= kept_by_0_7_0, "{}", history.view().reserved);
}

#[test]
fn a_search_can_be_stopped_among_runs_without_a_match() {
    let history = start(database(&Disk::default(), tables::create), setup(u64::MAX));
    let sparse = |n: u64| record(n * 10_000, "busy/1", "a", EndedHow::Released, n * 10_000 + 1);
    write(&history, &(1..=20).map(sparse).collect::<Vec<_>>());
    let (view, narrow) = (history.view(), Narrow { scope: scope("x/"), ..Narrow::default() });
    for (mut steps, wanted) in [(0..19, None), (0..20, Some(Vec::new()))] {
        let goes_on = || Ok(steps.next().is_some());
        let found = super::by_name::find(&view.partitions[0], &narrow, None, goes_on);
        assert_eq!(found.expect("readable"), wanted);
    }
}

#[test]
fn a_page_decodes_what_it_shows_and_not_what_is_stored() {
    const COUNT: u64 = 20_000;
    const PARTITIONS: usize = 5;
    let one = |n: u64| match n {
        10 => record(n, "quiet/1", "rare", EndedHow::Released, n + 1),
        20 => record(n, "busy/rare", "a", EndedHow::Released, n + 1),
        30 => record(n, "busy/hot", "a", EndedHow::Expired, n + 1),
        40 => record(n, "busy/long", "a", EndedHow::Released, COUNT + 1),
        _ if n.is_multiple_of(2) => record(n, "busy/hot", "a", EndedHow::Released, n + 1),
        _ => record(n, &format!("busy/{n}"), "a", EndedHow::Released, n + 1),
    };
    let mut all: Vec<_> = (1..=COUNT).map(one).collect();
    all.sort_by_key(|record| record.ended_at_ms);
    let history = start(database(&Disk::default(), tables::create), setup(COUNT));
    fill(&history, &all, all.len() / PARTITIONS);

    let any = || Filter::EndedUntil(u64::MAX);
    let client = || Some(owner("a").client);
    let of_client = || Filter::Client { client: owner("a").client, principal: None };
    let expired = || Narrow { how: Some(EndedHow::Expired), ..Narrow::default() };
    let quiet = || Narrow { scope: scope("quiet/"), ..Narrow::default() };
    let prefix = |text: &str| Narrow { prefix: Some(text.to_owned()), ..Narrow::default() };
    let at = |ms| Narrow { from_ms: Some(ms), to_ms: Some(ms), ..Narrow::default() };
    for (filter, narrow, wanted) in [
        (any(), quiet(), &[10][..]),
        (any(), prefix("busy/ra"), &[20]),
        (any(), expired(), &[30]),
        (any(), Narrow { scope: scope("busy/"), ..expired() }, &[30]),
        (any(), Narrow { how: Some(EndedHow::Released), ..quiet() }, &[10]),
        (Filter::Resource(resource("busy/hot")), expired(), &[30]),
        (of_client(), Narrow { client: client(), ..expired() }, &[30]),
        (of_client(), Narrow { client: client(), ..quiet() }, &[]),
        (Filter::EndedAfter(5), Narrow { from_ms: Some(5), ..quiet() }, &[10]),
    ] {
        let (found, work) = work_of(|| tokens(&history, &filter, &narrow, 100));
        assert_eq!(found, wanted, "{filter:?} {narrow:?}");
        let most = MISSES_BEFORE_SIEVE + 3 * PARTITIONS;
        assert!(work.decoded <= most && work.rows <= most, "{work:?} {filter:?} {narrow:?}");
    }

    // The long grant makes the newest partition a candidate too. The ones between are not.
    let (found, work) = work_of(|| tokens(&history, &Filter::EndedAfter(50), &at(50), 100));
    assert_eq!(found, [40, 50]);
    assert!(work.decoded < 100, "{work:?}");

    let busy = Narrow { scope: scope("busy/"), ..Narrow::default() };
    let (_, work) = work_of(|| history.page_where(&any(), None, 100, &busy));
    assert!(work.decoded == 101 && work.rows <= 101 + PARTITIONS, "{work:?}");

    let search = NameSearch { text: "1".to_owned(), scope: scope("quiet/"), limit: 10 };
    let (found, work) = work_of(|| history.search_names(&search, || true).expect("readable"));
    assert_eq!((found.records.into_keys().collect::<Vec<_>>(), work.decoded), (vec![10], 1));
}
