//! A cluster client that retries on the next node after an error or a 503.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::{Client, Response};

/// The current addresses of the running nodes. Clones share updates.
#[derive(Debug, Clone, Default)]
pub struct AddressBook(Arc<RwLock<Vec<SocketAddr>>>);

impl AddressBook {
    /// The addresses. There are none while no node runs.
    pub fn read(&self) -> Vec<SocketAddr> {
        self.0.read().expect("no test thread panicked").clone()
    }

    /// The `n`th address, wrapping around. `None` while no node runs.
    pub fn nth(&self, n: usize) -> Option<SocketAddr> {
        let addresses = self.0.read().expect("no test thread panicked");
        addresses.get(n % addresses.len().max(1)).copied()
    }

    pub(crate) fn write(&self, addresses: Vec<SocketAddr>) {
        *self.0.write().expect("no test thread panicked") = addresses;
    }
}

impl From<Vec<SocketAddr>> for AddressBook {
    fn from(addresses: Vec<SocketAddr>) -> Self {
        Self(Arc::new(RwLock::new(addresses)))
    }
}

/// A client with one connection at a time.
#[derive(Debug)]
pub struct Roaming {
    book: AddressBook,
    at: usize,
    client: Option<Client>,
    each: Duration,
    tries: usize,
    credential: Option<String>,
    authority: Option<PathBuf>,
}

impl Roaming {
    /// A client of fixed addresses.
    pub fn new(addresses: Vec<SocketAddr>) -> Self {
        Self::by(addresses.into())
    }

    /// A client that follows the updates of `book`.
    pub fn by(book: AddressBook) -> Self {
        // Longer than the longest `wait_ms`.
        let each = Duration::from_secs(90);
        Self { book, at: 0, client: None, each, tries: 0, credential: None, authority: None }
    }

    /// Begins with the `n`th node.
    #[must_use]
    pub fn from_node(mut self, n: usize) -> Self {
        self.at = n;
        self
    }

    /// Shows this credential, over TLS.
    #[must_use]
    pub fn secured(self, credential: &str, authority: &Path) -> Self {
        Self { credential: Some(credential.into()), authority: Some(authority.into()), ..self }
    }

    /// Sets the timeout of each attempt.
    pub fn try_for(&mut self, each: Duration) {
        self.each = each;
        self.client = self.client.take().and_then(|client| client.patient_for(each).ok());
    }

    /// The number of attempts that the last request took.
    pub fn tries(&self) -> usize {
        self.tries
    }

    /// Switches to the next node.
    pub fn next_node(&mut self) {
        self.client = None;
        self.at = self.at.wrapping_add(1);
    }

    /// Posts an idempotent request until the status is not 503 or `timeout` runs out.
    pub fn post(&mut self, path: &str, body: &Value, timeout: Duration) -> Option<Response> {
        let give_up_at = Instant::now() + timeout;
        self.tries = 0;
        while Instant::now() < give_up_at {
            self.tries += 1;
            if let Some(answer) = self.attempt(|client| client.try_post(path, body)) {
                return Some(answer);
            }
        }
        None
    }

    /// Makes one call. After an error or a 503 it hangs up, and turns to the next node.
    pub fn attempt(
        &mut self,
        call: impl FnOnce(&mut Client) -> std::io::Result<Response>,
    ) -> Option<Response> {
        let answer = self.connection().and_then(call).ok().filter(|it| it.status != 503);
        if answer.is_none() {
            self.next_node();
            // No event announces recovery, so callers poll.
            std::thread::sleep(Duration::from_millis(20));
        }
        answer
    }

    /// The connection to the present node.
    pub fn connection(&mut self) -> std::io::Result<&mut Client> {
        let client = match self.client.take() {
            Some(client) => client,
            None => {
                let address = self.book.nth(self.at).ok_or(std::io::ErrorKind::NotConnected)?;
                let client = Client::connect_within(address, self.each)?.patient_for(self.each)?;
                client.bearing(self.credential.as_deref()).trusting(self.authority.as_deref())
            }
        };
        Ok(self.client.insert(client))
    }
}
