//! Where in an expression the `cel` policy found a mistake.

/// A mistake, with its line cut into three around the character that it points at.
#[derive(PartialEq)]
pub(super) struct Mistake {
    pub(super) sentence: String,
    pub(super) before: String,
    pub(super) marked: char,
    pub(super) after: String,
}

impl Mistake {
    /// Reads the problems that start with `prefix`. The API has them only in a refusal's detail.
    pub(super) fn find(detail: &str, prefix: &str, source: &str) -> Vec<Self> {
        let (_, problems) = detail.split_once("refuses the settings: ").unwrap_or_default();
        let own = problems.split("; ").filter_map(|problem| problem.strip_prefix(prefix));
        own.filter_map(|problem| Self::read(problem, source)).collect()
    }

    /// Reads `line L, column C: what is wrong`. Both count from 1, and columns count characters.
    fn read(problem: &str, source: &str) -> Option<Self> {
        let index = |number: &str| number.parse::<usize>().ok()?.checked_sub(1);
        let (position, what) = problem.split_once(": ")?;
        let (line, column) = position.strip_prefix("line ")?.split_once(", column ")?;
        let mut rest = source.split('\n').nth(index(line)?)?.chars();
        let before = rest.by_ref().take(index(column)?).collect();
        // What is missing at the end has no character to mark.
        let marked = rest.next().unwrap_or(' ');
        let sentence = format!("Line {line}, column {column}: {what}");
        Some(Self { sentence, before, marked, after: rest.collect() })
    }
}
