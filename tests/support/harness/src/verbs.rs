//! Shorthands for common API calls.

use serde_json::{Value, json};

use crate::{Client, Response, encode};

/// The smallest acquire: try once, with a lease of its own.
pub fn ask(resource: &str, client: &str, ttl_ms: u64) -> Value {
    json!({"resource": resource, "client_id": client, "ttl_ms": ttl_ms})
}

/// An acquire that attaches its grant to a lease.
pub fn ask_on(resource: &str, client: &str, lease: &str) -> Value {
    json!({"resource": resource, "client_id": client, "lease_id": lease})
}

/// `body` with the fields of `more` added or replaced.
pub fn with(mut body: Value, more: Value) -> Value {
    let (Value::Object(fields), Value::Object(more)) = (&mut body, more) else {
        panic!("both are objects");
    };
    fields.extend(more);
    body
}

impl Client {
    /// Sends an acquire.
    #[track_caller]
    pub fn acquire(&mut self, body: &Value) -> Response {
        self.post("/v1/acquire-lock", body)
    }

    /// Sends an acquire and returns at once. `finish` reads the response.
    #[track_caller]
    pub fn begin_acquire(&mut self, body: &Value) {
        self.begin("/v1/acquire-lock", body);
    }

    /// Renews by resource and token.
    #[track_caller]
    pub fn renew(&mut self, resource: &str, token: u64) -> Response {
        self.post("/v1/renew-lock", &json!({"resource": resource, "token": token}))
    }

    /// Releases by resource and token.
    #[track_caller]
    pub fn release(&mut self, resource: &str, token: u64) -> Response {
        self.post("/v1/release-lock", &json!({"resource": resource, "token": token}))
    }

    /// Releases a lock and asserts that it was held.
    #[track_caller]
    pub fn let_go(&mut self, resource: &str, token: u64) {
        let answer = self.release(resource, token);
        assert_eq!(answer.ok()["released"], true, "{answer}");
    }

    /// Sends a batch and returns its results.
    #[track_caller]
    pub fn batch(&mut self, operations: &[Value]) -> Vec<Value> {
        let mut body = self.post("/v1/batch", &json!({"operations": operations})).ok();
        std::mem::take(body["results"].as_array_mut().expect("a list of results"))
    }

    /// Acquires free resources in batches and returns their tokens.
    pub fn acquire_all(
        &mut self,
        resources: impl IntoIterator<Item = String>,
        client: &str,
        ttl_ms: u64,
    ) -> Vec<u64> {
        let acquire = |name: String| with(ask(&name, client, ttl_ms), json!({"op": "acquire"}));
        let operations: Vec<_> = resources.into_iter().map(acquire).collect();
        let token = |one: Value| one["grant"]["token"].as_u64().unwrap_or_else(|| panic!("{one}"));
        operations.chunks(256).flat_map(|chunk| self.batch(chunk)).map(token).collect()
    }

    /// Asserts that repeated releases of these grants report `already_released`.
    #[track_caller]
    pub fn assert_released(&mut self, grants: impl Iterator<Item = (String, u64, String)>) {
        let release = |(name, token, _)| json!({"op": "release", "resource": name, "token": token});
        for chunk in grants.map(release).collect::<Vec<_>>().chunks(256) {
            let results = self.batch(chunk);
            for (at, operation) in chunk.iter().enumerate() {
                let again = &results[at];
                assert_eq!(again["released"]["reason"], "already_released", "{operation}: {again}");
            }
        }
    }

    /// Reads all items of `/v1/<list>` in pages of `limit`. Each filter begins with `&`.
    #[track_caller]
    pub fn list(&mut self, list: &str, limit: usize, filters: &str) -> Vec<Value> {
        let (mut all, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = self.get(&format!("/v1/{list}?limit={limit}{filters}{cursor}")).ok();
            let items = page["items"].as_array().expect("a page has items");
            assert!(items.len() <= limit, "{page}");
            all.extend_from_slice(items);
            let Some(next) = page["next_cursor"].as_str() else { return all };
            cursor = format!("&cursor={}", encode(next));
        }
    }

    /// The concern with this code, if `/v1/attention` lists it.
    #[track_caller]
    pub fn concern(&mut self, code: &str) -> Option<Value> {
        let attention = self.get("/v1/attention").ok();
        attention["items"].as_array()?.iter().find(|item| item["code"] == code).cloned()
    }

    /// The current revision.
    #[track_caller]
    pub fn revision(&mut self) -> u64 {
        self.get("/v1/lock?resource=nothing").revision()
    }

    /// The state of one lock.
    #[track_caller]
    pub fn lock(&mut self, resource: &str) -> Value {
        self.get(&format!("/v1/lock?resource={}", encode(resource))).ok()
    }

    /// The tokens that hold a resource, in the order in which they are listed.
    #[track_caller]
    pub fn holders(&mut self, resource: &str) -> Vec<u64> {
        let lock = self.lock(resource);
        let holders = lock["holders"].as_array().cloned().unwrap_or_default();
        holders.iter().filter_map(|holder| holder["token"].as_u64()).collect()
    }

    /// The number of tickets in a resource's queue.
    #[track_caller]
    pub fn queue_length(&mut self, resource: &str) -> u64 {
        let lock = self.lock(resource);
        lock["queue_length"].as_u64().unwrap_or_else(|| panic!("no queue_length in {lock}"))
    }

    /// Opens a lease and returns its id.
    #[track_caller]
    pub fn open_lease(&mut self, client: &str, ttl_ms: u64) -> String {
        let answer = self.post("/v1/leases", &json!({"client_id": client, "ttl_ms": ttl_ms}));
        let lease = answer.json()["lease_id"].as_str().map(str::to_owned);
        lease.unwrap_or_else(|| panic!("no lease_id in {answer}"))
    }

    /// Keeps one lease alive.
    #[track_caller]
    pub fn keep_alive(&mut self, lease: &str) -> Response {
        self.call("POST", &format!("/v1/leases/{lease}/keep-alive"), &[], b"")
    }

    /// The value of a metric without labels. Sampled gauges may lag.
    #[track_caller]
    pub fn metric(&mut self, name: &str) -> u64 {
        self.get("/metrics").metric(name)
    }
}
