//! A node refuses damaged data and leaves it untouched for repair.

use std::fs;

use leasehold_harness::process::{clean_command, client_of};
use leasehold_harness::{
    Files, Server, WatchItem, Watcher, ask, eventually, json, leasehold_bin, with,
};

use crate::server;

/// A stopped server with some data.
fn stopped() -> Server {
    let mut server = server();
    let mut client = server.client();
    for i in 0..200 {
        client.acquire(&ask(&format!("r{i}"), "a", 60_000)).token();
    }
    server.kill9();
    server
}

type Harm = fn(&mut Vec<u8>);

#[expect(clippy::ptr_arg, reason = "other harms change the length")]
fn flip_an_entry(log: &mut Vec<u8>) {
    let at = log.windows(4).position(|bytes| bytes == b"r100").expect("it is in the log");
    log[at] ^= 1;
}

fn harms() -> [(&'static str, Harm); 4] {
    [
        ("cut to half", |bytes| bytes.truncate(bytes.len() / 2)),
        ("cut to a few bytes", |bytes| bytes.truncate(100)),
        // The log has a second header.
        ("flipped headers", |bytes| (0..16).chain(8192..8208).for_each(|at| bytes[at] ^= 0xff)),
        ("written over", |bytes| bytes.fill(0xa5)),
    ]
}

#[test]
fn a_harmed_data_file_is_refused_by_name_and_left_untouched() {
    let mut server = stopped();
    let whole = Files::read(server.data_dir());
    for name in ["log.wal", "state.redb", "history.redb"] {
        let middle = (name == "log.wal").then_some(("a flipped entry", flip_an_entry as Harm));
        for (harm, inflict) in harms().into_iter().chain(middle) {
            let mut harmed = whole.clone();
            inflict(harmed.file(name));
            harmed.put(server.data_dir());

            let case = format!("{name} {harm}");
            let refused = server.try_restart().expect_err(&case);
            assert_eq!(refused.status.code(), Some(70), "{case}: {refused:?}");
            assert!(!refused.output.contains("panicked"), "{case}: {refused:?}");
            assert!(refused.output.contains(name), "{case}: {refused:?}");
            assert!(Files::read(server.data_dir()) == harmed, "{case}: something was changed");
        }
    }
    whole.put(server.data_dir());

    // Control: the undamaged files work.
    server.restart();
    assert_eq!(server.client().lock("r199")["state"], "held");
}

#[test]
fn a_data_directory_that_cannot_be_one_is_refused() {
    let mut server = stopped();
    let dir = server.data_dir().to_owned();
    fs::remove_dir_all(&dir).expect("the data can be removed");
    fs::write(&dir, "not a directory").expect("a file can be written");
    let refused = server.try_restart().expect_err("a file is no directory");
    assert!(refused.output.contains(&*dir.to_string_lossy()), "{refused:?}");
    assert_eq!(fs::read(&dir).expect("it is still there"), b"not a directory");
}

/// A power cut that came before the watermark was synced, and a bad last frame: that of the grant
/// of `lost`. Returns the token and the revision of that grant.
fn cut_and_damage(server: &mut Server, ttl_ms: u64) -> (u64, u64) {
    let synced = Files::read(server.data_dir());
    let granted = server.client().acquire(&ask("lost", "a", ttl_ms));
    server.kill9();
    let mut files = Files::read(server.data_dir());
    files.take("watermark", &synced);
    files.flip_in_log("lost");
    files.put(server.data_dir());
    server.restart();
    (granted.token(), granted.revision())
}

#[test]
fn a_sole_voter_that_cannot_tell_jumps_its_tokens_and_holds_until_that_is_lifted() {
    let mut server = server();
    let kept = server.client().acquire(&ask("kept", "a", 600_000)).token();
    let waiting = with(ask("kept", "b", 600_000), json!({"request_id": "w"}));
    let _waiter = server.enqueue(&waiting, 1);
    let (lost, revision) = cut_and_damage(&mut server, 600_000);
    assert!(server.read_log().contains("raised token floor"), "{}", server.read_log());

    // The hold outlasts a restart, and even a release grants nothing.
    for _ in 0..2 {
        let mut client = server.client();
        let refusal = client.acquire(&ask("lost", "b", 1_000)).problem(503, "not_ready");
        assert!(refusal["retry_after_ms"].as_u64() > Some(300_000), "{refusal}");
        assert!(client.concern("on_hold").is_some());
        client.renew("kept", kept).ok();
        server.crash_and_restart();
    }
    let mut client = server.client();
    client.let_go("kept", kept);
    client.acquire(&waiting).problem(503, "not_ready");

    for said in ["the grant pause has ended\n", "grants are not paused\n"] {
        let mut lift = client_of(leasehold_bin(), &server);
        let output = lift.args(["cluster", "lift-hold", "--reason", "all stopped"]).output();
        assert_eq!(String::from_utf8_lossy(&output.expect("it runs").stdout), said);
    }
    assert_eq!(client.concern("on_hold"), None);
    let token = client.acquire(&ask("lost", "b", 600_000)).token();
    assert!(token > lost, "{token}");
    client.let_go("lost", token);
    assert_eq!(client.list("grants", 10, "&resource=lost")[0]["token"], token);
    let seen = Watcher::new(server.addr(), "", Some(revision)).wait();
    assert!(matches!(seen, WatchItem::Gap(..)), "{seen:?}");

    // A backup is of the version before holds, and still has their audit records.
    let (backup, dir) = (server.data_dir().with_file_name("backup"), server.data_dir().to_owned());
    let taken =
        client_of(leasehold_bin(), &server).arg("backup").arg(&backup).output().expect("it runs");
    assert!(taken.status.success(), "{taken:?}");
    let audit = client.list("audit", 10, "");
    let actions: Vec<_> = audit.iter().map(|record| &record["action"]).collect();
    assert_eq!(actions, ["lift_hold", "lift_hold", "hold"]);
    server.kill9();
    fs::remove_dir_all(&dir).expect("the data can be removed");
    let mut restore = clean_command(leasehold_bin());
    restore.arg("restore").arg(&backup).arg("--data-dir").arg(&dir);
    let restored = restore.args(["--token-floor", "auto", "--no-wait"]).output().expect("it runs");
    assert!(restored.status.success(), "{restored:?}");
    server.restart();
    assert_eq!(server.client().list("audit", 10, ""), audit);
}

#[test]
fn a_hold_ends_by_itself_and_a_kill_costs_none() {
    let mut server = Server::builder(leasehold_bin()).flag("--token-jump", "off").start();
    server.client().acquire(&ask("recent", "a", 1_000)).token();
    let (lost, _) = cut_and_damage(&mut server, 1_000);
    let (mut client, mut token) = (server.client(), 0);
    eventually("it grants again", || {
        let answer = client.acquire(&ask("lost", "b", 600_000));
        token = answer.json()["token"].as_u64().unwrap_or(0);
        answer.status == 200
    });
    assert!(token > lost + 1, "{token}");
    server.crash_and_restart();
    assert_eq!(server.client().acquire(&ask("next", "a", 1_000)).token(), token + 1);
}
