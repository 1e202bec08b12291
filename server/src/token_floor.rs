//! Finds the *token floor* at the start of a node: a number that all new fencing tokens must
//! exceed.
//!
//! Storage that is protected by a fence refuses tokens below the highest one that it has seen. So a
//! new cluster in front of used storage must start above that token. `--token-floor N` gives the
//! floor directly, and `--token-floor auto` derives it from the highest token in the storage at
//! each `--fence-url`.

use crate::settings::{Floor, Settings};
use leasehold_cli::highest_token;
use leasehold_node::TokenFloor;
use leasehold_process::exit;
use std::time::Duration;

/// Why the floor may be too low: the storage could not be read, or it has seen a higher token.
pub(crate) struct UnknownFloor {
    pub(crate) why: String,
    /// The exit code, in case the node refuses to start for this reason.
    pub(crate) exit_code: u8,
}

/// Returns the floor, and the reason if it may be too low. A number given with `--token-floor` is
/// used even then. The caller decides whether the node may start.
pub(crate) async fn find(settings: &Settings) -> (TokenFloor, Option<UnknownFloor>) {
    let ca_file = settings.fence_ca_file.as_deref();
    let seen = highest_token::read(&settings.fence_urls, ca_file, Duration::from_secs(10)).await;
    let seen = seen.map(|(token, _)| token).map_err(|(failure, number)| UnknownFloor {
        why: format!("--fence-url number {number}: {}", failure.detail()),
        exit_code: failure.exit_code(),
    });
    match (settings.token_floor, seen) {
        (Some(Floor::At(floor)), Ok(seen)) if floor < seen => {
            let why = format!(
                "--token-floor {floor} is below {seen}, the highest token the storage has seen"
            );
            let unknown_floor = UnknownFloor { why, exit_code: exit::USAGE };
            (TokenFloor::at(floor).having_seen(seen), Some(unknown_floor))
        }
        (Some(Floor::At(floor)), seen) => (TokenFloor::at(floor), seen.err()),
        (Some(Floor::Auto), Ok(seen)) => {
            if seen == 0 {
                tracing::warn!(
                    "no fence has seen a token at any --fence-url, so --token-floor auto assumes \
                     that none was issued: if your own tables store tokens, set --token-floor N \
                     above the highest"
                );
            }
            (TokenFloor::above(seen), None)
        }
        (None, Ok(seen)) => (TokenFloor::default().having_seen(seen), None),
        (_, Err(unknown_floor)) => (TokenFloor::default(), Some(unknown_floor)),
    }
}
