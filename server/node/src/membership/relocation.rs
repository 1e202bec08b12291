//! Moves a whole cluster of nodes with automatic ids to new addresses.
//!
//! A data directory that was moved looks just like one that was copied. If copies found each other
//! at their new addresses, they would form a second cluster beside the *originals*, and grant the
//! same locks. So the nodes never decide by themselves that they have moved.
//!
//! - **M1** Until an admin confirms the move, no node calls a member at an address of `--join`.
//! - **M2** A node takes the new addresses only if it finds no original at any stored address.
//! - **M3** The node that got the confirmation calls the others, and each of them then checks M2
//!   from its own place in the network.
//! - **M4** The confirmation is not stored, so a later copy of the directory does not inherit it.
//!   The leader writes it to the audit log, and stores the new addresses.
//!
//! If one member keeps its address, none of this is needed: the others find each other through it.

use crate::cluster::peers::{Introduction, Occupant, PeerClient, PeerError};
use crate::cluster::replica::Replica;
use crate::codec::{MoveAuthor, Unwelcome};
use crate::config::NodeConfig;
use crate::membership::MembershipError;
use crate::quorum::Quorum;
use crate::runtime;
use crate::types::StoredMembership;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};
use leasehold_util::error_chain;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

/// How long a node waits for an answer from one address.
///
/// This is longer than a DNS lookup and a connection attempt that both time out, and shorter than
/// the admin's command waits for its response.
const PROBED_WITHIN: Duration = Duration::from_millis(4_500);
/// How often a moved node checks whether another moved member has called it. This is about one
/// election timeout, so that the members know each other's addresses when one stands for election.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// The advice that a node with a new address appends to its explanation of why it is not ready.
pub(crate) const ADVICE: &str = "This node has a new address. If all nodes have moved and the old \
    ones are stopped for good, run `leasehold cluster confirm-move` once. Never do that on a copy \
    of a cluster: the command cannot detect original nodes that are stopped or in another \
    network. Data from a volume snapshot needs `leasehold recover` instead, or held locks are \
    granted again";

/// A move that an admin has confirmed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfirmedMove {
    /// The members that were found at new addresses.
    pub moved: Vec<u64>,
    /// The members that were not found at any address of `--join`.
    pub missing: Vec<u64>,
    /// The old addresses that gave no answer at all, each with the cause. An original node could
    /// still be running there unseen.
    pub unverified: Vec<String>,
}

pub(crate) struct Relocation<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) config: &'a NodeConfig,
}

/// The members at the addresses of `--join`, by id.
type Arrived = BTreeMap<u64, Occupant>;

/// What answered at each IP address of one name.
struct Probed {
    address: String,
    answers: Vec<Result<Occupant, PeerError>>,
}

