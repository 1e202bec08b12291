//! The replicated versions and bindings, and pure rules from a request to the writes that it needs.
//!
//! Policies, bindings and Wasm are stored in chunks, and a change takes effect with its last write.
//! Every node compiles what the catalog holds. Native code is never replicated.

mod bindings;
mod builtin;
mod stored;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod versions;

pub(crate) use bindings::prepare;
pub(crate) use builtin::builtin_name;
pub use leasehold_wire::api::BindingRank as Rank;
pub(crate) use stored::{StoredVersion, json};

use crate::refusal::{Refusal, invalid, quoted, unavailable};
use crate::sandbox::Prepared;
use leasehold_util::group::{Grouping, Names};
use leasehold_wire::api::pattern::Pattern;
use leasehold_wire::api::policy_version::{NAME_ALLOWED, is_name};
use leasehold_wire::api::{Binding, CountBy};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use stored::{BINDING, POLICY, RETIRED, Retired, StoredPolicy, WASM};

/// How many deletions of chunks fit into one command.
const DELETIONS_MAX: usize = 1024;

/// The keys that one command sets or deletes.
pub type Writes = Vec<(Arc<str>, Option<Arc<[u8]>>)>;

/// What a rule wants written. Each command must be conditional on the catalog's version.
#[derive(Debug)]
pub struct Change<T> {
    /// The answer, once all is written.
    pub value: T,
    /// The commands that come first. They have no visible effect, so a change may stop among them.
    pub prepare: Vec<Writes>,
    /// The command that makes the change. Empty if there is nothing to do.
    pub commit: Writes,
}

/// Who makes a change, and when.
#[derive(Debug, Clone)]
pub struct Author {
    /// The principal.
    pub name: String,
    /// It decides which bindings the author can change, and how many it can make.
    pub rank: Rank,
    /// Milliseconds since 1970.
    pub now_ms: u64,
}

/// A binding, with its current revision ready for use.
#[derive(Debug)]
pub(crate) struct ParsedBinding {
    pub binding: Binding,
    pub pattern: Pattern,
    pub except: Vec<Pattern>,
    pub settings: Prepared,
    /// Gives its groups numbers of their own.
    hasher: RandomState,
}

impl ParsedBinding {
    fn parse(bytes: &[u8]) -> Option<Arc<Self>> {
        let binding: Binding = serde_json::from_slice(bytes).ok()?;
        let pattern = Pattern::parse(&binding.current.pattern).ok()?;
        let except = pattern.exceptions(&binding.current.except).ok()?;
        let settings = Prepared::new(&binding.current.settings).ok()?;
        Some(Arc::new(Self { binding, pattern, except, settings, hasher: RandomState::new() }))
    }

    pub(crate) fn matches(&self, resource: &str) -> bool {
        self.pattern.matches(resource) && !self.excepts(resource)
    }

    pub(crate) fn excepts(&self, resource: &str) -> bool {
        self.except.iter().any(|pattern| pattern.matches(resource))
    }
}

impl Grouping for ParsedBinding {
    fn group(&self, lock: Names<'_>) -> Option<u64> {
        let name = match self.binding.current.count_by {
            CountBy::Service => return None,
            CountBy::Client => [lock.principal, lock.client],
            CountBy::Principal => [lock.principal, ""],
            CountBy::Domain => [lock.domain, ""],
            CountBy::Pattern => ["", ""],
        };
        self.matches(lock.resource).then(|| self.hasher.hash_one(name))
    }
}

/// One state of the replicated map, parsed.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    version: u64,
    entries: BTreeMap<Arc<str>, Arc<[u8]>>,
    policies: BTreeMap<String, Arc<StoredPolicy>>,
    bindings: BTreeMap<String, Arc<ParsedBinding>>,
    retired: Retired,
    /// A key whose value makes no sense to this release.
    unreadable: Option<String>,
}

