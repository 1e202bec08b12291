//! Exports as CSV (RFC 4180) that a spreadsheet opens as text.

/// A longer export is refused, not cut.
pub(crate) const ROWS_MAX: usize = 10_000;

pub(crate) fn write<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    // Without the byte order mark, Excel does not read UTF-8.
    let mut file = format!("\u{feff}{}\r\n", head.join(","));
    file.extend(rows.into_iter().map(|row| row.map(|text| cell(&text)).join(",") + "\r\n"));
    file
}

/// An apostrophe defuses a formula. Text that starts with one gets another, so that a reader can
/// always drop the first.
fn cell(text: &str) -> String {
    const FORMULA: [char; 9] = ['=', '+', '-', '@', '＝', '＋', '－', '＠', '\''];
    let risky = text.trim_start().starts_with(FORMULA) || text.starts_with(char::is_control);
    format!("\"{}{}\"", if risky { "'" } else { "" }, text.replace('"', "\"\""))
}
