//! Rolling upgrades with real processes: the command level, and the refusal of outdated nodes.

mod old_releases;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Cluster, Nodes, Refused, ask, next_bin, within};

/// The variable that tells the binary which release to play, and its values.
const RELEASE: &str = "RELEASE";
const THIS: &str = "this";
const NEXT: &str = "next";
const TIMEOUT: Duration = Duration::from_secs(120);
/// The exit code of an outdated node.
const OUTDATED: Option<i32> = Some(78);

type Files = BTreeMap<String, Vec<u8>>;

/// The newest version of commands that this release knows.
fn this_level() -> u64 {
    let output = clean_command(next_bin()).arg("--version").output().expect("it runs");
    let printed = text(&output.stdout);
    let (_, rest) = printed.split_once("commands up to version ").expect("it names them");
    let (number, _) = rest.split_once(',').expect("more follows");
    number.parse().expect("a number")
}

fn nodes(release: &str) -> Nodes {
    let nodes = Nodes::of(next_bin()).flag("--reserve-bytes", 0);
    (1..=3).fold(nodes, |nodes, id| nodes.with(id, RELEASE, Path::new(release)))
}

/// Kills a node and restarts it as `release`.
fn restart_as(cluster: &mut Cluster, id: u64, release: &str) {
    cluster.kill9(id);
    cluster.node_mut(id).set_env(RELEASE, release);
    cluster.restart(id);
}

/// Makes a node other than `id` lead, and returns that node.
fn depose(cluster: &mut Cluster, id: u64) -> u64 {
    loop {
        match cluster.leader() {
            leader if leader != id => return leader,
            _ => {
                cluster.kill9(id);
                cluster.leader();
                cluster.restart(id);
            }
        }
    }
}

#[track_caller]
fn await_log(cluster: &Cluster, id: u64, what: &str) {
    within(TIMEOUT, what, || cluster.node(id).read_log().contains(what).then_some(()));
}

/// Waits for the gauge, which lags by up to a second.
fn at_level(cluster: &Cluster, id: u64, level: u64) {
    let found = || cluster.client(id).metric("leasehold_command_level ");
    within(TIMEOUT, &format!("node {id} is at level {level}"), || (found() == level).then_some(()));
}

/// Takes a lock through one node and sees it on all.
fn take(cluster: &Cluster, through: u64, resource: &str) -> u64 {
    let token = cluster.client(through).acquire(&ask(resource, "a", 600_000)).token();
    for id in cluster.up() {
        assert_eq!(cluster.client(id).holders(resource), [token], "node {id}");
    }
    token
}

fn files(dir: &Path) -> Files {
    let files = fs::read_dir(dir).expect("the directory is there");
    let named = files.map(|file| {
        let path = file.expect("readable").path();
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        (name, fs::read(path).expect("readable"))
    });
    named.collect()
}

fn put(dir: &Path, files: &Files) {
    fs::remove_dir_all(dir).expect("the directory is there");
    fs::create_dir(dir).expect("it can be made");
    for (name, bytes) in files {
        fs::write(dir.join(name), bytes).expect("it can be written");
    }
}

/// Asserts that a start failed because the binary is outdated.
#[track_caller]
fn assert_too_old(started: Result<(), Refused>) {
    let refused = started.expect_err("it is too old");
    assert_eq!(refused.status.code(), OUTDATED, "{}", refused.output);
    assert!(refused.output.to_lowercase().contains("start a newer release"), "{}", refused.output);
}

#[test]
fn a_cluster_is_upgraded_node_by_node_and_nothing_older_comes_back() {
    let mut cluster = nodes(THIS).start(3);
    let first = take(&cluster, 1, "before");
    let last = cluster.leader();
    for id in [1, 2, 3].into_iter().filter(|id| *id != last) {
        restart_as(&mut cluster, id, NEXT);
    }

    // The new leader proposes new commands while one member is still old.
    let leader = depose(&mut cluster, last);
    await_log(&cluster, leader, "a newer command was held back");
    await_log(&cluster, leader, &format!("to_upgrade=[{last}]"));
    let between = take(&cluster, last, "between");
    assert!(between > first, "{between} > {first}");
    for id in 1..=3 {
        at_level(&cluster, id, this_level());
    }
    // An absent member may return with the old binary, so the level stays.
    cluster.kill9(last);
    await_log(&cluster, cluster.leader(), &format!("not_answering=[{last}]"));
    assert!(!cluster.node(leader).read_log().contains("a newer command was applied"));
    let old_files = files(cluster.node(last).data_dir());

    cluster.node_mut(last).set_env(RELEASE, NEXT);
    cluster.restart(last);
    await_log(&cluster, cluster.leader(), "a newer command was applied");
    for id in 1..=3 {
        at_level(&cluster, id, this_level() + 1);
    }
    let after = take(&cluster, last, "after");
    assert!(after > between, "{after} > {between}");

    // The old binary leaves newer files untouched.
    cluster.kill9(last);
    let dir = cluster.node(last).data_dir().to_owned();
    let new_files = files(&dir);
    cluster.node_mut(last).set_env(RELEASE, THIS);
    assert_too_old(cluster.node_mut(last).try_restart());
    assert!(files(&dir) == new_files, "a refusal changed a file");
    // With files from before the upgrade, the node learns the level from its peers.
    put(&dir, &old_files);
    assert_too_old(cluster.node_mut(last).try_restart());
    assert_too_old(cluster.stranger(4).try_start().map(drop));

    put(&dir, &new_files);
    cluster.node_mut(last).set_env(RELEASE, NEXT);
    cluster.restart(last);
    for (resource, token) in [("before", first), ("between", between), ("after", after)] {
        assert_eq!(cluster.client(last).holders(resource), [token]);
    }
}

#[test]
fn a_node_alone_goes_to_the_next_release_and_not_back() {
    let mut cluster = nodes(THIS).start(1);
    let token = take(&cluster, 1, "r");
    at_level(&cluster, 1, this_level());
    restart_as(&mut cluster, 1, NEXT);
    await_log(&cluster, 1, "a newer command was applied");
    assert_eq!(cluster.client(1).holders("r"), [token]);
    cluster.kill9(1);
    cluster.node_mut(1).set_env(RELEASE, THIS);
    assert_too_old(cluster.node_mut(1).try_restart());
}
