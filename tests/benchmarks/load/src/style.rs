//! The ways in which workers can connect to a service and lock.

use std::fmt;

/// The requests with which a worker takes or keeps its locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recipe {
    Http,
    /// One Rust client for all workers. It chooses its connections itself.
    Guard,
    LockService,
    Transaction,
    Script,
    SetNx,
    EphemeralNode,
    KeepAliveStream,
}

/// How the workers use a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Style {
    /// How many they share to each node. Without a number, each worker has its own.
    pub(crate) connections: Option<usize>,
    pub(crate) recipe: Recipe,
}

impl Style {
    /// The number of connections to all nodes together.
    pub(crate) fn links(self, workers: usize, nodes: usize) -> usize {
        if self.recipe == Recipe::Guard {
            return 1;
        }
        self.connections.map_or(workers, |each| workers.min(each * nodes))
    }
}

impl fmt::Display for Style {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recipe = match self.recipe {
            Recipe::Http => "HTTP",
            Recipe::Guard => return write!(f, "guards, one Rust client for all workers"),
            Recipe::LockService => "lock service",
            Recipe::Transaction => "transaction",
            Recipe::Script => "script",
            Recipe::SetNx => "SET NX without a token",
            Recipe::EphemeralNode => "ephemeral node",
            Recipe::KeepAliveStream => "keep-alive stream",
        };
        match self.connections {
            None => write!(f, "{recipe}, a connection for each worker"),
            Some(1) => write!(f, "{recipe}, 1 connection a node"),
            Some(count) => write!(f, "{recipe}, {count} connections a node"),
        }
    }
}
