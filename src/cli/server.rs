//! The `quorate server` command, which runs a node, or the supervisor of a server with several disks.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use futures_util::future::OptionFuture;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, reload};

use quorate_base::env::{
    BLOCKING_THREADS_MAX, BulkThreads, THREAD_KEEP_ALIVE, Tasks, TokioTasks, blocking, log,
    mark_async_thread,
};
use quorate_base::types::with_causes;
use quorate_node::config::{
    Config, FilelessMode, GeneratedSettings, Log, LogFormat, MinioVariables, RootCredential,
};
use quorate_node::supervision::Supervision;
use quorate_node::{EmptyDirectory, Reloader, ServeOptions, StopSignals};
use quorate_store::raise_descriptor_limit;
use quorate_supervisor::{
    Deployment, ERROR_PREFIX, EventLoop, ExistingNode, Link, NodeOptions, Ports, ResolvedConfig,
    ServerPlan, relevant_variables,
};

use super::local_node::{ConfigArgs, local_url, shell_exports};
use super::log_queue::{self, QueuedStderr};
use super::minio::MinioFlags;
use super::report::{Exit, Report};
use super::terminal::EscapedFields;
use super::value_parsers;

#[derive(Args, Debug)]
pub(super) struct ServerArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Data directory (same as --data DIR), or several disks across which data is stored
    /// redundantly, such as `/mnt/d{1...4}` or `http://host{1...3}/mnt/d{1...4}`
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
    /// Make the existing node in one of the directories the first disk of a new server
    #[arg(long, env = "QUORATE_ADOPT", value_parser = value_parsers::boolean)]
    adopt: bool,
    /// Run the node of this disk for the supervisor on standard input
    #[arg(long, hide = true, value_name = "DIR")]
    supervised_disk: Option<PathBuf>,
    #[command(flatten)]
    minio: MinioFlags,
}

impl ServerArgs {
    fn node_options(&self) -> anyhow::Result<NodeOptions> {
        if self.config.data.is_some() && !self.folders.is_empty() {
            bail!(
                "the data directory was specified twice; use either --data or the positional \
                 argument"
            );
        }
        let source = self.minio.apply(self.config.source().with_data(self.folders.clone()))?;
        Ok(NodeOptions { source, rebuild: self.rebuild, upgrade_hold: self.upgrade_hold })
    }

    /// Logs the warnings about the configuration, and returns the message for the end of startup.
    fn announce(&self, resolved: &ResolvedConfig) -> anyhow::Result<StartupMessage> {
        let ResolvedConfig { config, generated, initial_resources, fileless, .. } = resolved;
        let minio = MinioVariables::new(relevant_variables(std::env::vars_os())?);
        for (remedy, names) in minio.ignored_by_remedy() {
            log::warn!(
                remedy,
                "ignored unsupported MinIO environment variables: {}",
                names.join(", ")
            );
        }
        self.minio.warn_about_ignored_flags();
        if initial_resources.encrypts_all
            && generated.as_ref().is_some_and(GeneratedSettings::has_secret)
        {
            log::warn!(
                "generated a cluster secret and stored it in the data directory, so anyone who can \
                 read the volume can decrypt the objects; set QUORATE_CLUSTER__SECRET instead"
            );
        }
        let is_dev = *fileless == Some(FilelessMode::Dev);
        Ok(StartupMessage {
            config: config.clone(),
            root: initial_resources.root.clone(),
            directories: vec![config.node.data_dir.clone()],
            env_command: "quorate env".to_owned(),
            // Redirected output may be readable by other users, so secrets go only to a terminal,
            // except in development mode.
            with_secrets: self.minio.allow_banner()
                && (is_dev || (fileless.is_some() && std::io::stdout().is_terminal())),
        })
    }
}

/// Number of task polls after which a busy thread checks for ready sockets and sends its batches of
/// peer requests. A longer interval makes the batches larger. However, some tasks, such as listings,
/// take a millisecond per poll, and could then delay a small request at every hop.
const EVENT_INTERVAL: u32 = 31;

/// The time for which an exiting process waits for the blocking work of each runtime.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the node or the server until it receives a stop signal.
pub(super) fn run(args: ServerArgs) -> anyhow::Result<Report> {
    let _flush = log_queue::start().context("cannot start the log thread")?;
    // A direct write to a blocked stderr would keep a failed node from exiting.
    launch(args).or_else(|error| {
        log_queue::write_line(&format!("{ERROR_PREFIX}{}\n", with_causes(error.as_ref())));
        Ok(Report::text("").exit(Exit::Failed))
    })
}

fn launch(args: ServerArgs) -> anyhow::Result<Report> {
    if let Some(path) = args.supervised_disk.clone() {
        return run_node(args, NodeRole::Disk(path));
    }
    let existing = if args.adopt { ExistingNode::Adopt } else { ExistingNode::Reject };
    match args.node_options()?.source.resolve_for_start()?.checked(existing)? {
        Deployment::Node(resolved) => run_node(args, NodeRole::Separate(resolved)),
        Deployment::Server(plan) => run_server(&args, *plan),
    }
}

enum NodeRole {
    /// A node without a supervisor.
    Separate(Box<ResolvedConfig>),
    /// The node of the disk in this directory, which its supervisor configures.
    Disk(PathBuf),
}

