//! Adds to an error about a setting, such as a CEL rule, the line that is wrong, with a caret under
//! the column.

use super::rules::texts;
use crate::escape::escape;
use crate::failure::Failure;
use leasehold_wire::api::{PolicyProblem, Settings};

/// The most characters that are shown of a line. If the terminal wrapped it, the caret would point
/// at the wrong place.
const WIDTH: usize = 70;

/// Adds an excerpt for each position in `settings` that `failure` names. A failure that names none
/// is returned unchanged.
#[must_use]
pub fn point_at_mistakes(failure: Failure, settings: &Settings) -> Failure {
    let problems = failure.policy_problems().to_vec();
    with_excerpts(failure, &problems, settings)
}

/// Adds an excerpt of `settings` for each of the `problems` that has a position.
pub(super) fn with_excerpts(
    failure: Failure,
    problems: &[PolicyProblem],
    settings: &Settings,
) -> Failure {
    let excerpts: String = problems.iter().filter_map(|one| excerpt(one, settings)).collect();
    if excerpts.is_empty() { failure } else { Failure::WithExcerpt(Box::new(failure), excerpts) }
}

fn excerpt(problem: &PolicyProblem, settings: &Settings) -> Option<String> {
    let index = problem.rule.unwrap_or(1).checked_sub(1)?;
    let text = texts(settings, problem.setting.as_deref()?).get(index)?;
    let (line, column) = problem.place_in(text)?;
    Some(with_caret(line.trim_end(), column))
}

/// Two indented lines: the part of `line` around `column`, and a caret under that column.
fn with_caret(line: &str, column: usize) -> String {
    let visible = |c: char| match c {
        ' ' | '\t' => " ".to_owned(),
        _ => escape(&c.to_string()),
    };
    let characters: Vec<String> = line.chars().map(visible).collect();
    let column = column.min(characters.len());
    let end = (column + WIDTH / 2).max(WIDTH).min(characters.len());
    let start = end.saturating_sub(WIDTH);
    let ellipsis = |is_cut: bool| if is_cut { "…" } else { "" };
    let before = format!("{}{}", ellipsis(start > 0), characters[start..column].concat());
    let after = characters[column..end].concat() + ellipsis(end < characters.len());
    let indent = " ".repeat(before.chars().count());
    format!("\n  {before}{after}\n  {indent}^")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_caret_is_under_the_character_that_the_policy_names() {
        let settings = json!({"rules": ["a &&\r\n\t'ü' == b", "'\u{1b}' + c"], "max_ttl": "ttl +"});
        let settings: Settings = serde_json::from_value(settings).expect("settings");
        for (setting, rule, line, column, shown) in [
            ("rules", Some(1), Some(2), Some(9), Some("\n   'ü' == b\n          ^")),
            ("rules", Some(2), Some(1), Some(7), Some("\n  '\\u{1b}' + c\n             ^")),
            ("max_ttl", None, Some(1), Some(6), Some("\n  ttl +\n       ^")),
            ("max_ttl", None, Some(1), Some(9999), Some("\n  ttl +\n       ^")),
            ("rules", Some(3), Some(1), Some(1), None),
            ("rules", Some(1), Some(0), Some(1), None),
            ("rules", None, None, None, None),
        ] {
            let setting = Some(setting.to_owned());
            let problem = PolicyProblem { setting, rule, line, column, message: String::new() };
            assert_eq!(excerpt(&problem, &settings).as_deref(), shown, "{problem:?}");
        }
    }

    #[test]
    fn a_long_line_is_cut_around_the_mistake() {
        let line = format!("{0}?{0}", "a".repeat(500));
        let (before, after, indent) = ("a".repeat(35), "a".repeat(34), " ".repeat(36));
        assert_eq!(with_caret(&line, 500), format!("\n  …{before}?{after}…\n  {indent}^"));
    }
}
