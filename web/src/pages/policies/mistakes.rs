//! Finds the mistakes that the built-in policy `cel` has reported in an expression, so that the
//! editor can mark their positions.

use leasehold_wire::api::PolicyProblem;

/// The message about a mistake, and the line of source in which it lies. The line is split into the
/// text before the mistake, the character to mark, and the text after it.
pub(super) struct Mistake {
    pub(super) sentence: String,
    pub(super) before: String,
    pub(super) marked: char,
    pub(super) after: String,
}

impl Mistake {
    /// Finds the mistakes of the expression `source`, which is the setting `key`, or in a list its
    /// item `rule`.
    pub(super) fn find(
        problems: &[PolicyProblem],
        key: &str,
        rule: Option<usize>,
        source: &str,
    ) -> Vec<Self> {
        let own =
            problems.iter().filter(|it| it.setting.as_deref() == Some(key) && it.rule == rule);
        own.filter_map(|problem| Self::of(problem, source)).collect()
    }

    fn of(problem: &PolicyProblem, source: &str) -> Option<Self> {
        let (line, index) = problem.place_in(source)?;
        let mut rest = line.chars();
        let before = rest.by_ref().take(index).collect();
        // If something is missing at the end of the line, there is no character there, so a space
        // is marked.
        let marked = rest.next().unwrap_or(' ');
        let sentence =
            format!("Line {}, column {}: {}", problem.line?, problem.column?, problem.message);
        Some(Self { sentence, before, marked, after: rest.collect() })
    }
}
