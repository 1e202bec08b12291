//! A released Rust type never changes on any path. `server/wire/src/lib.rs` says how the API grows.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::declarations::{Crates, EXHAUSTIVE, code_lines};
use crate::files::{root, text};

/// The types of the newest release. Each has a paragraph: its paths on one line, then its shape.
const RECORD: &str = "tests/data/rust-types-0.6.0.txt";

/// The crates that programs depend on, and the folders of their sources.
const CRATES: &[(&str, &str)] = &[
    ("leasehold_wire", "server/wire/src"),
    ("leasehold_client", "server/client/src"),
    ("leasehold_policy", "plugins/sdk/src"),
];

/// Each released version of the policy interface, and its copy from the release.
const INTERFACES: &[(&str, &str)] = &[
    ("plugins/wit/policy.wit", "tests/data/policy-0.1.0.wit"),
    ("plugins/wit/0.2.0/policy.wit", "tests/data/policy-0.2.0.wit"),
];

fn record_of(crates: &Crates) -> String {
    let types = crates.public_types();
    let names: BTreeMap<String, String> =
        types.iter().map(|(home, paths)| (home.clone(), paths[0].clone())).collect();
    let mut paragraphs = Vec::new();
    for (home, paths) in &types {
        let mut lines = vec![paths.join(" ")];
        lines.extend(crates.shape(home, &names));
        paragraphs.push(lines.join("\n  ") + "\n");
    }
    paragraphs.join("\n")
}

/// What would break a program of the recorded release, or will keep a new type from growing.
fn faults(crates: &Crates, record: &str) -> Vec<String> {
    let types = crates.public_types();
    let mut found = Vec::new();
    let mut names: BTreeMap<String, String> = BTreeMap::new();
    let mut released_shapes: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for paragraph in record.split("\n\n") {
        let mut lines = paragraph.lines().map(str::trim);
        let paths: Vec<&str> = lines.next().expect("a line of paths").split(' ').collect();
        let name = paths[0];
        let same_type = types.iter().find(|(_, now)| now.iter().any(|path| path == name));
        let Some((home, paths_now)) = same_type else {
            found.push(format!("{name} is gone"));
            continue;
        };
        for path in paths {
            if !paths_now.iter().any(|now| now == path) {
                found.push(format!("{path} is not {name}"));
            }
        }
        if let Some(other) = names.insert(home.clone(), name.to_owned()) {
            found.push(format!("{name} and {other} have become one type"));
        }
        released_shapes.insert(name, lines.collect());
    }

    for (home, paths) in &types {
        let shape = crates.shape(home, &names);
        let shape: BTreeSet<&str> = shape.iter().map(String::as_str).collect();
        match names.get(home) {
            Some(name) => found.extend(changes(name, &released_shapes[name.as_str()], &shape)),
            None if shape.contains(EXHAUSTIVE) => {
                found.push(format!("{} is new, and needs #[non_exhaustive]", paths[0]));
            }
            None => {}
        }
    }
    found
}

fn changes(name: &str, released: &BTreeSet<&str>, now: &BTreeSet<&str>) -> Vec<String> {
    let mut found = Vec::new();
    for line in released.difference(now) {
        found.push(format!("{name} has lost `{line}`"));
    }
    if released.contains(EXHAUSTIVE) {
        for line in now.difference(released) {
            found.push(format!("{name} has gained `{line}`"));
        }
    }
    found
}

#[test]
fn released_types_are_unchanged_and_new_types_can_grow() {
    let mut crates = Crates::default();
    for (name, folder) in CRATES {
        let folder = Path::new(folder);
        crates.add(name, &text(&folder.join("lib.rs")), folder);
    }
    let path = root().join(RECORD);
    let may_write = std::env::var_os("LEASEHOLD_REWRITE_GOLDEN").is_some_and(|it| it == "1");
    if may_write && !path.exists() {
        fs::write(&path, record_of(&crates)).expect("the record can be written");
    }
    let record = fs::read_to_string(&path).expect("LEASEHOLD_REWRITE_GOLDEN=1 writes a new record");
    let found = faults(&crates, &record);
    assert!(found.is_empty(), "follow the rule in server/wire/src/lib.rs:\n{}", found.join("\n"));
}

