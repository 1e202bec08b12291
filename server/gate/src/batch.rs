//! Cuts batches, and learns from those that are applied.

use crate::cost::{Beside, Pace, size};
use crate::domains::{Pick, Queued, Standing};
use crate::types::{Budget, Cut, Refusal, Work};
use crate::{Flight, Gate, STRETCH, Settled};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// An entry stays below the bound of a Raft entry (256 KiB) with room for its frame.
const BYTES_MAX: usize = 192 << 10;
/// Background commands in a batch that has no others.
const BACKGROUND_MAX: usize = 8;
/// The second probe in a row also lacks the ends of the batch before the first.
const PROBES_MAX: u32 = 2;

/// Fewer requests at once may be chance.
const ONSET_MIN: usize = 8;

/// What a batch holds so far, and may still take. The first command always fits.
struct Room {
    commands: usize,
    commands_max: usize,
    bytes: usize,
    ends: usize,
    requests: usize,
    /// The requests of floods among those.
    floods: usize,
}

impl Room {
    fn take(&mut self, work: &impl Work) -> bool {
        let bytes = self.bytes + work.bytes();
        let fits = self.commands == 0 || self.commands < self.commands_max && bytes <= BYTES_MAX;
        if fits {
            (self.commands, self.bytes) = (self.commands + 1, bytes);
        }
        fits
    }

    fn fill<T: Work>(&mut self, queue: &mut VecDeque<T>, at_most: usize) -> Vec<T> {
        let count = queue.iter().take(at_most).take_while(|work| self.take(*work)).count();
        queue.drain(..count).collect()
    }
}

impl<T: Work> Gate<T> {
    /// Cuts the next batch: ends, expiries, then requests by turns.
    pub fn cut(&mut self, now: Instant) -> Cut<T> {
        self.review(now);
        self.notice_onset(now);
        let mut refused = self.trim(now);
        let is_probe = self.is_probe_due();
        let mut room = self.room_in_batch(is_probe, now);

        let is_alone = self.queued() == self.background.len();
        let background = room.fill(&mut self.background, if is_alone { BACKGROUND_MAX } else { 1 });
        let mut commands = room.fill(&mut self.ends, room.ends);
        self.ends_cut += commands.len() as u64;
        commands.extend(background);
        let others = commands.len();
        if is_probe {
            room.floods = room.floods.min(usize::from(others == 0));
        }

        let requests = self.domains.queued().min(room.requests).min(room.floods.max(1));
        let takes =
            self.cost.trusted().at_least(size(requests, others)) + self.round_trip.as_secs_f64();
        let applied_by =
            now + Duration::from_secs_f64(if self.is_recent(now) { takes } else { 0.0 });
        let (ends_cut, floods_max, mut waited) = (self.ends_cut, room.floods, 0.0);
        let (mut is_full, mut late) = (false, Vec::new());
        let pick = |next: &Queued<T>, floods| {
            if next.deadline.is_some_and(|deadline| deadline <= applied_by) {
                return Pick::Refuse;
            }
            if floods && room.floods == 0 || next.ends_before > ends_cut {
                return Pick::Skip;
            }
            is_full = room.requests == 0 || !room.take(&next.work);
            if is_full {
                return Pick::Stop;
            }
            (room.requests, room.floods) = (room.requests - 1, room.floods - usize::from(floods));
            waited += now.saturating_duration_since(next.since).as_secs_f64();
            Pick::Take
        };
        let seats = self.domains.cut(pick, &mut commands, &mut late);
        self.credit.0 = (self.credit.0 - (floods_max - room.floods) as f64).clamp(0.0, 1.0);
        if !late.is_empty() {
            let nobody = Standing { part: 1.0, ..Standing::default() };
            let refusal =
                Refusal { was_queued: true, ..self.refuse(Budget::Deadline, nobody, now) };
            refused.extend(late.into_iter().map(|work| (work, refusal.clone())));
        }

        let (requests, left_behind) = (commands.len() - others, self.domains.queued() > 0);
        self.ready_at = if is_full || self.queued() > self.domains.queued() {
            Some(now)
        } else {
            // Only floods are left. The log rests until their next request is due.
            let due = (1.0 - self.credit.0) / self.pace(true).rate();
            left_behind.then(|| now + Duration::from_secs_f64(due.clamp(1e-5, 1.0)))
        };
        if !commands.is_empty() {
            self.batches += 1;
            self.probes = if is_probe { self.probes + 1 } else { 0 };
            let (number, size) = (self.batches, size(requests, others));
            let waited = waited / requests.max(1) as f64;
            self.flights.push_back(Flight {
                number,
                cut: now,
                size,
                seats,
                waited,
                left_behind,
                is_probe,
            });
        }
        Cut { number: self.batches, commands, refused }
    }

