//! Closed loops of lock and unlock, with workers spread evenly over the addresses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::try_join_all;
use leasehold_harness::Server;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::figures::Figures;
use crate::referee::Referee;
use crate::session::{Link, Session, Target};
use crate::style::Style;

/// Caches fill and connections settle before anything counts.
pub(crate) const WARM_UP: Duration = Duration::from_millis(300);

/// The default length of a run. A node writes its history and snapshots late, and a short run ends
/// before it has paid for them.
pub(crate) const SECONDS: f64 = 4.0;

/// The time for the queue to drain after a run.
const DRAIN: Duration = Duration::from_secs(30);

/// Linux reports CPU time in ticks.
const TICK: Duration = Duration::from_millis(10);

/// Enough that a steady load does not wait for a free worker, unless the server stalls.
const STEADY_WORKERS: usize = 16;

/// What the workers do.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Load {
    /// Each has a lock of its own.
    Cycles { workers: usize },
    /// The same, but cycles begin at even intervals.
    Steady { per_second: u32 },
    /// Each has its share of the names, and takes one at a time. Only the Rust client does this.
    Scattered { workers: usize, names: usize },
    /// Each takes several locks a request. A cycle is one lock.
    Batches { workers: usize, locks: usize },
    /// All want one lock. A cycle is one handover, and includes the wait.
    Hot { workers: usize },
}

impl Load {
    pub(crate) fn workers(self) -> usize {
        match self {
            Self::Cycles { workers }
            | Self::Scattered { workers, .. }
            | Self::Batches { workers, .. }
            | Self::Hot { workers } => workers,
            Self::Steady { .. } => STEADY_WORKERS,
        }
    }

    fn locks_a_request(self) -> usize {
        match self {
            Self::Batches { locks, .. } => locks,
            _ => 1,
        }
    }

    fn names_a_worker(self) -> usize {
        match self {
            Self::Scattered { workers, names } => names.div_ceil(workers),
            _ => self.locks_a_request(),
        }
    }
}

/// A running service.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) target: Target,
    pub(crate) addrs: Vec<SocketAddr>,
    /// The processes whose CPU time counts.
    pub(crate) pids: Vec<u32>,
    pub(crate) style: Style,
    /// Whether the workers let other tasks run while they hold their lock, as an application does that
    /// awaits anything. Otherwise a lock is released before the Rust client begins to keep it alive,
    /// which hides that cost. Waiters on one lock always yield, for the referee.
    pub(crate) yields: bool,
}

impl Service {
    pub(crate) fn new(target: Target, addrs: Vec<SocketAddr>, pids: Vec<u32>) -> Self {
        Self { target, addrs, pids, style: target.usual_style(), yields: false }
    }

    pub(crate) fn yielding(self, yields: bool) -> Self {
        Self { yields, ..self }
    }

    /// A node, by plain HTTP.
    pub(crate) fn of(server: &Server) -> Self {
        Self::by(Target::Leasehold, server)
    }

    pub(crate) fn by(target: Target, server: &Server) -> Self {
        Self::new(target, vec![server.addr()], vec![server.pid()])
    }

    pub(crate) async fn cycles(&self, workers: usize, time: Duration) -> anyhow::Result<Figures> {
        self.measure(Load::Cycles { workers }, time).await
    }

    pub(crate) async fn hot(&self, workers: usize, time: Duration) -> anyhow::Result<Figures> {
        self.measure(Load::Hot { workers }, time).await
    }

    pub(crate) async fn measure(&self, load: Load, time: Duration) -> anyhow::Result<Figures> {
        let workers = self.workers(load).await?;
        let figures = closed_loops(workers, &self.pids, time).await;
        let figures = figures.with_context(|| format!("driving {}", self.target.name()))?;
        Ok(figures.times(load.locks_a_request()))
    }

    async fn workers(&self, load: Load) -> anyhow::Result<Vec<Checked>> {
        let mut links = Vec::new();
        for i in 0..self.style.links(load.workers(), self.addrs.len()) {
            links.push(Link::open(self.target, &self.addrs, i).await?);
        }
        let run = fresh();
        let locks = load.locks_a_request();
        let share = load.names_a_worker();
        let contended = matches!(load, Load::Hot { .. });
        let mut opening = Vec::new();
        for i in 0..load.workers() {
            let names = if contended {
                vec![format!("hot/{run}")]
            } else {
                (i * share..(i + 1) * share).map(|lock| format!("bench/{run}/{lock}")).collect()
            };
            let link = links[i % links.len()].clone();
            opening.push(Session::open(link, self.style.recipe, names, i, contended));
        }
        // All at once, because each of etcd's leases takes a round trip between its members.
        let sessions = try_join_all(opening).await?;

        let has_tokens =
            !matches!(self.target, Target::RedisPlain | Target::Durable | Target::Constant);
        let shared = Arc::<Referee>::default();
        let referee = |_: usize| if contended { Arc::clone(&shared) } else { Arc::default() };
        let turns = match load {
            Load::Steady { per_second } => Some(metronome(per_second)),
            _ => None,
        };
        let checked = |session| {
            let referees = has_tokens.then(|| (0..locks).map(referee).collect());
            Checked { session, referees, contended, yields: self.yields, turns: turns.clone() }
        };
        Ok(sessions.into_iter().map(checked).collect())
    }
}

/// Adds a permit at even intervals, until the semaphore is dropped. It takes a thread, because tokio's
/// timer would bunch the permits at whole milliseconds.
fn metronome(per_second: u32) -> Arc<Semaphore> {
    let turns = Arc::new(Semaphore::new(0));
    let weak = Arc::downgrade(&turns);
    std::thread::spawn(move || {
        let mut next = Instant::now();
        while let Some(turns) = weak.upgrade() {
            turns.add_permits(1);
            next += Duration::from_secs(1) / per_second;
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    });
    turns
}

/// A unique name, so that leftovers of one run cannot block the next.
fn fresh() -> String {
    static RUN: AtomicU64 = AtomicU64::new(0);
    format!("{}-{}", std::process::id(), RUN.fetch_add(1, Ordering::Relaxed))
}

/// One worker that repeats an operation.
pub(crate) trait Writer: Send + 'static {
    /// Waits until the next operation is due. This is no part of its latency.
    fn await_turn(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send {
        async { Ok(()) }
    }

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
    /// One for each lock of a request. A target without tokens has none.
    referees: Option<Vec<Arc<Referee>>>,
    contended: bool,
    yields: bool,
    /// In a steady load, each cycle uses up a permit.
    turns: Option<Arc<Semaphore>>,
}

impl Writer for Checked {
    async fn await_turn(&mut self) -> anyhow::Result<()> {
        if let Some(turns) = &self.turns {
            turns.acquire().await?.forget();
        }
        Ok(())
    }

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
        if self.yields && !self.contended {
            tokio::task::yield_now().await;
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
        writer.await_turn().await?;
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