impl Relocation<'_> {
    /// Whether this node has an automatic id and a new address, and has not yet switched to the new
    /// addresses of the other members.
    pub(crate) fn is_pending(&self) -> bool {
        self.config.has_auto_id() && self.has_moved() && !self.replica.identity.has_taken_move()
    }

    fn has_moved(&self) -> bool {
        let address = self.replica.identity.member().peer;
        let members = self.replica.members();
        members.get_node(&self.replica.id).is_some_and(|stored| stored.peer != address)
    }

    /// Switches this node to the members' new addresses on an admin's command, unless an original
    /// node may still be running (M2).
    pub(crate) async fn confirm(
        &self,
        author: MoveAuthor,
    ) -> Result<ConfirmedMove, MembershipError> {
        if !self.config.has_auto_id() {
            return Err(no_move(
                "nodes without `--node-id auto` change their addresses with `--peers`",
            ));
        }
        if !self.has_moved() {
            return Err(no_move(
                "this node is empty, or its address is still the one that its cluster has stored",
            ));
        }
        let members = self.replica.members();
        let (arrived, unverified) = self.check(&members).await?;
        self.replica.identity.note_move_author(author);
        self.take(&arrived, &members);
        let ids = members.nodes().map(|(id, _)| *id);
        let (moved, missing) = ids.partition(|id| arrived.contains_key(id));
        Ok(ConfirmedMove { moved, missing, unverified })
    }

    /// Switches this node to the members' new addresses once another moved member has called it,
    /// which shows that an admin has confirmed the move (M3). Never returns.
    pub(crate) async fn follow(&self) {
        loop {
            runtime::sleep(FOLLOW_EVERY).await;
            // The future is boxed because its probes make it large, and it would otherwise be part
            // of the future of every node's start.
            self.follow_callers().boxed().await;
        }
    }

    async fn follow_callers(&self) {
        let members = self.replica.members();
        let mut callers = self.replica.identity.announced();
        callers.retain(|id, now| members.get_node(id).is_some_and(|old| old.peer != now.peer));
        if callers.is_empty() || !self.is_pending() {
            return;
        }
        let has_called =
            |it: &Occupant| callers.get(&it.id).is_some_and(|caller| caller.peer == it.info.peer);
        match self.check(&members).await {
            Ok((arrived, _)) if arrived.values().any(has_called) => self.take(&arrived, &members),
            Ok(_) => {}
            Err(why) => tracing::debug!(%why, "this node does not follow the move"),
        }
    }

    fn take(&self, arrived: &Arrived, members: &StoredMembership) {
        debug_assert!(
            arrived.iter().all(|(id, there)| {
                members.get_node(id).is_some_and(|stored| {
                    stored.incarnation == there.info.incarnation && stored.peer != there.info.peer
                })
            }),
            "M2: a move takes only members that have left their stored addresses"
        );
        debug_assert!(
            Quorum::of(members.membership()).is_met_by(|id| arrived.contains_key(&id)),
            "a move takes a quorum of the voters"
        );
        let addresses: BTreeMap<u64, String> =
            arrived.iter().map(|(id, it)| (*id, it.info.peer.clone())).collect();
        tracing::info!(?addresses, "the cluster has moved");
        self.replica.identity.take_move(addresses, members);
    }

    /// Checks that the cluster has moved, without changing anything: no original answers at an old
    /// address (M2), and this node and a quorum of the voters answer at new ones.
    ///
    /// Returns the members at the new addresses, and the old addresses that gave no answer at all.
    async fn check(
        &self,
        members: &StoredMembership,
    ) -> Result<(Arrived, Vec<String>), MembershipError> {
        let stored: Vec<String> = members.nodes().map(|(_, it)| it.peer.clone()).collect();
        let (old, new) = join(self.probe_all(&stored), self.probe_all(&self.config.join)).await;
        let arrived = arrivals(new, members)?;
        let unverified = refuse_originals(old, &arrived)?;
        let own = self.replica.identity.member().peer;
        let has_this_node = arrived.get(&self.replica.id).is_some_and(|it| it.info.peer == own);
        let has_quorum = Quorum::of(members.membership()).is_met_by(|id| arrived.contains_key(&id));
        if !has_this_node || !has_quorum {
            return Err(no_move(
                "`--join` must resolve to this node, and to a majority of the voters, each with \
                 its data directory. If those voters' data is lost, see `leasehold recover`",
            ));
        }
        Ok((arrived, unverified))
    }

    async fn probe_all(&self, addresses: &[String]) -> Vec<Probed> {
        join_all(addresses.iter().map(|address| self.probe(address))).await
    }

    async fn probe(&self, address: &str) -> Probed {
        let answers = PeerClient::occupants(
            &self.replica.identity,
            address,
            Introduction::WithAddress,
            PROBED_WITHIN,
        )
        .await;
        Probed { address: address.to_owned(), answers }
    }
}

