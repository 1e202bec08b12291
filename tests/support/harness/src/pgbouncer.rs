//! Debian's PgBouncer in front of a test's PostgreSQL, on a free port of the loopback interface.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::ports::free_port;
use crate::postgres::{Postgres, as_its_user, give_away};
use crate::within;

const PROGRAM: &str = "/usr/sbin/pgbouncer";
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Another process may take a free port first.
const START_ATTEMPTS: usize = 5;

/// A running pooler. It lets `postgres` in without a password.
#[derive(Debug)]
pub struct PgBouncer {
    home: TempDir,
    port: u16,
    child: Child,
}

impl PgBouncer {
    /// Starts one with these lines of `pgbouncer.ini`, such as `pool_mode = transaction`.
    #[track_caller]
    pub fn start(server: &Postgres, settings: &[&str]) -> Self {
        let mut output = String::new();
        for _ in 0..START_ATTEMPTS {
            let mut pooler = Self::spawn(server, settings);
            let ready = within(START_TIMEOUT, "PgBouncer is ready or exits", || {
                if pooler.child.try_wait().expect("the process is ours").is_some() {
                    return Some(false);
                }
                pooler.output().contains("process up").then_some(true)
            });
            if ready {
                return pooler;
            }
            output = pooler.output();
        }
        panic!("PgBouncer does not start:\n{output}");
    }

    fn spawn(server: &Postgres, settings: &[&str]) -> Self {
        let (home, port) =
            (TempDir::new().expect("a temporary directory can be made"), free_port());
        give_away(home.path());
        let config = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {port}\nunix_socket_dir =\nauth_type = trust\nauth_file = users\n{}\n",
            server.port(),
            settings.join("\n")
        );
        for (name, text) in [("pgbouncer.ini", config.as_str()), ("users", "\"postgres\" \"\"\n")] {
            fs::write(home.path().join(name), text).expect("its settings can be written");
            give_away(&home.path().join(name));
        }
        let log = File::create(home.path().join("output.log")).expect("its log can be written");
        let mut command = as_its_user(Path::new(PROGRAM));
        command.arg("pgbouncer.ini").current_dir(home.path()).stdin(Stdio::null()).stderr(log);
        Self { home, port, child: command.spawn().expect("PgBouncer is installed") }
    }

    /// [`Postgres::url`], through the pooler.
    pub fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    fn output(&self) -> String {
        fs::read_to_string(self.home.path().join("output.log")).unwrap_or_default()
    }
}

impl Drop for PgBouncer {
    #[allow(clippy::print_stderr)]
    fn drop(&mut self) {
        // Both fail only when it is gone already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- what PgBouncer said ---\n{}", self.output());
        }
    }
}
