//! The settings of `serve`.
//!
//! | file | holds |
//! | --- | --- |
//! | `keys` | the table of all settings |
//! | `raw` | their texts and origins |
//! | `check` | checks of single values |
//! | `resolve` | parsing, and checks across settings |
//! | `access` | the same for credentials, keys and certificates |
//! | `empty` | what is refused or warned of if a setting is empty |
//! | `memory` | the memory limit, and the defaults that follow from it |
//! | `reference` | the test that generates `docs/settings.md` |

mod access;
mod check;
mod command;
mod empty;
mod issuers;
mod keys;
mod memory;
mod raw;
mod resolve;

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

pub(crate) use command::{ServeArgs, serve_command};
pub use memory::fit_allocator_to_limit;
pub(crate) use raw::Raw;
pub(crate) use resolve::{Floor, Settings};
