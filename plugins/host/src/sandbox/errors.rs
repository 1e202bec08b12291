//! The errors of the sandbox: a [`Rejection`] of an upload, and a [`Failure`] of one call.
//!
//! Their messages can contain text from an untrusted policy, and end up in logs and terminals. So
//! such text is cut to a maximum length, and its control characters are replaced.

use serde::{Deserialize, Serialize};
use std::fmt::{self, Display};

/// The longest message, in bytes.
pub(super) const MESSAGE_BYTES: usize = 512;

/// A stage of loading a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Step {
    /// The file is small enough.
    Size,
    /// It is valid WebAssembly and uses only allowed features.
    Parse,
    /// Its functions, memories and tables are within the limits.
    Structure,
    /// It is a component or can be made one.
    Component,
    /// It compiles within the limits.
    Compile,
    /// It imports nothing, and exports the functions of the policy interface.
    Link,
    /// It starts and describes itself.
    Describe,
}

impl Step {
    /// The steps in the order in which they run.
    pub const ALL: [Self; 7] = {
        use Step::*;
        [Size, Parse, Structure, Component, Compile, Link, Describe]
    };

    /// The name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["size", "parse", "structure", "component", "compile", "link", "describe"][self as usize]
    }
}

/// One thing that is wrong with an upload or with settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Problem {
    /// A description in one line, which includes the limit and the measured value.
    pub message: String,
    /// The limit that was exceeded, if any.
    pub limit: Option<u64>,
    /// The value that exceeded the limit. It is unknown for work that was stopped at the limit.
    pub measured: Option<u64>,
}

impl Problem {
    /// A problem if `measured` exceeds `limit`. `what` names the unit, as in "bytes of data".
    pub(super) fn above(what: &str, measured: usize, limit: usize) -> Option<Self> {
        (measured > limit).then(|| Self {
            message: format!("{measured} {what}; the limit is {limit}"),
            limit: Some(limit as u64),
            measured: Some(measured as u64),
        })
    }
}

impl From<String> for Problem {
    fn from(message: String) -> Self {
        Self { message: clean(message, MESSAGE_BYTES), limit: None, measured: None }
    }
}

/// Why an upload did not load. The steps before `step` passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub struct Rejection {
    /// The step that failed.
    pub step: Step,
    /// All problems that this step found.
    pub problems: Vec<Problem>,
    /// Whether the machine is the cause, so that the same upload may load later.
    pub transient: bool,
}

impl Rejection {
    pub(super) fn new(step: Step, problem: impl Into<Problem>) -> Self {
        Self { step, problems: vec![problem.into()], transient: false }
    }

    pub(super) fn transient(step: Step, problem: impl Into<Problem>) -> Self {
        Self { transient: true, ..Self::new(step, problem) }
    }
}

impl Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let messages: Vec<_> = self.problems.iter().map(|one| one.message.as_str()).collect();
        write!(f, "{}: {}", self.step.name(), messages.join(". "))
    }
}

/// What ended a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The policy panicked or ran an instruction that traps.
    Trap,
    /// It used up its CPU time or its fuel, which is its budget of instructions.
    Cpu,
    /// It asked for too much memory or too large a table.
    Memory,
    /// Its calls nested too deeply.
    Stack,
    /// Its answer is malformed or too large.
    BadValue,
    /// The node had no free instance or no CPU for the call. The policy is not to blame.
    Busy,
}

impl FailureKind {
    /// The name in the API and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["trap", "cpu", "memory", "stack", "bad_value", "busy"][self as usize]
    }

    pub(super) fn with(self, message: String) -> Failure {
        Failure { kind: self, message: clean(message, MESSAGE_BYTES), last_words: None }
    }
}

/// A call that gave no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Failure {
    /// What ended it.
    pub kind: FailureKind,
    /// One line, with the limit and the measured value where they are known.
    pub message: String,
    /// The policy's own report of the failure. It is shown to the policy's author and to operators,
    /// but not to the client.
    pub last_words: Option<Box<LastWords>>,
}

/// What a policy has said about its own failure.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastWords {
    /// One line with the place and the text of its panic or exception.
    pub cause: String,
    /// The lines that the policy had printed before it failed.
    pub notes: Vec<String>,
}

impl Failure {
    /// The place and the text of a panic or an exception, and the start of what was printed before.
    #[must_use]
    pub fn cause(&self) -> Option<String> {
        let LastWords { cause, notes } = self.last_words.as_deref()?;
        Some(match clean(notes.join("; "), MESSAGE_BYTES).as_str() {
            "" => cause.clone(),
            printed => format!("{cause} (it printed: {printed})"),
        })
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.last_words.as_ref().map_or(&self.message, |words| &words.cause))
    }
}

/// Cuts a policy's text to `bytes`, and replaces with spaces the characters that could break a
/// line, control a terminal or reverse the direction of text.
pub(super) fn clean(mut text: String, bytes: usize) -> String {
    let steers =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.truncate(text.floor_char_boundary(bytes));
    text.shrink_to_fit();
    if text.contains(steers) { text.replace(steers, " ") } else { text }
}
