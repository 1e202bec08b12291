//! `policy new`: creates a project for a custom policy from a template that is embedded in the
//! binary. The project builds without Leasehold's repository.

use crate::escape::escape;
use crate::failure::Failure;
use crate::output::Output;
use serde_json::json;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{self, Path};

/// Writes a project in `language` to `dir`, and prints the next steps. The directory must be new,
/// or empty apart from `.git`.
pub fn new(dir: &Path, language: &str, output: Output) -> Result<(), Failure> {
    let wrong = |why: &str| Failure::Usage(escape(&format!("{}: {why}", dir.display())));
    let whole = fs::canonicalize(dir).or_else(|_| path::absolute(dir)).unwrap_or_default();
    let name = whole.file_name().and_then(|name| name.to_str()).filter(|name| is_name(name));
    let name = name.ok_or_else(|| {
        wrong(
            "the policy is named after the folder, so the folder's name must begin with a letter \
             and use only a-z, 0-9, - and _",
        )
    })?;
    if fs::read_dir(dir).is_ok_and(|files| files.flatten().any(|file| file.file_name() != ".git")) {
        return Err(wrong("the folder is not empty: name a new folder"));
    }
    let files = leasehold_builtin_policies::project(language, name).unwrap_or_default();
    for (file, text) in &files {
        let path = dir.join(file);
        write(&path, text)
            .map_err(|error| Failure::Local(escape(&format!("{}: {error}", path.display()))))?;
    }
    let files: Vec<_> = files.iter().map(|(file, _)| *file).collect();
    let source = files.iter().find(|file| file.starts_with("policy.") || **file == "src/lib.rs");
    let (flag, remark) = match language {
        "javascript" | "python" => {
            (" --large", "\nThe push needs nodes that run with `leasehold serve --large-policies`.")
        }
        _ => ("", ""),
    };
    output.show(&json!({"name": name, "files": files}), |_| {
        format!(
            "The rule is in {}. In that folder, run:\n  ./build\n  leasehold policy test policy.wasm --cases cases.json{flag}\n  leasehold policy push {name} policy.wasm{remark}",
            escape(&dir.join(source.unwrap_or(&"")).display().to_string())
        )
    })
}

/// Whether `name` is valid both for a policy and for a Rust crate.
fn is_name(name: &str) -> bool {
    leasehold_wire::api::policy_version::is_name(name)
        && name.starts_with(char::is_alphabetic)
        && !name.contains('.')
}

/// Creates a file, and makes it executable if it is a script.
fn write(path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    let mode = if text.starts_with("#!") { 0o777 } else { 0o666 };
    File::options().write(true).create_new(true).mode(mode).open(path)?.write_all(text.as_bytes())
}
