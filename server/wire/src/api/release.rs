//! `POST /v1/release-lock`: ends a grant, so that the next waiter can have the lock. The request is
//! safe to retry: a second release succeeds too, and says that it has released nothing.

use crate::api::parse::{Field, Kind, Shape, text};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A request to release a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Release<'a> {
    /// The name of the lock.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The id of the client. If given, it must be that of the holder.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Option<Cow<'a, str>>,
}

impl<'a> Release<'a> {
    /// A request that names no client.
    #[must_use]
    pub fn new(resource: impl Into<Cow<'a, str>>, token: u64) -> Self {
        Self { resource: resource.into(), token, client_id: None }
    }
}

impl<'a> Shape<'a> for Release<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("resource", Kind::Text),
        Field::required("token", Kind::Count),
        Field::optional("client_id", Kind::Text),
    ];
}

/// The result of the release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Released {
    /// Whether this request released the grant.
    pub released: bool,
    /// The reason why nothing was released. Absent if `released` is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<NotReleased>,
}

impl Released {
    /// The answer to the request that released the grant.
    #[must_use]
    pub fn now() -> Self {
        Self { released: true, reason: None }
    }

    /// The answer to a request for a grant that the caller had already released.
    #[must_use]
    pub fn already() -> Self {
        Self { released: false, reason: Some(NotReleased::AlreadyReleased) }
    }
}

/// The reason why a release request ended no grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NotReleased {
    /// The caller had already released the grant.
    AlreadyReleased,
}
