//! Diagnoses a faulty fence from the counts of one race of `fence test`, and says how to repair it.
//!
//! In a race, stale and current lock holders compete to write. The counts show only that writes
//! *got through*: a stale write was accepted, or an accepted write was lost. The cause is inferred
//! from which race failed, and from what earlier races with the same statements have shown. For
//! example, a fence may refuse a stale holder that writes late, but fail when the writes overlap.
//! Then it does compare tokens, but not atomically with the write.
//!
//! To *seal* is to record a new holder's token before that holder reads.

use crate::races::Race;
use crate::races::count::Count;
use crate::report::{Finding, Severity, Weight};

/// The advice that differs between PostgreSQL and Redis.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Remedies {
    /// How to make a write compare its token.
    pub(crate) guard: &'static str,
    /// How to make the comparison and the write one atomic step.
    pub(crate) one_step: &'static str,
    /// How to seal correctly.
    pub(crate) seal: &'static str,
}

/// Which race ran, and what earlier races have shown about the same statements.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RaceContext<'a> {
    /// The name of the set of statements under test.
    pub(crate) schema: &'a str,
    pub(crate) isolation: Option<&'static str>,
    pub(crate) race: Race,
    /// Whether the race tests the fence, or is a *control*: a deliberately unsafe race that must
    /// lose writes, to show that the test can detect a loss.
    pub(crate) weight: Weight,
    pub(crate) has_seal: bool,
    /// The race `paused-holder` refused every stale write, so the write does compare tokens.
    pub(crate) compares: bool,
    /// The race `two-seals` showed that a seal with an older token lowers the recorded token.
    pub(crate) sinks: bool,
}

/// The findings of one race.
pub(crate) fn of(context: RaceContext<'_>, count: &Count, remedies: &Remedies) -> Vec<Finding> {
    if context.weight == Weight::Control {
        return control_lost_nothing(context, count).into_iter().collect();
    }
    if let Some(crossing) = narrow(context, count) {
        return vec![crossing];
    }
    let mut found = Vec::new();
    if !context.has_seal && count.unchecked > 0 {
        // Report this besides the missing seal, because adding a seal alone would not help.
        found.push(unchecked(context, count, remedies));
    }
    if count.through > 0 {
        found.push(hole(context, count, remedies));
    }
    if count.denied > 0 {
        found.push(denied(context, count));
    }
    found
}

/// The finding for a fence that fails in only some rounds of the race `token-widths`, which tries
/// larger tokens in each round. That suggests that the fence stores tokens in an unsuitable type.
/// `count.crossing` is the pair of tokens of the first failed round, and is `None` for other races.
fn narrow(context: RaceContext<'_>, count: &Count) -> Option<Finding> {
    let (older, newer) = count.crossing?;
    let always = count.wrong >= count.rounds && count.through == 0;
    if always || count.through >= count.rounds {
        // Every round failed in the same way, so the size of the token is not the cause.
        return None;
    }
    let mut what = Vec::new();
    if count.through > 0 {
        what.push(format!("{} stale writes got through", count.through));
    }
    if count.denied > 0 {
        let example = count.refusal.as_deref().unwrap_or("without a reason");
        what.push(format!("the current holder was refused {} times: {example}", count.denied));
    }
    let detail = format!(
        "{}, {}: when tokens grow by a digit or past the limit of a number type, first with token \
         {newer} after {older}, {}",
        context.schema,
        context.race.name(),
        what.join(", and "),
    );
    let advice = "keep tokens as whole numbers up to 9007199254740991 (bigint in SQL) and compare \
                  them as such: not as text, an integer of 32 bits, or a real";
    Some(Finding::new(Severity::Hole, "token_width", detail, advice))
}

/// The finding for a race in which writes got through, with the most likely cause.
fn hole(context: RaceContext<'_>, count: &Count, remedies: &Remedies) -> Finding {
    let (code, why, advice) = match context.race {
        Race::Once => (
            "not_once",
            "the same token was accepted for more than one write, although each token may write \
             only once",
            "record the token that was used in the same step as the write, and refuse it again",
        ),
        Race::Equal => (
            "lost_write",
            "a write was accepted, but the read afterwards does not return the written value",
            "check that --read returns what --write wrote, and that --setup initialises it to 0",
        ),
        _ if context.sinks || (context.race == Race::Seals && context.compares) => (
            "token_sinks",
            "an older token was accepted after a newer holder had shown its token to the fence \
             (sealed)",
            remedies.seal,
        ),
        _ if !context.has_seal => (
            "no_seal",
            "a new lock holder reads before the store has recorded its token, so a stale holder \
             can still overwrite the value",
            remedies.seal,
        ),
        Race::Paused | Race::Widths => (
            "no_check",
            "the write does not compare its token, or the seal does not record it",
            remedies.guard,
        ),
        _ if context.compares => (
            "two_steps",
            "the token is compared, but not in one atomic step with the write",
            remedies.one_step,
        ),
        _ => ("no_check", "stale writes are accepted", remedies.guard),
    };
    let level = context.isolation.map(|level| format!(" under {level}")).unwrap_or_default();
    let detail = format!(
        "{}{level}, {}: {} of {} writes got through in {} rounds: {why}",
        context.schema,
        context.race.name(),
        count.through,
        count.writes,
        count.rounds,
    );
    Finding::new(Severity::Hole, code, detail, advice)
}

