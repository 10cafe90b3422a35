//! The `quorate object` command, which inspects objects.

use clap::Subcommand;

use quorate_admin::admin_api::{
    BytesReport, ExtentReplica, HistoryQuery, HistoryReport, WriteInfo, endpoints,
};
use quorate_base::types::counted;
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::object_list;
use super::report::Report;
use super::table::{Table, format_time, or_dash};

#[derive(Subcommand, Debug)]
pub(super) enum ObjectCommand {
    /// List degraded, unreadable or lost objects (exit code 3 if some could not be examined)
    List(object_list::ListArgs),
    /// Show a key's current version and the writes that lost a conflict with a concurrent write
    History {
        /// Bucket name
        bucket: String,
        /// Object key
        key: String,
    },
    /// Show how an object's data is stored and which node has each replica or fragment
    Bytes {
        /// Bucket name
        bucket: String,
        /// Object key
        key: String,
    },
}

/// Runs `quorate object`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: ObjectCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    match command {
        ObjectCommand::List(args) => object_list::run(admin, args, output).await,
        ObjectCommand::History { bucket, key } => {
            let history =
                admin.call(endpoints::OBJECT_HISTORY, [], &HistoryQuery { bucket, key }).await?;
            Report::formatted(output, &history, render_history)
        }
        ObjectCommand::Bytes { bucket, key } => {
            let bytes =
                admin.call(endpoints::OBJECT_BYTES, [], &HistoryQuery { bucket, key }).await?;
            Report::formatted(output, &bytes, render_bytes)
        }
    }
}

/// Renders each extent of an object with the nodes that store it.
fn render_bytes(report: &BytesReport) -> String {
    let BytesReport { bucket, key, size, copies, .. } = report;
    let copies = super::table::replica_count(*copies);
    let mut text = format!("{bucket}/{key}: {}\n", counted(*size, "byte"));
    if report.extents_count == 0 {
        text.push_str(&format!("Stored inline with the object record ({copies}).\n"));
        return text;
    }
    if let Some(offset) = report.pack_offset {
        text.push_str(&format!("Packed with other objects, at offset {offset} of this extent.\n"));
    }
    let mut table = Table::new(&["Extent", ">Bytes", "Stored as", "Nodes"]);
    for extent in &report.extents {
        let copies = || copies.clone();
        let describe_replica = |describe_replica: &ExtentReplica| {
            format!("{}: {}", describe_replica.node, describe_replica.has)
        };
        table.row([
            extent.id.clone(),
            extent.bytes.to_string(),
            extent.code.map_or_else(copies, |code| code.to_string()),
            extent.owners.iter().map(describe_replica).collect::<Vec<_>>().join(", "),
        ]);
    }
    text.push_str(&table.render());
    if report.extents_count > report.extents.len() {
        let more = report.extents_count - report.extents.len();
        text.push_str(&format!("... and {more} more\n"));
    }
    text
}

/// Renders the current version of a key, followed by the writes that lost a conflict.
pub(super) fn render_history(history: &HistoryReport) -> String {
    let mut text = format!("{}/{}\n", history.bucket, history.key);
    match &history.current {
        None => text.push_str("This key has never been written.\n"),
        Some(current) => {
            text.push_str(&format!("Current version: {}\n", describe_write(current)));
            if let Some(key) = &history.encrypted {
                text.push_str(&format!("Encrypted with {key}\n"));
            }
            text.push_str(&format!("Version vector: {}\n", current.vector.join(" ")));
        }
    }
    if history.lost.is_empty() {
        text.push_str("No write lost a conflict in the last 30 days.\n");
    } else {
        text.push_str(&format!("Writes that lost a conflict: {}\n\n", history.lost.len()));
        let mut table =
            Table::new(&["Time", "Node", ">Bytes", "ETag", "Timestamp", "Superseded by"]);
        for lost in &history.lost {
            table.row([
                format_time(lost.unix_ms),
                lost.node.clone(),
                lost.size.map_or_else(|| "deletion".to_owned(), |size| size.to_string()),
                or_dash(lost.etag.clone()),
                lost.stamp.clone(),
                or_dash(lost.lost_to.clone()),
            ]);
        }
        text.push_str(&table.render());
    }
    if !history.unheard.is_empty() {
        let unresponsive = history.unheard.join(", ");
        text.push_str(&format!(
            "\nThe history may be incomplete because these replicas did not respond: {unresponsive}\n"
        ));
    }
    text
}

fn describe_write(write: &WriteInfo) -> String {
    match write.size {
        None => format!("deleted {}, timestamp {}", format_time(write.unix_ms), write.stamp),
        Some(size) => format!(
            "{}, ETag {}, written {}, timestamp {}",
            counted(size, "byte"),
            or_dash(write.etag.clone()),
            format_time(write.unix_ms),
            write.stamp
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{render_bytes, render_history};
    use quorate_admin::admin_api::{
        BytesReport, ExtentInfo, ExtentReplica, HistoryReport, WriteInfo,
    };

    #[test]
    fn output_shows_the_fragment_on_each_node() {
        let replica =
            |(node, has): (&str, &str)| ExtentReplica { node: node.into(), has: has.into() };
        let owners = [("n1", "fragment 1"), ("n2", "unknown"), ("n3", "fragment 3")].map(replica);
        let (id, code) = ("5e1f".to_owned(), "2+1".parse().ok());
        let extent = ExtentInfo { id, bytes: 600_000, code, owners: owners.into() };
        let report = BytesReport {
            bucket: "b".to_owned(),
            key: "k".to_owned(),
            size: 600_000,
            copies: 3,
            extents_count: 1,
            pack_offset: None,
            extents: vec![extent],
        };

        let output = render_bytes(&report);

        let last = output.lines().last().unwrap();
        assert_eq!(last, "5e1f    600000  2+1        n1: fragment 1, n2: unknown, n3: fragment 3");
        let inline = BytesReport { extents_count: 0, extents: Vec::new(), ..report };
        assert!(render_bytes(&inline).ends_with("(3 replicas).\n"));
    }

    fn write(stamp: &str, size: Option<u64>, lost_to: Option<&str>) -> WriteInfo {
        WriteInfo {
            stamp: stamp.to_owned(),
            unix_ms: 1_795_255_500_000,
            node: "n1".to_owned(),
            size,
            etag: size.map(|size| format!("etag-{size}")),
            lost_to: lost_to.map(str::to_owned),
            vector: vec!["n1.4.0:2".to_owned()],
        }
    }

    #[test]
    fn history_shows_current_version_conflicts_and_unresponsive_replicas() {
        let history = HistoryReport {
            bucket: "b".to_owned(),
            key: "k".to_owned(),
            encrypted: Some("its client's own key".to_owned()),
            current: Some(write("0009", Some(104), None)),
            lost: vec![write("0008", Some(101), Some("0009")), write("0007", None, Some("0008"))],
            unheard: vec!["n3".to_owned()],
        };

        let output = render_history(&history);

        let lines: Vec<&str> = output.lines().collect();
        assert_eq!(lines[0], "b/k");
        assert!(
            lines[1].starts_with("Current version: 104 bytes, ETag etag-104, written 2026-11-21")
        );
        assert_eq!(lines[2], "Encrypted with its client's own key");
        assert_eq!(lines[3], "Version vector: n1.4.0:2");
        assert_eq!(lines[4], "Writes that lost a conflict: 2");
        assert!(lines[7].contains("etag-101") && lines[7].contains("0009"));
        assert!(lines[8].contains("deletion"));
        assert!(lines[10].ends_with("did not respond: n3"));
    }
}
