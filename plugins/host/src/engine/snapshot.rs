//! One state of the catalog (the replicated policies and bindings), arranged for evaluating
//! requests. A *binding* applies a policy to the locks that match a pattern, and each change of it
//! makes a new *revision*.
//!
//! A [`Snapshot`] has a [`Module`] with the compiled code of each Wasm file, a [`Link`] for each
//! binding that is not off, and an index from resource names to links. Each change of the catalog
//! builds a new snapshot from the old one. Unchanged files and revisions keep their modules and
//! links, so a change of one binding does not recompile the others, reset their counts or end their
//! *quarantines* (the times for which they are not run after using too much CPU time).

use super::link::Link;
use super::metrics::Metrics;
use super::module::Module;
use super::recording::Recording;
use super::reports::Reports;
use super::tally::Tally;
use crate::catalog::{Catalog, builtin_name};
use crate::refusal::Refusal;
use leasehold_wire::api::BindingMode;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub catalog: Arc<Catalog>,
    /// The code of every version, by SHA-256.
    pub modules: BTreeMap<String, Arc<Module>>,
    /// The bindings that are not off, in the order in which they run.
    pub links: Vec<Arc<Link>>,
    /// Whether any link has `on_renew`.
    pub evaluates_renewals: bool,
    /// Whether any stored version is not a built-in policy. Such a policy may read any figure of
    /// how busy the client, the lock and the node are. So all figures are then recorded with each
    /// request, so that the policy can be tried on past requests.
    pub has_upload: bool,
    pub recording: Arc<Recording>,
    /// By binding name, the number and the statistics of the latest earlier revision that refused a
    /// request on this node. With this, an operator can still see whom a revision refused after
    /// rolling it back.
    pub earlier: BTreeMap<String, (u64, Arc<Tally>)>,
    pub reports: Arc<Reports>,
    /// The indexes of the links whose pattern has no wildcard before its first slash, by that first
    /// segment.
    by_segment: BTreeMap<String, Vec<usize>>,
    /// The indexes of the other links, which must be tried for every resource.
    anywhere: Vec<usize>,
}

impl Snapshot {
    pub(super) fn empty(recording: Recording) -> Self {
        Self { recording: Arc::new(recording), ..Self::default() }
    }

    /// Builds the snapshot for a newer catalog, and removes the metrics of what the catalog no
    /// longer has.
    pub(super) fn next(&self, catalog: Catalog, metrics: &Metrics) -> Self {
        for (name, old) in self.catalog.versions() {
            if catalog.stored_version(name, Some(old.version)).is_err() {
                metrics.forget(name, old.version);
            }
        }
        for link in &self.links {
            let old = link.rule();
            let new = catalog.binding(&link.name).map(|it| (&it.current.policy, it.current.mode));
            if new.ok() != Some((&old.policy, old.mode)) {
                metrics.forget_binding(&link.name, old);
            }
        }
        let modules = catalog.versions().map(|(_, version)| {
            let new = || Arc::new(Module::new(version, catalog.chunks(version)));
            (version.sha256.clone(), self.modules.get(&version.sha256).map_or_else(new, Arc::clone))
        });
        let mut next = Self {
            modules: modules.collect(),
            catalog: Arc::new(catalog),
            recording: Arc::clone(&self.recording),
            reports: Arc::clone(&self.reports),
            ..Self::default()
        };
        next.earlier = self.earlier_in(&next.catalog);
        next.has_upload = next.modules.keys().any(|sha256| builtin_name(sha256).is_none());
        next.links = next.link(&self.links, metrics);
        for (index, link) in next.links.iter().enumerate() {
            next.evaluates_renewals |= link.rule().on_renew;
            match link.bound.pattern.first_segment() {
                Some(segment) => next.by_segment.entry(segment.into()).or_default().push(index),
                None => next.anywhere.push(index),
            }
        }
        next
    }

