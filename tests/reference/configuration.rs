//! Generator of `docs/reference/configuration.md`.
//!
//! The configuration structs determine which keys exist. `config/quorate.toml` supplies each key's
//! description and default, and another test checks those defaults against the structs. In that
//! file, a comment describes all keys that follow it up to the next comment or blank line.

use quorate_reference::assert_up_to_date;
use quorate_reference::markdown::{code_list, escape, header, table};

use super::keys::{keys_of, sections};

const EXAMPLE_FILE: &str = include_str!("../../config/quorate.toml");

const INTRODUCTION: &str = "
A node reads a TOML file, and environment variables override the file. In a variable, separate the items of a list with \
commas. An unknown key is an error. Run `quorate config check FILE` to validate a file and to see how its values are \
interpreted.

| Kind of value | Examples | Notes |
|---|---|---|
| Size | `512`, `64KiB`, `1.5GiB`, `2TB`, `10G` | `GiB` and `G` are 1024³ bytes, and `GB` is 1000³ bytes. |
| Duration | `250ms`, `30s`, `1.5h`, `1h30m`, `7 days` | A number without a unit is in seconds. The largest unit comes first, and days take no fraction. |
| Listen address | `127.0.0.1:9000`, `localhost:9000`, `:9000` | `:9000` and `9000` listen on all IPv4 and IPv6 addresses. \
`0.0.0.0:9000` listens on IPv4 only. |
";

/// A comment in the example file, with the keys that it describes.
#[derive(Default)]
struct Entry {
    comment: Vec<&'static str>,
    /// The name of each key and a Markdown description of its default.
    keys: Vec<(&'static str, String)>,
}

/// Parses a line of the form `key = default`, `# key = example` or `# required: key = example`.
fn parse_key(line: &'static str, known: &[&str]) -> Option<(&'static str, String)> {
    let commented = line.strip_prefix("# ");
    let required = line.strip_prefix("# required: ");
    let assignment = required.or(commented).unwrap_or(line);
    let (key, value) = assignment.split_once(" = ")?;
    if !known.contains(&key) || assignment.parse::<toml::Table>().is_err() {
        return None;
    }
    let default = match (required, commented) {
        (Some(_), _) => "Required".to_owned(),
        (None, Some(_)) if value == "\"...\"" => "Not set".to_owned(),
        (None, Some(_)) => format!("Not set (example: `{value}`)"),
        (None, None) => format!("`{value}`"),
    };
    Some((key, default))
}

fn parse_section(section: &str, known: &[&str]) -> Vec<Entry> {
    let heading = format!("[{section}]");
    let lines = EXAMPLE_FILE.lines().skip_while(|line| *line != heading).skip(1);
    let (mut entries, mut entry) = (Vec::new(), Entry::default());
    for line in lines.take_while(|line| !line.starts_with('[')) {
        if let Some(key) = parse_key(line, known) {
            entry.keys.push(key);
            continue;
        }
        if line.is_empty() || !entry.keys.is_empty() {
            entries.push(std::mem::take(&mut entry));
        }
        entry
            .comment
            .extend(line.strip_prefix('#').map(|text| text.strip_prefix(' ').unwrap_or(text)));
    }
    entries.push(entry);
    entries.retain(|entry| !entry.comment.is_empty() || !entry.keys.is_empty());
    entries
}

/// Converts a comment to Markdown. Indented lines become a code block, which keeps their alignment.
fn render_comment(comment: &[&str]) -> String {
    let blocks = comment.chunk_by(|a, b| a.starts_with(' ') == b.starts_with(' '));
    let blocks = blocks.map(|lines| match lines.join("\n") {
        text if text.starts_with(' ') => format!("\n```text\n{text}\n```\n"),
        text => format!("\n{}\n", escape(text.trim())),
    });
    blocks.collect()
}

fn render_entry(section: &str, entry: &Entry) -> String {
    let title = match entry.keys.len() {
        0 => return render_comment(&entry.comment),
        1..=3 => code_list(entry.keys.iter().map(|(key, _)| format!("{section}.{key}"))),
        _ => format!("`{section}.*`"),
    };
    assert!(!entry.comment.is_empty(), "config/quorate.toml has no comment for {title}");
    let rows: Vec<_> = entry
        .keys
        .iter()
        .map(|(key, default)| {
            let variable = format!("`QUORATE_{section}__{key}`").to_uppercase();
            [format!("`{key}`"), default.clone(), variable]
        })
        .collect();
    let keys = table(["Key", "Default", "Environment variable"], &rows);
    format!("\n### {title}\n{}{keys}", render_comment(&entry.comment))
}

#[test]
fn configuration_reference_is_up_to_date() {
    let mut page = header(
        "Configuration reference",
        "This page lists every configuration key of a node with its default and environment variable.",
        "the configuration structs and [`config/quorate.toml`](../../config/quorate.toml)",
    );
    page += INTRODUCTION;
    for section in sections() {
        let known = keys_of(section).unwrap();
        let entries = parse_section(section, known);
        for key in known {
            let keys = entries.iter().flat_map(|entry| &entry.keys);
            let count = keys.filter(|(name, _)| name == key).count();
            assert_eq!(count, 1, "config/quorate.toml must describe {section}.{key} exactly once");
        }
        page += &format!("\n## `[{section}]`\n");
        page.extend(entries.iter().map(|entry| render_entry(section, entry)));
    }

    assert_up_to_date("docs/reference/configuration.md", &page);
}
