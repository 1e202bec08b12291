//! The keys and values of the catalog. This is a stored format: a golden test pins it.
//!
//! | key | value |
//! | --- | --- |
//! | `policy/NAME` | [`StoredPolicy`] as JSON |
//! | `binding/NAME` | [`leasehold_wire::api::Binding`] as JSON |
//! | `team/NAME` | the binding's present rank: empty for a team, [`OF_OPERATOR`], or absent for an admin |
//! | `wasm/SHA256/N` | chunk N of an upload, from 0 |
//! | `retired` | [`Retired`] as JSON |

use leasehold_wire::api::{PolicyAbout, Tier, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const POLICY: &str = "policy/";
pub(super) const BINDING: &str = "binding/";
pub(super) const TEAM: &str = "team/";
pub(super) const WASM: &str = "wasm/";
pub(super) const RETIRED: &str = "retired";

/// Marks the binding of an operator without a scope.
pub(super) const OF_OPERATOR: &[u8] = b"operator";

/// The largest value that the replicated map takes.
pub(super) const CHUNK_BYTES: usize = 128 << 10;
const RETIRED_MAX: usize = 512;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct StoredPolicy {
    /// The highest number given out. That version may be deleted.
    pub last: u64,
    /// In the order of their last uploads.
    pub versions: Vec<StoredVersion>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredVersion {
    pub version: u64,
    pub sha256: String,
    pub bytes: usize,
    pub tier: Tier,
    pub about: PolicyAbout,
    pub uploaded_at: Time,
    pub uploaded_by: String,
}

impl StoredVersion {
    pub(super) fn chunk_keys(&self) -> impl Iterator<Item = Arc<str>> {
        (0..self.bytes.div_ceil(CHUNK_BYTES)).map(|n| format!("{WASM}{}/{n}", self.sha256).into())
    }
}

/// The last numbers of deleted policies and bindings, so that a name that returns counts on.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Retired {
    /// No key that was dropped from `keys` had a higher number.
    floor: u64,
    keys: BTreeMap<String, u64>,
}

impl Retired {
    pub(super) fn last(&self, key: &str) -> u64 {
        self.known_last(key).unwrap_or(self.floor)
    }

    /// Unlike the floor, this number is never above a number that is still in use under the key.
    pub(super) fn known_last(&self, key: &str) -> Option<u64> {
        self.keys.get(key).copied()
    }

    pub(super) fn with(&self, key: &str, last: u64) -> Self {
        let Self { mut floor, mut keys } = self.clone();
        keys.insert(key.to_owned(), last);
        if keys.len() > RETIRED_MAX {
            floor = floor.max(keys.values().copied().min().unwrap_or(0));
            keys.retain(|_, last| *last > floor);
        }
        Self { floor, keys }
    }
}

pub(crate) fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the keys of all maps are strings")
}
