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

/// The names and SHA-256 digests of earlier editions that are compatible with this release's, the
/// oldest first. With settings that both accept, both read the same inputs and give the same
/// verdicts, and both pass the tests of the sandbox's reused instances.
///
/// Without its entry here, a stored edition would count as an uploaded policy, whose verdict may
/// change at any time. Before a waiter got its lock, the policy would then have to run again, at
/// the price of a second Raft commit. Each call would need a new instance. And a cluster that lacks
/// the edition would refuse a file of bindings that names its digest.
pub const EARLIER_EDITIONS: [(&str, &str); 9] = [
    // Release 0.6.0. Its other policies are those of the next two releases.
    ("cel", "ecd7279382f13876dc52cba598a24892c4ca12bff7150a1fc812065011df4d66"),
    // Releases 0.7.0 and 0.8.0.
    ("allow-list", "1990ff5350a7fbf3704cfe401d246d2fe06a52eeff7e4666f1b30df0decff494"),
    ("cel", "c95fa34944d4a44e562c6e530c3b1df6558dbc3402cf1ba7062798380f3ab051"),
    ("client-quota", "8e9b3bdc170862b8e1421169a0c3ae2d55cba4a5f142ea92351372ddba451305"),
    ("hours", "7e84d044ebae94515d0954b0d2184b8b5bd39557625659100fa7c260c457a1cf"),
    ("load-shedding", "f38b8c62788502b3646b930c55dbd8775f045a3700fa294112fd52b54b4a45fe"),
    ("priority-class", "c67b7b9326bbd06f8972c09c5c3ad65234149133508d3c78a6c2846b06b714ac"),
    ("required-metadata", "d6f2d1e1820f897027378445aec438be7b8bb694400e61961b43f5ec21d7aefa"),
    ("ttl-limits", "e67e4264c0e21c730987d7f168b7a213c5ec40335747c84d16c9edc0b7f6842c"),
];

/// Whether the file with the digest `found` may be used where a configuration file of bindings asks
/// for the digest `pinned`. That is so if `found` is a later, compatible edition.
#[must_use]
pub fn replaces(name: &str, found: &str, pinned: &str) -> bool {
    let earlier = EARLIER_EDITIONS.iter().filter(|(of, _)| *of == name).map(|(_, digest)| *digest);
    let editions = earlier.chain(OWN.get(name).map(|(own, _)| own.as_str()));
    editions.skip_while(|digest| *digest != pinned).skip(1).any(|digest| digest == found)
}

/// Whether the file with this digest is this release's edition of the built-in policy `name`, or a
/// compatible earlier one.
#[must_use]
pub fn is_edition(name: &str, sha256: &str) -> bool {
    OWN.get(name).is_some_and(|(own, _)| own == sha256)
        || EARLIER_EDITIONS.contains(&(name, sha256))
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
/// edition. An edition that was only built with other tools needs no switch: it is compatible, and
/// only the last part of its version number differs.
#[must_use]
pub fn update_of(policy: &Policy, version: u64) -> Option<String> {
    let name = &policy.name;
    let (own_sha256, own_number) = OWN.get(name)?;
    let PolicyVersion { sha256, about, .. } =
        policy.versions.iter().find(|it| it.version == version)?;
    // An admin may have uploaded another policy under that name.
    let is_earlier = about.name == *name && sha256 != own_sha256 && number(about) <= *own_number;
    let is_rebuilt =
        EARLIER_EDITIONS.contains(&(name, sha256)) && number(about).get(..2) == own_number.get(..2);
    let steps = match own_version(policy) {
        Some(own) => format!("run `leasehold policy bind BINDING --policy {name}@{own}`"),
        None => format!(
            "run `leasehold policy push {name}`, and then `leasehold policy bind BINDING --policy \
             {name}`"
        ),
    };
    (is_earlier && !is_rebuilt).then(|| {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_accepts_later_editions_of_its_own_policy() {
        let mut earlier = EARLIER_EDITIONS.iter().filter(|(name, _)| *name == "cel");
        let [first, second] = [(); 2].map(|()| earlier.next().expect("an edition").1);
        let own = OWN["cel"].0.as_str();
        for (found, pinned) in [(second, first), (own, first), (own, second)] {
            assert!(replaces("cel", found, pinned), "{found} for {pinned}");
            assert!(!replaces("cel", pinned, found), "{pinned} for {found}");
        }
        assert!(!replaces("cel", &OWN["hours"].0, first));
        assert!(!replaces("hours", &OWN["hours"].0, first));
    }
}
