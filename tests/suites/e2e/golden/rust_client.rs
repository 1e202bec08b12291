//! The programs for the Rust clients from 0.3.0 on run with today's client.

use super::{LONG, golden, issuer_keys_in};
use crate::configured;

// Newer formats and lints must not ask for an edit.
#[rustfmt::skip]
#[allow(warnings)]
#[path = "../../../data/client-0.3.0.rs"]
mod released_0_3_0;

#[rustfmt::skip]
#[allow(warnings)]
#[path = "../../../data/client-0.4.0.rs"]
mod released_0_4_0;

#[rustfmt::skip]
#[allow(warnings)]
#[path = "../../../data/client-0.5.0.rs"]
mod released_0_5_0;

#[rustfmt::skip]
#[allow(warnings)]
#[path = "../../../data/client-0.6.0.rs"]
mod released_0_6_0;

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_client_of_0_3_0_runs_unchanged() {
    let server = configured().flag("--auth", "required").start();
    let admin_secret = server.data_dir().join("admin-credential");
    released_0_3_0::main(server.url(), admin_secret).await.expect("it succeeds");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_client_of_0_4_0_runs_unchanged() {
    // A rule needs an issuer. With its keys in a file, the node connects to nothing.
    let dir = golden().join("2-single-80573dd");
    let keys = dir.join(issuer_keys_in(&dir).expect("they are kept"));
    let server = configured()
        .flag("--auth", "required")
        .flag("--jwt-issuer", "https://issuer.invalid")
        .flag("--jwt-keys", keys.display())
        .start();
    let admin_secret = server.data_dir().join("admin-credential");
    released_0_4_0::main(server.url(), admin_secret).await.expect("it succeeds");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_client_of_0_5_0_runs_unchanged() {
    // The program looks at a waiter that is away.
    let server = configured().flag("--auth", "required").flag("--claim-window-ms", LONG).start();
    let admin_secret = server.data_dir().join("admin-credential");
    released_0_5_0::main(server.url(), admin_secret).await.expect("it succeeds");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_client_of_0_6_0_runs_unchanged() {
    // The program withdraws waiters that are away.
    let server = configured().flag("--auth", "required").flag("--claim-window-ms", LONG).start();
    let admin_secret = server.data_dir().join("admin-credential");
    released_0_6_0::main(server.url(), admin_secret).await.expect("it succeeds");
}
