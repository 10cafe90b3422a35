//! `quorate loss`: list and acknowledge lost data.

use clap::Subcommand;

use crate::admin::LossReport;
use crate::types::counted;

use super::Output;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, moment, or_dash};

#[derive(Subcommand, Debug)]
pub(super) enum LossCommand {
    /// List the buckets that have lost data
    List,
    /// Acknowledge all listed losses, which clears DATA_LOST. No data is changed
    Acknowledge,
}

/// Runs `quorate loss`.
pub(super) async fn run(
    admin: &AdminClient,
    command: LossCommand,
    output: Output,
) -> anyhow::Result<Report> {
    let report: LossReport = match command {
        LossCommand::List => admin.get("/v1/losses").await?,
        LossCommand::Acknowledge => {
            admin.post("/v1/losses/acknowledge", &serde_json::json!({})).await?
        }
    };
    Report::of(output, &report, render)
}

fn render(report: &LossReport) -> String {
    let mut text = match report.buckets.is_empty() {
        true => "No data loss is known, or all of it was acknowledged.\n".to_owned(),
        false => table(report),
    };
    if report.buckets.iter().any(|loss| loss.lost_shards > 0) {
        text.push_str(
            "\nThe keys in a lost index shard answer 404 and cannot be named. Compare the bucket with a \
             backup to find them.\n",
        );
    }
    let objects: u64 = report.buckets.iter().map(|loss| loss.lost_objects).sum();
    if objects > 0 {
        text.push_str(&format!(
            "\nHealth stays critical until you upload again or delete {} whose bytes are lost: quorate \
             object list --lost\n",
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
            or_dash(loss.detected_unix_ms.map(moment)),
            if loss.acknowledged { "yes" } else { "no" }.to_owned(),
        ]);
    }
    table.render()
}
