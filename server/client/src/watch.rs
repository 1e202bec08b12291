//! [`Watch`], the stream of the service's events, which stays in order and free of duplicates
//! across reconnects.
//!
//! Every event has a *revision*, the sequence number of its change. The reader remembers the last
//! revision that it has received as its *position*. After a broken connection it asks the next
//! server for the events after that position, and drops any event that is not later.

use crate::backoff;
use crate::client::Client;
use crate::encode::with_query;
use crate::error::Error;
use crate::failure::Failure;
use crate::servers::Choice;
use crate::sse::{Block, Parser};
use crate::transport::{self, next_chunk};
use crate::wire::{Event, Gap};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _};
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest pause that a server's `retry_after` can cause.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A connection that has lasted this long resets the backoff, even if it brought no events.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// What is watched.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum WatchFilter {
    /// All events of the service.
    #[default]
    All,
    /// The events of one resource.
    Resource(String),
    /// The resources whose names start with this.
    Prefix(String),
    /// The resources of one domain, and its settings.
    Domain(String),
}

/// What a watch yields.
#[allow(clippy::large_enum_variant, reason = "nearly all of them are events")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchItem {
    /// A change.
    Event(Event<'static>),
    /// Some events are missing, because the service no longer retains them or was restored to an
    /// earlier state. Read the current state again. The watch continues after [`Gap::to`], which
    /// may be an earlier revision.
    Gap(Gap<'static>),
}

impl WatchItem {
    /// The revision from which a new watch would continue after this item.
    #[must_use]
    pub fn revision(&self) -> &str {
        match self {
            Self::Event(event) => &event.revision,
            Self::Gap(gap) => &gap.to,
        }
    }
}

/// A stream of events that reconnects and resumes by itself. Each event comes once and in order. If
/// the service no longer has some events, a [`WatchItem::Gap`] takes their place.
///
/// The stream ends after its first error. That happens if the service refuses the watch or sends
/// something unreadable, or if the first connection cannot be made within the client's time limit.
///
/// To read a state and then watch it without missing a change, watch from the revision of the read:
///
/// ```
/// # use leasehold_client::{Client, WatchFilter, WatchItem, wire::EventKind};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let server = leasehold_client_fake::Service::start().await?;
/// # let client = Client::new(server.url())?;
/// let lock = client.lock("builds/main").await?;
/// let filter = WatchFilter::Resource("builds/main".into());
/// let mut watch = client.watch(filter, lock.revision.clone());
///
/// let guard = client.acquire("builds/main").await?;
/// match watch.next().await {
///     Some(Ok(WatchItem::Event(event))) => {
///         assert_eq!(event.event, EventKind::Granted);
///         assert_eq!(event.token, Some(guard.token()));
///     }
///     Some(Ok(WatchItem::Gap(gap))) => println!("events are missing up to {}", gap.to),
///     Some(Err(error)) => return Err(error.into()),
///     None => println!("refused before"),
/// }
/// # Ok(())
/// # }
/// ```
pub struct Watch {
    items: BoxStream<'static, Result<WatchItem, Error>>,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl Stream for Watch {
    type Item = Result<WatchItem, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.items.poll_next_unpin(context)
    }
}

