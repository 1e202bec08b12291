//! Why a block of a page, or an action, failed.

use crate::format;
use leasehold_wire::api::{Code, Problem};

/// One part of a page. It fails alone: the other parts are still shown.
pub(crate) type Block<T> = Result<T, Failure>;

/// What a page shows of a [`Problem`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) status: u16,
    pub(crate) code: Code,
    pub(crate) title: &'static str,
    pub(crate) detail: String,
    pub(crate) field: Option<String>,
    pub(crate) reason: Option<String>,
    pub(crate) trace_id: Option<String>,
}

impl Failure {
    pub(crate) fn new(status: u16, code: Code, detail: impl Into<String>) -> Self {
        Problem::new(status, code, detail.into()).into()
    }

    /// `detail` is a whole sentence.
    pub(crate) fn invalid(field: &str, detail: impl Into<String>) -> Self {
        Self { field: Some(field.to_owned()), ..Self::new(400, Code::InvalidRequest, detail) }
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(404, Code::NotFound, detail)
    }

    /// Blames the form's field `ours` if the API has blamed its own field `theirs`.
    pub(crate) fn of_field(self, theirs: &str, ours: &str) -> Self {
        if self.field.as_deref() != Some(theirs) {
            return self;
        }
        Self::invalid(ours, self.detail.replacen(&format!("`{theirs}`"), &format!("`{ours}`"), 1))
    }

    /// The detail with a capital and a full stop. A field's name keeps its spelling.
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

    /// Whether the time that was asked for is older than what is kept.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.reason.as_deref() == Some("forgotten")
    }

    /// Whether the action may have taken effect.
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
        }
    }
}
