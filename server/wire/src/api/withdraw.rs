//! `POST /v1/withdraw`: gives up an acquire request, whatever has become of it.
//!
//! This is for a client that does not know the outcome of its acquire, for example after a timeout.
//! If the request waits, it leaves the queue. If it has the lock, the lock is released. If it has
//! not arrived yet, it will be refused.

use crate::api::parse::{Field, Kind, Shape};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The acquire request to withdraw.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Withdraw<'a> {
    /// The resource that the request asked for.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The id of the client that sent the request.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Cow<'a, str>,
    /// The id that the client gave the request.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::request_id")]
    pub request_id: Cow<'a, str>,
}

impl<'a> Withdraw<'a> {
    /// The withdrawal of the acquire that `client_id` has sent for `resource` with this
    /// `request_id`.
    #[must_use]
    pub fn new(resource: &'a str, client_id: &'a str, request_id: &'a str) -> Self {
        Self {
            resource: resource.into(),
            client_id: client_id.into(),
            request_id: request_id.into(),
        }
    }
}

impl<'a> Shape<'a> for Withdraw<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("resource", Kind::Text),
        Field::required("client_id", Kind::Text),
        Field::required("request_id", Kind::Text),
    ];
}

/// The confirmation that a request neither waits nor holds, and that its late copies are refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Withdrawn {
    /// The id of the request.
    pub request_id: String,
    /// The state that the request had: `waiting`, `holding`, `ended`, or `unknown` if it had not
    /// arrived, had been refused or was forgotten.
    pub was: String,
}

impl Withdrawn {
    /// Confirms the withdrawal of this request.
    #[must_use]
    pub fn new(request_id: &str, was: &str) -> Self {
        Self { request_id: request_id.to_owned(), was: was.to_owned() }
    }
}
