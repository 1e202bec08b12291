//! Closed loops of lock and unlock, with connections spread evenly over the addresses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use leasehold_harness::Server;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::figures::Figures;
use crate::referee::Referee;
use crate::session::{Session, Target};

/// Caches fill and connections settle before anything counts.
pub(crate) const WARM_UP: Duration = Duration::from_millis(300);

/// The default length of a run. A node writes its history and snapshots late, and a short run ends
/// before it has paid for them.
pub(crate) const SECONDS: f64 = 4.0;

/// The time for the queue to drain after a run.
const DRAIN: Duration = Duration::from_secs(30);

/// Linux reports CPU time in ticks.
const TICK: Duration = Duration::from_millis(10);

/// A running service.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) target: Target,
    pub(crate) addrs: Vec<SocketAddr>,
    /// The processes whose CPU time counts.
    pub(crate) pids: Vec<u32>,
}

impl Service {
    pub(crate) fn of(server: &Server) -> Self {
        Self { target: Target::Leasehold, addrs: vec![server.addr()], pids: vec![server.pid()] }
    }

    /// Measures with one resource per connection.
    pub(crate) async fn cycles(
        &self,
        connections: usize,
        time: Duration,
    ) -> anyhow::Result<Figures> {
        self.batches(connections, 1, time).await
    }

    /// Measures with `locks` resources per connection and request. A cycle is one lock.
    pub(crate) async fn batches(
        &self,
        connections: usize,
        locks: usize,
        time: Duration,
    ) -> anyhow::Result<Figures> {
        let (run, mut clients) = (fresh(), Vec::new());
        for i in 0..connections {
            let own = (i * locks..(i + 1) * locks).map(|lock| format!("bench/{run}/{lock}"));
            let referees = (0..locks).map(|_| Arc::default()).collect();
            clients.push(self.client(i, own.collect(), referees, false).await?);
        }
        Ok(self.run(clients, time).await?.times(locks))
    }

    /// Measures with all connections on one resource. Each cycle is one handover and includes the
    /// wait.
    pub(crate) async fn hot(&self, connections: usize, time: Duration) -> anyhow::Result<Figures> {
        let (name, referee, mut clients) = (format!("hot/{}", fresh()), Arc::default(), Vec::new());
        for i in 0..connections {
            clients
                .push(self.client(i, vec![name.clone()], vec![Arc::clone(&referee)], true).await?);
        }
        self.run(clients, time).await
    }

    async fn client(
        &self,
        i: usize,
        names: Vec<String>,
        referees: Vec<Arc<Referee>>,
        contended: bool,
    ) -> anyhow::Result<Checked> {
        let addr = self.addrs[i % self.addrs.len()];
        let session = Session::open(self.target, addr, names, i, contended).await?;
        let locks = !matches!(self.target, Target::Durable | Target::Constant);
        Ok(Checked { session, referees: locks.then_some(referees), contended })
    }

    async fn run(&self, clients: Vec<Checked>, time: Duration) -> anyhow::Result<Figures> {
        let figures = closed_loops(clients, &self.pids, time).await;
        figures.with_context(|| format!("driving {}", self.target.name()))
    }
}

/// A unique name, so that leftovers of one run cannot block the next.
fn fresh() -> String {
    static RUN: AtomicU64 = AtomicU64::new(0);
    format!("{}-{}", std::process::id(), RUN.fetch_add(1, Ordering::Relaxed))
}

/// One connection that repeats an operation.
pub(crate) trait Writer: Send + 'static {
    /// Runs the operation once and waits for its acknowledgement.
    fn write(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Removes what the run has left on the server.
    fn close(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { Ok(()) }
    }
}

/// A session whose grants are checked.
struct Checked {
    session: Session,
    /// One for each lock. The constant servers have none: they lock nothing.
    referees: Option<Vec<Arc<Referee>>>,
    contended: bool,
}

impl Writer for Checked {
    async fn write(&mut self) -> anyhow::Result<()> {
        let tokens = self.session.lock().await?;
        if let Some(referees) = &self.referees {
            ensure!(tokens.len() == referees.len(), "only {} locks were granted", tokens.len());
            for (referee, &token) in referees.iter().zip(&tokens) {
                referee.granted(token)?;
                if self.contended {
                    referee.hold().await;
                }
            }
        }
        self.session.unlock(&tokens).await
    }

    async fn close(&mut self) -> anyhow::Result<()> {
        self.session.close().await
    }
}

/// Runs all writers concurrently, for the warm-up and then for `time`. `pids` are the server's.
pub(crate) async fn closed_loops(
    writers: Vec<impl Writer>,
    pids: &[u32],
    time: Duration,
) -> anyhow::Result<Figures> {
    let from = Instant::now() + WARM_UP;
    let until = from + time;
    let mut loops = JoinSet::new();
    for writer in writers {
        loops.spawn(tokio::time::timeout_at(until + DRAIN, cycle(writer, from, until)));
    }
    let latencies = async {
        let mut all = Vec::new();
        while let Some(done) = loops.join_next().await {
            all.extend(done.context("a loop panicked")?.context("an operation never completed")??);
        }
        anyhow::Ok(all)
    };
    let cpu = async |pids: &[u32]| {
        sleep_until(from).await;
        let before = cpu_time(pids)?;
        sleep_until(until).await;
        anyhow::Ok((!pids.is_empty()).then_some(cpu_time(pids)? - before))
    };
    let own = [std::process::id()];
    let (latencies, server, client) = tokio::try_join!(latencies, cpu(pids), cpu(&own))?;
    ensure!(!latencies.is_empty(), "no cycle completed in {time:?}");
    Ok(Figures::new(latencies, time, server.zip(client)))
}

/// Returns the latency of each cycle that ends between `from` and `until`. The last cycle always
/// completes, so that no waiter is left in a queue.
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
            return writer.close().await.map(|()| cycles);
        }
        if end >= from {
            cycles.push(end - start);
        }
    }
}

/// The user and system time of processes: fields 14 and 15 of each one's `stat`.
pub(crate) fn cpu_time(pids: &[u32]) -> anyhow::Result<Duration> {
    let mut ticks = 0;
    for pid in pids {
        let path = format!("/proc/{pid}/stat");
        let stat = std::fs::read_to_string(&path).context(path)?;
        let (_, fields) = stat.rsplit_once(") ").context("no process name")?;
        for field in fields.split(' ').skip(11).take(2) {
            ticks += field.parse::<u32>()?;
        }
    }
    Ok(TICK * ticks)
}
