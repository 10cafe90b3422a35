//! Text tables and human-readable formatting of numbers and times.

use comfy_table::{CellAlignment, presets};

use quorate_base::env::UnixMillis;
use quorate_base::types::counted;
use quorate_network::signature::dates;

use super::terminal::escape;

/// The number of spaces between two columns.
const GAP: u16 = 2;

/// Text table with a header row and aligned columns. It has no borders, and never wraps.
pub(super) struct Table(comfy_table::Table);

impl Table {
    /// Creates a table with these column headers. A header that starts with `>` marks a
    /// right-aligned column.
    pub(super) fn new(header: &[&str]) -> Self {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(header.iter().map(|name| name.trim_start_matches('>')));
        for (column, name) in table.column_iter_mut().zip(header) {
            // The library gives a column without any text a width of 1.
            column.set_padding((0, GAP - u16::from(name.is_empty())));
            if name.starts_with('>') {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        Self(table)
    }

    /// Adds a row and escapes its cells. Missing cells are left empty.
    pub(super) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let mut row = Vec::new();
        for (column, cell) in self.0.column_iter_mut().zip(cells) {
            if !cell.is_empty() {
                column.set_padding((0, GAP));
            }
            row.push(escape(&cell));
        }
        self.0.add_row(row);
    }

    /// Renders the table, with a newline after every row.
    pub(super) fn render(&self) -> String {
        self.0.trim_fmt() + "\n"
    }
}

/// Formats a fraction from 0 to 1 as a percentage, such as `33.3%`.
pub(super) fn percent(fraction: f64) -> String {
    format!("{:.1}%", fraction * 100.0)
}

/// Formats Unix milliseconds as a UTC time, such as `2026-11-21 10:05:00Z`.
pub(super) fn format_time(unix_ms: u64) -> String {
    dates::utc(UnixMillis(unix_ms)).strftime("%F %TZ").to_string()
}

/// Formats a value, or returns a dash for `None`.
pub(super) fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a replica count with its noun, such as `1 replica`.
pub(super) fn replica_count(count: u8) -> String {
    counted(count.into(), "replica")
}

#[cfg(test)]
mod tests {
    use super::{Table, format_time};

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["Name", ">Count"]);
        table.row(["a".to_owned(), "1".to_owned()]);
        table.row(["größer".to_owned(), "10000".to_owned()]);

        assert_eq!(table.render(), "Name    Count\na           1\ngrößer  10000\n");
    }

    #[test]
    fn wide_characters_and_empty_columns_keep_the_alignment() {
        let mut table = Table::new(&["Key", "", "", "Size", "Note"]);
        table.row(["写真", "", "*", "1", "a\nb"].map(str::to_owned));
        table.row(["a".to_owned()]);

        assert_eq!(table.render(), "Key        Size  Note\n写真    *  1     a\\nb\na\n");
    }

    #[test]
    fn times_are_in_utc() {
        assert_eq!(format_time(1_795_255_500_000), "2026-11-21 10:05:00Z");
    }
}
