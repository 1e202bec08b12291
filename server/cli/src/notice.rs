//! Prints warnings and progress messages on standard error.
//!
//! Each notice has a `code`, a stable word for programs, and a `detail`, a sentence for people.
//! With `--output json` it is printed as one JSON object, and otherwise as a line of text.

use crate::complain;
use crate::escape::escape;
use crate::output::Output;
use std::sync::{Mutex, OnceLock, PoisonError};

static OUTPUT: OnceLock<Output> = OnceLock::new();

/// Sets the format for the whole process.
pub(crate) fn set_output(output: Output) {
    let _ = OUTPUT.set(output);
}

/// Whether [`set_output`] was called. The fence proxy never calls it, because its standard error is
/// a log.
pub(crate) fn is_set_up() -> bool {
    OUTPUT.get().is_some()
}

pub(crate) fn is_json() -> bool {
    OUTPUT.get() == Some(&Output::Json)
}

/// Prints a notice whose text form is `code: detail`.
pub(crate) fn coded(code: &str, detail: &str) {
    if is_json() { plain(code, detail) } else { plain(code, &format!("{code}: {detail}")) }
}

/// Prints a notice whose text form is only `detail`.
pub(crate) fn plain(code: &str, detail: &str) {
    if is_json() {
        crate::log::STDERR.message(serde_json::json!({"code": code, "detail": detail}));
    } else {
        complain(&escape(detail));
    }
}

/// Prints a warning, unless the same text was printed before. A command with several clients would
/// otherwise repeat their warnings.
pub fn warning(text: &str) {
    static PRINTED: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let mut printed = PRINTED.lock().unwrap_or_else(PoisonError::into_inner);
    if !printed.iter().any(|known| known == text) {
        printed.push(text.to_owned());
        coded("warning", text);
    }
}
