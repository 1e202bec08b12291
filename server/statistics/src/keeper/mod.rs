//! Runs this node's journal (the last week's figures and events): saves it, exchanges it with the
//! other members, and reads it for the API.
//!
//! The recorder produces *segments*, each with what this node has seen in at most a minute. When it
//! *seals* (closes) one, the [`Keeper`] has it saved (`saver`) and sends it to the members
//! (`exchange`). A read begins with a *round*, in which every member is asked for the segments that
//! this node lacks and for a *draft*, a copy of its unsealed segment. So a read on any node covers
//! the whole cluster up to the present.

mod examples;
mod exchange;
mod saver;
#[cfg(test)]
mod tests;
mod witness;

pub(crate) use examples::REFUSALS;
pub use examples::RefusalFilter;

use crate::journal::period::{Grid, Round};
use crate::journal::store::{Store, View};
use crate::journal::{Filter, Forgotten, Period, list};
use crate::merge::Merged;
use crate::recorder::Recorder;
use crate::report::{Question, Selection, short_step_ms};
use leasehold_node::{JournalFault, Node, Topic, date_of};
use leasehold_util::metrics::Maker;
use leasehold_wire::api::{
    self, ChangeKind, Concern, JournalKind, Refusal, StaleHolders, Time, Window,
};
use saver::Saver;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{Mutex, Semaphore};

/// The most reads that run at once. A read of a week takes a core for milliseconds, so further
/// readers wait.
const READERS_MAX: usize = 2;

pub(crate) struct Keeper {
    node: Node,
    shared: Arc<Shared>,
    /// The last round for readers, and when it began. Locked during a round, so that only one runs.
    last_round: Mutex<Option<(Instant, Arc<Round>)>>,
    readers: Arc<Semaphore>,
}

/// The state that is needed to answer other members. The node owns the callback that holds it, so
/// it must not own the node in turn.
struct Shared {
    /// The date of the last command before this start, or 0. The cluster served at that time.
    served_ms: u64,
    store: Arc<Store>,
    saver: Arc<Saver>,
    recorder: Arc<Recorder>,
}

impl Keeper {
    /// Opens the file in the background, and answers the other members.
    pub(crate) fn new(
        node: Node,
        store: Arc<Store>,
        recorder: Arc<Recorder>,
        make: Maker<'_>,
    ) -> prometheus::Result<Self> {
        let served_ms = node.last_led_stamp_ms().map_or(0, date_of).min(recorder.run().started_ms);
        let saver = Saver::start(&store, node.is_disk_short(), make)?;
        let shared = Arc::new(Shared { served_ms, store, saver, recorder });
        let source = Arc::clone(&shared);
        node.report_with(Topic::Journal, move |message| source.answer(message));
        let readers = Arc::new(Semaphore::new(READERS_MAX));
        Ok(Self { node, shared, last_round: Mutex::default(), readers })
    }

    /// Publishes this node's segments, fetches those that it has missed, and records outages. It
    /// never returns.
    pub(crate) async fn run(&self) {
        tokio::join!(
            self.keep_publishing(),
            self.keep_catching_up(),
            self.keep_recording_outages()
        );
    }

    async fn keep_publishing(&self) {
        loop {
            self.shared.recorder.has_sealed.notified().await;
            self.shared.saver.set_disk_short(self.node.is_disk_short());
            self.publish().await;
        }
    }

    /// Seals the last segment, saves it, and leaves a copy with the members.
    pub(crate) async fn close(&self) {
        let Shared { recorder, saver, .. } = &*self.shared;
        recorder.stop(recorder.now_ms());
        saver.set_disk_short(self.node.is_disk_short());
        tokio::join!(saver.tried(saver.close()), self.publish());
    }

