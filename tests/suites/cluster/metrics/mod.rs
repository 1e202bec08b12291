//! What nodes export to Prometheus.

mod catalogue;
mod reference;
mod values;

use leasehold_harness::Client;
use std::collections::BTreeMap;

const RESOURCES: &str = "/v1/metrics/resources";
const OLDEST_GRANT: &str = "leasehold_oldest_grant_age_seconds";
const GRANTS_USED: &str = r#"leasehold_bound_used{bound="grants_max"}"#;

fn text(client: &mut Client, path: &str) -> String {
    let answer = client.call("GET", path, &[("accept", "text/plain;version=0.0.4")], b"");
    assert_eq!(answer.status, 200, "{answer}");
    assert!(answer.header("content-type").is_some_and(|it| it.starts_with("text/plain")));
    String::from_utf8(answer.body).expect("text")
}

/// Values by series, as in `name{label="value"}`.
fn parse(text: &str) -> BTreeMap<String, f64> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let pairs = lines.map(|line| line.rsplit_once(' ').expect("a series and its value"));
    pairs.map(|(series, value)| (series.to_owned(), value.parse().expect("a number"))).collect()
}

fn scrape(client: &mut Client) -> BTreeMap<String, f64> {
    parse(&text(client, "/metrics"))
}

/// Waits until the gauges that only a leader exports are there, or gone.
fn await_role(client: &mut Client, leading: bool) {
    leasehold_harness::eventually("the gauges follow the role", || {
        let all = scrape(client);
        [OLDEST_GRANT, GRANTS_USED].iter().all(|series| all.contains_key(*series) == leading)
    });
}
