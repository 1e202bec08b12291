//! Accepts the clients' connections, and serves HTTP/1 on each in a task of its own.
//!
//! The loop takes a permit before it accepts. So beyond `--connections-max`, new clients wait in
//! the kernel's listen queue.

use crate::client_stream::ClientStream;
use crate::handler::Handler;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper::{Request, Version};
use hyper_util::rt::TokioTimer;
use hyper_util::server::graceful::{GracefulConnection, GracefulShutdown};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

/// Back-off after a failed accept, usually for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(50);

/// Accepts connections until `stop` changes, and then lets the requests in progress finish. Returns
/// whether they finished within the limit `drain`.
pub(crate) async fn serve(
    listener: TcpListener,
    handler: Arc<Handler>,
    mut stop: watch::Receiver<bool>,
) -> bool {
    let graceful = GracefulShutdown::new();
    let permits = Arc::new(Semaphore::new(handler.limits.connections_max));
    let mut connections = JoinSet::new();
    loop {
        // The semaphore is never closed, so the result is always a permit.
        let permit = tokio::select! {
            permit = Arc::clone(&permits).acquire_owned() => permit,
            _ = stop.changed() => break,
        };
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = stop.changed() => break,
        };
        match accepted {
            Ok((stream, client)) => {
                let connection = graceful.watch(connection(stream, client, &handler));
                let counted = handler.metrics.connection();
                connections.spawn(async move {
                    if let Err(error) = connection.await {
                        tracing::debug!(%error, %client, "a connection ended");
                    }
                    drop((permit, counted));
                });
            }
            Err(error) => {
                tracing::warn!(%error, "could not accept a client connection");
                tokio::time::sleep(PAUSE).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
    drop(listener);
    let drained = tokio::time::timeout(handler.limits.drain, graceful.shutdown()).await.is_ok();
    connections.shutdown().await;
    drained
}

/// The future that serves the requests of one connection.
fn connection(
    stream: TcpStream,
    client: SocketAddr,
    handler: &Arc<Handler>,
) -> impl GracefulConnection<Error = hyper::Error> + Send + use<> {
    // If this fails, the connection still works, only with more latency.
    let _ = stream.set_nodelay(true);
    let limits = &handler.limits;
    let close_delimited = Arc::<AtomicBool>::default();
    let stream = ClientStream::new(stream, limits.client_timeout, Arc::clone(&close_delimited));
    let handler = Arc::clone(handler);
    let mut http = Builder::new();
    // hyper panics below its minimum buffer size.
    http.timer(TokioTimer::new())
        .header_read_timeout(limits.head_timeout)
        .max_header_size(limits.head_max)
        .max_buf_size(limits.head_max.max(8 * 1024));
    http.serve_connection(
        stream,
        service_fn(move |request: Request<Incoming>| {
            let handler = Arc::clone(&handler);
            let close_delimited = Arc::clone(&close_delimited);
            async move {
                // HTTP/1.0 has no chunked encoding, so only the close of the connection ends a
                // response of unknown length. `ClientStream` must know that, to reset the
                // connection if such a response breaks off.
                let no_chunks = request.version() == Version::HTTP_10;
                let answer = handler.answer(request, client.ip()).await;
                let no_length = answer.body().size_hint().exact().is_none();
                close_delimited.store(no_chunks && no_length, Ordering::Relaxed);
                Ok::<_, Infallible>(answer)
            }
        }),
    )
}
