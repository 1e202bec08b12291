//! The hashes by which the statistics group lock and client names.

use leasehold_core::{ClientId, ResourceName};
use leasehold_util::name_form::hash_form;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::LazyLock;

/// Hashes names with a random key, so that no client can choose a name that collides with
/// another's. The result differs between processes, so it must not be stored or sent.
pub(crate) fn key(names: impl Hash) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(names)
}

/// Identifies a *job*: the hash is equal for requests whose lock and client names differ only in
/// numbers and ids, as those of repeated runs of one `leasehold exec` command do.
pub(crate) fn job(resource: &ResourceName, client: Option<&ClientId>) -> u64 {
    let client = client.map_or("", ClientId::as_str);
    hash_form(resource.as_str()) ^ hash_form(client).rotate_left(1)
}
