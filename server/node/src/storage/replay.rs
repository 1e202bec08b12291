//! Applies the committed log at a start, while another thread reads and decodes the next piece.
//!
//! openraft would apply these entries itself, but it alternates between reading and applying, which
//! is slower.

use super::log::LogStore;
use super::state::StateMachine;
use futures_util::future::try_join;
use futures_util::stream;
use openraft::LogIdOptionExt as _;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use std::io;

/// Applies the committed entries that follow the snapshot.
///
/// If the log does not continue where the snapshot ends, this stops without an error. openraft
/// finds the same mismatch afterwards, and refuses to start.
pub(crate) async fn replay(mut log: LogStore, mut machine: StateMachine) -> io::Result<()> {
    let (applied, committed) = (machine.applied_state().await?.0, log.read_committed().await?);
    if committed <= applied {
        return Ok(());
    }
    let (mut next, end) = (applied.next_index(), committed.next_index());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples::log_id;
    use crate::storage::testing::{append, apply, entries, entry, open_dir, restart};
    use crate::types::{Entry, LogId};

    /// Replays a log of 3,000 entries, of which 2,500 are committed, onto the state `before`.
    async fn applied_after(before: Vec<Entry>) -> Option<LogId> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut opened = open_dir(dir.path());
        append(&mut opened.log, vec![entry(1, 0, vec![])]).await.expect("synced");
        append(&mut opened.log, entries(1..3_000)).await.expect("synced");
        opened.log.save_committed(Some(log_id(1, 2_500))).await.expect("queued");
        let mut opened = restart(opened, dir.path());
        apply(&mut opened.machine, before).await;
        replay(opened.log.clone(), opened.machine.clone()).await.expect("it is readable");
        opened.shared.applied()
    }

    #[tokio::test]
    async fn it_applies_what_is_committed_and_no_more() {
        assert_eq!(applied_after(vec![]).await, Some(log_id(1, 2_500)));
    }

    #[tokio::test]
    async fn it_applies_nothing_to_a_state_of_a_later_term() {
        assert_eq!(applied_after(vec![entry(5, 0, vec![])]).await, Some(log_id(5, 0)));
    }
}
