//! The disk or the peers' network gets ten times slower for 8 s, while 100 holders renew.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::clients::{Clients, Outcome, Plan, count, goodput, p99, those};
use super::site::{Setup, Speed, Way};
use super::{Figures, Report};

const SECONDS: u32 = 20;
const SLOW: Range<f64> = 4.0..12.0;
/// The limit has a second to follow, and the goodput two to come back.
const DURING: Range<f64> = 5.0..11.5;
const AFTER: Range<f64> = 14.0..16.5;
const LATER: Range<f64> = 16.5..19.0;
const HOLDERS: u32 = 100;
/// A refusal within this many seconds, and the way to the leader and back, came at once.
const AT_ONCE: f64 = 0.05;

pub(super) async fn run(report: &mut Report<'_>) -> anyhow::Result<()> {
    let peers = [10.0, 100.0].map(|round_trip| Speed { round_trip, ..Speed::disk(1.0, 1.0) });
    let causes = [("the disk", [Speed::HEALTHY, Speed::BROWNOUT]), ("the peers' network", peers)];
    for (cause, speeds) in &causes[..if report.way == Way::One { 1 } else { 2 }] {
        for (times, tells) in [(3.0, true), (3.0, false), (10.0, true), (10.0, false)] {
            let header = if tells { "with" } else { "without" };
            let title = format!(
                "brownout of {cause}, {times} times the capacity, {header} a time-out header"
            );
            report.scene(&title, async |setup| once(setup, *speeds, times, tells).await).await?;
        }
    }
    Ok(())
}

async fn once(
    setup: Setup<'_>,
    [healthy, slow]: [Speed; 2],
    times: f64,
    tells_deadline: bool,
) -> anyhow::Result<Figures> {
    let site = setup.start(healthy).await?;
    let (clients, holders, earlier) =
        (Clients::new(site.addr), Clients::new(site.addr), site.grants());
    let mut plan =
        Plan { tells_deadline, ..Plan::steady("load", times * slow.capacity(), SECONDS.into()) };
    // The holders take their locks in the first second.
    plan.times.retain(|at| *at > 1.2);
    let slowdown = async {
        sleep(Duration::from_secs_f64(SLOW.start)).await;
        site.set(slow)?;
        sleep(Duration::from_secs_f64(SLOW.end - SLOW.start)).await;
        site.set(healthy)
    };
    let held = join_all((0..HOLDERS).map(|nth| holders.hold(nth, SECONDS - 1)));
    let (all, held, slowed) = tokio::join!(clients.run(plan), held, slowdown);
    slowed?;

    let asked = |span: &Range<f64>| all.iter().filter(|it| span.contains(&it.at)).count() as f64;
    let excess = asked(&DURING) - those(&all, Outcome::Granted, &DURING).count() as f64;
    let at_once = AT_ONCE + if setup.way == Way::Follower { slow.round_trip / 1e3 } else { 0.0 };
    let refused = those(&all, Outcome::Refused, &DURING).filter(|it| it.took < at_once).count();
    // Of two spans of one length. The processor may keep both below the capacity.
    let share = |span| goodput(&all, span) / asked(span);
    let grants = site.grants() - earlier - f64::from(HOLDERS);
    let mut figures = vec![
        ("goodput", goodput(&all, &DURING) / slow.capacity()),
        ("granted-p99-ms", p99(those(&all, Outcome::Granted, &DURING))),
        ("refused-at-once", refused as f64 / excess),
        ("goodput-after", share(&AFTER) / share(&LATER)),
        ("holders-lost", held.iter().filter(|(kept, _)| !kept).count() as f64),
        ("slowest-renewal-ms", held.iter().map(|(_, slowest)| *slowest).fold(0.0, f64::max)),
        ("grants-for-nobody", 1.0 - count(&all, Outcome::Granted) / grants),
        ("closed-by-refusal", clients.closed_by_refusal()),
    ];
    if setup.has_gate {
        let metrics = site.metrics();
        let within =
            |le| metrics.total("leasehold_gate_refusal_seconds_bucket", &[("le", le)]) as f64;
        figures.push(("refusals-in-0.1-ms", within("0.0001") / within("+Inf")));
    }
    Ok(figures)
}
