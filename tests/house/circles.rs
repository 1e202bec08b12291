//! The modules of `server/node` import each other in no circle.
//!
//! A module is a child of the crate root or of one of [`FOLDERS`]. An edge is any `crate::` or
//! `super::` path outside test code, also through a re-export or an alias in `lib.rs`. The scanner
//! relies on rustfmt's layout.

use crate::files;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FOLDERS: [&str; 4] = ["cluster", "leader", "storage", "verbs"];

type ModulePath = Vec<String>;
type Graph = BTreeMap<String, BTreeSet<String>>;

/// The text without comment lines and `#[cfg(test)]` items.
fn production_code(text: &str) -> String {
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut code = Vec::new();
    while let Some(line) = lines.next() {
        if line.trim() == "#[cfg(test)]" {
            lines.find(|last| indent(last) == indent(line) && last.ends_with([';', '}', ',']));
        } else {
            code.push(line);
        }
    }
    code.join("\n")
}

/// Every path in the code, with `a::{b, c}` expanded.
fn paths(code: &str) -> Vec<ModulePath> {
    let in_path = |c: char| c.is_alphanumeric() || "_:".contains(c);
    let (mut found, mut groups) = (Vec::new(), Vec::<String>::new());
    for piece in code.split_inclusive(|c| !in_path(c)) {
        let word = piece.trim_end_matches(|c| !in_path(c));
        let path = groups.concat() + word;
        if piece.ends_with("::{") {
            groups.push(word.to_owned());
        } else if !word.is_empty() && path.contains("::") {
            found.push(path.split("::").map(str::to_owned).collect());
        }
        if piece.ends_with('}') {
            groups.pop();
        }
    }
    found
}

fn module_of(path: &[String]) -> String {
    match path {
        [folder, child, ..] if FOLDERS.contains(&folder.as_str()) => format!("{folder}::{child}"),
        _ => path.first().cloned().unwrap_or_default(),
    }
}

/// Makes a path in the file of module `at` relative to the crate root, if it leaves that file.
fn resolve(at: &[String], path: &[String]) -> Option<ModulePath> {
    match path.iter().take_while(|part| *part == "super").count() {
        0 => (path[0] == "crate").then(|| path[1..].to_vec()),
        up => Some([&at[..at.len().saturating_sub(up)], &path[up..]].concat()),
    }
}

/// Adds the names that `lib.rs` or a folder's `mod.rs` defines, each with edges to its origin.
fn add_names(graph: &mut Graph, at: &[String], code: &str) {
    for item in code.split(';') {
        let words: Vec<_> = item.split([' ', '\n', ',', '}', '<']).collect();
        let aliases = words.windows(2).filter(|pair| ["type", "as"].contains(&pair[0]));
        for path in paths(item) {
            let origin = module_of(&resolve(at, &path).unwrap_or_else(|| [at, &path].concat()));
            for name in aliases.clone().map(|pair| pair[1]).chain(path.last().map(String::as_str)) {
                let name = module_of(&[at, &[name.to_owned()]].concat());
                graph.entry(name).or_default().insert(origin.clone());
            }
        }
    }
}

/// Follows the `mod` lines from `lib.rs`. `read` returns an empty text for a missing file.
fn import_graph(read: impl Fn(&str) -> String) -> Graph {
    let (mut graph, mut unread) = (Graph::new(), vec![ModulePath::new()]);
    while let Some(at) = unread.pop() {
        let file = if at.is_empty() { "lib".to_owned() } else { at.join("/") };
        let text = read(&format!("{file}.rs")) + &read(&format!("{file}/mod.rs"));
        assert!(!text.is_empty(), "module {file} has no file");
        let code = production_code(&text);
        for line in code.lines().filter_map(|line| line.strip_suffix(';')) {
            if let [.., "mod", child] = line.split(' ').collect::<Vec<_>>()[..] {
                unread.push([&at[..], &[child.to_owned()]].concat());
            }
        }
        if at.is_empty() || FOLDERS.contains(&file.as_str()) {
            add_names(&mut graph, &at, &code);
            continue;
        }
        let from = module_of(&at);
        let targets = paths(&code).into_iter().filter_map(|path| resolve(&at, &path));
        let others = targets.map(|path| module_of(&path)).filter(|to| *to != from);
        graph.entry(from.clone()).or_default().extend(others);
    }
    // A name that the root does not spell out comes from a glob, which is filed under "".
    let unknown = graph.values().flatten().filter(|name| !graph.contains_key(*name));
    for name in unknown.cloned().collect::<Vec<_>>() {
        graph.insert(name, graph.get("").cloned().unwrap_or_default());
    }
    graph
}

/// The modules that lie on a circle or between two: what remains without sources and sinks.
fn circles(mut graph: Graph) -> Vec<String> {
    loop {
        let before = graph.clone();
        graph.retain(|name, imports| {
            imports.iter().any(|import| before.contains_key(import))
                && before.values().any(|imports| imports.contains(name))
        });
        if graph.len() == before.len() {
            return graph.into_keys().collect();
        }
    }
}

#[test]
fn the_modules_of_the_node_form_no_circle() {
    let graph = import_graph(|file| files::text(&Path::new("server/node/src").join(file)));
    assert!(graph["verbs::acquire"].contains("node") && graph["Raft"].contains("storage::state"));
    assert_eq!(circles(graph), [""; 0]);
}

#[test]
fn a_circle_is_found_however_its_last_edge_is_written() {
    let lib = "mod top;\nmod leader;\npub use top::{A, B as C};\npub use top::*;\ntype R = top::A;";
    for (low, closes) in [
        ("use crate::top::A;", true),
        ("use crate::{\n    leader::{low::X},\n    top,\n};", true),
        ("fn f() { super::super::top::g() }", true),
        ("use crate::A;", true),
        ("use crate::C;", true),
        ("use crate::FromTheGlob;", true),
        ("struct S(crate::R);", true),
        ("#[cfg(test)]\nmod tests;\nuse crate::top;", true),
        ("#[cfg(test)]\nmod tests {\n    use a::b;\n\n    use crate::top;\n}", false),
        ("/// See [`crate::top`].\nuse other::top;", false),
    ] {
        let files = BTreeMap::from([
            ("lib.rs", lib),
            ("top.rs", "use crate::leader::mid::M;"),
            ("leader/mod.rs", "pub(crate) mod mid;\nmod low;"),
            ("leader/mid.rs", "use super::low;"),
            ("leader/low.rs", low),
        ]);
        let found = circles(import_graph(|file| files.get(file).copied().unwrap_or("").to_owned()));
        assert_eq!(found.contains(&"leader::mid".to_owned()), closes, "{low}: {found:?}");
    }
}
