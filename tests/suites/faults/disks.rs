//! Directories that leave their path, syncs that fail, and file systems with habits of their own.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use leasehold_harness::{Disk, Files, Server, ask, eventually, json, leasehold_bin};

use crate::server;

const MIB: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);
const DISK_FAILED: Option<i32> = Some(74);

#[test]
fn a_directory_that_is_exchanged_for_an_older_copy_acknowledges_nothing_more() {
    let mut server = server();
    let mut client = server.client();
    let copy = Files::read(server.data_dir());
    client.acquire(&ask("ledger", "a", 600_000)).token();
    copy.put(server.data_dir());
    let answer = client.try_post("/v1/acquire-lock", &ask("other", "a", 600_000));
    assert!(!answer.is_ok_and(|answer| answer.status == 200));
    assert_eq!(server.finish_stop(TIMEOUT).code(), DISK_FAILED);
    assert!(server.read_log().contains("was moved, replaced or deleted"), "{}", server.read_log());

    let refused = server.try_restart().expect_err("the copy lacks a grant");
    assert!(refused.output.contains("was acknowledged"), "{refused:?}");
}

#[test]
fn a_directory_that_is_exchanged_for_a_complete_copy_restarts_with_its_locks() {
    let mut server = server();
    let mut client = server.client();
    let token = client.acquire(&ask("ledger", "a", 600_000)).token();
    Files::read(server.data_dir()).put(server.data_dir());
    let answer = client.try_post("/v1/acquire-lock", &ask("other", "a", 600_000));
    assert!(!answer.is_ok_and(|answer| answer.status == 200));
    assert_eq!(server.finish_stop(TIMEOUT).code(), DISK_FAILED);
    server.restart();
    assert_eq!(server.client().holders("ledger"), [token]);
}

#[test]
fn an_idle_node_whose_directory_is_moved_stops_and_does_not_begin_at_token_one() {
    let root = tempfile::tempdir().expect("a directory");
    let mut server = Server::builder(leasehold_bin()).inside(root.path()).start();
    let token = server.client().acquire(&ask("ledger", "a", 600_000)).token();
    // With its parent, as a volume goes.
    let dir = server.data_dir().to_owned();
    fs::rename(dir.parent().expect("a parent"), root.path().join("moved")).expect("it is moved");
    let moved = root.path().join("moved/data");
    assert_eq!(server.finish_stop(TIMEOUT).code(), DISK_FAILED);
    let refused = server.try_restart().expect_err("it is no new node");
    assert!(refused.output.contains("Move them back"), "{refused:?}");

    let mut files = Files::read(&moved);
    files.take("watermark", &Files::read(&dir));
    files.put(&dir);
    server.restart();
    assert_eq!(server.client().holders("ledger"), [token]);
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN, loop devices"]
fn a_restart_after_a_failed_sync_leaves_files_that_survive_a_reboot() {
    assert_recovers_from_a_failed_sync(|_| {});
}

/// A write that fails in the background leaves its error to the next process that syncs the file.
#[test]
#[ignore = "needs CAP_SYS_ADMIN, loop devices"]
fn an_error_that_nobody_has_seen_does_not_stop_that_restart() {
    assert_recovers_from_a_failed_sync(|dir| {
        let history = dir.join("history.redb");
        let content = fs::read(&history).expect("it is cached");
        let mut file = fs::File::options().write(true).open(&history).expect("it can be opened");
        file.write_all(&content).expect("the cache takes it");
        rustix::fs::syncfs(&file).expect_err("the pool is still full");
    });
}

/// `while_full` gets the data directory of the node that has stopped.
fn assert_recovers_from_a_failed_sync(while_full: impl FnOnce(&Path)) {
    let pool = Disk::mount(96 * MIB);
    let volume = pool.thin_volume(256 * MIB);
    let node = Server::builder(leasehold_bin()).flag("--reserve-bytes", 4 * MIB);
    let mut server = node.inside(volume.path()).start();
    let mut client = server.client();
    let held = client.acquire(&ask("held", "a", 600_000)).token();
    // The history needs new blocks for these, and writes them within seconds.
    let name = |n: usize| format!("past/{n}");
    let tokens = client.acquire_all((0..512).map(name), "a", 600_000);
    let release = |(n, token)| json!({"op": "release", "resource": name(n), "token": token});
    let releases: Vec<_> = tokens.iter().enumerate().map(release).collect();
    releases.chunks(256).for_each(|chunk| drop(client.batch(chunk)));
    pool.fill(0);
    assert_eq!(server.finish_stop(TIMEOUT).code(), DISK_FAILED);
    assert!(server.read_log().contains("history.redb"), "{}", server.read_log());

    while_full(server.data_dir());

    pool.clear();
    server.restart();
    server.begin_stop();
    assert!(server.finish_stop(TIMEOUT).success());
    volume.remount(&pool);
    server.restart();
    let mut client = server.client();
    assert_eq!(client.holders("held"), [held]);
    assert_eq!(client.list("grants", 500, "").len(), 513);
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN, Btrfs"]
fn the_reserve_holds_on_btrfs_also_after_a_plain_copy() {
    for is_copy in [false, true] {
        // Btrfs frees the space of an earlier flood only some time after its end.
        let disk = Disk::btrfs(300 * MIB);
        let node = Server::builder(leasehold_bin()).flag("--reserve-bytes", 8 * MIB);
        let mut server = node.inside(disk.path()).start();
        if is_copy {
            server.kill9();
            Files::read(server.data_dir()).put(server.data_dir());
            server.restart();
        }
        let mut client = server.client();
        eventually("it has space", || client.acquire(&ask("probe", "a", 500)).status != 503);
        let tokens = client.acquire_all((0..300).map(|n| format!("r/{n}")), "a", 600_000);
        let _flood = disk.flood();
        for (n, token) in tokens.into_iter().enumerate() {
            if n == 150 {
                server.crash_and_restart();
                client = server.client();
            }
            client.let_go(&format!("r/{n}"), token);
        }
    }
}

#[test]
#[ignore = "needs strace"]
fn the_name_of_a_new_directory_is_synced() {
    let calls = tempfile::NamedTempFile::new().expect("a file");
    let strace =
        ["strace", "-D", "-f", "-y", "-e", "trace=fsync", "-o", &calls.path().to_string_lossy()];
    let server = Server::builder(leasehold_bin()).through(strace.map(str::to_owned).into()).start();
    let parent = format!("<{}>)", server.data_dir().parent().expect("a parent").display());
    eventually("it is traced", || {
        fs::read_to_string(calls.path()).is_ok_and(|it| it.contains(&parent))
    });
}

#[test]
#[ignore = "needs CAP_SYS_ADMIN"]
fn an_empty_small_volume_is_not_full() {
    for size in [16, 64, 70] {
        let disk = Disk::mount(size * MIB);
        let server = Server::builder(leasehold_bin()).inside(disk.path()).start();
        let mut client = server.client();
        client.acquire(&ask("r", "a", 1_000)).token();
        assert_eq!(client.concern("storage_low"), None, "{size} MiB");
    }
}
