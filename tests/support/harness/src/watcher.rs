//! A watch client that reads server-sent events and resumes after a disconnect.
//!
//! Unlike a library, it can cut the stream at any byte or stop reading.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::Value;

/// Far above the heartbeat interval of an idle stream.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A watch and its position.
#[derive(Debug)]
pub struct Watcher {
    addr: SocketAddr,
    query: String,
    seen: Option<String>,
    narrow: bool,
    credential: Option<String>,
    stream: Option<Stream>,
}

/// An item of a watch stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchItem {
    /// A change.
    Event(Value),
    /// The changes in the revisions `(from, to]` are no longer available.
    Gap(u64, u64),
}

impl WatchItem {
    /// Returns the event. Panics on a gap.
    #[track_caller]
    pub fn event(self) -> Value {
        match self {
            Self::Event(event) => event,
            Self::Gap(from, to) => panic!("a gap from {from} to {to}"),
        }
    }
}

#[derive(Debug)]
struct Stream {
    socket: TcpStream,
    raw: Vec<u8>,
    in_body: bool,
    text: Vec<u8>,
}

impl Watcher {
    /// Watches `query` after the revision `from`, or from the time of connecting.
    pub fn new(addr: SocketAddr, query: &str, from: Option<u64>) -> Self {
        let seen = from.map(|from| from.to_string());
        Self { addr, query: query.to_owned(), seen, narrow: false, credential: None, stream: None }
    }

    /// Sends this credential, if there is one.
    #[must_use]
    pub fn bearing(mut self, credential: Option<&str>) -> Self {
        self.credential = credential.map(str::to_owned);
        self
    }

    /// Uses a tiny receive buffer, so the server notices a stalled reader after a few kilobytes.
    #[must_use]
    pub fn narrow(mut self) -> Self {
        self.narrow = true;
        self
    }

    /// Reconnects with the default receive buffer and discards unread data.
    #[must_use]
    pub fn widened(mut self) -> Self {
        self.narrow = false;
        self.cut();
        self
    }

    /// Resumes at another address.
    pub fn moved_to(&mut self, addr: SocketAddr) {
        self.addr = addr;
        self.stream = None;
    }

    /// The last revision seen.
    pub fn position(&self) -> Option<u64> {
        self.seen.as_ref().map(|seen| seen.parse().expect("revisions are numbers to the server"))
    }

    /// Connects now instead of at the first read.
    #[track_caller]
    pub fn connect(&mut self) {
        self.try_connect().unwrap_or_else(|error| panic!("watch at {}: {error}", self.addr));
        // A stream begins with its revision.
        while self.seen.is_none() {
            self.read(Instant::now() + TIMEOUT).expect("the stream says where it is");
        }
    }