impl Watch {
    pub(crate) fn new(client: &Client, filter: WatchFilter, from: Option<String>) -> Self {
        let reader = Reader {
            client: client.clone(),
            filter,
            position: from,
            connection: None,
            ready: VecDeque::new(),
            broken: None,
            failures: 0,
            connected: false,
            begun: Instant::now(),
        };
        let items = stream::unfold(Some(reader), |reader| async {
            let mut reader = reader?;
            match reader.next().await {
                Ok(item) => Some((Ok(item), Some(reader))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Self { items: items.boxed() }
    }

    /// The next item; `None` after an error. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<WatchItem, Error>> {
        self.items.next().await
    }
}

/// The state behind a [`Watch`].
struct Reader {
    client: Client,
    filter: WatchFilter,
    /// The last revision received.
    position: Option<String>,
    connection: Option<Connection>,
    /// Items that were received but not yet returned.
    ready: VecDeque<WatchItem>,
    /// The error to return once `ready` is empty.
    broken: Option<Error>,
    /// How many connections in a row have failed or broken early without delivering an item.
    failures: u32,
    /// Whether a connection has ever been made. From then on, the watch retries without a time
    /// limit.
    connected: bool,
    begun: Instant,
}

struct Connection {
    choice: Choice,
    opened: Instant,
    body: Incoming,
    parser: Parser,
}

impl Reader {
    async fn next(&mut self) -> Result<WatchItem, Error> {
        loop {
            if let Some(item) = self.ready.pop_front() {
                return Ok(item);
            }
            if let Some(error) = self.broken.take() {
                return Err(error);
            }
            let Some(connection) = &mut self.connection else {
                self.connect().await?;
                continue;
            };
            let choice = connection.choice;
            let probe_limit = self.client.repeatable_limit(self.failures);
            let next = tokio::select! {
                next = next_chunk(&mut connection.body, self.client.inner.times.silence) => next,
                silent = self.client.until_silent(choice, probe_limit) => Err(silent),
            };
            match next {
                Ok(None) => {
                    self.cut(Failure::Unanswered("the server ended the watch stream".to_owned()))
                }
                Ok(Some(bytes)) => self.broken = self.take(&bytes).err(),
                Err(cut) => self.cut(cut),
            }
        }
    }

    /// Drops the connection and switches servers.
    fn cut(&mut self, failure: Failure) {
        let mut lasted = Duration::ZERO;
        if let Some(connection) = self.connection.take() {
            lasted = connection.opened.elapsed();
            self.client.fail_over(connection.choice, &failure);
        }
        self.failures = failures_after(self.failures, lasted);
        tracing::debug!(
            why = failure.detail(),
            position = ?self.position,
            "a watch was disconnected and is reconnecting"
        );
    }

    /// Tries to connect once. It backs off only after each round over all servers. `Ok` means that
    /// the watch goes on, whether or not this try has succeeded.
    async fn connect(&mut self) -> Result<(), Error> {
        let count = self.client.server_count();
        if self.failures > 0 && self.failures.is_multiple_of(count) {
            sleep(backoff::pause(self.failures / count - 1, None)).await;
        }
        let Err(failure) = self.open().await else { return Ok(()) };
        self.failures = self.failures.saturating_add(1);
        let too_late = !self.connected && self.begun.elapsed() >= self.client.budget;
        if !(failure.is_transient() || failure.is_shed()) || too_late {
            return Err(failure.into_error(None, false));
        }
        let asked_all = self.failures.is_multiple_of(count);
        if let Some(pause) = failure.retry_after().filter(|_| asked_all) {
            sleep(pause.min(PAUSE_MAX)).await;
        }
        Ok(())
    }

    async fn open(&mut self) -> Result<(), Failure> {
        let filter = match &self.filter {
            WatchFilter::All => None,
            WatchFilter::Resource(name) => Some(("resource", name.as_str())),
            WatchFilter::Prefix(prefix) => Some(("prefix", prefix.as_str())),
            WatchFilter::Domain(domain) => Some(("domain", domain.as_str())),
        };
        let from = self.position.as_deref().map(|position| ("from", position));
        let target = with_query("/v1/watch", filter.into_iter().chain(from));
        let (client, choice) = (&self.client, self.client.inner.servers.choice());
        let timeout = client.repeatable_limit(self.failures);
        let (headers, body) =
            client.open_stream(choice, &target, "text/event-stream", timeout).await?;
        let text = |name| transport::header(&headers, name);
        if !text("content-type").is_some_and(|kind| kind.starts_with("text/event-stream")) {
            let failure = Failure::Malformed(
                "the response to a watch request is not an event stream".to_owned(),
            );
            client.fail_over(choice, &failure);
            return Err(failure);
        }
        // Remember the starting revision, so that a cut before the first event loses nothing.
        if self.position.is_none() {
            self.position = text("leasehold-revision").map(str::to_owned);
        }
        self.connection =
            Some(Connection { choice, opened: Instant::now(), body, parser: Parser::default() });
        client.inner.servers.served(choice);
        self.connected = true;
        Ok(())
    }

    /// Parses the next bytes of the stream, and queues the items that they complete.
    fn take(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let mut blocks = Vec::new();
        let read = connection.parser.read(bytes, &mut blocks);
        for block in blocks {
            self.block(block)?;
        }
        read.map_err(Error::transport)
    }

    fn block(&mut self, block: Block) -> Result<(), Error> {
        let Some(data) = &block.data else {
            self.move_on(&block.id);
            return Ok(());
        };
        let next = if block.event == Gap::EVENT {
            let gap: Gap<'static> = read(data)?;
            // The position may move back after a restore.
            self.position = Some(gap.to.clone().into_owned());
            Some(WatchItem::Gap(gap))
        } else {
            let event: Event<'static> = read(data)?;
            self.move_on(&event.revision).then_some(WatchItem::Event(event))
        };
        if let Some(item) = next {
            self.failures = 0;
            self.ready.push_back(item);
        }
        Ok(())
    }

    /// Advances the position. Returns false if `revision` is not later.
    fn move_on(&mut self, revision: &str) -> bool {
        let later = !revision.is_empty()
            && self.position.as_ref().is_none_or(|position| is_later(revision, position));
        if later {
            self.position = Some(revision.to_owned());
        }
        later
    }
}

fn read<T: DeserializeOwned>(data: &str) -> Result<T, Error> {
    serde_json::from_str(data)
        .map_err(|error| Error::transport(format!("cannot parse a watch event: {error}")))
}

/// The new value of `Reader::failures` after a connection that had `lasted` this long has broken.
fn failures_after(before: u32, lasted: Duration) -> u32 {
    if lasted >= STABLE_AFTER { 1 } else { before.saturating_add(1) }
}

/// Compares two revisions, which are decimal numbers of any length, without parsing them.
fn is_later(revision: &str, position: &str) -> bool {
    let number = |text: &str| {
        let digits = text.trim_start_matches('0');
        (digits.len(), digits.to_owned())
    };
    number(revision) > number(position)
}

#[cfg(test)]
#[path = "watch_tests.rs"]
mod tests;
