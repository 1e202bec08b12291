//! Compares renewals with etcd's keep-alives by the server's CPU time, and counts the writes of a
//! node that only keeps leases.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use leasehold_harness::{ask_on, json};

use super::CONNECTIONS;
use super::field::Field;
use crate::connection::Connection;
use crate::drive::{Writer, closed_loops};
use crate::etcd::{self, TTL_S};
use crate::figures::{Figures, median};
use crate::grpc::{Channel, KeepAlives};
use crate::requirement::Ratios;
use crate::session::Target;

const LEASES: usize = 1_024;
/// The name of the ratio, the connections, and the leases that each renews at once.
const FORMS: [(&str, usize, usize); 2] =
    [("renewals", CONNECTIONS, 1), ("renewals-many", 8, LEASES / 8)];
const TARGETS: [Target; 2] = [Target::Leasehold, Target::EtcdGrpc];
/// Several rounds of the leader's chores.
const IDLE: Duration = Duration::from_secs(3);

struct Leases {
    ours: Vec<String>,
    etcd: Vec<i64>,
}

pub(super) async fn ratios(field: &Field) -> anyhow::Result<Ratios> {
    let leases = Leases::open(field).await?;
    let syncs = || field.leasehold.client().metric("leasehold_log_sync_seconds_count");
    let syncs_before = syncs();
    let mut ratios = Ratios::new();
    for (name, connections, each) in FORMS {
        let title = format!("renewals as cycles, {connections} connections, {each} at once");
        let once = async |&target: &_| leases.renew(field, target, connections, each).await;
        let runs = field.alternate(&title, &TARGETS, once).await?;
        for (target, runs) in TARGETS.iter().zip(&runs) {
            let (figures, rates): (Vec<_>, Vec<_>) = runs.iter().cloned().unzip();
            let (figures, rate) = (Figures::middle(&figures), median(rates.into_iter()));
            println!("{:<12} {figures}   {rate:>8.0} a CPU second", target.name());
        }
        let pairs = runs[0].iter().zip(&runs[1]);
        ratios.push((name.to_owned(), median(pairs.map(|(ours, theirs)| ours.1 / theirs.1))));
    }

    let bytes_before = written(field.leasehold.pid())?;
    tokio::time::sleep(IDLE).await;
    let (syncs, bytes) = (syncs() - syncs_before, written(field.leasehold.pid())? - bytes_before);
    println!("\n{LEASES} leases with a lock each, renewed and then idle for {IDLE:?}");
    println!("{syncs} log syncs in all that time, {bytes} bytes written to any file while idle");
    ratios.push(("idle-writes".to_owned(), (syncs + bytes.div_ceil(4096)) as f64));
    leases.close(field).await?;
    Ok(ratios)
}

/// The bytes that a process has sent towards a disk.
fn written(pid: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/io");
    let counters = std::fs::read_to_string(&path).context(path)?;
    let bytes = counters.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(bytes.context("no write_bytes")?.parse()?)
}

impl Leases {
    async fn open(field: &Field) -> anyhow::Result<Self> {
        let mut client = field.leasehold.client();
        let etcd = Channel::open(field.addr(Target::Etcd)).await?;
        let mut leases = Self { ours: Vec::new(), etcd: Vec::new() };
        for n in 0..LEASES {
            let lease = client.open_lease("renewer", TTL_S as u64 * 1_000);
            client.acquire(&ask_on(&format!("kept/{n}"), "renewer", &lease)).ok();
            leases.ours.push(lease);
            leases.etcd.push(etcd.lease().await?);
        }
        Ok(leases)
    }

    async fn close(self, field: &Field) -> anyhow::Result<()> {
        let mut client = field.leasehold.client();
        for lease in &self.ours {
            client.call("DELETE", &format!("/v1/leases/{lease}"), &[], b"").ok();
        }
        etcd::revoke(field.addr(Target::Etcd), &self.etcd).await
    }

    /// Returns the figures of one run, and its renewals for each CPU second of the server.
    async fn renew(
        &self,
        field: &Field,
        target: Target,
        connections: usize,
        each: usize,
    ) -> anyhow::Result<(Figures, f64)> {
        let (addr, total) = (field.addr(target), Arc::new(AtomicUsize::new(0)));
        let mut renewers = Vec::new();
        for (ours, etcd) in self.ours.chunks(each).zip(self.etcd.chunks(each)).take(connections) {
            let client = if target == Target::Leasehold {
                let (path, body) = match ours {
                    [one] => (format!("/v1/leases/{one}/keep-alive"), String::new()),
                    _ => ("/v1/leases/keep-alive".into(), json!({"lease_ids": ours}).to_string()),
                };
                Client::Leasehold { connection: Connection::open(addr).await?, path, body }
            } else {
                Client::Etcd(KeepAlives::open(addr, etcd).await?)
            };
            renewers.push(Renewer { client, each, total: Arc::clone(&total) });
        }
        let before = field.cpu_seconds(target)?;
        let figures = closed_loops(renewers, field.time).await?.times(each);
        let cpu = field.cpu_seconds(target)? - before;
        Ok((figures, total.load(Ordering::Relaxed) as f64 / cpu))
    }
}

enum Client {
    Leasehold { connection: Connection, path: String, body: String },
    Etcd(KeepAlives),
}

struct Renewer {
    client: Client,
    each: usize,
    /// Includes the warm-up, as the CPU time does.
    total: Arc<AtomicUsize>,
}

impl Writer for Renewer {
    async fn write(&mut self) -> anyhow::Result<()> {
        match &mut self.client {
            Client::Leasehold { connection, path, body } => {
                let answer = std::str::from_utf8(connection.post(path, body.as_bytes()).await?)?;
                let kept = answer.matches(r#""valid_for_ms":"#).count();
                ensure!(kept == self.each, "a lease was lost: {answer}");
            }
            Client::Etcd(stream) => stream.renew().await?,
        }
        self.total.fetch_add(self.each, Ordering::Relaxed);
        Ok(())
    }
}
