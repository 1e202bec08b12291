//! An nginx of its own for a test: storage with the methods of WebDAV, or a reverse proxy.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::ports::free_port;
use crate::{certificate, within};

const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes the content of the `http` block for a directory and an address.
type Site<'a> = &'a dyn Fn(&str, SocketAddr) -> String;

/// A running nginx with a temporary directory.
#[derive(Debug)]
pub struct Nginx {
    child: Child,
    home: TempDir,
    addr: SocketAddr,
    scheme: &'static str,
}

impl Nginx {
    /// Starts it on a free port and waits until it answers.
    #[track_caller]
    pub fn start() -> Self {
        Self::start_as("http", &|root, addr| storage(root, addr, ""))
    }

    /// Starts it with TLS and a self-signed certificate.
    #[track_caller]
    pub fn start_tls() -> Self {
        Self::start_as("https", &|root, addr| {
            let tls = format!(
                "ssl; ssl_certificate {root}/certificate.pem; ssl_certificate_key {root}/key.pem"
            );
            storage(root, addr, &tls)
        })
    }

    /// Starts it with the content of the `http` block that `site` writes for an address.
    #[track_caller]
    pub fn serving(site: impl Fn(SocketAddr) -> String) -> Self {
        // What Debian's nginx.conf changes about how answers are sent.
        let packaged = "sendfile on; tcp_nopush on; gzip on;";
        Self::start_as("http", &|_, addr| format!("{packaged}\n{}", site(addr)))
    }

    #[track_caller]
    fn start_as(scheme: &'static str, site: Site<'_>) -> Self {
        Self::try_start(free_port(), scheme, site).expect("nginx starts")
    }

    fn try_start(port: u16, scheme: &'static str, site: Site<'_>) -> Option<Self> {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let home = TempDir::new().expect("a temporary directory can be made");
        let root = home.path().display().to_string();
        fs::create_dir(home.path().join("files")).expect("a directory can be made");
        fs::write(home.path().join("nginx.conf"), configuration(&root, &site(&root, addr)))
            .expect("it fits");
        if scheme == "https" {
            certificate::make(home.path(), "IP:127.0.0.1");
        }
        let child = Command::new("nginx")
            .args(["-e", "error.log", "-p", &root, "-c", "nginx.conf"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("nginx is needed for this test: {error}"));
        let mut nginx = Self { child, home, addr, scheme };
        let up = within(START_TIMEOUT, "nginx answers or exits", || {
            if nginx.child.try_wait().expect("the process is ours").is_some() {
                return Some(false);
            }
            TcpStream::connect(addr).is_ok().then_some(true)
        });
        up.then_some(nginx)
    }

    /// Where it listens.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Its base URL.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.addr)
    }

    /// Its certificate, in PEM.
    pub fn authority(&self) -> PathBuf {
        self.home.path().join("certificate.pem")
    }

    /// Where it keeps what is put under `/name`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.home.path().join("files").join(name)
    }

    /// What it has stored under `/name`.
    pub fn stored(&self, name: &str) -> Option<Vec<u8>> {
        fs::read(self.file(name)).ok()
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // It has no worker processes.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// One process, everything in its own directory, nothing written to a log.
fn configuration(root: &str, site: &str) -> String {
    let temp = |name: &str| format!("{name}_temp_path {root}/{name};");
    let temps = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(temp).join("\n  ");
    format!(
        "daemon off;
master_process off;
pid {root}/pid;
events {{ worker_connections 4096; }}
http {{
  access_log off;
  {temps}
  {site}
}}
"
    )
}

fn storage(root: &str, addr: SocketAddr, tls: &str) -> String {
    format!(
        "server {{
    listen {addr} backlog=4096 {tls};
    client_max_body_size 0;
    absolute_redirect off;
    root {root}/files;
    location / {{
      dav_methods PUT DELETE MKCOL COPY MOVE;
      create_full_put_path on;
    }}
  }}"
    )
}
