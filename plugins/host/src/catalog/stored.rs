//! The keys and values under which the catalog, a replicated map, stores policies and bindings.
//! Later releases must be able to read them, so a test compares this format with `golden.txt`.
//!
//! A *binding* applies a policy to some locks. Its *rank* says who changed it last: an admin, an
//! operator whose credential has no scope (it covers all locks), or a *team*, whose credentials
//! cover only some locks.
//!
//! | key | value |
//! | --- | --- |
//! | `policy/NAME` | [`StoredPolicy`] as JSON |
//! | `binding/NAME` | [`leasehold_wire::api::Binding`] as JSON |
//! | `team/NAME` | the binding's present rank: empty for a team, [`OF_OPERATOR`], or absent for an admin |
//! | `wasm/SHA256/N` | chunk N, counted from 0, of the Wasm file with this digest |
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

/// The value of `team/NAME` for a binding that an operator without a scope has changed last.
pub(super) const OF_OPERATOR: &[u8] = b"operator";

/// The size of a chunk of a Wasm file. It is the largest value that the replicated map takes.
pub(super) const CHUNK_BYTES: usize = 128 << 10;
/// The most deleted names that [`Retired`] remembers one by one.
const RETIRED_MAX: usize = 512;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct StoredPolicy {
    /// The highest version number that this policy has had. That version may have been deleted.
    pub last: u64,
    /// The versions in the order of their last uploads. A file that is uploaded again keeps its
    /// number but moves to the end, so the numbers need not ascend.
    pub versions: Vec<StoredVersion>,
}

/// The description of one uploaded Wasm file. The file itself is under [`Self::chunk_keys`].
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

/// The last version numbers of deleted policies, and the last revision numbers of deleted bindings.
/// If a name is used again, its numbers continue from there, so that a number never stands for two
/// different things.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Retired {
    /// When `keys` is full, its lowest numbers are evicted, and this is the highest evicted number.
    floor: u64,
    keys: BTreeMap<String, u64>,
}

impl Retired {
    /// A number that is at least as high as every number that `key` had before it was deleted.
    pub(super) fn last(&self, key: &str) -> u64 {
        self.known_last(key).unwrap_or(self.floor)
    }

    /// The exact last number that `key` had when it was deleted, if that is still remembered.
    /// Unlike [`Self::last`], it never falls back to `floor`, which may have risen above the
    /// numbers of a newer policy or binding with this key.
    pub(super) fn known_last(&self, key: &str) -> Option<u64> {
        self.keys.get(key).copied()
    }

    /// A copy that also remembers `last` for `key`.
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
