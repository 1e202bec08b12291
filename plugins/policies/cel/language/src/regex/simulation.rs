//! Searches a text by simulating a regular expression's *program*, its nondeterministic automaton.
//! This is the slower method, for a pattern whose lookup table would be too large.
//!
//! The search keeps the set of *states* (instructions) that the text so far can lead to, and
//! advances all of them with each character. It never backtracks, so its time is linear in the
//! length of the text. Costs are in the steps of the [`Meter`].

use super::program::{Follower, Program, STATE_STEPS, Side, contains};
use crate::meter::{Fault, Meter, NODE_STEPS};

/// The cost of testing one range of a class.
const RANGE_STEPS: usize = 2;
/// The assumed number of states that belong to partial matches from earlier positions, in an
/// ordinary text.
const USUAL_STATES: usize = 4;

pub(super) fn search(program: Program<'_>, text: &str, meter: &mut Meter) -> Result<bool, Fault> {
    meter.charge(NODE_STEPS + program.instructions.len())?;
    let mut follower = Follower::new(program);
    let mut states = Vec::new();
    let mut before = Side::Edge;
    for character in text.chars().map(u32::from) {
        meter.charge(STATE_STEPS)?;
        let after = Side::of(character);
        if follower.follow(&states, [before, after], meter)? {
            return Ok(true);
        }
        states.clear();
        for state in &follower.takers {
            let class = program.class(*state);
            meter.charge(class.len() * RANGE_STEPS)?;
            if contains(class, character) {
                states.push(state + 1);
            }
        }
        if states.is_empty() && program.is_anchored() {
            return Ok(false);
        }
        before = after;
    }
    follower.follow(&states, [before, Side::Edge], meter)
}

/// Estimates the cost of one character of an ordinary text. A match may begin at any character, so
/// each pays for all the ways in which the pattern can begin.
pub(super) fn usual_steps(program: Program<'_>, meter: &mut Meter) -> Result<usize, Fault> {
    let mut follower = Follower::new(program);
    follower.follow(&[], [Side::Other, Side::Word], meter)?;
    // Each way to begin costs about two instructions: a fork, and the instruction that it leads to.
    Ok((2 * follower.takers.len() + USUAL_STATES) * STATE_STEPS)
}
