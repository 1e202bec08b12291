//! Every command through PgBouncer: it works or refuses, and leaves nothing for the next client.

use std::process::Command;

use leasehold_harness::pgbouncer::PgBouncer;
use leasehold_harness::postgres::Postgres;
use leasehold_harness::process::client_of;
use leasehold_harness::{Server, ask, eventually, leasehold_bin};

use super::{refused, run_json, sql, sql_at, text, with_kit};

const RACE: [&str; 8] =
    ["--rounds", "60", "--lanes", "1", "--race", "paused-holder", "--only", "guard"];

/// What the next client inherits. The process id shows that it is the same server connection.
fn inherited(pooler: &PgBouncer) -> Vec<String> {
    sql_at(
        &pooler.url(),
        "SELECT pg_backend_pid();
        SELECT name || '=' || setting FROM pg_settings
            WHERE setting <> boot_val AND name <> 'application_name';
        SELECT concat(current_setting('leasehold.forget_tokens', true), current_setting('leasehold.unprotect', true));
        SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'",
    )
}

#[test]
#[ignore = "needs PostgreSQL, PgBouncer"]
fn no_command_leaves_anything_on_a_pooled_connection() {
    let server = Postgres::start();
    sql(&server, "ALTER ROLE postgres SET default_transaction_isolation = serializable");
    for mode in ["pool_mode = transaction", "pool_mode = statement"] {
        let pooler = PgBouncer::start(&server, &[mode, "default_pool_size = 1"]);
        let (url, before) = (pooler.url(), inherited(&pooler));
        for command in
            [&["install"][..], &["status"], &["remove", "--unprotect", "--forget-tokens"]]
        {
            let (answer, exit) = run_json(&[command, &["--postgres", &url]].concat());
            assert_eq!(exit, Some(0), "{mode}, {command:?}: {answer}");
            assert_eq!(inherited(&pooler), before, "{mode}, {command:?}");
        }
        assert_test_refuses(&pooler);
        assert_eq!(inherited(&pooler), before, "{mode}, test");
    }
}

#[test]
#[ignore = "needs PostgreSQL, PgBouncer"]
fn a_token_is_sealed_and_the_floor_is_read_through_a_pooler() {
    let (server, service) = (with_kit(), Server::builder(leasehold_bin()).start());
    let pooler = PgBouncer::start(&server, &["pool_mode = transaction", "default_pool_size = 1"]);
    let before = inherited(&pooler);
    // Far above the floor that the backup and the clock would give.
    let sealed = service.client().acquire(&ask("a", "me", 60_000)).token() + (1 << 45);
    sql_at(&pooler.url(), &format!("SELECT leasehold.seal('a', {sealed})"));
    let home = tempfile::tempdir().expect("a directory");
    let run = |command: &mut Command| {
        let output = command.current_dir(home.path()).output().expect("the binary is there");
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout)
    };
    run(client_of(leasehold_bin(), &service).args(["backup", "file"]));
    let restore = ["restore", "file", "--data-dir", "new", "--token-floor", "auto", "--fence-url"];
    let output_text =
        run(client_of(leasehold_bin(), &service).args(restore).arg(pooler.url()).arg("--no-wait"));
    let floor = output_text.split([' ', ';']).skip_while(|word| *word != "above").nth(1);
    let floor: u64 = floor.and_then(|floor| floor.parse().ok()).expect("it names the floor");
    assert!(floor >= sealed + (1 << 40), "{output_text}");
    assert_eq!(inherited(&pooler), before);
}

#[test]
#[ignore = "needs PostgreSQL, PgBouncer"]
fn a_setting_that_another_client_left_does_not_forget_the_tokens() {
    let server = with_kit();
    let pooler = PgBouncer::start(&server, &["pool_mode = transaction", "default_pool_size = 1"]);
    sql_at(&pooler.url(), "SELECT leasehold.seal('a', 34); SET leasehold.forget_tokens = 'yes'");
    let (removed, _) = run_json(&["remove", "--postgres", &pooler.url()]);
    assert_eq!(removed["tokens_kept"], true, "{removed}");
}

#[test]
#[ignore = "needs PostgreSQL, PgBouncer"]
fn the_races_run_in_session_mode_and_refuse_a_pool_that_rotates() {
    let server = with_kit();
    let pooler = PgBouncer::start(&server, &["pool_mode = session"]);
    let (report, exit) =
        run_json(&[&["test", "--postgres", &pooler.url(), "--only", "none"], &RACE[..]].concat());
    assert_eq!(exit, Some(0), "{report}");

    let rotating = ["pool_mode = transaction", "server_round_robin = 1", "default_pool_size = 2"];
    let pooler = PgBouncer::start(&server, &rotating);
    let backend = || sql_at(&pooler.url(), "SELECT pg_backend_pid(), pg_sleep(0.05)");
    eventually("the pool has two server connections", || {
        std::thread::scope(|scope| {
            let other = scope.spawn(backend);
            backend() != other.join().expect("it does not panic")
        })
    });
    assert_test_refuses(&pooler);
}

#[track_caller]
fn assert_test_refuses(pooler: &PgBouncer) {
    let test = ["test", "--postgres", &pooler.url(), "--time-limit", "10s"];
    let (code, detail, exit) = refused(&[&test[..], &RACE].concat());
    assert_eq!((code.as_str(), exit), ("store_refused", Some(1)), "{detail}");
    assert!(detail.contains("pool_mode = session"), "{detail}");
}
