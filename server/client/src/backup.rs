//! Downloads a backup of the whole service as a stream. The client retries only until the download
//! has begun; it cannot resume a download that breaks.

use crate::client::Client;
use crate::error::Error;
use crate::failure::Failure;
use crate::transport;
use bytes::Bytes;
use hyper::body::Incoming;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A backup download. The end of the stream does not prove that the backup is complete. Only the
/// trailer at the end of the file does, so the caller must check the file.
#[derive(Debug)]
pub struct Backup {
    body: Incoming,
    /// How long the download may deliver no data before it counts as stalled.
    silence: Duration,
    revision: Option<String>,
}

impl Backup {
    /// The revision (the sequence number of the cluster's state) at which the backup was taken.
    #[must_use]
    pub fn revision(&self) -> Option<&str> {
        self.revision.as_deref()
    }

    /// The next bytes of the file; `None` at the end.
    ///
    /// # Errors
    /// [`Error::Transport`] if the connection breaks or stalls. Discard the bytes and start again.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        transport::next_chunk(&mut self.body, self.silence).await.map_err(|failure| {
            Error::transport(match failure {
                Failure::Silent(_) => format!("no backup data arrived for {:?}", self.silence),
                other => format!("the backup was cut off: {}", other.detail()),
            })
        })
    }
}

impl Client {
    /// Starts a backup at the first server that can serve it.
    pub async fn backup(&self) -> Result<Backup, Error> {
        let deadline = Instant::now() + self.budget;
        let mut failures = 0;
        loop {
            let failure = match self.begin_backup().await {
                Ok(backup) => return Ok(backup),
                Err(failure) => failure,
            };
            failures += 1;
            let pause = self.pause(&failure, failures);
            let too_late = Instant::now() + pause >= deadline;
            if !failure.is_transient() || too_late {
                return Err(failure.into_error(None, false));
            }
            sleep(pause).await;
        }
    }

    async fn begin_backup(&self) -> Result<Backup, Failure> {
        let choice = self.inner.servers.choice();
        let timeout = self.inner.times.attempt;
        let (headers, body) =
            self.open_stream(choice, "/v1/backup", "application/octet-stream", timeout).await?;
        let revision = transport::header(&headers, "leasehold-revision").map(str::to_owned);
        Ok(Backup { body, silence: self.inner.times.silence, revision })
    }
}
