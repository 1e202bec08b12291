//! TCP relays that put a distance, or a fault, in front of each node. They need no privilege.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::free_ports;

/// The reads that may be on their way in one direction. A sender then has to wait.
const ON_THE_WAY_MAX: usize = 4_096;

/// One relay for each node, with ids from 1. They stop accepting on drop.
#[derive(Debug)]
pub struct Relays(Vec<Arc<Relay>>);

#[derive(Debug)]
struct Relay {
    outside: SocketAddr,
    inside: SocketAddr,
    conditions: Mutex<Conditions>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Conditions {
    round_trip: Duration,
    /// Connections of an earlier generation pass nothing on, not even their end.
    generation: u64,
    /// A connection goes silent at a longer message to the node.
    bytes_max: Option<usize>,
    refuses: bool,
    is_stopped: bool,
}

impl Relays {
    /// Starts the relays for `size` nodes.
    pub fn start(size: u64, round_trip: Duration) -> Self {
        let start = |ports: &[SocketAddr]| {
            let conditions = Mutex::new(Conditions { round_trip, ..Conditions::default() });
            let relay = Arc::new(Relay { outside: ports[0], inside: ports[1], conditions });
            let listener = TcpListener::bind(relay.outside).expect("the port is reserved");
            let accepting = Arc::clone(&relay);
            thread::spawn(move || accepting.accept(&listener));
            relay
        };
        Self(free_ports(2 * size).chunks(2).map(start).collect())
    }

    /// For each node, where its peers dial it and where it has to listen.
    pub fn addresses(&self) -> Vec<(SocketAddr, SocketAddr)> {
        self.0.iter().map(|relay| (relay.outside, relay.inside)).collect()
    }

    /// Changes the distance between all nodes.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.0.iter().for_each(|relay| relay.conditions().round_trip = round_trip);
    }

    /// Silences all open connections, as a firewall does that has lost its state.
    pub fn forget_connections(&self) {
        self.0.iter().for_each(|relay| relay.conditions().generation += 1);
    }

    /// Silences each connection at its first longer message to this node, as a wrong MTU does.
    pub fn drop_above(&self, id: u64, bytes: usize) {
        self.0[id as usize - 1].conditions().bytes_max = Some(bytes);
    }

    /// Closes every connection to this node, old or new. The node can still call the others.
    pub fn refuse(&self, id: u64) {
        self.0[id as usize - 1].conditions().refuses = true;
    }

    /// Undoes [`Self::refuse`].
    pub fn admit(&self, id: u64) {
        self.0[id as usize - 1].conditions().refuses = false;
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        for relay in &self.0 {
            relay.conditions().is_stopped = true;
            // This wakes the thread that accepts.
            let _ = TcpStream::connect(relay.outside);
        }
    }
}

impl Relay {
    fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.conditions.lock().expect("no relay has panicked")
    }

    fn accept(self: Arc<Self>, listener: &TcpListener) {
        for caller in listener.incoming().take_while(|_| !self.conditions().is_stopped) {
            // If the node is down, its caller sees the connection close.
            let _ = caller.and_then(|caller| self.connect(caller));
        }
    }

    fn connect(self: &Arc<Self>, caller: TcpStream) -> io::Result<()> {
        let node = Arc::new(TcpStream::connect(self.inside)?);
        let caller = Arc::new(caller);
        for (from, to, is_inbound) in [(&caller, &node, true), (&node, &caller, false)] {
            to.set_nodelay(true)?;
            let (relay, from, to) = (Arc::clone(self), Arc::clone(from), Arc::clone(to));
            thread::spawn(move || relay.pass_on(&from, to, is_inbound));
        }
        Ok(())
    }

    /// Passes bytes on late, without slowing those behind them.
    fn pass_on(&self, mut from: &TcpStream, to: Arc<TcpStream>, is_inbound: bool) {
        let (send, on_the_way) = mpsc::sync_channel(ON_THE_WAY_MAX);
        thread::spawn(move || deliver(&on_the_way, &to));
        let generation = self.conditions().generation;
        let mut buffer = vec![0; 64 << 10];
        let mut is_silent = false;
        loop {
            let count = from.read(&mut buffer).unwrap_or(0);
            let now = *self.conditions();
            let count = if now.refuses { 0 } else { count };
            is_silent |= now.generation != generation;
            is_silent |= is_inbound && now.bytes_max.is_some_and(|max| count > max);
            let due = Instant::now() + now.round_trip / 2;
            let is_closed = !is_silent && send.send((due, buffer[..count].to_vec())).is_err();
            if count == 0 || is_closed {
                return;
            }
        }
    }
}

/// An empty message stands for the end of the connection.
fn deliver(on_the_way: &mpsc::Receiver<(Instant, Vec<u8>)>, mut to: &TcpStream) -> io::Result<()> {
    for (due, bytes) in on_the_way {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if bytes.is_empty() {
            return to.shutdown(Shutdown::Both);
        }
        to.write_all(&bytes)?;
    }
    Ok(())
}
