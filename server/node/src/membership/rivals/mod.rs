//! Keeps two clusters from serving the same clients.
//!
//! A start without peers, a restore or a recovery makes a cluster of one. Under the settings of
//! another cluster it would grant the locks of that one. A *rival* is a node of another cluster at an
//! address that this node was given.
//!
//! - **R1** A sole voter can give way at any time. Any other node can do so only at its start, if no
//!   member of its own cluster serves yet. Every node keeps looking for rivals, and reports them.
//! - **R2** It gives way at once to a rival of a higher [`Standing`]. One of a lower standing has a
//!   few seconds to give way first, which it cannot if it knows no address of this node.
//! - **R3** A restored directory that has granted nothing gives way for good: it is barred. It also
//!   takes a node of another cluster that calls it for a rival. Any other node only exits.
//! - **R4** A rival without a quorum stops only a sole voter that is starting. It may be a lost node
//!   that has come back, which must not end the service that has replaced it.
//! - **R5** A cluster of several voters gives way only to one that may be its successor, by their ids.
//!
//! Every node listens before it looks, so of two that start together at least one sees the other.

mod contest;

use crate::answer::Failure;
use crate::cluster::peers::{Introduction, PeerClient, PeerError};
use crate::cluster::replica::Replica;
use crate::cluster::start_error::{StartError, WHICH_IS_REAL};
use crate::cluster::status::Survey;
use crate::codec::{Standing, Unwelcome};
use crate::config::{NodeAtUrl, NodeConfig};
use crate::leader::batcher::Batcher;
use crate::runtime;
use contest::{Contestant, Phase, Rival, Verdict};
use futures_util::future::join_all;
use leasehold_core::ClusterId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Longer than a lookup and a connection to a node that answers.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
/// Two clusters that come within reach of each other both serve for this long.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The same for a node that only reports its rivals.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// The pause of a starting node, which waits for a rival to give way.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// What a node has found at the addresses that it was given.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Surroundings {
    /// A node of another cluster, to which this node has not given way.
    pub other_cluster: Option<OtherCluster>,
    /// The other addresses of `--peers` or `--join`, if this node is the only voter.
    pub listed: Vec<String>,
}

/// A node of another cluster.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct OtherCluster {
    /// Where it is.
    pub address: String,
    /// Whether this node may give way to it after a cold start.
    pub may_stop_a_start: bool,
}

pub(crate) struct Rivals<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) survey: &'a Survey,
    pub(crate) batcher: &'a Arc<Batcher>,
    pub(crate) config: &'a NodeConfig,
    pub(crate) found: &'a Mutex<Surroundings>,
}

