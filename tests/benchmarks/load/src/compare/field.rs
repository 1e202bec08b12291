//! One node of each service: started, described, warmed up, and measured in turns.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::ValueEnum as _;
use leasehold_harness::Server;

use super::{Args, Part, WORKERS};
use crate::drive::{Load, Service, cpu_time};
use crate::figures::{Figures, alternate};
use crate::peers::Peer;
use crate::requirement::Ratio;
use crate::session::Target;
use crate::trial;

/// The servers are quiet when they use no tick of CPU time for this long.
const QUIET: Duration = Duration::from_millis(30);
const QUIET_TRIES: usize = 10;

pub(super) struct Field {
    pub(super) leasehold: Server,
    /// The length of one run.
    pub(super) time: Duration,
    rounds: usize,
    yields: bool,
    /// The peers that were chosen and are installed.
    measured: Vec<Target>,
    peers: BTreeMap<Target, Peer>,
}

impl Field {
    /// Prints what is compared, so that a reader can judge whether it is fair.
    pub(super) async fn start(args: &Args, time: Duration) -> anyhow::Result<Self> {
        println!("each service syncs to {} before it answers", args.dir.display());
        let leasehold = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
        let mut peers = BTreeMap::from([
            (Target::Durable, Peer::constant(Some(&args.dir))?),
            (Target::Constant, Peer::constant(None)?),
        ]);
        if args.measures(Target::Etcd) {
            peers.insert(Target::Etcd, Peer::etcd(&args.etcd_bin, &args.dir, 1)?.remove(0));
        }
        if args.measures(Target::Redis) || args.measures(Target::RedisPlain) {
            peers.insert(Target::Redis, Peer::redis(&args.redis_bin, &args.dir)?);
        }
        if args.measures(Target::Zookeeper) && (args.runs(Part::Cycles) || args.runs(Part::Hot)) {
            let peer = Peer::zookeeper(&args.zookeeper_jar, &args.dir)?;
            println!("its JVM warms up for {} s", args.jvm_warm_up);
            let quarter = Duration::from_secs(args.jvm_warm_up.into()) / 4;
            let service = peer.service(Target::Zookeeper);
            if !quarter.is_zero() {
                service.hot(WORKERS, quarter).await?;
                service.cycles(WORKERS, 3 * quarter).await?;
            }
            peers.insert(Target::Zookeeper, peer);
        }
        let measured =
            Target::value_variants().iter().copied().filter(|it| args.measures(*it)).collect();
        Ok(Self { leasehold, time, rounds: args.rounds, yields: !args.no_yield, measured, peers })
    }

    pub(super) fn service(&self, target: Target) -> Service {
        let service = match target.server() {
            Target::Leasehold => Service::by(target, &self.leasehold),
            peer => self.peers[&peer].service(target),
        };
        service.yielding(self.yields)
    }

    /// Measures `ours` against those of the peers that run, each at its best. A peer comes with
    /// the name of its ratio and with its load.
    pub(super) async fn compare(
        &self,
        title: &str,
        ours: Target,
        load: Load,
        peers: &[(String, Target, Load)],
    ) -> anyhow::Result<Vec<Ratio>> {
        self.announce(title);
        let mut contenders = vec![(ours.name(), self.service(ours), load)];
        for (name, target, load) in peers {
            if self.measured.contains(target) {
                let service = trial::fastest(self.service(*target), *load, self.time).await?;
                contenders.push((name.as_str(), service, *load));
            }
        }
        let once =
            async |(_, service, load): &(_, Service, Load)| service.measure(*load, self.time).await;
        let runs = self.alternate(&contenders, once).await?;
        for ((name, service, _), runs) in contenders.iter().zip(&runs) {
            println!("{name:<16} {}   {}", Figures::middle(runs), service.style);
        }
        let peers = contenders.iter().zip(&runs).skip(1);
        Ok(peers.map(|((name, ..), theirs)| Ratio::of_rates(*name, &runs[0], theirs)).collect())
    }

    pub(super) fn announce(&self, title: &str) {
        println!("\n{title}, median of {} rounds", self.rounds);
    }

    /// Returns the runs by contender.
    pub(super) async fn alternate<C, T>(
        &self,
        contenders: &[C],
        mut measure: impl AsyncFnMut(&C) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<Vec<T>>> {
        let once = async |contender: &C| {
            self.settle().await?;
            measure(contender).await
        };
        alternate(contenders, self.rounds, once).await
    }

    /// Gives the work that one server has put off a moment to end, so that it does not slow the next.
    async fn settle(&self) -> anyhow::Result<()> {
        let all: Vec<_> =
            self.peers.values().map(Peer::pid).chain([self.leasehold.pid()]).collect();
        for _ in 0..QUIET_TRIES {
            let before = cpu_time(&all)?;
            tokio::time::sleep(QUIET).await;
            if cpu_time(&all)? <= before {
                break;
            }
        }
        Ok(())
    }
}
