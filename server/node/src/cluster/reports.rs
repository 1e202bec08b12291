//! Asks all members one question of the layers above. Questions and reports are opaque here.
//!
//! The connections are not those of the status survey, so readers never delay that. A member that
//! missed its last time-out is still asked, but hardly waited for until it has answered.

use crate::cluster::peers::{PeerClient, PeerError};
use crate::cluster::replica::Replica;
use crate::cluster::reporter::{Sources, Topic};
use crate::cluster::status::{ANSWERED_WITHIN, Lines, follow_members};
use crate::codec::{self, Reply};
use crate::runtime;
use futures_util::future::{join, join_all};
use leasehold_core::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, oneshot};

/// How long a reader waits for a silent member.
const BRIEFLY: Duration = Duration::from_millis(25);

/// Each member's id and report.
pub(crate) type Reports = Vec<(u64, Option<Vec<u8>>)>;

#[derive(Default)]
pub(crate) struct Collector {
    pub(crate) sources: Sources,
    lines: parking_lot::Mutex<Lines<Line>>,
}

#[derive(Clone)]
struct Line {
    client: Arc<Mutex<PeerClient>>,
    silent: Arc<AtomicBool>,
}

impl From<PeerClient> for Line {
    fn from(client: PeerClient) -> Self {
        Self { client: Arc::new(Mutex::new(client)), silent: Arc::default() }
    }
}

impl Collector {
    pub(crate) async fn collect(
        &self,
        replica: &Replica,
        topic: Topic,
        question: Vec<u8>,
    ) -> Reports {
        let lines = {
            let mut lines = self.lines.lock();
            follow_members(&mut lines, replica, &replica.members());
            lines.clone()
        };
        // An older member would take the question for a violation of the protocol.
        let understood = replica.shared.table.read().command_version() >= Command::THIRD;
        let request = &codec::encode_report_request(topic as u8, &question);
        let others = lines.into_iter().map(|(id, (_, line))| async move {
            (id, if understood { line.ask(request.clone()).await } else { None })
        });
        let (mut reports, own) =
            join(join_all(others), self.sources.report(topic as u8, question)).await;
        reports.push((replica.id, own));
        reports.sort_by_key(|(id, _)| *id);
        reports
    }
}

impl Line {
    async fn ask(self, request: Vec<u8>) -> Option<Vec<u8>> {
        let patience = if self.silent.load(Ordering::Relaxed) { BRIEFLY } else { ANSWERED_WITHIN };
        let until = runtime::now() + patience;
        let mut client = runtime::timeout_at(until, self.client.lock_owned()).await?;
        let (sender, report) = oneshot::channel();
        // The call outlives an impatient reader. The lock allows one such task per member.
        runtime::spawn(async move {
            let deadline = runtime::now() + ANSWERED_WITHIN;
            let report = call(&mut client, request, deadline).await;
            self.silent.store(runtime::now() >= deadline, Ordering::Relaxed);
            let _ = sender.send(report);
        });
        runtime::timeout_at(until, report).await?.ok()?
    }
}

async fn call(client: &mut PeerClient, request: Vec<u8>, deadline: Instant) -> Option<Vec<u8>> {
    for _ in 0..2 {
        match runtime::timeout_at(deadline, client.call(request.clone(), ANSWERED_WITHIN)).await? {
            Ok(Reply::Report(report)) => return report,
            // The member may have restarted since the last call.
            Err(PeerError::Broken { .. }) => {}
            _ => break,
        }
    }
    None
}
