//! The programs under test, and the repository that they are built from.
//!
//! A suite does not depend on the server's package, or cargo would compile it again after every
//! change of the server. So it has to ask cargo for a binary of today's sources itself.

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use serde_json::Value;

/// The root of the repository.
pub fn repository() -> &'static Path {
    let harness = Path::new(env!("CARGO_MANIFEST_DIR"));
    harness.ancestors().nth(3).expect("the harness is in tests/support")
}

/// The path of the program `leasehold`.
pub fn leasehold_bin() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| program("leasehold", "LEASEHOLD_BIN"));
    &PATH
}

/// The path of `leasehold-next`, which stands in for other releases.
pub fn next_bin() -> &'static str {
    static PATH: LazyLock<String> =
        LazyLock::new(|| program("leasehold-next", "LEASEHOLD_NEXT_BIN"));
    &PATH
}

/// `tests/run` builds the programs once and names them in variables, because it starts a process
/// for each test.
fn program(name: &str, variable: &str) -> String {
    let Some(given) = env::var_os(variable) else { return build(name) };
    // Tests run in the folders of their packages, and commands are typed at the root.
    let path = repository().join(&given);
    assert!(path.is_file(), "{variable}={} is not a file", given.display());
    path.to_str().expect("the path is UTF-8").to_owned()
}

/// Brings a program up to date, and returns its path.
fn build(name: &str) -> String {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--message-format", "json-render-diagnostics", "--bin", name]);
    // With any test among the targets, cargo picks the features that `cargo test` has picked, and
    // so compiles no dependency twice. This test is the smallest.
    cargo.args(["--test", "house"]);
    let profile = if cfg!(debug_assertions) { "test" } else { "release" };
    cargo.args(["--profile", profile]);
    // Build scripts watch these, and would run again because they describe the calling test.
    for (variable, _) in env::vars_os() {
        let text = variable.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&variable);
        }
    }
    // Its progress is shown, or a long build would look like a test that hangs.
    cargo.current_dir(repository()).stderr(Stdio::inherit());
    let output = cargo.output().expect("cargo runs");
    assert!(output.status.success(), "cargo could not build {name}");

    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let mut messages = messages.map(|message| message.expect("cargo prints JSON"));
    let built = messages.find(|it| it["target"]["name"] == name && it["executable"].is_string());
    let built = built.unwrap_or_else(|| panic!("cargo has built no program {name}"));
    built["executable"].as_str().expect("a path").to_owned()
}
