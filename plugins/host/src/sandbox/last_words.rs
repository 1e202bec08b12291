//! Recovers a policy's *last words*: the message of its panic or exception, and the lines that it
//! printed before.
//!
//! A policy has no imports, so it cannot call the host to report an error. The SDKs use one of two
//! conventions instead:
//!
//! - Rust, C and AssemblyScript write the text into their own memory, after a marker of eight
//!   bytes, and then trap. The host searches the memory for that marker.
//! - Python and JavaScript catch the exception, and return a denial with a reserved code. Its last
//!   note describes the exception.

use super::errors::{Failure, FailureKind, LastWords, MESSAGE_BYTES, clean};
use super::values::{self, NOTE_BYTES, NOTES, wit};

/// The code of the denial with which a policy reports an exception.
const EXCEPTION_CODE: &str = "leasehold:exception";
/// The marker before a panic's text. UTF-8 never has the byte 0xFF, so a client cannot forge a
/// marker through a string in its request.
const PANIC_MARK: &[u8; 8] = b"\xffpanic:\xff";
/// The marker before the lines that the policy has printed.
const NOTES_MARK: &[u8; 8] = b"\xffnotes:\xff";
/// How much of the memory is searched. The SDKs keep the texts in their static data, which is near
/// the start.
const SEARCHED_BYTES: usize = 2 << 20;

/// Searches the memory of a policy that has trapped for its last words.
pub(super) fn in_memory(memory: &[u8]) -> Option<Box<LastWords>> {
    let panic = clean(text_after(PANIC_MARK, memory, MESSAGE_BYTES)?, MESSAGE_BYTES);
    let printed = text_after(NOTES_MARK, memory, NOTES * (NOTE_BYTES + 1)).unwrap_or_default();
    let notes = values::notes(printed.lines().map(str::to_owned).collect());
    Some(Box::new(LastWords { cause: format!("the policy panicked at {panic}"), notes }))
}

/// The text after an aligned mark, up to a zero byte.
fn text_after(mark: &[u8; 8], memory: &[u8], bytes_max: usize) -> Option<String> {
    let memory = &memory[..memory.len().min(SEARCHED_BYTES)];
    let start = (memory.as_chunks().0.iter().position(|word| word == mark)? + 1) * mark.len();
    let bytes = memory[start..].iter().copied().take(bytes_max).take_while(|byte| *byte != 0);
    Some(String::from_utf8_lossy(&Vec::from_iter(bytes)).into_owned())
}

/// Returns the outcome unchanged, or a failure if the outcome reports an exception.
pub(super) fn unless_exception(mut outcome: wit::Outcome) -> Result<wit::Outcome, Failure> {
    if !matches!(&outcome.decision, wit::Decision::Deny(denial) if denial.code == EXCEPTION_CODE) {
        return Ok(outcome);
    }
    let failure = FailureKind::Trap.with("the policy raised an exception".to_owned());
    let last_words = outcome.notes.pop().map(|exception| {
        let cause = format!("{} at {}", failure.message, clean(exception, MESSAGE_BYTES));
        Box::new(LastWords { cause, notes: values::notes(outcome.notes) })
    });
    Err(Failure { last_words, ..failure })
}
