//! A long overload on disks whose speed keeps changing must start no election.

use anyhow::Context as _;

use super::Report;
use super::clients::{Clients, Outcome, Plan, count};
use super::site::{Setup, Site, Speed, Way};

/// Together they take a minute. The slowest sync is just within what the profile `lan` is for.
const PHASES: [Speed; 4] =
    [Speed::BROWNOUT, Speed::disk(200.0, 10.0), Speed::disk(20.0, 4.0), Speed::disk(450.0, 2.0)];
const PHASE_SECONDS: f64 = 15.0;
/// In times the capacity.
const LOAD: f64 = 3.0;

/// It is no scene, because a pause of the machine is no reason to run it again.
pub(super) async fn run(report: &mut Report<'_>) -> anyhow::Result<()> {
    let (args, way) = (report.args, report.way);
    if way == Way::One {
        return Ok(());
    }
    let setup = Setup { binary: &args.leasehold_bin, dir: &args.dir, way, has_gate: true };
    let site = setup.start(Speed::HEALTHY).await?;
    let first_term = term(&site)?;
    println!("\noverload and slow syncs, {way}");
    for minute in 1..=args.minutes {
        let mut attempts = Vec::new();
        for speed in PHASES {
            site.set(speed)?;
            let plan = Plan::steady("load", LOAD * speed.capacity(), PHASE_SECONDS);
            attempts.extend(Clients::new(site.addr).run(plan).await);
        }
        let granted = count(&attempts, Outcome::Granted);
        let refused = count(&attempts, Outcome::Refused);
        println!(
            "    minute {minute}: {granted} granted, {refused} refused, term {}",
            term(&site)?
        );
    }
    report.figures.entry("elections").or_default().push(term(&site)? - first_term);
    Ok(())
}

fn term(site: &Site) -> anyhow::Result<f64> {
    site.client().get("/v1/cluster").ok()["term"].as_f64().context("the cluster has no term")
}
