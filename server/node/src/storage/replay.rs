//! Applies the committed log at a start, while another thread reads and decodes the next piece.
//!
//! openraft would apply it too, but reads only between its steps.

use super::log::LogStore;
use super::state::StateMachine;
use futures_util::future::try_join;
use futures_util::stream;
use openraft::LogIdOptionExt as _;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use std::io;

/// Stops at a gap, which openraft then refuses.
pub(crate) async fn replay(mut log: LogStore, mut machine: StateMachine) -> io::Result<()> {
    let mut next = machine.applied_state().await?.0.next_index();
    let end = log.read_committed().await?.next_index();
    let mut reader = log.get_log_reader().await;
    let mut piece = reader.limited_get_log_entries(next, end).await?;
    while piece.first().is_some_and(|entry| entry.log_id.index == next) {
        next += piece.len() as u64;
        let entries = stream::iter(piece.into_iter().map(|entry| Ok((entry, None))));
        let read = reader.limited_get_log_entries(next, end);
        (piece, ()) = try_join(read, machine.apply(entries)).await?;
    }
    Ok(())
}
