//! Measures what a batch costs, and derives from that how many requests fit into a time.
//!
//! A batch takes a fixed time (a sync and a round trip) and a time for each command. A rate alone
//! would not do: small batches would make a healthy disk look slow, and a limit that follows a slow
//! sync would shrink the batches that make up for it.

use crate::types::Settings;
use std::collections::VecDeque;
use std::time::Duration;

/// An idle log's cost is unknown after this.
pub(crate) const STALE_AFTER: Duration = Duration::from_millis(250);
/// The batches that the line is fitted to.
const WINDOW: usize = 32;
/// The weight of a batch, relative to that of the next.
const DECAY: f64 = 0.9;
/// The cost of a command moves only as far as it must to be this near to the fitted one. Otherwise
/// the jitter of a sync would move it while batches are small.
const STANDARD_ERRORS: f64 = 2.0;
/// The batches whose errors correct the line.
const ERRORS: usize = 12;
/// A batch that differs from the line by this part is off it.
const OFF: f64 = 0.25;
/// Batches that differ by less, in seconds, never contradict each other.
const JITTER: f64 = 0.005;
/// The batches that the seats hold at least: the one in flight and the next.
const BATCHES_SEATED: f64 = 2.0;
/// Each request is followed by the command that ends it.
const COMMANDS_A_REQUEST: f64 = 2.0;

/// The size of a batch in average commands. A request has more bytes and more work than its end.
pub(crate) fn size(requests: usize, others: usize) -> f64 {
    1.4 * requests as f64 + 0.6 * others as f64
}

/// The time of a batch, in seconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Line {
    pub(crate) fixed: f64,
    pub(crate) per_command: f64,
    /// The largest batch that it rests on.
    pub(crate) largest: f64,
}

impl Line {
    pub(crate) fn of(self, commands: f64) -> f64 {
        self.fixed + self.per_command * commands
    }

    /// Requests a second in the largest batches, however long those take.
    pub(crate) fn peak_rate(self, settings: &Settings) -> f64 {
        let commands = settings.batch_max as f64;
        commands / COMMANDS_A_REQUEST / self.of(commands).max(1e-6)
    }

    fn times(self, factor: f64) -> Self {
        Self { fixed: factor * self.fixed, per_command: factor * self.per_command, ..self }
    }

    /// The same as `of`, but never for over twice the largest batch that was measured.
    pub(crate) fn at_least(self, commands: f64) -> f64 {
        self.of((2.0 * self.largest).min(commands))
    }
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    commands: f64,
    seconds: f64,
}

impl Sample {
    /// Whether it took over twice what any line through `other` allows.
    fn is_slower_than(self, other: Self) -> bool {
        self.seconds > 2.0 * other.seconds * (self.commands / other.commands).max(1.0) + JITTER
    }
}

#[derive(Debug, Default)]
pub(crate) struct Cost {
    /// The batches since the log last changed its speed, newest first.
    samples: VecDeque<Sample>,
    was_off: bool,
    latest: Line,
    /// The same, but it rises only as far as two batches in a row confirm.
    confirmed: Line,
    /// What the last batches took, and what `confirmed` says of them.
    errors: VecDeque<(f64, f64)>,
    trusted: Line,
}

impl Cost {
    /// Follows every batch. It sizes the next one, which harms nobody if it is wrong.
    pub(crate) fn latest(&self) -> Line {
        self.latest
    }

    /// Ignores a single slow batch. Refusals rest on it.
    pub(crate) fn trusted(&self) -> Line {
        self.trusted
    }

    /// Returns whether the new line is confirmed.
    pub(crate) fn record(&mut self, commands: f64, seconds: f64) -> bool {
        let new = Sample { commands, seconds: seconds.max(1e-6) };
        let before = self.samples.front().copied();
        self.forget_outdated(new);
        self.samples.push_front(new);
        self.latest = self.fit();

        let Some(before) = before else { return false };
        let rise = |sample: Sample| sample.seconds / self.confirmed.of(sample.commands).max(1e-9);
        let commands = new.commands.max(before.commands);
        let wanted = rise(Sample { commands, seconds: self.latest.of(commands) });
        let allowed = rise(new).min(rise(before)).max(1.0) * (1.0 + OFF);
        self.confirmed = self.latest.times((allowed / wanted).min(1.0));

        // On an erratic disk no slow batch is confirmed by the next. All but the worst count.
        self.errors.truncate(ERRORS - 1);
        self.errors.push_front((new.seconds, self.confirmed.of(new.commands)));
        let worst = self.errors.iter().map(|(took, said)| took - said).fold(0.0, f64::max);
        let (took, said) = self.errors.iter().fold((0.0, 0.0), |a, b| (a.0 + b.0, a.1 + b.1));
        self.trusted = self.confirmed.times(((took - worst) / said).max(1.0));
        wanted <= allowed
    }

