//! A private HAProxy with the defaults of the installed package.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::NamedTempFile;

use crate::{free_ports, within};

const PACKAGED: &str = "/etc/haproxy/haproxy.cfg";

/// An HAProxy process, killed on drop.
#[derive(Debug)]
pub struct Haproxy {
    child: Child,
    addr: SocketAddr,
}

impl Haproxy {
    /// Starts it with the packaged `defaults` and the section that `section` writes for an address.
    #[track_caller]
    pub fn start(section: impl Fn(SocketAddr) -> String) -> Self {
        // Another test may take the free port first.
        let started = (0..10).find_map(|_| Self::try_start(&section));
        started.expect("HAProxy starts on one of ten free ports")
    }

    fn try_start(section: &dyn Fn(SocketAddr) -> String) -> Option<Self> {
        let addr = free_ports(1)[0];
        let file = NamedTempFile::new().expect("a temporary file can be made");
        let global = "global\n maxconn 200\n noreuseport";
        let text = format!("{global}\ndefaults\n{}\n{}\n", defaults(), section(addr));
        fs::write(&file, text).expect("it fits");
        let child = Command::new("haproxy")
            .args(["-db", "-f"])
            .arg(file.path())
            .stdin(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("haproxy is needed for this test: {error}"));
        let mut haproxy = Self { child, addr };
        let up = within(Duration::from_secs(30), "HAProxy answers or exits", || {
            if haproxy.child.try_wait().expect("the process is ours").is_some() {
                return Some(false);
            }
            TcpStream::connect(addr).is_ok().then_some(true)
        });
        up.then_some(haproxy)
    }

    /// Where it listens.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }
}

impl Drop for Haproxy {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The packaged `defaults` without logging. The `global` section names the system's own sockets.
fn defaults() -> String {
    let text = fs::read_to_string(PACKAGED)
        .unwrap_or_else(|error| panic!("haproxy is needed for this test: {PACKAGED}: {error}"));
    let section = text.lines().skip_while(|line| !line.starts_with("defaults")).skip(1);
    let section = section.take_while(|line| !line.starts_with(char::is_alphabetic));
    section.filter(|line| !line.contains("log")).collect::<Vec<_>>().join("\n")
}
