//! `--token-floor` and `--fence-url`: asks storage for the highest token that it has seen.

use crate::settings::{Floor, Settings};
use leasehold_cli::data::{Unread, highest_seen};
use leasehold_cli::exit;
use leasehold_node::TokenFloor;

/// The floor that the settings ask for, and why it may be too low. A floor that was typed counts
/// in any case.
pub(crate) async fn find(settings: &Settings) -> (TokenFloor, Option<Unread>) {
    let seen = highest_seen(&settings.fence_urls, settings.fence_ca_file.as_deref()).await;
    match (settings.token_floor, seen) {
        (Some(Floor::At(floor)), Ok(seen)) if floor < seen => {
            let why = format!("--token-floor {floor} is below {seen}, which the storage has seen");
            (TokenFloor::at(floor).having_seen(seen), Some(Unread { why, exit_code: exit::USAGE }))
        }
        (Some(Floor::At(floor)), seen) => (TokenFloor::at(floor), seen.err()),
        (Some(Floor::Auto), Ok(seen)) => {
            if seen == 0 {
                tracing::warn!(
                    "no fence has seen a token: tokens in tables of your own need --token-floor N"
                );
            }
            (TokenFloor::above(seen), None)
        }
        (None, Ok(seen)) => (TokenFloor::default().having_seen(seen), None),
        (_, Err(unread)) => (TokenFloor::default(), Some(unread)),
    }
}
