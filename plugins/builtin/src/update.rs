//! Recognises a stored policy as an older edition of a built-in policy, and tells the operator how
//! to update it.
//!
//! A cluster stores a copy of a built-in policy when the policy gets its first *binding*, a rule
//! that applies it to some locks. An upgrade never replaces that copy, so that it cannot change
//! what a binding allows. An *edition* is the Wasm file that one release ships under a policy's
//! name. A *version* is the number that the cluster gives to each file that it stores under that
//! name.

use leasehold_wire::api::{Policy, PolicyAbout, PolicyVersion};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// This release's edition of each built-in policy, by name: the SHA-256 of its file, and the parts
/// of the version number that it gives in its description.
static OWN: LazyLock<BTreeMap<String, (String, Vec<u64>)>> = LazyLock::new(|| {
    let all: BTreeMap<String, PolicyAbout> = serde_json::from_str(crate::ABOUT).unwrap_or_default();
    let own = |(name, about): (String, PolicyAbout)| {
        let sha256 = hex::encode(Sha256::digest(crate::wasm(&name)?));
        Some((name, (sha256, number(&about))))
    };
    all.into_iter().filter_map(own).collect()
});

/// The names and SHA-256 digests of earlier editions that are compatible with this release's: with
/// the same settings, both editions read the same inputs and give the same verdicts.
///
/// Without its entry here, a stored edition would count as an uploaded policy, whose verdict may
/// change at any time. Before a waiter got its lock, the policy would then have to run again, at
/// the price of a second Raft commit. And a cluster that lacks the edition would refuse a file of
/// bindings that names its digest.
pub const EARLIER_EDITIONS: [(&str, &str); 1] =
    [("cel", "ecd7279382f13876dc52cba598a24892c4ca12bff7150a1fc812065011df4d66")];

/// Whether the file with the digest `found` may be used where a configuration file of bindings asks
/// for the digest `pinned`. That is so if `found` is this release's edition, and `pinned` is in
/// [`EARLIER_EDITIONS`].
#[must_use]
pub fn replaces(name: &str, found: &str, pinned: &str) -> bool {
    EARLIER_EDITIONS.contains(&(name, pinned)) && OWN.get(name).is_some_and(|(own, _)| own == found)
}

fn number(about: &PolicyAbout) -> Vec<u64> {
    about.version.split('.').map_while(|part| part.parse().ok()).collect()
}

/// Advice on how to switch to this release's edition, if a binding uses an older edition, or if the
/// newest stored version is an older edition and this release's is not stored yet.
#[must_use]
pub fn update(policy: &Policy) -> Option<String> {
    let has_own = own_version(policy).is_some();
    let newest = policy.versions.last().filter(|_newest| !has_own);
    let bound = policy.versions.iter().filter(|version| !version.bindings.is_empty());
    bound.chain(newest).find_map(|version| update_of(policy, version.version))
}

/// Advice on how to switch from `version` to this release's edition, if `version` is an older
/// edition.
#[must_use]
pub fn update_of(policy: &Policy, version: u64) -> Option<String> {
    let name = &policy.name;
    let (own_sha256, own_number) = OWN.get(name)?;
    let PolicyVersion { sha256, about, .. } =
        policy.versions.iter().find(|it| it.version == version)?;
    // An admin may have uploaded another policy under that name.
    let is_earlier = about.name == *name && sha256 != own_sha256 && number(about) <= *own_number;
    let steps = match own_version(policy) {
        Some(own) => format!("run `leasehold policy bind BINDING --policy {name}@{own}`"),
        None => format!(
            "run `leasehold policy push {name}`, and then `leasehold policy bind BINDING --policy \
             {name}`"
        ),
    };
    is_earlier.then(|| {
        format!(
            "{name}@{version} is older than this release's built-in policy: to take that, {steps}"
        )
    })
}

/// The number of the stored version whose file is this release's edition, if there is one.
fn own_version(policy: &Policy) -> Option<u64> {
    let (sha256, _) = OWN.get(&policy.name)?;
    policy.versions.iter().find(|it| it.sha256 == *sha256).map(|it| it.version)
}
