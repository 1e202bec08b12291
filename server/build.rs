//! Tells an optimised program from which commit it is built, where that is known.
//!
//! It watches the sources and not git, so a commit rebuilds nothing.

use std::env;
use std::process::Command;

/// All that goes into the program. The clients and examples in `plugins` do not, and their builds
/// write there, which would have the program linked again.
const SOURCES: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "server",
    "web",
    "plugins/builtin",
    "plugins/fences",
    "plugins/host",
    "plugins/wit",
];

fn main() {
    println!("cargo::rerun-if-env-changed=BUILD_COMMIT");
    // These folders hold tests too, whose edits must not rebuild the program that tests run.
    let is_for_tests = env::var("PROFILE").is_ok_and(|profile| profile == "debug");
    let commit = match env::var("BUILD_COMMIT") {
        Ok(given) => Some(given),
        Err(_) if is_for_tests => None,
        Err(_) => from_git(),
    };
    if let Some(commit) = commit {
        println!("cargo::rustc-env=BUILD_COMMIT={commit}");
    }
}

/// Ends in `-dirty` if the sources differ from the commit. Nothing outside of a working copy, as
/// in a package of the sources.
fn from_git() -> Option<String> {
    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
    }
    let describe = ["describe", "--always", "--dirty", "--exclude=*"];
    let output = Command::new("git").args(describe).output().ok()?;
    let commit = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !commit.is_empty()).then_some(commit)
}
