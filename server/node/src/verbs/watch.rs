//! Watches deliver each change once and in order, from any retained revision.
//!
//! They resume like etcd's watch and Kubernetes' list-then-watch. Unlike those, they report a gap
//! and continue.
//!
//! A stream has no buffer of its own, and a change wakes only the watchers that it matches. A follower
//! serves watches itself, after it has reached the leader's read index.

use crate::answer::Failure;
use crate::change::{Change, WatchFilter};
use crate::node::Node;
use crate::runtime;
use crate::storage::history::{Idle, Next};
use leasehold_core::Scope;
use tokio::sync::watch;

/// Changes per read.
const STEP: usize = 512;

/// A stream of changes.
#[derive(Debug)]
pub struct Watch {
    node: Node,
    filter: WatchFilter,
    scope: Scope,
    /// Every change up to this revision was delivered or filtered out.
    at: u64,
    /// A gap to deliver first.
    gap: Option<(u64, u64)>,
    news: watch::Receiver<u64>,
    /// Set while it has nothing to read. It outlives a dropped [`Watch::next`].
    idle: Option<Idle>,
}

/// The next item of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Watched {
    /// At least one change that passes the filter.
    Changes(Vec<Change>),
    /// Changes after `from`, up to and with `to`, are not kept any more.
    Gap {
        /// Where the watcher was.
        from: u64,
        /// Where it is now.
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
        // A future revision comes from another cluster or from before a restore.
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

    /// The revision after which the next changes start.
    #[must_use]
    pub fn at(&self) -> u64 {
        self.idle.as_ref().map_or(self.at, |idle| idle.skipped_to().max(self.at))
    }

    /// Waits for the next item. Cancel-safe. Fails with [`Failure::NoLeader`] once this node has
    /// lost contact for so long that the client should move.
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
                    // Now, because on a busy node it is behind again after any await.
                    self.try_idle();
                    changes.retain(|change| {
                        self.filter.takes(change) && change.is_within(&self.scope)
                    });
                    if !changes.is_empty() {
                        return Ok(Watched::Changes(changes));
                    }
                    // A narrow filter must not monopolise the thread.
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
