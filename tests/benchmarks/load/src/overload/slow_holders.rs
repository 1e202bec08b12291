//! 20 waiters a second ask for one lock, whose holds grow from 20 to 200 ms.

use serde_json::json;

use super::clients::{Clients, Outcome, Plan, count};
use super::site::{Setup, Speed};
use super::{Figures, Report};

const SLOW_FROM: f64 = 3.0;
const SECONDS: f64 = 23.0;
const SLOW_HOLD: f64 = 0.2;

pub(super) async fn run(report: &mut Report<'_>) -> anyhow::Result<()> {
    report.scene("holds that grow tenfold, waits of 3 s with shed_early", once).await
}

async fn once(setup: Setup<'_>) -> anyhow::Result<Figures> {
    let site = setup.start(Speed::HEALTHY).await?;
    let mut fields = json!({"resource": "slow/lock", "wait_ms": 3_000});
    if setup.has_gate {
        fields["shed_early"] = true.into();
    }
    let hold = |at| if at < SLOW_FROM { SLOW_HOLD / 10.0 } else { SLOW_HOLD };
    let plan = Plan { fields, hold, deadline: 3.25, ..Plan::steady("slow", 20.0, SECONDS) };
    let earlier = site.grants();
    let mut all = Clients::new(site.addr).run(plan).await;
    let unreceived = 1.0 - count(&all, Outcome::Granted) / (site.grants() - earlier);
    let grants = all.iter().filter(|it| it.outcome == Outcome::Granted).map(|it| it.at + it.took);
    let in_use = |at: f64| ((at + hold(at)).min(SECONDS) - at.max(SLOW_FROM)).max(0.0);
    let in_use = grants.map(in_use).sum::<f64>() / (SECONDS - SLOW_FROM);
    all.retain(|it| it.at >= SLOW_FROM && it.outcome != Outcome::Refused);
    Ok(vec![
        ("waited-in-vain", 1.0 - count(&all, Outcome::Granted) / all.len() as f64),
        ("lock-in-use", in_use),
        ("grants-for-nobody", unreceived),
    ])
}
