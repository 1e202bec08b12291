//! What `versus` measures.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

use crate::drive::Load;

/// As between two regions of one continent.
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(30);
/// What a slow disk adds to each sync. A network volume takes about as long.
pub(super) const SLOW_SYNC_MS: u32 = 2;

/// A group of cases, with their names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// `http@1`, `http@64`, `http@256`, `http-hot@64`, `http-three@1`, `http-three@64`,
    /// `http-distant@16`
    Http,
    /// With the Rust client: `client@1`, `client@64`, `client@256`, `client-hot@64`, `client-three@64`,
    /// `client-policy@64`
    Client,
    /// At so many cycles a second: `steady@500`, `steady@2000`
    Steady,
    /// Beside a busy thread for each core: `busy@1`, `busy@64`
    Busy,
    /// With a quota of half a core, which needs root: `limited@1`, `limited@64`
    Limited,
    /// With 2 ms more for each sync: `slow-disk@1`, `slow-disk@64`
    SlowDisk,
}

/// Where the server runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Site {
    OneNode,
    /// With `ttl-limits` on the measured resources.
    Policy,
    ThreeNodes,
    /// Three nodes with [`ROUND_TRIP`] between them.
    Distant,
    Busy,
    Limited,
    SlowDisk,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    stem: &'static str,
    pub(super) site: Site,
    pub(super) load: Load,
    /// Otherwise the workers send plain HTTP to the leader.
    pub(super) has_rust_client: bool,
}

impl Part {
    pub(super) fn cases(self) -> Vec<Case> {
        let case =
            |stem, site, load| Case { stem, site, load, has_rust_client: self == Self::Client };
        let cycles = |stem, site, workers| case(stem, site, Load::Cycles { workers });
        let hot = |stem| case(stem, Site::OneNode, Load::Hot { workers: 64 });
        let steady = |per_second| case("steady", Site::OneNode, Load::Steady { per_second });
        let one_and_many = |stem, site| vec![cycles(stem, site, 1), cycles(stem, site, 64)];
        match self {
            Self::Http => vec![
                cycles("http", Site::OneNode, 1),
                cycles("http", Site::OneNode, 64),
                cycles("http", Site::OneNode, 256),
                hot("http-hot"),
                cycles("http-three", Site::ThreeNodes, 1),
                cycles("http-three", Site::ThreeNodes, 64),
                cycles("http-distant", Site::Distant, 16),
            ],
            Self::Client => vec![
                cycles("client", Site::OneNode, 1),
                cycles("client", Site::OneNode, 64),
                cycles("client", Site::OneNode, 256),
                hot("client-hot"),
                cycles("client-three", Site::ThreeNodes, 64),
                cycles("client-policy", Site::Policy, 64),
            ],
            Self::Steady => vec![steady(500), steady(2_000)],
            Self::Busy => one_and_many("busy", Site::Busy),
            Self::Limited => one_and_many("limited", Site::Limited),
            Self::SlowDisk => one_and_many("slow-disk", Site::SlowDisk),
        }
    }
}

impl Case {
    pub(super) fn scattered(names: usize) -> Self {
        let load = Load::Scattered { workers: 64, names };
        Self { stem: "names", site: Site::OneNode, load, has_rust_client: true }
    }

    /// The name of a ratio, such as `busy-p99@64` for the suffix `-p99`.
    pub(super) fn name(&self, suffix: &str) -> String {
        match self.load {
            Load::Steady { per_second } => format!("{}{suffix}@{per_second}", self.stem),
            load => format!("{}{suffix}@{}", self.stem, load.workers()),
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.load {
            Load::Steady { per_second } => write!(f, "{per_second} cycles a second")?,
            Load::Hot { workers } => write!(f, "{workers} waiters on one lock")?,
            Load::Scattered { workers, names } => write!(f, "{workers} workers on {names} names")?,
            Load::Cycles { workers: 1 } => write!(f, "1 worker")?,
            load => write!(f, "{} workers", load.workers())?,
        }
        f.write_str(if self.has_rust_client { ", Rust client, " } else { ", plain HTTP, " })?;
        match self.site {
            Site::OneNode => write!(f, "one node"),
            Site::Policy => write!(f, "one built-in policy"),
            Site::ThreeNodes => write!(f, "three nodes"),
            Site::Distant => write!(f, "three nodes {ROUND_TRIP:?} apart"),
            Site::Busy => write!(f, "every core busy"),
            Site::Limited => write!(f, "a quota of half a core"),
            Site::SlowDisk => write!(f, "{SLOW_SYNC_MS} ms more for each sync"),
        }
    }
}
