//! A blocking HTTP/1.1 client over one keep-alive connection.
//!
//! Unlike a library, it can send malformed bytes, disconnect during a wait, or never read.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use serde_json::Value;

use crate::Response;

/// Longer than the longest `wait_ms`, so only a hang exceeds it.
const TIMEOUT: Duration = Duration::from_secs(90);

/// It allows for three lost packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A node closes a connection that sends nothing in its first 5 s, and a busy test may take longer.
const UNUSED_MAX: Duration = Duration::from_secs(3);

/// One connection to one server.
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    addr: SocketAddr,
    /// A node without a leader has closed the connection.
    must_dial_again: bool,
    authority: Option<PathBuf>,
    is_unused: bool,
    tls: Option<Box<ClientConnection>>,
    unread: Vec<u8>,
    sent: Instant,
    authorization: Option<String>,
}

impl Client {
    /// Connects, or panics.
    #[track_caller]
    pub fn new(addr: SocketAddr) -> Self {
        Self::try_new(addr).unwrap_or_else(|error| panic!("connect to {addr}: {error}"))
    }

    /// Connects, for tests in which the server may be gone.
    pub fn try_new(addr: SocketAddr) -> io::Result<Self> {
        Self::connect_within(addr, CONNECT_TIMEOUT)
    }

