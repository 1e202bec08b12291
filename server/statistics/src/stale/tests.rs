//! The bounds of the notes, and their merging.

use super::merge::{Collected, StaleFilter};
use super::notes::{HOLDERS_MAX, Report};
use leasehold_core::Scope;
use leasehold_node::REPORT_BYTES_MAX;
use leasehold_wire::api::{EndedHow, StaleHolder, StaleHolders, Time};

const NOW: Time = Time(1_777_863_600_000);

fn renewal(resource: &str, token: u64, client: &str, at_ms: u64) -> StaleHolder {
    let mut holder = StaleHolder::new(resource, token, client, EndedHow::Expired, NOW);
    holder.at = Time(at_ms);
    holder.renewals = 1;
    holder
}

/// The last minute, in at most five rows.
fn select(scope: &Scope, reports: Vec<(u64, Option<Report>)>) -> StaleHolders {
    let filter = StaleFilter {
        scope,
        domain: None,
        resource: None,
        client: None,
        window_ms: 60_000,
        limit: 5,
    };
    Collected { now: NOW, reports }.select(&filter)
}

#[test]
fn a_flood_does_not_hide_a_rare_holder() {
    // A star stands for a new number each time.
    for (resource, client) in
        [("pay/*", "noisy"), ("pay/rare", "noisy"), ("pay/cron", "exec-*"), ("jobs/*", "exec-*")]
    {
        let mut report = Report::default();
        report.add(renewal("pay/rare", 1, "rare", 1));
        for token in 2..1_000_u64 {
            let name = |pattern: &str| pattern.replace('*', &token.to_string());
            report.add(renewal(&name(resource), token, &name(client), token));
            assert!(report.holders.len() <= HOLDERS_MAX);
        }
        let answer = select(&Scope::default(), vec![(1, Some(report))]);
        let tokens: Vec<u64> = answer.items.iter().map(|it| it.token).collect();
        assert_eq!(tokens, [999, 998, 997, 996, 1], "{resource} by {client}");
        assert!(answer.capped);
    }
}

#[test]
fn reports_merge_by_age_and_keep_to_the_scope() {
    let mut old = Report::default();
    old.add(renewal("pay/earlier", 1, "a", 100_000));
    old.add(renewal("pay/1", 2, "a", 190_000));
    old.add(renewal("other/1", 3, "b", 200_000));
    let holders = vec![renewal("pay/1", 2, "a", 1_000)];
    let young = Report { now_ms: 4_000, holders, dropped_ms: None };

    let scope = Scope::of(["pay/".to_owned()]);
    let answer = select(&scope, vec![(1, Some(old)), (2, Some(young)), (3, None)]);
    let mut expected = renewal("pay/1", 2, "a", NOW.0 - 3_000);
    expected.renewals = 2;
    assert_eq!(answer.items, [expected]);
    assert_eq!(answer.total, 1);
    assert_eq!(answer.started_nodes, [2]);
    assert_eq!(answer.missing_nodes, [3]);
    assert!(!answer.capped);
}

#[test]
fn the_largest_report_fits_and_is_read_back() {
    let mut holder = renewal(&"r".repeat(512), u64::MAX, &"c".repeat(256), 5);
    holder.late_ms = u64::MAX;
    holder.renewals = u64::MAX;
    holder.releases = u64::MAX;
    holder.fence_checks = u64::MAX;
    let report = Report { holders: vec![holder; HOLDERS_MAX], ..Report::default() };
    let bytes = report.encode().expect("it is written");
    assert!(bytes.len() <= REPORT_BYTES_MAX, "{}", bytes.len());
    assert_eq!(Report::decode(&bytes).expect("it is read").holders, report.holders);
}
