//! *Settles* a batch that has ended: stops counting its requests as in flight, and learns from its
//! duration how fast the Raft log is.
//!
//! The duration updates the *cost model*, which predicts the time of a batch from its size. The
//! limit on requests *in flight* (admitted and not yet applied) is computed from that model. The
//! duration also updates the *backlog*, the run of batches that left requests behind in the queues,
//! which decides whether that limit is enforced.

use crate::backlog::Backlog;
use crate::cost::TOLERANCE;
use crate::types::Work;
use crate::{Gate, InFlightBatch, Settled};
use std::time::Instant;

/// Without a backlog, a request takes up to two batches: the one in flight and its own.
const BATCHES_WITHOUT_BACKLOG: f64 = 2.0;

impl<T: Work> Gate<T> {
    /// Reports that the batch `number` has ended. Its duration is measured only if it was
    /// `applied`, because a failure says nothing about the log's speed.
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

    /// The time that a batch took, without the network's round trip and without its wait behind the
    /// previous batch. `None` if it ended so soon after the previous batch that the two must have
    /// shared a disk sync.
    fn own_seconds(&self, batch: &InFlightBatch, now: Instant) -> Option<f64> {
        let resolution = self.spacing() / 2;
        if now < self.last.at + resolution {
            return None;
        }
        let began = (batch.cut + self.round_trip).max(self.last.at);
        Some(now.saturating_duration_since(began).max(resolution).as_secs_f64())
    }

    /// Keeps the limit from rising if this batch was unexpectedly fast, and a shorter round trip
    /// could explain that. The round trip is subtracted from each batch's time, so an outdated,
    /// longer one makes the disk look faster than it is.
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

        // If requests were refused at the limit since the previous batch, the queue may be empty
        // only because of those refusals. The backlog has not ended then.
        let was_limited = self.limited_at.is_some_and(|at| at >= self.last.at);
        if batch.left_behind {
            self.backlog.add(took);
            // A probe is a batch that was kept small on purpose, so it does not show the capacity.
            if is_confirmed && !batch.is_probe {
                self.backlog.confirm();
            }
        } else if !was_limited {
            self.backlog = Backlog::default();
        }

        // Only for the status: 1 while requests are queued for no longer than their batch takes,
        // and towards 0 as they are queued for longer.
        let gradient = (BATCHES_WITHOUT_BACKLOG * took / (batch.waited + took)).min(1.0);
        self.last =
            Settled { cut: batch.cut, at: now, took, left_behind: batch.left_behind, gradient };
    }
}
