//! What TLS and credentials cost, and what a 401 costs beside a refusal of the gate.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use hyper::Request;
use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Server, ask, json, slow_sync};
use leasehold_util::{pem, tls};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::connection::Connection;
use crate::drive::{self, Writer, closed_loops};
use crate::figures::{Figures, Spread, alternate};
use crate::leasehold::Leasehold;
use crate::requirement::{self, Ratio, Requirement};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// The least value of a ratio: `secured@64=0.8`, `denials=0.9`.
    #[arg(long)]
    require: Vec<Requirement>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    std::fs::create_dir_all(&args.dir)?;
    let (files, rounds) = (TempDir::new()?, args.rounds.get());
    command(args, files.path(), "generate certificates .")?;
    command(args, files.path(), "generate credential admin")?;
    let mut ratios = Vec::new();
    for connections in [1, 64] {
        let once =
            async |is_secured: &bool| cycles(args, files.path(), *is_secured, connections).await;
        let runs = alternate(&[true, false], rounds, once).await?;
        ratios.push(Ratio::of_rates(format!("secured@{connections}"), &runs[0], &runs[1]));
    }
    let runs = alternate(&[503, 401], rounds, async |status: &u16| {
        refusals(args, files.path(), *status).await
    })
    .await?;
    ratios.push(Ratio::new("denials", Spread::of_pairs(&runs[0], &runs[1], Figures::server_us)));
    println!("secured: cycles a second with TLS and a credential, against neither");
    println!("denials: the server's CPU time for a refusal of the gate, against that for a 401");
    requirement::print(&ratios);
    requirement::judge(&args.require, &ratios)
}

fn command(args: &Args, files: &Path, line: &str) -> anyhow::Result<String> {
    let output = clean_command(args.leasehold_bin.canonicalize()?)
        .current_dir(files)
        .args(line.split(' '))
        .output()?;
    ensure!(output.status.success(), "{line}: {}", text(&output.stderr));
    Ok(text(&output.stdout).trim().to_owned())
}

impl Writer for Leasehold {
    async fn write(&mut self) -> anyhow::Result<()> {
        let tokens = self.lock().await?;
        self.unlock(&tokens).await
    }
}

async fn cycles(
    args: &Args,
    files: &Path,
    is_secured: bool,
    connections: usize,
) -> anyhow::Result<Figures> {
    let mut builder = Server::builder(&args.leasehold_bin).inside(&args.dir);
    if is_secured {
        let flags = [
            ("--admin-credential-file", "admin"),
            ("--tls-cert", "node.pem"),
            ("--tls-key", "node.key"),
        ];
        builder = flags.iter().fold(builder.flag("--auth", "required"), |it, (name, file)| {
            it.flag(name, files.join(file).display())
        });
    }
    let server = builder.start();
    let (addr, mut writers) = (server.addr(), Vec::new());
    let create = format!(
        "credential create --role client --scope bench/ --server https://{addr} --server-ca ca.pem --credential-file admin"
    );
    let secret = is_secured.then(|| command(args, files, &create)).transpose()?;
    let config = Arc::new(tls::client(Some(
        pem::ca_certificates(&files.join("ca.pem")).map_err(anyhow::Error::msg)?,
    )));
    for nth in 0..connections {
        let connection = match &secret {
            None => Connection::open(addr).await?,
            Some(secret) => {
                let socket = TcpStream::connect(addr).await?;
                socket.set_nodelay(true)?;
                let stream = TlsConnector::from(Arc::clone(&config))
                    .connect(addr.ip().into(), socket)
                    .await?;
                Connection::over(stream, Some(format!("Bearer {secret}").try_into()?)).await?
            }
        };
        writers.push(Leasehold::over(connection, vec![format!("bench/{nth}")], nth));
    }
    closed_loops(writers, &[server.pid()], Duration::try_from_secs_f64(args.seconds)?).await
}

/// Asks, and expects this status.
struct Refused(Connection, u16, bytes::Bytes);

impl Writer for Refused {
    async fn write(&mut self) -> anyhow::Result<()> {
        let answer = self.0.exchange(Request::post("/v1/acquire-lock"), self.2.clone()).await?;
        ensure!(answer.status() == self.1, "{}: {}", answer.status(), text(answer.body()));
        Ok(())
    }
}

async fn refusals(args: &Args, files: &Path, status: u16) -> anyhow::Result<Figures> {
    let speed = files.join("speed");
    std::fs::write(&speed, "0")?;
    let server = Server::builder(&args.leasehold_bin)
        .inside(&args.dir)
        .env("LD_PRELOAD", &slow_sync(files))
        .env("SLOW_SYNC_FILE", &speed)
        .flag("--propose-queue-max", 1)
        .flag("--auth", if status == 401 { "required" } else { "off" })
        .start();
    // One acquire is in a sync that outlasts the run, and another takes the only seat.
    std::fs::write(&speed, ((args.seconds + 5.0) * 1e3).to_string())?;
    let mut ahead = Vec::new();
    let refused = (0..100).find(|nth| {
        let mut client = server.client();
        client.begin_acquire(&ask(&format!("bench/{nth}"), "w", 60_000));
        std::thread::sleep(Duration::from_millis(20));
        let is_refused = client.has_answer() && client.finish().status == status;
        ahead.push(client);
        is_refused
    });
    refused.context("the node refuses nothing")?;
    let (body, mut writers) = (json!(ask("bench/refused", "w", 60_000)).to_string(), Vec::new());
    for _ in 0..16 {
        writers.push(Refused(Connection::open(server.addr()).await?, status, body.clone().into()));
    }
    closed_loops(writers, &[server.pid()], Duration::try_from_secs_f64(args.seconds)?).await
}
