//! Passes the git commit to the compiler as `BUILD_COMMIT`, for `leasehold --version`, the metrics
//! and the cluster status.
//!
//! The commit comes from the environment variable of that name, or else, in an optimised build,
//! from `git describe`. Cargo is told to watch the sources and not the `.git` directory, so making
//! a commit does not trigger a rebuild.

use std::env;
use std::process::Command;

/// The paths whose changes make this script run again: everything that goes into the binary. The
/// clients and examples in `plugins` are left out. They are not part of the binary, and their
/// builds write into their own directories, which would make Cargo link the binary again.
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
    // A debug build does not ask git, and so does not watch `SOURCES`. Those directories also
    // contain tests, and editing a test must not rebuild the binary that the tests run.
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

/// The short hash of the current commit, followed by `-dirty` if there are uncommitted changes.
/// Returns `None` outside a git working copy, as in a source archive.
fn from_git() -> Option<String> {
    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
    }
    let describe = ["describe", "--always", "--dirty", "--exclude=*"];
    let output = Command::new("git").args(describe).output().ok()?;
    let commit = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !commit.is_empty()).then_some(commit)
}
