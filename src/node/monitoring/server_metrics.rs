//! The metrics page of a server, merged from the pages of its disks. This module performs no I/O.
//!
//! Each series gains the label `disk`, which is empty for the parts that all disks share. Nothing is
//! summed, because a sum of counters would fall while a disk is absent, and many gauges describe the
//! whole cluster.

use std::collections::BTreeMap;

use prometheus::IntGaugeVec;
use prometheus::core::Collector;

use quorate_base::env::PerNode;
use quorate_base::env::metrics::gauges;

/// Only the name and the help are used, because the values belong to one scrape.
static DISK_UP: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_disk_up",
        "Whether the node of each disk of a server is running (1) or not (0). The \
         disk label is the disk's directory.",
        &["disk"],
    )
});

/// The metrics of one disk of a server.
pub struct DiskPage {
    /// The disk's directory.
    pub disk: String,
    /// The page in the Prometheus text format, or `None` if the disk's node is not running.
    pub text: Option<String>,
}

impl DiskPage {
    fn label(&self) -> String {
        let escaped = self.disk.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        format!("disk=\"{escaped}\"")
    }
}

/// The lines of one metric. The text format requires them to be adjacent.
#[derive(Default)]
struct Family<'a> {
    /// The `HELP` and `TYPE` lines, by keyword.
    headers: BTreeMap<&'a str, &'a str>,
    samples: String,
}

/// Returns the series of all pages as one page.
#[must_use]
pub fn merge(pages: &[DiskPage]) -> String {
    let mut families: BTreeMap<&str, Family<'_>> = BTreeMap::new();
    for page in pages {
        let (label, mut name) = (page.label(), "");
        for line in page.text.iter().flat_map(|text| text.lines()) {
            let mut words = line.split(' ');
            if words.next() != Some("#") {
                families.entry(name).or_default().samples.extend(with_label(line, &label));
            } else if let (Some(keyword @ ("HELP" | "TYPE")), Some(next)) =
                (words.next(), words.next())
            {
                name = next;
                families.entry(name).or_default().headers.insert(keyword, line);
            }
        }
    }
    let mut text = String::new();
    for family in families.values() {
        text.extend(family.headers.values().flat_map(|line| [*line, "\n"]));
        text.push_str(&family.samples);
    }
    text
}

/// Works like [`merge`], and adds the page of the `shared` parts and the disks whose nodes are running.
#[must_use]
pub fn server_page(mut pages: Vec<DiskPage>, shared: String) -> String {
    pages.push(DiskPage { disk: String::new(), text: Some(shared) });
    let mut text = merge(&pages);
    pages.pop();
    for description in DISK_UP.desc() {
        let (name, help) = (&description.fq_name, &description.help);
        text += &format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
        for page in &pages {
            text += &format!("{name}{{{}}} {}\n", page.label(), u8::from(page.text.is_some()));
        }
    }
    text
}

fn with_label(sample: &str, label: &str) -> Option<String> {
    let (name, rest) = sample.split_at(sample.find(['{', ' '])?);
    Some(match rest.strip_prefix('{') {
        Some(labels) => format!("{name}{{{label},{labels}\n"),
        None => format!("{name}{{{label}}}{rest}\n"),
    })
}

#[cfg(test)]
mod tests {
    use super::{DiskPage, merge, server_page};

    fn page(disk: &str, text: Option<&str>) -> DiskPage {
        DiskPage { disk: disk.to_owned(), text: text.map(str::to_owned) }
    }

    #[test]
    fn each_metric_has_one_header_and_adjacent_series() {
        let first = "# HELP a A.\n# TYPE a histogram\na_bucket{le=\"1\"} 2\na_sum 3\n\n\
                     # TYPE a_c gauge\na_c{folder=\"x {y}\"} 4\n";
        let second = "# HELP a A.\n# TYPE a histogram\na_sum 5\n";

        assert_eq!(
            merge(&[page("/1", Some(first)), page("/2", None), page("/3", Some(second))]),
            "# HELP a A.\n# TYPE a histogram\na_bucket{disk=\"/1\",le=\"1\"} 2\n\
             a_sum{disk=\"/1\"} 3\na_sum{disk=\"/3\"} 5\n\
             # TYPE a_c gauge\na_c{disk=\"/1\",folder=\"x {y}\"} 4\n"
        );
    }

    #[test]
    fn a_silent_disk_is_reported_under_its_escaped_path() {
        let text = server_page(vec![page("/1", Some("")), page("/\"\\\n", None)], String::new());

        let samples: Vec<&str> = text.lines().skip(2).collect();
        assert_eq!(
            samples,
            [r#"quorate_disk_up{disk="/1"} 1"#, r#"quorate_disk_up{disk="/\"\\\n"} 0"#]
        );
    }
}
