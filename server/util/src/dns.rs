//! Resolves host names, and falls back on the last answer while DNS is slow or down (RFC 8767). So
//! a dead name server does not cut a process off from a host that has not moved.
//!
//! Every call starts a lookup, or joins the one that is running. If the name has an earlier answer,
//! the caller waits only briefly for the new one. The system's lookup cannot be cancelled and may
//! take half a minute. So each lookup has a thread of its own, and each name has at most one lookup
//! at a time.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a caller waits for a lookup before it uses the last answer. A healthy resolver answers
/// sooner, and even a lock with the shortest TTL can afford this delay in a renewal.
const TIMEOUT: Duration = Duration::from_millis(100);
/// An answer is old after this time, a usual TTL of DNS records. Its addresses may then well belong
/// to another host, so a caller waits longer for a new answer: `TIMEOUT_IF_OLD`.
const OLD_AFTER: Duration = Duration::from_secs(300);
const TIMEOUT_IF_OLD: Duration = Duration::from_secs(1);
/// An answer is not used beyond this age. One day is the lowest limit that RFC 8767 suggests.
const AGE_MAX: Duration = Duration::from_secs(86_400);
/// A lookup that takes this long is reported: it has probably waited for a dead name server.
const SLOW: Duration = Duration::from_millis(500);
/// The most names in the cache, which is more than a cluster has members.
const NAMES_MAX: usize = 256;
/// The words with which glibc and musl report a temporary failure (`EAI_AGAIN`). The standard
/// library passes on only that text, and not the code.
const TEMPORARY: [&str; 2] = ["Temporary failure", "Try again"];

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The system's resolver, with a cache of the last answer for each name. Clones share the cache.
#[derive(Clone)]
pub struct Resolver {
    lookup: Arc<Lookup>,
    names: Arc<Mutex<BTreeMap<String, watch::Sender<Record>>>>,
}

/// What is known about one host name.
#[derive(Default)]
struct Record {
    addresses: Vec<SocketAddr>,
    /// When the last lookup succeeded.
    answered: Option<Instant>,
    /// When the running lookup began. `None` if no lookup is running.
    asked: Option<Instant>,
    /// What was wrong with the last lookup.
    fault: Option<String>,
    /// How often the addresses were given out, which decides how far they are rotated.
    turns: AtomicUsize,
}

impl Default for Resolver {
    fn default() -> Self {
        let lookup = |host: &str| Ok((host, 0).to_socket_addrs()?.collect());
        Self { lookup: Arc::new(lookup), names: Arc::default() }
    }
}

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Resolver {
    /// The addresses of a host, with port 0.
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let mut record = self.begin_lookup(host)?;
        let timeout = record.borrow().timeout();
        // If the lookup is not done in time, the record still has the last answer.
        drop(tokio::time::timeout(timeout, record.wait_for(|it| it.asked.is_none())).await);
        record.borrow().answer()
    }

    /// A message for an operator if the lookups of this host fail or are slow.
    #[must_use]
    pub fn fault(&self, host: &str) -> Option<String> {
        let names = self.names.lock();
        let record = names.get(host)?.borrow();
        let hangs = record.asked.is_some_and(|at| at.elapsed() >= SLOW);
        let unanswered = || hangs.then(|| format!("the DNS lookup of {host} gets no answer"));
        record.fault.clone().or_else(unanswered)
    }

    /// Whether this host has been looked up, and never with success.
    #[must_use]
    pub fn awaits_first_answer(&self, host: &str) -> bool {
        let names = self.names.lock();
        let record = names.get(host).map(watch::Sender::borrow);
        record.is_some_and(|it| it.answered.is_none())
    }

    fn begin_lookup(&self, host: &str) -> io::Result<watch::Receiver<Record>> {
        let mut names = self.names.lock();
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            names.pop_first();
        }
        let record = names.entry(host.to_owned()).or_default();
        if record.borrow().asked.is_none() {
            record.send_modify(Record::begin);
            let started = self.spawn_lookup(host.to_owned(), record.clone());
            started.inspect_err(|_| record.send_modify(|it| it.asked = None))?;
        }
        Ok(record.subscribe())
    }

    fn spawn_lookup(&self, host: String, record: watch::Sender<Record>) -> io::Result<()> {
        let lookup = Arc::clone(&self.lookup);
        let thread = std::thread::Builder::new().name("dns".to_owned()).spawn(move || {
            let result = lookup(&host);
            record.send_modify(|it| it.finish(&host, result));
        });
        thread.map(drop)
    }
}

