//! `POST /v1/fence/check`: asks whether a fencing token is that of a lock's current exclusive
//! holder.
//!
//! This is for storage that cannot remember the highest token that it has seen. It is weaker than a
//! check inside the write itself, because the grant may end between the response and the write.

use crate::api::parse::{Field, Kind, Shape};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A request to check whether a fencing token is current.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FenceCheck<'a> {
    /// The name of the lock that protects the write.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The fencing token that the writer presented.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
}

impl<'a> Shape<'a> for FenceCheck<'a> {
    const FIELDS: &'static [Field] =
        &[Field::required("resource", Kind::Text), Field::required("token", Kind::Count)];
}

/// The result of a fencing token check, as of a moment after the request arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FenceChecked {
    /// Whether the token belongs to a live exclusive grant of the resource.
    pub current: bool,
    /// The highest exclusive token of the resource. It is null if there has been none, if it is not
    /// known any more, or if a restore or a similar loss may have erased a higher one.
    pub highest_token: Option<u64>,
}
