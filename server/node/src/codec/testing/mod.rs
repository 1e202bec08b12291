//! Sample values and the golden tests.

mod golden;
mod order;
pub(crate) mod samples;
