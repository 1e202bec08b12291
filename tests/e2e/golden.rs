//! The binary opens the data directories of earlier releases in `tests/golden` and continues on
//! them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_harness::process::clean_command;
use leasehold_harness::{
    Builder, Client, Server, Value, Watcher, ask, ask_on, eventually, json, with,
};

use crate::{LEASEHOLD, configured};

/// If set, the test first rewrites the directory of the current format.
const REWRITE: &str = "LEASEHOLD_REWRITE_GOLDEN";
/// The directory of the current format.
const WRITTEN: &str = "2-single-71dbd0b";
/// The expected API responses.
const EXPECTED: &str = "expected.json";
/// The data files, without the lock file.
const FILES: [&str; 4] = ["format", "log.wal", "state.redb", "history.redb"];
/// Fields that change with time.
const FLEETING: [&str; 5] =
    ["earliest_end_in_ms", "expires_in_ms", "latest_end_in_ms", "valid_for_ms", "waiting_ms"];
const LONG: u64 = 3_600_000;

type Files = BTreeMap<String, Vec<u8>>;

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

/// The single-node directories of all releases.
fn list_directories() -> Vec<PathBuf> {
    let all = fs::read_dir(golden()).expect("the directories are part of the repository");
    let all = all.map(|one| one.expect("readable").path());
    let of_one = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().contains("-single"))
    };
    let kept: Vec<_> = all.filter(of_one).collect();
    assert!(!kept.is_empty(), "nothing is kept in {}", golden().display());
    kept
}

fn read(dir: &Path) -> Files {
    let file = |name: &str| (name.to_owned(), fs::read(dir.join(name)).expect("it is kept"));
    FILES
        .into_iter()
        .chain(["log.redb", "watermark"])
        .filter(|name| dir.join(name).exists())
        .map(file)
        .collect()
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

/// A node whose retention never removes the golden data.
fn node() -> Builder {
    const CENTURIES_MS: u64 = 10_000_000_000_000;
    configured()
        .flag("--reserve-bytes", 0)
        .flag("--history-ms", CENTURIES_MS)
        .flag("--remember-ms", CENTURIES_MS)
}

fn get(client: &mut Client, path: &str) -> Value {
    let mut body = client.get(path).ok();
    strip_fleeting(&mut body);
    body
}

fn strip_fleeting(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !FLEETING.contains(&name.as_str()));
            fields.values_mut().for_each(strip_fleeting);
        }
        Value::Array(items) => items.iter_mut().for_each(strip_fleeting),
        _ => {}
    }
}

/// The responses of all read routes, by path.
fn read_all(server: &Server) -> Value {
    const PATHS: [&str; 10] = [
        "/v1/lock?resource=held",
        "/v1/lock?resource=line",
        "/v1/lock?resource=read",
        "/v1/lock?resource=forced",
        "/v1/locks",
        "/v1/leases",
        "/v1/clients",
        "/v1/grants?limit=100",
        "/v1/audit",
        "/v1/domains?domain=payments",
    ];
    let mut client = server.client();
    let mut read: serde_json::Map<String, Value> =
        PATHS.iter().map(|path| ((*path).to_owned(), get(&mut client, path))).collect();
    let mut changes = Watcher::new(server.addr(), "", Some(0)).follow(client.revision()).into();
    strip_fleeting(&mut changes);
    read.insert("watch".to_owned(), changes);
    Value::Object(read)
}

