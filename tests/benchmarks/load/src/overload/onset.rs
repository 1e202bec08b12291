//! A flood begins beside a calm domain, whose load goes up to its fair share.

use std::ops::Range;

use super::clients::{Clients, Outcome, Plan, goodput, p99};
use super::site::{Setup, Speed};
use super::{Figures, Report};

/// The first seconds teach the gate what the disk costs.
const ALONE: Range<f64> = 2.0..10.0;
const FIRST_SECOND: Range<f64> = 10.0..11.0;
const LATER: Range<f64> = 11.0..20.0;
/// Cycles a second. Above this load, the calm domain is only held to be served.
const CALM: f64 = 30.0;
/// At this part of the capacity, random bursts can exceed the fair half, and are then refused.
const NEAR_ITS_SHARE: f64 = 0.45;
/// In times the capacity: 600 a second on the slower disk.
const FLOOD: f64 = 6.5;
/// Far above the longest batches.
const DEADLINE: f64 = 5.0;
/// On two disks and in three ways, that makes enough onsets to judge their share.
const CALM_ROUNDS: usize = 4;

pub(super) async fn run(report: &mut Report<'_>) -> anyhow::Result<()> {
    for speed in [Speed::disk(200.0, 10.0), Speed::disk(20.0, 1.0)] {
        let by_capacity = [0.2, NEAR_ITS_SHARE].map(|part| part * speed.capacity());
        for calm in [CALM; CALM_ROUNDS].into_iter().chain(by_capacity) {
            let title =
                format!("a flood beside {calm:.0} cycles a second, {} ms a sync", speed.sync);
            report.scene(&title, async |setup| once(setup, speed, calm).await).await?;
        }
    }
    Ok(())
}

async fn once(setup: Setup<'_>, speed: Speed, rate: f64) -> anyhow::Result<Figures> {
    // The log is new, so its file first grows during the flood.
    let site = setup.start(speed).await?;
    let plan = |domain, rate| Plan { deadline: DEADLINE, ..Plan::steady(domain, rate, LATER.end) };
    let mut flood = plan("flood", FLOOD * speed.capacity());
    flood.times.retain(|at| *at >= FIRST_SECOND.start);
    let clients = Clients::new(site.addr);
    let (calm, flood) =
        tokio::join!(Clients::run_apart(site.addr, plan("calm", rate)), clients.run(flood));
    let calm = calm?;

    let beside = calm.iter().filter(|it| it.at >= FIRST_SECOND.start);
    let is_near_its_share = rate >= NEAR_ITS_SHARE * speed.capacity();
    let unserved = if is_near_its_share { "near-share-unserved" } else { "calm-unserved" };
    let mut figures = vec![
        (unserved, beside.filter(|it| it.outcome != Outcome::Granted).count() as f64),
        ("flood-gets", goodput(&flood, &LATER) / speed.capacity()),
    ];
    if rate <= CALM {
        let p99_in = |span: Range<f64>| p99(calm.iter().filter(|it| span.contains(&it.at)));
        figures.push(("onset-p99-times", p99_in(FIRST_SECOND) / p99_in(ALONE)));
        figures.push(("calm-p99-times", p99_in(LATER) / p99_in(ALONE)));
    }
    Ok(figures)
}
