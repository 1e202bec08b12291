//! Random operations go alone to one node, and in independent batches to its twin. Both nodes must
//! give the same answers, and keep the same counts and log records.
//!
//! The operations of a batch have no order. So a round has at most one operation for each lock and
//! for each quota, and no grant expires or keeps its place in a queue.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use leasehold_harness::process::clean_command;
use leasehold_harness::{
    Client, Random, Server, Value, by_tier, enforced, eventually, json, leasehold_bin, with, within,
};

use super::{acquire, release, send_alone, send_and_continue};
use crate::{HOUR_MS, configured};

/// `open` has no policy, `foreign` is in no caller's scope, and the others are in `bind_policies`.
const DOMAINS: [&str; 5] = ["open", "capped", "strict", "quota", "foreign"];
const LOCKS_PER_DOMAIN: u64 = 4;
/// The longest wait that the policies allow. A wait for a held lock always runs out.
const WAIT_MAX_MS: u64 = 5;
/// No twin issues it, so it needs no translation.
const UNKNOWN_TOKEN: u64 = 1 << 52;

/// Fields whose values differ between the twins. Only their presence is compared.
const VARYING: [&str; 13] = [
    "duration_ms",
    "ended_at",
    "expires_in_ms",
    "granted_at",
    "lease_id",
    "remaining_ms",
    "renewed_at",
    "revision",
    "source",
    "trace",
    "trace_id",
    "valid_for_ms",
    "waited_ms",
];

/// The metrics that count operations, by the start of their names.
const COUNTERS: [&str; 12] = [
    "leasehold_domain_acquire_seconds_count",
    "leasehold_domain_operations_total",
    "leasehold_grants_ended_total",
    "leasehold_grants_issued_total",
    "leasehold_http_request_seconds_count",
    "leasehold_http_requests_total",
    "leasehold_operation_seconds_count",
    "leasehold_operations_total",
    "leasehold_policy_evaluations_total",
    "leasehold_renewals_total",
    "leasehold_stale_uses_total",
    "leasehold_waits_ended_total",
];

/// Each run must meet these outcomes, or it would prove little.
const OUTCOMES: [&str; 11] = [
    "grant",
    "renewed",
    "released",
    "forbidden",
    "grant_ended",
    "held",
    "invalid_request",
    "not_holder",
    "wait_timeout",
    "client-quota",
    "ttl-limits",
];

/// One of the two nodes.
struct Twin {
    server: Server,
    /// The connections of two principals with different scopes.
    callers: Vec<Client>,
    /// The twins issue their tokens in different orders. So the test names a grant by its index here.
    tokens: Vec<u64>,
}

impl Twin {
    fn start(admin: &Path) -> Self {
        let server = configured()
            .flag("--auth", "required")
            .flag("--admin-credential-file", admin.display())
            .flag("--log-format", "json")
            .env("LEASEHOLD_LOG_REQUESTS", Path::new("true"))
            .start();
        bind_policies(&mut server.client());
        let scopes = [
            ("wide", json!(["open/", "capped/", "strict/", "quota/"])),
            ("narrow", json!(["open/", "strict/"])),
        ];
        let mut callers = Vec::new();
        for (principal, scopes) in scopes {
            let wanted = json!({"role": "client", "principal": principal, "scopes": scopes});
            let made = server.client().post("/v1/credentials", &wanted).ok();
            callers.push(server.client().bearing(made["secret"].as_str()));
        }
        Self { server, callers, tokens: Vec::new() }
    }

    /// Sends the operations of a round, and returns their results in a comparable form.
    fn play(&mut self, round: &Round, is_batched: bool) -> Vec<Value> {
        let operations: Vec<Value> =
            round.operations.iter().map(|it| self.with_token(it)).collect();
        let client = &mut self.callers[round.caller];
        let results: Vec<Value> = if is_batched {
            send_and_continue(client, &operations)
        } else {
            operations.iter().map(|operation| send_alone(client, operation)).collect()
        };
        for result in &results {
            if let Some(token) = result["grant"]["token"].as_u64()
                && !self.tokens.contains(&token)
            {
                self.tokens.push(token);
            }
        }
        results.iter().map(|result| self.comparable(result)).collect()
    }