/// Creates every kind of stored state.
fn populate(server: &Server) {
    let mut client = server.client();
    for round in 0..20 {
        let resource = format!("past/{}", round % 4);
        let token = client.acquire(&ask(&resource, "a", LONG)).token();
        client.let_go(&resource, token);
    }
    let named = json!({"request_id": "the holder", "metadata": {"host": "n1"}});
    client.acquire(&with(ask("held", "a", LONG), named)).token();
    let lease = client.open_lease("b", LONG);
    client.acquire(&ask_on("line", "b", &lease)).token();
    for reader in ["c", "d"] {
        client.acquire(&with(ask("read", reader, LONG), json!({"mode": "shared"}))).token();
    }
    let forced = client.acquire(&ask("forced", "e", LONG)).token();
    let order = json!({"resource": "forced", "token": forced, "reason": "stuck", "when": "now"});
    client.post("/v1/lock/force-release", &order).ok();
    let headers = [("If-None-Match", "*"), ("Content-Type", "application/json")];
    client.call("PUT", "/v1/domains?domain=payments", &headers, br#"{"queue_max":9}"#).ok();
}

fn waiting() -> Value {
    with(ask("line", "f", LONG), json!({"request_id": "the waiter", "wait_ms": 60_000}))
}

fn rewrite() {
    let mut server = node().start();
    populate(&server);
    let _waiter = server.enqueue(&waiting(), 1);
    // Restart, so that the expectation matches a fresh start.
    server.crash_and_restart();
    eventually("its connection is known to be gone", || !is_attached(&server));
    let expected = read_all(&server);
    server.begin_stop();
    server.finish_stop(std::time::Duration::from_secs(60));
    let dir = golden().join(WRITTEN);
    fs::create_dir_all(&dir).expect("the repository is writable");
    for name in FILES.into_iter().chain(["watermark"]) {
        fs::copy(server.data_dir().join(name), dir.join(name)).expect("it is there");
    }
    let text = serde_json::to_string_pretty(&expected).expect("JSON");
    fs::write(dir.join(EXPECTED), format!("{text}\n")).expect("the repository is writable");
}

fn is_attached(server: &Server) -> bool {
    server.client().lock("line")["queue"][0]["attached"] == json!(true)
}

/// Describes the first mismatch. Additional fields in `found` are allowed.
fn missing(expected: &Value, found: &Value, place: &str) -> Option<String> {
    match (expected, found) {
        (Value::Object(expected), Value::Object(found)) => {
            let fields = expected.iter();
            fields.into_iter().find_map(|(name, expected)| match found.get(name) {
                Some(found) => missing(expected, found, &format!("{place}.{name}")),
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
    if std::env::var_os(REWRITE).is_some() {
        rewrite();
    }
    for dir in list_directories() {
        let expected = fs::read_to_string(dir.join(EXPECTED)).expect("it is kept");
        let expected: Value = serde_json::from_str(&expected).expect("JSON");
        let mut server = stopped_on(&read(&dir));
        server.restart();
        eventually("its connection is known to be gone", || !is_attached(&server));
        let found = read_all(&server);
        assert_eq!(missing(&expected, &found, ""), None, "{}", dir.display());

        // The holder retries its request and the waiter reattaches to its ticket.
        let mut client = server.client();
        let held = client.lock("held")["holders"][0]["token"].as_u64().expect("a token");
        let again = with(ask("held", "a", LONG), json!({"request_id": "the holder"}));
        let again = with(again, json!({"metadata": {"host": "n1"}}));
        assert_eq!(client.acquire(&again).token(), held);
        client.renew("held", held).ok();
        let mut waiter = server.client();
        waiter.begin_acquire(&waiting());
        eventually("it is back", || is_attached(&server));
        let in_front = client.lock("line")["holders"][0]["token"].as_u64().expect("a token");
        client.let_go("line", in_front);
        let newest = waiter.finish().token();
        assert!(newest > in_front && newest > held, "{newest}");
        assert_eq!(client.acquire(&ask("new", "a", LONG)).token(), newest + 1);
    }
}

#[test]
fn a_golden_backup_is_restored() {
    // A restore notes its floor beside the backup.
    let home = tempfile::tempdir().expect("a directory");
    let backup = home.path().join("backup");
    fs::copy(golden().join("2-single-71dbd0b/backup"), &backup).expect("it is kept");
    let mut server = stopped_on(&Files::new());
    let mut restore = clean_command(LEASEHOLD);
    restore.arg("restore").arg(&backup).arg("--data-dir").arg(server.data_dir());
    let output = restore.args(["--token-floor", "100", "--no-wait"]).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    server.restart();
    let mut client = server.client();
    assert_eq!(client.list("grants", 100, "").len(), 25);
    assert_eq!(client.get("/v1/domains?domain=payments").ok()["queue_max"], 9);
    assert_eq!(client.acquire(&ask("held", "b", LONG)).token(), 101);
}

#[test]
fn a_golden_directory_of_a_newer_format_is_refused_and_stays_as_it_is() {
    let mut files = read(&golden().join(WRITTEN));
    files.insert("format".to_owned(), b"leasehold data format 3\n".to_vec());
    let mut server = stopped_on(&files);
    let refused = server.try_restart().expect_err("nobody knows that format");
    assert_eq!(refused.status.code(), Some(70), "{}", refused.output);
    let says = "has format 3; this binary reads format 2. Nothing was changed";
    assert!(refused.output.contains(says), "{}", refused.output);
    assert!(read(server.data_dir()) == files, "a refusal changed a file");
}
