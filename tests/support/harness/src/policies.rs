//! The files of policies, and shorthands for the policy API.

use std::path::PathBuf;

use crate::{Client, Response, Value, json, repository};

/// The file of a built-in policy, or of an example that `plugins/build` has made.
#[track_caller]
pub fn guest_path(name: &str) -> PathBuf {
    let root = repository();
    let built_in = root.join(format!("plugins/builtin/built/{name}.wasm"));
    if built_in.is_file() {
        return built_in;
    }
    let file = format!("target/policies/{name}.wasm");
    let path = root.join(&file);
    assert!(
        path.is_file(),
        "{file} is missing: run plugins/build, with --large for JavaScript and Python"
    );
    path
}

/// The bytes of a built guest.
#[track_caller]
pub fn guest(name: &str) -> Vec<u8> {
    std::fs::read(guest_path(name)).expect("the guest can be read")
}

/// A guest with a custom section of `extra` bytes: the same behaviour under another digest.
#[track_caller]
pub fn padded_guest(name: &str, extra: usize) -> Vec<u8> {
    let mut bytes = guest(name);
    // Section 0, its length as four bytes of LEB128, and an empty name.
    let group = |n: usize| ((extra + 1) >> (7 * n)) as u8 & 0x7f;
    bytes.extend([0, group(0) | 0x80, group(1) | 0x80, group(2) | 0x80, group(3), 0]);
    bytes.extend((0..extra).map(|n| (n % 251) as u8));
    bytes
}

/// The `policies` of a grant that one policy judged.
pub fn enforced_by(policy: &str, version: u64, verdict: &str) -> Value {
    json!([{"name": policy, "version": version.to_string(), "verdict": verdict}])
}

/// The body of an enforced binding.
pub fn enforced(policy: &str, pattern: &str, settings: Value) -> Value {
    json!({"policy": policy, "pattern": pattern, "settings": settings, "mode": "enforce"})
}

impl Client {
    /// Uploads bytes as a version of a policy.
    #[track_caller]
    pub fn upload(&mut self, policy: &str, bytes: &[u8]) -> Response {
        let path = format!("/v1/policies/{policy}/versions");
        self.call("POST", &path, &[("Content-Type", "application/wasm")], bytes)
    }

    /// Uploads a built guest under its own name and returns the version.
    #[track_caller]
    pub fn push(&mut self, name: &str) -> u64 {
        self.upload(name, &guest(name)).ok()["version"].as_u64().expect("a version")
    }

    /// Creates a binding, or replaces its current revision.
    #[track_caller]
    pub fn bind(&mut self, name: &str, body: &Value) -> Response {
        let current = self.get(&format!("/v1/bindings/{name}"));
        self.bind_over(name, current.header("etag"), body)
    }

    /// Replaces the revision with this ETag. Without one, creates the binding.
    #[track_caller]
    pub fn bind_over(&mut self, name: &str, etag: Option<&str>, body: &Value) -> Response {
        let condition = etag.map_or(("If-None-Match", "*"), |etag| ("If-Match", etag));
        let headers = [("Content-Type", "application/json"), condition];
        self.call("PUT", &format!("/v1/bindings/{name}"), &headers, body.to_string().as_bytes())
    }

    /// Binds the newest version of a policy in enforce mode, and returns the binding.
    #[track_caller]
    pub fn enforce(&mut self, name: &str, policy: &str, pattern: &str, settings: Value) -> Value {
        self.bind(name, &enforced(policy, pattern, settings)).ok()
    }

    /// Rolls a binding back by one revision.
    #[track_caller]
    pub fn roll_back(&mut self, name: &str) -> Response {
        let headers = [("Content-Type", "application/json"), ("If-Match", "*")];
        self.call("POST", &format!("/v1/bindings/{name}/rollback"), &headers, b"{}")
    }

    /// The state of a policy's newest version on each member, by node id.
    #[track_caller]
    pub fn policy_states(&mut self, policy: &str) -> Vec<Value> {
        let policy = self.get(&format!("/v1/policies/{policy}")).ok();
        let nodes = policy["versions"].as_array().and_then(|all| all.last()?["nodes"].as_array());
        let nodes = nodes.unwrap_or_else(|| panic!("no nodes in {policy}"));
        nodes.iter().map(|node| node["state"].clone()).collect()
    }
}
