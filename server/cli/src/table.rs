//! Tables for people: aligned columns, one row a line.

use crate::output::escape;
use std::fmt;
use std::io::IsTerminal as _;

/// The widest cell on a terminal: one long name must not push every row over the edge.
const CELL_MAX: usize = 60;

#[derive(Debug)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
    on_terminal: bool,
}

impl Table {
    pub(crate) fn new(head: &[&str]) -> Self {
        Self {
            rows: vec![head.iter().map(|&name| name.to_owned()).collect()],
            on_terminal: std::io::stdout().is_terminal(),
        }
    }

    /// Cells that have no head are left out.
    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        let columns = self.rows.first().map_or(0, Vec::len);
        let mut row: Vec<String> = cells.iter().take(columns).map(|cell| escape(cell)).collect();
        if self.on_terminal {
            // A long last cell shifts no other column.
            row.iter_mut().rev().skip(1).for_each(shorten);
        }
        self.rows.push(row);
    }

    pub(crate) fn without(mut self, head: &str) -> Self {
        if let Some(column) = self.rows[0].iter().position(|name| name == head) {
            self.rows.iter_mut().for_each(|row| drop(row.remove(column)));
        }
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }
}

/// In the middle, because names differ at their ends.
fn shorten(cell: &mut String) {
    let starts: Vec<usize> = cell.char_indices().map(|(at, _)| at).collect();
    if starts.len() > CELL_MAX {
        cell.replace_range(starts[CELL_MAX / 2 - 1]..starts[starts.len() - CELL_MAX / 2], "…");
    }
}

impl Table {
    /// Renders one page of a long table. `widths` is empty for the first page, which alone has the
    /// head, and carries the column widths to the next page.
    pub(crate) fn page(&self, widths: &mut Vec<usize>) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = self.write(&mut text, widths);
        text
    }

    fn write(&self, f: &mut impl fmt::Write, widths: &mut Vec<usize>) -> fmt::Result {
        let rows = &self.rows[usize::from(!widths.is_empty())..];
        widths.resize(self.rows[0].len(), 0);
        for row in rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.chars().count().max(*width);
            }
        }
        for (number, row) in rows.iter().enumerate() {
            if number > 0 {
                writeln!(f)?;
            }
            for (column, cell) in row.iter().enumerate() {
                // The last column is not padded: it would wrap narrow terminals with blanks.
                let width = if column + 1 == row.len() { 0 } else { widths[column] };
                let gap = if column == 0 { "" } else { "  " };
                write!(f, "{gap}{cell:width$}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, &mut Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_is_shortened_on_a_terminal_only() {
        let name = format!("a{}z", "é".repeat(255));
        let short = format!("a{}…{}z", "é".repeat(28), "é".repeat(29));
        for (on_terminal, first) in [(true, &short), (false, &name)] {
            let mut table = Table { on_terminal, ..Table::new(&["LOCK", "NOTE"]) };
            table.row([name.clone(), name.clone()]);
            assert_eq!(table.rows[1], [first.clone(), name.clone()]);
        }
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["RESOURCE", "TOKEN"]);
        assert!(table.is_empty());
        table.row(["a".to_owned(), "7".to_owned()]);
        table.row(["größer/als".to_owned(), String::new()]);
        assert_eq!(table.to_string(), "RESOURCE    TOKEN\na           7\ngrößer/als  -");
    }
}
