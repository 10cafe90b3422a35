//! The `quorate hints` command, which shows pending hinted handoffs.

use quorate_admin::admin_api::{HintsReport, endpoints};
use quorate_base::types::format_seconds;
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, or_dash};

/// Runs `quorate hints`.
#[boxed]
pub(super) async fn run(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    let report = admin.get(endpoints::HINTS).await?;
    Report::formatted(output, &report, render)
}

pub(super) fn render(report: &HintsReport) -> String {
    let mut text = String::new();
    let rows: u64 = report.hints.iter().map(|hints| hints.rows).sum();
    if rows == 0 {
        text.push_str("No hinted handoffs are pending.\n");
    } else {
        let columns = ["Target", "State", "Held by", ">Rows", ">Corrupt", ">Bytes", ">Oldest"];
        let mut table = Table::new(&columns);
        for hints in &report.hints {
            let state = match hints.liveness {
                Liveness::Up => "up, delivering",
                Liveness::Down => "DOWN",
            };
            table.row([
                hints.kept_for.clone(),
                state.to_owned(),
                hints.kept_by.clone(),
                hints.rows.to_string(),
                hints.damaged.to_string(),
                hints.bytes.to_string(),
                or_dash(hints.oldest_seconds.map(format_seconds)),
            ]);
        }
        text.push_str(&table.render());
    }
    if !report.unheard.is_empty() {
        text.push_str(&format!("No response from: {}\n", report.unheard.join(", ")));
    }
    text
}
