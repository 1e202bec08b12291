//! Closed loops of lock and unlock, with connections spread evenly over the addresses.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::etcd;
use crate::figures::Figures;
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
    let run = fresh();
    run_loops(target, addrs, connections, time, |i| format!("bench/{run}/{i}")).await
}

/// Measures with all connections on one resource. Each cycle is one handover and includes the wait.
pub(crate) async fn hot(
    target: Target,
    addrs: &[SocketAddr],
    connections: usize,
    time: Duration,
) -> anyhow::Result<Figures> {
    let run = fresh();
    run_loops(target, addrs, connections, time, |_| format!("hot/{run}")).await
}

/// A unique name, so that leftovers of one run cannot block the next.
fn fresh() -> String {
    static RUN: AtomicU64 = AtomicU64::new(0);
    format!("{}-{}", std::process::id(), RUN.fetch_add(1, Ordering::Relaxed))
}

async fn run_loops(
    target: Target,
    addrs: &[SocketAddr],
    connections: usize,
    time: Duration,
    name: impl Fn(usize) -> String,
) -> anyhow::Result<Figures> {
    let mut sessions = Vec::new();
    for i in 0..connections {
        sessions.push(Session::open(target, addrs[i % addrs.len()], &name(i), i).await?);
    }
    let leases: Vec<i64> = sessions.iter().filter_map(Session::leftover).collect();
    let figures = closed_loops(sessions, time).await;
    let figures = figures.with_context(|| format!("driving {}", target.name()))?;
    etcd::revoke(addrs[0], &leases).await?;
    Ok(figures)
}

/// One connection that repeats an operation.
pub(crate) trait Writer: Send + 'static {
    /// Runs the operation once and waits for its acknowledgement.
    fn write(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;
}

impl Writer for Session {
    async fn write(&mut self) -> anyhow::Result<()> {
        self.lock().await?;
        self.unlock().await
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
