//! Learns from a batch that has ended.

use crate::backlog::Backlog;
use crate::cost::TOLERANCE;
use crate::types::Work;
use crate::{Gate, InFlightBatch, Settled};
use std::time::Instant;

/// Without a backlog, a request takes up to two batches: the one in flight and its own.
const BATCHES_WITHOUT_BACKLOG: f64 = 2.0;

impl<T: Work> Gate<T> {
    /// Ends the flight of a batch. Only one that was `applied` says how fast the log is.
    pub fn settle(&mut self, number: u64, applied: bool, now: Instant) {
        let index = self.in_flight_batches.iter().position(|batch| batch.number == number);
        let Some(mut batch) = index.and_then(|index| self.in_flight_batches.remove(index)) else {
            return;
        };
        let in_flight = std::mem::take(&mut batch.in_flight);
        self.domains.free(in_flight);
        if applied && let Some(took) = self.own_seconds(&batch, now) {
            self.hold_limit_after_doubtful_gain(&batch, took, now);
            self.learn(&batch, took, now);
        }
    }

    /// The time of a batch without the round trip and the wait behind the batch before it. `None`
    /// if it ended so soon after that one that they must have shared a sync.
    fn own_seconds(&self, batch: &InFlightBatch, now: Instant) -> Option<f64> {
        let resolution = self.spacing() / 2;
        if now < self.last.at + resolution {
            return None;
        }
        let began = (batch.cut + self.round_trip).max(self.last.at);
        Some(now.saturating_duration_since(began).max(resolution).as_secs_f64())
    }

    /// A gain in speed is doubtful if a shorter round trip could explain it.
    fn hold_limit_after_doubtful_gain(&mut self, batch: &InFlightBatch, took: f64, now: Instant) {
        let least_expected = (1.0 - TOLERANCE) * self.cost.trusted().estimate_capped(batch.size);
        let with_round_trip = took + batch.round_trip.as_secs_f64();
        let could_be_network = took < least_expected && with_round_trip >= least_expected;
        if could_be_network && self.backlog.persists() {
            self.held_limit.hold(self.measured_limit(self.pace(false)), now);
        }
    }

    fn learn(&mut self, batch: &InFlightBatch, took: f64, now: Instant) {
        let is_confirmed = self.cost.record(batch.size, took);

        // If the limit has kept the queue short, an empty queue does not end the backlog.
        let was_limited = self.limited_at.is_some_and(|at| at >= self.last.at);
        if batch.left_behind {
            self.backlog.add(took);
            if is_confirmed && !batch.is_probe {
                self.backlog.confirm();
            }
        } else if !was_limited {
            self.backlog = Backlog::default();
        }

        let gradient = (BATCHES_WITHOUT_BACKLOG * took / (batch.waited + took)).min(1.0);
        self.last =
            Settled { cut: batch.cut, at: now, took, left_behind: batch.left_behind, gradient };
    }
}
