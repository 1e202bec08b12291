//! Why a proxy does not start.

use std::io;
use std::path::{Path, PathBuf};

/// Why a proxy does not start, or cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another proxy serves this upstream or uses this data directory.
    #[error("{detail}")]
    Held {
        /// Names the other proxy, if known.
        detail: String,
    },
    /// The data directory belongs to another upstream.
    #[error(
        "the data directory {} belongs to the upstream {upstream}, not to the one given: use \
         another --data-dir, or pass --upstream-name {upstream} if both are the same storage",
        dir.display()
    )]
    OtherUpstream {
        /// The data directory.
        dir: PathBuf,
        /// The name of that upstream.
        upstream: String,
    },
    /// The lock service refused the request for the proxy's own lock, or was unreachable.
    #[error(
        "the proxy could not acquire the lock that makes it the only proxy of its upstream: {0}"
    )]
    Service(Box<leasehold_client::api::Error>),
    /// The data directory could not be read or written.
    #[error("{0}")]
    Home(io::Error),
    /// The file with the highest tokens could not be opened.
    #[error("{0}")]
    Fence(String),
    /// The proxy could not bind this address.
    #[error("cannot listen on {0}: {1}")]
    Listen(std::net::SocketAddr, io::Error),
    /// A setting is invalid.
    #[error("{0}")]
    Setting(String),
}

impl StartError {
    /// The error for a data directory that another proxy is using. `name` is that proxy's client
    /// id, if it has written one yet.
    pub(crate) fn in_use(name: Option<&str>, dir: &Path) -> Self {
        let (name, dir) = (name.unwrap_or("a proxy that has just started"), dir.display());
        let detail = format!(
            "another proxy runs on this data directory: {name}, on {dir}. An upstream can have \
             only one proxy: send clients to the running proxy, or stop it first. A proxy for \
             another upstream needs its own --data-dir"
        );
        Self::Held { detail }
    }
}
