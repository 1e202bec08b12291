//! Turns the rows of a list into a download: a workbook for people, or CSV for programs. The ending
//! of the page's name chooses the format.

pub(crate) mod csv;
mod xlsx;

use crate::context::{Context, Reply};
use crate::failure::Failure;
use crate::message::Response;
use leasehold_wire::api::Code;
use leasehold_wire::api::retention::INCOMPLETE;
use std::sync::Arc;

/// The most rows in one file. A longer export of locks or grants is refused, and not silently cut
/// off. The audit is exported in several files.
pub(crate) const ROWS_MAX: usize = 10_000;
/// The most JSON that an export of locks or grants reads. With all the metadata that they may have,
/// `ROWS_MAX` of them would not fit into the memory of a small node.
pub(crate) const BYTES_MAX: usize = 16 << 20;

/// Writes the file on a thread of its own, because the thread of a page also serves locks.
/// `is_continued` says that further rows are in another file.
pub(crate) async fn download<const N: usize>(
    cx: &Context<'_>,
    head: [&'static str; N],
    rows: impl Iterator<Item = [String; N]> + Send + 'static,
    is_continued: bool,
) -> Reply {
    // If the browser leaves, this future is dropped, and the server admits another export. The
    // thread must then stop too, or the limit on concurrent exports would not hold.
    let request = Arc::new(());
    let waiting = Arc::downgrade(&request);
    let rows = rows.take_while(move |_| waiting.strong_count() > 0);
    let is_workbook = cx.name.ends_with(".xlsx");
    let write = move || match is_workbook {
        true => xlsx::write(head, rows).map(|file| Response::new(200, xlsx::CONTENT_TYPE, file)),
        false => Ok(Response::new(200, csv::CONTENT_TYPE, csv::write(head, rows))),
    };
    let file = tokio::task::spawn_blocking(write).await.map_err(failed)?.map_err(failed)?;
    // The API warns if grants may be missing from the history. A table has no place for that
    // warning, so it goes into the file's name, which stays with the file.
    let may_lack_rows = cx.client.warnings.borrow().iter().any(|it| it.contains(INCOMPLETE));
    let prefix = if may_lack_rows || is_continued { "incomplete-" } else { "" };
    Ok(file.with("content-disposition", format!("attachment; filename=\"{prefix}{}\"", cx.name)))
}

fn failed(error: impl std::error::Error) -> Failure {
    Failure::new(500, Code::Internal, format!("The export could not be written: {error}."))
}
