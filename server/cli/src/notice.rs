//! Lines on standard error that are not the failure of the command, in the format of `--output`.

use crate::complain;
use crate::escape::escape;
use crate::output::Output;
use std::sync::{Mutex, OnceLock, PoisonError};

static OUTPUT: OnceLock<Output> = OnceLock::new();

/// Sets the format for the whole process.
pub(crate) fn set_output(output: Output) {
    let _ = OUTPUT.set(output);
}

/// False in the fence proxy, whose standard error is a log.
pub(crate) fn is_set_up() -> bool {
    OUTPUT.get().is_some()
}

pub(crate) fn is_json() -> bool {
    OUTPUT.get() == Some(&Output::Json)
}

/// Prints `code: detail`, or both as JSON.
pub(crate) fn coded(code: &str, detail: &str) {
    if is_json() { plain(code, detail) } else { plain(code, &format!("{code}: {detail}")) }
}

/// Prints `detail`, or both as JSON.
pub(crate) fn plain(code: &str, detail: &str) {
    if is_json() {
        crate::log::STDERR.message(serde_json::json!({"code": code, "detail": detail}));
    } else {
        complain(&escape(detail));
    }
}

/// Prints a warning once, even if the command uses several clients.
pub fn warning(text: &str) {
    static PRINTED: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let mut printed = PRINTED.lock().unwrap_or_else(PoisonError::into_inner);
    if !printed.iter().any(|known| known == text) {
        printed.push(text.to_owned());
        coded("warning", text);
    }
}
