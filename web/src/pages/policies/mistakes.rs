//! Finds the mistakes that the built-in policy `cel` has reported in an expression, so that the
//! editor can mark their positions.
//!
//! The API has no structured form for them, so they are parsed from the text of its error. That
//! text contains `refuses the settings: `, followed by the problems with `; ` between them.

/// The message about a mistake, and the line of source in which it lies. The line is split into the
/// text before the mistake, the character to mark, and the text after it.
pub(super) struct Mistake {
    pub(super) sentence: String,
    pub(super) before: String,
    pub(super) marked: char,
    pub(super) after: String,
}

impl Mistake {
    /// Finds the mistakes of the expression `source` in the error text `detail`. Its problems are
    /// those that start with `prefix`, which names the setting and the rule.
    pub(super) fn find(detail: &str, prefix: &str, source: &str) -> Vec<Self> {
        let (_, problems) = detail.split_once("refuses the settings: ").unwrap_or_default();
        let own = problems.split("; ").filter_map(|problem| problem.strip_prefix(prefix));
        own.filter_map(|problem| Self::read(problem, source)).collect()
    }

    /// Parses `line L, column C: what is wrong`. Lines and columns count from 1, and columns count
    /// characters.
    fn read(problem: &str, source: &str) -> Option<Self> {
        let index = |number: &str| number.parse::<usize>().ok()?.checked_sub(1);
        let (position, what) = problem.split_once(": ")?;
        let (line, column) = position.strip_prefix("line ")?.split_once(", column ")?;
        let mut rest = source.split('\n').nth(index(line)?)?.chars();
        let before = rest.by_ref().take(index(column)?).collect();
        // If something is missing at the end of the line, there is no character there, so a space
        // is marked.
        let marked = rest.next().unwrap_or(' ');
        let sentence = format!("Line {line}, column {column}: {what}");
        Some(Self { sentence, before, marked, after: rest.collect() })
    }
}