/// The finding for stale writes that were accepted even after a newer holder had written.
fn unchecked(context: RaceContext<'_>, count: &Count, remedies: &Remedies) -> Finding {
    let detail = format!(
        "{}, {}: {} stale writes were accepted after the write of a newer holder: the write does \
         not compare its token",
        context.schema,
        context.race.name(),
        count.unchecked,
    );
    Finding::new(Severity::Hole, "no_check", detail, remedies.guard)
}

/// The finding for a fence that refused the current holder.
fn denied(context: RaceContext<'_>, count: &Count) -> Finding {
    let advice = match context.race {
        Race::Equal => {
            "let an equal token pass (`<=`, not `<`), or pass --once if each token is meant to \
             write once"
        }
        _ => {
            "check the statements; if the resource was used before, set --token-from above the \
             highest token that its fence has seen"
        }
    };
    let example = count.refusal.as_deref().unwrap_or("without a reason");
    let detail = format!(
        "{}, {}: the current holder was refused {} times: {example}",
        context.schema,
        context.race.name(),
        count.denied,
    );
    Finding::new(Severity::Hole, "holder_refused", detail, advice)
}

/// The warning for a control, a deliberately unsafe race, that did not lose any write.
fn control_lost_nothing(context: RaceContext<'_>, count: &Count) -> Option<Finding> {
    (count.through == 0 && count.rounds > 0).then(|| {
        let detail = format!(
            "{}, {}: nothing was lost in {} rounds, although this control race is deliberately \
             unsafe and should lose writes, so it does not show that the test can detect a broken \
             fence",
            context.schema,
            context.race.name(),
            count.rounds,
        );
        let advice = "raise --rounds; a pooler or a cache in between may keep the test's \
                      concurrent writes from overlapping";
        Finding::new(Severity::Warning, "tame_race", detail, advice)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const REMEDIES: Remedies = Remedies { guard: "guard", one_step: "one step", seal: "seal" };

    fn found(race: Race, has_seal: bool, compares: bool, count: &Count) -> Vec<&'static str> {
        let weight = if race == Race::ReadFirst { Weight::Control } else { Weight::Judged };
        let context = RaceContext {
            schema: "own",
            isolation: None,
            race,
            weight,
            has_seal,
            compares,
            sinks: false,
        };
        of(context, count, &REMEDIES).iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn a_hole_is_named_by_what_else_is_known() {
        let through = Count { rounds: 9, through: 1, ..Count::default() };
        assert_eq!(found(Race::Paused, true, false, &through), ["no_check"]);
        assert_eq!(found(Race::Paused, false, false, &through), ["no_seal"]);
        let blind = Count { rounds: 9, through: 9, unchecked: 4, ..Count::default() };
        assert_eq!(found(Race::Paused, false, false, &blind), ["no_check", "no_seal"]);
        assert_eq!(found(Race::Paused, true, false, &blind), ["no_check"]);
        assert_eq!(found(Race::OnTheWire, true, true, &through), ["two_steps"]);
        assert_eq!(found(Race::Updates, true, false, &through), ["no_check"]);
        assert_eq!(found(Race::Seals, true, true, &through), ["token_sinks"]);
        assert_eq!(found(Race::Seals, true, false, &through), ["no_check"]);
        assert_eq!(found(Race::Equal, true, true, &through), ["lost_write"]);
        assert_eq!(found(Race::Once, true, true, &through), ["not_once"]);
        assert_eq!(found(Race::ReadFirst, true, true, &through), [""; 0]);
    }

    #[test]
    fn a_width_is_at_fault_only_where_another_one_holds() {
        let of_widths = |through, denied, wrong| {
            let crossing = Some((9, 10));
            let count = Count { rounds: 9, through, denied, wrong, crossing, ..Count::default() };
            found(Race::Widths, true, true, &count)
        };
        assert_eq!(of_widths(3, 0, 3), ["token_width"]);
        assert_eq!(of_widths(0, 3, 3), ["token_width"]);
        assert_eq!(of_widths(3, 9, 9), ["token_width"]);
        assert_eq!(of_widths(9, 0, 9), ["no_check"]);
        assert_eq!(of_widths(0, 9, 9), ["holder_refused"]);
    }

    #[test]
    fn sound_races_find_nothing_and_tame_ones_say_so() {
        let nothing = Count { rounds: 9, ..Count::default() };
        assert_eq!(found(Race::Paused, true, false, &nothing), [""; 0]);
        assert_eq!(found(Race::ReadFirst, true, false, &nothing), ["tame_race"]);
        let denied = Count { rounds: 9, denied: 2, ..Count::default() };
        assert_eq!(found(Race::Equal, true, true, &denied), ["holder_refused"]);
    }
}
