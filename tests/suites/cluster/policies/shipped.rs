//! Every shipped guest at work in three nodes, as answers, history, events and metrics show it.

use std::collections::BTreeMap;

use leasehold_harness::{
    Client, Cluster, Response, Value, Watcher, ask, by_tier, enforced_by, json, with,
};

use super::{TTL_MS, await_ready, with_ticket};
use crate::nodes;

/// One guest, bound to `NAME/**`. All requests go through a follower.
struct Trial<'a> {
    cluster: &'a Cluster,
    client: Client,
    name: &'a str,
    resource: String,
    since: u64,
    changes: Vec<&'static str>,
    /// The token and the verdicts of each grant.
    grants: Vec<(u64, Value)>,
    verdicts: BTreeMap<&'static str, u64>,
}

impl<'a> Trial<'a> {
    fn run(cluster: &'a Cluster, name: &'a str, steps: fn(&mut Self)) {
        let mut client = cluster.client(cluster.follower());
        let (since, resource) = (client.revision(), format!("{name}/lock"));
        assert_eq!(client.push(name), 1);
        await_ready(&mut client, name, 3);
        let (changes, grants, verdicts) = (vec!["upload_policy"], Vec::new(), BTreeMap::new());
        let mut trial = Self { cluster, client, name, resource, since, changes, grants, verdicts };
        steps(&mut trial);
        trial.assert_recorded();
    }

    fn bind(&mut self, settings: Value) {
        self.client.enforce(self.name, self.name, &format!("{}/**", self.name), settings);
        self.changes.push("set_binding");
    }

    /// A request with a ticket and these fields, which will get this verdict.
    fn request(&mut self, verdict: &'static str, fields: Value) -> Value {
        *self.verdicts.entry(verdict).or_default() += 1;
        with(with_ticket(&self.resource), fields)
    }

    fn send(&mut self, verdict: &'static str, fields: Value) -> Response {
        let request = self.request(verdict, fields);
        self.client.acquire(&request)
    }

    fn enqueue(&mut self, verdict: &'static str, fields: Value, length: u64) -> Client {
        let request = self.request(verdict, fields);
        self.cluster.node(self.cluster.follower()).enqueue(&request, length)
    }

    /// Checks the verdict of a grant, releases it and returns its body.
    #[track_caller]
    fn release(&mut self, verdict: &str, grant: &Response) -> Value {
        let policies = enforced_by(self.name, 1, verdict);
        assert_eq!(grant.ok()["policies"], policies);
        self.client.let_go(&self.resource, grant.token());
        self.grants.push((grant.token(), policies));
        grant.ok()
    }

    #[track_caller]
    fn grants(&mut self, verdict: &'static str, fields: Value) -> Value {
        let grant = self.send(verdict, fields);
        self.release(verdict, &grant)
    }

    #[track_caller]
    fn denies(&mut self, code: &str, fields: Value) {
        let problem = self.send("deny", fields).problem(403, "policy_denied");
        let named = ["policy", "version", "reason_code"].map(|key| &problem[key]);
        assert_eq!(named, [self.name, "1", code]);
        assert!(problem["reason"].as_str().is_some_and(|it| !it.is_empty()), "{problem}");
    }

    /// Needs `max_queue_depth` 1.
    fn sheds_the_second_waiter(&mut self) {
        let held = self.send("allow", json!({}));
        let mut waiter = self.enqueue("allow", json!({"client_id": "b"}), 1);
        let shed = self.send("shed", json!({"client_id": "c", "wait_ms": 1_000}));
        let problem = shed.problem(429, "shed");
        let named = ["policy", "version", "reason"].map(|key| &problem[key]);
        assert_eq!(named, [self.name, "1", "policy"]);
        assert!(shed.header("retry-after").is_some(), "{shed}");
        self.release("allow", &held);
        self.release("allow", &waiter.finish());
    }

