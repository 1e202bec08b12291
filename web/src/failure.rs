//! The error type of the dashboard. A failure is an error response of the API, or a mistake that
//! the dashboard itself has found in a form.

use crate::format;
use leasehold_wire::api::{Code, PolicyProblem, Problem};

/// The data for one part of a page, or the reason why it is missing. Each part can fail alone: the
/// template shows the failure in its place, and still shows the other parts.
pub(crate) type Block<T> = Result<T, Failure>;

/// What a page shows of a [`Problem`], which is the body of an error response of the API.
///
/// The boxed fields keep it below the 128 bytes at which Clippy calls an error too large.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) status: u16,
    pub(crate) code: Code,
    pub(crate) title: &'static str,
    pub(crate) detail: String,
    /// The name of the invalid field, which the form then marks.
    pub(crate) field: Option<String>,
    /// A word that refines `code`, such as `forgotten` for a record that is no longer kept.
    pub(crate) reason: Option<Box<str>>,
    pub(crate) trace_id: Option<Box<str>>,
    /// The faults of an uploaded policy, or of a binding's settings.
    pub(crate) problems: Box<[PolicyProblem]>,
}

impl Failure {
    pub(crate) fn new(status: u16, code: Code, detail: impl Into<String>) -> Self {
        Problem::new(status, code, detail.into()).into()
    }

    /// A mistake in one field of a form. `detail` must be a whole sentence.
    pub(crate) fn invalid(field: &str, detail: impl Into<String>) -> Self {
        Self { field: Some(field.to_owned()), ..Self::new(400, Code::InvalidRequest, detail) }
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(404, Code::NotFound, detail)
    }

    /// If the API has rejected its own field `theirs`, attributes the failure to the form's field
    /// `ours`, from which the value came.
    pub(crate) fn of_field(self, theirs: &str, ours: &str) -> Self {
        if self.field.as_deref() != Some(theirs) {
            return self;
        }
        Self::invalid(ours, self.detail.replacen(&format!("`{theirs}`"), &format!("`{ours}`"), 1))
    }

    /// The detail as a sentence, with a capital letter and a full stop. If it begins with the name
    /// of a field, that name keeps its spelling.
    pub(crate) fn sentence(&self) -> String {
        let word = self.detail.split(' ').next().unwrap_or_default();
        let is_plain_word = word.bytes().all(|byte| byte.is_ascii_lowercase())
            && self.field.as_deref() != Some(word);
        let mut text =
            if is_plain_word { format::capital(&self.detail) } else { self.detail.clone() };
        if !text.is_empty() && !text.ends_with(['.', '?', '!']) {
            text.push('.');
        }
        text
    }

    /// Whether the history or the journal has already dropped the time or token that was asked for.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.reason.as_deref() == Some("forgotten")
    }

    /// Whether the outcome is unknown, so that the action may have taken effect despite the
    /// failure.
    pub(crate) fn is_unknown(&self) -> bool {
        self.code == Code::OutcomeUnknown
    }
}

impl From<Problem<'_>> for Failure {
    fn from(problem: Problem<'_>) -> Self {
        Self {
            status: problem.status,
            code: problem.code,
            title: problem.code.title(),
            detail: problem.detail.into(),
            field: problem.field.map(Into::into),
            reason: problem.reason.map(Into::into),
            trace_id: problem.trace_id.map(Into::into),
            problems: problem.problems.into(),
        }
    }
}
