//! The calls of operators: force-release, cluster membership, domains and credentials.
//!
//! Apart from `reopen_cluster`, a change is never retried once it may have taken effect. The retry
//! would conflict with the first attempt, which may still be waiting for members that do not
//! answer, and would add a second audit record. After [`Error::OutcomeUnknown`], read the current
//! state instead.

use crate::answer::Answer;
use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::pages::Pages;
use crate::wire::{
    AddNode, ChangeNode, Cluster, ClusterAccess, ClusterFounded, CreateCredential,
    CredentialCreated, CredentialRevoked, Domain, DomainReset, Empty, ForceRelease, ForceReleased,
    HoldLifted, LeadershipTransferred, LiftHold, MoveConfirmed, NodeChanged, SetDomain,
    TransferLeadership,
};
use hyper::Method;
use std::time::Duration;

impl Client {
    /// Ends the grant with this token against its holder's will.
    ///
    /// # Errors
    /// [`Error::Ended`] if that grant has ended, [`Error::Denied`] without permission,
    /// [`Error::OutcomeUnknown`] if the response was lost.
    pub async fn force_release(
        &self,
        request: &ForceRelease<'_>,
    ) -> Result<Answer<ForceReleased>, Error> {
        self.post_once("/v1/lock/force-release", request).await
    }

