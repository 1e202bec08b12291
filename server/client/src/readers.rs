//! The calls that only read. They change nothing, so the client can retry them on any server.

use crate::answer::Answer;
use crate::client::Client;
use crate::error::Error;
use crate::filters::{GrantsFilter, LeasesFilter, LocksFilter};
use crate::pages::Pages;
use crate::watch::{Watch, WatchFilter};
use crate::wire::{
    Attention, AuditRecord, ClientSummary, Config, FenceCheck, FenceChecked, GrantRecord, Health,
    HexId, Lease, Lock, LockSummary, Stats, Why,
};

impl Client {
    /// One lock with its holders and its queue.
    ///
    /// # Errors
    /// Like every read: [`Error::Unavailable`], [`Error::Invalid`], [`Error::Denied`].
    pub async fn lock(&self, resource: &str) -> Result<Answer<Lock<'static>>, Error> {
        self.get("/v1/lock", &[("resource", resource)]).await
    }

    /// The locks that are held or waited for, by name.
    #[must_use]
    pub fn locks(&self, filter: LocksFilter) -> Pages<LockSummary<'static>> {
        Pages::new(self, "/v1/locks", filter.query())
    }

    /// Explains whether a client holds or waits for a resource, and what blocks it.
    pub async fn why(
        &self,
        resource: &str,
        client_id: &str,
    ) -> Result<Answer<Why<'static>>, Error> {
        self.get("/v1/lock/why", &[("resource", resource), ("client_id", client_id)]).await
    }

    /// Like [`Client::why`], but for the acquire with this request id.
    pub async fn why_request(
        &self,
        resource: &str,
        request_id: &str,
    ) -> Result<Answer<Why<'static>>, Error> {
        self.get("/v1/lock/why", &[("resource", resource), ("request_id", request_id)]).await
    }

    /// The history: every grant that is live or remembered, newest first.
    #[must_use]
    pub fn grants(&self, filter: GrantsFilter) -> Pages<GrantRecord<'static>> {
        Pages::new(self, "/v1/grants", filter.query())
    }

    /// The clients that hold a lock, wait for a lock or have a lease.
    #[must_use]
    pub fn clients(&self) -> Pages<ClientSummary<'static>> {
        Pages::new(self, "/v1/clients", Vec::new())
    }

    /// The leases that are open.
    #[must_use]
    pub fn leases(&self, filter: LeasesFilter) -> Pages<Lease<'static>> {
        Pages::new(self, "/v1/leases", filter.query())
    }

    /// One lease, with its grants and the earliest and latest time at which it can end. Fails with
    /// [`Error::Ended`] if the lease has ended.
    pub async fn lease_status(&self, lease: HexId) -> Result<Answer<Lease<'static>>, Error> {
        self.get(&format!("/v1/leases/{lease}"), &[]).await
    }

    /// The service's statistics, as `/v1/stats` reports them.
    pub async fn stats(&self) -> Result<Answer<Stats<'static>>, Error> {
        self.get("/v1/stats", &[]).await
    }

    /// Conditions that need an operator.
    pub async fn attention(&self) -> Result<Answer<Attention<'static>>, Error> {
        self.get("/v1/attention", &[]).await
    }

    /// The settings in force on the answering node.
    pub async fn config(&self) -> Result<Answer<Config<'static>>, Error> {
        self.get("/v1/config", &[]).await
    }

    /// The audit records of operator actions.
    #[must_use]
    pub fn audit(&self) -> Pages<AuditRecord<'static>> {
        Pages::new(self, "/v1/audit", Vec::new())
    }

    /// Checks readiness. [`Error::Unavailable`] has the reason if the server is not ready.
    pub async fn health(&self) -> Result<Answer<Health>, Error> {
        self.get("/readyz", &[]).await
    }

    /// Asks the service whether a token belongs to a live exclusive grant.
    ///
    /// This is for storage that cannot remember the highest token itself. It is weaker than a
    /// comparison inside the write, because the lock can be lost between the check and the write.
    pub async fn fence_check(
        &self,
        resource: &str,
        token: u64,
    ) -> Result<Answer<FenceChecked>, Error> {
        let body = FenceCheck { resource: resource.into(), token };
        self.post("/v1/fence/check", &body).await
    }

    /// Streams events from now, or after the revision `from`. See [`Watch`].
    #[must_use]
    pub fn watch(&self, filter: WatchFilter, from: Option<String>) -> Watch {
        Watch::new(self, filter, from)
    }
}
