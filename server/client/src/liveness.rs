//! Detects a frozen server, and moves calls away from it.
//!
//! A wait for a lock and an idle watch get no data for a long time. A frozen server sends no data
//! either, and its kernel keeps the connections alive. To tell the two apart, the client sends a
//! *probe*, a request to `/livez`, and gives the server up if the probe times out (`until_silent`).
//! It probes even if it has only one server, because that address may lead to several nodes, and
//! because the application wants to learn of the outage.
//!
//! A cluster replaces a frozen leader sooner than an attempt or a probe times out. Shorter timeouts
//! would harm distant clients, so a client with several servers looks out for a new leader instead
//! (`watch_leader`). A server is *quiet* if an attempt is open at it, and it has answered nothing
//! for `QUIET_AFTER`. The client then probes it, and meanwhile asks the other servers how long ago
//! the leader changed. If that was during the silence, the open attempts end and are retried
//! elsewhere.

use crate::client::Client;
use crate::failure::Failure;
use crate::servers::{Choice, Fault};
use crate::transport::{self, FullResponse};
use futures_util::future::select_all;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// The interval between the probes during a wait, as a share of the attempt timeout.
///
/// If a waiter's node freezes, the service keeps the waiter's place in the queue for about 3 s: 1 s
/// to detect the freeze, and 2 s for the waiter to reconnect. This interval plus the timeout of a
/// first probe must be shorter than that, or the waiter would lose its place.
const EVERY_SHARE: f64 = 0.3;

/// A server with an open attempt is probed once it has answered nothing for this long. Every
/// waiting `leasehold exec` probes at this interval, and an election takes about as long, so a
/// shorter interval would only add load.
const QUIET_AFTER: Duration = Duration::from_millis(500);
/// The interval at which the other servers are asked in turn. They name the old leader until the
/// election is over, so asking once would not be enough.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// The header of `/livez` that says how many milliseconds ago the node saw the leader change.
const LEADER_AGE: &str = "leasehold-leader-age-ms";

type Outcome = Result<FullResponse, Failure>;

impl Client {
    /// Waits up to `within` for the response to an attempt. If the attempt `may_move`, which means
    /// that it can safely be repeated elsewhere, it fails early when its server is quiet and the
    /// leader has changed meanwhile.
    pub(crate) async fn await_answer(
        &self,
        mut sending: Pin<&mut impl Future<Output = Outcome>>,
        choice: Choice,
        within: Duration,
        may_move: bool,
    ) -> Result<Outcome, Elapsed> {
        if !may_move || self.server_count() == 1 || within <= QUIET_AFTER {
            return timeout(within, sending).await;
        }
        let begun = Instant::now();
        let watched = async {
            // An attempt that is answered soon needs only this one timer.
            if let Ok(outcome) = timeout_at(begun + QUIET_AFTER, &mut sending).await {
                return Some(Ok(outcome));
            }
            tokio::select! {
                answered = timeout_at(begun + within, sending) => Some(answered),
                () = Box::pin(self.watch_leader(choice, begun)) => None,
            }
        };
        let answered = tokio::select! {
            biased;
            () = self.inner.servers.watch(choice).was_left.notified() => None,
            answered = watched => answered,
        };
        let detail = "no answer from the server, and the leader has changed";
        answered.unwrap_or_else(|| Ok(Err(Failure::Silent(detail.to_owned()))))
    }

    /// Returns when the leader has changed while this server was quiet, after switching to another
    /// server. Only one attempt at a time watches a server, and it ends the others through
    /// `was_left`.
    async fn watch_leader(&self, choice: Choice, begun: Instant) {
        let servers = &self.inner.servers;
        let _one = servers.watch(choice).watcher.lock().await;
        loop {
            let heard = servers.last_heard(choice);
            sleep_until(heard.map_or(begun, |heard| heard.max(begun)) + QUIET_AFTER).await;
            if servers.last_heard(choice) != heard {
                continue;
            }
            tokio::select! {
                true = self.probe(choice) => servers.heard(choice),
                other = self.ask_others(choice, heard, begun) => if let Some(other) = other {
                    servers.switch_to(choice, other);
                    return servers.watch(choice).was_left.notify_waiters();
                },
            }
        }
    }

