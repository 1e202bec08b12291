//! `/v1/policies`: uploaded policies, their versions, and how each node stands with them.

use crate::api::policy::PolicyAbout;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest name of a policy or a binding, in bytes.
pub const NAME_MAX: usize = crate::api::schema::POLICY_NAME_MAX;
/// What [`is_name`] takes, for people.
pub const NAME_ALLOWED: &str =
    "1 to 64 lower-case letters, digits, `-`, `_` and `.`, the first a letter or a digit";

/// Whether a policy or a binding may have this name.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= NAME_MAX
        && name.starts_with(plain)
        && name.chars().all(|c| plain(c) || "-_.".contains(c))
}

/// `GET /v1/policies/{name}`, or one item of `GET /v1/policies`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Policy {
    /// The name that it was uploaded under.
    pub name: String,
    /// The versions that are kept, in the order of their last uploads. The last one is the newest.
    pub versions: Vec<PolicyVersion>,
    /// It is a built-in policy that is not stored yet. Its first binding stores it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ready: bool,
}

/// One version of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyVersion {
    /// 1, 2 and so on.
    pub version: u64,
    /// The SHA-256 of the uploaded file, in hexadecimal.
    pub sha256: String,
    /// The size of that file.
    pub bytes: u64,
    /// Which limits it runs under.
    pub tier: Tier,
    /// What it says about itself.
    pub about: PolicyAbout,
    /// When it was uploaded.
    pub uploaded_at: Time,
    /// By whom.
    pub uploaded_by: String,
    /// The bindings that use it now.
    pub bindings: Vec<String>,
    /// Its state on each node; only where one policy is asked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<PolicyOnNode>,
}

words! {
    /// A set of limits for policies.
    Tier {
        /// For policies that are compiled to Wasm: Rust, C, AssemblyScript.
        Standard = "standard",
        /// For those that bring an interpreter: JavaScript, Python. Needs `--large-policies`.
        Large = "large",
    }
}

/// The state of a version on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyOnNode {
    /// The id of the node.
    pub node: u64,
    /// Whether it can run the version.
    pub state: PolicyState,
    /// Why not, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

words! {
    /// Whether a node can run a version.
    PolicyState {
        /// It is compiling the version.
        Compiling = "compiling",
        /// It has compiled the version.
        Ready = "ready",
        /// It could not compile it.
        Failed = "failed",
        /// The version kept failing, and is stopped for a while.
        Quarantined = "quarantined",
        /// The node did not say.
        Unknown = "unknown",
    }
}

/// `POST /v1/policies/{name}/versions`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyUploaded {
    /// The name of the policy.
    pub name: String,
    /// The version that has these bytes.
    pub version: u64,
    /// False if the same bytes were there already.
    pub created: bool,
    /// The SHA-256 of the uploaded file, in hexadecimal.
    pub sha256: String,
    /// The size of that file.
    pub bytes: u64,
    /// Which limits it runs under.
    pub tier: Tier,
    /// What it says about itself.
    pub about: PolicyAbout,
    /// The checks that it passed, in order.
    pub checks: Vec<PolicyCheck>,
}

/// One check that an upload passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyCheck {
    /// The name of the step.
    pub step: String,
    /// What was measured, for people.
    pub detail: String,
}

/// `DELETE /v1/policies/{name}/versions/{version}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyDeleted {
    /// The name of the policy.
    pub name: String,
    /// The version that is gone.
    pub version: u64,
    /// Always true: a version that does not exist is an error.
    pub deleted: bool,
}
