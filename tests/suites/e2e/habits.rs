//! What people type from habit, and a node whose terminal closes.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use leasehold_harness::process::{clean_command, client_of, state, text};
use leasehold_harness::{eventually, leasehold_bin, within};
use tempfile::TempDir;

use crate::cli::{expect_exit, expect_ok};

#[test]
fn habits_are_read_and_an_error_names_the_flag() {
    let server = crate::server();
    let address = server.addr().to_string();
    expect_ok(&server, &["acquire", "--resource", "a", "--ttl", "1h", "--server", &address]);
    let page = format!("{}/ui/lock?resource=a", server.url());
    assert!(expect_ok(&server, &["locks", "--json", "--server", &page]).starts_with('{'));

    let mut grants = client_of(leasehold_bin(), &server);
    grants.env("TZ", "Asia/Tokyo").args([
        "grants",
        "a",
        "--from",
        "yesterday 09:00",
        "--to",
        "now",
    ]);
    let grants = grants.output().expect("the binary is there");
    assert!(text(&grants.stdout).contains("live"), "{grants:?}");
    assert!(text(&grants.stderr).contains("T00:00:00.000Z"), "{grants:?}");
    let mut night = client_of(leasehold_bin(), &server);
    night.env("TZ", "UTC").args(["grants", "--from", "2026-05-04 23:00", "--to", "01:00"]);
    let night = night.output().expect("the binary is there");
    assert!(text(&night.stderr).contains("--to 01:00 is 2026-05-05T01:00"), "{night:?}");
    assert!(expect_exit(&server, &["grants", "--at", "04/05"], 64).contains("--at 04/05"));

    let refused = expect_exit(&server, &["acquire", "b", "--ttl", "1ms"], 64);
    assert!(refused.contains("--ttl must be from 500ms to 1d, and is 1ms"), "{refused}");
    let endless = expect_exit(&server, &["serve", "--config", "/dev/zero"], 64);
    assert!(endless.contains("the limit is 1 MiB"), "{endless}");
}

/// The command finds these flags by phrases in the service's errors, and takes their numbers for
/// milliseconds. This test fails if one of those errors is reworded.
#[test]
fn an_error_names_a_flag_that_is_not_named_like_its_field() {
    let server = crate::server();
    let run = |line: &str, code| expect_exit(&server, &Vec::from_iter(line.split(' ')), code);
    let long_id = format!("acquire a --client-id {}", "x".repeat(257));
    let backwards = "--from 2026-01-02T00:00:00Z --to 2026-01-01T00:00:00Z";
    let [audit, journal] = ["audit", "journal"].map(|verb| format!("{verb} {backwards}"));
    let bind = "policy bind b --pattern a --policy ttl-limits";
    let conditional = format!("{bind} --if-revision 999999");
    for (line, code, words) in [
        ("retention set --age 1ms", 64, "--age must be from 1s to 9007199254740991ms, and is 1ms"),
        ("retention set --age 1h", 64, "--age would fall to 1h,"),
        ("retention set --max 5", 64, "--max would fall from 1000000 to 5,"),
        (audit.as_str(), 64, "--to must not be before --from"),
        (journal.as_str(), 64, "--to must not be before --from"),
        (long_id.as_str(), 64, "--client-id must have 1 to 256 bytes"),
        (conditional.as_str(), 1, "--if-revision names a revision"),
    ] {
        let said = run(line, code);
        assert!(said.contains(words), "{line}: {said}");
    }
    expect_ok(&server, &Vec::from_iter(bind.split(' ')));
    let said = run(&conditional, 1);
    assert!(said.contains("--if-revision does not match"), "{said}");
}

#[test]
fn a_node_ends_with_its_terminal_unless_it_was_started_to_outlive_it() {
    let starts = [
        "echo $$ >pid; exec SERVE",
        "echo $$ >pid; exec nohup SERVE",
        "SERVE & echo $! >pid; wait",
    ];
    let nodes = starts.map(|start| {
        let dir = TempDir::new().expect("a directory");
        let serve =
            start.replace("SERVE", "$L serve --data-dir data --listen 127.0.0.1:0 >log 2>&1");
        // util-linux's `script` gives it a terminal.
        let terminal = clean_command("env")
            .args(["--default-signal", "script", "-qfc", &serve, "/dev/null"])
            .envs([("SHELL", "/bin/sh"), ("L", leasehold_bin())])
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn();
        (dir, terminal.expect("env is there"))
    });
    let read = |dir: &TempDir, file| fs::read_to_string(dir.path().join(file)).unwrap_or_default();
    let signal = |name: &str, dir: &TempDir| {
        let kill = format!("kill -{name} {}", read(dir, "pid").trim());
        assert!(clean_command("sh").args(["-c", &kill]).status().expect("a shell").success());
    };
    let [(ending, _), lasting @ ..] = &nodes.map(|(dir, mut terminal)| {
        within(Duration::from_secs(60), "it is ready", || {
            read(&dir, "log").contains("is ready").then_some(())
        });
        signal("HUP", &dir);
        eventually("it reloads", || read(&dir, "log").contains("reloading"));
        terminal.kill().expect("it is ours");
        (dir, terminal.wait())
    });
    eventually("it stops in order", || read(ending, "log").contains("stopped"));
    for (lasting, _) in lasting {
        let pid = read(lasting, "pid").trim().parse().expect("a number");
        assert!(state(pid).is_some() && !read(lasting, "log").contains("stopping"));
        signal("TERM", lasting);
        eventually("the other stops too", || read(lasting, "log").contains("stopped"));
    }
}
