//! A cluster of three whose nodes name each other in each of the ways that the manual has.

use leasehold_harness::process::clean_command;
use leasehold_harness::{Cluster, Nodes, by_tier, free_ports, leasehold_bin};
use tempfile::TempDir;

pub(crate) const ORDERS: [[usize; 3]; 6] =
    [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Naming {
    Peers,
    JoinByUrl,
    JoinByPeerAddress,
    AutomaticIds,
}

pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    naming: Naming,
    /// By id, from 1.
    peers: Vec<String>,
    listens: Vec<String>,
    _key: TempDir,
}

impl Site {
    /// Bootstraps with `--peers`. Each node follows `naming` from its next start on.
    pub(crate) fn start(nodes: Nodes, naming: Naming) -> Self {
        let dir = TempDir::new().expect("a directory");
        // Without a reserve, the files are small enough to be copied often.
        let mut nodes = nodes.flag("--reserve-bytes", 0);
        if matches!(naming, Naming::JoinByPeerAddress | Naming::AutomaticIds) {
            let key = dir.path().join("key");
            let mut generate = clean_command(leasehold_bin());
            let generated = generate.args(["generate", "cluster-key"]).arg(&key).output();
            assert!(generated.expect("it runs").status.success());
            nodes = nodes.flag("--cluster-key-file", key.display());
        }
        let cluster = nodes.start(3);
        let address =
            |initial_member: &str| initial_member.split_once('=').expect("ID=ADDRESS").1.to_owned();
        let peers = cluster.peers().split(',').map(address).collect();
        let listens = free_ports(3).iter().map(ToString::to_string).collect();
        let mut site = Self { cluster, naming, peers, listens, _key: dir };
        site.set_flags();
        site
    }

    /// Gives a node another peer address from its next start on, and tells the others' settings.
    pub(crate) fn move_node(&mut self, id: u64) {
        self.peers[id as usize - 1] = free_ports(1)[0].to_string();
        self.set_flags();
    }

    fn set_flags(&mut self) {
        let initial_members = (1..).zip(&self.peers).map(|(id, address)| format!("{id}={address}"));
        let urls = self.listens.iter().map(|address| format!("http://{address}"));
        let (initial_members, join): (Vec<String>, Vec<String>) = match self.naming {
            Naming::Peers => (initial_members.collect(), Vec::new()),
            Naming::JoinByUrl => (Vec::new(), urls.collect()),
            Naming::JoinByPeerAddress | Naming::AutomaticIds => (Vec::new(), self.peers.clone()),
        };
        for id in 1..=3 {
            let node = self.cluster.node_mut(id);
            node.set_flag("--listen", &self.listens[id as usize - 1]);
            node.set_flag("--peer-listen", &self.peers[id as usize - 1]);
            node.set_flag("--peers", initial_members.join(","));
            node.set_flag("--join", join.join(","));
            if self.naming == Naming::AutomaticIds {
                node.set_flag("--node-id", "auto");
            }
        }
    }
}

/// All cases in the full tier. In CI, two that are far apart and differ with `salt`.
pub(crate) fn sample<T>(cases: Vec<T>, salt: usize) -> impl Iterator<Item = T> {
    let step = by_tier(cases.len().div_ceil(2) + 1, 1);
    let first = by_tier(salt, 0);
    cases.into_iter().skip(first).step_by(step)
}
