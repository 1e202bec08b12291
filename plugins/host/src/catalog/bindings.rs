//! Reading, changing, rolling back and deleting bindings.

use super::stored::{BINDING, TEAM};
use super::{Author, Bound, Catalog, Change, LARGE, STANDARD, Writes, key, set};
use crate::refusal::{Refusal, at_most, conflict, invalid, listed, not_found, quoted, wrong};
use crate::sandbox::Prepared;
use leasehold_wire::pattern::Pattern;
use leasehold_wire::{
    Binding, BindingMode, BindingRevision, BindingRule, Code, Problem, Settings, Tier, Time,
};
use std::sync::Arc;

/// How many revisions of a binding are kept, the current one included.
const REVISIONS_MAX: usize = 10;
/// How many bindings of one mode may match a resource.
const CHAIN_MAX: usize = 4;
/// How many bindings of teams one domain may have, so that one team leaves room for the others.
const TEAM_DOMAIN_MAX: usize = 32;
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
        wanted: BindingRule,
        author: &Author,
    ) -> Result<Change<Binding>, Refusal> {
        let (key, mark) = (key(BINDING, name)?, self.mark(name, author, !author.is_admin)?);
        let pattern = Pattern::parse(&wanted.pattern).map_err(wrong)?;
        prepare(&wanted.settings)?;
        let old = self.binding(name).ok();
        let before = old.map(|old| &old.current);
        let except =
            wanted.except.or(before.map(|before| before.except.clone())).unwrap_or_default();
        pattern.exceptions(&except).map_err(wrong)?;
        let offered = self.offered(&wanted.policy, wanted.version);
        let stored = offered
            .map(|(ready, file)| self.upload(&wanted.policy, file, &ready.about, author))
            .transpose()?;
        let current = BindingRevision {
            revision: before.map_or_else(|| self.retired.last(&key), |b| b.revision) + 1,
            version: match &stored {
                Some(stored) => stored.value.version,
                None => self.stored_version(&wanted.policy, wanted.version)?.version,
            },
            except,
            count_by: wanted.count_by.or(before.map(|before| before.count_by)).unwrap_or_default(),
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
        let same_reach =
            before.is_some_and(|b| b.mode == current.mode && b.pattern == current.pattern);
        // All teams together get half of the room.
        for (of_teams, whose) in [(false, "bindings"), (true, "bindings of teams")] {
            let counts = |b: &&Bound| {
                b.binding.name != name && (!of_teams || self.is_of_team(&b.binding.name))
            };
            let others: Vec<_> = self.bound().map(Arc::as_ref).filter(counts).collect();
            let room = |max: usize| if of_teams { max / 2 } else { max };
            self.check_count(&others, &current, whose, room)?;
            if current.mode != BindingMode::Off && !same_reach {
                check_chain(&others, &pattern, current.mode, whose, room(CHAIN_MAX))?;
            }
            if author.is_admin {
                break;
            }
            let near = others
                .iter()
                .filter(|b| of_teams && b.pattern.first_segment() == pattern.first_segment());
            at_most(
                near.count() + 1,
                TEAM_DOMAIN_MAX,
                "bindings of teams in one domain",
                "delete one",
            )?;
        }
        let earlier =
            old.into_iter().flat_map(revisions).take(REVISIONS_MAX - 1).cloned().collect();
        let value = Binding::new(name.to_owned(), current, earlier);
        let own = [set(&key, &value), mark].concat();
        match stored {
            Some(Change { prepare, commit, .. }) => {
                Ok(Change { value, prepare, commit: [commit, own].concat() })
            }
            None => self.change(value, own),
        }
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
    pub fn unbind(&self, name: &str, author: &Author) -> Result<Change<()>, Refusal> {
        let last = self.binding(name)?.current.revision;
        self.change(
            (),
            [self.retire(&key(BINDING, name)?, last), self.mark(name, author, false)?].concat(),
        )
    }

    /// Whether somebody who is no admin made the current revision.
    #[must_use]
    pub fn is_of_team(&self, name: &str) -> bool {
        self.entries.contains_key(format!("{TEAM}{name}").as_str())
    }

    /// The write that says whose a binding is from now on, if the author may change it.
    fn mark(&self, name: &str, author: &Author, of_team: bool) -> Result<Writes, Refusal> {
        let was_of_team = self.is_of_team(name);
        if !author.is_admin && !was_of_team && self.bindings.contains_key(name) {
            let detail = format!(
                "an admin made the binding `{name}`, and only the role admin can change it"
            );
            let problem = Problem::new(403, Code::Forbidden, detail);
            return Err(Box::new(Problem { reason: Some("role".into()), ..problem }));
        }
        let write = (format!("{TEAM}{name}").into(), of_team.then(|| Arc::from([])));
        Ok((of_team != was_of_team).then_some(write).into_iter().collect())
    }

    fn check_count(
        &self,
        others: &[&Bound],
        new: &BindingRevision,
        whose: &str,
        room: impl Fn(usize) -> usize,
    ) -> Result<(), Refusal> {
        at_most(others.len() + 1, room(STANDARD.bindings), whose, "delete one")?;
        let all = others.iter().map(|b| &b.binding.current).chain([new]);
        let versions = all.flat_map(|b| self.stored_version(&b.policy, Some(b.version)));
        let large = versions.filter(|version| version.tier == Tier::Large).count();
        at_most(large, room(LARGE.bindings), &format!("{whose} of large policies"), "delete one")
    }
}

/// Bounds the chain here, so that no binding is ever skipped when a request is judged.
fn check_chain(
    others: &[&Bound],
    pattern: &Pattern,
    mode: BindingMode,
    whose: &str,
    max: usize,
) -> Result<(), Refusal> {
    let is_near = |b: &&Bound| b.binding.current.mode == mode && b.pattern.overlaps(pattern);
    let near: Vec<_> = others.iter().copied().filter(is_near).collect();
    let Some(names) = overlapping(&near, max, &mut 0)? else { return Ok(()) };
    let what = format!("{whose} in mode `{mode}` on one resource");
    let names = listed(names.into_iter().rev().map(quoted));
    at_most(max + 1, max, &what, &format!("narrow the pattern, or switch off one of {names}"))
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