    /// A snapshot with the same catalog and compiled code, but with empty counts and no quarantine.
    pub(super) fn afresh(&self, metrics: &Metrics) -> Self {
        let unlinked = Self { modules: self.modules.clone(), ..Self::default() };
        unlinked.next(Catalog::clone(&self.catalog), metrics)
    }

    /// Computes [`Self::earlier`] for the catalog `next`.
    fn earlier_in(&self, next: &Catalog) -> BTreeMap<String, (u64, Arc<Tally>)> {
        let known =
            self.earlier.iter().map(|(name, (revision, tally))| (&**name, *revision, tally));
        let running =
            self.links.iter().map(|link| (&*link.name, link.rule().revision, &link.tally));
        let mut earlier = BTreeMap::new();
        for (name, revision, tally) in known.chain(running) {
            let Ok(binding) = next.binding(name) else { continue };
            if tally.has_refused() && binding.earlier.iter().any(|it| it.revision == revision) {
                earlier.insert(name.to_owned(), (revision, Arc::clone(tally)));
            }
        }
        earlier
    }

    /// Makes the links in the order in which they run, and reuses those of `old` whose revision is
    /// unchanged.
    fn link(&self, old: &[Arc<Link>], metrics: &Metrics) -> Vec<Arc<Link>> {
        let old: BTreeMap<_, _> = old.iter().map(|l| ((&*l.name, l.rule().revision), l)).collect();
        let mut links = Vec::new();
        for bound in self.catalog.bound().filter(|b| b.binding.current.mode != BindingMode::Off) {
            let rule = &bound.binding.current;
            // Without the version the catalog is unreadable, which refuses every acquire.
            let Ok(module) = self.module(&rule.policy, rule.version) else { continue };
            links.push(match old.get(&(bound.binding.name.as_str(), rule.revision)) {
                Some(link) => Arc::clone(link),
                None => Arc::new(Link::new(
                    Arc::clone(bound),
                    Arc::clone(module),
                    self.catalog.version(),
                    metrics,
                    &self.reports,
                )),
            });
        }
        // Higher ranks (admin, then operator, then team) run first, so that a team's binding cannot
        // influence an admin's by setting the priority. The sort is stable, so ties stay in the
        // order of their names.
        links.sort_by_cached_key(|link| {
            (std::cmp::Reverse(self.catalog.rank(&link.name)), link.rule().role, link.rule().order)
        });
        links
    }

    pub(super) fn module(&self, policy: &str, version: u64) -> Result<&Arc<Module>, Refusal> {
        Ok(&self.modules[&self.catalog.stored_version(policy, Some(version))?.sha256])
    }

    pub(super) fn enforced(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links.iter().filter(|link| link.enforced())
    }

    /// The indexes of the links that evaluate a request, in order.
    pub(super) fn matching(&self, resource: &str, renewal: bool) -> Vec<usize> {
        let first = resource.split_once('/').map_or(resource, |(first, _)| first);
        let near = self.by_segment.get(first).into_iter().flatten().chain(&self.anywhere);
        let applies =
            |link: &Link| (!renewal || link.rule().on_renew) && link.bound.matches(resource);
        let mut found: Vec<_> =
            near.copied().filter(|&index| applies(&self.links[index])).collect();
        found.sort_unstable();
        found
    }

    /// The modules that are not compiled yet, the most urgent first: those of enforced bindings,
    /// then those of shadow bindings, then the rest. Within each group, small files come first.
    pub(super) fn uncompiled(&self) -> Vec<Weak<Module>> {
        let bound = self.links.iter().map(|link| (u8::from(!link.enforced()), &link.module));
        let all = bound.chain(self.modules.values().map(|module| (2, module)));
        let mut left: Vec<_> = all.filter(|(_, module)| module.policy().is_none()).collect();
        left.sort_by_key(|(rank, module)| (*rank, module.bytes));
        left.into_iter().map(|(_, module)| Arc::downgrade(module)).collect()
    }
}
