//! A minimal imitation of a node, so that the examples in the client's documentation can run as
//! tests.
//!
//! It serves acquires, renewals, releases, leases, reads of one lock and watches from a table in
//! memory. It treats every lock as exclusive, refuses a held lock at once even if the request has a
//! wait, and lets nothing expire.

use crate::fake::{Fake, Received, Reply};
use leasehold_wire::{
    Acquire, Code, Event, EventKind, Grant, HexId, Holder, KeptAlive, LeaseEnded, LeaseOpened,
    Lock, Mode, OpenLease, Problem, Release, Released, Renew, Time,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The validity that every response states, which is longer than any example runs.
const VALID_FOR_MS: u64 = 60_000;

/// The imitated node, on a free local port. It stops when it is dropped.
#[derive(Debug)]
pub struct Service {
    fake: Fake,
}

#[derive(Default)]
struct Table {
    /// The live grant of each resource.
    held: BTreeMap<String, Grant<'static>>,
    /// The tokens of released grants, so that a repeated release succeeds too.
    released: BTreeMap<u64, ()>,
    /// The last token that was given out.
    tokens: u64,
    /// The last lease id that was given out.
    leases: u128,
    /// All events so far. An event's revision is its index plus one.
    events: Vec<Event<'static>>,
    watchers: Vec<mpsc::UnboundedSender<Vec<u8>>>,
}

impl Service {
    /// Listens on a free port.
    pub async fn start() -> io::Result<Self> {
        let table = Arc::new(Mutex::new(Table::default()));
        let fake = Fake::start(move |received| table.lock().answer(received)).await?;
        Ok(Self { fake })
    }

    /// The server's base URL, to give to a client.
    #[must_use]
    pub fn url(&self) -> String {
        self.fake.url()
    }
}

impl Table {
    fn answer(&mut self, received: &Received) -> Reply {
        let body = &received.body;
        let reply = match (received.method.as_str(), received.path()) {
            ("POST", "/v1/acquire-lock") => {
                leasehold_wire::parse(body).map(|asked| self.acquire(&asked))
            }
            ("POST", "/v1/renew-lock") => {
                leasehold_wire::parse(body).map(|asked| self.renew(&asked))
            }
            ("POST", "/v1/release-lock") => {
                leasehold_wire::parse(body).map(|asked| self.release(&asked))
            }
            ("POST", "/v1/leases") => leasehold_wire::parse(body).map(|asked| self.open(&asked)),
            ("GET", "/v1/lock") => {
                Ok(self.lock(received.parameter("resource").unwrap_or_default()))
            }
            ("GET", "/v1/watch") => Ok(self.watch(received.parameter("from"))),
            (_, path) if path.starts_with("/v1/leases/") => Ok(self.lease(&received.method, path)),
            _ => Ok(Reply::code(404, Code::NotFound)),
        };
        let reply = reply.unwrap_or_else(|_| Reply::code(400, Code::InvalidRequest));
        reply.with("Leasehold-Revision", self.events.len().to_string())
    }

    fn acquire(&mut self, asked: &Acquire<'_>) -> Reply {
        if let Some(held) = self.held.get(&*asked.resource) {
            let problem =
                Problem::new(409, Code::Held, format!("the lock is held by {}", held.client_id));
            return Reply::problem(&problem);
        }
        let lease_id = match &asked.lease_id {
            Some(text) => HexId::parse(text).unwrap_or(HexId(0)),
            None => self.new_lease(),
        };
        self.tokens += 1;
        let resource = asked.resource.to_string();
        let client_id = asked.client_id.to_string();
        let mut grant = Grant::new(resource, self.tokens, lease_id, client_id, asked.mode, Time(0));
        grant.ttl_ms = asked.ttl_ms.unwrap_or(VALID_FOR_MS);
        grant.expires_in_ms = VALID_FOR_MS;
        grant.valid_for_ms = VALID_FOR_MS;
        self.happened(EventKind::Granted, &grant);
        self.held.insert(asked.resource.to_string(), grant.clone());
        Reply::json(200, &grant)
    }

    fn new_lease(&mut self) -> HexId {
        self.leases += 1;
        HexId(self.leases)
    }

    fn holds(&self, resource: &str, token: u64) -> bool {
        self.held.get(resource).is_some_and(|grant| grant.token == token)
    }

    fn renew(&self, asked: &Renew<'_>) -> Reply {
        if !self.holds(&asked.resource, asked.token) {
            return Reply::code(410, Code::GrantEnded);
        }
        Reply::renewed(VALID_FOR_MS)
    }

    fn release(&mut self, asked: &Release<'_>) -> Reply {
        if self.holds(&asked.resource, asked.token) {
            self.end(&asked.resource);
            return Reply::json(200, &Released::now());
        }
        if !self.released.contains_key(&asked.token) {
            return Reply::code(409, Code::NotHolder);
        }
        Reply::json(200, &Released::already())
    }

    fn end(&mut self, resource: &str) {
        if let Some(grant) = self.held.remove(resource) {
            self.released.insert(grant.token, ());
            self.happened(EventKind::Released, &grant);
        }
    }

    fn open(&mut self, asked: &OpenLease<'_>) -> Reply {
        let opened = LeaseOpened {
            remaining_ms: None,
            lease_id: self.new_lease(),
            client_id: asked.client_id.clone(),
            ttl_ms: asked.ttl_ms,
            expires_in_ms: VALID_FOR_MS,
            valid_for_ms: VALID_FOR_MS,
        };
        Reply::json(200, &opened)
    }

    /// Ends a lease for the method `DELETE`, and otherwise confirms a keep-alive.
    fn lease(&mut self, method: &str, path: &str) -> Reply {
        let id = path.trim_start_matches("/v1/leases/").split('/').next();
        let Some(lease_id) = id.and_then(HexId::parse) else {
            return Reply::code(404, Code::NotFound);
        };
        if method == "DELETE" {
            let held = self.held.values().filter(|grant| grant.lease_id == lease_id);
            let resources: Vec<_> = held.map(|grant| grant.resource.to_string()).collect();
            resources.iter().for_each(|resource| self.end(resource));
            return Reply::json(200, &LeaseEnded { ended: true });
        }
        let mut kept = KeptAlive::new(lease_id);
        kept.expires_in_ms = Some(VALID_FOR_MS);
        kept.valid_for_ms = Some(VALID_FOR_MS);
        Reply::json(200, &kept)
    }

    fn lock(&self, resource: &str) -> Reply {
        let resource = resource.replace("%2F", "/");
        let holder = self.held.get(&resource).map(|grant| {
            let mut holder =
                Holder::new(&*grant.client_id, grant.token, Mode::Exclusive, grant.granted_at);
            holder.expires_in_ms = Some(VALID_FOR_MS);
            holder
        });
        let mut lock = Lock::new(resource, holder.into_iter().collect());
        lock.last_token = Some(self.tokens);
        Reply::json(200, &lock)
    }

    /// Opens a stream of all events after the revision `from`, or of the future events. It ignores
    /// the watch's filter.
    fn watch(&mut self, from: Option<&str>) -> Reply {
        let from = from.and_then(|from| from.parse().ok()).unwrap_or(self.events.len());
        let (sender, pieces) = mpsc::unbounded_channel();
        for event in self.events.iter().skip(from) {
            // This cannot fail, because we still own the receiver.
            let _ = sender.send(block(event));
        }
        self.watchers.push(sender);
        Reply::stream(pieces)
    }

    /// Records an event, and sends it to all watchers.
    fn happened(&mut self, event: EventKind, grant: &Grant<'static>) {
        let revision = self.events.len() as u64 + 1;
        let event = Event {
            resource: Some(grant.resource.clone()),
            client_id: Some(grant.client_id.clone()),
            token: Some(grant.token),
            mode: Some(grant.mode),
            ..Event::new(revision, event, Time(0))
        };
        self.watchers.retain(|watcher| watcher.send(block(&event)).is_ok());
        self.events.push(event);
    }
}

/// Formats an event as a server-sent event.
fn block(event: &Event<'_>) -> Vec<u8> {
    let data = serde_json::to_string(event).unwrap_or_default();
    format!("id: {}\nevent: {}\ndata: {data}\n\n", event.revision, event.event.as_str())
        .into_bytes()
}
