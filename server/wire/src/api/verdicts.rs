//! `GET /v1/verdicts`: what the policies have decided in a period, over all nodes.
//!
//! A *binding* applies a policy to a set of resources, and a *verdict* is the policy's answer to
//! one request. The verdicts of a binding in *shadow mode* affect no request, so they are counted
//! separately. Each change of a binding makes a new *revision*.

use crate::api::performance::Window;
use crate::api::rehearsal::VerdictCounts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The verdicts in a window of time. Each attempt counts once for each binding that has evaluated
/// it, with its last verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Verdicts {
    /// The period and the nodes that the statistics cover.
    pub window: Window,
    /// The verdicts of enforced bindings in each time step.
    pub enforced: Vec<VerdictCounts>,
    /// The verdicts of bindings in shadow mode in each time step.
    pub shadow: Vec<VerdictCounts>,
    /// The verdicts of each binding in the whole period, by name.
    pub bindings: Vec<BindingVerdicts>,
    /// The time steps, numbered from 0, in which a release before 0.7.0 evaluated requests. Its
    /// verdicts are not counted.
    pub uncounted_steps: Vec<usize>,
    /// Whether more than 128 revisions of bindings had verdicts at one time, so that some are
    /// missing from `bindings`, wholly or in part.
    pub capped: bool,
}

impl Verdicts {
    /// A window without any verdict.
    #[must_use]
    pub fn new(window: Window) -> Self {
        let none = vec![VerdictCounts::default(); window.steps];
        Self {
            window,
            enforced: none.clone(),
            shadow: none,
            bindings: Vec::new(),
            uncounted_steps: Vec::new(),
            capped: false,
        }
    }
}

/// The verdicts of one binding, over all its revisions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BindingVerdicts {
    /// The name of the binding.
    pub name: String,
    /// The verdicts while it was enforced.
    pub enforced: VerdictCounts,
    /// The verdicts while it was in shadow mode.
    pub shadow: VerdictCounts,
}
