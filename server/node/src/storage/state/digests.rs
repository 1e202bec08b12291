//! Computes a *digest*, a hash of the whole lock table, at regular log indexes, and keeps the
//! newest ones.
//!
//! The same log must give the same state. So `cluster::digests` compares these digests with those
//! of the other nodes, to find a node whose state has diverged.

use crate::codec::KnownDigests;
use crate::runtime;
use leasehold_core::{DIGEST_VERSION, LockTable};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

/// How many digests a node keeps. A lagging peer reaches the same log index later, and needs an
/// older digest to compare with.
const KEPT: usize = 8;

/// The newest digests of this node.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    /// The number of log entries between two digests. 0 turns digests off.
    every: u64,
    book: Mutex<Book>,
    /// Notified after each digest.
    pub(crate) ready: Notify,
}

#[derive(Debug, Default)]
struct Book {
    /// The log index and the digest of the state at that index, oldest first.
    known: VecDeque<(u64, u128)>,
    /// Whether a digest is being computed now.
    busy: bool,
}

impl Digests {
    pub(crate) fn every(entries: u64) -> Arc<Self> {
        Arc::new(Self { every: entries, ..Self::default() })
    }

    /// Starts computing a digest if `index` is a multiple of the interval. It is called after every
    /// entry, under the table's lock.
    ///
    /// To keep that lock short, this only takes a copy-on-write copy of the table (`freeze`), and
    /// another thread computes the digest. A digest is skipped if the previous one is still being
    /// computed.
    pub(crate) fn applied(self: &Arc<Self>, index: u64, table: &LockTable) {
        if self.every == 0 || !index.is_multiple_of(self.every) {
            return;
        }
        if std::mem::replace(&mut self.book.lock().busy, true) {
            return;
        }
        let (frozen, digests) = (table.freeze(), Arc::clone(self));
        runtime::spawn(async move {
            let digest = runtime::blocking(move || frozen.digest()).await;
            digests.record(index, digest);
        });
    }

    fn record(&self, index: u64, digest: Option<u128>) {
        let mut book = self.book.lock();
        book.busy = false;
        if let Some(digest) = digest {
            // Keep `known` sorted and free of duplicates, even if an index is recorded again.
            book.known.retain(|(known, _)| *known < index);
            book.known.push_back((index, digest));
            while book.known.len() > KEPT {
                book.known.pop_front();
            }
        }
        drop(book);
        self.ready.notify_one();
    }

    /// The digests that peers may compare with.
    pub(crate) fn recent(&self) -> KnownDigests {
        let known = self.book.lock().known.iter().copied().collect();
        KnownDigests { version: DIGEST_VERSION, known }
    }

    pub(crate) fn newest(&self) -> Option<(u64, u128)> {
        self.book.lock().known.back().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_few_are_remembered_and_a_replay_counts_anew() {
        let digests = Digests::every(10);
        for n in 1..=12 {
            digests.record(n * 10, Some(u128::from(n)));
        }
        let recent = digests.recent();
        assert_eq!(recent.known.len(), KEPT);
        assert_eq!(recent.known.last(), Some(&(120, 12)));
        digests.record(110, Some(7));
        assert_eq!(digests.newest(), Some((110, 7)));
        digests.record(120, None);
        assert_eq!(digests.newest(), Some((110, 7)));
    }
}
