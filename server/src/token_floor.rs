//! `--token-floor` and `--fence-url`: asks storage for the highest token that it has seen.

use crate::settings::{Floor, Settings};
use leasehold_cli::highest_token;
use leasehold_node::TokenFloor;
use leasehold_process::exit;
use std::time::Duration;

/// Why the floor may be too low.
pub(crate) struct UnknownFloor {
    pub(crate) why: String,
    pub(crate) exit_code: u8,
}

/// Returns the floor, and any reason why it may be too low. An explicit floor always applies.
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