    /// Replaces the index of a grant with this twin's token.
    fn with_token(&self, operation: &Value) -> Value {
        let token = operation["token"].as_u64().and_then(|index| self.tokens.get(index as usize));
        match token {
            Some(token) => with(operation.clone(), json!({"token": token})),
            None => operation.clone(),
        }
    }

    /// Replaces tokens with the indices of their grants, and blanks times and ids.
    fn comparable(&self, value: &Value) -> Value {
        match value {
            Value::Array(items) => items.iter().map(|item| self.comparable(item)).collect(),
            Value::Object(fields) => {
                // A time-out has this field only once the node can predict the wait.
                let kept = fields.iter().filter(|(name, _)| name.as_str() != "retry_after_ms");
                let kept = kept.map(|(name, value)| (name.clone(), self.field(name, value)));
                Value::Object(kept.collect())
            }
            _ => value.clone(),
        }
    }

    fn field(&self, name: &str, value: &Value) -> Value {
        match name {
            "token" => {
                let index = self.tokens.iter().position(|token| value.as_u64() == Some(*token));
                index.map_or_else(|| value.clone(), |index| json!(index))
            }
            // The words of a problem quote tokens and times.
            "detail" => json!(value.to_string().replace(|c: char| c.is_ascii_digit(), "")),
            // For an unknown field, a batch lists the fields of all verbs.
            "allowed" if value.to_string().contains("resource, ") => Value::Null,
            _ if VARYING.contains(&name) => Value::Null,
            _ => self.comparable(value),
        }
    }

    /// The series of `COUNTERS`, without those of other routes than the three of the operations.
    fn counters(&self) -> Vec<String> {
        let metrics = self.server.client().get("/metrics");
        let text = String::from_utf8_lossy(&metrics.body);
        let is_compared = |line: &&str| {
            let is_other_route = line.contains("route=") && !line.contains("-lock\"");
            COUNTERS.iter().any(|name| line.starts_with(*name)) && !is_other_route
        };
        let mut series: Vec<String> = text.lines().filter(is_compared).map(str::to_owned).collect();
        series.sort();
        series
    }

    /// The refusals by domain and reason, once the statistics have counted so many requests.
    fn refusals(&self, requests: usize) -> Vec<String> {
        let mut admin = self.server.client();
        let report = within(Duration::from_secs(20), "the statistics count each operation", || {
            let report = admin.get("/v1/refusals").ok();
            (report["requests"].as_u64() >= Some(requests as u64)).then_some(report)
        });
        assert_eq!(report["requests"], requests);
        let domains = report["domains"].as_array().expect("a list of domains");
        let mut rows: Vec<String> = domains.iter().map(Value::to_string).collect();
        rows.sort();
        rows
    }

    fn denials_of_access(&self) -> u64 {
        let journal = self.server.client().get("/v1/journal?kind=access").ok();
        let entries = journal["actions"].as_array().cloned().unwrap_or_default();
        entries.iter().filter_map(|entry| entry["count"].as_u64()).sum()
    }

    /// The log records of the operations, once there are so many.
    fn records(&self, requests: usize) -> Vec<String> {
        let mut records: Vec<String> = Vec::new();
        eventually("each operation is logged", || {
            records.clear();
            for line in self.server.read_log().lines() {
                let line: Value = serde_json::from_str(line).unwrap_or_default();
                let path = line["fields"]["path"].as_str().unwrap_or_default();
                if line["target"] == "leasehold_http::requests" && path.ends_with("-lock") {
                    records.push(self.comparable(&line["fields"]).to_string());
                }
            }
            records.len() >= requests
        });
        assert_eq!(records.len(), requests);
        records.sort();
        records
    }
}

