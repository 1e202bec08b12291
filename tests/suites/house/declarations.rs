//! Reads the modules, imports and types of crates from their sources, as rustfmt lays them out.
//!
//! A full parser would cost each build many seconds, and would not expand the macros either.

use std::collections::BTreeMap;
use std::path::Path;

use crate::files::text;

/// The line in the shape of a type that programs can build or match in full.
pub(crate) const EXHAUSTIVE: &str = "exhaustive";

const NON_EXHAUSTIVE: &str = "#[non_exhaustive]";
const HIDDEN: &str = "#[doc(hidden)]";

/// The items of some crates. The *home* of an item is the path at which it is declared.
#[derive(Default)]
pub(crate) struct Crates {
    /// The items by their homes.
    items: BTreeMap<String, Item>,
    /// The type that a macro declares, by the macro's name.
    templates: BTreeMap<String, Declaration>,
    /// Each `pub use` that ends in `*`, as its module and its target.
    globs: Vec<(String, String)>,
}

struct Item {
    is_public: bool,
    kind: Kind,
}

enum Kind {
    Module,
    /// A name that a `use` gives to this path.
    Import(String),
    /// A type with this shape.
    Type(Vec<String>),
}

impl Crates {
    /// Adds a crate, after those that it re-exports. `folder` holds the files of its modules.
    pub(crate) fn add(&mut self, name: &str, source: &str, folder: &Path) {
        self.items.insert(name.to_owned(), Item { is_public: true, kind: Kind::Module });
        self.read_module(name, &blocks(&code_lines(source)), folder);
        for (module, target) in std::mem::take(&mut self.globs) {
            let Some(target) = self.home(&module, &target) else { continue };
            for name in self.public_names(&target) {
                self.add_import(&module, &format!("{target}::{name}"), true);
            }
        }
    }

    /// The home of what `path` means inside `module`, if that is an item of these crates.
    pub(crate) fn home(&self, module: &str, path: &str) -> Option<String> {
        let mut reached = module.to_owned();
        for name in path.split("::") {
            let is_crate = self.items.contains_key(name);
            reached = match name {
                "self" => continue,
                "super" => parent(&reached).to_owned(),
                "crate" => module.split("::").next()?.to_owned(),
                _ if is_crate => name.to_owned(),
                _ => {
                    let child = format!("{reached}::{name}");
                    match &self.items.get(&child)?.kind {
                        Kind::Import(target) => self.home(&reached, target)?,
                        Kind::Module | Kind::Type(_) => child,
                    }
                }
            };
        }
        Some(reached)
    }

    /// The public paths of each type by its home, the shortest first.
    pub(crate) fn public_types(&self) -> BTreeMap<String, Vec<String>> {
        let mut types: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let crates = self.items.keys().filter(|home| !home.contains("::"));
        let mut paths: Vec<String> = crates.cloned().collect();
        while let Some(path) = paths.pop() {
            let Some(home) = self.home("", &path) else { continue };
            if matches!(self.items[&home].kind, Kind::Module) {
                paths.extend(self.public_names(&home).iter().map(|name| format!("{path}::{name}")));
            } else {
                types.entry(home).or_default().push(path);
            }
        }
        for paths in types.values_mut() {
            paths.sort_by_key(|path| (path.len(), path.clone()));
        }
        types
    }

    /// What programs see of a type: [`EXHAUSTIVE`] if it is, its head, and its fields or variants.
    /// `names` says by their homes what to call the types in there, because several share a name.
    pub(crate) fn shape(&self, home: &str, names: &BTreeMap<String, String>) -> Vec<String> {
        let Kind::Type(shape) = &self.items[home].kind else { return Vec::new() };
        shape.iter().map(|line| self.renamed(parent(home), line, names)).collect()
    }

    fn renamed(&self, module: &str, line: &str, names: &BTreeMap<String, String>) -> String {
        let ends_path = |c: char| !c.is_alphanumeric() && c != '_' && c != ':';
        let mut renamed = String::new();
        for piece in line.split_inclusive(ends_path) {
            let path = piece.trim_end_matches(ends_path);
            let known = self.home(module, path).and_then(|home| names.get(&home));
            // A variant can be called like a type.
            let is_variant = renamed.is_empty();
            match known {
                Some(name) if !is_variant => renamed.push_str(name),
                _ => renamed.push_str(last_name(path)),
            }
            renamed.push_str(&piece[path.len()..]);
        }
        renamed
    }

