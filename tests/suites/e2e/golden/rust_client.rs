//! The program for the Rust client of 0.3.0 runs with today's client.

use crate::configured;

// Newer formats and lints must not ask for an edit.
#[rustfmt::skip]
#[allow(warnings)]
#[path = "../../../data/client-0.3.0.rs"]
mod released;

#[tokio::test(flavor = "multi_thread")]
async fn a_program_for_the_client_of_0_3_0_runs_unchanged() {
    let server = configured().flag("--auth", "required").start();
    let admin_secret = server.data_dir().join("admin-credential");
    released::main(server.url(), admin_secret).await.expect("it succeeds");
}
