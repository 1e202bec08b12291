//! Makes the built-in policies of this release available before the cluster has stored them.
//!
//! A built-in policy is *offered* while no policy of its name is stored: it is listed, and can be
//! tested and bound. Its first *binding*, the rule that applies it to some locks, stores the Wasm
//! file like an upload in the *catalog*, the replicated store of policies. From then on the cluster
//! uses that copy, so an upgrade of the binary does not change what the binding does.

use super::Catalog;
use super::stored::{POLICY, StoredVersion};
use crate::sandbox::sha256;
use leasehold_builtin_policies::EARLIER_EDITIONS;
use leasehold_wire::api::{Policy, PolicyAbout, Tier, Time};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The description and the Wasm file of each built-in policy, by name. The version number is a
/// placeholder, which [`Catalog::offered`] replaces.
static BUILTIN: LazyLock<BTreeMap<&str, (StoredVersion, &[u8])>> = LazyLock::new(|| {
    let mut about: BTreeMap<String, PolicyAbout> =
        serde_json::from_str(leasehold_builtin_policies::ABOUT).expect("a test reads it");
    let all = leasehold_builtin_policies::ALL.iter().map(|&(name, file)| {
        let version = StoredVersion {
            version: 0,
            sha256: sha256(file),
            bytes: file.len(),
            tier: Tier::Standard,
            about: about.remove(name).unwrap_or_default(),
            uploaded_at: Time(0),
            uploaded_by: String::new(),
        };
        (name, (version, file))
    });
    all.collect()
});

/// The name of the built-in policy whose file has this digest, in this release or in a compatible
/// earlier one.
pub(crate) fn builtin_name(sha256: &str) -> Option<&'static str> {
    let present = BUILTIN.iter().map(|(name, (version, _))| (*name, version.sha256.as_str()));
    present.chain(EARLIER_EDITIONS).find(|(_, digest)| *digest == sha256).map(|(name, _)| name)
}

impl Catalog {
    /// The built-in policies that are not stored, by name.
    #[must_use]
    pub fn builtin_policies(&self) -> Vec<Policy> {
        BUILTIN.keys().filter_map(|name| self.builtin_policy(name)).collect()
    }

    pub(super) fn builtin_policy(&self, name: &str) -> Option<Policy> {
        let versions = vec![self.show_version(name, &self.offered(name, None)?.0)];
        Some(Policy { name: name.to_owned(), versions, ready: true })
    }

    /// The built-in policy `name` and its file, with the version number that it would get if it
    /// were stored now. `None` if a policy of that name is stored, or if `asked` is another version
    /// number.
    pub(crate) fn offered(
        &self,
        name: &str,
        asked: Option<u64>,
    ) -> Option<(StoredVersion, &'static [u8])> {
        let is_uploaded = self.policies.contains_key(name);
        if is_uploaded {
            return None;
        }
        let (builtin, file) = BUILTIN.get(name)?;
        // If a policy of this name was deleted, go on from its last version number.
        let version = self.retired.last(&format!("{POLICY}{name}")) + 1;
        asked
            .is_none_or(|asked| asked == version)
            .then(|| (StoredVersion { version, ..builtin.clone() }, *file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::testing::{Store, refused};
    use crate::sandbox::Sandbox;
    use serde_json::json;

    #[test]
    fn the_listed_descriptions_are_those_of_the_files() {
        let described =
            |(name, file)| (name, Sandbox::new(false).load(file).expect(name).about().clone());
        let all: BTreeMap<_, _> = leasehold_builtin_policies::ALL.map(described).into();
        let text = serde_json::to_string_pretty(&all).expect("JSON") + "\n";
        if std::env::var_os("LEASEHOLD_REWRITE_GOLDEN").is_some_and(|it| it == "1") {
            let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../builtin/built/about.json");
            return std::fs::write(path, text).expect("it is written");
        }
        assert!(
            text == leasehold_builtin_policies::ABOUT,
            "run this test with LEASEHOLD_REWRITE_GOLDEN=1"
        );
    }

    #[test]
    fn the_first_binding_stores_a_builtin_policy_and_an_upload_goes_on_from_there() {
        let (mut store, hours) = (Store::default(), || json!({"policy": "hours"}));
        assert_eq!((store.0.policies().len(), store.0.builtin_policies().len()), (0, 8));
        refused(store.bind("b", json!({"policy": "hours", "version": 2})), 404, "`hours`");
        assert_eq!(store.bind("b", hours()).expect("it is offered").current.version, 1);
        assert_eq!((store.0.policies().len(), store.0.builtin_policies().len()), (1, 7));
        let file = store.0.file("hours", 1).expect("it is stored");
        assert!(Some(&*file) == leasehold_builtin_policies::wasm("hours"));

        assert_eq!(store.upload("hours", b"mine"), Ok(2));
        assert_eq!(store.bind("c", hours()).expect("the newest").current.version, 2);
        assert_eq!(store.0.binding("b").expect("it stays").current.version, 1);
        assert_eq!(store.upload("ttl-limits", b"mine"), Ok(1));
        assert_eq!(store.0.file("ttl-limits", 1).expect("the upload"), b"mine");
    }
}
