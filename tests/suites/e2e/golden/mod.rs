//! The binary opens the data directories of earlier releases in `tests/data` and continues on
//! them.

mod catalog;
mod editions;
mod since_0_4_0;
mod since_0_5_0;
mod since_0_6_0;
mod since_0_7_0;
mod since_0_8_0;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{
    Builder, Client, Server, Value, Watcher, ask, eventually, json, leasehold_bin, repository, with,
};

use crate::configured;

/// The expected API responses.
const EXPECTED: &str = "expected.json";
/// The data files of all formats, without the lock file.
const FILES: [&str; 8] = [
    "format",
    "log.wal",
    "log.redb",
    "watermark",
    "state.redb",
    "history.redb",
    "journal.redb",
    "journal-2.redb",
];
/// How the name of a node's copy of an issuer's keys begins.
const ISSUER_KEYS: &str = "jwt-keys-";
/// The time of the recording. Releases from 0.5.0 on have this file.
const RECORDED_AT: &str = "recorded-at";
/// Fields of recorded answers that have left the API. They only repeated other fields.
const REMOVED_FIELDS: [&str; 1] = ["holder_principals"];
const LONG: u64 = 3_600_000;
/// The floor of each restore and recovery. It is above all recorded tokens.
const TOKEN_FLOOR: u64 = 1_000_000_000_000_000;

type Files = BTreeMap<String, Vec<u8>>;

fn golden() -> PathBuf {
    repository().join("tests/data")
}

/// The directories of all releases that have a file of this name.
fn directories_with(file: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(golden()).expect("the directories are part of the repository");
    let all = all.map(|one| one.expect("readable").path());
    let kept: Vec<_> = all.filter(|dir| dir.join(file).exists()).collect();
    assert!(!kept.is_empty(), "no directory in {} has {file}", golden().display());
    kept
}

fn read_json(file: &Path) -> Value {
    let bytes = fs::read(file).expect("it is kept");
    serde_json::from_slice(&bytes).expect("JSON")
}

fn read(dir: &Path) -> Files {
    let file = |name: &str| (name.to_owned(), fs::read(dir.join(name)).expect("it is kept"));
    let keys = issuer_keys_in(dir);
    let names = FILES.into_iter().chain(keys.as_deref());
    names.filter(|name| dir.join(name).exists()).map(file).collect()
}

/// The name of the file with the issuer's keys. Releases from 0.4.0 on have one.
fn issuer_keys_in(dir: &Path) -> Option<String> {
    let all = fs::read_dir(dir).expect("it is kept");
    let mut names = all.map(|one| one.expect("readable").file_name());
    let name = names.find(|name| name.to_string_lossy().starts_with(ISSUER_KEYS))?;
    name.into_string().ok()
}

fn secret_of(principal: &str, dir: &Path) -> String {
    let secrets = read_json(&dir.join("secrets.json"));
    secrets[principal].as_str().expect("its secret is kept").to_owned()
}

fn client_as(principal: &str, server: &Server, dir: &Path) -> Client {
    let secret = secret_of(principal, dir);
    server.client().bearing(Some(secret.as_str()))
}

/// The secret that took the locks. Releases before 0.4.0 were recorded without one.
fn owner_of_locks(dir: &Path) -> Option<String> {
    issuer_keys_in(dir).map(|_| secret_of("deputy", dir))
}

/// A stopped server whose data directory holds these files.
fn stopped_on(files: &Files) -> Server {
    let mut server = node().start();
    server.kill9();
    let dir = server.data_dir().to_owned();
    fs::remove_dir_all(&dir).expect("it is there");
    fs::create_dir(&dir).expect("it can be made");
    for (name, bytes) in files {
        fs::write(dir.join(name), bytes).expect("it can be written");
    }
    server
}

/// A node that never removes the golden data: neither the history, nor a waiter's ticket.
fn node() -> Builder {
    const CENTURIES_MS: u64 = 10_000_000_000_000;
    configured()
        .flag("--reserve-bytes", 0)
        .flag("--history-ms", CENTURIES_MS)
        .flag("--remember-ms", CENTURIES_MS)
        .flag("--claim-window-ms", LONG)
}

/// A stopped server on which the backup in `dir` is restored.
fn restored_from(dir: &Path) -> Server {
    // A restore notes its floor beside the backup.
    let home = tempfile::tempdir().expect("a directory");
    let backup = home.path().join("backup");
    fs::copy(dir.join("backup"), &backup).expect("it is kept");
    let server = stopped_on(&Files::new());
    let mut restore = clean_command(leasehold_bin());
    restore.arg("restore").arg(&backup).arg("--data-dir").arg(server.data_dir());
    run(restore.args(["--token-floor", &TOKEN_FLOOR.to_string(), "--no-wait"]));
    server
}

