//! The built-in policies are compiled from today's sources, in a workspace of their own.

use std::process::Command;

use crate::files::root;

#[test]
fn no_source_is_newer_than_the_builtin_policies() {
    let sources = "find Cargo.lock Cargo.toml wit sdk policies examples/rust -type f \
        \\( -name '*.rs' -o -name 'Cargo.*' -o -name '*.wit' \\) | LC_ALL=C sort | xargs sha256sum";
    let compared = Command::new("sh")
        .args(["-c", &format!("{sources} | diff builtin/built/sources.sha256 -")])
        .current_dir(root().join("plugins"))
        .output()
        .expect("a shell");
    let changed = String::from_utf8_lossy(&compared.stdout);
    let advice = "run plugins/build --ready, or --same if only comments have changed";
    assert!(compared.status.success(), "{advice}:\n{changed}");
}

/// `cargo install --git` reads the manifests in any order, and gives a crate to the nearest
/// workspace above it that does not exclude it.
#[test]
fn the_workspace_of_the_guests_excludes_the_crates_of_the_server() {
    let read = |path| std::fs::read_to_string(root().join(path)).expect("a manifest");
    let server = read("Cargo.toml");
    let guests = read("plugins/Cargo.toml");
    let excluded = guests.lines().find(|line| line.starts_with("exclude")).expect("a list");
    let members = server.lines().filter_map(|line| line.trim().strip_prefix("\"plugins/"));
    let folders: Vec<_> = members.filter_map(|path| path.split(['/', '"']).next()).collect();
    assert!(!folders.is_empty(), "the server has crates in plugins/");
    for folder in folders {
        assert!(excluded.contains(&format!("\"{folder}\"")), "{folder} is not in: {excluded}");
    }
}
