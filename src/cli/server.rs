//! The `quorate server` command, which runs a node.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, reload};

use quorate_base::env::{
    BLOCKING_THREADS_MAX, BulkThreads, THREAD_KEEP_ALIVE, Tasks, blocking, log, mark_async_thread,
};
use quorate_base::types::with_causes;
use quorate_node::config::{
    Config, ExtendedConfig, FilelessMode, GeneratedSettings, Log, LogFormat, MinioVariables,
    RootCredential, ignored_minio_variables,
};
use quorate_node::{EmptyDirectory, Reloader, ServeExtras, ServeOptions};

use super::config::relevant_variables;
use super::config_source::{
    ConfigSource, ResolvedConfig, local_url, shell_exports, single_data_dir,
};
use super::log_queue::{self, QueuedStderr};
use super::minio::MinioFlags;
use super::report::{Exit, Report};
use super::terminal::EscapedFields;
use super::value_parsers;

#[derive(Args, Debug)]
pub(super) struct ServerArgs {
    #[command(flatten)]
    source: ConfigSource,
    /// Data directory (same as --data DIR)
    #[arg(value_name = "DIR")]
    folders: Vec<PathBuf>,
    /// Rebuild this node from the other members if its data directory is empty; use this only after
    /// its disk was lost
    #[arg(long, env = "QUORATE_REBUILD", value_parser = value_parsers::boolean)]
    rebuild: bool,
    /// Keep the formats of the previous release until 'quorate upgrade finalize'; prefer the
    /// variable, because the previous release ignores it but may reject the flag
    #[arg(long, env = "QUORATE_UPGRADE_HOLD", value_parser = value_parsers::boolean)]
    upgrade_hold: bool,
    #[command(flatten)]
    minio: MinioFlags,
}

impl ServerArgs {
    fn source(&self) -> anyhow::Result<ConfigSource> {
        let mut source = self.source.clone();
        match single_data_dir(&self.folders)? {
            Some(_) if source.has_data() => bail!(
                "the data directory was specified twice; use either --data or the positional \
                 argument"
            ),
            Some(directory) => source = source.with_data(directory.to_owned()),
            None => {}
        }
        self.minio.apply(source)
    }
}

/// Number of task polls after which a busy thread checks for ready sockets and sends its batches of
/// peer requests. A longer interval makes the batches larger. However, some tasks, such as listings,
/// take a millisecond per poll, and could then delay a small request at every hop.
const EVENT_INTERVAL: u32 = 31;

/// The time for which an exiting process waits for the blocking work of each runtime.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the node on all cores until it receives a stop signal.
pub(super) fn run(args: ServerArgs) -> anyhow::Result<Report> {
    let _flush = log_queue::start().context("cannot start the log thread")?;
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.max_blocking_threads(BLOCKING_THREADS_MAX).on_thread_start(mark_async_thread);
    builder.thread_keep_alive(THREAD_KEEP_ALIVE);
    let runtime = builder.event_interval(EVENT_INTERVAL).enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    // The bulk transfer threads must be dropped before the runtime. Variables are dropped in
    // reverse order, so the threads are declared after the runtime.
    let bulk = BulkThreads::start().context("cannot start the bulk transfer threads")?;
    let result = runtime.block_on(Box::pin(serve(args, Arc::new(bulk.beside(runtime.handle())))));
    bulk.stop(EXIT_TIMEOUT);
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    // A direct write to a blocked stderr would keep a failed node from exiting.
    result.or_else(|error| {
        QueuedStderr.write_all(format!("error: {}\n", with_causes(error.as_ref())).as_bytes())?;
        Ok(Report::text("").exit(Exit::Failed))
    })
}

