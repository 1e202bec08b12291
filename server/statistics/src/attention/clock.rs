//! Writes the concerns (the warnings of `leasehold attention`) about a wall clock that is or was
//! wrong. The node detects the signs, and this file only puts them into words.

use super::concerns::roughly;
use leasehold_core::restore::InterimFloor;
use leasehold_node::{ClockJump, ClockSigns, JumpEffect};
use leasehold_wire::api::{Concern, Severity, Time};

pub(super) fn concerns(signs: ClockSigns) -> impl Iterator<Item = Concern<'static>> {
    let stamps = match signs.records_ahead_ms {
        0 => signs.set_back_ms.map(was_set_back),
        ahead_ms => Some(records_ahead(ahead_ms)),
    };
    [signs.jump.map(clock_jumped), stamps, signs.floor_for_backups.map(backups_outrun)]
        .into_iter()
        .flatten()
}

/// This node's wall clock has jumped recently.
fn clock_jumped(ClockJump { by_ms, effect }: ClockJump) -> Concern<'static> {
    let value = by_ms.unsigned_abs();
    let off = format!("{} {}", roughly(value), if by_ms < 0 { "behind" } else { "ahead" });
    let wait = if by_ms < 0 { "30 seconds" } else { "an hour" };
    let message = match effect {
        JumpEffect::Ignored => format!(
            "This node's wall clock is {off}, compared with its monotonic clock or its peers. \
             Time stamps ignore the jump for now, and follow the wall clock within {wait} unless \
             the other members disagree. Set the clock if it is wrong."
        ),
        JumpEffect::Reverted => format!(
            "This node's wall clock was {off} and came back. Time stamps ignored the jump, and no \
             history was deleted because of it."
        ),
        JumpEffect::Followed => format!(
            "This node's wall clock jumped ({off}), and time stamps follow it: durations across \
             the jump are off by up to that much. The deletion of old history pauses for the length of \
             the jump, a day at most. Set the clock if it is wrong."
        ),
    };
    Concern::new(Severity::Warning, "clock_jumped", message, value, 0)
}

/// The cluster's newest record is dated in this node's future.
fn records_ahead(ahead_ms: u64) -> Concern<'static> {
    let message = format!(
        "The cluster's newest record is dated {} ahead of this node's clock: this clock is behind, \
         or a leader's is or was ahead. While that holds for the leader's clock too, time stands \
         still for hold limits, `previous`, the history and the token jump. Set the clocks, and \
         finish any upgrade.",
        roughly(ahead_ms)
    );
    Concern::new(Severity::Warning, "stamps_ahead", message, ahead_ms, 0)
}

/// The cluster's clock was set back recently.
fn was_set_back(by_ms: u64) -> Concern<'static> {
    let message = format!(
        "The cluster's clock was set back by {}: the leader's clock was ahead before, or is \
         behind now. Set it if it is wrong. Records with a later date now have the date of that \
         step, and their ages count from it. Within {} of the step, a return to a disk \
         snapshot needs a token floor.",
        roughly(by_ms),
        roughly(by_ms.saturating_mul(2))
    );
    Concern::new(Severity::Warning, "stamps_ahead", message, by_ms, 0)
}

/// The token counter jumps ahead at a start, by an amount that follows the clock. If the clock was
/// ahead then, the tokens may be above the `--token-floor auto` at which a restore of an earlier
/// backup would continue. Such a restore could issue tokens twice.
fn backups_outrun(InterimFloor { floor, until_ms, .. }: InterimFloor) -> Concern<'static> {
    let message = format!(
        "If a leader started with its clock ahead, tokens have jumped further than `--token-floor \
         auto` would take a backup from before that start. Backups taken since the clock is right \
         are not affected. Note with the earlier ones: \
         until {}, they need `--token-floor {floor}` or `--fence-url URL`, and from then on `auto`.",
        Time(until_ms)
    );
    Concern::new(Severity::Warning, "backups_outrun", message, floor, 0)
}
