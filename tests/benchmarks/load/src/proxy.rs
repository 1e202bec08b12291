//! Measures the cost of the fence proxy: the same write to nginx with and without it.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context as _;
use bytes::Bytes;
use hyper::Request;
use hyper::header::CONNECTION;
use leasehold_harness::Server;
use leasehold_harness::nginx::Nginx;

use crate::Proxy;
use crate::connection::Connection;
use crate::drive::Writer;
use crate::figures::Spread;
use crate::guard::{Store, measure_ways};
use crate::peers::Peer;
use crate::requirement::{self, Ratio};

/// Small, so that the disk does not dominate.
const BODY: &[u8] = &[b'x'; 1024];

/// nginx, the proxy, and the lock service that the proxy needs.
struct Storage {
    direct: SocketAddr,
    through: SocketAddr,
    _nginx: Nginx,
    _service: Server,
    _proxy: Peer,
}

#[derive(Debug, Clone, Copy)]
enum Way {
    Direct,
    Through,
}

/// Writes to a path of its own, under a lock of its own.
struct Put {
    addr: SocketAddr,
    connection: Connection,
    path: String,
    resource: String,
}

impl Storage {
    fn start(binary: &Path) -> anyhow::Result<Self> {
        let (nginx, service) = (Nginx::start(), Server::builder(binary).start());
        std::fs::write(nginx.file("ready"), "")?;
        let proxy = Peer::fence_proxy(binary, &nginx.url(), service.addr())?;
        let (direct, through) = (nginx.addr(), proxy.addr);
        Ok(Self { direct, through, _nginx: nginx, _service: service, _proxy: proxy })
    }
}

impl Store for Storage {
    type Way = Way;
    type Writer = Put;

    const WAYS: &[(&str, Way)] = &[("direct", Way::Direct), ("proxy", Way::Through)];

    async fn open(&self, way: Way, connection: usize) -> anyhow::Result<Put> {
        let addr = match way {
            Way::Direct => self.direct,
            Way::Through => self.through,
        };
        Ok(Put {
            addr,
            connection: Connection::open(addr).await?,
            path: format!("/{connection}"),
            resource: format!("r/{connection}"),
        })
    }
}

impl Writer for Put {
    async fn write(&mut self) -> anyhow::Result<()> {
        let head = Request::put(&self.path)
            .header("fencing-resource", &self.resource)
            .header("fencing-token", "34");
        let answer = self.connection.send(head, Bytes::from_static(BODY)).await?;
        // nginx limits the requests of a connection.
        if answer.headers().get(CONNECTION).is_some_and(|value| value == "close") {
            self.connection = Connection::open(self.addr).await?;
        }
        Ok(())
    }
}

pub(crate) async fn run(args: &Proxy) -> anyhow::Result<()> {
    anyhow::ensure!(args.measure.rounds >= 5, "fewer than 5 pairs say nothing");
    let binary = args.leasehold_bin.canonicalize();
    let binary = binary.with_context(|| format!("find {}", args.leasehold_bin.display()))?;
    let storage = Storage::start(&binary)?;
    let mut ratios = Vec::new();
    for &connections in &args.measure.connections {
        let measured =
            measure_ways(&storage, "nginx, a PUT of 1 KiB", connections, &args.measure).await?;
        let (direct, through) = (&measured[0], &measured[1]);
        let p50 = Spread::of_pairs(through, direct, |run| run.p50.as_secs_f64());
        let p99 = Spread::of_pairs(through, direct, |run| run.p99.as_secs_f64());
        println!("through the proxy: {p50} times the P50, {p99} times the P99");
        ratios.push(Ratio::of_rates(format!("proxy@{connections}"), through, direct));
    }
    println!("\nratios of throughput, each to the same write without the proxy");
    requirement::print(&ratios);
    requirement::judge(&args.measure.require, &ratios)
}
