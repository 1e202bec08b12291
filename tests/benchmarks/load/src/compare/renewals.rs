//! Compares renewals with etcd's keep-alives by the server's CPU time, and counts the writes of a
//! node that only keeps leases.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use leasehold_harness::{ask_on, json};

use super::WORKERS;
use super::field::Field;
use crate::connection::Connection;
use crate::drive::{Service, Writer, closed_loops};
use crate::etcd::{self, KeepAlives, TTL_S};
use crate::figures::{Figures, Spread};
use crate::requirement::Ratio;
use crate::session::Target;
use crate::style::{Recipe, Style};
use crate::trial;

const LEASES: usize = 1_024;
/// The name of the ratio, the workers, and the leases that each renews at once.
const FORMS: [(&str, usize, usize); 2] =
    [("renewals", WORKERS, 1), ("renewals-many", 8, LEASES / 8)];
/// Several rounds of the leader's chores.
const IDLE: Duration = Duration::from_secs(3);

struct Leases {
    ours: Vec<String>,
    etcd: Vec<i64>,
}

pub(super) async fn ratios(field: &Field) -> anyhow::Result<Vec<Ratio>> {
    let leases = Leases::open(field).await?;
    let syncs = || field.leasehold.client().metric("leasehold_log_sync_seconds_count");
    let syncs_before = syncs();
    let mut ratios = Vec::new();
    for (name, workers, each) in FORMS {
        field.announce(&format!("renewals as cycles, {workers} workers, {each} at once"));
        let styles = trial::styles(workers, &[Recipe::KeepAliveStream]);
        let etcd_in = |style: Style| Service { style, ..field.service(Target::Etcd) };
        let short = field.time.min(trial::RUN_MAX);
        let try_out =
            async |style: &Style| leases.renew(&etcd_in(*style), workers, each, short).await;
        let style = trial::cheapest(Target::Etcd, &styles, try_out, Figures::server_us).await?;

        let services = [field.service(Target::Leasehold), etcd_in(style)];
        let once = async |service: &Service| leases.renew(service, workers, each, field.time).await;
        let runs = field.alternate(&services, once).await?;
        for (Service { target, style, .. }, runs) in services.iter().zip(&runs) {
            println!("{:<10} {}   {style}", target.name(), Figures::middle(runs));
        }
        let cheaper = Spread::of_pairs(&runs[1], &runs[0], Figures::server_us);
        ratios.push(Ratio { spread: cheaper, ..Ratio::of_rates(name, &runs[0], &runs[1]) });
    }

    // The journal is written once a minute, so at least one of two short times is without that.
    let mut bytes = u64::MAX;
    for _ in 0..2 {
        let before = written(field.leasehold.pid())?;
        tokio::time::sleep(IDLE).await;
        bytes = bytes.min(written(field.leasehold.pid())? - before);
    }
    let syncs = syncs() - syncs_before;
    println!("\n{LEASES} leases with a lock each, renewed and then idle for {IDLE:?}");
    println!("{syncs} log syncs in all that time, {bytes} bytes written to any file while idle");
    ratios.push(Ratio::new("idle-writes", Spread::of([(syncs + bytes.div_ceil(4096)) as f64])));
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
        let mut etcd = etcd::connect(field.service(Target::Etcd).addrs[0]).await?;
        let mut leases = Self { ours: Vec::new(), etcd: Vec::new() };
        for n in 0..LEASES {
            let lease = client.open_lease("renewer", TTL_S as u64 * 1_000);
            client.acquire(&ask_on(&format!("kept/{n}"), "renewer", &lease)).ok();
            leases.ours.push(lease);
            leases.etcd.push(etcd.lease_grant(TTL_S, None).await?.id());
        }
        Ok(leases)
    }

    async fn close(self, field: &Field) -> anyhow::Result<()> {
        let mut client = field.leasehold.client();
        for lease in &self.ours {
            client.call("DELETE", &format!("/v1/leases/{lease}"), &[], b"").ok();
        }
        let mut etcd = etcd::connect(field.service(Target::Etcd).addrs[0]).await?;
        for lease in self.etcd {
            etcd.lease_revoke(lease).await?;
        }
        Ok(())
    }

    async fn renew(
        &self,
        service: &Service,
        workers: usize,
        each: usize,
        time: Duration,
    ) -> anyhow::Result<Figures> {
        let addr = service.addrs[0];
        let mut renewers = Vec::new();
        if service.target == Target::Leasehold {
            for ours in self.ours.chunks(each).take(workers) {
                let (path, body) = match ours {
                    [one] => (format!("/v1/leases/{one}/keep-alive"), String::new()),
                    _ => ("/v1/leases/keep-alive".into(), json!({"lease_ids": ours}).to_string()),
                };
                let connection = Connection::open(addr).await?;
                renewers.push(Renewer::Leasehold { connection, path, body: body.into(), each });
            }
        } else {
            let mut links = Vec::new();
            for _ in 0..service.style.links(workers, 1) {
                links.push(KeepAlives::connect(addr).await?);
            }
            for (leases, link) in self.etcd.chunks(each).take(workers).zip(links.iter().cycle()) {
                let stream = KeepAlives::open(link.clone(), leases).await?;
                renewers.push(Renewer::Etcd(Box::new(stream)));
            }
        }
        Ok(closed_loops(renewers, &service.pids, time).await?.times(each))
    }
}

enum Renewer {
    Leasehold { connection: Connection, path: String, body: Bytes, each: usize },
    Etcd(Box<KeepAlives>),
}

impl Writer for Renewer {
    async fn write(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Leasehold { connection, path, body, each } => {
                let answer = connection.post(path, body.clone()).await?;
                let answer = std::str::from_utf8(&answer)?;
                let kept = answer.matches(r#""valid_for_ms":"#).count();
                ensure!(kept == *each, "a lease was lost: {answer}");
                Ok(())
            }
            Self::Etcd(stream) => stream.renew().await,
        }
    }
}
