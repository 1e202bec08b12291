//! The dependencies between crates are those that ARCHITECTURE.md lists.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::files::{all, root, text};

/// The dependencies that ship, by the folder of the package that names them.
type Arrows = BTreeMap<String, BTreeSet<String>>;

/// Packages of others that are named in a few places only, so that they can be replaced there.
const KEPT: &[(&str, &[&str])] = &[
    ("openraft", &["server/node"]),
    ("redb", &["server/node", "server/client", "plugins/fences"]),
    ("actix-web", &["server/http", "tests/benchmarks/load"]),
    ("actix-http", &["server/http"]),
    ("wasmtime", &["plugins/host"]),
    ("askama", &["web"]),
    ("rust_xlsxwriter", &["web"]),
];

fn arrows() -> Arrows {
    packages().iter().map(|package| (folder(package), shipped(package))).collect()
}

fn packages() -> Vec<Value> {
    metadata()["packages"].as_array().expect("a list of packages").clone()
}

fn metadata() -> Value {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("metadata is JSON")
}

fn folder(package: &Value) -> String {
    let manifest = Path::new(package["manifest_path"].as_str().expect("a path"));
    let folder = manifest.parent().and_then(|dir| dir.strip_prefix(root()).ok());
    folder.expect("it is below the root").to_string_lossy().into_owned()
}

/// Leaves out dev-dependencies: a test may use any crate.
fn shipped(package: &Value) -> BTreeSet<String> {
    let dependencies = package["dependencies"].as_array().expect("a list of dependencies");
    dependencies
        .iter()
        .filter(|one| one["kind"] != "dev")
        .map(|one| one["name"].as_str().expect("a name").to_owned())
        .collect()
}

#[test]
fn crates_depend_on_each_other_as_the_architecture_lists() {
    let map = text(Path::new("ARCHITECTURE.md"));
    let rows = map.lines().skip_while(|line| !line.starts_with("| crate |")).skip(2);
    let listed: Arrows = rows
        .take_while(|line| line.starts_with('|'))
        .map(|row| {
            let cells: Vec<_> = row.split('|').map(str::trim).collect();
            // The manifest of the root package is not beside its sources.
            let folder = cells[2].trim_matches('`').replace("server/src", "");
            let names = cells[3].split_terminator(", ").map(|name| format!("leasehold-{name}"));
            (folder, names.collect())
        })
        .collect();
    let mut actual = arrows();
    actual.retain(|folder, names| {
        names.retain(|name| name.starts_with("leasehold"));
        !folder.starts_with("tests/") && !folder.ends_with("/fake")
    });
    assert_eq!(actual, listed);
}

#[test]
fn replaceable_dependencies_stay_in_their_crates() {
    for (folder, named) in arrows() {
        for (name, places) in KEPT {
            let within = places.iter().any(|place| Path::new(&folder).starts_with(place));
            assert!(within || !named.contains(*name), "{folder} must not name {name}");
        }
    }
}

#[test]
fn the_pure_packages_depend_on_nothing_that_has_effects() {
    let arrows = arrows();
    assert_eq!(
        arrows["server/core"],
        BTreeSet::from(["serde", "smol_str"].map(str::to_owned)),
        "the core needs only serde and a string type"
    );
    let wire = ["jiff", "memchr", "schemars", "serde", "serde_json"].map(str::to_owned).into();
    assert!(
        arrows["server/wire"].is_subset(&wire),
        "the wire needs serde, a search for bytes, a calendar, and what describes its shapes"
    );
    // Of tokio it uses only `join!` and `spawn_blocking`.
    let web = "askama bytes futures-util leasehold-builtin-policies leasehold-times leasehold-util leasehold-wire multer percent-encoding rust_xlsxwriter serde serde_json tokio";
    assert_eq!(arrows["web"], web.split(' ').map(str::to_owned).collect());
}

#[test]
fn plain_cargo_test_covers_every_crate_but_the_load_generator() {
    let metadata = metadata();
    let tested = metadata["workspace_default_members"].as_array().expect("a list");
    for member in metadata["workspace_members"].as_array().expect("a list") {
        let is_generator = member.as_str().is_some_and(|id| id.contains("tests/benchmarks/load"));
        assert_ne!(tested.contains(member), is_generator, "{member} and `default-members`");
    }
}

/// Otherwise each change of the server would compile these tests again.
#[test]
fn the_suites_link_no_part_of_a_node() {
    let node = "leasehold leasehold-access leasehold-cli leasehold-convert leasehold-core \
        leasehold-evaluation leasehold-gate leasehold-http leasehold-local leasehold-node \
        leasehold-policy-host leasehold-statistics leasehold-web";
    let linked = ["leasehold-suites", "leasehold-house", "leasehold-harness"];
    for package in packages().iter().filter(|it| linked.iter().any(|name| it["name"] == *name)) {
        for dependency in package["dependencies"].as_array().expect("a list of dependencies") {
            let name = &dependency["name"];
            let is_of_node = node.split(' ').any(|part| name == part);
            assert!(!is_of_node, "{} must not name {name}", package["name"]);
        }
    }
}

/// Looking for examples takes a second or two for each crate in each `cargo test`.
#[test]
fn exactly_the_libraries_with_examples_have_doc_tests() {
    let files = all();
    for package in packages() {
        let targets = package["targets"].as_array().expect("a list");
        let Some(library) = targets.iter().find(|it| it["kind"][0] == "lib") else { continue };
        let first = Path::new(library["src_path"].as_str().expect("a path"));
        let folder = first.parent().expect("it is in a folder");
        let mut sources = files.iter().filter(|path| root().join(path).starts_with(folder));
        let has_examples = sources.any(|path| has_example(&text(path)));
        assert_eq!(library["doctest"], has_examples, "`doctest` of {}", package["name"]);
    }
}

/// Whether a doc comment has a block of Rust.
fn has_example(source: &str) -> bool {
    let lines = source.lines().map(str::trim_start);
    let docs = lines.filter_map(|line| line.strip_prefix("/// ").or(line.strip_prefix("//! ")));
    let mut openings = docs.filter_map(|line| line.strip_prefix("```")).step_by(2);
    openings.any(|language| ["", "rust", "no_run"].contains(&language))
}
