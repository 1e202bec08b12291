//! Linearizable reads on a follower.
//!
//! The follower asks the leader for a *read index*, a log index that covers every write
//! acknowledged so far. Once the follower has applied its log up to that index, it can answer from
//! its own state.
//!
//! Source: ReadIndex on followers, Ongaro's dissertation (2014), section 6.4.

use crate::answer::Failure;
use crate::cluster::peers::{Identity, PeerClient};
use crate::cluster::replica::Replica;
use crate::coalesce::{Round, Rounds};
use crate::codec::{self, Reply};
use crate::runtime;
use crate::types::Member;
use openraft::async_runtime::WatchReceiver as _;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for the read index. The leader needs one round trip to a quorum before it
/// replies.
const REPLY_WITHIN: Duration = Duration::from_secs(2);
/// How long this node may take to apply its log up to the read index.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

type Leader = (u64, Member);
type ReadIndex = Result<u64, Failure>;

/// Shares one read-index request between concurrent readers.
#[derive(Debug)]
pub(crate) struct FollowerReads(Rounds<Leader, ReadIndex>);

impl FollowerReads {
    /// Starts the task, which ends when the last handle is dropped.
    pub(crate) fn start(us: Arc<Identity>) -> Self {
        Self(Rounds::start(AskLeader { us, line: None }))
    }

    /// Gets a read index from the leader and waits until it is applied here.
    pub(crate) async fn catch_up(&self, replica: &Replica) -> Result<(), Failure> {
        until_applied(replica, self.read_index(replica).await?).await
    }

    /// Gets a read index from the leader, and waits until it is applied here. Unlike
    /// [`Self::catch_up`], this waits without a time limit for as long as the leader stays the
    /// same.
    ///
    /// The read index is requested only once. If we asked again after each timeout, a node that
    /// lags behind under load would get a higher index each time, and might never reach it.
    async fn catch_up_without_timeout(&self, replica: &Replica) -> Result<(), Failure> {
        let vote = || replica.raft.server_metrics().borrow_watched().vote;
        let asked_under = vote();
        let index = self.read_index(replica).await?;
        loop {
            match until_applied(replica, index).await {
                Err(Failure::NoLeader) if vote() == asked_under => {}
                applied => return applied,
            }
        }
    }

    async fn read_index(&self, replica: &Replica) -> ReadIndex {
        self.0.ask(replica.leader_elsewhere().ok_or(Failure::NoLeader)?).await?
    }
}

async fn until_applied(replica: &Replica, index: u64) -> Result<(), Failure> {
    let mut progress = replica.raft.data_metrics();
    let give_up_at = runtime::now() + APPLIED_WITHIN;
    while replica.shared.applied().map_or(0, |id| id.index) < index {
        let changed = runtime::timeout_at(give_up_at, progress.changed()).await;
        changed.ok_or(Failure::NoLeader)?.map_err(|_| Failure::ShuttingDown)?;
    }
    Ok(())
}

/// Makes this follower a [witness](crate::cluster::witness) by catching up with the leader, and
/// does so again whenever it stops being a witness. Never returns.
///
/// A witness is a process that has had all committed entries. In a later election, it can therefore
/// vouch that the winner's log is not an old copy. It stops being a witness when a leader truncates
/// or replaces its log.
pub(crate) async fn stay_witness(replica: &Replica) {
    /// The pause after a failed attempt. It is short, because a starting node is not ready until it
    /// is a witness.
    const ASK_AGAIN: Duration = Duration::from_millis(20);
    /// How often to check that the node is still a witness. A short delay does little harm: a log
    /// is seldom truncated, and one failover rarely follows another at once.
    const LOOK_AGAIN: Duration = Duration::from_millis(200);

    loop {
        // The connection to the leader is opened on demand and dropped after use, because it is so
        // seldom needed.
        let mut reads = None;
        while !replica.witnesses.is_witness() {
            let reads = reads.get_or_insert_with(|| FollowerReads::start(replica.identity.clone()));
            let as_of = replica.witnesses.log_version();
            match reads.catch_up_without_timeout(replica).await {
                Ok(()) => replica.witnesses.become_witness(as_of),
                Err(_) => runtime::sleep(ASK_AGAIN).await,
            }
        }
        drop(reads);
        runtime::sleep(LOOK_AGAIN).await;
    }
}

struct AskLeader {
    us: Arc<Identity>,
    line: Option<(Leader, PeerClient)>,
}

impl Round<Leader> for AskLeader {
    type Output = ReadIndex;

    async fn run(&mut self, leader: Leader) -> ReadIndex {
        if self.line.as_ref().is_none_or(|(to, _)| *to != leader) {
            let line = PeerClient::new(self.us.clone(), leader.0, &leader.1);
            self.line = Some((leader, line));
        }
        let Some((_, line)) = self.line.as_mut() else { return Err(Failure::NoLeader) };
        match line.call(codec::encode_read_index(), REPLY_WITHIN).await {
            Ok(Reply::ReadIndex(index)) => Ok(index),
            Ok(_) => Err(Failure::NoLeader),
            Err(cause) => {
                tracing::debug!(%cause, "the leader did not return a read index");
                Err(Failure::NoLeader)
            }
        }
    }
}
