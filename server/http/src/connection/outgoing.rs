//! The body of a response while actix sends it to the client.
//!
//! Actix copies each chunk that it gets into its own buffer. So a large body is handed over in
//! small pieces, and is never in memory twice. Actix drops the body when it has taken the last
//! piece, which tells the connection that the response has ended.

use crate::answer::Content;
use crate::bounds::{Charge, PIECE};
use crate::connection::progress::Progress;
use actix_web::body::{BodySize, MessageBody};
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt as _};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// A response body. Until it is dropped, its connection counts as busy, and its bytes count against
/// the node's limit on unread responses.
pub(crate) struct Outgoing {
    /// What is left of the whole body, or of the current chunk of `stream`.
    rest: Bytes,
    stream: Option<BoxStream<'static, io::Result<Bytes>>>,
    progress: Rc<Progress>,
    _charge: Option<Charge>,
}

impl Outgoing {
    pub(crate) fn new(body: Content, progress: Rc<Progress>, charge: Option<Charge>) -> Self {
        progress.sending.set(true);
        progress.over_bound.set(charge.as_ref().is_some_and(|charge| !charge.fits));
        let (rest, stream) = match body {
            Content::Whole(bytes) => (bytes, None),
            Content::Stream(chunks) => (Bytes::new(), Some(chunks)),
        };
        Self { rest, stream, progress, _charge: charge }
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.progress.sent();
    }
}

impl MessageBody for Outgoing {
    type Error = io::Error;

    fn size(&self) -> BodySize {
        self.stream.as_ref().map_or(BodySize::Sized(self.rest.len() as u64), |_| BodySize::Stream)
    }

    fn poll_next(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Bytes>>> {
        // Skip empty chunks, because actix would take one for the end of the body.
        while self.rest.is_empty() {
            let Some(stream) = &mut self.stream else { return Poll::Ready(None) };
            match ready!(stream.poll_next_unpin(cx)) {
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
