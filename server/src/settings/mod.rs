//! Every setting once: key, default, meaning. Raw texts become resolved values in one step that
//! reports all mistakes together.
//!
//! | file | holds |
//! | --- | --- |
//! | [`KEYS`] (`keys`) | the table of all settings |
//! | [`Raw`] (`raw`) | texts from defaults, file, environment and flags, each with its origin |
//! | `check` | values that cannot be meant |
//! | [`Settings`] (`resolve`) | what they mean, or all mistakes |

mod check;
mod keys;
mod raw;
mod resolve;

#[cfg(test)]
mod tests;

pub(crate) use keys::flags;
pub(crate) use raw::Raw;
pub(crate) use resolve::{Floor, Settings};
