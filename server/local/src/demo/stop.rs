//! Notices when the demo has to end: at a signal, or when nobody reads its output any more.

use super::POLL_EVERY;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;
use tokio::signal::unix::{SignalKind, signal};

/// Installs the signal handlers at once. The future resolves when the demo has to end.
pub(super) fn listen() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            () = output_closed() => {}
        }
    })
}

/// Resolves when the reader has closed standard output. It polls, because the demo prints almost
/// nothing after its story, and so would not notice a failed write.
async fn output_closed() {
    while !is_output_closed() {
        tokio::time::sleep(POLL_EVERY).await;
    }
}

fn is_output_closed() -> bool {
    let stdout = io::stdout();
    let mut polled = [PollFd::new(&stdout, PollFlags::OUT)];
    let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
    poll(&mut polled, Some(&at_once)).is_ok()
        && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}
