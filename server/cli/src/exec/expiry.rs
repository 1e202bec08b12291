//! Keeps `exec` from starting a job with a credential that has expired.
//!
//! A JWT can expire while `exec` waits for a lock. `exec` could then neither renew nor release the
//! lock, and would have to kill the job within one TTL. The service's clock decides whether a JWT
//! is still valid, so the local clock is mainly used to choose when to ask the service.

use crate::duration::human;
use crate::service::Credential;
use crate::{args, notice};
use leasehold_client::Client;
use leasehold_wire::api::Code;
use serde::de::IgnoredAny;
use std::time::Duration;

/// How far our clock may differ from the service's. A credential with more time left than this is
/// taken as valid without asking the service.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// The interval between two checks of a credential that has expired by our clock, but that the
/// service has not refused yet.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Whether the credential has expired. If the service does not answer within `timeout`, the local
/// clock decides.
pub(crate) async fn has_expired(client: &Client, timeout: Duration) -> bool {
    if client.credential_expires_in().await.is_none_or(|left| left > CLOCK_SKEW_MAX) {
        return false;
    }
    let hurried = client.with_budget(timeout);
    match hurried.get::<IgnoredAny>("/v1/whoami", &[]).await {
        Ok(_) => false,
        Err(error) if error.code() == Some(Code::Unauthenticated) => true,
        Err(_) => client.credential_expires_in().await == Some(Duration::ZERO),
    }
}

/// Resolves when the service refuses the credential after its expiry. Never resolves for a
/// credential that does not expire, or that is replaced in time.
pub(crate) async fn until_expired(client: &Client, timeout: Duration) {
    while let Some(left) = client.credential_expires_in().await {
        tokio::time::sleep(left.max(ASK_EVERY)).await;
        // Only a refusal counts. While the service is down, a new credential may still arrive.
        let asked = client.with_budget(timeout).get::<IgnoredAny>("/v1/whoami", &[]).await;
        if asked.is_err_and(|error| error.code() == Some(Code::Unauthenticated)) {
            return;
        }
    }
    std::future::pending().await
}

/// Warns that the job may outlive its JWT, unless a credential command can fetch a new one.
pub(crate) async fn warn(client: &Client, credential: &Credential) {
    let cure = match credential {
        Credential::Text(_) => "use --credential-command",
        Credential::File(_) => {
            "replace the credential file before then, or use --credential-command"
        }
        Credential::Command(_) | Credential::None => return,
    };
    if let Some(left) = client.credential_expires_in().await {
        let left = human(args::ms(left));
        notice::warning(&format!(
            "the credential expires in {left}, and `leasehold exec` cannot renew or release the \
             lock after that; for a longer job, {cure}"
        ));
    }
}
