//! The files that are embedded in the binary: the compiled built-in policies, the WIT interface
//! that every policy implements, and the templates of `leasehold policy new`. With these, a user
//! needs no checkout of this repository, and no compiler for the built-in policies.
//!
//! `plugins/build --ready` rebuilds the folder `built`. That folder is in the repository, so that
//! building the server needs no Wasm toolchain.

mod template;
mod update;

pub use template::{LANGUAGES, project};
pub use update::{EARLIER_EDITIONS, is_edition, replaces, update, update_of};

/// Version 0.1.0 of the interface that a policy implements, in WIT (the interface language of
/// WebAssembly components).
pub const WIT: &str = include_str!("../../wit/policy.wit");
/// Version 0.2.0 of the interface. It includes [`WIT`], and adds further inputs called facts.
pub const WIT_WITH_FACTS: &str = include_str!("../../wit/0.2.0/policy.wit");

/// The result of each built-in policy's `describe` function, as a JSON object by policy name. With
/// this, a node can list the built-in policies without compiling them.
pub const ABOUT: &str = include_str!("../built/about.json");

/// The example in Rust, compiled. It is not built in: the demo uploads it, as a user would.
pub const EXAMPLE: &[u8] = include_bytes!("../built/example-rust.wasm");

macro_rules! built {
    ($($name:literal),*) => {
        [$(($name, include_bytes!(concat!("../built/", $name, ".wasm")))),*]
    };
}

/// The name and the Wasm file of each built-in policy.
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

/// The Wasm file of the built-in policy with this name, if there is one.
#[must_use]
pub fn wasm(name: &str) -> Option<&'static [u8]> {
    ALL.iter().find(|(known, _)| *known == name).map(|(_, bytes)| *bytes)
}
