//! `policy case`: prints a request that a binding has recently denied, as a test case for `policy
//! test --cases`.
//!
//! A *binding* applies a policy, with settings, to some resources. The case has the input that the
//! policy got: the request, the load of the lock and the node, and *facts* such as the time waited.
//! So the author can reproduce a wrong denial without a server, and keep it as a regression test.

use super::args::Case;
use super::versions::not_found;
use crate::escape::{escape, needs_escape};
use crate::failure::Failure;
use crate::notice;
use crate::output;
use crate::service::Service;
use leasehold_wire::api::{Binding, DeniedRequest};
use serde_json::json;

pub(super) async fn print(given: &Case, service: &Service) -> Result<(), Failure> {
    let binding = service.client.binding(&given.binding).await?.value;
    let denial = find(&binding, given.id.as_deref())?;
    if denial.redacted {
        notice::warning("a part of the input is redacted, so the test may give another verdict");
    }
    let DeniedRequest { request, load, facts, .. } = denial;
    let name = format!("{} of {} by {}", request.operation, request.resource, request.client_id);
    let mut case = json!({
        "name": name,
        "request": request,
        "load": load,
        "facts": facts,
        "expect": {"verdict": given.expect},
    });
    // Use the binding's current settings. With those from the time of the denial, the case would
    // still fail after the rule has been fixed.
    if !given.no_settings {
        case["settings"] = json!(binding.current.settings);
    }
    output::line(&for_terminal(&format!("{:#}", json!([case]))))
}

/// Writes invisible and control characters as `\u` escapes, which keeps the JSON's meaning. The
/// serialiser leaves some of them as they are, and a client could use them to control the terminal.
fn for_terminal(json: &str) -> String {
    let safe = |letter: char| {
        if letter == '\n' || !needs_escape(letter) {
            return letter.to_string();
        }
        letter.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
    };
    json.chars().map(safe).collect()
}

/// The denial with this id, or else the newest.
fn find<'a>(binding: &'a Binding, id: Option<&str>) -> Result<&'a DeniedRequest, Failure> {
    let found = binding.denials.iter().find(|denial| id.is_none_or(|id| id == denial.id));
    found.ok_or_else(|| {
        let which = id.map_or("recent denial".to_owned(), |id| format!("denial `{}`", escape(id)));
        not_found(format!(
            "the binding `{0}` has no {which}: a node keeps only the last ones, and forgets them \
             when it restarts; `leasehold policy show {0}` lists them",
            binding.name
        ))
    })
}
