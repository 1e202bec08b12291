//! Closed loops of lock and unlock, with connections spread evenly over the addresses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::etcd;
use crate::figures::Figures;
use crate::referee::Referee;
use crate::session::{Session, Target};

/// Caches fill and connections settle before anything counts.
pub(crate) const WARM_UP: Duration = Duration::from_millis(300);

/// The time for the queue to drain after a run.
const DRAIN: Duration = Duration::from_secs(30);

/// Measures with one resource per connection.
pub(crate) async fn cycles(
    target: Target,
    addrs: &[SocketAddr],
    connections: usize,
    time: Duration,
) -> anyhow::Result<Figures> {
    run_loops(target, addrs, connections, time, false).await
}

/// Measures with all connections on one resource. Each cycle is one handover and includes the wait.
pub(crate) async fn hot(
    target: Target,
    addrs: &[SocketAddr],
    connections: usize,
    time: Duration,
) -> anyhow::Result<Figures> {
    run_loops(target, addrs, connections, time, true).await
}

/// A unique name, so that leftovers of one run cannot block the next.
pub(crate) fn fresh() -> String {
    static RUN: AtomicU64 = AtomicU64::new(0);
    format!("{}-{}", std::process::id(), RUN.fetch_add(1, Ordering::Relaxed))
}

async fn run_loops(
    target: Target,
    addrs: &[SocketAddr],
    connections: usize,
    time: Duration,
    contended: bool,
) -> anyhow::Result<Figures> {
    let (run, common) = (fresh(), Arc::new(Referee::default()));
    let (mut clients, mut leases) = (Vec::new(), Vec::new());
    for i in 0..connections {
        let (name, referee) = match contended {
            true => (format!("hot/{run}"), Arc::clone(&common)),
            false => (format!("bench/{run}/{i}"), Arc::default()),
        };
        let session = Session::open(target, addrs[i % addrs.len()], &name, i, contended).await?;
        leases.extend(session.leftover());
        let referee = (!matches!(target, Target::Durable | Target::Constant)).then_some(referee);
        clients.push(Checked { session, referee, contended });
    }
    let figures = closed_loops(clients, time).await;
    let figures = figures.with_context(|| format!("driving {}", target.name()))?;
    etcd::revoke(addrs[0], &leases).await?;
    Ok(figures)
}

/// One connection that repeats an operation.
pub(crate) trait Writer: Send + 'static {
    /// Runs the operation once and waits for its acknowledgement.
    fn write(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// A session whose grants are checked.
struct Checked {
    session: Session,
    /// The constant servers have none: they lock nothing.
    referee: Option<Arc<Referee>>,
    contended: bool,
}

impl Writer for Checked {
    async fn write(&mut self) -> anyhow::Result<()> {
        let token = self.session.lock().await?;
        if let Some(referee) = &self.referee {
            referee.granted(token)?;
            if self.contended {
                referee.hold().await;
            }
        }
        self.session.unlock().await
    }
}

/// Runs all writers concurrently, for the warm-up and then for `time`.
pub(crate) async fn closed_loops(
    writers: Vec<impl Writer>,
    time: Duration,
) -> anyhow::Result<Figures> {
    let from = Instant::now() + WARM_UP;
    let until = from + time;
    let mut loops = JoinSet::new();
    for writer in writers {
        loops.spawn(tokio::time::timeout_at(until + DRAIN, cycle(writer, from, until)));
    }
    let mut all = Vec::new();
    while let Some(done) = loops.join_next().await {
        all.extend(done.context("a loop panicked")?.context("an operation never completed")??);
    }
    Ok(Figures::new(all, time))
}

/// Returns the latency of each cycle that ends between `from` and `until`. The last cycle always
/// completes, because etcd stops granting after its gateway's waiters disconnect.
async fn cycle(
    mut writer: impl Writer,
    from: Instant,
    until: Instant,
) -> anyhow::Result<Vec<Duration>> {
    let mut cycles = Vec::new();
    loop {
        let start = Instant::now();
        writer.write().await?;
        let end = Instant::now();
        if end > until {
            return Ok(cycles);
        }
        if end >= from {
            cycles.push(end - start);
        }
    }
}
