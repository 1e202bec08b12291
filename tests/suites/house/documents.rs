//! Documents name only files and headings that exist, and no file holds private notes.

use std::path::{Path, PathBuf};

use crate::files::{all, root, text};

/// Every Markdown file, relative to the root.
fn documents() -> impl Iterator<Item = PathBuf> {
    all().into_iter().filter(|path| path.extension().is_some_and(|ext| ext == "md"))
}

/// The lines outside fenced code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut fenced = false;
    text.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        fenced ^= fence;
        !fence && !fenced
    })
}

/// Words in backticks that name a Markdown file or start with a top-level folder of the repository.
fn quoted_paths(text: &str) -> impl Iterator<Item = &str> {
    let quoted = prose(text).flat_map(|line| line.split('`').skip(1).step_by(2));
    quoted.map(|word| word.trim_start_matches("./")).filter(|word| {
        let ours = match word.split_once('/') {
            Some(("" | ".." | "target", _)) => false,
            Some((folder, _)) => root().join(folder).is_dir(),
            None => word.ends_with(".md"),
        };
        ours && !word.contains([' ', '*', '<', '{', '$', ':', '|', '('])
    })
}

/// The targets of relative links.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let starts = prose(text).flat_map(|line| line.split("](").skip(1));
    starts.filter_map(|rest| rest.split([')', ' ']).next()).filter(|link| !link.contains(':'))
}

/// The anchors of the headings, as GitHub derives them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    prose(text).filter(|line| line.starts_with('#')).map(|heading| {
        let mut anchor = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        anchor
    })
}

/// The paths and links in a document's content that lead nowhere.
fn broken<'a>(document: &Path, content: &'a str) -> Vec<&'a str> {
    let beside = |file: &str| root().join(document.with_file_name(file));
    let paths =
        quoted_paths(content).filter(|path| !root().join(path).exists() && !beside(path).exists());
    let links = links(content).filter(|link| match link.split_once('#') {
        None => !beside(link).exists(),
        Some(("", anchor)) => !anchors(content).any(|found| found == anchor),
        Some((file, anchor)) => !anchors(&text(&beside(file))).any(|found| found == anchor),
    });
    paths.chain(links).collect()
}

#[test]
fn every_path_link_and_anchor_in_a_document_exists() {
    let mut found = Vec::new();
    for document in documents() {
        for target in broken(&document, &text(&document)) {
            found.push(format!("{}: {target}", document.display()));
        }
    }
    assert!(found.is_empty(), "these do not exist:\n{}", found.join("\n"));
}

#[test]
fn broken_references_are_found_and_other_text_is_ignored() {
    let content = "# Is `it` so?\n\
        `tests/run`, `tests/gone`, `gone.md`, `/v1/lock`, `invoice/42`, `server/*/src`\n\
        [a](../README.md#leasehold) [b](../README.md#gone) [c](Cargo.toml) [d](../Cargo.toml)\n\
        [e](#is-it-so) [f](#comment) [g](https://example.org/gone)\n\
        ```sh\n# comment\ncat `tests/nothing`\n```\n";
    assert_eq!(
        broken(Path::new("docs/page.md"), content),
        ["tests/gone", "gone.md", "../README.md#gone", "Cargo.toml", "#comment"]
    );
}

#[test]
fn the_readme_links_the_index_and_the_index_links_every_page() {
    let index_path = Path::new("docs/README.md");
    let readme = text(Path::new("README.md"));
    assert!(links(&readme).any(|link| Path::new(link) == index_path));

    let index = text(index_path);
    for page in documents().filter(|path| path.starts_with("docs") && path != index_path) {
        let linked = links(&index).any(|link| page == index_path.with_file_name(link));
        assert!(linked, "the index does not link {}", page.display());
    }
}

/// Reminders, paths of a developer's machine and registry hosts. Each is written in halves, because
/// this file is checked too.
fn forbidden() -> Vec<String> {
    let halves = [
        ("TO", "DO"),
        ("FIX", "ME"),
        ("XX", "X"),
        ("HA", "CK"),
        ("/wo", "rk/"),
        ("/ro", "ot/"),
        ("/ho", "me/"),
        ("crates", ".io"),
        ("static.", "rust-lang.org"),
        ("pypi", ".org"),
        ("registry.", "npmjs"),
        ("deb.", "debian.org"),
    ];
    halves.iter().map(|(one, two)| format!("{one}{two}")).collect()
}

#[test]
fn no_file_holds_a_word_that_must_not_be_published() {
    let words = forbidden();
    let mut found = Vec::new();
    for path in all() {
        // Lock files must name their registries.
        let generated = path
            .file_name()
            .is_some_and(|name| name == "Cargo.lock" || name == "package-lock.json");
        if generated {
            continue;
        }
        for (number, line) in text(&path).lines().enumerate() {
            for word in words.iter().filter(|word| line.contains(word.as_str())) {
                found.push(format!("{}:{}: {word}", path.display(), number + 1));
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn every_source_file_says_what_it_is_for() {
    for path in all() {
        if path.extension().is_none_or(|ext| ext != "rs") {
            continue;
        }
        let text = text(&path);
        let first = text.lines().find(|line| !line.is_empty()).unwrap_or_default();
        assert!(first.starts_with("//!"), "{} does not start with `//!`", path.display());
    }
}

/// The rows of a document's first table, without its head.
fn first_table(text: &str) -> Vec<&str> {
    let rows = text.lines().skip_while(|line| !line.starts_with("| ---")).skip(1);
    rows.take_while(|line| line.starts_with('|')).collect()
}

#[test]
fn each_guarantee_names_tests_that_exist() {
    let sources = all().into_iter().filter(|path| path.extension() == Some("rs".as_ref()));
    let sources: String = sources.map(|path| text(&path)).collect();
    let manual = text(Path::new("docs/guarantees.md"));
    let list = text(Path::new("tests/guarantees.md"));
    let promises = first_table(&manual);
    let rows = first_table(&list);
    assert!(promises.len() > 10, "{promises:?}");
    assert_eq!(rows.len(), promises.len(), "each promise needs a row in tests/guarantees.md");
    for (promise, row) in promises.into_iter().zip(rows) {
        let (quote, tests) = row.trim_matches(['|', ' ']).split_once(" | ").expect("two cells");
        assert!(promise.contains(quote), "{quote:?} is no part of {promise}");
        for test in tests.split('`').skip(1).step_by(2) {
            assert!(sources.contains(&format!("fn {test}(")), "there is no test {test}");
        }
    }
}
