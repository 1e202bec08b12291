//! A calm domain does 30 cycles a second, alone and beside a flood.

use std::ops::Range;

use super::clients::{Attempt, Clients, Outcome, Plan, goodput, p99};
use super::site::{Setup, Speed};
use super::{Figures, Report};

const SECONDS: f64 = 22.0;
/// A flood is known as one after a second or two.
const DURING: Range<f64> = 3.0..21.0;

pub(super) async fn run(report: &mut Report<'_>) -> anyhow::Result<()> {
    for (state, speed, times) in
        [("a healthy disk", Speed::disk(20.0, 1.0), 1.2), ("a brownout", Speed::BROWNOUT, 6.0)]
    {
        let title = format!("a flood of {times} times the capacity of {state}");
        report.scene(&title, async |setup| once(setup, speed, times).await).await?;
    }
    Ok(())
}

async fn once(setup: Setup<'_>, speed: Speed, times: f64) -> anyhow::Result<Figures> {
    let site = setup.start(speed).await?;
    let calm = async || {
        Clients::run_apart(site.addr, Plan { deadline: 2.0, ..Plan::steady("calm", 30.0, SECONDS) })
            .await
    };
    let during = |all: Vec<Attempt>| -> Vec<_> {
        all.into_iter().filter(|it| DURING.contains(&it.at)).collect()
    };
    let alone = p99(&during(calm().await?));
    let beside = async |domain| {
        let (clients, flood) =
            (Clients::new(site.addr), Plan::steady(domain, times * speed.capacity(), SECONDS));
        let (calm, flood) = tokio::join!(calm(), clients.run(Plan { deadline: 2.0, ..flood }));
        let calm = during(calm?);
        let unserved = calm.iter().filter(|it| it.outcome != Outcome::Granted).count() as f64;
        anyhow::Ok([p99(&calm) / alone, unserved, goodput(&flood, &DURING) / speed.capacity()])
    };
    let mut figures = vec![("calm-alone-p99-ms", alone)];
    figures.extend(
        ["calm-p99-times", "calm-unserved", "flood-keeps"].into_iter().zip(beside("flood").await?),
    );
    if setup.has_gate {
        let (headers, strict) = ([("If-None-Match", "*")], br#"{"strict_latency":true}"#);
        site.client().call("PUT", "/v1/domains?domain=calm", &headers, strict).ok();
        let names = ["strict-p99-times", "strict-unserved", "strict-flood-keeps"];
        figures.extend(names.into_iter().zip(beside("later").await?));
    }
    Ok(figures)
}
