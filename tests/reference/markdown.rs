//! Markdown formatting for the generated reference pages.

/// Returns the start of a page: its title, a summary, and the instructions for regenerating it.
pub fn header(title: &str, summary: &str, source: &str) -> String {
    format!(
        "# {title}\n\n{summary}\n\n\
         `make reference` generates this page from {source}. Do not edit it by hand.\n"
    )
}

/// Returns a table, preceded by a blank line. Returns an empty string if there are no rows.
pub fn table<const N: usize>(columns: [&str; N], rows: &[[String; N]]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut lines = vec![format!("| {} |", columns.join(" | ")), format!("|{}", "---|".repeat(N))];
    for row in rows {
        let cells = row.each_ref().map(|cell| escape(&single_line(cell)).replace('|', "\\|"));
        lines.push(format!("| {} |", cells.join(" | ")));
    }
    format!("\n{}\n", lines.join("\n"))
}

/// Escapes the characters outside code spans that Markdown would read as HTML, emphasis or math.
pub fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*").replace('$', "\\$"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Formats each item as a code span and separates the items with commas.
pub fn code_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    items.into_iter().map(|item| format!("`{}`", item.as_ref())).collect::<Vec<_>>().join(", ")
}

/// Ends each paragraph of a help text with a period, which clap omits.
pub fn punctuate(text: &str) -> String {
    let paragraphs = text.split("\n\n").map(str::trim).map(|paragraph| {
        let is_complete = paragraph.is_empty() || paragraph.ends_with(['.', ':']);
        if is_complete { paragraph.to_owned() } else { format!("{paragraph}.") }
    });
    paragraphs.collect::<Vec<_>>().join("\n\n")
}

fn single_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn table_cells_cannot_break_the_table() {
    let rows = [["`a <b>` | <c>".to_owned(), "two\nlines".to_owned()]];

    assert_eq!(
        table(["A", "B"], &rows),
        "\n| A | B |\n|---|---|\n| `a <b>` \\| &lt;c> | two lines |\n"
    );
}
