//! Adds to an error about a CEL expression the line that is wrong, with a caret under the column.
//!
//! The policy `cel` reports a position only as part of its error message. So this file parses that
//! message, and looks the expression up in the settings that were refused.

use super::rules::{MAX_TTL, MESSAGE_EXPRESSIONS, NOT_BEFORE, RULES, texts};
use crate::escape::escape;
use crate::failure::Failure;
use leasehold_wire::api::Settings;

/// The most characters that are shown of a line. If the terminal wrapped it, the caret would point
/// at the wrong place.
const WIDTH: usize = 70;

/// Adds an excerpt for each position in `settings` that the message of `failure` names. A failure
/// that names none is returned unchanged.
#[must_use]
pub fn point_at_mistakes(failure: Failure, settings: &Settings) -> Failure {
    let detail = failure.detail();
    let excerpts: String = detail.split("; ").filter_map(|one| excerpt(one, settings)).collect();
    if excerpts.is_empty() { failure } else { Failure::WithExcerpt(Box::new(failure), excerpts) }
}

/// The excerpt for one part of the message. After the setting's key, that part reads `rule N, line
/// L, column C: ...` for a list of expressions, and `line L, column C: ...` for a single one. The
/// numbers count from 1.
fn excerpt(problem: &str, settings: &Settings) -> Option<String> {
    let index = |number: &str| number.parse::<usize>().ok()?.checked_sub(1);
    let in_list = |list| Some((list, problem.split_once(&format!("`{list}`: rule "))?.1));
    let single = |key| Some((key, problem.split_once(&format!("`{key}`: line "))?.1));
    let (expression, position) = match [RULES, MESSAGE_EXPRESSIONS].into_iter().find_map(in_list) {
        Some((list, rest)) => {
            let (rule, position) = rest.split_once(", line ")?;
            (texts(settings, list).get(index(rule)?)?, position)
        }
        None => {
            let (key, position) = [NOT_BEFORE, MAX_TTL].into_iter().find_map(single)?;
            (texts(settings, key).first()?, position)
        }
    };
    let (line, rest) = position.split_once(", column ")?;
    let (column, _) = rest.split_once(':')?;
    let line = expression.split('\n').nth(index(line)?)?;
    Some(with_caret(line.trim_end(), index(column)?))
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
        for (problem, shown) in [
            ("`rules`: rule 1, line 2, column 9: no", Some("\n   'ü' == b\n          ^")),
            ("`rules`: rule 2, line 1, column 7: no", Some("\n  '\\u{1b}' + c\n             ^")),
            ("`max_ttl`: line 1, column 6: no", Some("\n  ttl +\n       ^")),
            ("`max_ttl`: line 1, column 9999: no", Some("\n  ttl +\n       ^")),
            ("`rules`: rule 3, line 1, column 1: no", None),
            ("`rules`: rule 1, line 0, column 1: no", None),
            ("`messages`: too many", None),
        ] {
            assert_eq!(excerpt(problem, &settings).as_deref(), shown, "{problem}");
        }
    }

    #[test]
    fn a_long_line_is_cut_around_the_mistake() {
        let line = format!("{0}?{0}", "a".repeat(500));
        let (before, after, indent) = ("a".repeat(35), "a".repeat(34), " ".repeat(36));
        assert_eq!(with_caret(&line, 500), format!("\n  …{before}?{after}…\n  {indent}^"));
    }
}
