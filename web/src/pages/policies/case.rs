//! A request of the test form as a case for `leasehold policy test`.

use crate::pages::prelude::*;
use crate::text::is_invisible;
use serde_json::Value;

/// The file of one case, which is the body that the form has posted. The case expects the outcome
/// that the form shows, or `allow` if the policy failed.
pub(super) fn file(posted: &Value, tested: &api::PolicyTested) -> String {
    let part = |key| posted["request"][key].as_str().unwrap_or_default();
    let name = format!("{} of {} by {}", part("operation"), part("resource"), part("client_id"));
    // Other words for people must not fail the case.
    let outcome = tested.outcome.clone().unwrap_or_default();
    let mut case = posted.clone();
    case["name"] = name.into();
    case["expect"] = json!(api::PolicyOutcome { reason: None, notes: Vec::new(), ..outcome });
    format!("{:#}", json!([case])).chars().map(copyable).collect()
}

/// A page shows an invisible character by its number, so a copy would have another text.
fn copyable(letter: char) -> String {
    if letter.is_ascii_whitespace() || !is_invisible(letter) {
        return letter.to_string();
    }
    letter.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
}