    fn try_connect(&mut self) -> io::Result<()> {
        let socket = TcpStream::connect_timeout(&self.addr, TIMEOUT)?;
        if self.narrow {
            rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 4 << 10)?;
        }
        let mut head = format!("GET /v1/watch?{} HTTP/1.1\r\nHost: localhost\r\n", self.query);
        if let Some(seen) = &self.seen {
            head.push_str(&format!("Last-Event-ID: {seen}\r\n"));
        }
        if let Some(credential) = &self.credential {
            head.push_str(&format!("Authorization: Bearer {credential}\r\n"));
        }
        (&socket).write_all(format!("{head}\r\n").as_bytes())?;
        self.stream = Some(Stream { socket, raw: Vec::new(), in_body: false, text: Vec::new() });
        Ok(())
    }

    /// Disconnects and discards unread data.
    pub fn cut(&mut self) {
        self.stream = None;
    }

    /// Disconnects in the middle of an event. Returns false and stays connected if no event begins
    /// within `time`.
    pub fn cut_amid(&mut self, time: Duration) -> bool {
        let deadline = Instant::now() + time;
        let begun = self.stream.as_mut().is_some_and(|stream| stream.read_a_part(deadline).is_ok());
        if begun {
            self.cut();
        }
        begun
    }

    /// Waits for the next item, reconnecting as needed.
    #[track_caller]
    pub fn wait(&mut self) -> WatchItem {
        self.next_within(TIMEOUT).expect("something is told in time")
    }

    /// Collects the events up to the revision `last`. Panics on a gap.
    #[track_caller]
    pub fn follow(&mut self, last: u64) -> Vec<Value> {
        let mut events = Vec::new();
        while self.position() < Some(last) {
            events.push(self.wait().event());
        }
        events
    }

    /// Like `wait`, but returns `None` after `time`.
    #[track_caller]
    pub fn next_within(&mut self, time: Duration) -> Option<WatchItem> {
        let deadline = Instant::now() + time;
        loop {
            let connected = if self.stream.is_none() { self.try_connect() } else { Ok(()) };
            match connected.and_then(|()| self.read(deadline)) {
                Ok(Some(item)) => return Some(item),
                Ok(None) => {}
                Err(error) if is_timeout(&error) => return None,
                Err(_) => {
                    self.cut();
                    std::thread::sleep(Duration::from_millis(20));
                }
            }
            if Instant::now() >= deadline {
                return None;
            }
        }
    }

    /// Reads one block of the stream. Returns `None` for a block without data.
    fn read(&mut self, deadline: Instant) -> io::Result<Option<WatchItem>> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let block = stream.block(deadline)?;
        let field = |name: &str| {
            let lines = block.lines();
            lines.filter_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).next_back()
        };
        if let Some(id) = field("id") {
            self.seen = Some(id.to_owned());
        }
        let Some(data) = field("data") else { return Ok(None) };
        let data: Value = serde_json::from_str(data).map_err(io::Error::other)?;
        let number = |name: &str| data[name].as_str().and_then(|text| text.parse().ok());
        Ok(Some(match (field("event"), number("from"), number("to")) {
            (Some("gap"), Some(from), Some(to)) => WatchItem::Gap(from, to),
            _ => WatchItem::Event(data),
        }))
    }
}

impl Stream {
    /// The text up to the next empty line.
    fn block(&mut self, deadline: Instant) -> io::Result<String> {
        loop {
            if let Some(end) = self.text.windows(2).position(|pair| pair == b"\n\n") {
                let block: Vec<u8> = self.text.drain(..end + 2).collect();
                return String::from_utf8(block).map_err(io::Error::other);
            }
            if !self.unpack()? {
                self.fill(deadline, 16 << 10)?;
            }
        }
    }

    /// Reads until the buffer holds a partial chunk.
    fn read_a_part(&mut self, deadline: Instant) -> io::Result<()> {
        loop {
            while self.unpack()? {}
            if self.in_body && !self.raw.is_empty() {
                return Ok(());
            }
            self.fill(deadline, 64)?;
        }
    }

    /// Moves one complete chunk into `text`. Returns false if there is none.
    fn unpack(&mut self) -> io::Result<bool> {
        if !self.in_body {
            let Some(end) = self.raw.windows(4).position(|four| four == b"\r\n\r\n") else {
                return Ok(false);
            };
            let head: Vec<u8> = self.raw.drain(..end + 4).collect();
            if !head.starts_with(b"HTTP/1.1 200") {
                if head.starts_with(b"HTTP/1.1 503") {
                    return Err(io::Error::other("it cannot be watched now"));
                }
                let head = String::from_utf8_lossy(&head).into_owned();
                panic!("no stream but: {head}");
            }
            self.in_body = true;
        }
        let parsed = httparse::parse_chunk_size(&self.raw);
        let parsed = parsed.map_err(|_| io::Error::other("a broken chunk size"))?;
        let httparse::Status::Complete((start, size)) = parsed else { return Ok(false) };
        let end = start + size as usize;
        if self.raw.len() < end + 2 {
            return Ok(false);
        }
        if size == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.text.extend_from_slice(&self.raw[start..end]);
        self.raw.drain(..end + 2);
        Ok(true)
    }

    fn fill(&mut self, deadline: Instant, at_most: usize) -> io::Result<()> {
        let left = deadline.saturating_duration_since(Instant::now());
        self.socket.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
        let mut bytes = [0; 16 << 10];
        match self.socket.read(&mut bytes[..at_most])? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            n => {
                self.raw.extend_from_slice(&bytes[..n]);
                Ok(())
            }
        }
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}
