//! The `quorate cluster export` and `quorate cluster import` commands.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use serde_json::json;

use quorate_admin::admin_api::{ExportRequest, RestoreReport, RestoreRequest, endpoints};
use quorate_base::types::decode_text;
use quorate_registry::{ExportFile, ExportProtection, OnConflict, RestoreAction};

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::Table;
use super::terminal::{self, escape};

/// The environment variable that provides the passphrase if no file does.
const PASSPHRASE_VARIABLE: &str = "QUORATE_EXPORT_PASSPHRASE";
/// The maximum size of a file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Args, Debug)]
pub(super) struct ExportArgs {
    /// File to write, which is replaced atomically [default: standard output]
    file: Option<PathBuf>,
    /// File whose first line is the passphrase [default: QUORATE_EXPORT_PASSPHRASE; without a
    /// passphrase, cluster.secret protects the export]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(super) struct ImportArgs {
    /// File that 'quorate cluster export' wrote, or - for standard input
    file: PathBuf,
    /// File whose first line is the passphrase, or the exporting cluster's cluster.secret for an
    /// export without a passphrase [default: QUORATE_EXPORT_PASSPHRASE]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Show the changes without making them (exit code 3 if there are conflicts)
    #[arg(long)]
    dry_run: bool,
    /// Replace the entries of this cluster that differ from the export
    #[arg(long, conflicts_with = "keep_existing")]
    overwrite: bool,
    /// Keep the entries of this cluster that differ from the export, and import the others
    #[arg(long)]
    keep_existing: bool,
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let result = match path == Path::new("-") {
        true => std::io::stdin().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes),
        false => {
            File::open(path).and_then(|it| it.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        }
    };
    let length = result.with_context(|| format!("cannot read '{}'", path.display()))?;
    ensure!(length as u64 <= FILE_BYTES_MAX, "'{}' is larger than 256 MiB", path.display());
    Ok(bytes)
}

pub(super) fn passphrase(file: Option<&Path>) -> anyhow::Result<Option<String>> {
    let bytes = match (file, std::env::var_os(PASSPHRASE_VARIABLE)) {
        (Some(file), _) => read(file)?,
        (None, Some(value)) => value.into_encoded_bytes(),
        (None, None) => return Ok(None),
    };
    match decode_text(bytes).context("cannot read the passphrase")?.lines().next() {
        None | Some("") => bail!("the passphrase is empty"),
        Some(line) => Ok(Some(line.to_owned())),
    }
}

/// Writes a file that only its owner can read. A failure leaves an earlier file unchanged.
fn write_atomically(path: &Path, text: &str) -> std::io::Result<()> {
    // A rename would replace a device or a pipe instead of writing to it.
    if path.metadata().is_ok_and(|it| !it.is_file()) {
        return std::fs::write(path, text);
    }
    // The rename must replace the target of a symbolic link, even if that target does not exist yet.
    let missing_target = |_| path.read_link().map(|target| path.with_file_name(target));
    let path = &path.canonicalize().or_else(missing_target).unwrap_or_else(|_| path.to_owned());
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}.tmp", std::process::id()));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| std::fs::rename(&temporary, path)).inspect_err(|_| {
        drop(std::fs::remove_file(&temporary));
    })
}

/// Runs `quorate cluster export`.
pub(super) async fn export(
    admin: &AdminClient,
    args: ExportArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let request = ExportRequest { passphrase: passphrase(args.passphrase_file.as_deref())? };
    let file = admin.call_verbatim(endpoints::EXPORT_CLUSTER, [], &request).await?;
    let mut stderr = std::io::stderr();
    if file.protection == ExportProtection::ClusterSecret {
        let note = "note: an import of this export needs this cluster's cluster.secret; store that \
                    secret outside the cluster, or use --passphrase-file";
        drop(writeln!(stderr, "{note}"));
    }
    for entry in file.omitted.iter().map(|entry| escape(entry)) {
        drop(writeln!(stderr, "warning: omitted {entry}, which the node cannot decrypt"));
    }
    let exit = if file.omitted.is_empty() { Exit::Ok } else { Exit::Warn };
    let text = serde_json::to_string_pretty(&file)? + "\n";
    let Some(path) = args.file.filter(|path| path != Path::new("-")) else {
        return Report::of_export(terminal::print(text.as_bytes()).map(|()| exit));
    };
    write_atomically(&path, &text).with_context(|| format!("cannot write '{}'", path.display()))?;
    let (name, count) = (path.display().to_string(), file.contents.len());
    let summary = json!({"file": name, "entries": count, "protection": file.protection});
    let render = |_: &_| format!("Wrote {name} (entries: {count}). It contains no objects.\n");
    Ok(Report::formatted(output, &summary, render)?.exit(exit))
}

/// Runs `quorate cluster import`.
pub(super) async fn import(
    admin: &AdminClient,
    args: ImportArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let file = ExportFile::parse(&read(&args.file)?)
        .with_context(|| format!("cannot import '{}'", args.file.display()))?;
    let on_conflict = match (args.overwrite, args.keep_existing) {
        (true, _) => OnConflict::Overwrite,
        (false, true) => OnConflict::Keep,
        (false, false) => OnConflict::Refuse,
    };
    let passphrase = passphrase(args.passphrase_file.as_deref())?;
    let request =
        RestoreRequest { file, later: None, passphrase, on_conflict, dry_run: args.dry_run };
    let report = admin.call(endpoints::IMPORT_CLUSTER, [], &request).await?;
    let has_conflicts = report.entries.iter().any(|it| it.action == RestoreAction::Conflict);
    let exit = if has_conflicts { Exit::Warn } else { Exit::Ok };
    Ok(Report::formatted(output, &report, render)?.exit(exit))
}

/// Returns a table of the entries that do not match already, or nothing if there are none.
pub(super) fn render_entries(report: &RestoreReport) -> String {
    if report.entries.iter().all(|it| it.action == RestoreAction::Unchanged) {
        return String::new();
    }
    let mut table = Table::new(&["Action", "Entry", "Note"]);
    for entry in &report.entries {
        let action = match entry.action {
            RestoreAction::Unchanged => continue,
            RestoreAction::Create => "create",
            RestoreAction::Overwrite => "overwrite",
            RestoreAction::Keep => "keep",
            RestoreAction::Conflict => "conflict",
        };
        table.row([action.to_owned(), entry.entry.clone(), entry.reason.clone()]);
    }
    table.render() + "\n"
}

fn render(report: &RestoreReport) -> String {
    let table = render_entries(report);
    let unchanged =
        report.entries.iter().filter(|it| it.action == RestoreAction::Unchanged).count();
    let result = match report.dry_run {
        true => "This was a dry run, and nothing was changed.",
        false => "The import is complete.",
    };
    format!("{table}{result} Entries that already matched: {unchanged}.\n")
}
