//! Exit codes and messages of a server that cannot start.

use std::ffi::{OsStr, OsString};
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Output;

use leasehold_harness::process::clean_command;
use leasehold_harness::{Client, ask, leasehold_bin, listening_address};

const BROKEN: &[u8] = b"not \xff utf-8";

fn run(args: &[&OsStr], environment: &[(&[u8], &[u8])]) -> Output {
    let mut command = clean_command(leasehold_bin());
    let environment = environment.iter();
    command.envs(environment.map(|(name, value)| (OsStr::from_bytes(name), os(value))));
    command.args(args).output().expect("the binary is there")
}

fn os(bytes: &[u8]) -> OsString {
    OsStr::from_bytes(bytes).to_owned()
}

fn plain(args: &[&str]) -> Output {
    run(&args.iter().map(OsStr::new).collect::<Vec<_>>(), &[])
}

/// Asserts the exit code and the absence of a panic. Returns standard error.
#[track_caller]
fn complaint(output: &Output, code: i32) -> String {
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert!(!said.contains("panicked"), "{said}");
    said
}

#[test]
fn wrong_use_is_64_and_help_and_version_are_success() {
    for args in [
        &["serve", "--no-such-flag"][..],
        &["serve", "--queue-max"],
        &["serve", "unexpected"],
        &["no-such-command"],
        &[],
    ] {
        let said = complaint(&plain(args), 64);
        assert!(said.contains("--help"), "it says where to read on: {args:?}: {said}");
    }
    for args in [&["--version"][..], &["serve", "--version"]] {
        let output = plain(args);
        complaint(&output, 0);
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(said.contains(env!("CARGO_PKG_VERSION")), "{args:?}: {said}");
    }
    let help = plain(&["serve", "--help"]);
    complaint(&help, 0);
    assert!(String::from_utf8_lossy(&help.stdout).contains("--propose-queue-max"));
}

#[test]
fn wrong_values_are_64_and_all_of_them_are_reported_at_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = dir.path().join("leasehold.toml");
    std::fs::write(&config, "no_such_key = 1\ngrants_max = 0\n").expect("a file");
    let args = ["serve", "--queue-max", "many", "--listen", "here", "--config"].map(OsStr::new);
    let args: Vec<&OsStr> = args.into_iter().chain([config.as_os_str()]).collect();
    let environment: [(&[u8], &[u8]); 2] =
        [(b"LEASEHOLD_TTL_MIN_MS", b"-5"), (b"LEASEHOLD_NO_SUCH", b"1")];
    let said = complaint(&run(&args, &environment), 64);
    for mistake in [
        "--queue-max: ",
        "--listen: ",
        "ttl_min_ms (LEASEHOLD_TTL_MIN_MS)",
        "LEASEHOLD_NO_SUCH",
        "no_such_key",
        "grants_max (",
    ] {
        assert!(said.contains(mistake), "{mistake} is missing in:\n{said}");
    }
    assert_eq!(said.lines().count(), 6, "one line each:\n{said}");
    assert!(said.contains(&*config.to_string_lossy()), "it names the file:\n{said}");
}

#[test]
fn a_start_and_a_check_both_refuse_a_second_node_with_an_empty_list_of_peers() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let data = data.to_str().expect("a plain path");
    let start = ["serve", "--listen", "127.0.0.1:0", "--data-dir", data, "--peers", ""];
    let with = |more: &[&str]| plain(&[&start[..], more].concat());
    let checked = complaint(&with(&["--node-id", "2", "--check-config"]), 64);
    assert!(checked.contains("--peers: the value is empty"), "{checked}");
    assert_eq!(complaint(&with(&["--node-id", "2"]), 64), checked);
    let single = complaint(&with(&["--check-config"]), 0);
    assert!(single.contains("node 1 runs alone"), "{single}");
}

#[test]
fn an_environment_that_is_not_utf8_panics_nowhere() {
    let check = ["serve", "--check-config"].map(OsStr::new);
    // Unrelated variables may hold any bytes.
    complaint(&run(&check, &[(b"OTHER", BROKEN), (BROKEN, b"x")]), 0);
    // In a `LEASEHOLD_` variable they are a usage error.
    let said = complaint(&run(&check, &[(b"LEASEHOLD_LISTEN", BROKEN)]), 64);
    assert!(said.contains("LEASEHOLD_LISTEN"), "{said}");
    let broken = os(BROKEN);
    let args = [OsStr::new("serve"), OsStr::new("--listen"), &broken];
    complaint(&run(&args, &[]), 64);
    // Only a real start reads the log filter.
    let args = ["serve", "--listen", "127.0.0.1:0", "--data-dir", "/dev/null/x"].map(OsStr::new);
    complaint(&run(&args, &[(b"LEASEHOLD_LOG", BROKEN)]), 70);
}

#[test]
fn a_start_that_cannot_be_is_70_and_names_what_is_in_the_way() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let data = data.to_str().expect("a plain path");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("a bound socket").to_string();
    let said = complaint(&plain(&["serve", "--listen", &address, "--data-dir", data]), 70);
    assert!(said.contains(&address), "{said}");

    let file = dir.path().join("file");
    std::fs::write(&file, "").expect("a file");
    let file = file.to_str().expect("a plain path");
    let said = complaint(&plain(&["serve", "--listen", "127.0.0.1:0", "--data-dir", file]), 70);
    assert!(said.contains(file), "{said}");
}

#[test]
fn an_unwritable_log_does_not_stop_the_process() {
    use std::io::{BufRead as _, BufReader};
    let dir = tempfile::tempdir().expect("a directory");
    let full = std::fs::File::options().write(true).open("/dev/full").expect("Linux has it");
    let mut server = clean_command(leasehold_bin())
        .args(["serve", "--listen", "127.0.0.1:0", "--data-dir"])
        .arg(dir.path().join("data"))
        // Log refusals, so that each one causes a failed write.
        .env("LEASEHOLD_LOG", "info,leasehold_http::refused=info")
        .stdout(std::process::Stdio::piped())
        .stderr(full)
        .spawn()
        .expect("the binary is there");
    let output = server.stdout.take().expect("it is piped");
    let lines = BufReader::new(output).lines().map(|line| line.expect("text"));
    let said: Vec<String> = lines.take_while(|line| !line.ends_with("is ready")).collect();
    let address = listening_address(&(said.join("\n") + "\n")).expect("an address");
    let mut client = Client::new(address);
    client.acquire(&ask("r", "a", 60_000)).token();
    client.acquire(&ask("r", "b", 60_000)).problem(409, "held");
    let pid = rustix::process::Pid::from_child(&server);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it is ours");
    assert!(server.wait().expect("it is ours").success());
}
