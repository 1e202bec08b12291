//! Records the events that nobody could record when they happened: a node's own crashes once it
//! runs again, and an outage once a leader has ended it.

use super::{Keeper, Shared};
use crate::journal::absence;
use std::time::Duration;

/// A new leader asks the members this often, until a majority has told its absences. A member that
/// has just started votes before its journal is open.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// The leader then gives up, because a member with another format of the journal never answers.
const ASKS_MAX: usize = 300;

impl Keeper {
    /// Each time that this node begins to serve, records the outage before that, if there was one.
    /// It never returns.
    pub(super) async fn keep_recording_outages(&self) {
        let recorder = &self.shared.recorder;
        loop {
            recorder.has_begun_to_lead.notified().await;
            let began_ms = recorder.now_ms();
            for _ in 0..ASKS_MAX {
                let mut round = self.fetch(true).await;
                let voters = self.node.voters();
                let told = voters.iter().filter(|id| round.witnesses.contains(id)).count();
                if 2 * told > voters.len() {
                    self.record_unclean_ends();
                    round.absences.retain(|absence| voters.contains(&absence.node));
                    let is_complete = told == voters.len();
                    let mut outages = absence::outages(&round.absences, voters.len(), is_complete);
                    round.silent_nodes.retain(|id| voters.contains(id));
                    let coverage = self.shared.store.contents().coverage;
                    absence::name_silent(&mut outages, &round.silent_nodes, &coverage, began_ms);
                    recorder.record(&outages);
                    break;
                }
                tokio::time::sleep(ASK_EVERY).await;
            }
        }
    }

    /// Records how this node's earlier runs have ended, unless that is on record.
    pub(super) fn record_unclean_ends(&self) {
        let Shared { store, recorder, served_ms, .. } = &*self.shared;
        // In a cluster, the members have the segments that this node could not save.
        let is_alone = self.node.other_members().is_empty();
        let led_ms = if is_alone { *served_ms } else { 0 };
        let contents = store.contents();
        let mut events = contents.coverage.unclean_ends(recorder.run(), led_ms);
        events.retain(|event| contents.timeline.needs_record(event));
        recorder.record(&events);
    }
}
