//! The calls whose requests or answers have grown since their release.

use super::{
    Backtest, Backtested, BatchResults, Binding, Cluster, CreateCredential, CredentialCreated,
    Domain, Error, GrantRecord, HexId, Lease, Lock, LockSummary, Operation, PolicyTested,
    SetBinding, SetDomain, TestPolicy, Why,
};
use crate::answer::Answer;
use crate::call::Call;
use crate::client::Client;
use crate::filters::{GrantsFilter, LeasesFilter, LocksFilter};
use crate::pages::Pages;
use crate::{operator, policies, verbs};
use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The calls of a [`Client`] with the current types. Each is repeated and fails like the method of
/// [`Client`] that has its name.
#[derive(Debug, Clone, Copy)]
pub struct Calls<'a> {
    client: &'a Client,
}

impl Client {
    /// The calls that take and return the types of [`crate::api`].
    #[must_use]
    pub fn api(&self) -> Calls<'_> {
        Calls { client: self }
    }
}

impl Calls<'_> {
    /// Runs up to 256 operations in order, each with its own result. Adds a `request_id` to
    /// acquires without one, so that the batch can be retried.
    pub async fn batch(
        self,
        operations: Vec<Operation<'_>>,
    ) -> Result<Answer<BatchResults<'static>>, Error> {
        self.post("/v1/batch", &verbs::batch(operations)?).await
    }

    /// One lock with its holders and its queue.
    pub async fn lock(self, resource: &str) -> Result<Answer<Lock<'static>>, Error> {
        self.get("/v1/lock", &[("resource", resource)]).await
    }

    /// The locks that are held or waited for, by name.
    #[must_use]
    pub fn locks(self, filter: LocksFilter) -> Pages<LockSummary<'static>, Error> {
        Pages::new(self.client, "/v1/locks", filter.query())
    }

    /// Explains whether a client holds or waits for a resource, and what blocks it.
    pub async fn why(self, resource: &str, client_id: &str) -> Result<Answer<Why<'static>>, Error> {
        self.get("/v1/lock/why", &[("resource", resource), ("client_id", client_id)]).await
    }

    /// Like [`Calls::why`], for one request.
    pub async fn why_request(
        self,
        resource: &str,
        request_id: &str,
    ) -> Result<Answer<Why<'static>>, Error> {
        self.get("/v1/lock/why", &[("resource", resource), ("request_id", request_id)]).await
    }

    /// The history: every grant that is live or remembered, newest first.
    #[must_use]
    pub fn grants(self, filter: GrantsFilter) -> Pages<GrantRecord<'static>, Error> {
        Pages::new(self.client, "/v1/grants", filter.query())
    }

    /// The leases that are open.
    #[must_use]
    pub fn leases(self, filter: LeasesFilter) -> Pages<Lease<'static>, Error> {
        Pages::new(self.client, "/v1/leases", filter.query())
    }

    /// One lease with its grants and its earliest and latest end, or [`Error::Ended`].
    pub async fn lease_status(self, lease: HexId) -> Result<Answer<Lease<'static>>, Error> {
        self.get(&format!("/v1/leases/{lease}"), &[]).await
    }

    /// The status of all nodes, as the responding node sees it. Needs no leader.
    pub async fn cluster(self) -> Result<Answer<Cluster<'static>>, Error> {
        self.get("/v1/cluster", &[]).await
    }

    /// Makes or replaces a credential. A new secret is in this answer alone.
    pub async fn create_credential(
        self,
        request: &CreateCredential,
    ) -> Result<Answer<CredentialCreated>, Error> {
        self.client
            .run_current(Call::change(Method::POST, "/v1/credentials", []).json(request)?)
            .await
    }

    /// The domains that have settings.
    #[must_use]
    pub fn domains(self) -> Pages<Domain<'static>, Error> {
        Pages::new(self.client, "/v1/domains", Vec::new())
    }

    /// The settings of one domain.
    pub async fn domain(self, domain: &str) -> Result<Answer<Domain<'static>>, Error> {
        self.get("/v1/domains", &[("domain", domain)]).await
    }

    /// Replaces a domain's settings if its version is `version`, or creates them if that is `None`.
    pub async fn set_domain(
        self,
        domain: &str,
        settings: &SetDomain,
        version: Option<&str>,
        reason: Option<&str>,
    ) -> Result<Answer<Domain<'static>>, Error> {
        self.client
            .run_current(operator::change(Method::PUT, domain, version, reason)?.json(settings)?)
            .await
    }

    /// Puts one request to a version of a policy. Changes nothing.
    pub async fn test_policy(
        self,
        name: &str,
        version: u64,
        test: &TestPolicy,
    ) -> Result<Answer<PolicyTested>, Error> {
        self.client.run_current(policies::test(name, version, test)?).await
    }

    /// Runs a version of a policy over the requests that the leader has recorded. Changes nothing.
    pub async fn backtest(
        self,
        name: &str,
        version: u64,
        request: &Backtest,
    ) -> Result<Answer<Backtested>, Error> {
        self.client.run_current(policies::backtest(name, version, request)?).await
    }

    /// All bindings.
    #[must_use]
    pub fn bindings(self) -> Pages<Binding, Error> {
        Pages::new(self.client, "/v1/bindings", Vec::new())
    }

    /// One binding, with its earlier revisions.
    pub async fn binding(self, name: &str) -> Result<Answer<Binding>, Error> {
        self.get(&policies::path("bindings", name)?, &[]).await
    }

    /// Replaces a binding if its revision is `current`, or creates it if that is `None`.
    pub async fn set_binding(
        self,
        name: &str,
        binding: &SetBinding,
        current: Option<u64>,
        reason: Option<&str>,
    ) -> Result<Answer<Binding>, Error> {
        self.client.run_current(policies::set_binding(name, binding, current, reason)?).await
    }

    /// Makes a new revision that equals revision `to`, by default the one before `current`.
    pub async fn roll_back_binding(
        self,
        name: &str,
        to: Option<u64>,
        current: u64,
        reason: Option<&str>,
    ) -> Result<Answer<Binding>, Error> {
        self.client.run_current(policies::roll_back(name, to, current, reason)?).await
    }

    /// Any read that this version has no method for. `path` is encoded already, the values of the
    /// query are not.
    pub async fn get<T: DeserializeOwned>(
        self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Answer<T>, Error> {
        self.client.run_current(Call::get(path, query)).await
    }

    /// Sends any POST, with retries. The request must be idempotent.
    pub async fn post<T: DeserializeOwned, B: Serialize + ?Sized>(
        self,
        path: &str,
        body: &B,
    ) -> Result<Answer<T>, Error> {
        self.client.run_current(Call::post(path, body)?).await
    }
}
