//! Whether a lock is acquired by one holder alone, or shared with others.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The lock mode: exclusive or shared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// A single holder, whose token can fence writes.
    #[default]
    Exclusive,
    /// Many holders and no exclusive one.
    Shared,
}

impl Mode {
    pub(crate) const WORDS: &'static [&'static str] = &["exclusive", "shared"];

    pub(crate) fn is_exclusive(&self) -> bool {
        *self == Self::Exclusive
    }
}
