//! `/v1/policies`: the uploaded policies, their versions, and whether each node can run them.
//!
//! A *policy* is a sandboxed WebAssembly program that evaluates requests. Each upload of a new file
//! under a policy's name creates a version, which every node compiles for itself. A version has no
//! effect until a *binding* applies it to a set of resources.

use crate::api::policy::PolicyAbout;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The longest name of a policy or a binding, in bytes.
pub const NAME_MAX: usize = crate::api::schema::POLICY_NAME_MAX;
/// Describes the names that [`is_name`] accepts, for error messages.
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

/// A policy and its versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Policy {
    /// The name that the policy was uploaded under.
    pub name: String,
    /// The versions that are kept, in the order of their last uploads. The last one is the newest.
    pub versions: Vec<PolicyVersion>,
    /// Whether this is a built-in policy that is not stored yet. Its first binding stores it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ready: bool,
}

/// One version of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyVersion {
    /// The version number, from 1.
    pub version: u64,
    /// The SHA-256 of the uploaded file, in hexadecimal.
    pub sha256: String,
    /// The size of the uploaded file, in bytes.
    pub bytes: u64,
    /// The set of resource limits that the version runs under.
    pub tier: Tier,
    /// The policy's description of itself.
    pub about: PolicyAbout,
    /// The time when the version was uploaded.
    pub uploaded_at: Time,
    /// The principal that uploaded the version.
    pub uploaded_by: String,
    /// The names of the bindings that use the version now.
    pub bindings: Vec<String>,
    /// The state of the version on each node. Absent in a list of policies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<PolicyOnNode>,
}

words! {
    /// A set of limits for policies.
    Tier {
        /// The limits for policies that are compiled to Wasm: Rust, C, AssemblyScript.
        Standard = "standard",
        /// The limits for policies that include an interpreter: JavaScript, Python. Needs
        /// `--large-policies`.
        Large = "large",
    }
}

/// The state of a policy version on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyOnNode {
    /// The id of the node.
    pub node: u64,
    /// The state of a policy version on one node.
    pub state: PolicyState,
    /// The human-readable reason why the node cannot run the version, if it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

words! {
    /// The state of a policy version on one node.
    PolicyState {
        /// The node is compiling the version.
        Compiling = "compiling",
        /// The node has compiled the version.
        Ready = "ready",
        /// The node could not compile the version.
        Failed = "failed",
        /// The version kept failing, and is stopped for a while.
        Quarantined = "quarantined",
        /// The node did not report.
        Unknown = "unknown",
    }
}

/// The result of uploading a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyUploaded {
    /// The name of the policy.
    pub name: String,
    /// The version number of the uploaded file.
    pub version: u64,
    /// Whether a new version was created; false if the same file was already stored.
    pub created: bool,
    /// The SHA-256 of the uploaded file, in hexadecimal.
    pub sha256: String,
    /// The size of the uploaded file, in bytes.
    pub bytes: u64,
    /// The set of resource limits that the version runs under.
    pub tier: Tier,
    /// The policy's description of itself.
    pub about: PolicyAbout,
    /// The checks that the upload passed, in order.
    pub checks: Vec<PolicyCheck>,
}

/// One check that an upload passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyCheck {
    /// The name of the check.
    pub step: String,
    /// The human-readable result of the check.
    pub detail: String,
}

/// The result of deleting a policy version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyDeleted {
    /// The name of the policy.
    pub name: String,
    /// The number of the deleted version.
    pub version: u64,
    /// Whether the version was deleted. Always true: an unknown version is an error.
    pub deleted: bool,
}
