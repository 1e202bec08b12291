//! Whose locks a quota counts.

use leasehold_harness::{Client, Value, ask, enforced, json, with};

use super::TTL_MS;

fn quota(client: &mut Client, count_by: &str) {
    let rule = enforced("client-quota", "*/jobs/**", json!({"max_held": 3}));
    client
        .bind("quota", &with(rule, json!({"count_by": count_by, "except": ["*/jobs/free"]})))
        .ok();
}

fn job(domain: &str, n: u32) -> Value {
    ask(&format!("{domain}/jobs/{n}"), &format!("{domain}-{n}"), TTL_MS)
}

#[test]
fn a_back_test_says_that_locks_were_counted_otherwise() {
    let server = crate::server();
    let mut client = server.client();
    for (n, count_by) in [(0, "service"), (1, "pattern")] {
        quota(&mut client, count_by);
        client.acquire(&job("a", n)).token();
    }
    let path = "/v1/policies/client-quota/versions/1/backtest";
    let tested = client.post(path, &json!({"binding": "quota"})).ok();
    assert_eq!([&tested["recorded"], &tested["counted_otherwise"]], [2, 1]);
}

#[test]
fn jobs_with_ids_of_their_own_do_not_pass_a_quota() {
    for (count_by, granted) in
        [("service", 11), ("client", 11), ("principal", 2), ("domain", 5), ("pattern", 2)]
    {
        let server = crate::server();
        let mut client = server.client();
        let first = client.acquire(&job("a", 0)).token();
        for elsewhere in ["a/other", "a/jobs/free"] {
            client.acquire(&ask(elsewhere, "a-1", TTL_MS)).token();
        }
        quota(&mut client, count_by);
        let jobs = (1..6).map(|n| job("a", n)).chain((0..6).map(|n| job("b", n)));
        let mut running: Vec<_> = jobs
            .map(|job| {
                let mut own = server.client();
                own.begin_acquire(&job);
                own
            })
            .collect();
        let answers = running.iter_mut().map(|one| one.finish().status);
        assert_eq!(answers.filter(|status| *status == 200).count(), granted, "{count_by}");

        client.let_go("a/jobs/0", first);
        let batch = [7, 8].map(|n| with(job("a", n), json!({"op": "acquire"})));
        let statuses: Vec<_> = client.batch(&batch).iter().map(|it| it["status"].clone()).collect();
        assert_eq!(statuses, [200, if granted == 11 { 200 } else { 403 }], "{count_by}");
    }
}