impl Rivals<'_> {
    /// Returns once no rival is in the way of this node's start.
    pub(crate) async fn clear(&self) -> Result<(), StartError> {
        let is_sole_voter = self.replica.is_sole_voter();
        if !is_sole_voter && self.own_cluster_serves() {
            return Ok(());
        }
        let began = runtime::now();
        loop {
            let rival =
                match self.decide(Phase::Starting, &self.look().await, runtime::since(began)) {
                    Verdict::GoOn => break,
                    Verdict::GiveWay(rival) => return Err(self.give_way(rival).await),
                    Verdict::Await(rival) => rival,
                };
            let what = format!("the node of another cluster at {} to stop", rival.address);
            self.replica.membership.wait_for(&what);
            runtime::sleep(LOOK_AGAIN).await;
        }
        let listed = self.listed();
        if is_sole_voter && !listed.is_empty() {
            tracing::warn!(
                ?listed,
                "this node is a cluster of one, although `--peers` or `--join` lists others: \
                 they can join it only with empty data directories. {WHICH_IS_REAL}"
            );
            self.found.lock().listed = listed;
        }
        Ok(())
    }

    /// Returns when this node, which serves, has given way.
    pub(crate) async fn watch(&self) -> StartError {
        let mut met_at = None;
        loop {
            let is_sole_voter = self.replica.is_sole_voter();
            runtime::sleep(if is_sole_voter { LOOK_EVERY } else { REPORT_EVERY }).await;
            let rivals = self.look().await;
            self.report(&rivals);
            let waited = runtime::since(*met_at.get_or_insert_with(runtime::now));
            match self.decide(Phase::Serving, &rivals, waited) {
                Verdict::GoOn => met_at = None,
                Verdict::GiveWay(rival) => return self.give_way(rival).await,
                Verdict::Await(_) => {}
            }
        }
    }

    fn own_cluster_serves(&self) -> bool {
        let round = self.survey.latest();
        round.values().filter_map(|one| one.report()).any(|it| it.status.waits_for.is_none())
    }

    fn report(&self, rivals: &[Rival]) {
        let starting = self.contestant(Phase::Starting);
        let others = rivals.iter().map(|rival| OtherCluster {
            address: rival.address.clone(),
            may_stop_a_start: starting.is_some_and(|own| own.heeds(rival)),
        });
        let other_cluster = others.max_by_key(|other| other.may_stop_a_start);
        let listed = if self.replica.is_sole_voter() { self.listed() } else { Vec::new() };
        let mut found = self.found.lock();
        if let (None, Some(OtherCluster { address, .. })) = (&found.other_cluster, &other_cluster) {
            tracing::warn!(address, "a node of another cluster answers: see `leasehold attention`");
        }
        *found = Surroundings { other_cluster, listed };
    }

    fn decide(&self, phase: Phase, rivals: &[Rival], waited: Duration) -> Verdict {
        self.contestant(phase).map_or(Verdict::GoOn, |own| own.decide(rivals, waited))
    }

    fn contestant(&self, phase: Phase) -> Option<Contestant> {
        Some(Contestant {
            phase,
            standing: self.replica.standing()?,
            is_sole_voter: self.replica.is_sole_voter(),
            is_unused_restore: self.replica.is_unused_restore(),
        })
    }

    /// Whether this node looks only for its report, because no rival can stop it any more.
    fn only_reports(&self) -> bool {
        !self.replica.is_sole_voter() && self.replica.membership.waits_for().is_none()
    }

    /// Stops serving, and bars a restored directory that has granted nothing (R3).
    async fn give_way(&self, Rival { address, standing, .. }: Rival) -> StartError {
        // No grant may be on its way while this node decides that it has made none.
        self.replica.refusing.set();
        let held = self.batcher.hold();
        let is_idle = match &held {
            Some(held) => runtime::timeout_at(runtime::now() + ANSWERED_WITHIN, held.idle()).await,
            None => None,
        };
        if is_idle.is_none() || !self.replica.is_unused_restore() {
            return StartError::Rival { address };
        }
        // Nor may one follow while the node shuts down.
        std::mem::forget(held);
        self.batcher.fail_queued(&Failure::ShuttingDown);
        let advice = if standing.has_quorum {
            "A backup is restored on one node only: if that cluster has the real data, \
             empty this directory, and start the node with \
             `--join`. If that cluster is unrelated or gone for good, see that neither lists the \
             other's address, and remove the file `barred`"
        } else {
            "That node has no quorum. If this directory replaces its cluster, \
             stop that node, empty its directory, and remove the file `barred` from this one"
        };
        let why = format!(
            "this directory was restored or recovered and has granted nothing, and the node at \
             {address} belongs to another cluster. Both clusters would grant the same locks. \
             {WHICH_IS_REAL}. {advice}"
        );
        self.replica.identity.bar(&why);
        StartError::Barred(why)
    }

    /// The addresses of `--peers` and `--join`, without this node's own.
    fn listed(&self) -> Vec<String> {
        let own = self.replica.identity.member().peer;
        let initial_members = self.config.peers.iter().flat_map(|peers| &peers.initial_members);
        let others = initial_members.filter(|(id, _)| **id != self.replica.id).map(|(_, it)| it);
        let all: BTreeSet<&String> = others.chain(&self.config.join).collect();
        all.into_iter().filter(|address| **address != own).cloned().collect()
    }

    async fn look(&self) -> Vec<Rival> {
        let mut listed = self.listed();
        if self.only_reports() {
            let members = self.replica.identity.pools.reached();
            listed.retain(|address| members.iter().all(|member| member.peer != *address));
        }
        let caller = self.replica.identity.foreign_caller();
        let asked = listed.iter().chain(&caller).map(|address| async {
            let standing = self.ask(address).await?;
            Some(Rival { address: address.clone(), standing, is_listed: listed.contains(address) })
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The standing of the node at this address, if it is of another cluster.
    async fn ask(&self, address: &str) -> Option<Standing> {
        let own = self.replica.standing()?;
        if !is_url(address) {
            // An earlier release tells nothing, and will not give way. It may be a lost node.
            let of_earlier_release = Standing {
                has_quorum: !own.is_used,
                is_used: true,
                serves: true,
                cluster: ClusterId(u128::MAX),
            };
            let told = self.ask_peer(address).await.into_iter();
            return told.map(|standing| standing.unwrap_or(of_earlier_release)).max();
        }
        let mut there = self.ask_url(address, own.cluster).await?;
        if let Some(peer) = &there.peer {
            if let Some(standing) = self.ask_peer(peer).await.into_iter().flatten().max() {
                return Some(standing);
            }
            // It may have given way between the two questions. A node closes its URL first.
            there = self.ask_url(address, own.cluster).await?;
        }
        // If each of two took the other for used, both would give way.
        let is_used = there.has_members || own.is_used;
        let NodeAtUrl { has_quorum, serves, cluster, .. } = there;
        Some(Standing { has_quorum, is_used, serves, cluster })
    }

    async fn ask_url(&self, url: &str, own: ClusterId) -> Option<NodeAtUrl> {
        let asking = (self.config.ask_url)(url.to_owned(), own);
        runtime::timeout_at(runtime::now() + ANSWERED_WITHIN, asking).await?
    }

    /// One item for each node of another cluster at this address: its standing, if it tells it.
    async fn ask_peer(&self, address: &str) -> Vec<Option<Standing>> {
        // A look that is only for the report must not bar a restored node, which may be the real successor.
        let introduction = if self.only_reports() {
            Introduction::WithoutAddress
        } else {
            Introduction::WithAddress
        };
        let answers =
            PeerClient::occupants(&self.replica.identity, address, introduction, ANSWERED_WITHIN)
                .await;
        let standings = answers.into_iter().filter_map(|answer| match answer {
            Err(PeerError::Unwelcome { why: Unwelcome::OtherCluster { standing }, .. }) => {
                Some(standing)
            }
            _ => None,
        });
        standings.collect()
    }
}

fn is_url(address: &str) -> bool {
    address.contains("://")
}