    /// Like `try_new`, but gives up earlier if `timeout` is shorter than the usual time.
    pub fn connect_within(addr: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&addr, timeout.min(CONNECT_TIMEOUT))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self {
            stream,
            addr,
            must_dial_again: false,
            authority: None,
            is_unused: true,
            tls: None,
            unread: Vec::new(),
            sent: Instant::now(),
            authorization: None,
        })
    }

    /// Sends this credential with every request, or none.
    #[must_use]
    pub fn bearing(self, credential: Option<&str>) -> Self {
        Self { authorization: credential.map(|it| format!("Bearer {it}")), ..self }
    }

    /// Speaks TLS with a `localhost` whom this authority has signed. Without one, it stays plain.
    #[must_use]
    #[track_caller]
    pub fn trusting(self, authority: Option<&Path>) -> Self {
        let Some(authority) = authority else { return self };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::from_pem_file(authority));
        #[expect(deprecated, reason = "the build has only one provider, and this picks it")]
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let tls = ClientConnection::new(config.into(), "localhost".try_into().expect("a name"));
        Self {
            tls: Some(Box::new(tls.expect("the settings are sound"))),
            authority: Some(authority.to_owned()),
            ..self
        }
    }

    fn request(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
        let own = self.authorization.as_deref().map(|it| ("Authorization", it));
        request(method, path, &[headers, own.as_slice()].concat(), body)
    }

    /// Sets the read and write timeouts.
    pub fn patient_for(self, time: Duration) -> io::Result<Self> {
        self.stream.set_read_timeout(Some(time))?;
        self.stream.set_write_timeout(Some(time))?;
        Ok(self)
    }

    /// Posts JSON and reads the response.
    #[track_caller]
    pub fn post(&mut self, path: &str, body: &Value) -> Response {
        self.post_bytes(path, body.to_string().as_bytes())
    }

    /// Posts bytes that need not be JSON, or JSON that `Value` cannot hold.
    #[track_caller]
    pub fn post_bytes(&mut self, path: &str, body: &[u8]) -> Response {
        self.call("POST", path, &[("Content-Type", "application/json")], body)
    }

    /// Gets `path`, which must be encoded already.
    #[track_caller]
    pub fn get(&mut self, path: &str) -> Response {
        self.call("GET", path, &[], b"")
    }

    /// Sends any method with any headers.
    #[track_caller]
    pub fn call(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let answer = self.try_call(method, path, headers, body);
        answer.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Like `post`, but returns I/O errors.
    pub fn try_post(&mut self, path: &str, body: &Value) -> io::Result<Response> {
        self.try_call(
            "POST",
            path,
            &[("Content-Type", "application/json")],
            body.to_string().as_bytes(),
        )
    }

    /// Like `call`, but returns I/O errors.
    pub fn try_call(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<Response> {
        self.send_request(&self.request(method, path, headers, body))?;
        self.read()
    }

    /// Sends a POST and returns at once, so one thread can wait in many queues.
    #[track_caller]
    pub fn begin(&mut self, path: &str, body: &Value) {
        self.try_begin(path, body).unwrap_or_else(|error| panic!("POST {path}: {error}"));
    }

    /// Like `begin`, but returns I/O errors.
    pub fn try_begin(&mut self, path: &str, body: &Value) -> io::Result<()> {
        let headers = [("Content-Type", "application/json")];
        let bytes = self.request("POST", path, &headers, body.to_string().as_bytes());
        self.send_request(&bytes)
    }

    /// Reads the response to `begin`.
    #[track_caller]
    pub fn finish(&mut self) -> Response {
        self.read().unwrap_or_else(|error| panic!("no answer: {error}"))
    }

    /// Whether a response has begun to arrive. Does not block.
    pub fn has_answer(&mut self) -> bool {
        if !self.unread.is_empty() {
            return true;
        }
        let mut one = [0];
        self.stream.set_nonblocking(true).expect("a socket can be made non-blocking");
        let seen = self.stream.peek(&mut one);
        self.stream.set_nonblocking(false).expect("a socket can be made blocking");
        // EOF counts too: the next read reports it.
        seen.is_ok()
    }

    fn send_request(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.is_unused && self.sent.elapsed() > UNUSED_MAX {
            let timeout = self.stream.read_timeout()?.unwrap_or(TIMEOUT);
            self.stream = Self::try_new(self.addr)?.patient_for(timeout)?.stream;
        }
        self.send(bytes)
    }

    /// Sends bytes as they are.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.must_dial_again {
            let timeout = self.stream.read_timeout()?.unwrap_or(TIMEOUT);
            let new = Self::try_new(self.addr)?.patient_for(timeout)?;
            let authorization = self.authorization.take();
            *self = Self { authorization, ..new.trusting(self.authority.as_deref()) };
        }
        self.is_unused = false;
        self.sent = Instant::now();
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.stream).write_all(bytes),
            None => self.stream.write_all(bytes),
        }
    }

    /// Reads one response.
    pub fn read(&mut self) -> io::Result<Response> {
        loop {
            if let Some(answer) = self.parse()? {
                self.must_dial_again =
                    answer.status == 503 && answer.header("connection") == Some("close");
                return Ok(answer);
            }
            self.fill()?;
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        let mut chunk = [0; 16 * 1024];
        let read = match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.stream).read(&mut chunk),
            None => self.stream.read(&mut chunk),
        };
        match read? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            n => {
                self.unread.extend_from_slice(&chunk[..n]);
                Ok(())
            }
        }
    }

    fn parse(&mut self) -> io::Result<Option<Response>> {
        let mut slots = [httparse::EMPTY_HEADER; 64];
        let mut head = httparse::Response::new(&mut slots);
        let parsed = head.parse(&self.unread).map_err(io::Error::other)?;
        let httparse::Status::Complete(head_len) = parsed else { return Ok(None) };
        let headers: Vec<(String, String)> = head
            .headers
            .iter()
            .map(|h| (h.name.to_ascii_lowercase(), String::from_utf8_lossy(h.value).into_owned()))
            .collect();
        let status = head.code.unwrap_or_default();
        let find =
            |name: &str| headers.iter().find(|(key, _)| key == name).map(|(_, v)| v.as_str());
        let rest = &self.unread[head_len..];
        let (body, body_len) = if find("transfer-encoding") == Some("chunked") {
            let Some(whole) = dechunk(rest)? else { return Ok(None) };
            whole
        } else {
            let len = find("content-length").and_then(|v| v.parse().ok()).unwrap_or(0);
            if rest.len() < len {
                return Ok(None);
            }
            (rest[..len].to_vec(), len)
        };
        self.unread.drain(..head_len + body_len);
        Ok(Some(Response { status, headers, body, sent: self.sent, received: Instant::now() }))
    }
}

/// Returns a chunked body and its encoded length, or `None` while it is incomplete.
fn dechunk(mut rest: &[u8]) -> io::Result<Option<(Vec<u8>, usize)>> {
    let whole = rest.len();
    let mut body = Vec::new();
    loop {
        let parsed = httparse::parse_chunk_size(rest);
        let parsed = parsed.map_err(|_| io::Error::other("a broken chunk size"))?;
        let httparse::Status::Complete((start, size)) = parsed else { return Ok(None) };
        let end = start + size as usize;
        if rest.len() < end + 2 {
            return Ok(None);
        }
        body.extend_from_slice(&rest[start..end]);
        rest = &rest[end + 2..];
        if size == 0 {
            return Ok(Some((body, whole - rest.len())));
        }
    }
}

fn request(method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let mut bytes = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\n").into_bytes();
    for (name, value) in headers {
        bytes.extend_from_slice(format!("{name}: {value}\r\n").as_bytes());
    }
    if !body.is_empty() || method != "GET" {
        bytes.extend_from_slice(format!("Content-Length: {}\r\n", body.len()).as_bytes());
    }
    bytes.extend_from_slice(b"\r\n");
    bytes.extend_from_slice(body);
    bytes
}

/// Percent-encodes a query value.
pub fn encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}