fn run_node(args: ServerArgs, role: NodeRole) -> anyhow::Result<Report> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.max_blocking_threads(BLOCKING_THREADS_MAX).on_thread_start(mark_async_thread);
    builder.thread_keep_alive(THREAD_KEEP_ALIVE);
    let runtime = builder.event_interval(EVENT_INTERVAL).enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    // The bulk transfer threads must be dropped before the runtime. Variables are dropped in
    // reverse order, so the threads are declared after the runtime.
    let bulk = BulkThreads::start().context("cannot start the bulk transfer threads")?;
    let result =
        runtime.block_on(Box::pin(serve(args, role, Arc::new(bulk.beside(runtime.handle())))));
    bulk.stop(EXIT_TIMEOUT);
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    result
}

/// Runs the supervisor on the main thread.
fn run_server(args: &ServerArgs, plan: ServerPlan) -> anyhow::Result<Report> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    let result = runtime.block_on(Box::pin(supervise(args, plan)));
    // A hung disk may hold a thread forever.
    runtime.shutdown_background();
    result.map(|()| Report::text(""))
}

async fn supervise(args: &ServerArgs, plan: ServerPlan) -> anyhow::Result<()> {
    let watch_hangups =
        || signal(SignalKind::hangup()).context("cannot install the SIGHUP handler");
    let (stop, reloads, mut hangup) = (StopSignals::watch()?, watch_hangups()?, watch_hangups()?);
    start_logging(&plan.resolved.config.log, None)?;
    raise_descriptor_limit();
    let (options, mut message) = (args.node_options()?, args.announce(&plan.resolved)?);
    message.directories = plan.disks().to_vec();
    if options.source.lists_disks() {
        message.env_command += &format!(" --data {}", message.config.node.data_dir.display());
    }
    let is_dev = plan.resolved.fileless == Some(FilelessMode::Dev);
    let tasks: Arc<dyn Tasks> = Arc::new(TokioTasks::current());
    let (ports, (ready, is_ready)) = (Ports::bind(&plan)?, oneshot::channel());
    let server =
        EventLoop::new(plan, ports, options, Arc::clone(&tasks), log_queue::write_line, ready)?;
    tokio::select! {
        biased;
        Some(()) = hangup.recv(), if is_dev => Ok(()),
        result = server.run(stop, reloads) => result,
        failed = message.print_when_ready(is_ready, &tasks) => failed.map(|never| match never {}),
    }
}

async fn serve(args: ServerArgs, role: NodeRole, tasks: Arc<dyn Tasks>) -> anyhow::Result<Report> {
    let (resolved, options, supervision) = match role {
        NodeRole::Separate(resolved) => (*resolved, args.node_options()?, Supervision::default()),
        NodeRole::Disk(path) => {
            let (link, options) = Link::open(&path, &*tasks).await?;
            (options.source.resolve_for_start()?.into_config(), options, Supervision(Some(link)))
        }
    };
    let NodeOptions { source, rebuild, upgrade_hold } = options;
    let reloader = Reloader::new(resolved.config.clone(), move || source.reload());
    start_logging(&resolved.config.log, Some(&reloader))?;
    // A supervisor speaks for all of its nodes.
    let message = supervision.0.is_none().then(|| args.announce(&resolved)).transpose()?;
    let ResolvedConfig { config, generated, initial_resources, fileless } = resolved;
    let empty_directory = if rebuild { EmptyDirectory::Lost } else { EmptyDirectory::Unmounted };
    let is_dev = fileless == Some(FilelessMode::Dev);
    let webhooks = MinioVariables::new(relevant_variables(std::env::vars_os())?).webhooks()?;
    let (ready, is_ready) = oneshot::channel();
    let options = ServeOptions {
        config,
        generated,
        empty: empty_directory,
        initial_resources,
        webhooks,
        reloader: Some(reloader),
        upgrade_hold,
        supervision,
        ready,
        tasks: Arc::clone(&tasks),
    };
    let printing = OptionFuture::from(message.map(|it| it.print_when_ready(is_ready, &tasks)));
    let mut hangup = signal(SignalKind::hangup()).context("cannot install the SIGHUP handler")?;
    tokio::select! {
        biased;
        result = quorate_node::serve(options) => result?,
        Some(failed) = Box::pin(printing) => failed.map(|never| match never {})?,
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

fn start_logging(log: &Log, reloader: Option<&Arc<Reloader>>) -> anyhow::Result<()> {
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
    let Some(reloader) = reloader else { return Ok(()) };
    // Replacing the filter fails only if the subscriber is gone, and the global one never is.
    reloader.subscribe(move |loaded| drop(handle.reload(log_filter(&loaded.log))));
    Ok(())
}

/// Message that the node prints once it is ready.
struct StartupMessage {
    config: Config,
    root: Option<RootCredential>,
    directories: Vec<PathBuf>,
    /// The command that prints the credentials.
    env_command: String,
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
            let (s3, env) = (local_url(self.config.s3.listen), &self.env_command);
            match &self.root {
                _ if self.with_secrets => {
                    let text = banner(&self.config, self.root.as_ref(), &self.directories);
                    let print = move || std::io::stdout().write_all(text.as_bytes());
                    blocking(tasks, print).await.transpose().context("cannot write to stdout")?;
                }
                Some(root) if !root.is_given => log::info!(
                    "ready: S3 is at {s3}; run '{env}' to print the credentials (in a \
                     container: docker exec NAME {env})"
                ),
                _ => log::info!("ready: S3 is at {s3}"),
            }
        }
        std::future::pending().await
    }
}

fn banner(config: &Config, root: Option<&RootCredential>, directories: &[PathBuf]) -> String {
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
        data = directories.iter().map(|it| it.to_string_lossy()).collect::<Vec<_>>().join(", "),
        s3 = local_url(config.s3.listen),
        tls = tls.unwrap_or_default(),
        kv = local_url(config.kv.listen),
        admin = local_url(config.admin.listen),
        lines = shell_exports(config, root),
    )
}
