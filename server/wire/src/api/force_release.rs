//! `POST /v1/lock/force-release`: an operator ends a grant against its holder's will.
//!
//! By default the grant is *drained*: it can no longer be renewed, and ends at its deadline. Its
//! holder has stopped relying on it by then, so two holders never overlap.

use crate::api::parse::{Field, Kind, Shape};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A request to take a lock away from its holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForceRelease<'a> {
    /// The name of the lock.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant to end. If that grant has already ended, no other is
    /// affected.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The reason, for the audit log: 1 to 512 bytes.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::reason")]
    pub reason: Cow<'a, str>,
    /// The moment at which the grant ends. Default: `drain`, at its deadline.
    #[serde(default)]
    pub when: ForceWhen,
}

impl ForceRelease<'_> {
    /// The longest reason, in bytes.
    pub const REASON_MAX: usize = 512;
}

impl<'a> Shape<'a> for ForceRelease<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("resource", Kind::Text),
        Field::required("token", Kind::Count),
        Field::required("reason", Kind::Text),
        Field::optional("when", Kind::Choice(&["drain", "now"])),
    ];
}

/// The moment at which a force-released grant ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ForceWhen {
    /// The grant can no longer be renewed and ends at its deadline, so holders never overlap.
    #[default]
    Drain,
    /// The grant ends at once. The holder may still believe that it holds the lock: only fencing
    /// stops it.
    Now,
}

/// The result of a force-release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ForceReleased {
    /// Whether the grant has ended; if not, it ends at its deadline.
    pub ended: bool,
    /// The time until the grant's deadline, in milliseconds; 0 if it has ended.
    pub expires_in_ms: u64,
    /// Whether the old holder may still believe that it holds the lock while another client gets
    /// it.
    pub overlap: bool,
}
