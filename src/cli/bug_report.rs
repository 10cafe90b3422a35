//! The `quorate report` command, which writes the state of a cluster into a ZIP archive.
//!
//! A report is needed most when something is broken, so a part that cannot be collected is only
//! listed as missing. Responses are stored as untyped JSON, so that nodes of any release work.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use quorate_admin::admin_api::{
    AdminError, ErrorKind, MissingResponse, Operation, endpoints, redact_urls,
};
use quorate_base::env::{Clock, OsClock};
use quorate_base::types::NodeId;
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::format_time;

/// The files that describe the whole cluster, apart from the status and the settings.
const CLUSTER_FILES: [(&str, &Operation); 8] = [
    ("upgrade.json", endpoints::UPGRADE_STATUS.operation),
    ("layout.json", endpoints::LAYOUT.operation),
    ("ring.json", endpoints::RING.operation),
    ("links.json", endpoints::LINKS.operation),
    ("transfers.json", endpoints::TRANSFERS.operation),
    ("healing.json", endpoints::LIST_NODES.operation),
    ("repair.json", endpoints::REPAIR_STATUS.operation),
    ("hints.json", endpoints::HINTS.operation),
];

/// Number of nodes that are queried at a time.
const CONCURRENT_NODES: usize = 8;

#[derive(Args, Debug)]
pub(super) struct ReportArgs {
    /// Path of the ZIP archive, which must not exist [default: quorate-report-TIME.zip]
    file: Option<PathBuf>,
}

/// The fields of a node's status that the summary lists.
#[derive(Serialize, Deserialize)]
struct NodeVersion {
    name: String,
    node_id: NodeId,
    software_version: String,
}

/// The content of `summary.json`, and the output of the command.
#[derive(Serialize)]
struct Summary {
    file: String,
    created: String,
    cli_version: &'static str,
    nodes: Vec<NodeVersion>,
    /// The parts that could not be collected, each with the reason.
    missing: Vec<String>,
}

/// Runs `quorate report`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: ReportArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    // A wrong address or token must not yield an empty archive. This request needs no other node.
    if let Err(error) = admin.json(endpoints::WORKERS.operation, &[]).await
        && error.downcast_ref::<AdminError>().is_none_or(|it| it.code == ErrorKind::Unauthorized)
    {
        return Err(error);
    }
    let created = format_time(OsClock::new().wall().0);
    let default =
        format!("quorate-report-{}.zip", created.replace(['-', ':'], "").replace(' ', "T"));
    let path = args.file.unwrap_or_else(|| default.into());
    let failure = || format!("cannot write the report to '{}'", path.display());
    let archive = Archive::create(&path).with_context(failure)?;
    let written = archive.write(admin, &path, created).await;
    let summary =
        written.inspect_err(|_| drop(std::fs::remove_file(&path))).with_context(failure)?;
    let exit = if summary.missing.is_empty() { Exit::Ok } else { Exit::Warn };
    Ok(Report::formatted(output, &summary, render)?.exit(exit))
}

fn render(summary: &Summary) -> String {
    let missing: String = summary.missing.iter().map(|part| format!("Missing: {part}\n")).collect();
    format!(
        "Wrote {}\n{missing}The archive contains names, addresses and paths, but no secrets or object \
         data. Review it before you share it.\n",
        summary.file
    )
}

struct Archive {
    zip: ZipWriter<File>,
    missing: Vec<String>,
}