impl Record {
    fn is_older_than(&self, age: Duration) -> bool {
        self.answered.is_some_and(|at| at.elapsed() > age)
    }

    fn begin(&mut self) {
        self.asked = Some(Instant::now());
        if self.is_older_than(AGE_MAX) {
            self.addresses.clear();
        }
    }

    /// How long a caller waits for the running lookup.
    fn timeout(&self) -> Duration {
        let timeout = if self.is_older_than(OLD_AFTER) { TIMEOUT_IF_OLD } else { TIMEOUT };
        match self.asked {
            Some(at) if !self.addresses.is_empty() => timeout.saturating_sub(at.elapsed()),
            // There is no earlier answer to fall back on, or the lookup is already done.
            _ => Duration::MAX,
        }
    }

    fn finish(&mut self, host: &str, result: io::Result<Vec<SocketAddr>>) {
        let took = self.asked.take().map(|at| at.elapsed()).unwrap_or_default();
        match result {
            Ok(addresses) => {
                self.addresses = addresses;
                self.answered = Some(Instant::now());
                self.fault = (took >= SLOW)
                    .then(|| format!("the DNS lookup of {host} took {} ms", took.as_millis()));
            }
            Err(error) => {
                let fault = format!("the DNS lookup of {host} failed ({error})");
                // Keep the last answer only after a temporary failure. If the name was deleted, its
                // addresses may soon belong to another host.
                if !TEMPORARY.iter().any(|words| fault.contains(words)) {
                    self.addresses.clear();
                }
                self.fault = Some(fault);
            }
        }
    }

    /// The known addresses. Those of the preferred family (IPv4 or IPv6, whichever the system lists
    /// first) are rotated at each call, so that a caller that dials again reaches another server.
    fn answer(&self) -> io::Result<Vec<SocketAddr>> {
        let mut addresses = self.addresses.clone();
        let Some(is_ipv4) = addresses.first().map(SocketAddr::is_ipv4) else {
            let fault = self.fault.as_deref().unwrap_or("the host name has no address in DNS");
            return Err(io::Error::new(io::ErrorKind::NotFound, fault));
        };
        let preferred = addresses.iter().take_while(|it| it.is_ipv4() == is_ipv4).count();
        let turn = self.turns.fetch_add(1, Ordering::Relaxed);
        if turn > 0 {
            // Sort first, or the name server's own rotation could cancel ours out.
            addresses[..preferred].sort_unstable();
            addresses[..preferred].rotate_left(turn % preferred);
        }
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    fn addresses(hosts: &[u8]) -> Vec<SocketAddr> {
        hosts.iter().map(|host| ([192, 0, 2, *host], 0).into()).collect()
    }

    #[tokio::test]
    async fn a_lookup_that_hangs_is_neither_waited_for_nor_repeated() {
        let (answers, queue) = mpsc::channel();
        let queue = Mutex::new(queue);
        let lookup = Arc::new(move |_: &str| queue.lock().recv().map_err(io::Error::other));
        let resolver = Resolver { lookup, names: Arc::default() };
        answers.send(addresses(&[1])).expect("it listens");
        for _ in 0..20 {
            assert_eq!(resolver.resolve("a").await.expect("it is known"), addresses(&[1]));
        }
        assert!(Arc::strong_count(&resolver.lookup) <= 3, "a thread for each call");

        let mut record = resolver.begin_lookup("a").expect("it runs already");
        answers.send(addresses(&[2])).expect("it listens");
        record.changed().await.expect("the lookup ends");
        assert_eq!(resolver.resolve("a").await.expect("it is known"), addresses(&[2]));
    }

    #[test]
    fn an_answer_outlasts_an_outage_and_not_its_name() {
        let mut record = Record::default();
        record.finish("a", Ok(addresses(&[1])));
        record.finish("a", Err(io::Error::other("Temporary failure in name resolution")));
        assert_eq!(record.answer().expect("it is kept"), addresses(&[1]));
        record.finish("a", Err(io::Error::other("Name or service not known")));
        let error = record.answer().expect_err("it is gone").to_string();
        assert_eq!(error, "the DNS lookup of a failed (Name or service not known)");
    }

    #[test]
    fn each_address_comes_first_in_turn_however_the_name_server_orders_them() {
        let mut record = Record::default();
        let firsts = [[1, 2], [2, 1], [1, 2]].map(|order| {
            record.finish("a", Ok(addresses(&order)));
            record.answer().expect("it is known")[0]
        });
        assert_eq!(firsts[..], addresses(&[1, 2, 1]));
    }
}
