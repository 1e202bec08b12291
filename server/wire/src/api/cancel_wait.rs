//! `POST /v1/cancel-wait`: takes a waiting acquire out of its lock's queue. The acquire is named by
//! its client id and request id.

use crate::api::parse::{Field, Kind, Shape};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The queued acquire to cancel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CancelWait<'a> {
    /// The id of the client that waits.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Cow<'a, str>,
    /// The `request_id` of the queued acquire.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::request_id")]
    pub request_id: Cow<'a, str>,
}

impl<'a> Shape<'a> for CancelWait<'a> {
    const FIELDS: &'static [Field] =
        &[Field::required("client_id", Kind::Text), Field::required("request_id", Kind::Text)];
}

/// The result of cancelling a queued acquire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WaitCancelled {
    /// Whether the acquire was queued, and is now cancelled.
    pub cancelled: bool,
}
