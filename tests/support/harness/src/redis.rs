//! A Redis process on data that outlives it.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::certificate::{self, CERTIFICATE, KEY};
use crate::ports::free_port;
use crate::process;
use crate::within;

/// A loaded machine may take seconds for a start that takes a tenth of one when it is idle.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Names the server to run when it is not the `redis-server` of the machine.
const BINARY: &str = "LEASEHOLD_REDIS_BIN";

/// How to start a Redis. By default it syncs every write.
#[derive(Debug, Clone)]
pub struct Builder {
    settings: Vec<(String, String)>,
    /// The names in its certificate, with TLS.
    names: Option<String>,
}

impl Builder {
    /// Gives a setting of `redis.conf` a value.
    #[must_use]
    pub fn setting(mut self, name: &str, value: impl ToString) -> Self {
        self.settings.retain(|(known, _)| known != name);
        self.settings.push((name.to_owned(), value.to_string()));
        self
    }

    /// Adds a TLS port with a self-signed certificate for `names`.
    #[must_use]
    pub fn tls(mut self, names: &str) -> Self {
        self.names = Some(names.to_owned());
        self
    }

    /// Starts it and waits until it answers.
    #[track_caller]
    pub fn start(self) -> Redis {
        let home = TempDir::new().expect("a temporary directory can be made");
        fs::create_dir(home.path().join("data")).expect("a fresh directory can be written");
        if let Some(names) = &self.names {
            certificate::make(home.path(), names);
        }
        let process = Process::start(&self, home.path());
        Redis { process: Some(process), builder: self, home }
    }
}

/// A Redis, running or dead, together with its data.
#[derive(Debug)]
pub struct Redis {
    /// Dropped before `home`, which holds its log.
    process: Option<Process>,
    builder: Builder,
    home: TempDir,
}

impl Redis {
    /// The builder, with durable defaults.
    pub fn builder() -> Builder {
        let builder = Builder { settings: Vec::new(), names: None };
        builder.setting("appendonly", "yes").setting("appendfsync", "always").setting("save", "")
    }

    /// Starts a durable server.
    #[track_caller]
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// Where it listens. Every start has a port of its own.
    #[track_caller]
    pub fn addr(&self) -> SocketAddr {
        self.running().addr
    }

    /// `addr` in the form that clients take.
    #[track_caller]
    pub fn url(&self) -> String {
        format!("redis://{}/", self.addr())
    }

    /// `url` of the port that speaks TLS.
    #[track_caller]
    pub fn tls_url(&self) -> String {
        format!("rediss://{}/", self.running().tls.expect("it was started with TLS"))
    }

    /// The certificate of one that was started with TLS.
    pub fn authority(&self) -> PathBuf {
        self.home.path().join(CERTIFICATE)
    }

    /// Where its append-only files are.
    pub fn data_dir(&self) -> PathBuf {
        self.home.path().join("data")
    }

    /// Its process id.
    #[track_caller]
    pub fn pid(&self) -> u32 {
        self.running().child.id()
    }

    /// Kills it with SIGKILL.
    #[track_caller]
    pub fn kill9(&mut self) {
        let mut process = self.process.take().expect("the Redis runs");
        process.child.kill().expect("the process is ours");
        process.child.wait().expect("the process is ours");
    }

    /// Starts it again on the same data and waits until it answers.
    #[track_caller]
    pub fn restart(&mut self) {
        assert!(self.process.is_none(), "the Redis still runs");
        self.process = Some(Process::start(&self.builder, self.home.path()));
    }

    /// Suspends it. Its sockets still buffer input.
    #[track_caller]
    pub fn freeze(&self) {
        process::freeze(self.pid());
    }

    /// Resumes it.
    #[track_caller]
    pub fn thaw(&self) {
        process::signal(self.pid(), Signal::CONT);
    }

    #[track_caller]
    fn running(&self) -> &Process {
        self.process.as_ref().expect("the Redis runs")
    }
}

#[derive(Debug)]
struct Process {
    child: Child,
    addr: SocketAddr,
    tls: Option<SocketAddr>,
    output: PathBuf,
}

impl Process {
    #[track_caller]
    fn start(builder: &Builder, home: &Path) -> Self {
        let output = home.join("output.log");
        let mut process = Self::spawn(builder, home, &output);
        let is_ready = within(START_TIMEOUT, "Redis answers or exits", || process.settled());
        assert!(is_ready, "Redis did not start:\n{}", process.output());
        process
    }

    fn spawn(builder: &Builder, home: &Path, output: &Path) -> Self {
        let file = File::create(output).expect("the output file can be written");
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let binary = std::env::var_os(BINARY).unwrap_or_else(|| "redis-server".into());
        let mut command = Command::new(&binary);
        command.args(["--bind", "127.0.0.1", "--port"]).arg(addr.port().to_string());
        command.arg("--dir").arg(home.join("data"));
        let tls =
            builder.names.as_ref().map(|_| SocketAddr::from((Ipv4Addr::LOCALHOST, free_port())));
        if let Some(addr) = tls {
            command.arg("--tls-port").arg(addr.port().to_string());
            command.args(["--tls-auth-clients", "no"]);
            for (name, file) in [("cert", CERTIFICATE), ("key", KEY), ("ca-cert", CERTIFICATE)] {
                command.arg(format!("--tls-{name}-file")).arg(home.join(file));
            }
        }
        for (name, value) in &builder.settings {
            command.arg(format!("--{name}")).arg(value);
        }
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a file handle can be shared"))
            .stderr(file);
        let child = command.spawn().unwrap_or_else(|e| panic!("{}: {e}", binary.display()));
        Self { child, addr, tls, output: output.to_owned() }
    }

    /// Whether it is ready (true) or has exited (false). `None` while it starts.
    fn settled(&mut self) -> Option<bool> {
        if self.child.try_wait().expect("the process is ours").is_some() {
            return Some(false);
        }
        let announced = self.output().contains("eady to accept connections");
        (announced && answers(self.addr)).then_some(true)
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.output).unwrap_or_default()).into_owned()
    }
}

impl Drop for Process {
    #[allow(clippy::print_stderr)]
    fn drop(&mut self) {
        // Both fail only when it is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- what Redis said ---\n{}", self.output());
        }
    }
}

/// A server that still loads its data answers with an error instead.
fn answers(addr: SocketAddr) -> bool {
    let ask = || {
        let mut stream = TcpStream::connect(addr)?;
        stream.set_read_timeout(Some(START_TIMEOUT))?;
        stream.write_all(b"PING\r\n")?;
        let mut answer = [0; 5];
        stream.read_exact(&mut answer)?;
        std::io::Result::Ok(answer == *b"+PONG")
    };
    ask().unwrap_or(false)
}
