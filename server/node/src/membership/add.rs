//! Adds a learner: it receives the log and has no vote.

use super::{MEMBERS_MAX, MembershipError, Reconfigurer};
use crate::cluster::peers::{Identity, PeerClient, PeerError, member_of};
use crate::codec::{MembershipView, NodeInfo, Unwelcome};
use crate::runtime;
use leasehold_core::command::{Action, ClusterChange, Stage};
use std::sync::Arc;
use std::time::Duration;

/// The timeout of the handshake with the new node.
const GREETED_WITHIN: Duration = Duration::from_secs(3);

/// How many audit records are read at a time in the search for a node's removal.
const AUDIT_PAGE: usize = 1_000;

impl Reconfigurer {
    /// Adds the empty node at `address` as a learner with this `id`. Succeeds without a change if
    /// that very node is a member already.
    pub(crate) async fn add(
        self: Arc<Self>,
        id: u64,
        address: String,
    ) -> Result<(), MembershipError> {
        let base = self.base()?;
        let (info, membership_view) = greet(&self.replica.identity, id, &address).await?;
        if let Some(known) = base.nodes.get(&id) {
            // The incarnation is the random id of a node's data directory.
            let same = known.incarnation == info.incarnation;
            let address = known.peer.clone();
            return if same { Ok(()) } else { Err(MembershipError::IdTaken { id, address }) };
        }
        if self.was_removed(id).await? {
            return Err(MembershipError::IdRetired { id });
        }
        if !membership_view.empty {
            return Err(MembershipError::NotEmpty { address, id });
        }
        if info.peer != address {
            self.check_advertised(id, &info).await?;
        }
        // If a member is stored with the new node's address, it no longer runs there. Such a
        // learner is dropped, or a machine that keeps losing its disk and rejoining would fill the
        // cluster with dead learners. Such a voter stays until an operator removes it.
        let mut nodes = base.nodes.clone();
        nodes.retain(|id, member| base.voters.contains(id) || member.peer != info.peer);
        if nodes.len() >= MEMBERS_MAX {
            return Err(MembershipError::TooMany { max: MEMBERS_MAX });
        }
        nodes.insert(id, member_of(&info));
        self.replace(&base, base.voters.clone(), nodes).await
    }

    /// Whether the audit log records that node `id` was removed. Removals that are older than the
    /// retained audit records are not found.
    ///
    /// Records are read newest first, so a `Refused` record cancels the next `Begun` record. Any
    /// other `Begun` record counts as a removal, since the change may have been made.
    pub(super) async fn was_removed(&self, id: u64) -> Result<bool, MembershipError> {
        let (mut before, mut refused) = (None, 0);
        loop {
            self.replica.check_open().map_err(|_| self.not_leading())?;
            self.confirmer.confirm().await.map_err(|_| self.not_leading())?;
            let history = self.history.clone();
            let page = runtime::blocking(move || history.audit(before, AUDIT_PAGE)).await;
            let page = page.and_then(Result::ok).ok_or_else(|| self.not_leading())?;
            for audited in &page {
                if let Action::ChangeCluster { change, stage } = audited.record.order.action
                    && change == (ClusterChange::Remove { node: id })
                {
                    match stage {
                        Stage::Refused => refused += 1,
                        Stage::Begun if refused > 0 => refused -= 1,
                        Stage::Begun | Stage::Done => return Ok(true),
                    }
                }
            }
            let Some(last) = page.get(AUDIT_PAGE - 1) else { return Ok(false) };
            before = Some(last.revision);
        }
    }

    /// Checks that the node described by `info` also answers at the peer address that it
    /// advertises, which is where the members will call it.
    async fn check_advertised(&self, id: u64, info: &NodeInfo) -> Result<(), MembershipError> {
        let advertises = |cause: String| {
            let advertised = info.peer.clone();
            MembershipError::Advertises { id, advertised, cause }
        };
        match greet(&self.replica.identity, id, &info.peer).await {
            Ok((other, _)) if other.incarnation == info.incarnation => Ok(()),
            Ok(_) => Err(advertises("a different node is at that address".to_owned())),
            Err(cause) => Err(advertises(cause.to_string())),
        }
    }
}

pub(crate) async fn greet(
    us: &Arc<Identity>,
    id: u64,
    address: &str,
) -> Result<(NodeInfo, MembershipView), MembershipError> {
    let mut line = PeerClient::by_address(us.clone(), id, address.to_owned());
    let greeting = runtime::timeout_at(runtime::now() + GREETED_WITHIN, line.greet()).await;
    let silent = || PeerError::Silent { address: address.to_owned(), within: GREETED_WITHIN };
    greeting.unwrap_or_else(|| Err(silent())).map_err(|cause| greeting_error(id, address, &cause))
}

fn greeting_error(id: u64, address: &str, cause: &PeerError) -> MembershipError {
    let address = address.to_owned();
    match cause {
        PeerError::Unwelcome { why: Unwelcome::OtherNode(found), .. } => {
            MembershipError::OtherNode { address, id, found: *found }
        }
        PeerError::Unwelcome { why: Unwelcome::OtherCluster { .. }, .. } => {
            MembershipError::NotEmpty { address, id }
        }
        PeerError::Unwelcome { why, .. } => {
            MembershipError::Unwelcome { address, id, cause: why.to_string() }
        }
        cause => {
            MembershipError::Unreachable { address, cause: leasehold_util::error_chain(cause) }
        }
    }
}