async fn serve(args: ServerArgs, tasks: Arc<dyn Tasks>) -> anyhow::Result<Report> {
    let source = args.source()?;
    let ResolvedConfig { config, extensions, generated, initial_resources, fileless } =
        source.resolve_for_start()?;
    let initial = ExtendedConfig { config: config.clone(), extensions: extensions.clone() };
    let reloader = Reloader::new(initial, move || source.reload());
    start_logging(&config.log, &reloader)?;
    let ignored =
        ignored_minio_variables(relevant_variables(std::env::vars_os())?.map(|(name, _)| name));
    if !ignored.is_empty() {
        log::warn!("ignored unsupported MinIO environment variables: {}", ignored.join(", "));
    }
    args.minio.warn_about_ignored_flags();
    if initial_resources.encrypts_all
        && generated.as_ref().is_some_and(GeneratedSettings::has_secret)
    {
        log::warn!(
            "generated a cluster secret and stored it in the data directory, so anyone who can \
             read the volume can decrypt the objects; set QUORATE_CLUSTER__SECRET instead"
        );
    }
    let empty_directory =
        if args.rebuild { EmptyDirectory::Lost } else { EmptyDirectory::Unmounted };
    let is_dev = fileless == Some(FilelessMode::Dev);
    let startup_message = StartupMessage {
        config: config.clone(),
        root: initial_resources.root.clone(),
        // Redirected output may be readable by other users, so secrets go only to a terminal,
        // except in development mode.
        with_secrets: args.minio.allow_banner()
            && (is_dev || (fileless.is_some() && std::io::stdout().is_terminal())),
    };
    let webhooks = MinioVariables::new(relevant_variables(std::env::vars_os())?).webhooks()?;
    let extras = ServeExtras {
        upgrade_hold: args.upgrade_hold,
        extensions,
        webhooks,
        reloader: Some(reloader),
    };
    let (ready, is_ready) = oneshot::channel();
    let options = ServeOptions {
        config,
        drawn: generated,
        empty: empty_directory,
        beginning: initial_resources,
        ready,
        tasks: Arc::clone(&tasks),
    };
    let mut hangup = signal(SignalKind::hangup()).context("cannot install the SIGHUP handler")?;
    tokio::select! {
        biased;
        result = Box::pin(quorate_node::serve_with(options, extras)) => result?,
        failed = startup_message.print_when_ready(is_ready, &tasks) => failed.map(|never| match never {})?,
        // A development node exits when its terminal closes, like any foreground process.
        Some(()) = hangup.recv(), if is_dev => {}
    }
    Ok(Report::text(""))
}

/// Builds the filter of a validated configuration.
fn log_filter(log: &Log) -> EnvFilter {
    // These clients log each retry while a broker is down. The target's last error has the cause.
    let brokers = ["async_nats", "lapin", "rskafka"].into_iter();
    let muted =
        brokers.filter(|name| !log.filter.contains(name)).map(|name| format!("{name}=off,"));
    EnvFilter::new(muted.collect::<String>() + &log.filter)
}

fn start_logging(log: &Log, reloader: &Reloader) -> anyhow::Result<()> {
    let (filter, handle) = reload::Layer::new(log_filter(log));
    let filtered = tracing_subscriber::registry().with(filter);
    let output = tracing_subscriber::fmt::layer()
        .with_writer(|| QueuedStderr)
        // The subscriber would write its own errors directly to stderr, which can block or panic.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal());
    match log.format {
        LogFormat::Text => filtered.with(output.fmt_fields(EscapedFields)).try_init(),
        LogFormat::Json => filtered.with(output.json()).try_init(),
    }
    .map_err(|error| anyhow!("cannot initialize logging: {error}"))?;
    // Replacing the filter fails only if the subscriber is gone, and the global one never is.
    reloader.subscribe(move |loaded| drop(handle.reload(log_filter(&loaded.config.log))));
    Ok(())
}

/// Message that the node prints once it is ready.
struct StartupMessage {
    config: Config,
    root: Option<RootCredential>,
    with_secrets: bool,
}

impl StartupMessage {
    /// Prints the message when the node becomes ready, and then stays pending forever.
    async fn print_when_ready(
        self,
        is_ready: oneshot::Receiver<()>,
        tasks: &Arc<dyn Tasks>,
    ) -> anyhow::Result<std::convert::Infallible> {
        if is_ready.await.is_ok() {
            let s3 = local_url(self.config.s3.listen);
            match &self.root {
                _ if self.with_secrets => {
                    let text = banner(&self.config, self.root.as_ref());
                    let print = move || std::io::stdout().write_all(text.as_bytes());
                    blocking(tasks, print).await.transpose().context("cannot write to stdout")?;
                }
                Some(root) if !root.is_given => log::info!(
                    "ready: S3 is at {s3}; run 'quorate env' to print the credentials (in a \
                     container: docker exec NAME quorate env)"
                ),
                _ => log::info!("ready: S3 is at {s3}"),
            }
        }
        std::future::pending().await
    }
}

fn banner(config: &Config, root: Option<&RootCredential>) -> String {
    let tls = config.s3.tls_listen.map(local_url).map(|url| url.replacen("http", "https", 1));
    format!(
        "Quorate is ready. Data directory: {data}\n\
         \n\
         S3      {s3}  {tls}\n\
         KV      {kv}\n\
         Admin   {admin}\n\
         Console {admin}/console/\n\
         \n\
         {lines}\n\
         Next: aws s3 mb s3://first && aws s3 cp README.md s3://first/ && aws s3 ls s3://first\n",
        data = config.node.data_dir.display(),
        s3 = local_url(config.s3.listen),
        tls = tls.unwrap_or_default(),
        kv = local_url(config.kv.listen),
        admin = local_url(config.admin.listen),
        lines = shell_exports(config, root),
    )
}
