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
    let warning =
        |finding: String| Concern::new(Severity::Warning, "clock_jumped", finding, value, 0);
    match effect {
        JumpEffect::Ignored => {
            let finding = format!(
                "This node's wall clock is {off}, compared with its monotonic clock or its peers."
            );
            let advice = format!(
                "Time stamps ignore the jump for now, and follow the wall clock within {wait} \
                 unless the other members disagree. Set the clock if it is wrong."
            );
            warning(finding).advise(&advice)
        }
        JumpEffect::Reverted => warning(format!(
            "This node's wall clock was {off} and came back. Time stamps ignored the jump, and no \
             history was deleted because of it."
        )),
        JumpEffect::Followed => {
            let finding = format!(
                "This node's wall clock jumped ({off}), and time stamps follow it: durations \
                 across the jump are off by up to that much."
            );
            let advice = "The deletion of old history pauses for the length of the jump, a day at \
                most. Set the clock if it is wrong.";
            warning(finding).advise(advice)
        }
    }
}

/// The cluster's newest record is dated in this node's future.
fn records_ahead(ahead_ms: u64) -> Concern<'static> {
    let finding = format!(
        "The cluster's newest record is dated {} ahead of this node's clock: this clock is behind, \
         or a leader's is or was ahead.",
        roughly(ahead_ms)
    );
    let advice = "While that holds for the leader's clock too, time stands still for hold limits, \
        `previous`, the history and the token jump. Set the clocks, and finish any upgrade.";
    Concern::new(Severity::Warning, "stamps_ahead", finding, ahead_ms, 0).advise(advice)
}

/// The cluster's clock was set back recently.
fn was_set_back(by_ms: u64) -> Concern<'static> {
    let risky_time = roughly(by_ms.saturating_mul(2));
    let finding = format!(
        "The cluster's clock was set back by {}: the leader's clock was ahead before, or is behind \
         now.",
        roughly(by_ms)
    );
    let advice = format!(
        "Set it if it is wrong. Records with a later date now have the date of that step, and \
         their ages count from it. Within {risky_time} of the step, a return to a disk snapshot \
         needs a token floor."
    );
    Concern::new(Severity::Warning, "stamps_ahead", finding, by_ms, 0).advise(&advice)
}

/// The token counter jumps ahead at a start, by an amount that follows the clock. If the clock was
/// ahead then, the tokens may be above the `--token-floor auto` at which a restore of an earlier
/// backup would continue. Such a restore could issue tokens twice.
fn backups_outrun(InterimFloor { floor, until_ms, .. }: InterimFloor) -> Concern<'static> {
    let until = Time(until_ms);
    let finding = "If a leader started with its clock ahead, tokens have jumped further than \
        `--token-floor auto` would take a backup from before that start.";
    let advice = format!(
        "Backups taken since the clock is right are not affected. Note with the earlier ones: \
         until {until}, they need `--token-floor {floor}` or `--fence-url URL`, and from then on \
         `auto`."
    );
    Concern::new(Severity::Warning, "backups_outrun", finding, floor, 0).advise(&advice)
}