    fn forget_outdated(&mut self, new: Sample) {
        self.samples.retain(|old| !old.is_slower_than(new) && !new.is_slower_than(*old));
        // A smaller change shows as two batches in a row that are off the line.
        let expected = self.latest.of(new.commands);
        let is_off = (new.seconds - expected).abs() > OFF * expected + JITTER;
        let has_changed = is_off && self.was_off;
        self.was_off = is_off && !has_changed;
        self.samples.truncate(if has_changed { 1 } else { WINDOW - 1 });
    }

    /// Whether the batches are too alike to tell the two costs apart, or soon will be.
    pub(crate) fn needs_probe(&self) -> bool {
        let (smallest, largest) = self.sizes(WINDOW * 3 / 4);
        smallest > size(1, 0) && largest < 1.5 * smallest
    }

    fn sizes(&self, newest: usize) -> (f64, f64) {
        let sizes = self.samples.iter().take(newest).map(|sample| sample.commands);
        sizes.fold((f64::MAX, 0.0), |(least, most), size| (least.min(size), most.max(size)))
    }

    /// Least squares of the relative error, so that a small batch pins the fixed cost.
    fn fit(&self) -> Line {
        let (mut decay, mut count, [mut all, mut x, mut y, mut xx, mut xy]) = (1.0, 0.0, [0.0; 5]);
        for Sample { commands, seconds } in &self.samples {
            let weight = decay / (seconds * seconds);
            (all, x, y) = (all + weight, x + weight * commands, y + weight * seconds);
            (xx, xy) = (xx + weight * commands * commands, xy + weight * commands * seconds);
            (count, decay) = (count + decay, decay * DECAY);
        }
        let (commands, seconds) = (x / all, y / all);
        let (smallest, largest) = self.sizes(WINDOW);
        // Until the batches show otherwise, both costs are taken to have changed alike.
        let mut slope = self.latest.per_command * seconds / self.latest.of(commands).max(1e-9);
        if largest >= 1.5 * smallest {
            let (spread, covariance) = (xx - x * commands, xy - x * seconds);
            let fitted = covariance / spread;
            let residual = (count - y * seconds - fitted * covariance).max(0.0);
            let doubt = STANDARD_ERRORS * (residual / (count - 2.0).max(1.0) / spread).sqrt();
            slope = slope.max(fitted - doubt).min(fitted + doubt);
        }
        let per_command = slope.max(0.0).min(seconds / commands);
        Line { fixed: (seconds - per_command * commands).max(0.0), per_command, largest }
    }
}

/// The neighbours of a flood.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Beside {
    Calm,
    Strict,
}

/// How many requests a batch takes, and how long it then lasts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    /// What the time allows. It may be a fraction, or more than a batch can hold.
    pub(crate) allowed: f64,
    /// The same beside their ends, within `batch_max`.
    pub(crate) requests: f64,
    pub(crate) seconds: f64,
}

impl Pace {
    /// A calm request waits for the batch before it. So its latency rises by the factor that a
    /// flood adds to the fixed cost, and that factor also sets the flood's part of the log.
    pub(crate) fn new(line: Line, settings: &Settings, beside: Option<Beside>) -> Self {
        let (fixed, each) =
            (line.fixed.max(line.per_command), COMMANDS_A_REQUEST * line.per_command);
        // Long enough to make up for the fixed cost, and no longer: if the disk slows down, the batch
        // in flight takes that much longer. Two batches should fit into the delay, and a fixed cost
        // that is a large part of it may stretch that.
        let delay = settings.delay_max.as_secs_f64();
        let longest = (10.0 * fixed).min(0.8 * delay - fixed).max(0.4 * delay);
        let alone = (20.0 * fixed).max(0.1 * delay).min(longest).max(fixed).max(each);
        let time = match beside {
            None => alone,
            Some(Beside::Calm) => (0.75 * fixed).max(0.003).min(alone),
            Some(Beside::Strict) => 0.15 * fixed,
        };
        let allowed = if each > 0.0 { time / each } else { f64::INFINITY };
        let requests = allowed.min(settings.batch_max as f64 / COMMANDS_A_REQUEST);
        Self { allowed, requests, seconds: (fixed + each * requests).max(1e-6) }
    }

    /// Requests a second.
    pub(crate) fn rate(self) -> f64 {
        self.requests / self.seconds
    }

    /// Little's law: with this many seats, a request takes `delay`.
    pub(crate) fn seats(self, delay: Duration, round_trip: Duration) -> usize {
        let least = BATCHES_SEATED * self.seconds + round_trip.as_secs_f64();
        (self.rate() * delay.as_secs_f64().max(least)).ceil() as usize
    }
}