/// The policy SDK generates most of its types from these files, and all of those are exhaustive.
#[test]
fn released_policy_interfaces_change_only_in_their_comments() {
    for (current, released) in INTERFACES {
        let current_source = text(Path::new(current));
        let released_source = fs::read_to_string(root().join(released)).expect("the copy is there");
        assert_eq!(code_lines(&current_source), code_lines(&released_source), "{current}");
    }
}

const EXAMPLE: &str = r#"
pub mod api {
    macro_rules! words {
        ($name:ident { $($variant:ident = $word:literal,)+ }) => {
            pub enum $name {
                $($variant,)+
            }
        };
    }
    words! {
        Mode {
            Shared = "shared",
        }
    }
    #[non_exhaustive]
    pub struct Lock {
        pub mode: Mode,
    }
    /// A comment.
    pub struct Renew {
        #[serde(
            default
        )]
        pub token: u64,
    }
    pub enum Error {
        Held { lock: Lock },
        Io(#[source] Cause),
    }
    pub struct Client {
        secret: String,
    }
}
mod frozen {
    pub use crate::api::{Mode, Renew};
    pub struct Lock {
        pub name: String,
    }
}
pub use frozen::*;
"#;

/// The faults of the example, after it was released and then edited.
fn faults_after(old: &str, new: &str) -> Vec<String> {
    assert!(EXAMPLE.contains(old), "{old}");
    let read = |source: &str| {
        let mut crates = Crates::default();
        crates.add("wire", source, Path::new("nowhere"));
        crates
    };
    faults(&read(&EXAMPLE.replace(old, new)), &record_of(&read(EXAMPLE)))
}

#[test]
fn each_kind_of_break_is_found() {
    for (old, new, fault) in [
        ("u64,", "u64,\n        pub ttl: u8,", "wire::Renew has gained `ttl: u8`"),
        ("u64,", "u64,\n        ttl: u8,", "wire::Renew has lost `exhaustive`"),
        ("u64,", "u32,", "wire::Renew has lost `token: u64`"),
        ("/// A comment.", "#[non_exhaustive]", "wire::Renew has lost `exhaustive`"),
        ("pub mode: Mode,", "", "wire::api::Lock has lost `mode: wire::Mode`"),
        ("\"shared\",", "\"shared\",\n            Own = \"own\",", "wire::Mode has gained `Own`"),
        ("Shared = \"shared\",", "", "wire::Mode has lost `Shared`"),
        (": Lock", ": crate::Lock", "wire::api::Error has gained `Held { lock: wire::Lock }`"),
        ("pub enum Error", "enum Error", "wire::api::Error is gone"),
        ("Mode, Renew};", "Mode};\n    pub struct Renew;", "wire::api::Renew is not wire::Renew"),
        (
            "frozen::*;",
            "frozen::*;\npub use api::Lock;",
            "wire::Lock and wire::api::Lock have become one type",
        ),
        (
            "frozen::*;",
            "frozen::*;\npub struct New(pub u8);",
            "wire::New is new, and needs #[non_exhaustive]",
        ),
    ] {
        let found = faults_after(old, new);
        assert!(found.iter().any(|it| it == fault), "{fault} is not among {found:?}");
    }
}

#[test]
fn changes_that_break_no_program_are_allowed() {
    for (old, new) in [
        ("A comment.", "Another comment."),
        ("pub mode: Mode,", "pub mode: crate::Mode,\n        pub slot: u16,"),
        ("secret: String,", "secret: Vec<u8>,"),
        ("{ lock: Lock }", "{\n            /// A comment.\n            lock: Lock,\n        }"),
        ("#[source]", "#[from]"),
        ("frozen", "moved"),
        ("frozen::*;", "frozen::*;\npub use api::Error as E;"),
        ("frozen::*;", "frozen::*;\n#[non_exhaustive]\npub struct New(pub u8);"),
        ("frozen::*;", "frozen::*;\npub(crate) struct Inner(pub u8);"),
    ] {
        assert_eq!(faults_after(old, new), [""; 0], "{new}");
    }
}
