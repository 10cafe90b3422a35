//! Text tables and human-readable formatting of numbers and times.

use time::OffsetDateTime;
use time::macros::format_description;

use quorate_base::types::counted;

use super::terminal::escape;

/// Text table with a header row and aligned columns.
pub(super) struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with these column headers. A header that starts with `>` marks a
    /// right-aligned column.
    pub(super) fn new(header: &[&str]) -> Self {
        Self { header: header.iter().map(|name| (*name).to_owned()).collect(), rows: Vec::new() }
    }

    /// Adds a row and escapes its cells. Missing cells are left empty.
    pub(super) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| escape(&cell)).collect());
    }

    /// Renders the table, with a newline after every row.
    pub(super) fn render(&self) -> String {
        let names: Vec<&str> =
            self.header.iter().map(|name| name.trim_start_matches('>')).collect();
        let cell = |row: &'_ [String], column: usize| row.get(column).cloned().unwrap_or_default();
        let widths: Vec<usize> = (0..names.len())
            .map(|column| {
                let cells = self.rows.iter().map(|row| cell(row, column).chars().count());
                cells.chain([names[column].chars().count()]).max().unwrap_or(0)
            })
            .collect();
        let mut text = String::new();
        let header: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        for row in [header].iter().chain(&self.rows) {
            let mut line = String::new();
            for (column, width) in widths.iter().enumerate() {
                let value = cell(row, column);
                line.push_str(&match self.header[column].starts_with('>') {
                    true => format!("{value:>width$}  "),
                    false => format!("{value:<width$}  "),
                });
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// Formats a duration in seconds, such as `3d 4h`, `2h 5m`, `7m 1s` or `12s`.
pub(super) fn format_duration(seconds: u64) -> String {
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, _, _) => format!("{hours}h {minutes}m"),
        _ => format!("{days}d {hours}h"),
    }
}

/// Formats a progress bar, such as `[######......]  50%  128/256 partitions`.
pub(super) fn progress_bar(done: u32, partitions: u32) -> String {
    const WIDTH: usize = 30;
    let part = |of: u64| u64::from(done) * of / u64::from(partitions.max(1));
    let filled = usize::try_from(part(WIDTH as u64)).unwrap_or(WIDTH).min(WIDTH);
    let (full, rest) = ("#".repeat(filled), ".".repeat(WIDTH - filled));
    format!("[{full}{rest}] {:>3}%  {done}/{partitions} partitions", part(100))
}

/// Formats a fraction from 0 to 1 as a percentage, such as `33.3%`.
pub(super) fn percent(fraction: f64) -> String {
    format!("{:.1}%", fraction * 100.0)
}

/// Formats Unix milliseconds as a UTC time, such as `2026-11-21 10:05:00Z`.
pub(super) fn format_time(unix_ms: u64) -> String {
    let seconds = i64::try_from(unix_ms / 1_000).unwrap_or(i64::MAX);
    let description = format_description!("[year]-[month]-[day] [hour]:[minute]:[second]Z");
    OffsetDateTime::from_unix_timestamp(seconds)
        .ok()
        .and_then(|time| time.format(description).ok())
        .unwrap_or_else(|| unix_ms.to_string())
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
    use super::{Table, format_duration, format_time};

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["Name", ">Count"]);
        table.row(["a".to_owned(), "1".to_owned()]);
        table.row(["größer".to_owned(), "10000".to_owned()]);

        assert_eq!(table.render(), "Name    Count\na           1\ngrößer  10000\n");
    }

    #[test]
    fn durations_show_two_units() {
        assert_eq!(format_duration(12), "12s");
        assert_eq!(format_duration(421), "7m 1s");
        assert_eq!(format_duration(7_500), "2h 5m");
        assert_eq!(format_duration(273_600), "3d 4h");
    }

    #[test]
    fn times_are_in_utc() {
        assert_eq!(format_time(1_795_255_500_000), "2026-11-21 10:05:00Z");
    }
}
