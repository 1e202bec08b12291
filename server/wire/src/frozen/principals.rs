//! The principals behind the labels of holders and leases.

use super::lease::Lease;
use crate::api::Semaphore;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// The state of a lock, with the principals of its holders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}")]
#[non_exhaustive]
pub struct WithPrincipals<T> {
    /// All but the principals.
    #[serde(flatten)]
    pub inner: T,
    /// The principal of each of `holders`, in their order. Absent if all are anonymous.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holder_principals: Vec<String>,
    /// Present while a holder has a permit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semaphore: Option<Semaphore>,
}

impl<T> WithPrincipals<T> {
    /// An answer of these parts.
    #[must_use]
    pub fn new(inner: T, holder_principals: Vec<String>) -> Self {
        Self { inner, holder_principals, semaphore: None }
    }
}

impl<T> Deref for WithPrincipals<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}

/// `GET /v1/leases/{id}`, and an item of `GET /v1/leases`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Lease")]
#[non_exhaustive]
pub struct LeaseWithPrincipal<'a> {
    /// All but the principal.
    #[serde(flatten)]
    pub lease: Lease<'a>,
    /// Its client's authenticated identity. Absent if that is anonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
}

impl<'a> LeaseWithPrincipal<'a> {
    /// An answer of these parts.
    #[must_use]
    pub fn new(lease: Lease<'a>, principal: Option<String>) -> Self {
        Self { lease, principal }
    }
}

impl<'a> Deref for LeaseWithPrincipal<'a> {
    type Target = Lease<'a>;

    fn deref(&self) -> &Lease<'a> {
        &self.lease
    }
}
