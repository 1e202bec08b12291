//! A subset of RE2. A pattern compiles to an automaton in bytes, which is searched in linear time.

mod instruction;
mod pattern;
mod simulation;

pub(crate) use pattern::compile;
pub(crate) use simulation::search;
