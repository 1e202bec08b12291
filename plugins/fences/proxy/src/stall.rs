//! An inactivity timeout for code that polls a stream or a body.
//!
//! Call [`Stall::poll`] whenever the stream is pending, and [`Stall::moved`] whenever it makes
//! progress. So only the time spent waiting for the stream counts.

use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// A timer that restarts on progress.
#[derive(Debug)]
pub(crate) struct Stall {
    limit: Duration,
    waiting: Option<Pin<Box<Sleep>>>,
}

impl Stall {
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, waiting: None }
    }

    /// Reports progress, which cancels the timer.
    pub(crate) fn moved(&mut self) {
        self.waiting = None;
    }

    /// Starts the timer unless it is running. Ready once it has run for the whole limit.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let limit = self.limit;
        self.waiting.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(cx)
    }
}
