//! The order in which the OpenAPI document and the dashboard's API reference show the fields of an
//! object.
//!
//! A `serde_json::Value` sorts its keys alphabetically, which would bury fields such as `resource`
//! among rare options. So the fields that most calls need are moved to the front.

use serde::ser::{Serialize, Serializer};
use serde_json::Value;

/// The fields that come first, in this order. All others follow alphabetically.
const FIRST: [&str; 26] = [
    "op",
    "status",
    "code",
    "detail",
    "name",
    "resource",
    "token",
    "valid",
    "client_id",
    "ttl_ms",
    "lease_id",
    "valid_for_ms",
    "wait_ms",
    "pattern",
    "policy",
    "mode",
    "permits",
    "slot",
    "request_id",
    "metadata",
    "role",
    "principal",
    "scopes",
    "reason",
    "holders",
    "items",
];

/// The sort key of a field. All fields that have no fixed place get the same key, so a stable sort
/// keeps their order.
#[must_use]
pub fn rank(field: &str) -> usize {
    FIRST.iter().position(|first| *first == field).unwrap_or(FIRST.len())
}

/// Serialises a JSON value with the fields of each object sorted by [`rank`].
#[derive(Debug, Clone, Copy)]
pub struct InOrder<'a>(&'a Value);

impl<'a> InOrder<'a> {
    /// Wraps `value`. The order also applies to all objects within it.
    #[must_use]
    pub fn new(value: &'a Value) -> Self {
        Self(value)
    }
}

impl Serialize for InOrder<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => serializer.collect_seq(items.iter().map(InOrder)),
            Value::Object(fields) => {
                let mut fields: Vec<_> = fields.iter().collect();
                fields.sort_by_key(|(name, _)| rank(name));
                serializer.collect_map(fields.into_iter().map(|(name, it)| (name, InOrder(it))))
            }
            plain => plain.serialize(serializer),
        }
    }
}
