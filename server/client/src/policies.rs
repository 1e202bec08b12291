//! The calls of operators for policies and bindings. A *policy* is a WebAssembly program that the
//! service runs on requests, and a *binding* applies one version of it to a pattern of resources.
//!
//! A policy has numbered *versions*, and a binding has numbered *revisions*. A change of a binding
//! names the revision that it replaces, and fails with `precondition_failed` if that is not the
//! current revision. Such a change is never retried once it may have taken effect. Every `reason`
//! goes into the audit record.

use crate::answer::Answer;
use crate::call::{Call, Repeat};
use crate::client::Client;
use crate::encode::with_query;
use crate::error::Error;
use crate::pages::Pages;
use crate::wire::policy_version::{NAME_ALLOWED, is_name};
use crate::wire::{
    Backtest, Backtested, Binding, BindingDeleted, Policy, PolicyDeleted, PolicyTested,
    PolicyUploaded, Rollback, SetBinding, TestPolicy,
};
use hyper::Method;
use std::time::Duration;
use tokio::time::Instant;

/// The extra time of a call during which the service may compile a policy, or wait for a
/// compilation.
const COMPILE_MAX: Duration = Duration::from_secs(180);

impl Client {
    /// The uploaded policies.
    #[must_use]
    pub fn policies(&self) -> Pages<Policy> {
        Pages::new(self, "/v1/policies", Vec::new())
    }

    /// The built-in policies of the leader's release that are not stored in the cluster yet.
    #[must_use]
    pub fn ready_policies(&self) -> Pages<Policy> {
        Pages::new(self, "/v1/ready-policies", Vec::new())
    }

    /// One policy, with the state of its versions on each node.
    pub async fn policy(&self, name: &str) -> Result<Answer<Policy>, Error> {
        self.get(&path("policies", name)?, &[]).await
    }

    /// Uploads a new version of a policy. Uploading the same bytes again returns the same version,
    /// so the client can retry this call.
    ///
    /// # Errors
    /// [`Error::Invalid`] with `invalid_policy`, which names the check that failed.
    pub async fn upload_policy(
        &self,
        name: &str,
        wasm: Vec<u8>,
        reason: Option<&str>,
    ) -> Result<Answer<PolicyUploaded>, Error> {
        let path = path("policies", name)? + "/versions";
        let target = with_query(&path, reason.map(|reason| ("reason", reason)));
        let call = Call::new(Method::POST, target, Repeat::Freely).slow(COMPILE_MAX);
        self.run(call.body("application/wasm", wasm)).await
    }

    /// The file of a version, as it was uploaded.
    pub async fn download_policy(&self, name: &str, version: u64) -> Result<Vec<u8>, Error> {
        let target = format!("{}/versions/{version}", path("policies", name)?);
        let call = Call::new(Method::GET, target, Repeat::Reading).slow(COMPILE_MAX);
        self.run_until(&call, Instant::now() + self.budget, &|done| Ok(done.bytes())).await
    }

    /// Runs a version of a policy on one sample request. Changes nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] with `invalid_policy` if the version refuses the settings.
    pub async fn test_policy(
        &self,
        name: &str,
        version: u64,
        test: &TestPolicy,
    ) -> Result<Answer<PolicyTested>, Error> {
        let target = format!("{}/versions/{version}/test", path("policies", name)?);
        let call = Call::new(Method::POST, target, Repeat::Reading).slow(COMPILE_MAX);
        self.run(call.json(test)?).await
    }

    /// Deletes a version that no binding uses.
    pub async fn delete_policy(
        &self,
        name: &str,
        version: u64,
        reason: Option<&str>,
    ) -> Result<Answer<PolicyDeleted>, Error> {
        let path = format!("{}/versions/{version}", path("policies", name)?);
        self.run(change(Method::DELETE, &path, reason)).await
    }

    /// Runs a version of a policy on past requests that the leader has recorded, to see which it
    /// would have denied. Changes nothing.
    pub async fn backtest(
        &self,
        name: &str,
        version: u64,
        request: &Backtest,
    ) -> Result<Answer<Backtested>, Error> {
        let target = format!("{}/versions/{version}/backtest", path("policies", name)?);
        let call = Call::new(Method::POST, target, Repeat::Reading).slow(COMPILE_MAX);
        self.run(call.json(request)?).await
    }

    /// All bindings.
    #[must_use]
    pub fn bindings(&self) -> Pages<Binding> {
        Pages::new(self, "/v1/bindings", Vec::new())
    }

    /// One binding, with its earlier revisions.
    pub async fn binding(&self, name: &str) -> Result<Answer<Binding>, Error> {
        self.get(&path("bindings", name)?, &[]).await
    }

    /// Replaces a binding if its revision is `current`, or creates it if that is `None`.
    pub async fn set_binding(
        &self,
        name: &str,
        binding: &SetBinding,
        current: Option<u64>,
        reason: Option<&str>,
    ) -> Result<Answer<Binding>, Error> {
        let call = change(Method::PUT, &path("bindings", name)?, reason);
        self.run(call.json(binding)?.only_at(current)?).await
    }

    /// Makes a new revision that equals revision `to`, by default the one before `current`.
    pub async fn roll_back_binding(
        &self,
        name: &str,
        to: Option<u64>,
        current: u64,
        reason: Option<&str>,
    ) -> Result<Answer<Binding>, Error> {
        let call = change(Method::POST, &(path("bindings", name)? + "/rollback"), reason);
        self.run(call.json(&Rollback { revision: to })?.only_at(Some(current))?).await
    }

    /// Deletes a binding if its revision is `current`.
    pub async fn delete_binding(
        &self,
        name: &str,
        current: u64,
        reason: Option<&str>,
    ) -> Result<Answer<BindingDeleted>, Error> {
        let call = change(Method::DELETE, &path("bindings", name)?, reason);
        self.run(call.only_at(Some(current))?).await
    }
}

/// The path of a policy or binding. It checks the name, and a valid name needs no percent-encoding.
fn path(list: &str, name: &str) -> Result<String, Error> {
    if !is_name(name) {
        return Err(Error::invalid(
            "name",
            format!("`{name}` is not a valid name for a policy or binding: use {NAME_ALLOWED}"),
        ));
    }
    Ok(format!("/v1/{list}/{name}"))
}

fn change(method: Method, path: &str, reason: Option<&str>) -> Call {
    Call::change(method, path, reason.map(|reason| ("reason", reason))).slow(COMPILE_MAX)
}