    fn public_names(&self, module: &str) -> Vec<String> {
        let children = self.items.iter().filter(|(home, _)| parent(home) == module);
        let public = children.filter(|(_, item)| item.is_public);
        public.map(|(home, _)| last_name(home).to_owned()).collect()
    }

    fn read_module(&mut self, module: &str, items: &[Lines<'_>], folder: &Path) {
        for &block in items {
            let line = one_line(block);
            let declaration = Declaration::of(block);
            let (is_public, head) = split_visibility(&declaration.head);
            if let Some(name) = head.strip_prefix("mod ") {
                let home = format!("{module}::{name}");
                let folder = folder.join(name);
                let source = text(&folder.with_extension("rs")) + &text(&folder.join("mod.rs"));
                self.read_module(&home, &body(block), &folder);
                self.read_module(&home, &blocks(&code_lines(&source)), &folder);
                self.items.insert(home, Item { is_public, kind: Kind::Module });
            } else if let Some(tree) = split_visibility(&line).1.strip_prefix("use ") {
                for import in imports(tree) {
                    self.add_import(module, &import, is_public);
                }
            } else if let Some(name) = head.strip_prefix("macro_rules! ") {
                let expansions = body(block).into_iter().flat_map(body);
                let template = expansions.map(Declaration::of).find(|it| it.as_type().is_some());
                self.templates.extend(template.map(|template| (format!("{name}!"), template)));
            } else {
                let expanded = self.templates.get(head).map(|template| template.expand(block));
                if let Some((name, shape)) = expanded.as_ref().unwrap_or(&declaration).as_type() {
                    let item = Item { is_public: true, kind: Kind::Type(shape) };
                    self.items.insert(format!("{module}::{name}"), item);
                }
            }
        }
    }

    fn add_import(&mut self, module: &str, import: &str, is_public: bool) {
        let path = import.trim_end_matches("::self");
        let (target, name) = path.split_once(" as ").unwrap_or((path, last_name(path)));
        // A function can be called like its module, as `parse::parse` is.
        let refers_to_itself = target.split("::").next() == Some(name);
        if name == "*" && is_public {
            self.globs.push((module.to_owned(), parent(target).to_owned()));
        } else if !refers_to_itself {
            let item = Item { is_public, kind: Kind::Import(target.to_owned()) };
            self.items.entry(format!("{module}::{name}")).or_insert(item);
        }
    }
}

/// An item's text before its brace, and each entry between its braces.
struct Declaration {
    head: String,
    members: Vec<String>,
}

impl Declaration {
    fn of(block: Lines<'_>) -> Self {
        let head = before(&one_line(block), " {").to_owned();
        Self { head, members: body(block).into_iter().map(member).collect() }
    }

    /// Fills a macro's template. A call gives more members, and a name if the template has none.
    fn expand(&self, call: Lines<'_>) -> Self {
        let mut head = self.head.clone();
        let mut given = Self::of(call);
        if head.contains("$name") {
            let named = body(call).first().copied().expect("the call has a line for the name");
            given = Self::of(named);
            let name = given.head.rsplit(' ').next().unwrap_or_default();
            let attributes = given.head.trim_end_matches(name);
            head = format!("{attributes}{}", head.replace("$name", name));
        }
        Self { head, members: [self.members.clone(), given.members].concat() }
    }

