//! A released version of the policy interface never changes, because stored policies are compiled
//! against it.

use std::fs;
use std::path::Path;

use crate::files::{root, text};

/// Each released version of the policy interface, and its copy from the release.
const INTERFACES: &[(&str, &str)] = &[
    ("plugins/wit/policy.wit", "tests/data/policy-0.1.0.wit"),
    ("plugins/wit/0.2.0/policy.wit", "tests/data/policy-0.2.0.wit"),
];

/// The lines of a WIT file, without comments and empty lines.
fn code_lines(source: &str) -> Vec<&str> {
    let lines = source.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code));
    lines.map(str::trim_end).filter(|code| !code.is_empty()).collect()
}

#[test]
fn released_policy_interfaces_change_only_in_their_comments() {
    for (current, released) in INTERFACES {
        let current_source = text(Path::new(current));
        let released_source = fs::read_to_string(root().join(released)).expect("the copy is there");
        assert_eq!(code_lines(&current_source), code_lines(&released_source), "{current}");
    }
}
