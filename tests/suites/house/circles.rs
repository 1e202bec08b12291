//! No crate has an import circle of more than three modules, and some have none.
//!
//! An import is any path into the crate outside test code. It leads to the file that defines the
//! name, through re-exports and type aliases. What a file takes from its own submodules is no
//! import. The scanner relies on rustfmt's layout.

use crate::{arrows, files};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The most modules in one circle, among a crate's top modules and among its files.
const CIRCLE_MAX: usize = 3;

/// Crates without any circle between whole folders, or between the children of the listed folders.
const WITHOUT_CIRCLES: &[(&str, &[&str])] =
    &[("server/node/src", &["cluster", "leader", "storage", "verbs"]), ("server/http/src", &[])];

type ModulePath = Vec<String>;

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

/// Every path in the code, with `a::{b, c}` expanded, and the name that it brings into scope. A
/// glob has the empty name.
fn paths(code: &str) -> Vec<(ModulePath, String)> {
    let in_path = |c: char| c.is_alphanumeric() || "_:".contains(c);
    let (mut found, mut groups) = (Vec::<(ModulePath, String)>::new(), Vec::<String>::new());
    let mut renames = false;
    for piece in code.split_inclusive(|c| !in_path(c)) {
        let word = piece.trim_end_matches(|c| !in_path(c));
        let path = groups.concat() + word;
        if std::mem::replace(&mut renames, word == "as") && !word.contains("::") {
            found.last_mut().into_iter().for_each(|(_, name)| word.clone_into(name));
        } else if piece.ends_with("::{") {
            groups.push(word.to_owned());
        } else if !word.is_empty() && !renames && path.contains("::") {
            let path = path.trim_end_matches("::self");
            let name = path.rsplit("::").next().unwrap_or_default().to_owned();
            found.push((path.split_terminator("::").map(str::to_owned).collect(), name));
        }
        if piece.ends_with('}') {
            groups.pop();
        }
    }
    found
}

/// The production code of a crate, by module.
struct Crate(BTreeMap<ModulePath, String>);

impl Crate {
    fn at(root: &Path) -> Self {
        Self::read(&files::text(root), |file| files::text(&root.with_file_name(file)))
    }

    /// Follows the `mod` lines from `root`. `read` returns an empty text for a missing file.
    fn read(root: &str, read: impl Fn(&str) -> String) -> Self {
        let (mut modules, mut unread) = (BTreeMap::new(), vec![(Vec::new(), root.to_owned())]);
        while let Some((at, text)) = unread.pop() {
            assert!(!text.is_empty(), "module {at:?} has no file");
            let code = production_code(&text);
            for line in code.lines().filter_map(|line| line.strip_suffix(';')) {
                if let [.., "mod", child] = line.split(' ').collect::<Vec<_>>()[..] {
                    let child = [&at[..], &[child.to_owned()]].concat();
                    let file = child.join("/");
                    let text = read(&format!("{file}.rs")) + &read(&format!("{file}/mod.rs"));
                    unread.push((child, text));
                }
            }
            modules.insert(at, code);
        }
        Self(modules)
    }

    /// Makes a path in the file of module `at` relative to the root, if it stays in the crate.
    fn absolute(&self, at: &[String], path: &[String]) -> Option<ModulePath> {
        let up = path.iter().take_while(|part| *part == "super").count();
        let whole = [&at[..at.len().saturating_sub(up)], &path[up..]].concat();
        match path[0].as_str() {
            "crate" => Some(path[1..].to_vec()),
            _ => (up > 0 || self.0.contains_key(&whole[..=at.len()])).then_some(whole),
        }
    }

    /// The modules that define what an absolute path names. Only a file with submodules, or the
    /// root, is looked through.
    fn origins(&self, path: &[String], depth: usize) -> Vec<ModulePath> {
        let known = (0..=path.len()).rev().find(|n| self.0.contains_key(&path[..*n]));
        let (at, rest) = path.split_at(known.unwrap_or_default());
        let is_parent = self.0.keys().any(|other| other.len() > at.len() && other.starts_with(at));
        let Some(name) = rest.first().filter(|_| is_parent && depth < 8) else {
            return vec![at.to_vec()];
        };
        let (code, mut sources) = (&self.0[at], Vec::new());
        let is_mentioned =
            code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|w| w == name);
        for item in code.split(';') {
            let is_alias =
                [" =", "<"].iter().any(|end| item.contains(&format!("type {name}{end}")));
            let is_use =
                item.lines().any(|line| line.starts_with("use ") || line.contains(" use "));
            for (source, brought) in paths(item) {
                if is_alias || is_use && brought == *name {
                    sources.push(source);
                } else if is_use && brought.is_empty() && !is_mentioned {
                    sources.push([&source[..], rest].concat());
                }
            }
        }
        if sources.is_empty() {
            return vec![at.to_vec()];
        }
        let sources = sources.iter().filter_map(|source| self.absolute(at, source));
        sources.flat_map(|source| self.origins(&source, depth + 1)).collect()
    }

    /// The imports between groups of files. `depth` says how much of a path names its group.
    fn graph(&self, depth: impl Fn(&[String]) -> usize) -> Graph {
        let group = |path: &[String]| path[..depth(path).min(path.len())].join("::");
        let mut graph = Graph::default();
        for (at, code) in &self.0 {
            let named = paths(code).into_iter().filter_map(|(path, _)| self.absolute(at, &path));
            let origins = named.flat_map(|path| self.origins(&path, 0));
            let imports = origins.filter(|origin| !origin.starts_with(at));
            graph.0.entry(group(at)).or_default().extend(imports.map(|origin| group(&origin)));
        }
        graph
    }

    /// The graph of the top modules, in which the children of `folders` stand for themselves.
    fn top_modules(&self, folders: &[&str]) -> Graph {
        self.graph(|path| 1 + usize::from(path.first().is_some_and(|it| folders.contains(&&**it))))
    }

    /// The circles between whole folders, and those between the children of `opened`. Two folders
    /// can import each other although their children form no circle.
    fn circles(&self, opened: &[&str]) -> Vec<String> {
        let mut circles = self.top_modules(&[]).circles_above(1);
        circles.extend(self.top_modules(opened).circles_above(1));
        Vec::from_iter(circles)
    }
}

