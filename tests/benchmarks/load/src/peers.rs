//! The other processes of a comparison. Each is killed on drop.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use leasehold_harness::process::clean_command;
use leasehold_harness::{Client, free_ports, within};
use tempfile::TempDir;

use crate::drive::Service;
use crate::session::Target;
use crate::zookeeper::SESSION_MS;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The first line that a program prints for `--version`.
pub(crate) fn version(binary: &Path) -> anyhow::Result<String> {
    let output = Command::new(binary).arg("--version").output()?;
    Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned())
}

/// A running peer.
#[derive(Debug)]
pub(crate) struct Peer {
    child: Child,
    pub(crate) addr: SocketAddr,
    _data: Option<TempDir>,
}

impl Peer {
    /// Members of one etcd cluster with their data below `dir`, syncing as they do by default.
    pub(crate) fn etcd(binary: &Path, dir: &Path, size: usize) -> anyhow::Result<Vec<Self>> {
        let peers: Vec<_> = free_ports(size as u64).into_iter().map(|it| (it, it)).collect();
        Self::etcd_at(binary, dir, &peers)
    }

    /// The same for members that are dialled at the first of their addresses and listen at the second.
    pub(crate) fn etcd_at(
        binary: &Path,
        dir: &Path,
        peers: &[(SocketAddr, SocketAddr)],
    ) -> anyhow::Result<Vec<Self>> {
        let named =
            peers.iter().enumerate().map(|(n, (dialled, _))| format!("m{n}=http://{dialled}"));
        let cluster = named.collect::<Vec<_>>().join(",");
        let start = |(n, peer)| Self::etcd_member(binary, dir, &format!("m{n}"), peer, &cluster);
        let members =
            peers.iter().copied().enumerate().map(start).collect::<anyhow::Result<Vec<_>>>()?;
        members.iter().for_each(|member| member.ready("/health"));
        Ok(members)
    }

