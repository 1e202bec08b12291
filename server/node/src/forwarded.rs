//! Requests that a node forwards to the leader, and their responses.
//!
//! A request travels as the client sent it, with its principal and its age. There is one hop only:
//! a receiver that does not lead replies that there is no leader.

use crate::answer::Failure;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A forwarded request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forwarded {
    /// `GET`, `POST` …
    pub method: String,
    /// Path and query, as the client wrote them.
    pub target: String,
    /// The headers that the leader needs.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The whole body.
    pub body: Bytes,
    /// The principal, as the first node identified it.
    pub principal: String,
    /// The caller's role, or the id of its credential. With an id, the leader looks the credential
    /// up itself, and so notices a revocation that the first node has not applied yet.
    pub role: String,
    /// The client's address.
    pub source: Option<SocketAddr>,
    /// The time since the first node received the request. The validity of a grant counts from that
    /// receipt.
    pub elapsed: Duration,
    /// The time until the client's deadline.
    pub remaining: Option<Duration>,
}

/// Selects the connection over which a request is forwarded, so that renewals and releases do not
/// queue behind a flood of acquires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// The request keeps or ends something, as a renewal or a release does.
    First,
    /// Any other request, such as an acquire or a read.
    Ordinary,
}

/// The response to a forwarded request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForwardedAnswer {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The whole body.
    pub body: Bytes,
}

/// The handler of forwarded requests. The HTTP layer sets it once the node serves clients.
pub(crate) type Answers = Arc<OnceLock<Arc<dyn AnswerForwarded>>>;

/// Handles forwarded requests. Dropping the future means that the client is gone.
pub trait AnswerForwarded: Send + Sync {
    /// Handles one request.
    fn answer(&self, request: Forwarded) -> BoxFuture<'static, ForwardedAnswer>;

    /// Asks the leader to add a node that has proved that it has the cluster key. `body` and the
    /// result are the JSON bodies of the HTTP API.
    fn join(&self, from: SocketAddr, body: Bytes) -> BoxFuture<'static, Bytes>;

    /// Builds the response for a failure.
    fn failed(&self, failure: Failure) -> ForwardedAnswer;
}
