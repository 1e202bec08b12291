//! Reads, uploads and deletes the versions of policies.
//!
//! A *version* is one Wasm file of a policy, with a number that is never used again under that
//! policy's name. The file is stored in chunks under its SHA-256, so versions with the same bytes
//! share their chunks. An upload also *prunes* (deletes) the policy's oldest versions, unless a
//! *binding* (a rule that applies the policy to some locks) uses them or could still be rolled back
//! to them. A version's *tier* is its size class, standard or large, and each tier has its own
//! limits.
//!
//! The methods here only compute the writes of a change; the caller commits them.

use super::bindings::revisions;
use super::stored::{CHUNK_BYTES, POLICY, StoredPolicy, StoredVersion, json};
use super::{Author, Catalog, Change, LARGE, STANDARD, Writes, key, set};
use crate::refusal::{Refusal, at_most, conflict, invalid_policy, listed, not_found, quoted};
use crate::sandbox;
use leasehold_wire::api::{Policy, PolicyAbout, PolicyVersion, Tier, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most versions that one upload prunes. One Raft command must have room for the deletions of
/// all their chunks and for the new list of versions, even if the files are large.
const PRUNED_MAX: usize = 2;
/// The limit on a version's description, as JSON. The descriptions of all versions of a policy
/// share one catalog value. A binding keeps its last few states (*revisions*) for rollbacks, and
/// each may use another version. The value must have room for all those versions, and for a new
/// upload.
const ABOUT_BYTES_MAX: usize = 11 << 10;
/// The most bindings that are named in the error about deleting a version that is in use.
const USERS_NAMED_MAX: usize = 8;

impl Catalog {
    /// All stored policies, by name.
    pub fn policies(&self) -> impl ExactSizeIterator<Item = Policy> {
        self.policies.iter().map(|(name, stored)| self.show_policy(name, stored))
    }

    /// A stored or built-in policy. The result does not say whether the nodes have compiled it.
    pub fn policy(&self, name: &str) -> Result<Policy, Refusal> {
        let stored = || Ok(self.show_policy(name, self.stored_policy(name)?));
        self.builtin_policy(name).map_or_else(stored, Ok)
    }

    /// The Wasm file of a stored or built-in version.
    pub fn file(&self, name: &str, version: u64) -> Result<Vec<u8>, Refusal> {
        match self.offered(name, Some(version)) {
            Some((_, file)) => Ok(file.to_vec()),
            None => Ok(self.chunks(self.stored_version(name, Some(version))?).concat()),
        }
    }

    /// The stored version with this number, or the newest version if `version` is `None`.
    pub fn policy_version(
        &self,
        name: &str,
        version: Option<u64>,
    ) -> Result<PolicyVersion, Refusal> {
        Ok(self.show_version(name, self.stored_version(name, version)?))
    }

    /// Stores `bytes` as the policy's newest version. The sandbox must have accepted them already.
    /// If the policy has a version with the same bytes, that version becomes the newest and keeps
    /// its number.
    pub fn upload(
        &self,
        name: &str,
        bytes: &[u8],
        about: &PolicyAbout,
        author: &Author,
    ) -> Result<Change<PolicyVersion>, Refusal> {
        let key = key(POLICY, name)?;
        let sha256 = sandbox::sha256(bytes);
        let mut policy = match self.policies.get(name) {
            Some(policy) => StoredPolicy::clone(policy),
            None => StoredPolicy { last: self.retired.last(&key), versions: Vec::new() },
        };
        if let Some(at) = policy.versions.iter().position(|kept| kept.sha256 == sha256) {
            let value = self.show_version(name, &policy.versions[at]);
            if at + 1 == policy.versions.len() {
                return Ok(Change { value, prepare: Vec::new(), commit: Vec::new() });
            }
            policy.versions[at..].rotate_left(1);
            return self.change(value, set(&key, &policy));
        }
        policy.last += 1;
        let new = StoredVersion {
            version: policy.last,
            sha256,
            bytes: bytes.len(),
            tier: match sandbox::Tier::of(bytes.len()) {
                sandbox::Tier::Standard => Tier::Standard,
                sandbox::Tier::Large => Tier::Large,
            },
            about: about.clone(),
            uploaded_at: Time(author.now_ms),
            uploaded_by: author.name.clone(),
        };
        let pruned = self.pruned_for(name, new.tier);
        self.check_room(name, &new, &pruned)?;
        let gone = policy.versions.extract_if(.., |kept| pruned.contains(&kept.version));
        let mut commit: Writes = gone.flat_map(|gone| self.delete_chunks(&gone)).collect();
        policy.versions.push(new.clone());
        commit.extend(set(&key, &policy));
        let mut change = self.change(self.show_version(name, &new), commit)?;
        // First delete the chunks that no version uses, such as those of an interrupted upload.
        change.prepare = self.sweep(Some(&new));
        for (key, chunk) in new.chunk_keys().zip(bytes.chunks(CHUNK_BYTES)) {
            let is_stored = self.entries.get(&key).is_some_and(|stored| **stored == *chunk);
            if !is_stored {
                change.prepare.push(vec![(key, Some(chunk.into()))]);
            }
        }
        Ok(change)
    }

    /// The numbers of the versions that an upload of this tier would delete: those that are older
    /// than the newest few of the tier, and that no kept revision of a binding refers to.
    #[must_use]
    pub fn pruned_for(&self, name: &str, tier: Tier) -> Vec<u64> {
        let Some(policy) = self.policies.get(name) else { return Vec::new() };
        let room = if tier == Tier::Large { LARGE } else { STANDARD };
        let revisions = self.bindings().flat_map(revisions).filter(|it| it.policy == name);
        let named: BTreeSet<_> = revisions.map(|revision| revision.version).collect();
        let of_tier = policy.versions.iter().filter(|kept| kept.tier == tier);
        let older = of_tier.rev().skip(room.versions_kept - 1).map(|kept| kept.version);
        older.filter(|version| !named.contains(version)).take(PRUNED_MAX).collect()
    }

    /// The writes that delete a version's file, unless another version has it too.
    fn delete_chunks(&self, gone: &StoredVersion) -> Writes {
        match self.copies(gone) {
            1 => gone.chunk_keys().map(|key| (key, None)).collect(),
            _ => Vec::new(),
        }
    }

    /// Refuses the version `new` if the catalog would exceed a limit even without the `pruned`
    /// versions.
    fn check_room(&self, name: &str, new: &StoredVersion, pruned: &[u64]) -> Result<(), Refusal> {
        let about = json(&new.about).len();
        if about > ABOUT_BYTES_MAX {
            return Err(invalid_policy(format!(
                "the policy's `describe` function returned {about} bytes of JSON, and the limit is \
                 {ABOUT_BYTES_MAX}"
            )));
        }
        let advice = "delete policy versions that no binding uses";
        let kept =
            self.versions().filter(|(policy, it)| *policy != name || !pruned.contains(&it.version));
        let all: Vec<_> = kept.chain([(name, new)]).collect();
        let large: Vec<_> = all.iter().copied().filter(|(_, v)| v.tier == Tier::Large).collect();
        for (versions, room, size) in [(&all, STANDARD, ""), (&large, LARGE, "large ")] {
            let names: BTreeSet<_> = versions.iter().map(|(name, _)| name).collect();
            at_most(names.len(), room.policies, &format!("{size}policies"), advice)?;
            let own = versions.iter().filter(|(policy, _)| *policy == name).count();
            at_most(own, room.versions, &format!("{size}versions of the policy `{name}`"), advice)?;
        }
        let of_tier = all.iter().filter(|(_, version)| version.tier == new.tier);
        let sizes: BTreeMap<_, _> = of_tier.map(|(_, v)| (&v.sha256, v.bytes)).collect();
        let max = if new.tier == Tier::Large { LARGE.bytes } else { STANDARD.bytes };
        at_most(sizes.values().sum(), max, &format!("bytes of {} policies", new.tier), advice)
    }

    /// Deletes a version, unless the current revision of a binding uses it, even a binding that is
    /// off. Deleting a policy's only version deletes the policy.
    pub fn delete_version(&self, name: &str, version: u64) -> Result<Change<()>, Refusal> {
        let gone = self.stored_version(name, Some(version))?;
        let mut all = self.users(name, version);
        let mut users = listed(all.by_ref().take(USERS_NAMED_MAX).map(quoted));
        if let more @ 1.. = all.count() {
            users += &format!(" and {more} more");
        }
        if !users.is_empty() {
            return Err(conflict(format!(
                "version {version} of the policy `{name}` is in use by {users}: switch these \
                 bindings to another version, or delete them first"
            )));
        }
        let key = key(POLICY, name)?;
        let mut policy = self.stored_policy(name)?.clone();
        policy.versions.retain(|kept| kept.version != version);
        let mut commit = if policy.versions.is_empty() {
            self.retire(&key, policy.last)
        } else {
            set(&key, &policy)
        };
        commit.extend(self.delete_chunks(gone));
        Ok(Change { prepare: self.sweep(None), ..self.change((), commit)? })
    }

    /// All versions, each with the name of its policy.
    pub(crate) fn versions(&self) -> impl Iterator<Item = (&str, &StoredVersion)> {
        let policies = self.policies.iter();
        policies.flat_map(|(name, policy)| policy.versions.iter().map(|v| (name.as_str(), v)))
    }

    pub(crate) fn chunks(&self, version: &StoredVersion) -> Vec<Arc<[u8]>> {
        version.chunk_keys().map_while(|key| self.entries.get(&key).cloned()).collect()
    }

    pub(crate) fn stored_version(
        &self,
        name: &str,
        version: Option<u64>,
    ) -> Result<&StoredVersion, Refusal> {
        let versions = &self.stored_policy(name)?.versions;
        versions.iter().rfind(|kept| version.is_none_or(|v| v == kept.version)).ok_or_else(|| {
            let (asked, kept) = (version.unwrap_or(0), listed(versions.iter().map(|v| v.version)));
            not_found(format!("the policy `{name}` has no version {asked}: it has {kept}"))
        })
    }

    fn stored_policy(&self, name: &str) -> Result<&StoredPolicy, Refusal> {
        let missing = || {
            let ready = leasehold_builtin_policies::ALL.map(|(name, _)| name).join(", ");
            not_found(format!(
                "no policy was uploaded as {}; the built-in policies are {ready}",
                quoted(name)
            ))
        };
        self.policies.get(name).map(Arc::as_ref).ok_or_else(missing)
    }

    /// How many versions, of any policy, have the same file as `of`. The count includes `of`.
    fn copies(&self, of: &StoredVersion) -> usize {
        self.versions().filter(|(_, version)| version.sha256 == of.sha256).count()
    }

    /// The names of the bindings whose current revision uses this version.
    fn users(&self, name: &str, version: u64) -> impl Iterator<Item = &str> {
        self.bindings()
            .filter(move |b| b.current.version == version && b.current.policy == name)
            .map(|binding| binding.name.as_str())
    }

    fn show_policy(&self, name: &str, stored: &StoredPolicy) -> Policy {
        let versions = stored.versions.iter().map(|version| self.show_version(name, version));
        Policy { name: name.to_owned(), versions: versions.collect(), ready: false }
    }

    /// Converts a stored version to its form in the API.
    pub(super) fn show_version(&self, name: &str, stored: &StoredVersion) -> PolicyVersion {
        PolicyVersion {
            version: stored.version,
            sha256: stored.sha256.clone(),
            bytes: stored.bytes as u64,
            tier: stored.tier,
            about: stored.about.clone(),
            uploaded_at: stored.uploaded_at,
            uploaded_by: stored.uploaded_by.clone(),
            bindings: self.users(name, stored.version).map(str::to_owned).collect(),
            nodes: Vec::new(),
        }
    }
}
