//! The commands with a damaged kit, a renamed column, a locked table or concurrent DDL.

use leasehold_harness::Value;

use super::rights::is_closed_by_the_advice;
use super::triggers::{PROTECTED_VIEW, is_mended_by_installing};
use super::{codes, refused, run_json, sql, with_kit};
use crate::postgres::fixture::{number, run, session, session_as};

/// One repairable case and one that is not. `postgres::gone` has the full list.
#[test]
#[ignore = "needs PostgreSQL"]
fn what_the_kit_made_and_is_gone_is_a_hole() {
    let server = with_kit();
    let url = server.url();
    for (statement, what, undo) in [
        ("DROP TABLE leasehold.kit", "table leasehold.kit", true),
        ("DROP TABLE leasehold.fence", "table leasehold.fence", false),
    ] {
        sql(&server, &format!("SELECT leasehold.seal('r', 50); {statement}"));
        let (status, code) = run_json(&["status", "--postgres", &url]);
        assert!(codes(&status).contains(&"fence_incomplete") && code == Some(1), "{status}");
        assert!(!codes(&status).contains(&"fence_forgets"), "{status}");
        for command in ["install", "test"] {
            let (_, detail, _) = refused(&[command, "--postgres", &url]);
            assert!(detail.contains(&format!("{what} is gone")), "{command}: {detail}");
            assert!(undo || detail.contains("--forget-tokens"), "{command}: {detail}");
        }
        if undo {
            is_closed_by_the_advice(&server, "fence_incomplete");
            run_json(&["install", "--postgres", &url]);
            assert_eq!(sql(&server, "SELECT leasehold.highest_token('r')"), ["50"]);
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_call_that_is_gone_is_a_hole_and_installing_closes_it() {
    let server = with_kit();
    let url = server.url();
    sql(&server, "DROP FUNCTION leasehold.guard(text, bigint)");
    let (_, detail, _) = refused(&["test", "--postgres", &url]);
    assert!(detail.contains("function leasehold.guard(text, bigint) is gone"), "{detail}");
    is_mended_by_installing(&server, "fence_incomplete");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_that_took_the_name_of_the_guarded_one_is_a_hole() {
    let server = with_kit();
    let url = server.url();
    sql(&server, "CREATE TABLE bill (id int, r text); SELECT leasehold.protect('bill', 'r')");
    sql(&server, "ALTER TABLE bill RENAME r TO \"R old\"");
    let (status, code) = run_json(&["status", "--postgres", &url]);
    assert_eq!((&status["protected"][0]["column"], code), (&"R old".into(), Some(0)), "{status}");
    sql(&server, "ALTER TABLE bill ADD r text");
    let (status, code) = run_json(&["status", "--postgres", &url]);
    assert!(codes(&status).contains(&"trigger_disabled") && code == Some(1), "{status}");
    assert!(status["findings"].to_string().contains("fenced by the column R old"), "{status}");
    run_json(&["install", "--postgres", &url]);
    assert_eq!(sql(&server, PROTECTED_VIEW), ["bill r f f t"], "or it was moved");
    sql(&server, status["protected"][0]["call"].as_str().expect("a statement"));
    assert_eq!(sql(&server, PROTECTED_VIEW), ["bill R old f t f"]);
    assert_eq!(run_json(&["status", "--postgres", &url]).1, Some(0));
}

/// A trigger is committed while the installer waits. An older snapshot would hide it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn what_is_committed_while_a_command_waits_is_seen_at_every_level() {
    let server = with_kit();
    let (url, admin) = (server.url(), session(&server).await);
    let role = "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA leasehold TO app;
        CREATE FUNCTION spy() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'";
    run(&admin, role).await;
    let app = session_as(&server, "app").await;
    for (level, table) in [
        ("read committed", "leasehold.kit"),
        ("repeatable read", "leasehold.fence"),
        ("serializable", "leasehold.fence"),
    ] {
        let set = format!("ALTER DATABASE postgres SET default_transaction_isolation = '{level}'");
        run(&admin, &format!("{set}; GRANT TRIGGER ON {table} TO app")).await;
        let spy = format!("CREATE TRIGGER spy BEFORE INSERT ON {table} EXECUTE FUNCTION spy()");
        run(&app, &format!("BEGIN; {spy}")).await;
        let at = url.clone();
        let installing =
            tokio::task::spawn_blocking(move || refused(&["install", "--postgres", &at]));
        let waits = "SELECT count(*) FROM pg_stat_activity
            WHERE application_name = 'leasehold' AND cardinality(pg_blocking_pids(pid)) > 0";
        while number(&admin, waits).await != Some(1) {
            assert!(!installing.is_finished(), "{level}: it waits for nobody");
            tokio::task::yield_now().await;
        }
        run(&app, "COMMIT").await;
        let (_, detail, _) = installing.await.expect("it does not panic");
        assert!(detail.contains(&format!("DROP TRIGGER spy ON {table}")), "{level}: {detail}");
        run(&admin, &format!("DROP TRIGGER spy ON {table}")).await;
        for command in ["install", "remove", "install"] {
            run_json(&[command, "--postgres", &url]);
        }
        assert_eq!(run_json(&["status", "--postgres", &url]).1, Some(0), "the default is no hole");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_locked_table_is_reported_and_not_waited_for() {
    let server = with_kit();
    let admin = session(&server).await;
    run(&admin, "CREATE TABLE bill (r text); SELECT leasehold.protect('bill', 'r')").await;
    run(&admin, "BEGIN; LOCK TABLE bill IN ACCESS EXCLUSIVE MODE").await;
    let url = server.url();
    run_json(&["install", "--postgres", &url]);
    let (status, code) = run_json(&["status", "--postgres", &url]);
    assert_eq!((&status["protected"][0]["enabled"], code), (&Value::Null, Some(0)), "{status}");
    assert!(codes(&status).contains(&"trigger_unseen"), "{status}");
}
