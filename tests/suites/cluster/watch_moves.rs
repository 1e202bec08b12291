//! A watcher that moves between nodes gets every change once and in order, or an explicit gap.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use leasehold_harness::churn::{changes_in, revision};
use leasehold_harness::{Cluster, Value, WatchItem, Watcher, by_tier, churn, eventually};

use crate::nodes;

const CUT_EVERY: Duration = Duration::from_millis(50);

/// A watcher that counts its disconnects.
struct Moving<'a> {
    watcher: Watcher,
    addresses: &'a [SocketAddr],
    cuts: usize,
    /// Disconnects in the middle of an event.
    amid: usize,
}

impl Moving<'_> {
    /// Moves to the next node. Every second cut falls inside an event.
    fn move_on(&mut self) {
        if self.cuts.is_multiple_of(2) && self.watcher.cut_amid(CUT_EVERY) {
            self.amid += 1;
        }
        self.cuts += 1;
        self.watcher.moved_to(self.addresses[self.cuts % self.addresses.len()]);
    }

    /// Collects `count` events. Each connection delivers at least one, so a busy machine makes
    /// progress.
    fn follow(&mut self, count: usize) -> Vec<Value> {
        let mut events = Vec::new();
        while events.len() < count {
            events.push(self.watcher.wait().event());
            let cut_at = Instant::now() + CUT_EVERY;
            while events.len() < count && Instant::now() < cut_at {
                let left = cut_at.saturating_duration_since(Instant::now());
                events.extend(self.watcher.next_within(left).map(WatchItem::event));
            }
            self.move_on();
        }
        events
    }
}

#[test]
#[allow(clippy::print_stderr)]
fn a_watch_that_is_cut_and_moved_every_50_ms_delivers_every_change_once_and_in_order() {
    let cluster = nodes().start(3);
    let addresses = cluster.addresses();
    let mut watcher = Watcher::new(addresses[0], "prefix=w/", None);
    watcher.connect();
    let mut moving = Moving { watcher, addresses: &addresses, cuts: 0, amid: 0 };
    let count = by_tier(1_600, 10_000);
    let (expected, events) = std::thread::scope(|scope| {
        let working = scope.spawn(|| churn::paced(&addresses, "w", count));
        let events = moving.follow(count);
        (working.join().expect("the workers end"), events)
    });
    assert_eq!(changes_in(&events), expected);
    let Moving { cuts, amid, .. } = moving;
    eprintln!("{cuts} cuts, {amid} of them in the middle of an event");
    assert!(cuts >= 20 && amid > 0, "{cuts} cuts, {amid} in the middle of an event");
}

/// The events that a node retains on disk. After a restart it has no others.
const FEW: u64 = 1_000;

#[test]
fn a_watch_that_was_away_for_too_long_gets_a_gap_from_any_node() {
    let mut cluster = nodes().flag("--events-max", FEW).start(3);
    let mut watcher = Watcher::new(cluster.addresses()[0], "prefix=w/", None);
    watcher.connect();
    for id in cluster.up() {
        all_serve(&cluster);
        watcher.cut();
        let at = watcher.position().expect("it is connected");
        let expected = churn::bulk(&cluster.addresses(), "w", 3 * FEW as usize);
        let newest = cluster.client(id).revision();
        let node = cluster.node_mut(id);
        node.stop_and_restart();
        watcher.moved_to(node.addr());
        let WatchItem::Gap(from, to) = watcher.wait() else {
            panic!("node {id}: no word of a gap")
        };
        assert_eq!(from, at, "node {id}: it begins where the watch was");
        assert!((FEW..2 * FEW).contains(&(newest - to)), "node {id}: {to} of {newest}");
        let events = watcher.follow(newest);
        // There was no other traffic, so the revisions are consecutive.
        let revisions: Vec<u64> = events.iter().map(revision).collect();
        assert_eq!(revisions, (to + 1..=newest).collect::<Vec<_>>(), "node {id}");
        for (resource, changes) in changes_in(&events) {
            let known = &expected[&resource];
            assert!(known.ends_with(&changes), "node {id}, {resource}: {changes:?}");
        }
    }
}

/// Waits until every node knows the leader.
fn all_serve(cluster: &Cluster) {
    eventually("every node serves", || {
        let serves = |id| cluster.client(id).get("/v1/lock?resource=any").status == 200;
        cluster.up().into_iter().all(serves)
    });
}
