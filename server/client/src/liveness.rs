//! Probes servers, to tell those that are frozen from those that have nothing to say or have recovered.
//!
//! A queued request and an idle watch are silent for long, and so is a frozen server, whose kernel keeps
//! its connections alive. An only server is probed too: its address may lead to several nodes, and its
//! user wants to know.
//!
//! A cluster replaces a frozen leader sooner than an attempt or a probe times out. So while a server
//! answers neither, the client also asks the other servers whether the leader has changed.

use crate::client::Client;
use crate::failure::Failure;
use crate::servers::{Choice, Fault};
use crate::transport::{self, FullResponse};
use futures_util::future::select_all;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// The probe interval, as a share of the attempt timeout. Together with the first timeout it must
/// stay below the 3 s that a ticket outlives its node: 1 s of detection and 2 s of claim window.
const EVERY_SHARE: f64 = 0.3;

/// A server with an open attempt is probed when it has answered nothing for this long. Every waiting
/// `exec` probes at this rate, so it is no shorter than an election needs.
const QUIET_AFTER: Duration = Duration::from_millis(500);
/// The other servers name the old leader until the election, so one question would not do.
const ASK_EVERY: Duration = Duration::from_millis(100);
const LEADER_AGE: &str = "leasehold-leader-age-ms";

type Outcome = Result<FullResponse, Failure>;

impl Client {
    /// Waits `within` for the answer to an attempt. One that `may_move` to another server ends early if
    /// its server is silent, and the leader has changed meanwhile.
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

    /// Returns when the client has left the server, because the leader changed during its silence.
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
    /// `quiet` was last `heard`. Returns `None` if `quiet` is heard again.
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

    /// Asks a server how long ago it saw the leader change, unless it is being probed already.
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

    /// Resolves when a probe gets no response within `time_limit`, and marks the server as silent.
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

    /// Probes the other servers that seem frozen. They get no calls, so nothing else would show that one
    /// has recovered and can replace the server that has failed.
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

    /// Any response counts as alive, even a 404 or a closed connection.
    async fn probe(&self, choice: Choice) -> bool {
        let base = self.inner.servers.base(choice);
        let Ok(request) = transport::request(base, "/livez") else { return true };
        !matches!(self.inner.transport.send(request).await, Err(Failure::NotSent(_)))
    }
}