#[derive(Default)]
struct Graph(BTreeMap<String, BTreeSet<String>>);

impl Graph {
    fn reached_from<'a>(&'a self, start: &'a str) -> BTreeSet<&'a str> {
        let (mut reached, mut next) = (BTreeSet::new(), vec![start]);
        while let Some(module) = next.pop() {
            if reached.insert(module) {
                next.extend(self.0[module].iter().map(String::as_str));
            }
        }
        reached
    }

    /// The strongly connected components of more than `size` modules, each with its imports.
    fn circles_above(&self, size: usize) -> BTreeSet<String> {
        let reached: BTreeMap<_, _> =
            self.0.keys().map(|module| (module.as_str(), self.reached_from(module))).collect();
        let circles = reached.iter().map(|(module, others)| {
            others.iter().copied().filter(|it| reached[it].contains(module)).collect::<Vec<_>>()
        });
        let describe = |circle: Vec<&str>| {
            let line = |module: &&str| {
                let imports = |it: &&&str| *it != module && self.0[*module].contains(**it);
                format!(
                    "  {module} imports {:?}",
                    circle.iter().filter(imports).collect::<Vec<_>>()
                )
            };
            circle.iter().map(line).collect::<Vec<_>>().join("\n")
        };
        circles.filter(|circle| circle.len() > size).map(describe).collect()
    }
}

#[test]
fn no_crate_has_a_large_circle() {
    let (roots, mut found) = (arrows::crate_roots(), Vec::new());
    assert!(roots.iter().any(|root| root.ends_with("server/client/src/lib.rs")), "{roots:?}");
    for root in &roots {
        let code = Crate::at(root);
        let mut circles = code.top_modules(&[]).circles_above(CIRCLE_MAX);
        circles.extend(code.graph(<[String]>::len).circles_above(CIRCLE_MAX));
        found.extend(circles.iter().map(|circle| format!("{}:\n{circle}", root.display())));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn some_crates_have_no_circle_at_all() {
    for (folder, opened) in WITHOUT_CIRCLES {
        let code = Crate::at(&Path::new(folder).join("lib.rs"));
        let graph = code.top_modules(opened);
        assert!(graph.0.values().any(|imports| imports.len() > 3), "{folder} is not understood");
        let circles = code.circles(opened);
        assert!(circles.is_empty(), "{folder}:\n{}", circles.join("\n\n"));
    }
}

#[test]
fn folders_that_import_each_other_through_different_files_are_a_circle() {
    let files = BTreeMap::from([
        ("a/mod.rs", "mod high;\nmod low;"),
        ("a/high.rs", "use crate::b::middle::M;"),
        ("a/low.rs", "struct L;"),
        ("b/mod.rs", "mod middle;"),
        ("b/middle.rs", "use crate::a::low::L;"),
    ]);
    let read = |file: &str| files.get(file).copied().unwrap_or("").to_owned();
    let code = Crate::read("mod a;\nmod b;", read);
    assert_eq!(code.circles(&["a", "b"]).len(), 1);
}

#[test]
fn a_circle_is_found_however_its_last_edge_is_written() {
    let lib = "mod top;\nmod leader;\npub use top::{A, B as C};\npub use top::*;\ntype R = top::A;";
    for (low, closes) in [
        ("use crate::top::A;", true),
        ("use crate::top::{self, A as Z};", true),
        ("use crate::{\n    leader::{low::X},\n    top,\n};", true),
        ("fn f() { super::super::top::g() }", true),
        ("use crate::A;", true),
        ("use crate::C;", true),
        ("use crate::FromTheGlob;", true),
        ("use super::Imported;", true),
        ("struct S(crate::R);", true),
        ("#[cfg(test)]\nmod tests;\nuse crate::top;", true),
        ("#[cfg(test)]\nmod tests {\n    use a::b;\n\n    use crate::top;\n}", false),
        ("/// See [`crate::top`].\nuse other::top;", false),
    ] {
        let files = BTreeMap::from([
            ("top.rs", "use crate::leader::mid::M;"),
            ("leader/mod.rs", "pub(crate) mod mid;\nmod low;\nuse crate::top::Imported;"),
            ("leader/mid.rs", "use super::low;"),
            ("leader/low.rs", low),
        ]);
        let code = Crate::read(lib, |file| files.get(file).copied().unwrap_or("").to_owned());
        let graph = code.graph(<[String]>::len);
        assert_eq!(graph.circles_above(2).len(), usize::from(closes), "{low}");
        assert!(graph.circles_above(3).is_empty(), "{low}");
    }
}
