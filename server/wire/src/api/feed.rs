//! The feed of ended grants and audit records, which `GET /v1/feed` returns.

use crate::api::audit::AuditRecord;
use crate::api::history::GrantRecord;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// One item of the feed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FeedItem<'a> {
    /// The cursor that resumes the feed after this item. Each is greater than the one before, when
    /// compared as text.
    pub cursor: Cow<'a, str>,
    /// The kind of the item.
    pub kind: FeedKind,
    /// The record of the kind `grant`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<GrantRecord<'a>>,
    /// The record of the kind `audit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditRecord<'a>>,
    /// The start of a gap. Absent if the gap is at the start of the feed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Time>,
    /// The end of a gap, or the time of a mark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Time>,
}

words! {
    /// The kind of an item of the feed.
    FeedKind {
        /// A grant has ended.
        Grant = "grant",
        /// An operator has acted.
        Audit = "audit",
        /// Records between `from` and `to` may have been deleted or lost. Those that remain follow.
        Gap = "gap",
        /// No further record will come for the time up to `to`.
        Mark = "mark",
    }
}
