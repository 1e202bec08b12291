//! Writes exports as Excel workbooks. Every cell is text, so a spreadsheet neither reads the name
//! `007` as a number, nor rounds a token, nor runs a formula.

use rust_xlsxwriter::{ColNum, Format, RowNum, Workbook, Worksheet, XlsxError};
use std::io::{self, Write};
use std::mem::replace;
use std::sync::mpsc::{Sender, channel};

pub(super) const CONTENT_TYPE: &str =
    "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet";
/// The width of a column in characters, which a timestamp must fit.
const WIDTH: u16 = 25;

/// Compresses the rows as they come. In its default mode the library would first keep every cell,
/// and then the XML of the whole sheet, which is too much for a node with little memory.
pub(super) fn write<const N: usize>(
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Result<Vec<u8>, XlsxError> {
    let (sender, pieces) = channel();
    let mut workbook = Workbook::new();
    workbook.save_to_writer_start(Output(sender))?;
    let sheet = workbook.add_worksheet_with_streaming()?;
    sheet.set_column_range_width(0, N as ColNum - 1, WIDTH)?.set_freeze_panes(1, 0)?;
    sheet.write_row_with_format(0, 0, head, &Format::new().set_bold())?;
    // With the format `@`, a cell is still text after somebody has edited it.
    let format = Format::new().set_num_format("@");
    for (row, cells) in (1..).zip(rows) {
        for (column, text) in (0..).zip(cells) {
            match write_cell(sheet, (row, column), &text, &format) {
                // One client's long text must not keep all other rows from being exported.
                Err(XlsxError::MaxStringLengthExceeded) => {
                    let start = format!("{text:.200} [Cut short. The CSV export has all of it.]");
                    write_cell(sheet, (row, column), &start, &format)?;
                }
                written => written?,
            }
        }
    }
    workbook.save_to_writer_finish()?;
    Ok(pieces.try_iter().collect::<Vec<_>>().concat())
}

/// In a workbook, `_x0001_` stands for a control character. The library escapes text of that form,
/// but LibreOffice also decodes shorter forms, such as the one in `shard_x1_a`. So a text is split
/// within each `_x` into *runs*, which a spreadsheet decodes one by one and then joins.
fn write_cell(
    sheet: &mut Worksheet,
    (row, column): (RowNum, ColNum),
    text: &str,
    format: &Format,
) -> Result<(), XlsxError> {
    if !text.contains("_x") {
        return sheet.write_string_with_format(row, column, text, format).map(drop);
    }
    let ends = text.match_indices("_x").map(|(at, _)| at + 1).chain([text.len()]);
    let mut start = 0;
    let runs: Vec<_> = ends.map(|end| (format, &text[replace(&mut start, end)..end])).collect();
    sheet.write_rich_string_with_format(row, column, &runs, format).map(drop)
}

/// The library keeps the writer that it is given, so the file leaves through a channel.
struct Output(Sender<Vec<u8>>);

impl Write for Output {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.0.send(piece.to_vec()).map(|()| piece.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
