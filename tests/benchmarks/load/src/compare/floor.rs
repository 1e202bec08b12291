//! Compares a cycle on one connection with its floor: two syncs and two constant answers.

use std::path::Path;

use super::field::Field;
use crate::drive::{Writer, closed_loops};
use crate::figures::{Figures, Spread};
use crate::plain_log::PlainLog;
use crate::requirement::Ratio;
use crate::session::Target;

/// The median cycles of Leasehold and of the durable server, as multiples of the floor.
pub(super) async fn ratios(field: &Field, dir: &Path) -> anyhow::Result<Vec<Ratio>> {
    let contenders = [Some(Target::Leasehold), Some(Target::Durable), Some(Target::Constant), None];
    let once = async |contender: &Option<Target>| match *contender {
        Some(target) => field.service(target).cycles(1, field.time).await,
        None => closed_loops(vec![Syncs(PlainLog::open(dir)?)], &[], field.time).await,
    };
    field.announce("the floor of a cycle, 1 connection");
    let runs = field.alternate(&contenders, once).await?;
    for (contender, runs) in contenders.iter().zip(&runs) {
        println!("{:<10} {}", contender.map_or("two syncs", Target::name), Figures::middle(runs));
    }
    let of_floor = |ours: &[Figures]| {
        let floors = runs[2].iter().zip(&runs[3]).map(|(http, disk)| http.p50 + disk.p50);
        Spread::of(ours.iter().zip(floors).map(|(ours, floor)| ours.p50.div_duration_f64(floor)))
    };
    Ok(vec![
        Ratio::new("floor", of_floor(&runs[0])),
        Ratio::new("floor-durable", of_floor(&runs[1])),
    ])
}

struct Syncs(PlainLog);

impl Writer for Syncs {
    // It may block: nothing else runs meanwhile.
    async fn write(&mut self) -> anyhow::Result<()> {
        self.0.append(1)?;
        self.0.append(1)?;
        Ok(())
    }
}
