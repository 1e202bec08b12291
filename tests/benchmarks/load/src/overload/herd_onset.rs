//! In a brownout, 2,000 contenders ask for one lock at once, beside a calm domain.

use serde_json::json;

use super::clients::{Clients, Outcome, Plan, count, p99};
use super::site::{Setup, Speed};
use super::{Figures, Report};

/// Far more than the lock's queue holds.
const CONTENDERS: usize = 2_000;
/// In three ways, that makes enough onsets to judge their share.
const ROUNDS: u32 = 8;
/// The first seconds teach the gate what the disk costs.
const FIRST_ONSET: f64 = 3.0;
/// Each herd comes this much later, so that it meets other requests of the calm domain.
const ONSET_STEP: f64 = 0.14;
const WAIT_MS: u64 = 6_000;
/// Until the last waiters have timed out.
const SECONDS: f64 = 11.0;
/// Cycles a second.
const CALM: f64 = 10.0;
/// Far above the wait and the longest batches.
const DEADLINE: f64 = 20.0;

pub(super) async fn run(report: &mut Report<'_>) -> anyhow::Result<()> {
    for round in 0..ROUNDS {
        let onset = FIRST_ONSET + ONSET_STEP * f64::from(round);
        let title = format!("{CONTENDERS} contenders for one lock, {onset:.2} s into a brownout");
        report.scene(&title, async |setup| once(setup, onset).await).await?;
    }
    Ok(())
}

async fn once(setup: Setup<'_>, onset: f64) -> anyhow::Result<Figures> {
    let site = setup.start(Speed::BROWNOUT).await?;
    let clients = Clients::new(site.addr);
    clients.connect(CONTENDERS).await?;
    let herd = Plan {
        times: vec![onset; CONTENDERS],
        fields: json!({"resource": "hot/lock", "wait_ms": WAIT_MS}),
        deadline: DEADLINE,
        ..Plan::burst("hot", 0)
    };
    let calm = Plan { deadline: DEADLINE, ..Plan::steady("calm", CALM, SECONDS) };
    let (calm, herd) = tokio::join!(Clients::run_apart(site.addr, calm), clients.run(herd));
    let calm = calm?;
    Ok(vec![
        ("herd-onset-p99-ms", p99(calm.iter().filter(|it| it.at >= onset))),
        ("calm-unserved", calm.len() as f64 - count(&calm, Outcome::Granted)),
        ("herd-granted", count(&herd, Outcome::Granted)),
        ("herd-unanswered", count(&herd, Outcome::Unanswered) + count(&herd, Outcome::Failed)),
    ])
}
