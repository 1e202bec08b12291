//! What the gate must not take for an overload. Each figure counts refusals.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use tokio::time::sleep;

use super::clients::{Clients, Outcome, Plan, count};
use super::site::{Setup, Speed, Way};
use super::{Figures, Report};

pub(super) async fn run(report: &mut Report<'_>) -> anyhow::Result<()> {
    report.scene("refusals without an overload", once).await
}

async fn once(setup: Setup<'_>) -> anyhow::Result<Figures> {
    let mut site = setup.start_cold(false, &[("--snapshot-log-bytes", 1 << 20)])?;
    site.set(Speed::HEALTHY)?;
    let clients = Clients::new(site.addr);
    let refused = async |plan| count(&clients.run(plan).await, Outcome::Refused);
    let mut figures = vec![("cold-start", refused(Plan::burst("cold", 200)).await)];

    let mut bursts = Plan::steady("burst", 100.0, 3.0);
    bursts.times.extend([1.0, 2.0].into_iter().flat_map(|at| [at; 200]));
    bursts.times.sort_by(f64::total_cmp);
    figures.push(("burst", refused(bursts).await));

    let hiccup = async {
        sleep(Duration::from_secs(1)).await;
        site.set(Speed { sync: 400.0, ..Speed::HEALTHY })?;
        // Long enough for one sync to begin, and too short for a second.
        sleep(Duration::from_millis(100)).await;
        site.set(Speed::HEALTHY)
    };
    let (slow_sync, slowed) = tokio::join!(refused(Plan::steady("hiccup", 600.0, 3.0)), hiccup);
    figures.push(("slow-sync", slowed.map(|()| slow_sync)?));

    // Large commands on a disk that is ten times faster by the byte.
    site.set(Speed::disk(1.0, 0.05))?;
    let fields = json!({"metadata": {"filler": "x".repeat(500)}});
    figures.push(("snapshot", refused(Plan { fields, ..Plan::steady("large", 600.0, 6.0) }).await));
    ensure!(site.metrics().metric("leasehold_snapshot_index") > 0, "no snapshot was written");

    if setup.way == Way::Follower {
        site.set(Speed::HEALTHY)?;
        let kill = async {
            sleep(Duration::from_secs(1)).await;
            site.kill_leader();
        };
        let plan = Plan {
            deadline: 5.0,
            fields: json!({"request_id": "once"}),
            ..Plan::steady("failover", 600.0, 6.0)
        };
        figures.push(("failover", tokio::join!(refused(plan), kill).0));
    }
    Ok(figures)
}
