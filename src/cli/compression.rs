//! The compression flag of `quorate bucket set`, and the lines about compression in a bucket's report.

use quorate_admin::admin_api::{CompressionReport, SetCompressionRequest, endpoints};
use quorate_base::types::{ByteCount, counted};
use quorate_registry::CompressionMode;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;

/// Command-line form of [`CompressionMode`].
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(super) enum CompressionArg {
    /// Store new objects unchanged
    Off,
    /// Compress new objects unless they are encrypted
    On,
    /// Also compress SSE-S3 and SSE-KMS objects, whose stored length then depends on their content
    All,
}

/// Changes the compression of a bucket if the flag was given.
pub(super) async fn apply(
    admin: &AdminClient,
    bucket: &str,
    flag: Option<CompressionArg>,
) -> anyhow::Result<Option<CompressionReport>> {
    let mode = match flag {
        None => return Ok(None),
        Some(CompressionArg::Off) => CompressionMode::Off,
        Some(CompressionArg::On) => CompressionMode::On,
        Some(CompressionArg::All) => CompressionMode::All,
    };
    admin
        .call(endpoints::SET_COMPRESSION, [bucket], &SetCompressionRequest { mode })
        .await
        .map(Some)
}

/// Adds the compression to the JSON report about a bucket. A table has the lines of [`render`].
pub(super) fn append(
    report: Report,
    output: OutputFormat,
    compression: Option<CompressionReport>,
) -> anyhow::Result<Report> {
    let (Some(compression), OutputFormat::Json) = (compression, output) else { return Ok(report) };
    let mut fields: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(&report.text)?;
    fields.insert("compression".to_owned(), serde_json::to_value(compression)?);
    Report::formatted(output, &fields, |_| String::new())
}

/// Renders the lines about compression, which are empty without a report.
pub(super) fn render(report: Option<&CompressionReport>) -> String {
    let Some(report) = report else { return String::new() };
    let mode = match report.mode {
        CompressionMode::Off => "off",
        CompressionMode::On => "on",
        CompressionMode::All => "all (including SSE-S3 and SSE-KMS objects)",
    };
    let reason = report.inactive_because.as_ref().map(|it| format!(", but inactive because {it}"));
    let setting = format!("  {:<13} {mode}{}\n", "Compression", reason.unwrap_or_default());
    if report.saved_bytes == 0 {
        return setting;
    }
    format!(
        "{setting}  {:<13} {} of {} ({}%) by compressing {}{}\n",
        "Saved",
        ByteCount(report.saved_bytes),
        ByteCount(report.logical_bytes),
        report.saved_bytes.saturating_mul(100) / report.logical_bytes.max(1),
        counted(report.compressed_objects, "object"),
        if report.complete { "" } else { "; some index shards were not counted" },
    )
}
