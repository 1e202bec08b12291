//! Counts the verdicts (allow, deny and so on) that a binding has given since it was last changed.
//! A *binding* applies a policy to some locks, and each change of it makes a new *revision*.
//!
//! The counts come from the journal (the stored statistics of the last week), so they survive
//! restarts. They may be incomplete, and the binding's *coverage* then says why. An operator who
//! judges a binding in shadow mode, where verdicts are counted but not enforced, must not take
//! missing counts for an absence of denials.

use crate::journal::period::Grid;
use crate::journal::store::View;
use crate::verdicts::{REVISIONS_MAX, Revision, Verdicts};
use leasehold_node::JournalFault;
use leasehold_wire::api::{Binding, BindingMode, CoverageGap, JournalGap, Time};

/// The verdicts of all revisions of all bindings from some time on, and the reasons why they may be
/// incomplete.
#[derive(Debug, Default)]
pub struct Activity {
    verdicts: Verdicts,
    /// The start of the journal, or `None` if the journal could not be read.
    kept_since: Option<Time>,
    /// The times for which the leader's record is missing.
    lost: Vec<JournalGap>,
    /// The end of the last time in which a release that counts no verdicts has run policies.
    uncounted_until: Option<Time>,
    /// The end of the last time in which there were too many revisions to count each separately.
    capped_until: Option<Time>,
}

impl Activity {
    pub(crate) fn read(view: &View<'_>, grid: &Grid) -> Result<Self, JournalFault> {
        let mut found = Self { kept_since: Some(Time(grid.kept_since_ms)), ..Self::default() };
        found.lost.extend(grid.gaps.iter().filter(|gap| gap.leader).cloned());
        view.visit(grid.tier, grid.row_times_ms(), &mut |from_ms, row| {
            let verdicts = row.verdicts()?;
            let end = Some(Time(row.span.map_or(from_ms + grid.step_ms, |span| span.to_ms)));
            if verdicts.has_uncounted {
                found.uncounted_until = found.uncounted_until.max(end);
            }
            if verdicts.is_capped() {
                found.capped_until = found.capped_until.max(end);
            }
            found.verdicts.merge(&verdicts);
            Ok(())
        })?;
        Ok(found)
    }

    /// Fills in the verdict counts of a binding, and their coverage. Does nothing if the binding
    /// has no `activity`.
    pub fn add_to(&self, binding: &mut Binding) {
        let Binding { name, current, activity: Some(activity), coverage, .. } = binding else {
            return;
        };
        let revision = Revision {
            binding: name.as_str().into(),
            number: current.revision,
            is_shadow: current.mode == BindingMode::Shadow,
        };
        activity.verdicts = self.verdicts.counts.get(&revision).copied().unwrap_or_default();
        let coverage = coverage.get_or_insert_default();
        coverage.since = self.kept_since.max(Some(current.changed_at));
        coverage.gaps = self.gaps(current.changed_at);
    }

    /// The reasons why the counts from `since` on may be incomplete.
    fn gaps(&self, since: Time) -> Vec<CoverageGap> {
        let mut gaps = Vec::new();
        if self.kept_since.is_none() {
            gaps.push(CoverageGap::new("silent", "The leader could not read its journal in time."));
        }
        // A quick failover leaves a gap that is too short to mention.
        let is_notable = |gap: &JournalGap| gap.to > since && gap.to.0 >= gap.from.0 + 1_000;
        if self.lost.iter().any(is_notable) {
            let message = "A leader ended before it had saved its last counts.";
            gaps.push(CoverageGap::new("restarted", message));
        }
        if self.uncounted_until > Some(since) {
            let message = "The verdicts of an earlier release are not counted.";
            gaps.push(CoverageGap::new("old_release", message));
        }
        if self.capped_until > Some(since) {
            let message = format!(
                "At times more than {REVISIONS_MAX} bindings had verdicts, and only that many were counted."
            );
            gaps.push(CoverageGap::new("capped", message));
        }
        gaps
    }
}
