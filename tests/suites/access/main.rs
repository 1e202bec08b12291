//! Who gets in: credentials, scopes, sessions, TLS and cluster keys, on real nodes.

mod audit;
mod bindings;
mod closed;
mod commands;
mod credentials;
mod expiry;
mod exposure;
mod feed;
mod forms;
mod issuer;
mod issuers;
mod journal;
mod peers;
mod principals;
mod recipes;
mod sessions;
mod sso;
mod teams;
mod tls;
mod tokens;
mod walk;
mod withdrawal;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Output;
use std::time::Duration;

use leasehold_harness::process::{clean_command, text};
use leasehold_harness::{Builder, Client, Nodes, Server, Value, json, leasehold_bin, within};
use tempfile::TempDir;

const HOUR_MS: u64 = 3_600_000;
/// Only a hang exceeds it.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A directory with `admin`, `key` and the certificates in `tls`, made as an operator makes them.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(TempDir::new().expect("a directory"));
        for made in ["credential admin", "cluster-key key", "certificates tls"] {
            files.ok(&format!("generate {made}"));
        }
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn flag(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).expect("the file is there").trim().to_owned()
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path("new"), content).expect("written");
        std::fs::rename(self.path("new"), self.path(name)).expect("renamed");
    }

    fn run(&self, program: &str, line: &str) -> Output {
        clean_command(program)
            .current_dir(self.0.path())
            .args(line.split(' '))
            .output()
            .expect("it runs")
    }

    /// The output of a command that succeeds.
    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(leasehold_bin(), line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout).trim().to_owned()
    }

    /// Asserts that a command fails with all of these words.
    #[track_caller]
    fn fails(&self, line: &str, code: i32, words: &[&str]) {
        let output = self.run(leasehold_bin(), line);
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {said}");
        assert!(words.iter().all(|word| said.contains(word)), "{line}: {said}");
    }

    fn node(&self) -> Builder {
        Server::builder(leasehold_bin())
            .flag("--propose-delay-max-ms", HOUR_MS)
            .flag("--auth", "required")
            .flag("--admin-credential-file", self.flag("admin"))
    }

    fn nodes(&self) -> Nodes {
        Nodes::of(leasehold_bin())
            .flag("--propose-delay-max-ms", HOUR_MS)
            .flag("--auth", "required")
            .flag("--admin-credential-file", self.flag("admin"))
            .flag("--cluster-key-file", self.flag("key"))
    }
}

struct Credential {
    id: String,
    secret: String,
}

impl Credential {
    /// Has the admin make it, once the cluster knows credentials.
    #[track_caller]
    fn new(server: &Server, wanted: &Value) -> Self {
        let answer = within(TIMEOUT, "credentials can be made", || {
            Some(server.client().post("/v1/credentials", wanted)).filter(|it| it.status != 503)
        });
        let field = |name: &str| answer.ok()[name].as_str().unwrap_or_default().to_owned();
        Self { id: field("id"), secret: field("secret") }
    }

    #[track_caller]
    fn of(server: &Server, role: &str, principal: &str, scope: &str) -> Self {
        let scopes: Vec<_> = scope.split_whitespace().collect();
        Self::new(server, &json!({"role": role, "principal": principal, "scopes": scopes}))
    }

    fn at(&self, server: &Server) -> Client {
        server.client().bearing(Some(&self.secret))
    }

    #[track_caller]
    fn revoke(&self, server: &Server) -> Value {
        server.client().call("DELETE", &format!("/v1/credentials/{}", self.id), &[], b"").ok()
    }
}

/// Opens a stream, and returns its status and its lines.
fn stream(
    server: &Server,
    path: &str,
    header: &str,
) -> (u16, impl Iterator<Item = String> + use<>) {
    let mut socket = TcpStream::connect(server.addr()).expect("it listens");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a time-out");
    write!(socket, "GET {path} HTTP/1.0\r\nHost: localhost\r\n{header}\r\n\r\n").expect("sent");
    let mut lines = BufReader::new(socket).lines().map(|line| line.expect("it does not hang"));
    let status = lines.next().and_then(|line| line.split(' ').nth(1)?.parse().ok());
    (status.expect("a status"), lines)
}

fn open_page(server: &Server, page: &str, cookie: &str) -> leasehold_harness::Response {
    server.client().bearing(None).call("GET", &format!("/ui/{page}"), &[("Cookie", cookie)], b"")
}

/// The `name=value` of a session.
#[track_caller]
fn sign_in(server: &Server, secret: &str) -> String {
    let form = ("Content-Type", "application/x-www-form-urlencoded");
    let answer = server.client().bearing(None).call(
        "POST",
        "/ui/sign-in",
        &[form],
        format!("secret={secret}").as_bytes(),
    );
    let cookie = answer.header("set-cookie").unwrap_or_else(|| panic!("no cookie: {answer}"));
    cookie.split(';').next().unwrap_or_default().to_owned()
}
