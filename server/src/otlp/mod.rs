//! Exports spans to an OpenTelemetry collector, as JSON over HTTP.
//!
//! A request only puts its record into a bounded queue. Encoding, name lookups and sending have
//! their own thread, so a slow collector delays neither requests nor Raft.

mod collector;
mod encode;

pub(crate) use collector::{Collector, parse_header, parse_url};

use collector::Sender;
use leasehold_http::{SpanRecord, SpanSink};
use leasehold_util::metrics::Maker;
use prometheus::{IntCounterVec, Registry};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// How many spans may wait for export. Further spans are dropped and counted.
const QUEUE_MAX: usize = 8_192;
const BATCH_MAX: usize = 512;
/// The pause after a batch that was not full. It lets spans accumulate, so that the collector does
/// not get a request for each one.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a shutdown waits for the collector to accept the last spans.
const FLUSH_MAX: Duration = Duration::from_secs(2);
const WARN_EVERY: Duration = Duration::from_secs(60);

fn counters(registry: &Registry) -> prometheus::Result<IntCounterVec> {
    Maker(registry).counters_by(
        "leasehold_trace_spans_total",
        "Sampled spans of traces",
        "outcome",
        ["exported", "dropped", "failed"],
    )
}

/// The handle of the exporting thread.
pub(crate) struct Exporter {
    /// The function with which the HTTP server queues a span. It never blocks.
    pub(crate) sink: SpanSink,
    /// Dropping this tells the thread to send what is queued, and then to end.
    stop: oneshot::Sender<()>,
    ended: oneshot::Receiver<()>,
}

impl Exporter {
    /// Registers the metrics, and starts the exporting thread if a collector is configured.
    pub(crate) fn start(
        collector: Option<&Collector>,
        node: u64,
        registry: &Registry,
    ) -> io::Result<Option<Self>> {
        let counters = counters(registry).map_err(io::Error::other)?;
        let Some(collector) = collector else { return Ok(None) };
        let (queue, spans) = mpsc::channel(QUEUE_MAX);
        let ((stop, stopped), (end, ended)) = (oneshot::channel(), oneshot::channel());
        let dropped = counters.with_label_values(&["dropped"]);
        let sender = Sender::new(collector.clone());
        std::thread::Builder::new().name("otlp".to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(export(&sender, node, spans, stopped, &counters)),
                Err(error) => tracing::error!(%error, "the OTLP trace exporter could not start"),
            }
            let _ = end.send(());
        })?;
        let sink = Arc::new(move |span| queue.try_send(span).unwrap_or_else(|_| dropped.inc()));
        Ok(Some(Self { sink, stop, ended }))
    }

    /// Stops the thread, and waits up to `FLUSH_MAX` for it to send the queued spans.
    pub(crate) async fn flush(self) {
        tracing::info!("sending the last spans");
        drop(self.stop);
        if tokio::time::timeout(FLUSH_MAX, self.ended).await.is_err() {
            tracing::warn!(
                "the last spans are lost: the OTLP collector did not accept them in time during \
                 shutdown"
            );
        }
    }
}

/// Sends the queued spans in batches. Once `stopped` fires, it closes the queue, sends the rest,
/// and returns.
async fn export(
    sender: &Sender,
    node: u64,
    mut spans: mpsc::Receiver<Box<SpanRecord>>,
    mut stopped: oneshot::Receiver<()>,
    counters: &IntCounterVec,
) {
    let (mut batch, mut warned) = (Vec::new(), None::<Instant>);
    loop {
        let count = tokio::select! {
            biased;
            _ = &mut stopped, if !spans.is_closed() => {
                spans.close();
                continue;
            }
            count = spans.recv_many(&mut batch, BATCH_MAX) => count,
        };
        if count == 0 {
            return;
        }
        let body = encode::request(node, batch.drain(..).map(|span| *span));
        let (mut failed, mut pause) = (0, Duration::ZERO);
        if let Err(loss) = sender.send(body.into()).await {
            failed = loss.rejected.map_or(count, |rejected| rejected.min(count));
            pause = loss.retry_after;
            if warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                warned = Some(Instant::now());
                tracing::warn!(
                    why = loss.why,
                    "trace spans were not exported to the OTLP collector (logged once a minute)"
                );
            }
        }
        counters.with_label_values(&["failed"]).inc_by(failed as u64);
        counters.with_label_values(&["exported"]).inc_by((count - failed) as u64);
        if count < BATCH_MAX && !spans.is_closed() {
            pause = pause.max(PAUSE);
        }
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}
