//! Turns the request that was tried in the form "Test a request" into a test case, which the
//! visitor can save as a file and run with `leasehold policy test`.

use crate::pages::prelude::*;
use crate::text::is_invisible;
use serde_json::Value;

/// The text of a file with one case. The case is `posted`, the body that the form sent to the API,
/// plus a name and the expected outcome. That is the outcome of this test, or `allow` if the policy
/// failed to give one.
pub(super) fn file(posted: &Value, tested: &api::PolicyTested) -> String {
    let part = |key| posted["request"][key].as_str().unwrap_or_default();
    let name = format!("{} of {} by {}", part("operation"), part("resource"), part("client_id"));
    // The reason and the notes are left out of the expectation, so that rewording them in the
    // policy does not fail the case. A case checks a pause by its `retry_after_ms`.
    let outcome = tested.outcome.clone().unwrap_or_default();
    let mut case = posted.clone();
    case["name"] = name.into();
    case["expect"] =
        json!(api::PolicyOutcome { reason: None, pause_ms: None, notes: Vec::new(), ..outcome });
    format!("{:#}", json!([case])).chars().map(copyable).collect()
}

/// Writes an invisible character as a JSON escape. The page would otherwise show its code point in
/// its place, and the copied case would have a different text.
fn copyable(letter: char) -> String {
    if letter.is_ascii_whitespace() || !is_invisible(letter) {
        return letter.to_string();
    }
    letter.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
}
