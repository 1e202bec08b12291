//! Builds text tables with aligned columns, for people. Every cell is escaped.
//!
//! ```text
//! Table::of(&locks).column("LOCK", |lock| &lock.resource).table()
//! ```

use crate::escape::escape;
use std::fmt::{self, Display};
use std::io::IsTerminal as _;

/// On a terminal, longer cells are shortened to this many characters. Otherwise one long name would
/// widen its column, and make every row wrap.
const CELL_MAX: usize = 60;

#[derive(Debug)]
pub(crate) struct Table {
    /// The row of headings, followed by one row for each item.
    rows: Vec<Vec<String>>,
}

/// A builder for a table with one row for each item. Each call adds a column.
pub(crate) struct Columns<T> {
    items: Vec<T>,
    table: Table,
}

impl<T: Copy> Columns<T> {
    /// Adds a column with the heading `head`. `cell` computes its value for an item.
    pub(crate) fn column<D: Display>(self, head: &str, cell: impl Fn(T) -> D) -> Self {
        self.push(head, &|item| cell(item).to_string())
    }

    /// Adds a column whose cells may be absent. They are shown as `-`.
    pub(crate) fn optional<D: Display>(self, head: &str, cell: impl Fn(T) -> Option<D>) -> Self {
        self.push(head, &|item| match cell(item) {
            Some(cell) => cell.to_string(),
            None => String::new(),
        })
    }

    /// Adds a text that is too long for a column on a line below its row. Call this after the last
    /// column has been added.
    pub(crate) fn below<D: Display>(mut self, text: impl Fn(T) -> Option<D>) -> Self {
        for (row, item) in self.table.rows[1..].iter_mut().zip(&self.items) {
            if let (Some(last), Some(text)) = (row.last_mut(), text(*item)) {
                *last = format!("{last}\n  {}", escape(&text.to_string()));
            }
        }
        self
    }

    /// Adds a column. It takes `dyn`, so that it is compiled once for each type of item and not for
    /// each column.
    fn push(mut self, head: &str, cell: &dyn Fn(T) -> String) -> Self {
        self.table.rows[0].push(head.to_owned());
        for (row, item) in self.table.rows[1..].iter_mut().zip(&self.items) {
            row.push(escape(&cell(*item)));
        }
        self
    }

    pub(crate) fn table(self) -> Table {
        if std::io::stdout().is_terminal() { self.table.shortened() } else { self.table }
    }
}

impl Table {
    pub(crate) fn of<T>(items: impl IntoIterator<Item = T>) -> Columns<T> {
        let items = Vec::from_iter(items);
        Columns { table: Self { rows: vec![Vec::new(); items.len() + 1] }, items }
    }

    fn shortened(mut self) -> Self {
        // The last cell of a row stays whole, because it shifts no other column.
        self.rows.iter_mut().flat_map(|row| row.iter_mut().rev().skip(1)).for_each(shorten);
        self
    }

    /// Removes the column with the heading `head`.
    pub(crate) fn without(mut self, head: &str) -> Self {
        if let Some(column) = self.rows[0].iter().position(|name| name == head) {
            self.rows.iter_mut().for_each(|row| drop(row.remove(column)));
        }
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }

    /// The table as text, or `empty` if it has no rows.
    pub(crate) fn text_or(&self, empty: &str) -> String {
        if self.is_empty() { empty.to_owned() } else { self.to_string() }
    }
}

/// Cuts a long cell down to [`CELL_MAX`]. It removes the middle, because similar names tend to
/// differ at their start or end.
fn shorten(cell: &mut String) {
    let starts: Vec<usize> = cell.char_indices().map(|(at, _)| at).collect();
    if starts.len() > CELL_MAX {
        cell.replace_range(starts[CELL_MAX / 2 - 1]..starts[starts.len() - CELL_MAX / 2], "…");
    }
}

impl Table {
    /// Renders one page of a long table. `widths` carries the column widths from page to page. It
    /// must be empty for the first page, which is the only one that gets the headings.
    pub(crate) fn page(&self, widths: &mut Vec<usize>) -> String {
        let rows = &self.rows[usize::from(!widths.is_empty())..];
        widths.resize(self.rows[0].len(), 0);
        for row in rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.chars().count().max(*width);
            }
        }
        // The last column is not padded, because trailing blanks would wrap on a narrow terminal.
        widths[self.rows[0].len() - 1] = 0;
        let line = |row: &Vec<String>| {
            let cells = row.iter().zip(&*widths).map(|(cell, width)| format!("{cell:width$}"));
            cells.collect::<Vec<_>>().join("  ")
        };
        rows.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.page(&mut Vec::new()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_name_is_shortened_on_a_terminal_only() {
        let name = format!("a{}z", "é".repeat(255));
        let short = format!("a{}…{}z", "é".repeat(28), "é".repeat(29));
        let columns = Table::of([&name]).column("LOCK", |name| name).column("NOTE", |name| name);
        assert_eq!(columns.table.rows[1], [name.clone(), name.clone()]);
        assert_eq!(columns.table.shortened().rows[1], [short, name.clone()]);
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let table = Table::of([("a", Some(7)), ("größer/als", None)])
            .column("RESOURCE", |one| one.0)
            .optional("TOKEN", |one| one.1)
            .table();
        assert_eq!(table.to_string(), "RESOURCE    TOKEN\na           7\ngrößer/als  -");
    }
}
