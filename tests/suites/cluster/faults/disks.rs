//! Disks that are full or slow.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use leasehold_harness::{Client, Cluster, Disk, Nodes, ask, json, slow_sync, with, within};

use super::trial::{Trial, is_long, nodes, trial};
use crate::TIMEOUT;

const MIB: u64 = 1 << 20;
const DISK: u64 = 48 * MIB;
const RESERVE: u64 = 8 * MIB;
/// Just above the reserve.
const LITTLE: u64 = 10 * MIB;
const WRITERS: usize = 4;
/// Below the reserve.
const SHORT: u64 = 6 * MIB;
const SLOW_MS: &str = "200";

fn on_small_disks(reserve: u64) -> (Vec<Disk>, Nodes) {
    let disks: Vec<Disk> = (1..=3).map(|_| Disk::mount(DISK)).collect();
    // The verdict needs the whole history.
    let mut nodes = nodes().flag("--reserve-bytes", reserve).flag("--history-max-bytes", DISK);
    for (id, disk) in (1..).zip(&disks) {
        nodes = nodes.inside(id, disk.path());
    }
    (disks, nodes)
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn a_majority_with_writers_that_do_not_stop_releases_restarts_and_elects() {
    let (disks, nodes) = on_small_disks(RESERVE);
    let mut cluster = nodes.start(3);
    let full = [cluster.leader(), cluster.follower()];
    let roomy = 6 - full[0] - full[1];
    let names = || (0..300).map(|i| format!("r/{i}"));
    let mut held = names().zip(cluster.client(full[0]).acquire_all(names(), "a", 600_000));
    let mut release_some = |mut client: Client| {
        refused_for_want_of_space(&mut client);
        for (name, token) in held.by_ref().take(150) {
            within(TIMEOUT, "a release", || {
                (client.release(&name, token).status == 200).then_some(())
            });
            assert_eq!(client.holders(&name), [0; 0]);
        }
    };
    let floods = full.map(|id| disk(&disks, id).flood());
    within(TIMEOUT, "the node with space leads", || (cluster.leader() == roomy).then_some(()));
    release_some(cluster.client(roomy));

    (1..=3).for_each(|id| cluster.kill9(id));
    full.iter().for_each(|id| cluster.node_mut(*id).begin_restart());
    full.iter().for_each(|id| cluster.node_mut(*id).ready());
    let leader = cluster.leader_among(&full);
    release_some(cluster.client(leader));

    drop(floods);
    within(TIMEOUT, "acquires work again", || granted(&mut cluster.client(leader), "after"));
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn a_leader_that_stops_or_is_removed_passes_over_a_voter_with_a_full_disk() {
    let (disks, nodes) = on_small_disks(RESERVE);
    let mut cluster = nodes.flag("--raft-profile", "wan").start(3);
    for (full, roomy, is_removed) in [(2, 3, false), (3, 2, false), (3, 2, true)] {
        cluster.hand_over(Some(1));
        disk(&disks, full).fill(SHORT);
        disk(&disks, roomy).clear();
        within(TIMEOUT, "both notice", || {
            let is_full =
                [full, roomy].map(|id| cluster.client(id).metric("leasehold_storage_full"));
            (is_full == [1, 0]).then_some(())
        });
        let terms_led =
            |cluster: &Cluster| cluster.node(full).read_log().matches(" leading ").count();
        let before = terms_led(&cluster);
        if is_removed {
            cluster.client(1).post("/v1/cluster/remove", &json!({"id": 1})).ok();
            cluster.ended(1, TIMEOUT);
        } else {
            assert!(cluster.stop(1, TIMEOUT).success());
            cluster.restart(1);
        }
        assert_eq!((cluster.leader(), terms_led(&cluster)), (roomy, before));
    }
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn a_full_follower_outlasts_more_entries_than_its_reserve_holds_and_catches_up() {
    let (disks, nodes) = on_small_disks(MIB);
    let mut cluster = nodes.start(3);
    let (mut client, full) = (cluster.client(cluster.leader()), cluster.follower());
    let flood = disk(&disks, full).flood();
    let metric = |name| cluster.client(full).metric(name);
    within(TIMEOUT, "it notices", || (metric("leasehold_storage_full") == 1).then_some(()));
    let note = json!({"metadata": {"note": "x".repeat(900)}});
    for nth in 0..2_000 {
        let body = with(ask(&format!("r/{nth}"), "a", 600_000), note.clone());
        within(TIMEOUT, "a grant", || (client.acquire(&body).status < 500).then_some(()));
    }
    assert!(metric("leasehold_locks ") < 2_000);
    drop(flood);
    within(TIMEOUT, "it catches up", || (metric("leasehold_locks ") == 2_000).then_some(()));
    assert!(!cluster.node_mut(full).has_ended());
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn the_disk_of_the_leader_and_then_of_a_majority_is_full() {
    let (disks, nodes) = on_small_disks(RESERVE);
    trial(&nodes, |trial| {
        while trial.goes_on() {
            the_leader_is_short(trial, &disks);
            all_but_the_leader_are_short(trial, &disks);
            a_majority_is_short(trial, &disks);
            writes_fill_what_is_left(trial, &disks);
            a_majority_is_full(trial, &disks);
        }
    });
}

fn disk(disks: &[Disk], id: u64) -> &Disk {
    &disks[id as usize - 1]
}

/// Another node takes over and grants.
fn the_leader_is_short(trial: &mut Trial<'_>, disks: &[Disk]) {
    let leader = trial.cluster.leader();
    disk(disks, leader).fill(SHORT);
    within(TIMEOUT, "another node leads", || (trial.cluster.leader() != leader).then_some(()));
    trial.progress("while the former leader is short");
    disk(disks, leader).clear();
}

/// Acquires are refused and releases succeed.
fn all_but_the_leader_are_short(trial: &mut Trial<'_>, disks: &[Disk]) {
    let leader = trial.cluster.leader();
    let mut client = trial.cluster.client(leader);
    let token = within(TIMEOUT, "there is something to give back", || granted(&mut client, "kept"));
    let others = trial.cluster.others(leader);
    others.iter().for_each(|id| disk(disks, *id).fill(SHORT));
    refused_for_want_of_space(&mut client);
    client.let_go("kept", token);
    others.iter().for_each(|id| disk(disks, *id).clear());
    trial.progress("after the others have space again");
}

#[track_caller]
fn refused_for_want_of_space(client: &mut Client) {
    within(TIMEOUT, "acquires are refused for want of space", || {
        let answer = client.acquire(&ask("new", "short", 2_000));
        (answer.status == 503 && answer.json()["code"] == "storage_full").then_some(())
    });
}

fn granted(client: &mut Client, resource: &str) -> Option<u64> {
    let answer = client.acquire(&ask(resource, "short", 60_000));
    (answer.status == 200).then(|| answer.token())
}

fn a_majority_is_short(trial: &mut Trial<'_>, disks: &[Disk]) {
    let both = [trial.cluster.leader(), trial.cluster.follower()];
    both.iter().for_each(|id| disk(disks, *id).fill(SHORT));
    trial.stay(Duration::from_secs(2));
    both.iter().for_each(|id| disk(disks, *id).clear());
    trial.progress("after both have space again");
}

/// Client writes use up the followers' space. The leader must stop granting before they run out.
fn writes_fill_what_is_left(trial: &mut Trial<'_>, disks: &[Disk]) {
    let leader = trial.cluster.leader();
    let others = trial.cluster.others(leader);
    others.iter().for_each(|id| disk(disks, *id).fill(LITTLE));
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let mut client = trial.cluster.client(leader);
            scope.spawn(move || write_until_refused(&mut client, writer));
        }
    });
    trial.stay(Duration::from_secs(1));
    for id in others {
        assert!(!trial.cluster.node_mut(id).has_ended(), "node {id} ran out of space");
        disk(disks, id).clear();
    }
    trial.progress("after the others have space again");
}

fn write_until_refused(client: &mut Client, writer: usize) {
    let note = json!({"metadata": {"note": "x".repeat(500)}});
    let deadline = Instant::now() + TIMEOUT;
    for nth in (0..).take_while(|_| Instant::now() < deadline) {
        let body = ask(&format!("fill/{writer}/{nth}"), "writes", 2_000);
        let answer = client.acquire(&with(body, note.clone()));
        if answer.status == 503 && answer.json()["code"] == "storage_full" {
            return;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    panic!("no acquire was refused for want of space");
}

/// The disks fill under load, and no node exits.
fn a_majority_is_full(trial: &mut Trial<'_>, disks: &[Disk]) {
    let both = [trial.cluster.leader(), trial.cluster.follower()];
    let floods = both.map(|id| disk(disks, id).flood());
    trial.stay(Duration::from_secs(if is_long() { 15 } else { 3 }));
    drop(floods);
    for id in both {
        assert!(!trial.cluster.node_mut(id).has_ended(), "node {id} ran out of space");
    }
    trial.progress("after both have space again");
}

#[test]
fn renewals_do_not_wait_for_a_sync() {
    let dir = tempfile::tempdir().expect("a directory");
    let (library, delay) = (slow_sync(dir.path()), dir.path().join("delay"));
    let slowed = |nodes: Nodes, id| {
        nodes.with(id, "LD_PRELOAD", &library).with(id, "SLOW_SYNC_FILE", &delay)
    };
    let cluster = (1..=3).fold(nodes(), slowed).start(3);
    let (mut leader, mut follower) =
        (cluster.client(cluster.leader()), cluster.client(cluster.follower()));
    let token = leader.acquire(&ask("held", "a", 60_000)).token();
    std::fs::write(&delay, "3600000").expect("the file can be written");
    leader.begin_acquire(&ask("stuck", "b", 60_000));
    within(TIMEOUT, "it is proposed", || {
        (follower.get("/v1/gate").ok()["now"]["in_flight"] == 1).then_some(())
    });
    for _ in 0..20 {
        follower.renew("held", token).ok();
    }
    assert!(!leader.has_answer());
}

#[test]
fn the_disk_of_the_leader_is_slow() {
    let dir = tempfile::tempdir().expect("a directory");
    let library = slow_sync(dir.path());
    let delay = |id: u64| -> PathBuf { dir.path().join(format!("delay{id}")) };
    let set = |id, ms: &str| std::fs::write(delay(id), ms).expect("the file can be written");
    let mut nodes = nodes();
    for id in 1..=3 {
        set(id, "0");
        let own = nodes.with(id, "LD_PRELOAD", &library);
        nodes = own.with(id, "SLOW_SYNC_FILE", &delay(id));
    }
    trial(&nodes, |trial| {
        while trial.goes_on() {
            let leader = trial.cluster.leader();
            set(leader, SLOW_MS);
            trial.progress("while the disk of the leader is slow");
            trial.stay(Duration::from_secs(2));
            // The followers have the entries that the leader has not flushed.
            if trial.random.chance(30) {
                trial.cluster.kill9(leader);
                trial.progress("without the leader that was killed");
                set(leader, "0");
                trial.cluster.restart(leader);
            }
            set(leader, "0");
            trial.progress("when it is fast again");
        }
    });
}
