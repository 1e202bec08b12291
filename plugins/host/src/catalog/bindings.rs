//! Reading, changing, rolling back and deleting bindings.

use super::stored::BINDING;
use super::{Author, Bound, Catalog, Change, LARGE, STANDARD, key, set};
use crate::pattern::Pattern;
use crate::refusal::{Refusal, at_most, conflict, invalid, listed, not_found, quoted};
use crate::sandbox::Prepared;
use leasehold_wire::{Binding, BindingMode, BindingRevision, SetBinding, Settings, Tier, Time};
use std::sync::Arc;

/// How many revisions of a binding are kept, the current one included.
const REVISIONS_MAX: usize = 10;
/// How many bindings of one mode may match a resource.
const CHAIN_MAX: usize = 4;
/// How many pairs of patterns are compared to prove that.
const COMPARISONS_MAX: usize = 4 << 20;

impl Catalog {
    /// All bindings, by name.
    pub fn bindings(&self) -> impl ExactSizeIterator<Item = &Binding> + Clone {
        self.bindings.values().map(|bound| &bound.binding)
    }

    pub(crate) fn bound(&self) -> impl Iterator<Item = &Arc<Bound>> {
        self.bindings.values()
    }

    /// One binding.
    pub fn binding(&self, name: &str) -> Result<&Binding, Refusal> {
        let missing = || not_found(format!("there is no binding {}", quoted(name)));
        self.bindings.get(name).map(|bound| &bound.binding).ok_or_else(missing)
    }

    /// Makes the next revision of a binding. The policy is not asked about the settings here.
    pub fn bind(
        &self,
        name: &str,
        wanted: SetBinding,
        author: &Author,
    ) -> Result<Change<Binding>, Refusal> {
        let key = key(BINDING, name)?;
        let pattern = Pattern::parse(&wanted.pattern)?;
        prepare(&wanted.settings)?;
        let old = self.binding(name).ok();
        let before = old.map(|old| &old.current);
        let current = BindingRevision {
            revision: before.map_or_else(|| self.retired.last(&key), |b| b.revision) + 1,
            version: self.stored_version(&wanted.policy, wanted.version)?.version,
            mode: wanted.mode.or(before.map(|before| before.mode)).unwrap_or(BindingMode::Shadow),
            pattern: wanted.pattern,
            policy: wanted.policy,
            settings: wanted.settings,
            order: wanted.order,
            role: wanted.role,
            on_failure: wanted.on_failure,
            on_renew: wanted.on_renew,
            changed_at: Time(author.now_ms),
            changed_by: author.name.clone(),
        };
        self.check_count(name, &current)?;
        let same_reach =
            before.is_some_and(|b| b.mode == current.mode && b.pattern == current.pattern);
        if current.mode != BindingMode::Off && !same_reach {
            self.check_chain(name, &pattern, current.mode)?;
        }
        let earlier =
            old.into_iter().flat_map(revisions).take(REVISIONS_MAX - 1).cloned().collect();
        let binding = Binding { name: name.to_owned(), current, earlier, activity: None };
        let commit = set(&key, &binding);
        self.change(binding, commit)
    }

    /// Makes a new revision that equals a kept one; by default the one before the current one.
    pub fn rollback(
        &self,
        name: &str,
        revision: Option<u64>,
        author: &Author,
    ) -> Result<Change<Binding>, Refusal> {
        let binding = self.binding(name)?;
        let target = match revision {
            None => binding.earlier.first().ok_or_else(|| {
                conflict(format!(
                    "`{name}` has no earlier revision: set its mode to `off`, or delete it"
                ))
            }),
            Some(asked) => {
                revisions(binding).find(|kept| kept.revision == asked).ok_or_else(|| {
                    let kept = listed(revisions(binding).map(|kept| kept.revision));
                    not_found(format!(
                        "the binding `{name}` has no revision {asked}: it has {kept}"
                    ))
                })
            }
        }?;
        let BindingRevision { revision, policy, version, .. } = target;
        if self.stored_version(policy, Some(*version)).is_err() {
            return Err(conflict(format!(
                "revision {revision} of `{name}` used version {version} of `{policy}`, which was \
                 deleted: choose another revision"
            )));
        }
        self.bind(name, target.clone().into(), author)
    }

    /// Deletes a binding with all its revisions.
    pub fn unbind(&self, name: &str) -> Result<Change<()>, Refusal> {
        let last = self.binding(name)?.current.revision;
        self.change((), self.retire(&key(BINDING, name)?, last))
    }

    fn check_count(&self, name: &str, new: &BindingRevision) -> Result<(), Refusal> {
        let all = self.bindings().filter(|b| b.name != name).map(|b| &b.current).chain([new]);
        at_most(all.clone().count(), STANDARD.bindings, "bindings", "delete one")?;
        let versions = all.flat_map(|b| self.stored_version(&b.policy, Some(b.version)));
        let large = versions.filter(|version| version.tier == Tier::Large).count();
        at_most(large, LARGE.bindings, "bindings of large policies", "delete one")
    }

    /// Bounds the chain here, so that no binding is ever skipped when a request is judged.
    fn check_chain(&self, name: &str, pattern: &Pattern, mode: BindingMode) -> Result<(), Refusal> {
        let others =
            self.bound().filter(|b| b.binding.name != name && b.binding.current.mode == mode);
        let near: Vec<_> =
            others.filter(|b| b.pattern.overlaps(pattern)).map(Arc::as_ref).collect();
        let mut comparisons = 0;
        let Some(names) = overlapping(&near, CHAIN_MAX, &mut comparisons)? else { return Ok(()) };
        let what = format!("bindings in mode `{mode}` on one resource");
        let names = listed(names.into_iter().rev().map(quoted));
        let advice = format!("narrow the pattern, or switch off one of {names}");
        at_most(CHAIN_MAX + 1, CHAIN_MAX, &what, &advice)
    }
}

/// Finds `count` bindings of which each two match a common resource.
fn overlapping<'a>(
    among: &[&'a Bound],
    count: usize,
    comparisons: &mut usize,
) -> Result<Option<Vec<&'a str>>, Refusal> {
    if count == 0 {
        return Ok(Some(Vec::new()));
    }
    for (index, first) in among.iter().enumerate() {
        let mut rest = among[index + 1..].to_vec();
        *comparisons += rest.len();
        if *comparisons > COMPARISONS_MAX {
            return Err(conflict("the pattern overlaps too many others: narrow it".into()));
        }
        rest.retain(|other| other.pattern.overlaps(&first.pattern));
        if let Some(mut names) = overlapping(&rest, count - 1, comparisons)? {
            names.push(&first.binding.name);
            return Ok(Some(names));
        }
    }
    Ok(None)
}

/// Newest first.
fn revisions(binding: &Binding) -> impl Iterator<Item = &BindingRevision> {
    std::iter::once(&binding.current).chain(&binding.earlier)
}

/// Checks the size of settings, and converts them for the sandbox.
pub(crate) fn prepare(settings: &Settings) -> Result<Prepared, Refusal> {
    Prepared::new(settings).map_err(|problem| {
        invalid("settings", &format!("are too large: {problem}"), "at most 32 keys and 4096 bytes")
    })
}
