//! Notices that a stored policy is a built-in one of an earlier release. No upgrade replaces that,
//! so that no upgrade changes a rule.

use leasehold_wire::api::{Policy, PolicyAbout, PolicyVersion};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The digest and the version number of each built-in policy.
static OWN: LazyLock<BTreeMap<String, (String, Vec<u64>)>> = LazyLock::new(|| {
    let all: BTreeMap<String, PolicyAbout> = serde_json::from_str(crate::ABOUT).unwrap_or_default();
    let own = |(name, about): (String, PolicyAbout)| {
        let sha256 = format!("{:x}", Sha256::digest(crate::wasm(&name)?));
        Some((name, (sha256, number(&about))))
    };
    all.into_iter().filter_map(own).collect()
});

/// The names and digests of released editions that the present ones only extend: with the same
/// settings, both read the same inputs and give the same verdicts.
///
/// Without its entry, a stored edition would count as an upload and cost each hand-over a second
/// commit, and a file of bindings that pins it would be refused.
pub const EARLIER_EDITIONS: [(&str, &str); 1] =
    [("cel", "ecd7279382f13876dc52cba598a24892c4ca12bff7150a1fc812065011df4d66")];

/// Whether the file with the digest `found` is this release's edition, and extends the one with `pinned`.
#[must_use]
pub fn replaces(name: &str, found: &str, pinned: &str) -> bool {
    EARLIER_EDITIONS.contains(&(name, pinned)) && OWN.get(name).is_some_and(|(own, _)| own == found)
}

fn number(about: &PolicyAbout) -> Vec<u64> {
    about.version.split('.').map_while(|part| part.parse().ok()).collect()
}

/// How to take this binary's version, if the newest version or a bound one is from an earlier release.
#[must_use]
pub fn update(policy: &Policy) -> Option<String> {
    let has_own = own_version(policy).is_some();
    let newest = policy.versions.last().filter(|_newest| !has_own);
    let bound = policy.versions.iter().filter(|version| !version.bindings.is_empty());
    bound.chain(newest).find_map(|version| update_of(policy, version.version))
}

/// How to take this binary's version in the place of this one, if it is from an earlier release.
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

/// The stored version that equals this binary's file.
fn own_version(policy: &Policy) -> Option<u64> {
    let (sha256, _) = OWN.get(&policy.name)?;
    policy.versions.iter().find(|it| it.sha256 == *sha256).map(|it| it.version)
}