/// Collects the members that answered at the addresses of `--join`.
///
/// Fails if an address gave no answer, a member runs twice, or a member is still at its stored
/// address. A node that is no member is skipped, such as an empty node in the place of a member
/// that has lost its data.
fn arrivals(mut new: Vec<Probed>, members: &StoredMembership) -> Result<Arrived, MembershipError> {
    let mut arrived = Arrived::new();
    // Handle the addresses that answered first. They may show that there is no move to confirm,
    // which is a more useful error than an unreachable address.
    new.sort_by_key(|probed| probed.answers.iter().all(Result::is_err));
    for Probed { address, answers } in new {
        if let Some(Err(cause)) = answers.first()
            && answers.iter().all(Result::is_err)
        {
            return Err(MembershipError::Unreachable { address, cause: error_chain(cause) });
        }
        for occupant in answers.into_iter().flatten() {
            let Some(stored) = members.get_node(&occupant.id) else { continue };
            if stored.incarnation != occupant.info.incarnation {
                continue;
            }
            let is_twin = arrived.get(&occupant.id).is_some_and(|it| !it.is_same(&occupant));
            if is_twin {
                return Err(original(&address, format!("node {} answers there", occupant.id)));
            }
            if stored.peer == occupant.info.peer {
                return Err(no_move(&format!(
                    "node {} is still at {}, and the moved nodes find each other through it. If \
                     they do not become ready, check that they can connect to that address",
                    occupant.id, stored.peer
                )));
            }
            arrived.insert(occupant.id, occupant);
        }
    }
    Ok(arrived)
}

/// Fails if an original node may still be running at one of the `old` addresses (M2). Otherwise
/// returns the addresses that gave no answer at all, each with the cause.
fn refuse_originals(old: Vec<Probed>, arrived: &Arrived) -> Result<Vec<String>, MembershipError> {
    let mut unverified = Vec::new();
    for Probed { address, answers } in old {
        for answer in answers {
            match answer {
                // An empty node is no original. Nor is one of the moved nodes, which an old DNS
                // name may now resolve to.
                Ok(there) if there.is_empty || arrived.values().any(|it| it.is_same(&there)) => {}
                Ok(there) => {
                    return Err(original(&address, format!("node {} answers there", there.id)));
                }
                Err(cause) if is_vacated(&cause) => {}
                Err(cause) if is_out_of_reach(&cause) => unverified.push(error_chain(&cause)),
                // Something is there but did not identify itself. It may be an original that is
                // frozen or has another cluster key, so it counts as one.
                Err(cause) => return Err(original(&address, error_chain(&cause))),
            }
        }
    }
    Ok(unverified)
}

/// Whether the error proves that no member runs at the address: the connection was refused, or a
/// node of another cluster answered.
fn is_vacated(error: &PeerError) -> bool {
    match error {
        PeerError::Connect { cause, .. } => cause.kind() == ErrorKind::ConnectionRefused,
        other => matches!(other, PeerError::Unwelcome { why: Unwelcome::OtherCluster { .. }, .. }),
    }
}

/// Whether the error tells nothing about the address: its name does not resolve, or the connection
/// was neither accepted nor refused.
fn is_out_of_reach(error: &PeerError) -> bool {
    let PeerError::Connect { cause, .. } = error else { return false };
    let is_of_tls = matches!(cause.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData);
    !is_of_tls && !error.peer_may_run()
}

fn original(address: &str, sign: String) -> MembershipError {
    MembershipError::OriginalAnswers { address: address.to_owned(), sign }
}

fn no_move(why: &str) -> MembershipError {
    MembershipError::NoMove { why: why.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(error: PeerError) -> Result<Vec<String>, MembershipError> {
        let probed = Probed { address: "old:1".to_owned(), answers: vec![Err(error)] };
        refuse_originals(vec![probed], &Arrived::new())
    }

    fn connect(kind: ErrorKind) -> PeerError {
        PeerError::Connect { address: "old:1".to_owned(), cause: kind.into() }
    }

    #[test]
    fn an_old_address_that_is_out_of_reach_is_reported() {
        assert_eq!(check(connect(ErrorKind::ConnectionRefused)), Ok(Vec::new()));
        for kind in [ErrorKind::TimedOut, ErrorKind::NotFound, ErrorKind::HostUnreachable] {
            let unverified = check(connect(kind)).expect("nothing answers");
            assert!(unverified[0].contains("old:1"), "{unverified:?}");
        }
    }

    #[test]
    fn a_frozen_process_or_one_with_another_key_counts_as_an_original() {
        let frozen = PeerError::Silent { address: "old:1".to_owned(), within: PROBED_WITHIN };
        for error in [frozen, connect(ErrorKind::PermissionDenied)] {
            assert!(matches!(check(error), Err(MembershipError::OriginalAnswers { .. })));
        }
    }
}
