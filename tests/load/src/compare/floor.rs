//! Compares a cycle on one connection with its floor: two syncs and two constant answers.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::field::Field;
use crate::drive::{Writer, closed_loops};
use crate::figures::{Figures, median};
use crate::session::Target;

const RECORD: [u8; 256] = [1; 256];
const PAGE: [u8; 4096] = [0; 4096];
const FILE_BYTES: u64 = 4 << 20;

/// The median cycle as a multiple of the floor.
pub(super) async fn ratio(field: &Field, dir: &Path) -> anyhow::Result<f64> {
    let contenders = [Some(Target::Leasehold), Some(Target::Constant), None];
    let once = async |contender: &Option<Target>| match *contender {
        Some(target) => field.cycles(target, 1).await,
        None => closed_loops(vec![Syncs::open(dir)?], field.time).await,
    };
    let runs = field.alternate("the floor of a cycle, 1 connection", &contenders, once).await?;
    for (contender, runs) in contenders.iter().zip(&runs) {
        println!("{:<12} {}", contender.map_or("two syncs", Target::name), Figures::middle(runs));
    }
    let rounds = runs[0].iter().zip(&runs[1]).zip(&runs[2]);
    Ok(median(rounds.map(|((ours, http), disk)| ours.p50.div_duration_f64(http.p50 + disk.p50))))
}

/// The cheapest durable write: into blocks that exist, so that no metadata is synced.
struct Syncs {
    file: File,
    at: u64,
}

impl Syncs {
    fn open(dir: &Path) -> anyhow::Result<Self> {
        let file = tempfile::tempfile_in(dir)?;
        (0..FILE_BYTES).step_by(PAGE.len()).try_for_each(|at| file.write_all_at(&PAGE, at))?;
        file.sync_all()?;
        Ok(Self { file, at: 0 })
    }
}

impl Writer for Syncs {
    // It may block: nothing else runs meanwhile.
    async fn write(&mut self) -> anyhow::Result<()> {
        for _ in 0..2 {
            self.file.write_all_at(&RECORD, self.at)?;
            self.file.sync_data()?;
            self.at = (self.at + RECORD.len() as u64) % FILE_BYTES;
        }
        Ok(())
    }
}
