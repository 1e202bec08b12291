//! Sends a question from a higher layer, such as the statistics, to all members, and collects their
//! reports. This module treats both as opaque bytes.
//!
//! It has connections of its own, so that these questions never delay the polls for the members'
//! status. A member whose last call timed out is still asked, but callers wait only briefly for it
//! until it has answered again. So a member that is down does not slow every request.

use crate::cluster::peers::{PeerClient, PeerError};
use crate::cluster::replica::Replica;
use crate::cluster::reporter::{Sources, Topic};
use crate::cluster::status::{ANSWERED_WITHIN, Lines, follow_members};
use crate::codec::{self, Reply};
use crate::runtime;
use futures_util::future::{join, join_all};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, oneshot};

/// How long a caller waits for a member whose last call timed out.
const BRIEFLY: Duration = Duration::from_millis(25);

/// Each member's id and report, with `None` for a member that gave none.
pub(crate) type Reports = Vec<(u64, Option<Vec<u8>>)>;

#[derive(Default)]
pub(crate) struct Collector {
    pub(crate) sources: Sources,
    lines: parking_lot::Mutex<Lines<Line>>,
}

/// The client for one member. `silent` says whether the last call to that member has timed out.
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
        let request = &codec::encode_report_request(topic as u8, &question);
        let others = lines
            .into_iter()
            .map(|(id, (_, line))| async move { (id, line.ask(request.clone()).await) });
        let (mut reports, own) =
            join(join_all(others), self.sources.report(topic as u8, question)).await;
        reports.push((replica.id, own));
        reports.sort_by_key(|(id, _)| *id);
        reports
    }
}

impl Line {
    async fn ask(self, request: Vec<u8>) -> Option<Vec<u8>> {
        let timeout = if self.silent.load(Ordering::Relaxed) { BRIEFLY } else { ANSWERED_WITHIN };
        let until = runtime::now() + timeout;
        let mut client = runtime::timeout_at(until, self.client.lock_owned()).await?;
        let (sender, report) = oneshot::channel();
        // The call runs in its own task, so that it continues after the caller has stopped waiting,
        // and can find that a silent member answers again. The task holds the client's lock, so
        // there is at most one such task for each member.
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
            // The connection may date from before a restart of the member, so try once more on a
            // new one.
            Err(PeerError::Broken { .. }) => {}
            _ => break,
        }
    }
    None
}
