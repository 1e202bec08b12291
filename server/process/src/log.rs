//! Writes to standard output and standard error without blocking the caller.
//!
//! A direct write blocks when the reader, such as a log collector behind a pipe, stops reading.
//! That must not stall a server. So each stream has a bounded queue, and a thread that writes the
//! queued lines. If the queue is full, a line is dropped and counted, and the loss is logged once
//! the reader has caught up.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The default size limit of each queue.
pub const QUEUE_BYTES: usize = 1 << 20;
/// How long an exit waits for the last lines.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

/// Standard output.
pub static STDOUT: Stream = Stream::new(|line| io::stdout().write_all(line));
/// Standard error.
pub static STDERR: Stream = Stream::new(|line| io::stderr().write_all(line));

/// An output stream with its queue and its writer thread.
#[derive(Debug)]
pub struct Stream {
    write: fn(&[u8]) -> io::Result<()>,
    queue: Mutex<Queue>,
    changed: Condvar,
    thread: Once,
    max_bytes: AtomicUsize,
}

#[derive(Debug)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// The size of the queued lines, including the one that is being written, so that `flush` waits
    /// for that line too.
    bytes: usize,
    /// The number of lines that were dropped since the last warning about dropped lines.
    unreported: u64,
}

/// The metric for lines that were dropped or could not be written.
pub static DROPPED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    let help = "Log lines that were dropped because their reader did not take them";
    prometheus::IntCounter::new("leasehold_log_lines_dropped_total", help).expect("a legal name")
});

/// Waits until the queued lines are written, but at most a second. Call this before the process
/// exits.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_WITHIN;
    for stream in [&STDOUT, &STDERR] {
        stream.changed.wait_while_until(
            &mut stream.queue.lock(),
            |queue| queue.bytes > 0,
            deadline,
        );
    }
}

impl Stream {
    const fn new(write: fn(&[u8]) -> io::Result<()>) -> Self {
        Self {
            write,
            queue: Mutex::new(Queue { lines: VecDeque::new(), bytes: 0, unreported: 0 }),
            changed: Condvar::new(),
            thread: Once::new(),
            max_bytes: AtomicUsize::new(QUEUE_BYTES),
        }
    }

    /// Sets the size limit of the queue.
    pub fn set_max_bytes(&self, bytes: usize) {
        self.max_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Queues a line, or drops it if the queue is full.
    pub fn line(&'static self, text: impl Display) {
        self.push(format!("{text}\n").into_bytes());
    }

    /// Starts the writer thread, unless it runs already. From then on, [`Stream::message`] uses the
    /// queue too.
    pub fn start(&'static self) {
        // If the thread cannot start, the queue fills up, and further lines are counted as dropped.
        self.thread.call_once(|| {
            drop(std::thread::Builder::new().name("log".to_owned()).spawn(|| self.drain()))
        });
    }

    /// Writes a command's message to its user. The message is written directly, so that it cannot
    /// be dropped, unless the writer thread has been started. Then it is queued like a log line.
    pub fn message(&'static self, text: impl Display) {
        if self.thread.is_completed() {
            self.line(text);
        } else {
            // Use a single write, so that the output of a child process cannot end up inside the
            // line.
            let _ = (self.write)(format!("{text}\n").as_bytes());
        }
    }

    fn push(&'static self, line: Vec<u8>) {
        self.start();
        let mut queue = self.queue.lock();
        if queue.bytes >= self.max_bytes.load(Ordering::Relaxed) {
            return queue.count_dropped();
        }
        queue.bytes += line.len();
        queue.lines.push_back(line);
        self.changed.notify_all();
    }

    fn drain(&self) {
        loop {
            let mut queue = self.queue.lock();
            self.changed.wait_while(&mut queue, |queue| queue.lines.is_empty());
            let line = queue.lines.pop_front().unwrap_or_default();
            let written = parking_lot::MutexGuard::unlocked(&mut queue, || (self.write)(&line));
            queue.bytes -= line.len();
            self.changed.notify_all();
            if written.is_err() {
                queue.count_dropped();
            } else if queue.lines.is_empty() && queue.unreported > 0 {
                let lines = std::mem::take(&mut queue.unreported);
                drop(queue);
                tracing::warn!(
                    lines,
                    "log lines were dropped: standard error was not read fast enough"
                );
            }
        }
    }
}

impl Queue {
    fn count_dropped(&mut self) {
        self.unreported += 1;
        DROPPED.inc();
    }
}