    /// A review would find a new flood only after its first long batches.
    fn notice_onset(&mut self, now: Instant) {
        let line = self.cost.trusted();
        let short = Pace::new(line, &self.settings, Some(Beside::Calm)).allowed;
        let harmless = (short.min(line.largest) as usize).max(ONSET_MIN);
        self.domains.notice_onset(harmless, self.pace(false).rate(), now);
    }

    /// A small batch tells the fixed cost from that of a command, as in BBR's ProbeRTT. That matters
    /// only while the log is slow.
    fn is_probe_due(&self) -> bool {
        let is_slow = self.last.took > self.settings.delay_max.as_secs_f64() / 2.0;
        (is_slow || self.last.left_behind) && self.probes < PROBES_MAX && self.cost.needs_probe()
    }

    fn room_in_batch(&mut self, is_probe: bool, now: Instant) -> Room {
        let pace = Pace::new(self.cost.latest(), &self.settings, None);
        // Beside calm domains, a probe leaves out only the floods.
        let is_single = is_probe && self.domains.beside().is_none();
        let commands_max = if is_single { 1 } else { self.settings.batch_max };
        // At the limit, requests and their ends get half each. Otherwise full batches of each kind
        // would alternate, and some requests would wait twice as long.
        let is_at_limit =
            self.is_limiting(now) && self.limited_at.is_some_and(|at| at >= self.last.cut);
        let (requests, part) = if is_at_limit { (pace.requests, 2) } else { (pace.allowed, 4) };
        // An end costs nothing to send, so ends must never take all.
        let kept = self.domains.queued().min(commands_max / part);
        let requests = (requests as usize).max(1);
        let stretch = if self.domains.has_neighbours() { STRETCH } else { 1 };
        Room {
            commands: 0,
            commands_max,
            bytes: 0,
            ends: ((2.0 * pace.allowed) as usize)
                .saturating_mul(stretch)
                .clamp(1, commands_max - kept),
            requests: requests.saturating_mul(stretch),
            floods: self.credit_floods(now).min(requests),
        }
    }

    /// Frees the seats of a batch. Only one that was `applied` says how fast the log is.
    pub fn settle(&mut self, number: u64, applied: bool, now: Instant) {
        let index = self.flights.iter().position(|flight| flight.number == number);
        let Some(flight) = index.and_then(|index| self.flights.remove(index)) else { return };
        self.domains.free(flight.seats);
        if !applied {
            return;
        }
        let resolution = self.spacing() / 2;
        if now < self.last.at + resolution {
            // It shared the sync of the batch before it, so its own cost is unknown.
            return;
        }
        // Neither the way nor the time behind the batch before it is a part of its cost.
        let began = (flight.cut + self.round_trip).max(self.last.at);
        let took = now.saturating_duration_since(began).max(resolution).as_secs_f64();
        let is_trusted = self.cost.record(flight.size, took);
        self.backlog = match flight.left_behind {
            true => self.backlog.saturating_add(u32::from(is_trusted && !flight.is_probe)),
            // The limit itself has kept the queue short.
            false if self.limited_at.is_some_and(|at| at >= self.last.at) => self.backlog,
            false => 0,
        };
        let gradient = (2.0 * took / (flight.waited + took)).min(1.0);
        self.last =
            Settled { cut: flight.cut, at: now, took, left_behind: flight.left_behind, gradient };
    }

    /// Whether the last batch says how long the next will take.
    fn is_recent(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last.at) < crate::cost::STALE_AFTER
    }

    /// How many requests of floods the next batch may take. Fractions add up over time.
    fn credit_floods(&mut self, now: Instant) -> usize {
        let since = std::mem::replace(&mut self.credit.1, now);
        if self.domains.beside().is_none() {
            return usize::MAX;
        }
        let pace = self.pace(true);
        let earned = now.saturating_duration_since(since).as_secs_f64() * pace.rate();
        // Small batches say little about the cost of large ones, so the size grows in steps.
        let proven = self.cost.trusted().largest.max(ONSET_MIN as f64);
        self.credit.0 += earned.min(pace.requests.clamp(1.0, proven));
        self.credit.0 as usize
    }

    /// Refuses the newest requests where the limit has fallen far below the queue. Otherwise the
    /// first second of a brownout would fill the next ten.
    fn trim(&mut self, now: Instant) -> Vec<(T, Refusal)> {
        let mut refused = Vec::new();
        if !self.is_limiting(now) || self.domains.queued() <= 2 * self.limit(self.pace(true), now) {
            return refused;
        }
        for name in self.domains.waiting() {
            let standing = self.domains.standing(&name, None);
            let room = self.room(standing, now);
            if standing.queued > 2 * room {
                let trimmed = self.domains.trim(&name, room);
                let standing = self.domains.standing(&name, None);
                let refusal = self.refuse(self.budget_of(&name), standing, now);
                let refusal = Refusal { was_queued: true, ..refusal };
                refused.extend(trimmed.into_iter().map(|work| (work, refusal.clone())));
            }
        }
        refused
    }
}
