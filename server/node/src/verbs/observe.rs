//! The hooks and readings with which the higher layers keep statistics on this node, and exchange
//! them with the other members.
//!
//! This crate knows nothing of those layers. So they register *observers*, which the node calls
//! when something happens, and *sources*, which answer the questions of other members. A callback
//! must not own a [`Node`], because the node would then own itself and never be freed.

use crate::cluster::reporter::Topic;
use crate::cluster::reports::Reports;
use crate::metrics::{Ending, LogStage};
use crate::node::Node;
use crate::stale::StaleObserver;
use crate::storage::journal_file::JournalFile;
use futures_util::future::BoxFuture;
use leasehold_core::{Owner, ResourceName, Token};
use std::sync::Arc;
use std::time::Duration;

impl Node {
    /// Sets the observer that is told how long each stage of a commit takes. Only the first call
    /// has an effect. The observer runs under the node's locks, so it must be quick, and it must
    /// not own the node.
    pub fn observe_stages(&self, observer: impl Fn(LogStage, Duration) + Send + Sync + 'static) {
        let _ = self.inner.metrics.stages.0.set(Box::new(observer));
    }

    /// As [`Node::observe_stages`], for the waits and grants that this node sees end as the leader.
    pub fn observe_endings(
        &self,
        observer: impl Fn(&ResourceName, &Owner, Ending<'_>) + Send + Sync + 'static,
    ) {
        let _ = self.inner.metrics.events.endings.0.set(Box::new(observer));
    }

    /// As [`Node::observe_stages`], for the *stale holders* that this node sees as the leader:
    /// clients that use a grant after it has ended.
    pub fn observe_stale_holders(&self, observer: Arc<dyn StaleObserver>) {
        let _ = self.inner.stale_observer.set(observer);
    }

    /// The numbers of locks and waiters. The leader leaves out the standbys of clients' leader
    /// elections, which are meant to wait. A follower counts them too.
    #[must_use]
    pub fn locks_and_waiters(&self) -> (u64, u64) {
        let table = self.table();
        let counts = table.counts();
        let standbys = self.hub().memory().ages.standbys();
        (counts.locks as u64, counts.tickets.saturating_sub(standbys) as u64)
    }

    /// The domains with settings of their own, as far as this node has applied the log.
    #[must_use]
    pub fn configured_domains(&self) -> Vec<Arc<str>> {
        let domains = self.table().domains(None, usize::MAX);
        domains.items.into_iter().map(|(name, _)| name).collect()
    }

    /// The file in this node's data directory that stores the journal, the statistics of the last
    /// week.
    #[must_use]
    pub fn journal_file(&self) -> JournalFile {
        let config = &self.inner.cluster.reporter.config;
        JournalFile::new(&config.dir, config.journal_max_bytes)
    }

    /// The time stamp of the last command that had been applied when this node was opened. It shows
    /// that a leader still served at that time.
    ///
    /// It is `None` for a restored or recovered directory that has granted nothing, because a
    /// restore sets the stamp although nobody leads.
    #[must_use]
    pub fn last_led_stamp_ms(&self) -> Option<u64> {
        self.inner.last_led_stamp_ms
    }

    /// Whether this node's disk is so full that the remaining space is needed for the Raft log. The
    /// statistics should then not write to it.
    #[must_use]
    pub fn is_disk_short(&self) -> bool {
        let reserve = &self.inner.leader.reserve;
        reserve.is_needed() || reserve.is_incomplete()
    }

    /// The age of a live grant, which only the leader knows.
    #[must_use]
    pub fn grant_age(&self, token: Token) -> Option<Duration> {
        let table = self.table();
        let grant = table.grant(token)?;
        self.hub().memory().ages.of_grant(grant)
    }

    /// Sets the function with which this node answers [`Node::reports`] on a topic. Only the first
    /// call has an effect. `source` must return at most [`crate::REPORT_BYTES_MAX`] bytes, and must
    /// not own the node.
    pub fn report_with(
        &self,
        topic: Topic,
        source: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) {
        self.inner.cluster.reports.sources.set(topic, Box::new(source));
    }

    /// Sends `question` to all members, this node included, and returns their answers by id. A
    /// member that gives none within a second has `None`.
    #[inline(never)]
    pub fn reports(&self, topic: Topic, question: Vec<u8>) -> BoxFuture<'_, Reports> {
        Box::pin(self.inner.cluster.reports.collect(&self.inner.replica, topic, question))
    }
}