/// A stopped server on the member's data in `dir`, which without its peers needs a recovery.
fn recovered_from(dir: &Path) -> Server {
    let mut server = stopped_on(&read(dir));
    let mut recover = clean_command(leasehold_bin());
    recover.args(["recover", "--unsafe-from-one", "--no-wait"]);
    recover.arg("--token-floor").arg(TOKEN_FLOOR.to_string());
    run(recover.arg("--data-dir").arg(server.data_dir()));
    server.set_flag("--node-id", 2);
    server
}

/// Asserts that the command succeeds, and returns its standard output.
#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    text(&output.stdout)
}

/// Asserts that the server gives the answers in `file`, which a release gave on the same data.
fn assert_answers(server: &Server, secret: Option<&str>, file: &Path) {
    let recorded = read_json(file);
    let mut client = server.client().bearing(secret);
    for (route, expected) in recorded.as_object().expect("answers by route") {
        let found = if route == "watch" {
            let mut watcher = Watcher::new(server.addr(), "", Some(0)).bearing(secret);
            Value::Array(watcher.follow(client.revision()))
        } else {
            client.get(route).ok()
        };
        assert_eq!(missing(expected, &found, route), None, "{}", file.display());
    }
}

fn waiting() -> Value {
    with(ask("line", "f", LONG), json!({"request_id": "the waiter", "wait_ms": 60_000}))
}

fn is_attached(client: &mut Client, resource: &str) -> bool {
    client.lock(resource)["queue"][0]["attached"] == json!(true)
}

/// Describes the first mismatch. Additional fields in `found` are allowed.
fn missing(expected: &Value, found: &Value, place: &str) -> Option<String> {
    match (expected, found) {
        (Value::Object(expected), Value::Object(found)) => {
            let fields = expected.iter();
            fields.into_iter().find_map(|(name, expected)| match found.get(name) {
                Some(found) => missing(expected, found, &format!("{place}.{name}")),
                None if REMOVED_FIELDS.contains(&name.as_str()) => None,
                None => Some(format!("{place}.{name} is not there")),
            })
        }
        (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
            let both = expected.iter().zip(found).enumerate();
            both.into_iter().find_map(|(at, (expected, found))| {
                missing(expected, found, &format!("{place}[{at}]"))
            })
        }
        _ if expected == found => None,
        _ => Some(format!("{place}: {expected} was expected, and there is {found}")),
    }
}

#[test]
fn golden_directories_are_read_and_gone_on_with() {
    for dir in directories_with(EXPECTED) {
        let mut server = stopped_on(&read(&dir));
        server.restart();
        let owner = owner_of_locks(&dir);
        let mut client = server.client().bearing(owner.as_deref());
        eventually("its connection is known to be gone", || !is_attached(&mut client, "line"));
        assert_answers(&server, owner.as_deref(), &dir.join(EXPECTED));

        // The holder retries its request and the waiter reattaches to its ticket.
        let held = client.lock("held")["holders"][0]["token"].as_u64().expect("a token");
        let again = with(ask("held", "a", LONG), json!({"request_id": "the holder"}));
        let again = with(again, json!({"metadata": {"host": "n1"}}));
        assert_eq!(client.acquire(&again).token(), held);
        client.renew("held", held).ok();
        let mut waiter = server.client().bearing(owner.as_deref());
        waiter.begin_acquire(&waiting());
        eventually("it is back", || is_attached(&mut client, "line"));
        let in_front = client.lock("line")["holders"][0]["token"].as_u64().expect("a token");
        client.let_go("line", in_front);
        let newest = waiter.finish().token();
        assert!(newest > in_front && newest > held, "{newest}");
        assert_eq!(client.acquire(&ask("new", "a", LONG)).token(), newest + 1);
    }
}

#[test]
fn a_golden_backup_is_restored() {
    for dir in directories_with("backup") {
        let mut server = restored_from(&dir);
        server.restart();
        let mut client = server.client().bearing(owner_of_locks(&dir).as_deref());
        assert_eq!(client.list("grants", 100, "").len(), 25);
        assert_eq!(client.get("/v1/domains?domain=payments").ok()["queue_max"], 9);
        let token = client.acquire(&ask("held", "b", LONG)).token();
        let tokens_jump = dir.join(RECORDED_AT).exists();
        if tokens_jump {
            assert!(token > TOKEN_FLOOR, "{token}");
        } else {
            assert_eq!(token, TOKEN_FLOOR + 1);
        }
    }
}

#[test]
fn a_golden_directory_of_a_newer_format_is_refused_and_stays_as_it_is() {
    let mut files = read(&golden().join("2-single-f674709"));
    files.insert("format".to_owned(), b"leasehold data format 3\n".to_vec());
    let mut server = stopped_on(&files);
    let refused = server.try_restart().expect_err("nobody knows that format");
    assert_eq!(refused.status.code(), Some(70), "{}", refused.output);
    let says = "has format 3; this binary reads format 2. Nothing was changed";
    assert!(refused.output.contains(says), "{}", refused.output);
    assert!(read(server.data_dir()) == files, "a refusal changed a file");
}
