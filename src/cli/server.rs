//! `quorate server`: run a node.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tracing_subscriber::EnvFilter;

use crate::env::{BulkThreads, Tasks};
use crate::node::config::{
    Config, Fileless, Kept, Log, LogFormat, RootCredential, unread_of_minio,
};
use crate::node::{EmptyFolder, Start};

use super::config::overrides;
use super::given;
use super::minio::MinioFlags;
use super::place::{Place, Settled, local_url, one_folder, shell_lines};
use super::report::Report;

#[derive(Args, Debug)]
pub(super) struct ServerArgs {
    #[command(flatten)]
    place: Place,
    /// The same as --data DIR
    #[arg(value_name = "DIR")]
    folders: Vec<PathBuf>,
    /// The disk of this node is lost: if its data folder is empty, let it be refilled by the others
    #[arg(long, env = "QUORATE_REBUILD", value_parser = given::yes)]
    rebuild: bool,
    #[command(flatten)]
    minio: MinioFlags,
}

impl ServerArgs {
    fn place(&self) -> anyhow::Result<Place> {
        let mut place = self.place.clone();
        match one_folder(&self.folders)? {
            Some(_) if place.has_data() => bail!("the data folder is given twice"),
            Some(folder) => place = place.with_data(folder.to_owned()),
            None => {}
        }
        self.minio.apply(place)
    }
}

/// A busy thread looks for sockets that are ready after so many turns of tasks. Some, as those of listings, take a
/// millisecond each, so with tokio's 61 a small request may wait long at every hop.
const TASKS_BETWEEN_LOOKS: u32 = 4;

/// Runs the node, on all cores, until it is told to stop.
pub(super) fn run(args: ServerArgs) -> anyhow::Result<Report> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.event_interval(TASKS_BETWEEN_LOOKS).enable_all().build();
    let runtime = runtime.context("the runtime cannot start")?;
    // They are dropped first, as they must be.
    let bulk = BulkThreads::start().context("the threads for bulk cannot start")?;
    runtime.block_on(Box::pin(serve(args, Arc::new(bulk.beside(runtime.handle())))))
}

async fn serve(args: ServerArgs, tasks: Arc<dyn Tasks>) -> anyhow::Result<Report> {
    let Settled { config, drawn, beginning, fileless } = args.place()?.settle_for_start()?;
    start_logging(&config.log)?;
    let unread = unread_of_minio(overrides(std::env::vars_os())?.map(|(name, _)| name));
    if !unread.is_empty() {
        tracing::warn!(
            "these variables are MinIO's, and nothing here reads them: {}",
            unread.join(", ")
        );
    }
    args.minio.warn_of_ignored();
    if beginning.encrypts_all && drawn.as_ref().is_some_and(Kept::has_secret) {
        tracing::warn!(
            "generated a cluster secret and stored it in the data directory, where it does not \
             protect encrypted objects from a reader of the volume; set QUORATE_CLUSTER__SECRET"
        );
    }
    let empty = if args.rebuild { EmptyFolder::Lost } else { EmptyFolder::Unmounted };
    let is_dev = fileless == Some(Fileless::Dev);
    let welcome = Welcome {
        config: config.clone(),
        root: beginning.root.clone(),
        // Others may read what goes into a file: secrets are for a terminal.
        with_secrets: args.minio.allow_banner()
            && (is_dev || (fileless.is_some() && std::io::stdout().is_terminal())),
    };
    let (ready, is_ready) = oneshot::channel();
    let start = Start { config, drawn, empty, beginning, ready, tasks };
    let mut closed = signal(SignalKind::hangup()).context("SIGHUP cannot be watched")?;
    tokio::select! {
        biased;
        ended = Box::pin(crate::node::serve(start)) => ended?,
        failed = welcome.say_once(is_ready) => failed.map(|never| match never {})?,
        // A node for trying things out goes with its terminal, as other programs do.
        Some(()) = closed.recv(), if is_dev => {}
    }
    Ok(Report::text(""))
}

fn start_logging(log: &Log) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&log.filter)
        .with_context(|| format!("log.filter: '{}' is no filter", log.filter))?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // It would tell of a log that takes nothing (a full disk, a pipe that nobody reads) on stderr,
        // which is that log, and panic: whichever task had something to say would end.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal());
    match log.format {
        LogFormat::Text => builder.try_init(),
        LogFormat::Json => builder.json().try_init(),
    }
    .map_err(|error| anyhow!("logging cannot start: {error}"))
}

/// What a node says to whoever started it, once it is ready.
struct Welcome {
    config: Config,
    root: Option<RootCredential>,
    with_secrets: bool,
}

impl Welcome {
    /// Says it when it is time, and stays.
    async fn say_once(
        self,
        is_ready: oneshot::Receiver<()>,
    ) -> anyhow::Result<std::convert::Infallible> {
        if is_ready.await.is_ok() {
            let s3 = local_url(self.config.s3.listen);
            match &self.root {
                _ if self.with_secrets => {
                    let text = banner(&self.config, self.root.as_ref());
                    std::io::stdout().write_all(text.as_bytes()).context("stdout is closed")?;
                }
                Some(root) if !root.is_given => tracing::info!(
                    "ready: S3 is at {s3}, and 'quorate env' prints its credential (in a container: \
                     docker exec NAME quorate env)"
                ),
                _ => tracing::info!("ready: S3 is at {s3}"),
            }
        }
        std::future::pending().await
    }
}

fn banner(config: &Config, root: Option<&RootCredential>) -> String {
    let tls = config.s3.tls_listen.map(local_url).map(|url| url.replacen("http", "https", 1));
    format!(
        "Quorate is ready. Data: {data}\n\
         \n\
         S3      {s3}  {tls}\n\
         KV      {kv}\n\
         Admin   {admin}\n\
         Console {admin}/console/\n\
         \n\
         {lines}\
         \n\
         Next: aws s3 mb s3://first && aws s3 cp README.md s3://first/ && aws s3 ls s3://first\n",
        data = config.node.data_dir.display(),
        s3 = local_url(config.s3.listen),
        tls = tls.unwrap_or_default(),
        kv = local_url(config.kv.listen),
        admin = local_url(config.admin.listen),
        lines = shell_lines(config, root),
    )
}