impl Archive {
    fn create(path: &Path) -> std::io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        Ok(Self { zip: ZipWriter::new(file), missing: Vec::new() })
    }

    async fn write(
        mut self,
        admin: &AdminClient,
        path: &Path,
        created: String,
    ) -> anyhow::Result<Summary> {
        let status =
            self.add_response("status.json", admin.json(endpoints::STATUS.operation, &[]).await)?;
        let settings = self
            .add_response("settings.json", admin.json(endpoints::SETTINGS.operation, &[]).await)?;
        for node in Vec::<MissingResponse>::deserialize(&settings["missing"]).unwrap_or_default() {
            self.missing.push(format!("settings of {}: {}", node.name, node.reason));
        }
        let responses =
            join_all(CLUSTER_FILES.map(|(_, operation)| admin.json(operation, &[]))).await;
        for ((name, _), response) in CLUSTER_FILES.into_iter().zip(responses) {
            self.add_response(name, response)?;
        }
        let nodes = Vec::<NodeVersion>::deserialize(&status["nodes"]).unwrap_or_default();
        let queried = NodeId::deserialize(&status["answered_by"]).ok();
        self.add_queried_node(admin, nodes.iter().find(|node| Some(node.node_id) == queried))
            .await?;
        let peers = nodes.iter().filter(|node| Some(node.node_id) != queried).collect();
        self.add_peers(admin, peers).await?;
        let (file, missing) = (path.display().to_string(), std::mem::take(&mut self.missing));
        let summary =
            Summary { file, created, cli_version: env!("CARGO_PKG_VERSION"), nodes, missing };
        self.add("summary.json", &serde_json::to_string_pretty(&summary)?)?;
        self.zip.finish()?;
        Ok(summary)
    }

    /// Adds the files of the node at the admin URL.
    async fn add_queried_node(
        &mut self,
        admin: &AdminClient,
        node: Option<&NodeVersion>,
    ) -> anyhow::Result<()> {
        let directory = node.map_or_else(|| "nodes/queried".to_owned(), directory_of);
        self.add_response(
            &format!("{directory}/metrics.txt"),
            admin.probe("/metrics").await.map(Value::String),
        )?;
        for (name, operation) in
            [("workers", endpoints::WORKERS.operation), ("disks", endpoints::DISKS.operation)]
        {
            self.add_response(
                &format!("{directory}/{name}.json"),
                admin.json(operation, &[]).await,
            )?;
        }
        Ok(())
    }

    async fn add_peers(
        &mut self,
        admin: &AdminClient,
        nodes: Vec<&NodeVersion>,
    ) -> anyhow::Result<()> {
        let requests = nodes.into_iter().map(|node| async move {
            let id = node.node_id.to_string();
            (node, admin.json(endpoints::NODE_DIAGNOSTICS.operation, &[&id]).await)
        });
        // The compiler cannot prove that a stream which holds this closure is `Send`.
        let requests: Vec<_> = requests.collect();
        let mut responses = stream::iter(requests).buffered(CONCURRENT_NODES);
        while let Some((node, response)) = responses.next().await {
            let Some(diagnostics) =
                self.note_failure(&format!("metrics of {}", node.name), response)
            else {
                continue;
            };
            for (name, extension) in [("metrics", "txt"), ("workers", "json"), ("disks", "json")] {
                let part = diagnostics.get(name).filter(|it| !it.is_null()).cloned();
                let file = format!("{}/{name}.{extension}", directory_of(node));
                self.add_response(&file, part.context("the node could not provide it"))?;
            }
        }
        Ok(())
    }

    /// Stores and returns a response, or notes its failure and returns `null`.
    fn add_response(
        &mut self,
        name: &str,
        response: anyhow::Result<Value>,
    ) -> anyhow::Result<Value> {
        let Some(value) = self.note_failure(name, response) else { return Ok(Value::Null) };
        match &value {
            Value::String(text) => self.add(name, text)?,
            json => self.add(name, &format!("{json:#}"))?,
        }
        Ok(value)
    }

    fn note_failure(&mut self, part: &str, response: anyhow::Result<Value>) -> Option<Value> {
        response.inspect_err(|error| self.missing.push(format!("{part}: {error}"))).ok()
    }

    fn add(&mut self, name: &str, text: &str) -> anyhow::Result<()> {
        self.zip.start_file(name, SimpleFileOptions::default())?;
        Ok(writeln!(self.zip, "{}", redact_urls(text.trim_end()))?)
    }
}

/// Returns a node's directory in the archive. It includes the ID, because names can collide.
fn directory_of(node: &NodeVersion) -> String {
    format!("nodes/{}-{}", node.name.replace(['/', '\\'], "-"), node.node_id.short())
}