    /// Asks the other servers in turn, and returns the first that has seen the leader change since
    /// the `quiet` server last answered, at `heard`. Returns `None` if the quiet server answers
    /// again. If it has never answered, its silence counts from `begun`, the start of the attempt.
    async fn ask_others(
        &self,
        quiet: Choice,
        heard: Option<Instant>,
        begun: Instant,
    ) -> Option<Choice> {
        let servers = &self.inner.servers;
        let is_quiet = || servers.last_heard(quiet) == heard;
        let unheard_for = || heard.unwrap_or(begun).elapsed().min(self.inner.times.attempt);
        let keep_asking = |(other, place): (Choice, u32)| {
            Box::pin(async move {
                let mut due = Instant::now() + place * ASK_EVERY;
                loop {
                    sleep_until(due).await;
                    due = Instant::now() + (self.server_count() - 1) * ASK_EVERY;
                    let age = if is_quiet() { self.leader_age(other).await } else { return None };
                    if age.is_some_and(|age| age < unheard_for()) {
                        return is_quiet().then_some(other);
                    }
                }
            })
        };
        select_all(servers.besides(quiet).into_iter().zip(1..).map(keep_asking)).await.0
    }

    /// Asks a server how long ago it saw the leader change. `None` if it does not say, or if
    /// another probe of that server is open.
    async fn leader_age(&self, choice: Choice) -> Option<Duration> {
        let _one = self.inner.servers.probe_lock(choice).try_lock().ok()?;
        let request = transport::request(self.inner.servers.base(choice), "/livez").ok()?;
        let answer = timeout(self.repeatable_limit(0), self.inner.transport.send(request))
            .await
            .ok()?
            .ok()?;
        self.inner.servers.heard(choice);
        transport::header(&answer.headers, LEADER_AGE)?.parse().ok().map(Duration::from_millis)
    }

    /// Probes the server whenever it has not been heard for a while. Resolves when a probe cannot
    /// connect or gets no response within `time_limit`, after switching to another server.
    pub(crate) async fn until_silent(&self, choice: Choice, time_limit: Duration) -> Failure {
        let servers = &self.inner.servers;
        let begun = Instant::now();
        let every = self.inner.times.attempt.mul_f64(EVERY_SHARE);
        loop {
            let heard = servers.last_heard(choice).map_or(begun, |heard| heard.max(begun));
            sleep_until(heard + every).await;
            let _one = servers.probe_lock(choice).lock().await;
            if servers.is_silent_since(choice, begun) {
                break;
            }
            // Another call may have got a response meanwhile.
            if servers.last_heard(choice).is_some_and(|heard| heard.elapsed() < every) {
                continue;
            }
            let asked = Instant::now();
            if timeout(time_limit, self.probe(choice)).await.unwrap_or(false) {
                servers.heard(choice);
            } else {
                servers.fails_since(asked);
                servers.move_on(choice, Fault::Silent);
                break;
            }
        }
        Failure::Silent("timed out waiting for data from the server".to_owned())
    }

    /// After a server has failed, probes the other servers that seem frozen. They get no calls, so
    /// nothing else would show that one of them has recovered and can take over.
    pub(crate) fn look_for_recovered(&self, failed: Choice) {
        for choice in self.inner.servers.frozen_besides(failed) {
            let client = self.clone();
            tokio::spawn(async move {
                let servers = &client.inner.servers;
                let Ok(_one) = servers.probe_lock(choice).try_lock() else { return };
                if timeout(client.repeatable_limit(0), client.probe(choice)).await.unwrap_or(false)
                {
                    servers.heard(choice);
                }
            });
        }
    }

    /// Whether the server is alive. Any reaction counts, even a 404 or a broken connection; only a
    /// failure to connect does not. The caller must set a timeout.
    async fn probe(&self, choice: Choice) -> bool {
        let base = self.inner.servers.base(choice);
        let Ok(request) = transport::request(base, "/livez") else { return true };
        !matches!(self.inner.transport.send(request).await, Err(Failure::NotSent(_)))
    }
}
