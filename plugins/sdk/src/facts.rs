//! Version 0.2.0 of the interface: further facts, and work that is done once for a binding.

use crate::{Load, Outcome, Policy, Request, Settings};

#[doc(hidden)]
#[allow(missing_docs, unsafe_code)]
pub mod bindings {
    wit_bindgen::generate!({
        path: ["../wit/policy.wit", "../wit/0.2.0"],
        world: "leasehold:policy/additions@0.2.0",
        with: { "leasehold:policy/types@0.1.0": crate::bindings::leasehold::policy::types },
        additional_derives: [PartialEq, Eq],
        pub_export_macro: true,
    });
}

pub use bindings::leasehold::policy0_2_0::facts::{EndedHow, Facts, Needs, PreviousGrant};

impl Facts {
    /// The facts of a new request for a lock without a past.
    pub const NONE: Self =
        Self { holding: Vec::new(), previous: None, waited_ms: 0, held_ms: 0, permits: None };
}

impl Needs {
    /// Only `waited_ms` and `permits`, which cost nothing.
    pub const NONE: Self = Self { holding: false, previous: false, held: false };
}

/// What each call gets in the place of the binding's settings: at most 48 KiB.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Prepared {
    /// The settings that the calls still read.
    pub settings: Settings,
    /// Anything else, such as a compiled form of the settings.
    pub data: Vec<u8>,
}

impl Prepared {
    /// Both parts are copied into the instance of every call.
    pub fn new(settings: Settings, data: Vec<u8>) -> Self {
        Self { settings, data }
    }
}

/// A rule that reads [`Facts`]. Only a node of release 0.3.0 or earlier calls its
/// [`Policy::evaluate`], which should deny what it cannot judge without them.
pub trait PolicyWithFacts: Policy {
    /// Runs once for a binding on each node. The settings have passed the check.
    fn prepare(settings: Settings) -> (Needs, Prepared);

    /// Judges one request.
    fn evaluate_with_facts(
        request: &Request,
        load: &Load,
        facts: &Facts,
        prepared: &Prepared,
    ) -> Outcome;
}

/// Exports a [`PolicyWithFacts`]. It includes [`export_policy!`](crate::export_policy).
#[macro_export]
macro_rules! export_policy_with_facts {
    ($policy:ty) => {
        $crate::export_policy!($policy);

        const _: () = {
            use $crate::facts::bindings as wit;

            struct Exported;

            impl wit::Guest for Exported {
                fn prepare(settings: Vec<wit::Setting>) -> wit::Prepared {
                    $crate::panic::keep_text();
                    let (needs, prepared) =
                        <$policy as $crate::PolicyWithFacts>::prepare(settings.into());
                    wit::Prepared { needs, settings: prepared.settings.into(), data: prepared.data }
                }

                fn evaluate_with_facts(
                    request: wit::Request,
                    load: wit::Load,
                    facts: wit::Facts,
                    settings: Vec<wit::Setting>,
                    data: Vec<u8>,
                ) -> wit::Outcome {
                    $crate::panic::keep_text();
                    let prepared = $crate::Prepared::new(settings.into(), data);
                    <$policy as $crate::PolicyWithFacts>::evaluate_with_facts(
                        &request, &load, &facts, &prepared,
                    )
                }
            }

    wit::export!(Exported with_types_in wit);
        };
    };
}
