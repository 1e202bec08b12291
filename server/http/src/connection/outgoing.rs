//! The body of an answer while it is sent, counted against `answers_max`.

use crate::app::App;
use crate::connection::progress::Progress;
use actix_web::body::{BodySize, BoxBody, MessageBody};
use bytes::Bytes;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

/// The HTTP layer copies what it is given, so it gets a large body in pieces. An answer of one
/// piece fits the buffer that every connection has, and is not counted.
pub(crate) const PIECE: usize = 32 << 10;

/// Bytes that count as unread until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    app: Arc<App>,
    bytes: usize,
    /// The only large answer always fits, or it could never be read.
    pub(crate) fits: bool,
}

impl Charge {
    pub(crate) fn of(app: &Arc<App>, bytes: usize) -> Option<Self> {
        (bytes > PIECE).then(|| {
            let before = app.unread.fetch_add(bytes, Relaxed);
            app.metrics.unread.add(bytes as i64);
            let fits = before == 0 || before + bytes <= app.settings.answers_max;
            Self { app: Arc::clone(app), bytes, fits }
        })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.app.unread.fetch_sub(self.bytes, Relaxed);
        self.app.metrics.unread.sub(self.bytes as i64);
    }
}

/// A body that keeps its charge, and its connection busy, until its last piece is taken.
pub(crate) struct Outgoing {
    body: BoxBody,
    rest: Bytes,
    progress: Rc<Progress>,
    _charge: Option<Charge>,
}

impl Outgoing {
    pub(crate) fn new(body: BoxBody, progress: Rc<Progress>, charge: Option<Charge>) -> Self {
        progress.sending.set(true);
        progress.over_bound.set(charge.as_ref().is_some_and(|charge| !charge.fits));
        Self { body, rest: Bytes::new(), progress, _charge: charge }
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.progress.sending.set(false);
    }
}

impl MessageBody for Outgoing {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Self::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_next(cx)) {
                Some(Ok(bytes)) => self.rest = bytes,
                end => return Poll::Ready(end),
            }
        }
        Poll::Ready(Some(Ok(match self.rest.len() {
            ..=PIECE => std::mem::take(&mut self.rest),
            _ => self.rest.split_to(PIECE),
        })))
    }
}
