//! Sample values and the golden tests.

mod golden;
pub(crate) mod samples;