impl Catalog {
    /// Parses the replicated map. Keys of other kinds are left alone.
    pub fn read<'a>(
        version: u64,
        entries: impl IntoIterator<Item = (&'a Arc<str>, &'a Arc<[u8]>)>,
    ) -> Self {
        Self::default().reread(version, entries)
    }

    /// As [`Self::read`], but parses only the values that this catalog does not share.
    pub fn reread<'a>(
        &self,
        version: u64,
        entries: impl IntoIterator<Item = (&'a Arc<str>, &'a Arc<[u8]>)>,
    ) -> Self {
        let mut next = Self { version, ..Self::default() };
        for (key, bytes) in entries {
            if next.add(key, bytes, self).is_none() {
                next.unreadable = Some(key.to_string());
            }
        }
        let dangling = next.bindings().find(|Binding { current, .. }| {
            next.stored_version(&current.policy, Some(current.version)).is_err()
        });
        let dangling = dangling.map(|binding| format!("{BINDING}{}", binding.name));
        next.unreadable = next.unreadable.or(dangling);
        next
    }

    fn add(&mut self, key: &Arc<str>, bytes: &Arc<[u8]>, old: &Self) -> Option<()> {
        let same = old.entries.get(key).is_some_and(|old| Arc::ptr_eq(old, bytes));
        self.entries.insert(Arc::clone(key), Arc::clone(bytes));
        if let Some(name) = key.strip_prefix(POLICY) {
            let known = old.policies.get(name).filter(|_| same).cloned();
            self.policies
                .insert(name.into(), known.or_else(|| serde_json::from_slice(bytes).ok())?);
        } else if let Some(name) = key.strip_prefix(BINDING) {
            let known = old.bindings.get(name).filter(|_| same).cloned();
            self.bindings.insert(name.into(), known.or_else(|| ParsedBinding::parse(bytes))?);
        } else if &**key == RETIRED {
            self.retired = serde_json::from_slice(bytes).ok()?;
        }
        Some(())
    }

    /// The version of the replicated map.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// An unreadable value may be an enforced binding, so it stops all acquires and changes.
    pub(crate) fn readable(&self) -> Result<(), Refusal> {
        let Some(key) = &self.unreadable else { return Ok(()) };
        Err(unavailable(format!(
            "this node cannot read the entry `{key}` in the stored catalog of policies and \
             bindings: run the Leasehold release that wrote the entry"
        )))
    }

    /// The catalog after one command.
    pub(crate) fn after(&self, writes: Writes) -> Self {
        let mut entries = self.entries.clone();
        for (key, value) in writes {
            match value {
                Some(value) => entries.insert(key, value),
                None => entries.remove(&key),
            };
        }
        self.reread(self.version + 1, &entries)
    }

    fn change<T>(&self, value: T, commit: Writes) -> Result<Change<T>, Refusal> {
        self.readable()?;
        Ok(Change { value, prepare: Vec::new(), commit })
    }

    /// Deletes the chunks that belong neither to a version nor to the `new` one.
    ///
    /// Only changes of versions do so. An upload lets other changes go first, and then goes on.
    fn sweep(&self, new: Option<&StoredVersion>) -> Vec<Writes> {
        let versions = self.versions().map(|(_, version)| version).chain(new);
        let used: BTreeSet<_> = versions.flat_map(StoredVersion::chunk_keys).collect();
        let unused =
            self.entries.keys().filter(|key| key.starts_with(WASM) && !used.contains(*key));
        let deletions: Writes = unused.map(|key| (Arc::clone(key), None)).collect();
        deletions.chunks(DELETIONS_MAX).map(Vec::from).collect()
    }

    /// Deletes a key and remembers its last number.
    fn retire(&self, key: &str, last: u64) -> Writes {
        let mut writes = set(RETIRED, &self.retired.with(key, last));
        writes.push((key.into(), None));
        writes
    }
}

fn set(key: &str, value: &impl serde::Serialize) -> Writes {
    vec![(key.into(), Some(json(value).into()))]
}

fn key(kind: &str, name: &str) -> Result<String, Refusal> {
    if !is_name(name) {
        return Err(invalid("name", &format!("cannot be {}", quoted(name)), NAME_ALLOWED));
    }
    Ok(format!("{kind}{name}"))
}

/// How much the catalog holds of one tier. Large ones also count towards the standard numbers,
/// except for bytes.
struct TierLimits {
    policies: usize,
    versions: usize,
    /// The newest versions of a policy, which are not pruned. The rest of `versions` is for those that
    /// revisions name.
    versions_kept: usize,
    bindings: usize,
    bytes: usize,
}

const STANDARD: TierLimits =
    TierLimits { policies: 256, versions: 32, versions_kept: 10, bindings: 1024, bytes: 64 << 20 };
const LARGE: TierLimits =
    TierLimits { policies: 8, versions: 16, versions_kept: 3, bindings: 32, bytes: 256 << 20 };
