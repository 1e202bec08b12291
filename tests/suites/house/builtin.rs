//! The compiled built-in policies are those of today's sources.

use std::process::Command;

use crate::files::root;

#[test]
fn no_source_is_newer_than_the_builtin_policies() {
    let sources = "find Cargo.lock Cargo.toml wit sdk policies -type f \
        \\( -name '*.rs' -o -name 'Cargo.*' -o -name '*.wit' \\) | LC_ALL=C sort | xargs sha256sum";
    let compared = Command::new("sh")
        .args(["-c", &format!("{sources} | diff builtin/built/sources.sha256 -")])
        .current_dir(root().join("plugins"))
        .output()
        .expect("a shell");
    let changed = String::from_utf8_lossy(&compared.stdout);
    assert!(compared.status.success(), "run plugins/build --ready:\n{changed}");
}
