//! Probes servers, to tell those that are frozen from those that have nothing to say or have recovered.
//!
//! A queued request and an idle watch are silent for long, and so is a frozen server, whose kernel keeps
//! its connections alive. An only server is probed too: its address may lead to several nodes, and its
//! user wants to know.

use crate::client::Client;
use crate::failure::Failure;
use crate::servers::{Choice, Fault};
use crate::transport;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// The probe interval, as a share of the attempt timeout. Together with the first timeout it must
/// stay below the 3 s that a ticket outlives its node: 1 s of detection and 2 s of claim window.
const EVERY_SHARE: f64 = 0.3;

impl Client {
    /// Resolves when a probe gets no response within `patience`, and marks the server as silent.
    pub(crate) async fn silence(&self, choice: Choice, patience: Duration) -> Failure {
        let servers = &self.inner.servers;
        let begun = Instant::now();
        let every = self.inner.times.attempt.mul_f64(EVERY_SHARE);
        loop {
            let heard = servers.last_heard(choice).map_or(begun, |heard| heard.max(begun));
            sleep_until(heard + every).await;
            let _one = servers.asking(choice).lock().await;
            if servers.is_silent_since(choice, begun) {
                break;
            }
            // Another call may have got a response meanwhile.
            if servers.last_heard(choice).is_some_and(|heard| heard.elapsed() < every) {
                continue;
            }
            let asked = Instant::now();
            if timeout(patience, self.probe(choice)).await.unwrap_or(false) {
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
                let Ok(_one) = servers.asking(choice).try_lock() else { return };
                if timeout(client.brief(0), client.probe(choice)).await.unwrap_or(false) {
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
