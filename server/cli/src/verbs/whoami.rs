//! `leasehold whoami`: shows as whom the service authenticates the caller, with which role, and for
//! which resources.

use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use leasehold_wire::api::{AuthMode, Caller};

const AFTER: &str = "\
Example:
  leasehold whoami --credential-file worker.secret";

/// Show the principal, role and scope of your credential
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {}

pub(crate) async fn run(service: &Service) -> Result<(), Failure> {
    service.show(&service.get::<Caller>("/v1/whoami", &[]).await?, render)
}

fn render(caller: &Caller) -> String {
    let Caller { principal, role, scopes, read_scopes, .. } = caller;
    let basis = match (&caller.credential, caller.auth) {
        (Some(id), _) => format!("credential {}", escape(id)),
        (None, AuthMode::Off) => "this node checks no credentials".to_owned(),
        (None, _) => "no credential was sent, which `--auth required` will refuse".to_owned(),
    };
    let rule =
        caller.rule().map(|rule| format!(", by the rule {}", escape(&rule))).unwrap_or_default();
    let end = caller.expires_at.map(|at| format!(", until {at}")).unwrap_or_default();
    format!("{}: {role} of {} ({basis}{rule}{end})", escape(principal), reach(scopes, read_scopes))
}

/// Describes the resources that a credential may use, and those that it may only read. Without
/// scopes it may use all.
pub(super) fn reach(scopes: &[String], read_scopes: &[String]) -> String {
    let own = if scopes.is_empty() { "everything".to_owned() } else { scopes.join(", ") };
    let more = if read_scopes.is_empty() {
        String::new()
    } else {
        format!("; reads {}", read_scopes.join(", "))
    };
    escape(&(own + &more))
}
