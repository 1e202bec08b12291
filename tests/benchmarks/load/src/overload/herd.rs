//! 50,000 contenders for one lock, in waves, beside a calm domain.

use serde_json::json;

use super::clients::{Attempt, Clients, Outcome, Plan, count, p99};
use super::site::{Setup, Speed};
use super::{Figures, Report};
use crate::million::resident_mib;

const CONTENDERS: usize = 50_000;
/// Within the default `connections_max`.
const WAVE: usize = 12_500;
const WAVE_SECONDS: f64 = 5.0;

pub(super) async fn run(report: &mut Report<'_>) -> anyhow::Result<()> {
    report.scene("50,000 contenders for one lock in 4 waves", once).await
}

fn contenders(times: Vec<f64>) -> Plan {
    let fields = json!({"resource": "hot/lock", "wait_ms": 8_000});
    Plan { times, fields, deadline: 20.0, hold: |_| 0.01, ..Plan::burst("hot", 0) }
}

/// Hand-overs a second, without the pauses between waves.
fn pace(all: &[Attempt]) -> f64 {
    let granted = all.iter().filter(|it| it.outcome == Outcome::Granted);
    let mut grants: Vec<_> = granted.map(|it| (it.at + it.took, it.at)).collect();
    grants.sort_by(|a, b| a.0.total_cmp(&b.0));
    let gaps =
        grants.windows(2).filter(|pair| pair[1].1 < pair[0].0).map(|pair| pair[1].0 - pair[0].0);
    gaps.clone().count() as f64 / gaps.sum::<f64>()
}

async fn once(setup: Setup<'_>) -> anyhow::Result<Figures> {
    let site = setup.start(Speed::HEALTHY).await?;
    let clients = Clients::new(site.addr);
    let undisturbed = pace(&clients.run(contenders(vec![0.0; 100])).await);
    clients.connect(WAVE).await?;
    let commands = || site.metrics().metric("leasehold_batch_commands_sum") as f64;
    let before = commands();
    let herd = contenders((0..CONTENDERS).map(|nth| (nth / WAVE) as f64 * WAVE_SECONDS).collect());
    let calm = Plan {
        deadline: 2.0,
        ..Plan::steady("calm", 30.0, (CONTENDERS / WAVE) as f64 * WAVE_SECONDS)
    };
    let (herd, calm) = tokio::join!(clients.run(herd), Clients::run_apart(site.addr, calm));
    let (calm, refused) = (calm?, herd.iter().filter(|it| it.outcome == Outcome::Refused));
    let queued = count(&herd, Outcome::Granted) + count(&herd, Outcome::WaitTimeout);
    Ok(vec![
        ("herd-unanswered", count(&herd, Outcome::Unanswered) + count(&herd, Outcome::Failed)),
        ("herd-queued", queued),
        // Two for each that was queued: its acquire, and its release or time-out.
        (
            "commands-a-waiter",
            (commands() - before - 2.0 * count(&calm, Outcome::Granted)) / queued,
        ),
        ("refused-p99-ms", p99(refused)),
        ("resident-mib", resident_mib(site.leader().pid())? as f64),
        ("hand-over-pace", pace(&herd) / undisturbed),
        ("herd-calm-p99-ms", p99(&calm)),
        ("herd-calm-unserved", calm.len() as f64 - count(&calm, Outcome::Granted)),
    ])
}
