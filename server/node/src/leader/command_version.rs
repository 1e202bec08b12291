//! The command version: which commands the log may hold while members run different releases.
//!
//! Every command has a version. The version in use is replicated state, and the log holds no
//! command above it. The leader raises it once all members, learners included, report a higher
//! version in one *round*, in which it asks them all at once. An unreachable member blocks this,
//! since it may return with its old release. A member with `--command-version-max` reports no more
//! than that.
//!
//! The members are asked only about versions above `Command::OLDEST_SERVED`, the lowest at which
//! this release serves. A new leader commits `OLDEST_SERVED`
//! [before it serves](super::prerequisites), without asking anybody, so it never has to propose
//! commands in an older form. That is safe because a node calls no peer whose release or
//! `--command-version-max` is below that version. So the quorum that has elected the leader
//! supports it.
//!
//! The command version never falls. A node whose release does not support it stops without changing
//! its data. The node checks this when it opens its files, in the peer handshake, and when it
//! receives an entry or a snapshot.
//!
//! The entry that raises the command version itself has the new version, so an old node already
//! refuses that entry. This also stops an old member that was added after the round.
//!
//! Source: etcd's cluster version, Kafka's metadata.version.

use crate::cluster::peers::PeerClient;
use crate::cluster::replica::Replica;
use crate::leader::batcher::Batcher;
use crate::leader::hub::cell::ReplyTo;
use crate::runtime;
use crate::types::{CommittedLeader, Member};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often the leader asks the members for their versions, while it supports a higher command
/// version than the cluster uses.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// The timeout for a peer's reply.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// The leader's task that raises the command version once all members support a higher one.
pub(crate) struct Raising {
    pub(crate) replica: Arc<Replica>,
    pub(crate) batcher: Arc<Batcher>,
}

/// The result of asking every member for the highest command version that it supports.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Round {
    /// All members know commands up to this version, which is above the command version.
    Raise(u16),
    /// The command version cannot rise. The `old` members support no higher one, because of their
    /// release or `--command-version-max`. The `silent` members did not answer.
    Held { old: Vec<u64>, silent: Vec<u64> },
}

impl Raising {
    /// Keeps trying to raise the command version, until it is the highest that this node supports
    /// or the term ends.
    pub(crate) async fn run(self, leader: CommittedLeader) {
        let (mut leading, mut logged) = (self.replica.leading.clone(), None);
        while *leading.borrow_and_update() == Some(leader)
            && self.command_version() < self.replica.identity.command_version_max()
        {
            match self.round().await {
                Some(Round::Raise(to)) => self.raise(to).await,
                held => {
                    if held != logged {
                        log_blockers(held.as_ref(), self.command_version());
                    }
                    logged = held;
                }
            }
            let _ = runtime::timeout_at(runtime::now() + ASK_AGAIN, leading.changed()).await;
        }
    }

    pub(crate) async fn try_once(&self) {
        if let Some(Round::Raise(to)) = self.round().await {
            self.raise(to).await;
        }
    }

    fn command_version(&self) -> u16 {
        self.replica.shared.table.read().command_version()
    }

    /// Asks all members for their version. Returns `None` if the membership changed meanwhile.
    pub(crate) async fn round(&self) -> Option<Round> {
        let members = self.replica.members();
        let nodes: Vec<_> = members.membership().nodes().collect();
        let asked = join_all(nodes.iter().map(|(id, member)| self.ask(**id, member))).await;
        let answers = nodes.iter().map(|(id, _)| **id).zip(asked);
        (self.replica.members() == members).then(|| decide(answers, self.command_version()))
    }

    async fn ask(&self, id: u64, member: &Member) -> Option<u16> {
        if member.incarnation == self.replica.identity.member().incarnation {
            return Some(self.replica.identity.command_version_max());
        }
        let mut line = PeerClient::new(self.replica.identity.clone(), id, member);
        let answer = runtime::timeout_at(runtime::now() + ANSWER_WITHIN, line.greet()).await;
        answer.and_then(Result::ok).map(|(info, _)| info.commands)
    }

    async fn raise(&self, to: u16) {
        let (reply, answer) = oneshot::channel();
        if self.batcher.push_raise(to, ReplyTo::Once(reply)).is_err() {
            return;
        }
        self.batcher.kick();
        let _ = answer.await;
        if self.command_version() == to {
            tracing::info!(
                level = to,
                "all members support this command version: it is now in use"
            );
        }
    }
}

fn decide(answers: impl Iterator<Item = (u64, Option<u16>)>, command_version: u16) -> Round {
    let (mut old, mut silent, mut lowest) = (Vec::new(), Vec::new(), u16::MAX);
    for (id, knows) in answers {
        match knows {
            None => silent.push(id),
            Some(knows) if knows <= command_version => old.push(id),
            Some(knows) => lowest = lowest.min(knows),
        }
    }
    match old.is_empty() && silent.is_empty() {
        true => Round::Raise(lowest),
        false => Round::Held { old, silent },
    }
}

fn log_blockers(held: Option<&Round>, command_version: u16) {
    if let Some(Round::Held { old, silent }) = held {
        tracing::info!(
            level = command_version,
            to_upgrade = ?old,
            not_answering = ?silent,
            "the command version cannot be raised until these members support it"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_version_is_what_the_oldest_member_knows_and_a_silent_one_holds_it() {
        let decide = |answers: &[(u64, Option<u16>)]| decide(answers.iter().copied(), 2);
        assert_eq!(decide(&[(1, Some(5)), (2, Some(3)), (3, Some(4))]), Round::Raise(3));
        let held = |old: &[u64], silent: &[u64]| Round::Held {
            old: old.to_vec(),
            silent: silent.to_vec(),
        };
        assert_eq!(decide(&[(1, Some(5)), (2, Some(2)), (3, Some(1))]), held(&[2, 3], &[]));
        assert_eq!(decide(&[(1, Some(5)), (2, None), (3, Some(5))]), held(&[], &[2]));
        assert_eq!(decide(&[(1, Some(3))]), Round::Raise(3));
    }
}
