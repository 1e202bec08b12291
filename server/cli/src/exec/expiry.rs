//! Checks, until the job starts, a credential that expires.

use crate::duration::human;
use crate::service::Credential;
use crate::{args, notice};
use leasehold_client::Client;
use leasehold_wire::api::Code;
use serde::de::IgnoredAny;
use std::time::Duration;

/// This close to a token's end the service is asked, because its clock decides and ours may differ.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// While the service's clock is behind ours.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Whether the credential could no longer renew a lock. The service has `timeout` to say so.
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

/// Ends when the credential has expired and no new one has come.
pub(crate) async fn until_expired(client: &Client, timeout: Duration) {
    while let Some(left) = client.credential_expires_in().await {
        tokio::time::sleep(left.max(ASK_EVERY)).await;
        // In an outage of the service there is still time for a new one.
        let asked = client.with_budget(timeout).get::<IgnoredAny>("/v1/whoami", &[]).await;
        if asked.is_err_and(|error| error.code() == Some(Code::Unauthenticated)) {
            return;
        }
    }
    std::future::pending().await
}

/// Warns if the job may outlive its credential.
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