    fn etcd_member(
        binary: &Path,
        dir: &Path,
        name: &str,
        (dialled, peer): (SocketAddr, SocketAddr),
        cluster: &str,
    ) -> anyhow::Result<Self> {
        let data = TempDir::with_prefix_in("etcd-", dir)?;
        let addr = free_ports(1)[0];
        let (client_url, peer_url) = (format!("http://{addr}"), format!("http://{peer}"));
        let child = Command::new(binary)
            .arg("--data-dir")
            .arg(data.path().join("data"))
            .args(["--name", name, "--log-level", "error"])
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url])
            .args(["--initial-advertise-peer-urls", &format!("http://{dialled}")])
            .args(["--initial-cluster", cluster])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("start {}", binary.display()))?;
        Ok(Self { child, addr, _data: Some(data) })
    }

    /// Starts a Redis that syncs before it answers, and prints its settings.
    pub(crate) fn redis(binary: &Path, dir: &Path) -> anyhow::Result<Self> {
        let (data, addr) = (TempDir::with_prefix_in("redis-", dir)?, free_ports(1)[0]);
        let settings = ["appendonly yes", "appendfsync always", "save \"\""];
        let place = format!("bind {}\nport {}\n", addr.ip(), addr.port());
        std::fs::write(data.path().join("redis.conf"), place + &settings.join("\n"))?;
        let mut command = Command::new(std::path::absolute(binary)?);
        let peer = Self::start_in(data, addr, command.arg("redis.conf"))?;
        peer.answers("PING\r\n", "+PONG");
        println!("{}: {}", version(binary)?, settings.join(", "));
        Ok(peer)
    }

    /// Starts a ZooKeeper that syncs before it answers, and prints its settings.
    pub(crate) fn zookeeper(jar: &Path, dir: &Path) -> anyhow::Result<Self> {
        let (data, addr) = (TempDir::with_prefix_in("zookeeper-", dir)?, free_ports(1)[0]);
        let session = format!("maxSessionTimeout={SESSION_MS}");
        let settings = ["forceSync=yes", "maxClientCnxns=0", "admin.enableServer=false", &session];
        let (ip, port) = (addr.ip(), addr.port());
        let place = format!("dataDir=./data\nclientPortAddress={ip}\nclientPort={port}\n");
        std::fs::write(data.path().join("zoo.cfg"), place + &settings.join("\n"))?;
        let mut command = Command::new("java");
        command.arg("-cp").arg(std::path::absolute(jar)?);
        command.args(["org.apache.zookeeper.server.ZooKeeperServerMain", "./zoo.cfg"]);
        let peer = Self::start_in(data, addr, &mut command)?;
        let about = peer.answers("srvr", "Zookeeper version: ");
        let version = about.split(['-', ',']).next().unwrap_or_default();
        println!("ZooKeeper {version}: {}", settings.join(", "));
        Ok(peer)
    }

    /// The servers of one ZooKeeper ensemble, with the timing of its sample configuration.
    pub(crate) fn zookeeper_ensemble(
        jar: &Path,
        dir: &Path,
        size: u64,
    ) -> anyhow::Result<Vec<Self>> {
        let mut settings = "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=./data\n".to_owned();
        settings += "maxClientCnxns=0\nadmin.enableServer=false\nclientPortAddress=127.0.0.1\n";
        settings += &format!("forceSync=yes\nmaxSessionTimeout={SESSION_MS}\n");
        for (id, ports) in (1..).zip(free_ports(2 * size).chunks(2)) {
            settings += &format!("server.{id}={}:{}\n", ports[0], ports[1].port());
        }
        let start = |(id, addr): (u64, SocketAddr)| {
            let data = TempDir::with_prefix_in("zookeeper-", dir)?;
            std::fs::create_dir(data.path().join("data"))?;
            std::fs::write(data.path().join("data/myid"), id.to_string())?;
            std::fs::write(
                data.path().join("zoo.cfg"),
                format!("{settings}clientPort={}", addr.port()),
            )?;
            let mut command = Command::new("java");
            command.arg("-cp").arg(std::path::absolute(jar)?);
            command.args(["org.apache.zookeeper.server.quorum.QuorumPeerMain", "./zoo.cfg"]);
            Self::start_in(data, addr, &mut command)
        };
        let servers = (1..).zip(free_ports(size)).map(start).collect::<anyhow::Result<Vec<_>>>()?;
        for server in &servers {
            server.zookeeper_mode();
        }
        Ok(servers)
    }

    /// Waits until the server has a role.
    pub(crate) fn zookeeper_mode(&self) -> String {
        self.answers("srvr", "Mode: ")
    }

    fn start_in(data: TempDir, addr: SocketAddr, command: &mut Command) -> anyhow::Result<Self> {
        command.current_dir(&data).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child =
            command.spawn().with_context(|| format!("start {:?}", command.get_program()))?;
        Ok(Self { child, addr, _data: Some(data) })
    }

    /// Asks until a line of the answer begins with `start`, and returns the rest of that line.
    fn answers(&self, question: &str, start: &str) -> String {
        within(TIMEOUT, &format!("the peer answers {start:?}"), || {
            let mut stream = TcpStream::connect(self.addr).ok()?;
            stream.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
            stream.write_all(question.as_bytes()).ok()?;
            let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
            lines.find_map(|line| line.strip_prefix(start).map(str::to_owned))
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn service(&self, target: Target) -> Service {
        Service::new(target, vec![self.addr], vec![self.pid()])
    }

    /// Runs this program's `constant` command in a separate process.
    pub(crate) fn constant(sync_in: Option<&Path>) -> anyhow::Result<Self> {
        let addr = free_ports(1)[0];
        let child = Command::new(std::env::current_exe()?)
            .args(["constant", "--listen", &addr.to_string()])
            .args(sync_in.into_iter().flat_map(|dir| ["--sync-in".as_ref(), dir]))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()?;
        let peer = Self { child, addr, _data: None };
        peer.ready("/readyz");
        Ok(peer)
    }

    /// Starts a fence proxy whose upstream serves `/ready`. The tokens are invented, so it does not
    /// check them.
    pub(crate) fn fence_proxy(
        binary: &Path,
        upstream: &str,
        service: SocketAddr,
    ) -> anyhow::Result<Self> {
        let (data, addr) = (TempDir::with_prefix("fence-proxy-")?, free_ports(1)[0]);
        let child = clean_command(binary)
            .args(["fence-proxy", "--check-tokens", "off", "--upstream", upstream])
            .args(["--listen", &addr.to_string(), "--server", &format!("http://{service}")])
            .arg("--data-dir")
            .arg(data.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("start {}", binary.display()))?;
        let peer = Self { child, addr, _data: Some(data) };
        peer.ready("/ready");
        Ok(peer)
    }

    fn ready(&self, path: &str) {
        within(TIMEOUT, "the peer is ready", || {
            let answer = Client::try_new(self.addr).ok()?.try_call("GET", path, &[], b"").ok()?;
            (answer.status == 200).then_some(())
        });
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        // Both fail only if the process has exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
