//! The verdicts that policies gave in a period, as counts and as a chart.
//!
//! A *verdict* is a policy's answer to a request, such as allow or deny. Verdicts are counted for
//! each *binding*, which applies a policy to some locks, and separately for its two modes: enforced
//! verdicts take effect, while those in *shadow* mode are only counted.

use crate::chart::{Chart, Frame, Kind, Series};
use crate::format::Unit;
use crate::pages::period::{HOUR_MS, Period};
use crate::pages::prelude::*;
use api::{BindingMode, VerdictCounts};

/// The suffixes of the CSS classes `series-` for the verdicts, in the order of [`super::verdicts`].
/// Verdicts that refuse a request have the same colours as in the overview's chart of refusals.
const COLOURS: [&str; 5] = ["client", "3", "policy", "shed", "unavailable"];

pub(super) struct History(api::Verdicts);

impl History {
    /// Reads the page's period, and the verdicts of one binding in it, or of all bindings if
    /// `binding` is empty. The outer error means that the query is invalid, and fails the whole
    /// page. Any other failure is in the inner `Block`, and only replaces the verdicts on the page.
    pub(super) async fn read(cx: &Context<'_>, binding: &str) -> Block<(Period, Block<Self>)> {
        let period = Period::read(cx, HOUR_MS)?;
        match period.get(cx, "/v1/verdicts").query("binding", binding).send().await {
            Err(failure) if failure.status == 400 => Err(failure),
            counted => Ok((period, counted.map(Self))),
        }
    }

    /// The times that the counts cover. They are rounded to whole time steps, so they can exceed
    /// the chosen period.
    pub(super) fn window(&self) -> &api::Window {
        &self.0.window
    }

    /// The modes in which there were verdicts, or only `otherwise` if there were none. Each gets a
    /// chart.
    pub(super) fn modes(&self, otherwise: &BindingMode) -> Vec<BindingMode> {
        let mut modes = vec![BindingMode::Enforce, BindingMode::Shadow];
        modes.retain(|mode| self.total(mode).total() > 0);
        if modes.is_empty() { vec![*otherwise] } else { modes }
    }

    fn points(&self, mode: BindingMode) -> &[VerdictCounts] {
        if mode == BindingMode::Shadow { &self.0.shadow } else { &self.0.enforced }
    }

    pub(super) fn total(&self, mode: &BindingMode) -> VerdictCounts {
        let mut total = VerdictCounts::default();
        self.points(*mode).iter().for_each(|counts| total.merge(counts));
        total
    }

    /// The verdicts of a binding in its present mode, or in both modes if it is off.
    pub(super) fn of(&self, binding: &api::Binding) -> VerdictCounts {
        let mut total = VerdictCounts::default();
        if let Some(row) = self.0.bindings.iter().find(|row| row.name == binding.name) {
            if binding.current.mode != BindingMode::Shadow {
                total.merge(&row.enforced);
            }
            if binding.current.mode != BindingMode::Enforce {
                total.merge(&row.shadow);
            }
        }
        total
    }

    pub(super) fn chart(&self, cx: &Context<'_>, mode: &BindingMode) -> String {
        let api::Verdicts { window, uncounted_steps, .. } = &self.0;
        let totals = super::verdicts(&self.total(mode));
        let occurred = (0..totals.len()).filter(|&verdict| totals[verdict].1 > 0);
        let series = occurred.map(|verdict| {
            let counts = self.points(*mode).iter().map(|step| super::verdicts(step)[verdict].1);
            let mut values = window.rates_at_least(counts);
            // Releases before 0.7.0 did not count verdicts. A zero in one of their steps is
            // unknown, and is not drawn.
            for (step, value) in values.iter_mut().enumerate() {
                value.take_if(|rate| *rate == 0.0 && uncounted_steps.contains(&step));
            }
            Series { name: totals[verdict].0.to_owned(), colour: Some(COLOURS[verdict]), values }
        });
        let (id, title) = match mode {
            BindingMode::Shadow => ("shadow-verdicts", "Verdicts in shadow mode"),
            _ => ("enforced-verdicts", "Enforced verdicts"),
        };
        Chart {
            id,
            title,
            note: "",
            kind: Kind::Stacked,
            unit: Unit::PerSecond,
            window,
            frame: Frame::of(cx, &[]),
            series: series.collect(),
            empty: if uncounted_steps.is_empty() {
                crate::chart::idle(window, "No verdicts")
            } else {
                "None recorded"
            },
        }
        .draw()
    }

    /// The start of the first step and the end of the last step in which a part of the leader's
    /// record is lost. Only a leader evaluates requests, so another node's record does not matter.
    pub(super) fn lost(&self) -> Option<(api::Time, api::Time)> {
        let window = self.window();
        let first = window.lost_ms.iter().position(|ms| *ms > 0)?;
        let last = window.lost_ms.iter().rposition(|ms| *ms > 0)?;
        let start = |step: usize| api::Time(window.from.0 + step as u64 * window.step_ms);
        Some((start(first), start(last + 1).min(window.to)))
    }

    /// Says why else the counts may be too low, if they may.
    pub(super) fn missing(&self) -> Option<&'static str> {
        let api::Verdicts { uncounted_steps, capped, .. } = &self.0;
        if !uncounted_steps.is_empty() {
            Some("A part of this period has no counts, because an earlier release was running.")
        } else {
            capped.then_some(
                "Too many bindings had verdicts to count each, so counts may be too low.",
            )
        }
    }
}