    /// The name and the shape, if this declares a public type.
    fn as_type(&self) -> Option<(&str, Vec<String>)> {
        let is_marked = self.head.starts_with(NON_EXHAUSTIVE);
        let unmarked = self.head.trim_start_matches(NON_EXHAUSTIVE).trim_start();
        let (keyword, named) = unmarked.strip_prefix("pub ")?.split_once(' ')?;
        let name = named.split(['<', '(', ' ']).next()?;
        let rest = &named[name.len()..];
        let members: Vec<&str> = match keyword {
            "struct" => self.members.iter().filter_map(|it| it.strip_prefix("pub ")).collect(),
            "enum" | "type" => self.members.iter().map(String::as_str).collect(),
            _ => return None,
        };
        let is_private_tuple = keyword == "struct" && rest.contains('(') && !rest.contains("(pub ");
        let has_private_field = is_private_tuple || members.len() < self.members.len();

        let mut shape = Vec::new();
        if !is_marked && !has_private_field && keyword != "type" {
            shape.push(EXHAUSTIVE.to_owned());
        }
        if !has_private_field {
            shape.push(format!("{keyword}{rest}"));
        }
        shape.extend(members.into_iter().map(str::to_owned));
        Some((name, shape))
    }
}

type Lines<'a> = &'a [&'a str];

/// Leaves out comments, the repetitions in macros, and the attributes that do not matter here.
pub(crate) fn code_lines(source: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut is_in_attribute = false;
    for line in source.lines().map(|line| before(line, " // ").trim_end()) {
        let code = line.trim_start();
        let matters = code == NON_EXHAUSTIVE || code == HIDDEN;
        if is_in_attribute || (code.starts_with("#[") && !matters) {
            is_in_attribute = !code.ends_with(']');
        } else if !code.is_empty() && !code.starts_with("//") && !code.starts_with('$') {
            lines.push(line);
        }
    }
    lines
}

/// Splits lines into the items, fields or variants that begin at the depth of the first line.
fn blocks(lines: Lines<'_>) -> Vec<Lines<'_>> {
    let depth = lines.first().copied().map_or(0, indentation);
    let belong_together = |previous: &&str, line: &&str| {
        let code = line.trim_start();
        let follows_attribute = previous.trim_start().starts_with("#[");
        let continues = code.starts_with(['{', '}', ')', ']', '>']) || code == "where";
        follows_attribute || continues || indentation(line) > depth
    };
    lines.chunk_by(belong_together).collect()
}

/// The blocks between the braces of a block.
fn body(block: Lines<'_>) -> Vec<Lines<'_>> {
    let opening = block.iter().position(|line| line.ends_with('{'));
    let inner = opening.and_then(|opening| block.get(opening + 1..block.len() - 1));
    blocks(inner.unwrap_or_default())
}

/// A block as rustfmt would write it if it fitted on a line, without the last punctuation.
fn one_line(block: Lines<'_>) -> String {
    let trimmed: Vec<&str> = block.iter().map(|line| line.trim()).collect();
    let mut line = trimmed.join(" ");
    for (broken, joined) in [("( ", "("), (", )", ")"), ("< ", "<"), (", >", ">"), (", }", " }")] {
        line = line.replace(broken, joined);
    }
    line.trim_end_matches([',', ';']).to_owned()
}

/// A field or a variant, without its word in JSON and without an attribute inside its parentheses.
fn member(block: Lines<'_>) -> String {
    let line = one_line(block);
    let line = before(&line, " = \"");
    match line.split_once("(#[").zip(line.split_once("] ")) {
        Some(((variant, _), (_, fields))) => format!("{variant}({fields}"),
        None => line.to_owned(),
    }
}

/// Whether an item is public, and its text after the visibility. A hidden item is not public.
fn split_visibility(item: &str) -> (bool, &str) {
    let shown = item.trim_start_matches(HIDDEN).trim_start();
    match shown.split_once(' ') {
        Some(("pub" | "pub(crate)" | "pub(super)", rest)) => (item.starts_with("pub "), rest),
        _ => (false, shown),
    }
}

/// Turns `a::{B, c::{D as E}}` into `a::B` and `a::c::D as E`.
fn imports(tree: &str) -> Vec<String> {
    let mut prefixes: Vec<&str> = Vec::new();
    let mut found = Vec::new();
    for piece in tree.split_inclusive(['{', '}', ',']) {
        let part = piece.trim_matches(['{', '}', ',', ' ']);
        if piece.ends_with('{') {
            prefixes.push(part);
        } else if !part.is_empty() {
            found.push(format!("{}{part}", prefixes.concat()));
        }
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }
    found
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn before<'a>(line: &'a str, mark: &str) -> &'a str {
    line.split_once(mark).map_or(line, |(start, _)| start)
}

fn parent(path: &str) -> &str {
    path.rsplit_once("::").map_or("", |(parent, _)| parent)
}

fn last_name(path: &str) -> &str {
    path.rsplit_once("::").map_or(path, |(_, name)| name)
}
