//! The commands that maintain the cluster: forgetting old records, the bootstrap, the limits, and
//! the *command version*, which is the version of the format and the rules of log entries. Each
//! goes through the log, so that all nodes change at the same entry.

use crate::command::Command;
use crate::ids::ClusterId;
use crate::limits::Limits;
use crate::machine::Step;
use crate::outcome::{EventKind, Outcome, Refusal};
use std::sync::Arc;

/// The most ended requests and leases that one `Trim` command forgets. This is more than the number
/// of grants that one command ends (`piece_max`) by default, because forgetting a record is cheaper
/// than ending a grant.
const FORGET_MAX: usize = 4_096;

impl Step<'_> {
    /// Forgets the requests and leases that ended before `ended_before_ms`, and tells the node to
    /// drop the history before `history_before_ms`. If that is 0, the history is left alone.
    pub(crate) fn trim(&mut self, ended_before_ms: u64, history_before_ms: u64) -> Outcome {
        // Besides the records that are too old, forget those in excess of `ended_max`. There can be
        // an excess after that limit was lowered.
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

    /// Gives a new cluster its id and limits. Only the first bootstrap has an effect: a repeat with
    /// the same id succeeds without a change, and one with another id is refused.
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

    /// Raises the cluster's command version to `to`. It never falls, because entries of the higher
    /// version stay in the log, and every member must be able to apply them.
    ///
    /// Source: etcd's cluster version, Kafka's metadata.version.
    pub(crate) fn raise_command_version(&mut self, to: u16) -> Outcome {
        let from = self.state.head.command_version;
        self.state.head.command_version = from.max(to);
        if from < Command::SEVENTH {
            // Waiters from before version 7 do not record what their policies saw. So when that
            // version is reached, act as if the policies of every lock (the prefix "") had changed.
            // Each such waiter is then evaluated again at its turn.
            self.note_rebinding("");
        }
        // Version 6 skips a waiter whose client is disconnected only if the lock is free. Version 7
        // also does so if the waiter could join the holders, so those behind it may get the lock
        // now.
        let begins_to_skip_in_held_locks = from == Command::SIXTH && to > from;
        if begins_to_skip_in_held_locks {
            self.grant_all_waiters();
        }
        Outcome::Done { more: false }
    }
}