fn bind_policies(admin: &mut Client) {
    let limits = json!({"max_ttl_ms": HOUR_MS, "max_wait_ms": WAIT_MAX_MS});
    admin.enforce("capped", "ttl-limits", "capped/**", limits.clone());
    let strict = enforced("ttl-limits", "strict/**", with(limits, json!({"deny_above": true})));
    admin.bind("strict", &with(strict, json!({"on_renew": true}))).ok();
    let quota = enforced("client-quota", "quota/**", json!({"max_held": 1}));
    admin.bind("quota", &with(quota, json!({"count_by": "domain"}))).ok();
}

/// The operations of one batch. A `token` in them is the index of a grant.
#[derive(Default)]
struct Round {
    caller: usize,
    operations: Vec<Value>,
}

/// Draws the rounds.
struct Script {
    random: Random,
    previous: Round,
    /// The indices of each lock's grants, ended ones included.
    grants: BTreeMap<String, Vec<u64>>,
    /// The indices of each lock's live grants.
    live: BTreeMap<String, Vec<u64>>,
}

impl Script {
    fn round(&mut self) -> Round {
        let mut operations = Vec::new();
        for domain in DOMAINS {
            let all: Vec<u64> = (0..LOCKS_PER_DOMAIN).collect();
            let locks = match domain {
                "quota" | "foreign" => vec![self.random.pick(&all)],
                _ => self.random.some_of(&all, 70),
            };
            for nth in locks {
                operations.push(self.operation(&format!("{domain}/{nth}")));
            }
        }
        let caller = usize::from(self.random.chance(20));
        Round { caller, operations: self.random.shuffled(operations) }
    }

    fn operation(&mut self, lock: &str) -> Value {
        // A node forgets old request ids in the order of their ends, so only recent ones are repeated.
        let previous = self.previous.operations.iter().find(|it| it["resource"] == lock);
        if let Some(previous) = previous
            && self.random.chance(15)
        {
            return previous.clone();
        }
        let is_held = self.live.get(lock).is_some_and(|live| !live.is_empty());
        let wants_lock = self.random.chance(if is_held { 45 } else { 80 });
        let operation = if wants_lock { self.acquire(lock) } else { self.renew_or_release(lock) };
        if self.random.chance(10) { self.spoil(operation) } else { operation }
    }

    fn acquire(&mut self, lock: &str) -> Value {
        let mut operation = acquire(lock, self.random.pick(&["a", "b", "c"]));
        let has_wait_limit = lock.starts_with("capped/") || lock.starts_with("strict/");
        let long_wait_ms = if has_wait_limit { 60_000 } else { WAIT_MAX_MS };
        let options = [
            (40, json!({"wait_ms": self.random.pick(&[WAIT_MAX_MS, long_wait_ms])})),
            (20, json!({"ttl_ms": 2 * HOUR_MS})),
            (25, json!({"mode": "shared"})),
            (5, json!({"mode": "shared", "permits": 2})),
            (50, json!({"request_id": self.random.below(u64::MAX).to_string()})),
            (20, json!({"metadata": {"ticket": "OPS-1"}})),
            // Without a wait, this is ignored with a warning.
            (5, json!({"shed_early": true, "wait_ms": 0})),
            (3, json!({"lease_id": "1".repeat(32), "ttl_ms": null})),
            (3, json!({"holding": [{"resource": "foreign/0", "token": UNKNOWN_TOKEN}]})),
        ];
        for (percent, fields) in options {
            if self.random.chance(percent) {
                operation = with(operation, fields);
            }
        }
        operation
    }

    fn renew_or_release(&mut self, lock: &str) -> Value {
        let known = if self.random.chance(75) { &self.live } else { &self.grants };
        let token = match known.get(lock) {
            Some(grants) if !grants.is_empty() => self.random.pick(grants),
            _ => UNKNOWN_TOKEN,
        };
        let fields = match self.random.below(6) {
            0 => json!({"op": "renew"}),
            1 => json!({"op": "renew", "ttl_ms": self.random.pick(&[HOUR_MS, 2 * HOUR_MS])}),
            _ => json!({}),
        };
        with(release(lock, token), fields)
    }