    /// The status of all nodes, as the responding node sees it. Needs no leader.
    pub async fn cluster(&self) -> Result<Answer<Cluster<'static>>, Error> {
        self.get("/v1/cluster", &[]).await
    }

    /// Bootstraps a new cluster from empty nodes that have `--node-id auto`.
    ///
    /// # Errors
    /// [`Error::Problem`] with the code `conflict`. The reason `founded` means that the cluster
    /// exists already.
    pub async fn found_cluster(&self) -> Result<Answer<ClusterFounded>, Error> {
        self.post_once("/v1/cluster/found", &Empty {}).await
    }

    /// Confirms that all nodes with `--node-id auto` have moved to new addresses, and that the
    /// original nodes are gone.
    ///
    /// # Errors
    /// [`Error::Problem`] with the code `conflict`. The reason `original_answers` means that an
    /// original node is still running.
    pub async fn confirm_move(&self) -> Result<Answer<MoveConfirmed>, Error> {
        self.post_once("/v1/cluster/confirm-move", &Empty {}).await
    }

    /// Adds an empty node as a learner, which receives the log but does not vote. If the node is a
    /// member already, nothing changes.
    ///
    /// # Errors
    /// [`Error::Problem`] with `conflict`, whose `reason` names the obstacle.
    pub async fn add_node(&self, request: &AddNode<'_>) -> Result<Answer<NodeChanged>, Error> {
        self.post_once("/v1/cluster/add", request).await
    }

    /// Makes a learner a voter. Fails like [`Client::add_node`]. The reason `behind` means that the
    /// learner has not caught up yet, so a later retry may succeed.
    pub async fn promote_node(
        &self,
        request: &ChangeNode<'_>,
    ) -> Result<Answer<NodeChanged>, Error> {
        self.post_once("/v1/cluster/promote", request).await
    }

    /// Removes a node, reachable or not.
    ///
    /// # Errors
    /// Like [`Client::add_node`], and with `not_found` if it is no member;
    /// [`Error::OutcomeUnknown`] if the answer was lost.
    pub async fn remove_node(
        &self,
        request: &ChangeNode<'_>,
    ) -> Result<Answer<NodeChanged>, Error> {
        self.post_once("/v1/cluster/remove", request).await
    }

    /// Transfers leadership to the given voter, or to the best-suited one.
    ///
    /// # Errors
    /// Like [`Client::add_node`], and with `not_found` if it is no member;
    /// [`Error::OutcomeUnknown`] if the answer was lost.
    pub async fn transfer_leadership(
        &self,
        request: &TransferLeadership<'_>,
    ) -> Result<Answer<LeadershipTransferred>, Error> {
        /// On slow disks, the leader waits for up to 19 s for its successor.
        const ELECTION_MAX: Duration = Duration::from_secs(20);
        let call = Call::change(Method::POST, "/v1/cluster/transfer", []).slow(ELECTION_MAX);
        self.run(call.json(request)?).await
    }

    /// Ends the grant pause early. After a restore or a possible loss of log entries, the service
    /// grants no locks for a while, because clients may still hold locks of which it has no record.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the answer was lost.
    pub async fn lift_hold(&self, request: &LiftHold<'_>) -> Result<Answer<HoldLifted>, Error> {
        self.post_once("/v1/cluster/lift-hold", request).await
    }

    /// Creates or replaces a credential. A new secret is shown only in this response.
    pub async fn create_credential(
        &self,
        request: &CreateCredential,
    ) -> Result<Answer<CredentialCreated>, Error> {
        self.post_once("/v1/credentials", request).await
    }

    /// Ends the dashboard sessions of a person who has signed in through an identity provider.
    pub async fn end_sessions(
        &self,
        principal: &str,
        reason: Option<&str>,
    ) -> Result<Answer<Empty>, Error> {
        let query =
            reason.map(|reason| ("reason", reason)).into_iter().chain([("principal", principal)]);
        self.run(Call::change(Method::DELETE, "/v1/sessions", query)).await
    }

    /// Lifts the cluster-wide requirement to authenticate, so that each member follows its own
    /// `--auth` setting again.
    pub async fn reopen_cluster(&self, reason: &str) -> Result<Answer<ClusterAccess>, Error> {
        self.post("/v1/cluster/reopen", &serde_json::json!({ "reason": reason })).await
    }

    /// Revokes a credential. `reason` goes into the audit record.
    pub async fn revoke_credential(
        &self,
        id: &str,
        reason: Option<&str>,
    ) -> Result<Answer<CredentialRevoked>, Error> {
        if !id.starts_with("cred-") && !id.starts_with("file-")
            || !crate::wire::policy_version::is_name(id)
        {
            // The caller may have passed the secret instead of the id, so we neither quote nor send
            // it.
            return Err(Error::invalid("id", "a credential id must look like cred-0123456789ab"));
        }
        let path = format!("/v1/credentials/{id}");
        self.run(Call::change(Method::DELETE, &path, reason.map(|reason| ("reason", reason)))).await
    }

    /// Lists the domains that have settings. A domain is the part of a lock's name before the first
    /// slash.
    #[must_use]
    pub fn domains(&self) -> Pages<Domain<'static>> {
        Pages::new(self, "/v1/domains", Vec::new())
    }

    /// The settings of one domain.
    pub async fn domain(&self, domain: &str) -> Result<Answer<Domain<'static>>, Error> {
        self.get("/v1/domains", &[("domain", domain)]).await
    }

    /// Replaces a domain's settings if their version is `version`, or creates them if `version` is
    /// `None`. `reason` goes into the audit record.
    ///
    /// # Errors
    /// [`Error::Problem`] with `precondition_failed` if somebody else has changed or created the
    /// settings meanwhile. [`Error::OutcomeUnknown`] if the response was lost.
    pub async fn set_domain(
        &self,
        domain: &str,
        settings: &SetDomain,
        version: Option<&str>,
        reason: Option<&str>,
    ) -> Result<Answer<Domain<'static>>, Error> {
        self.run(change(Method::PUT, domain, version, reason)?.json(settings)?).await
    }

    /// Removes a domain's settings if its version is `version`. `reason` goes into the audit
    /// record. Fails like [`Client::set_domain`].
    pub async fn reset_domain(
        &self,
        domain: &str,
        version: &str,
        reason: Option<&str>,
    ) -> Result<Answer<DomainReset<'static>>, Error> {
        self.run(change(Method::DELETE, domain, Some(version), reason)?).await
    }
}

fn change(
    method: Method,
    domain: &str,
    version: Option<&str>,
    reason: Option<&str>,
) -> Result<Call, Error> {
    let query = [("domain", domain)].into_iter().chain(reason.map(|reason| ("reason", reason)));
    Call::change(method, "/v1/domains", query).only_at(version)
}
