//! Writes exports as CSV (RFC 4180). Clients choose the names in them, so no cell may run as a
//! formula when an operator opens the file in a spreadsheet.

pub(super) const CONTENT_TYPE: &str = "text/csv; charset=utf-8";

pub(crate) fn write<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    // Without the byte order mark, Excel does not read UTF-8.
    let mut file = format!("\u{feff}{}\r\n", head.join(","));
    file.extend(rows.into_iter().map(|row| row.map(|text| cell(&text)).join(",") + "\r\n"));
    file
}

/// Quotes a cell, and puts an apostrophe before text that a spreadsheet could run as a formula.
/// Text that already starts with an apostrophe gets another, so that a program can always restore
/// the original by dropping one leading apostrophe.
fn cell(text: &str) -> String {
    const FORMULA: [char; 9] = ['=', '+', '-', '@', '＝', '＋', '－', '＠', '\''];
    let risky = text.trim_start().starts_with(FORMULA) || text.starts_with(char::is_control);
    format!("\"{}{}\"", if risky { "'" } else { "" }, text.replace('"', "\"\""))
}