    /// Makes an operation invalid.
    fn spoil(&mut self, mut operation: Value) -> Value {
        let is_acquire = operation["op"] == "acquire";
        if self.random.chance(20) {
            let required = if is_acquire { "client_id" } else { "token" };
            operation.as_object_mut().expect("an object").remove(required);
            return operation;
        }
        let mistakes = if is_acquire {
            vec![
                json!({"client_id": ""}),
                json!({"ttl_ms": 1}),
                json!({"ttl_ms": "soon"}),
                json!({"mode": "sideways"}),
                json!({"wait_ms": 60_001}),
                json!({"tll_ms": 1}),
            ]
        } else {
            vec![json!({"token": -1}), json!({"token": "first"}), json!({"resource": ""})]
        };
        with(operation, self.random.pick(&mistakes))
    }

    /// Notes the grants that a round has made and ended.
    fn learn(&mut self, round: Round, results: &[Value]) {
        for (operation, result) in round.operations.iter().zip(results) {
            let lock = operation["resource"].as_str().expect("a name");
            let grants = self.grants.entry(lock.to_owned()).or_default();
            let live = self.live.entry(lock.to_owned()).or_default();
            if let Some(index) = result["grant"]["token"].as_u64() {
                grants.push(index);
                live.push(index);
            }
            if result["released"]["released"] == true {
                live.retain(|index| operation["token"] != *index);
            }
        }
        self.previous = round;
    }
}

/// The field of a success, the policy of a denial, or else the code of the problem.
fn outcome(result: &Value) -> String {
    let success = ["grant", "renewed", "released"].into_iter().find(|it| result.get(*it).is_some());
    let problem = &result["problem"];
    let word = success.or(problem["policy"].as_str()).or(problem["code"].as_str());
    word.expect("an outcome").to_owned()
}

/// Compares sorted lines, and shows the first pair that differs.
#[track_caller]
fn assert_same(what: &str, alone: &[String], batched: &[String]) {
    assert!(!alone.is_empty(), "there are no {what}");
    for (alone, batched) in alone.iter().zip(batched) {
        assert_eq!(alone, batched, "{what}");
    }
    assert_eq!(alone.len(), batched.len(), "{what}");
}

#[test]
fn random_operations_get_the_same_answers_and_counts_alone_and_in_batches() {
    let random = Random::new(Random::seed_from_environment());
    let secrets = tempfile::tempdir().expect("a directory");
    let admin = secrets.path().join("admin");
    let made = clean_command(leasehold_bin()).args(["generate", "credential"]).arg(&admin).output();
    assert!(made.expect("the binary is there").status.success());
    let (mut alone, mut batched) = (Twin::start(&admin), Twin::start(&admin));

    let mut script = Script {
        random,
        previous: Round::default(),
        grants: BTreeMap::new(),
        live: BTreeMap::new(),
    };
    let mut outcomes: BTreeSet<String> = BTreeSet::new();
    let (mut requests, mut permitted) = (0_usize, 0_usize);
    for number in 0..by_tier(80, 1_500) {
        let round = script.round();
        let expected = alone.play(&round, false);
        let found = batched.play(&round, true);
        for (at, operation) in round.operations.iter().enumerate() {
            assert_eq!(expected[at], found[at], "round {number}: {operation}");
        }
        outcomes.extend(expected.iter().map(outcome));
        requests += expected.len();
        permitted += expected.iter().filter(|it| it["problem"]["code"] != "forbidden").count();
        script.learn(round, &expected);
    }

    for wanted in OUTCOMES {
        assert!(outcomes.contains(wanted), "no operation ended as {wanted}: {outcomes:?}");
    }
    assert_same("log records", &alone.records(requests), &batched.records(requests));
    // The statistics leave denials of access to the journal.
    assert_same("refusals", &alone.refusals(permitted), &batched.refusals(permitted));
    let forbidden = (requests - permitted) as u64;
    for twin in [&alone, &batched] {
        eventually("the journal has each denial", || twin.denials_of_access() == forbidden);
    }
    assert_same("counters", &alone.counters(), &batched.counters());
}
