//! Collects what each member reports about its use of the catalog. The bytes are opaque here.
//!
//! Callers that arrive during a round share the next one. The connections are not those of the
//! status survey, so readers never delay that.

use crate::cluster::peers::{PeerClient, PeerError};
use crate::cluster::replica::Replica;
use crate::cluster::reporter::CatalogReporter;
use crate::cluster::status::{ANSWERED_WITHIN, Lines, follow_members};
use crate::codec::{self, Reply};
use crate::runtime;
use futures_util::future::join_all;
use leasehold_core::Command;
use std::time::Instant;
use tokio::sync::Mutex;

/// Each member's id and report.
pub(crate) type Reports = Vec<(u64, Option<Vec<u8>>)>;

#[derive(Default)]
pub(crate) struct CatalogReports {
    pub(crate) source: CatalogReporter,
    rounds: Mutex<Rounds>,
}

#[derive(Default)]
struct Rounds {
    lines: Lines,
    last: Option<(Instant, Reports)>,
}

impl CatalogReports {
    /// Returns the result of a round that began after this call.
    pub(crate) async fn collect(&self, replica: &Replica) -> Reports {
        let asked = runtime::now();
        let mut rounds = self.rounds.lock().await;
        if let Some((_, reports)) = rounds.last.as_ref().filter(|(began, _)| *began >= asked) {
            return reports.clone();
        }
        let began = runtime::now();
        follow_members(&mut rounds.lines, replica, &replica.members());
        // An older member would take the question for a violation of the protocol.
        let understood = replica.shared.table.read().level() >= Command::THIRD;
        let asking = rounds.lines.iter_mut().map(|(id, (_, line))| async move {
            if !understood {
                return (*id, None);
            }
            (*id, runtime::timeout_at(began + ANSWERED_WITHIN, ask(line)).await.flatten())
        });
        let mut reports = join_all(asking).await;
        reports.push((replica.id, self.source.report()));
        reports.sort_by_key(|(id, _)| *id);
        rounds.last = Some((began, reports.clone()));
        reports
    }
}

async fn ask(line: &mut PeerClient) -> Option<Vec<u8>> {
    for _ in 0..2 {
        match line.call(codec::encode_catalog_report_request(), ANSWERED_WITHIN).await {
            Ok(Reply::CatalogReport(report)) => return report,
            // The member may have restarted since the last round.
            Err(PeerError::Broken { .. }) => {}
            _ => break,
        }
    }
    None
}
