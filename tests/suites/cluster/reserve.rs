//! The users of the history's reserve: a job that a rule spaces out, and a quiet domain.

use leasehold_harness::{
    Client, Cluster, Response, Roaming, Value, ask, churn, encode, enforced, json, with, within,
};

use crate::TIMEOUT;

/// The reserve has a quarter of this.
pub(crate) const HISTORY_MAX: usize = 128;
pub(crate) const JOB: &str = "jobs/daily";
pub(crate) const QUIET: &str = "quiet";
/// No share of the reserve covers it. Once its grant is gone, all earlier ones have met a trim.
pub(crate) const UNCLAIMED: &str = "unclaimed/lock";

/// Configures the quiet domain, and allows each lock below `jobs/` one grant in this period.
pub(crate) fn claim_shares(cluster: &Cluster, period: &str) {
    let rule = format!("now - previous.ended >= duration('{period}')");
    create(cluster, "/v1/bindings/daily", &enforced("cel", "jobs/**", json!({"rules": [rule]})));
    create(cluster, &format!("/v1/domains?domain={QUIET}"), &json!({}));
}

fn create(cluster: &Cluster, path: &str, body: &Value) {
    let headers = [("Content-Type", "application/json"), ("If-None-Match", "*")];
    let body = body.to_string();
    let mut roaming = Roaming::by(cluster.book());
    let answer = within(TIMEOUT, path, || {
        roaming.attempt(|client| client.try_call("PUT", path, &headers, body.as_bytes()))
    });
    // An attempt without an answer may have created it.
    assert!(matches!(answer.status, 200 | 412), "{answer}");
}

/// `run` tells this request from earlier ones for the same lock.
pub(crate) fn acquire(cluster: &Cluster, resource: &str, run: &str) -> Response {
    let request_id = format!("{}-{run}", resource.replace('/', "-"));
    let request = with(ask(resource, "job", 600_000), json!({"request_id": request_id}));
    Roaming::by(cluster.book()).post("/v1/acquire-lock", &request, TIMEOUT).expect("it serves")
}

/// Takes and releases a lock, and returns the token.
#[track_caller]
pub(crate) fn run_job(cluster: &Cluster, resource: &str, run: &str) -> u64 {
    let token = acquire(cluster, resource, run).token();
    let release = json!({"resource": resource, "token": token});
    let mut roaming = Roaming::by(cluster.book());
    roaming.post("/v1/release-lock", &release, TIMEOUT).expect("it serves").ok();
    token
}

pub(crate) fn tokens_on_record(client: &mut Client, resource: &str) -> Vec<u64> {
    let records = client.list("grants", 1_000, &format!("&resource={}", encode(resource)));
    records.iter().filter_map(|record| record["token"].as_u64()).collect()
}

/// Ends other grants until the leader has trimmed past all earlier ones, and each running node has a
/// new snapshot.
pub(crate) fn flood(cluster: &Cluster) {
    /// The least that [`churn::bulk`] makes.
    const CHANGES: usize = 200;
    // Long names fill the log, and a snapshot makes the history trim at once.
    let prefix = format!("busy/{}", "x".repeat(400));
    let snapshot_of = |id: u64| cluster.client(id).metric("leasehold_snapshot_index");
    let before: Vec<_> = cluster.up().into_iter().map(|id| (id, snapshot_of(id))).collect();
    let revision = cluster.client(cluster.leader()).revision();
    run_job(cluster, UNCLAIMED, &revision.to_string());
    let has_trimmed = |id: u64| tokens_on_record(&mut cluster.client(id), UNCLAIMED).is_empty();
    within(TIMEOUT, "the history is flooded", || {
        churn::bulk(&cluster.addresses(), &prefix, CHANGES);
        before.iter().all(|&(id, index)| snapshot_of(id) > index && has_trimmed(id)).then_some(())
    });
}
