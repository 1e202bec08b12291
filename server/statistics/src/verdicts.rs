//! Counts the verdicts (allow, deny and so on) that each revision of each policy binding has given
//! in a span of time. The counts can be merged, over time and over nodes.
//!
//! The journal stores these types with postcard, so do not reorder their fields.
//!
//! A *binding* applies a policy to a set of locks, and each change of it makes a new *revision*. In
//! *shadow* mode its verdicts are counted, but affect no request.

use leasehold_wire::api::{self, BindingVerdicts, VerdictCounts, Window};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most revisions that have counts of their own in one span of time. With the longest names
/// they take 12 KiB.
pub(crate) const REVISIONS_MAX: usize = 128;

/// One revision of a binding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Revision {
    /// The binding's name. The empty name stands for all revisions beyond [`REVISIONS_MAX`].
    pub(crate) binding: Arc<str>,
    pub(crate) number: u64,
    pub(crate) is_shadow: bool,
}

impl Revision {
    /// The key under which this revision is counted if it has no room for counts of its own.
    fn others(&self) -> Self {
        Self { binding: "".into(), number: 0, is_shadow: self.is_shadow }
    }

    fn is_others(&self) -> bool {
        self.binding.is_empty()
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Verdicts {
    pub(crate) counts: BTreeMap<Revision, VerdictCounts>,
    /// Whether a node with an earlier release of Leasehold, which counts no verdicts, has evaluated
    /// requests in this time.
    pub(crate) has_uncounted: bool,
}

/// For each revision, its counts in consecutive steps of time, newest first.
pub(crate) type VerdictSeries = BTreeMap<Revision, Vec<VerdictCounts>>;

impl Verdicts {
    pub(crate) fn add(&mut self, revision: &Revision, counts: &VerdictCounts) {
        self.counts.entry(revision.clone()).or_default().merge(counts);
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.has_uncounted |= other.has_uncounted;
        other.counts.iter().for_each(|(revision, counts)| self.add(revision, counts));
    }

    /// If there are more than [`REVISIONS_MAX`] revisions, counts the surplus together. Revisions
    /// that have refused a request are kept first, and then the busiest.
    pub(crate) fn cap(&mut self) {
        if self.counts.len() <= REVISIONS_MAX {
            return;
        }
        let mut ranked = Vec::from_iter(self.counts.extract_if(.., |it, _| !it.is_others()));
        ranked.sort_by_key(|(_, counts)| Reverse((counts.refused() > 0, counts.total())));
        for (rank, (revision, counts)) in ranked.into_iter().enumerate() {
            self.add(&if rank < REVISIONS_MAX { revision } else { revision.others() }, &counts);
        }
    }

    pub(crate) fn is_capped(&self) -> bool {
        self.counts.keys().any(Revision::is_others)
    }

    /// Regroups the counts of consecutive `steps` by revision. Each revision is then named only
    /// once, so that all steps fit into one message to another member.
    pub(crate) fn series(steps: &[&Self]) -> VerdictSeries {
        let mut kept = Self::default();
        steps.iter().for_each(|step| kept.merge(step));
        kept.cap();
        let mut series = VerdictSeries::new();
        for (back, step) in steps.iter().enumerate() {
            for (revision, counts) in &step.counts {
                let is_kept = kept.counts.contains_key(revision);
                let key = if is_kept { revision.clone() } else { revision.others() };
                let none = || vec![VerdictCounts::default(); steps.len()];
                series.entry(key).or_insert_with(none)[back].merge(counts);
            }
        }
        series
    }
}

/// The verdicts of all bindings in each step of a period. It is not filtered, so readers who may
/// see different locks can share one cached copy.
#[derive(Debug)]
pub struct VerdictHistory {
    pub(crate) window: Window,
    pub(crate) steps: Vec<Verdicts>,
}

impl VerdictHistory {
    /// The API's response for the revisions that `is_wanted` accepts, given the binding's name and
    /// the revision's number. The empty name stands for the revisions that were counted together.
    pub fn of(&self, is_wanted: impl Fn(&str, u64) -> bool) -> api::Verdicts {
        let mut shape = api::Verdicts::new(self.window.clone());
        let mut bindings: BTreeMap<&str, BindingVerdicts> = BTreeMap::new();
        for (index, step) in self.steps.iter().enumerate() {
            shape.capped |= step.is_capped();
            shape.uncounted_steps.extend(step.has_uncounted.then_some(index));
            let wanted = step.counts.iter().filter(|(it, _)| is_wanted(&it.binding, it.number));
            for (revision, counts) in wanted {
                let own = bindings.entry(&revision.binding).or_default();
                let (points, total) = match revision.is_shadow {
                    true => (&mut shape.shadow, &mut own.shadow),
                    false => (&mut shape.enforced, &mut own.enforced),
                };
                points[index].merge(counts);
                total.merge(counts);
            }
        }
        for (name, mut row) in bindings.into_iter().filter(|(name, _)| !name.is_empty()) {
            row.name = name.to_owned();
            shape.bindings.push(row);
        }
        shape
    }
}
