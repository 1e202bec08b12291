//! One catalog, arranged for evaluation. Compiled code and quarantines pass from one to the next.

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
    pub evaluates_renewals: bool,
    /// Whether a version is not built in. A back-test of it may need the whole load of any request.
    pub has_upload: bool,
    pub recording: Arc<Recording>,
    /// By binding, the last of its earlier revisions that has refused anybody on this node.
    pub earlier: BTreeMap<String, (u64, Arc<Tally>)>,
    pub reports: Arc<Reports>,
    /// Indexes into `links`, for patterns with a fixed first segment.
    by_segment: BTreeMap<String, Vec<usize>>,
    /// The other indexes.
    anywhere: Vec<usize>,
}

impl Snapshot {
    pub(super) fn empty(recording: Recording) -> Self {
        Self { recording: Arc::new(recording), ..Self::default() }
    }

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

    /// The same catalog and code, without any counts or quarantine.
    pub(super) fn afresh(&self, metrics: &Metrics) -> Self {
        let unlinked = Self { modules: self.modules.clone(), ..Self::default() };
        unlinked.next(Catalog::clone(&self.catalog), metrics)
    }

    /// What [`Self::earlier`] becomes with the next catalog.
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
        // Higher ranks run first, so that no policy sees a priority that a lower rank has set. The
        // sort is stable, so ties stay in the order of their names.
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

    /// What is left to compile: enforced, then shadow, then unbound versions; small ones first.
    pub(super) fn uncompiled(&self) -> Vec<Weak<Module>> {
        let bound = self.links.iter().map(|link| (u8::from(!link.enforced()), &link.module));
        let all = bound.chain(self.modules.values().map(|module| (2, module)));
        let mut left: Vec<_> = all.filter(|(_, module)| module.policy().is_none()).collect();
        left.sort_by_key(|(rank, module)| (*rank, module.bytes));
        left.into_iter().map(|(_, module)| Arc::downgrade(module)).collect()
    }
}
