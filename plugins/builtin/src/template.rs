//! Makes the files of a new policy project, for `leasehold policy new`.
//!
//! A project is a renamed copy of one of the examples in `plugins/examples`, together with the
//! language's SDK and the WIT interface, so that it builds outside this repository.

use crate::{WIT, WIT_WITH_FACTS};

/// The languages that [`project`] has a template for.
pub const LANGUAGES: [&str; 5] = ["rust", "c", "assemblyscript", "javascript", "python"];

/// Embeds files of the folder `plugins/FROM`. Gives a list with the path of each file in the new
/// project, which is below `TO`, and its text.
macro_rules! files {
    ($from:literal => $to:literal: $($file:literal),*) => {
        vec![$((concat!($to, $file), include_str!(concat!("../../", $from, $file)))),*]
    };
}

/// The summary that every example has in its description. It is replaced in a new project, where it
/// would be wrong as soon as the author changes the code.
const SUMMARY: &str = "Requires a ticket, sheds on a long queue and caps the TTL";

/// The path and the text of each file of a new project, or `None` for an unknown language. The
/// project's script `build` makes `policy.wasm`.
#[must_use]
pub fn project(language: &str, name: &str) -> Option<Vec<(&'static str, String)>> {
    let mut files = match language {
        "rust" => [
            files!("examples/rust/" => "": "build", "cases.json", "Cargo.toml", ".cargo/config.toml", "src/lib.rs"),
            files!("sdk/" => "sdk/": "Cargo.toml", "README.md", "src/lib.rs", "src/bump.rs", "src/facts.rs", "src/key.rs",
                "src/outcome.rs", "src/panic.rs", "src/request.rs", "src/settings.rs", "src/testing.rs"),
        ]
        .concat(),
        "c" => files!("examples/c/" => "": "build", "cases.json", "policy.c", "leasehold.h"),
        "assemblyscript" => {
            files!("examples/assemblyscript/" => "": "build", "cases.json", "policy.ts", "leasehold.ts", "transform.mjs")
        }
        "javascript" => {
            files!("examples/javascript/" => "": "build", "cases.json", "policy.js", "leasehold.js")
        }
        "python" => {
            files!("examples/python/" => "": "build", "cases.json", "policy.py", "leasehold.py")
        }
        _ => return None,
    };
    files.extend([
        ("wit/policy.wit", WIT),
        ("wit/0.2.0/policy.wit", WIT_WITH_FACTS),
        (".gitignore", "/policy.wasm\n/target/\n"),
    ]);
    let own = |(path, text): (&'static str, &str)| {
        let text = text.replace(SUMMARY, &format!("The policy {name}"));
        let text = text.replace(&format!("example-{language}"), name);
        // Points a Rust project at its own copy of the SDK. The empty `[workspace]` table lets it
        // build even in a folder below another Cargo workspace.
        (path, text.replace(r#""../../sdk" }"#, "\"sdk\" }\n\n[workspace]"))
    };
    Some(files.into_iter().map(own).collect())
}
