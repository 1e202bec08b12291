//! Retention, bootstrap, limits and the command version. Each goes through the log, so that all nodes
//! change at the same entry.

use crate::command::Command;
use crate::ids::ClusterId;
use crate::limits::Limits;
use crate::machine::Step;
use crate::outcome::{EventKind, Outcome, Refusal};
use std::sync::Arc;

/// Entries that one step forgets. This exceeds `piece_max` because forgetting is cheap.
const FORGET_MAX: usize = 4_096;

impl Step<'_> {
    pub(crate) fn trim(&mut self, ended_before_ms: u64, history_before_ms: u64) -> Outcome {
        // Also drop the excess over a lowered bound.
        let above = (self.state.ended.len() as u64).saturating_sub(self.state.limits.ended_max);
        let old = self.state.ended.iter().take(FORGET_MAX).zip(0..);
        let old =
            old.take_while(|((_, row), nth)| row.ended_at_ms < ended_before_ms || *nth < above);
        let old: Vec<u64> = old.map(|((seq, _), _)| *seq).collect();
        for seq in &old {
            self.forget_ended(*seq);
        }
        if history_before_ms > 0 {
            self.emit(EventKind::HistoryTrimmed { before_ms: history_before_ms });
        }
        Outcome::Done { more: old.len() == FORGET_MAX }
    }

    /// Neither a repeat nor a second initial member changes anything.
    pub(crate) fn bootstrap(&mut self, cluster: ClusterId, limits: &Limits) -> Outcome {
        match self.state.head.cluster {
            Some(bootstrapped) if bootstrapped == cluster => Outcome::Done { more: false },
            Some(_) => Outcome::Refused(Refusal::Void),
            None => {
                self.state.head.cluster = Some(cluster);
                self.state.limits = Arc::new(limits.clone());
                self.emit(EventKind::LimitsChanged);
                Outcome::Done { more: false }
            }
        }
    }

    pub(crate) fn set_limits(&mut self, limits: &Limits) -> Outcome {
        if *self.state.limits != *limits {
            self.state.limits = Arc::new(limits.clone());
            self.emit(EventKind::LimitsChanged);
        }
        Outcome::Done { more: false }
    }

    /// The command version only rises, because earlier entries stay in the log.
    ///
    /// Source: etcd's cluster version, Kafka's metadata.version.
    pub(crate) fn raise_command_version(&mut self, to: u16) -> Outcome {
        let from = self.state.head.command_version;
        self.state.head.command_version = from.max(to);
        if from < Command::SEVENTH {
            // No earlier ticket says what its policies have seen.
            self.note_rebinding("");
        }
        let begins_to_skip_in_held_locks = from == Command::SIXTH && to > from;
        if begins_to_skip_in_held_locks {
            self.grant_all_waiters();
        }
        Outcome::Done { more: false }
    }
}