    /// The warning that the journal cannot be saved, if the last attempt has failed.
    pub(crate) fn concern(&self) -> Option<Concern<'static>> {
        self.shared.saver.concern()
    }

    /// Asks the members for their newest records, and then runs `look` on a blocking thread. `look`
    /// gets the journal's rows, the steps of time that cover `period`, and the round.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        period: Period,
        look: impl Fn(&View<'_>, Grid, &Round) -> Result<T, JournalFault> + Send + 'static,
    ) -> Result<T, Forgotten> {
        let round = self.current().await;
        let permit = Arc::clone(&self.readers).acquire_owned().await;
        let store = Arc::clone(&self.shared.store);
        let now_ms = self.shared.recorder.now_ms();
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            store.read(&round.drafts, |view| match Grid::of(period, view, &round, now_ms) {
                Ok(grid) => look(view, grid, &round).map(Ok),
                Err(forgotten) => Ok(Err(forgotten)),
            })
        });
        match read.await {
            Ok(Ok(found)) => found,
            Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
            // The read falls back to the segments in memory, which are known to be readable. So it
            // fails only if the runtime is shutting down.
            _ => Err(Forgotten { kept_since: Time(now_ms) }),
        }
    }

    /// The figures of a period, added up over all nodes.
    ///
    /// The journal's shortest step is a minute. For a period of the last few minutes, the members
    /// are asked for the shorter steps that they keep in memory. That is not done if a process that
    /// has since ended had requests in the period, because those would be missing.
    pub(crate) async fn figures(
        &self,
        period: Period,
        selection: Selection,
    ) -> Result<Merged, Forgotten> {
        let selected = selection.clone();
        let mut merged = self
            .read(period, move |view, grid, round| Merged::of_rows(view, grid, round, &selected))
            .await?;
        // If the journal is only minutes old, the short steps cover all of it, so they are used for
        // a longer period too. `short_step_ms` and `Question::new` return `None` for a window that
        // is too long for short steps.
        let kept_ms =
            merged.grid.to_ms.saturating_sub(merged.grid.kept_since_ms).max(Window::MIN_MS);
        if let Period::Last(asked_ms) = period
            && let window_ms = if short_step_ms(asked_ms).is_some() { asked_ms } else { kept_ms }
            && let Some(question) = Question::new(window_ms, selection)
            && !merged.has_ended_run
        {
            let step_ms = question.step_ms;
            merged = merged.refined(window_ms, step_ms, self.steps(question).await);
        }
        for record in self.node.local_audit(merged.grid.row_times_ms()).await.unwrap_or_default() {
            if let Some(name) = record.changed_binding().map(str::to_owned) {
                let at = Time(date_of(record.at_ms));
                merged.changes.push(api::Change { at, kind: ChangeKind::Binding, name });
            }
        }
        Ok(merged)
    }

    pub(crate) async fn list(
        &self,
        period: Period,
        filter: Filter,
        kinds: Vec<JournalKind>,
    ) -> Result<api::Journal, Forgotten> {
        self.read(period, move |view, grid, round| {
            list::events(view, &grid, round, &filter, &kinds)
        })
        .await
    }

    pub(crate) async fn refusals(
        &self,
        period: Period,
        filter: Filter,
        only: RefusalFilter,
    ) -> Result<Vec<Refusal>, Forgotten> {
        self.read(period, move |view, grid, _| {
            examples::refusals(view, &grid, exact_start_ms(period, &grid), &filter, &only)
        })
        .await
    }

    pub(crate) async fn stale_holders(
        &self,
        period: Period,
        filter: Filter,
    ) -> Result<StaleHolders, Forgotten> {
        self.read(period, move |view, grid, round| {
            examples::stale_holders(view, &grid, exact_start_ms(period, &grid), &filter, round)
        })
        .await
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.shared.saver.close();
    }
}

/// The time from which single events are listed. The grid begins on a whole step, which can be
/// earlier than the start of the last `window_ms` that the reader has asked for.
fn exact_start_ms(period: Period, grid: &Grid) -> u64 {
    match period {
        Period::Last(window_ms) => grid.to_ms.saturating_sub(window_ms),
        Period::Between(from, _) => from.0.min(grid.from_ms),
    }
}
