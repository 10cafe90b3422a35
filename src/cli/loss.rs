//! The `quorate loss` command, which lists and acknowledges data loss.

use clap::Subcommand;

use quorate_admin::admin_api::{LossReport, endpoints};
use quorate_base::types::counted;
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, format_time, or_dash};

#[derive(Subcommand, Debug)]
pub(super) enum LossCommand {
    /// List the buckets that have lost data
    List,
    /// Acknowledge all listed losses to clear DATA_LOST and WRITES_POSSIBLY_LOST; no data is changed
    Acknowledge,
}

/// Runs `quorate loss`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: LossCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let report: LossReport = match command {
        LossCommand::List => admin.get(endpoints::LOSSES).await?,
        LossCommand::Acknowledge => admin.call(endpoints::ACKNOWLEDGE_LOSSES, [], &()).await?,
    };
    Report::formatted(output, &report, render)
}

fn render(report: &LossReport) -> String {
    let mut text = match report.buckets.is_empty() {
        true if !report.possible.is_empty() => String::new(),
        true => "There is no known unacknowledged data loss.\n".to_owned(),
        false => table(report),
    };
    for loss in &report.possible {
        let (bucket, time) = (&loss.bucket, format_time(loss.detected_unix_ms));
        text.push_str(&format!("Bucket {bucket} may have lost writes from before {time}.\n"));
    }
    if report.buckets.iter().any(|loss| loss.lost_shards > 0) {
        text.push_str(
            "\n\
             Keys in a lost index shard return 404, and the cluster cannot list them. Compare \
             the bucket with a backup to find them.\n",
        );
    }
    let objects: u64 = report.buckets.iter().map(|loss| loss.lost_objects).sum();
    if objects > 0 {
        text.push_str(&format!(
            "\n\
             Health stays critical until you re-upload or delete {} with lost data. For a list, \
             run: quorate object list --lost\n",
            counted(objects, "object")
        ));
    }
    if !report.complete {
        text.push_str("\nNot all objects have been examined yet, so more may be lost.\n");
    }
    text
}

fn table(report: &LossReport) -> String {
    let header =
        ["Bucket", "Lost index shards", "Partitions", ">Lost objects", "Detected", "Acknowledged"];
    let mut table = Table::new(&header);
    for loss in &report.buckets {
        let partitions: Vec<String> = loss.partitions.iter().map(u32::to_string).collect();
        table.row([
            loss.bucket.clone(),
            format!("{} of {}", loss.lost_shards, loss.shards),
            or_dash((!partitions.is_empty()).then(|| partitions.join(" "))),
            loss.lost_objects.to_string(),
            or_dash(loss.detected_unix_ms.map(format_time)),
            if loss.acknowledged { "yes" } else { "no" }.to_owned(),
        ]);
    }
    table.render()
}
