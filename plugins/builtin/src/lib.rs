//! The files that the binary carries, so that its users need no compiler and no checkout.
//!
//! `plugins/build --ready` renews the folder `built`. It is in the repository, so that building the
//! server needs no Wasm toolchain.

mod template;
mod update;

pub use template::{LANGUAGES, project};
pub use update::{EARLIER_EDITIONS, replaces, update, update_of};

/// The world of policies.
pub const WIT: &str = include_str!("../../wit/policy.wit");
/// Its version 0.2.0, which builds on it.
pub const WIT_WITH_FACTS: &str = include_str!("../../wit/0.2.0/policy.wit");

/// What `describe` of each built-in policy answers, as JSON by name. So listing them compiles nothing.
pub const ABOUT: &str = include_str!("../built/about.json");

/// The example in Rust, compiled. It is not built in: the demo uploads it, as a user would.
pub const EXAMPLE: &[u8] = include_bytes!("../built/example-rust.wasm");

macro_rules! built {
    ($($name:literal),*) => {
        [$(($name, include_bytes!(concat!("../built/", $name, ".wasm")))),*]
    };
}

/// The built-in policies, by name.
pub static ALL: [(&str, &[u8]); 8] = built![
    "allow-list",
    "cel",
    "client-quota",
    "hours",
    "load-shedding",
    "priority-class",
    "required-metadata",
    "ttl-limits"
];

/// The file of a built-in policy.
#[must_use]
pub fn wasm(name: &str) -> Option<&'static [u8]> {
    ALL.iter().find(|(known, _)| *known == name).map(|(_, bytes)| *bytes)
}