    fn assert_recorded(mut self) {
        let grant = |it: &Value| (it["token"].as_u64().expect("a token"), it["policies"].clone());
        let history = self.client.list("grants", 100, &format!("&resource={}", self.resource));
        let mut history: Vec<_> = history.iter().map(grant).collect();
        history.sort_by_key(|(token, _)| *token);
        assert_eq!(history, self.grants);

        // A last event that every watch shows. No policy is bound to it.
        let last = self.client.acquire(&ask(&format!("end/{}", self.name), "end", TTL_MS));
        assert_eq!(last.ok()["policies"], json!([]));
        let follower = self.cluster.node(self.cluster.follower());
        let events = Watcher::new(follower.addr(), "", Some(self.since)).follow(last.revision());
        let of_kind = |kind: &'static str| events.iter().filter(move |it| it["event"] == kind);
        let granted = of_kind("granted").filter(|it| it["resource"] == self.resource);
        assert_eq!(granted.map(grant).collect::<Vec<_>>(), self.grants);
        let changes: Vec<_> = of_kind("policy_changed").map(|it| &it["action"]).collect();
        assert_eq!(changes, self.changes);

        let pages = [1, 2, 3].map(|id| self.cluster.client(id).get("/metrics"));
        for verdict in ["allow", "deny", "adjust", "shed", "failed"] {
            let labels = [("policy", self.name), ("mode", "enforce"), ("verdict", verdict)];
            let counts =
                pages.iter().map(|it| it.total("leasehold_policy_evaluations_total", &labels));
            let expected = self.verdicts.get(verdict).copied().unwrap_or(0);
            assert_eq!(counts.sum::<u64>(), expected, "{labels:?}");
        }
    }
}

#[test]
#[ignore = "needs example policies"]
fn every_shipped_guest_evaluates_and_its_verdicts_are_recorded() {
    let large = |nodes: leasehold_harness::Nodes, id| {
        nodes.with(id, "LEASEHOLD_LARGE_POLICIES", by_tier("false", "true").as_ref())
    };
    let cluster = &(1..=3).fold(nodes(), large).start(3);
    Trial::run(cluster, "ttl-limits", |trial| {
        trial.bind(json!({"min_ttl_ms": 60_000, "max_ttl_ms": 300_000}));
        assert_eq!(trial.grants("allow", json!({"ttl_ms": 90_000}))["ttl_ms"], 90_000);
        assert_eq!(trial.grants("adjust", json!({}))["ttl_ms"], 300_000);
        trial.denies("ttl_too_short", json!({"ttl_ms": 59_999}));
    });
    Trial::run(cluster, "required-metadata", |trial| {
        trial.bind(json!({"keys": ["ticket"], "patterns": ["ticket=OPS-*"]}));
        trial.grants("allow", json!({}));
        trial.denies("missing_metadata", json!({"metadata": {}}));
        trial.denies("invalid_metadata", json!({"metadata": {"ticket": "none"}}));
    });
    Trial::run(cluster, "hours", |trial| {
        let (past, present) =
            ("1970-01-01T00:00/2020-01-01T00:00", "2020-01-01T00:00/2099-01-01T00:00");
        trial.bind(json!({"allowed": [present], "maintenance": [past]}));
        trial.grants("allow", json!({}));
        trial.bind(json!({"allowed": [past]}));
        trial.denies("outside_hours", json!({}));
        trial.bind(json!({"maintenance": [present]}));
        trial.denies("maintenance", json!({}));
    });
    Trial::run(cluster, "allow-list", |trial| {
        trial.bind(json!({"clients": ["billing-*"], "allow_shared": true}));
        trial.grants("allow", json!({"client_id": "billing-7"}));
        trial.grants("allow", json!({"mode": "shared"}));
        trial.denies("not_allowed", json!({}));
    });
    Trial::run(cluster, "client-quota", |trial| {
        trial.bind(json!({"max_held": 1, "max_queued": 0}));
        let held = trial.send("allow", json!({}));
        trial.denies("quota_exceeded", json!({"resource": "client-quota/other"}));
        trial.send("adjust", json!({"client_id": "b", "wait_ms": 1_000})).problem(409, "held");
        trial.release("allow", &held);
        trial.grants("allow", json!({}));
    });
    Trial::run(cluster, "load-shedding", |trial| {
        trial.bind(json!({"max_queue_depth": 1}));
        trial.sheds_the_second_waiter();
    });
    Trial::run(cluster, "priority-class", |trial| {
        trial.bind(json!({"classes": ["client:web-*=200"]}));
        let held = trial.send("allow", json!({}));
        let mut early = trial.enqueue("allow", json!({"client_id": "batch-1"}), 1);
        let mut urgent = trial.enqueue("adjust", json!({"client_id": "web-1"}), 2);
        trial.release("allow", &held);
        trial.release("adjust", &urgent.finish());
        trial.release("allow", &early.finish());
    });
    let languages = ["rust", "c", "assemblyscript", "javascript", "python"];
    for language in &languages[..by_tier(3, 5)] {
        Trial::run(cluster, &format!("example-{language}"), |trial| {
            trial.bind(json!({"max_ttl_ms": TTL_MS, "max_queue_depth": 1}));
            trial.denies("missing_ticket", json!({"metadata": {}}));
            assert_eq!(trial.grants("adjust", json!({"ttl_ms": TTL_MS + 1}))["ttl_ms"], TTL_MS);
            trial.sheds_the_second_waiter();
        });
    }
}
