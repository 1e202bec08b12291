//! What the history's reserve keeps of a quiet domain and for a binding, beside a flood.

use super::{Claims, Effects, Filter, History, HistorySetup, tables};
use crate::codec::samples::{self, resource};
use crate::previous_reader::PreviousReader;
use crate::storage::testing::{Dice, Disk, all_records, database, history_setup, reopen};
use leasehold_core::Token;
use std::collections::BTreeMap;
use std::sync::Arc;

const KEEP: u64 = 160;
const RESERVE: u64 = KEEP / 4;

/// Each grant ends at the time of its token.
struct Scene {
    disk: Disk,
    history: History,
    last_token: u64,
}

fn setup() -> HistorySetup {
    HistorySetup { keep: KEEP, ..history_setup() }
}

impl Scene {
    fn new(domains: &[&str], bound_prefixes: &'static [&str]) -> Self {
        let disk = Disk::default();
        let history = History::start(database(&disk, tables::create), setup()).expect("it starts");
        let scene = Self { disk, history, last_token: 0 };
        scene.claim(domains, bound_prefixes);
        scene
    }

    fn claim(&self, domains: &[&str], bound_prefixes: &'static [&str]) {
        let domains = domains.iter().copied().map(Arc::from).collect();
        *self.history.core.file.reserve.claims.lock() = Claims { domains, ..Claims::default() };
        let reader = |prefix: &'static str| {
            PreviousReader::new(prefix.to_owned(), move |lock| lock.starts_with(prefix))
        };
        self.history
            .find_readers_with(move |_| bound_prefixes.iter().copied().map(reader).collect());
    }

    fn end(&mut self, lock: &str) -> u64 {
        self.last_token += 1;
        let token = self.last_token;
        let records = vec![Arc::new(samples::record(token, lock, "job", token))];
        self.history.push(Effects { records, ..Effects::default() }, token);
        token
    }

    fn flush(&self) {
        self.history.flush(u64::MAX).expect("written");
    }

    /// Pushes all earlier records out of the partitions, with names that never repeat.
    fn flood(&mut self, domain: &str) {
        for nth in 1..=2 * KEEP {
            self.end(&format!("{domain}/{}", self.last_token));
            if nth.is_multiple_of(10) {
                self.flush();
            }
        }
    }

    fn previous(&self, lock: &str) -> Option<u64> {
        let record = self.history.last_ended_of(&resource(lock)).expect("readable");
        record.map(|it| it.grant.token.0)
    }

    fn has(&self, token: u64) -> bool {
        self.history.by_token(Token(token)).expect("readable").is_some()
    }

    fn bindings_with_losses(&self) -> Vec<String> {
        self.history.previous_dropped_at().into_keys().collect()
    }
}

#[test]
fn a_quiet_domain_keeps_its_half_beside_a_busy_one() {
    let mut scene = Scene::new(&["busy", "quiet", "unused"], &[]);
    let unconfigured = scene.end("other/job");
    let quiet: Vec<_> = (0..RESERVE).map(|_| scene.end("quiet/job")).collect();
    scene.flood("other");
    assert!(quiet.iter().all(|token| scene.has(*token)));
    assert!(!scene.has(unconfigured));

    scene.flood("busy");
    let kept: Vec<_> = quiet.iter().copied().filter(|token| scene.has(*token)).collect();
    assert_eq!(kept, quiet[quiet.len() / 2..]);
    assert_eq!(scene.history.reserved(), RESERVE);
    assert!(scene.history.complete_since_ms() > KEEP);
}

#[test]
fn only_the_binding_that_outgrows_its_share_loses_records() {
    let mut scene = Scene::new(&[], &["daily/", "orders/"]);
    let older = scene.end("daily/job");
    let newest = scene.end("daily/job");
    scene.end("orders/first");
    scene.flood("other");
    assert!(!scene.has(older));
    assert!(scene.bindings_with_losses().is_empty());

    scene.flood("orders");
    assert_eq!(scene.previous("daily/job"), Some(newest));
    assert_eq!(scene.previous("orders/first"), None);
    assert_eq!(scene.bindings_with_losses(), ["orders/"]);
}

#[test]
fn many_bound_locks_that_are_all_in_use_are_no_loss() {
    let mut scene = Scene::new(&[], &["hot/"]);
    for nth in 0..3 * KEEP {
        scene.end(&format!("hot/{}", nth % (2 * RESERVE)));
        scene.flush();
    }
    assert_eq!(scene.history.reserved(), RESERVE);
    assert!(scene.bindings_with_losses().is_empty());
}

#[test]
fn the_age_and_a_lower_count_apply_to_the_reserve() {
    let mut scene = Scene::new(&["quiet"], &["quiet/"]);
    let tokens = ["quiet/a", "quiet/b"].map(|lock| scene.end(lock));
    scene.flood("other");
    scene.history.trim_before(tokens[1]);
    scene.flood("other");
    assert_eq!(scene.history.reserved(), 1);
    assert!(scene.bindings_with_losses().is_empty());

    scene.history.keep_at_most(1, scene.last_token);
    scene.end("other/last");
    scene.flush();
    assert_eq!(scene.history.len().expect("readable"), 1);
}

#[test]
fn a_reserve_outlasts_a_restart_unless_an_older_release_has_trimmed() {
    let mut scene = Scene::new(&[], &["daily/"]);
    let token = scene.end("daily/job");
    scene.flood("other");
    scene.history.close().expect("written");
    scene.history = History::start(reopen(&scene.disk), setup()).expect("it starts");
    assert_eq!(scene.previous("daily/job"), Some(token));

    scene.history.close().expect("written");
    let file = reopen(&scene.disk);
    let txn = file.begin_write().expect("writable");
    let meta = redb::TableDefinition::<&str, u64>::new("meta");
    txn.open_table(meta).expect("it exists").insert("dropped_ms", scene.last_token).expect("set");
    txn.commit().expect("written");
    scene.history = History::start(file, setup()).expect("it starts");
    assert_eq!(scene.previous("daily/job"), None);
}

#[test]
fn a_lock_never_has_a_record_without_its_later_ones_however_the_claims_change() {
    const DOMAINS: [&[&str]; 3] = [&[], &["d0"], &["d0", "d1", "d2"]];
    const PREFIXES: [&[&str]; 3] = [&["d0/"], &["d1/", "d3/"], &["d"]];
    for seed in 1..=6 {
        let dice = &mut Dice::new(seed);
        let mut scene = Scene::new(&[], &[]);
        let mut ended: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        let mut most_reserved = 0;
        for _ in 0..40 {
            scene.claim(DOMAINS[dice.below(3) as usize], PREFIXES[dice.below(3) as usize]);
            for _ in 0..dice.below(KEEP / 2) {
                let lock = format!("d{}/{}", dice.below(4), dice.below(25));
                let token = scene.end(&lock);
                ended.entry(lock).or_default().insert(0, token);
            }
            scene.flush();
            most_reserved = most_reserved.max(scene.history.reserved());
            for (lock, newest_first) in &ended {
                let records = all_records(&scene.history, &Filter::Resource(resource(lock)));
                let kept: Vec<_> = records.iter().map(|it| it.grant.token.0).collect();
                assert!(newest_first.starts_with(&kept), "seed {seed}: {lock} has {kept:?}");
                assert_eq!(scene.previous(lock), kept.first().copied());
            }
        }
        assert!((RESERVE / 2..=RESERVE).contains(&most_reserved), "seed {seed}: {most_reserved}");
    }
}
