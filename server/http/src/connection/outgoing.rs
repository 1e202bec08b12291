//! The body of an answer while it is sent.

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

/// A body that keeps its charge, and its connection busy, until its last piece is taken. The HTTP
/// layer copies what it is given, so it gets a large body in pieces.
pub(crate) struct Outgoing {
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
        // An empty chunk would end the body.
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
