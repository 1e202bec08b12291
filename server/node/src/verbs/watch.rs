//! Watches: streams that deliver each change of the state once and in order. Every change has a
//! *revision*, its sequence number, and a watch can start after any revision that the history still
//! has.
//!
//! A client resumes a watch by its last revision, as in etcd or Kubernetes. If the changes after
//! that revision are no longer kept, those systems fail the watch. This one reports a *gap* and
//! continues.
//!
//! A watch has no buffer of its own, but reads the history at its client's pace, so a slow client
//! costs no memory. A watch that has read everything becomes *idle*, and only a change that matches
//! its filter wakes it. A follower serves watches itself, once it has applied all that the leader
//! had committed when the watch began.

use crate::answer::Failure;
use crate::change::{Change, WatchFilter};
use crate::node::Node;
use crate::runtime;
use crate::storage::history::{Idle, Next};
use leasehold_core::Scope;
use tokio::sync::watch;

/// The most changes that are read from the history at a time.
const STEP: usize = 512;

/// A stream of changes.
#[derive(Debug)]
pub struct Watch {
    node: Node,
    filter: WatchFilter,
    scope: Scope,
    /// Every change up to this revision was delivered or filtered out.
    at: u64,
    /// The revisions of a gap that must be reported before any change.
    gap: Option<(u64, u64)>,
    /// Signals every new change, whether it matches the filter or not.
    news: watch::Receiver<u64>,
    /// The registration of an idle watch. It is kept here, so that it survives if the future of
    /// [`Watch::next`] is dropped.
    idle: Option<Idle>,
}

/// The next item of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Watched {
    /// At least one change that passes the filter.
    Changes(Vec<Change>),
    /// Changes after `from`, up to and with `to`, are not kept any more.
    Gap {
        /// The last revision before the gap.
        from: u64,
        /// The revision after which the watch continues.
        to: u64,
    },
}

impl Node {
    /// Starts a watch after revision `from`, by default the newest.
    pub async fn watch(&self, filter: WatchFilter, from: Option<u64>) -> Result<Watch, Failure> {
        // Subscribe before reading the state, so that no change is missed.
        let news = self.inner.history.follow();
        self.caught_up().await?;
        let newest = self.table().revision();
        let from = from.unwrap_or(newest);
        // A revision in the future must come from another cluster, or from before a restore. Report
        // a gap, so that the client reads the state again.
        let gap = (from > newest).then_some((from, newest));
        Ok(Watch {
            node: self.clone(),
            filter,
            scope: Scope::default(),
            at: from.min(newest),
            gap,
            news,
            idle: None,
        })
    }
}

impl Watch {
    /// Leaves out what is not in `scope`.
    #[must_use]
    pub fn within(self, scope: Scope) -> Self {
        Self { scope, ..self }
    }

    /// The revision to resume from: every change up to it was delivered or filtered out.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.gap.map_or(self.at(), |(from, _)| from)
    }

    /// The revision after which the next changes start. Unlike [`Watch::position`], it lies beyond
    /// a gap that has not been reported yet.
    #[must_use]
    pub fn at(&self) -> u64 {
        self.idle.as_ref().map_or(self.at, |idle| idle.skipped_to().max(self.at))
    }

    /// Waits for the next item. The future can be dropped without losing a change.
    ///
    /// Fails with [`Failure::NoLeader`] once this node has been cut off from its cluster for so
    /// long that the client should watch on another node.
    pub async fn next(&mut self) -> Result<Watched, Failure> {
        if let Some((from, to)) = self.gap.take() {
            return Ok(Watched::Gap { from, to });
        }
        loop {
            if let Some(idle) = &mut self.idle {
                tokio::select! {
                    biased;
                    () = idle.woken() => {}
                    () = self.node.inner.replica.cut_off() => return Err(Failure::NoLeader),
                }
                self.at = self.at();
                self.idle = None;
            }
            self.news.borrow_and_update();
            match self.step().await? {
                Next::Gap { to } => {
                    let from = std::mem::replace(&mut self.at, to);
                    return Ok(Watched::Gap { from, to });
                }
                Next::Changes(mut changes) => {
                    let Some(last) = changes.last().map(|change| change.revision) else {
                        if !self.try_idle() {
                            self.more().await?;
                        }
                        continue;
                    };
                    self.at = last;
                    // Try to become idle right now. That works only while the watch has read
                    // everything, and on a busy node it is behind again after any `await`.
                    self.try_idle();
                    changes.retain(|change| {
                        self.filter.takes(change) && change.is_within(&self.scope)
                    });
                    if !changes.is_empty() {
                        return Ok(Watched::Changes(changes));
                    }
                    // Nothing matched. Yield, so that a watch with a narrow filter does not
                    // monopolise the thread while it skips changes.
                    runtime::yield_now().await;
                }
            }
        }
    }

    fn try_idle(&mut self) -> bool {
        self.idle = self.node.inner.history.idle(&self.filter, self.at);
        self.idle.is_some()
    }

    async fn more(&mut self) -> Result<(), Failure> {
        tokio::select! {
            biased;
            changed = self.news.changed() => changed.map_err(|_| Failure::ShuttingDown),
            () = self.node.inner.replica.cut_off() => Err(Failure::NoLeader),
        }
    }

    /// Reads the next changes without filtering them, from memory if they are recent, and otherwise
    /// from the history's file.
    async fn step(&self) -> Result<Next, Failure> {
        let newest = self.node.table().revision();
        if newest <= self.at {
            return Ok(Next::Changes(Vec::new()));
        }
        if let Some(changes) = self.node.inner.history.recent(self.at, STEP) {
            return Ok(Next::Changes(changes));
        }
        let at = self.at;
        self.node.read_history(move |history| history.changes(at, newest, STEP)).await
    }
}
