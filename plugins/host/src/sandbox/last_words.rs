//! How a policy tells why it has failed, although it can call no function.
//!
//! | its language | says it |
//! | --- | --- |
//! | is compiled | in its memory, after a mark, before it traps |
//! | has exceptions | in the last note of a denial with a reserved code |

use super::errors::{Failure, FailureKind, LastWords, MESSAGE_BYTES, clean};
use super::values::{self, NOTE_BYTES, NOTES, wit};

/// The code of the denial with which a policy reports an exception.
const EXCEPTION_CODE: &str = "leasehold:exception";
/// UTF-8 has no byte 0xFF, so no request can plant a mark.
const PANIC_MARK: &[u8; 8] = b"\xffpanic:\xff";
const NOTES_MARK: &[u8; 8] = b"\xffnotes:\xff";
/// The SDKs keep the texts in their static data, which is near the start.
const SEARCHED_BYTES: usize = 2 << 20;

/// Of a policy that has trapped.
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

/// The outcome, unless it reports an exception.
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
