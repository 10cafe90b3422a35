//! The `quorate server` command, which runs a node, or either process of a server with several disks.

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
    BLOCKING_THREADS_MAX, BulkThreads, Clock as _, OsClock, THREAD_KEEP_ALIVE, Tasks, blocking,
    log, mark_async_thread,
};
use quorate_base::types::with_causes;
use quorate_migration::TakeOver;
use quorate_node::config::{Config, FilelessMode, Log, LogFormat, MinioVariables, RootCredential};
use quorate_node::supervision::Supervision;
use quorate_node::{InitialSetup, Reloader, SegmentLoss, ServeOptions};
use quorate_store::raise_descriptor_limit;
use quorate_supervisor::{
    Deployment, Ending, ExistingNode, NodeOptions, Outcome, ResolvedConfig, Role, ServerProcess,
    Start, relevant_variables, supervise,
};

use super::local_node::{ConfigArgs, local_url, shell_exports};
use super::log_queue::{self, LabelledStderr};
use super::migrate::TakeOverArgs;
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
    /// Start a sole node or server although segment files are missing or truncated; the objects in
    /// them are then reported as lost
    #[arg(long, env = "QUORATE_ACCEPT_LOSS", value_parser = value_parsers::boolean)]
    accept_loss: bool,
    /// Keep the formats of the previous release until 'quorate upgrade finalize'; prefer the
    /// variable, because the previous release ignores it but may reject the flag
    #[arg(long, env = "QUORATE_UPGRADE_HOLD", value_parser = value_parsers::boolean)]
    upgrade_hold: bool,
    /// Make the existing node in one of the directories the first disk of a new server
    #[arg(long, env = "QUORATE_ADOPT", value_parser = value_parsers::boolean)]
    adopt: bool,
    /// Apply this setup file before reporting ready; it never undoes an operator's change
    #[arg(long, env = "QUORATE_SETUP", value_parser = value_parsers::path, value_name = "FILE")]
    setup: Option<PathBuf>,
    #[command(flatten)]
    take_over: TakeOverArgs,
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
        let source = self.minio.apply(self.config.source().with_data(self.folders.clone()));
        let (source, mut take_over) = self.take_over.apply(source)?;
        if let Some(settings) = take_over.as_mut().map(TakeOver::settings_mut) {
            settings.certificates = self.minio.certificates();
            source.read(std::env::vars_os())?.describe_for_take_over(settings);
        }
        let file =
            self.setup.as_deref().filter(|it| !it.as_os_str().is_empty()).map(super::apply::read);
        Ok(NodeOptions {
            setup: InitialSetup::new(file.transpose()?, relevant_variables(std::env::vars_os())?),
            source,
            rebuild: self.rebuild,
            loss: if self.accept_loss { SegmentLoss::Accept } else { SegmentLoss::Reject },
            upgrade_hold: self.upgrade_hold,
            take_over,
        })
    }

    /// Checks a takeover, logs the warnings about the configuration, and returns the message for the end of startup.
    fn announce(
        &self,
        options: &NodeOptions,
        resolved: &ResolvedConfig,
    ) -> anyhow::Result<StartupMessage> {
        let ResolvedConfig { config, initial_resources, fileless, .. } = resolved;
        if let Some(take_over) = &options.take_over {
            let now = OsClock::new().wall();
            take_over.check(initial_resources.minio_root(), now)?;
        }
        self.minio.check_https(config)?;
        for (remedy, names) in options.source.minio_variables()?.ignored_by_remedy() {
            log::warn!(
                remedy,
                "ignored unsupported MinIO environment variables: {}",
                names.join(", ")
            );
        }
        self.minio.warn_about_ignored_flags();
        value_parsers::warn_about_comments();
        if initial_resources.encrypts_all && resolved.is_new() {
            bail!(
                "cannot apply MINIO_KMS_AUTO_ENCRYPTION without a secret from outside the data \
                 disks; set MINIO_KMS_SECRET_KEY to a key that is no published sample, or set \
                 QUORATE_CLUSTER__SECRET to the output of 'openssl rand -hex 32'"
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
    let _flush = log_queue::start();
    let outcome = launch(&args).unwrap_or_else(|error| fail(&error));
    Ok(if outcome == Outcome::Failed {
        Report::text("").exit(Exit::Failed)
    } else {
        Report::text("")
    })
}

fn fail(error: &anyhow::Error) -> Outcome {
    // A direct write to a blocked stderr would keep a failed node from exiting.
    let note = value_parsers::comment_note();
    log_queue::write_line(&format!("error: {}{note}\n", with_causes(error.as_ref())));
    Outcome::Failed
}

fn launch(args: &ServerArgs) -> anyhow::Result<Outcome> {
    let options = args.node_options()?;
    if let Some(start) = Start::of_this_process() {
        // A hung disk may hold a thread forever, and the stores have been closed.
        return with_runtimes(Duration::ZERO, |tasks| host(args, options, start, tasks));
    }
    match options.source.role()? {
        Role::Node(resolved) => {
            with_runtimes(EXIT_TIMEOUT, |tasks| serve(args, options, *resolved, tasks))
        }
        Role::Supervisor(log) => run_supervisor(&log, &options),
    }
}

/// Runs `main` on the main thread, with the runtimes that nodes need. Their remaining blocking work
/// then gets `exit_timeout`.
fn with_runtimes<F: Future<Output = anyhow::Result<Outcome>>>(
    exit_timeout: Duration,
    main: impl FnOnce(Arc<dyn Tasks>) -> F,
) -> anyhow::Result<Outcome> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.max_blocking_threads(BLOCKING_THREADS_MAX).on_thread_start(mark_async_thread);
    builder.thread_keep_alive(THREAD_KEEP_ALIVE);
    let runtime = builder.event_interval(EVENT_INTERVAL).enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    // The bulk transfer threads must be dropped before the runtime. Variables are dropped in
    // reverse order, so the threads are declared after the runtime.
    let bulk = BulkThreads::start().context("cannot start the bulk transfer threads")?;
    let result = runtime.block_on(Box::pin(main(Arc::new(bulk.beside(runtime.handle())))));
    bulk.stop(exit_timeout);
    runtime.shutdown_timeout(exit_timeout);
    result
}

/// Runs the supervisor on the main thread. It leaves all checks to the server process.
fn run_supervisor(log: &Log, options: &NodeOptions) -> anyhow::Result<Outcome> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    drop(start_logging(log)?);
    // Connections that have not reached the server process yet count against this limit.
    raise_descriptor_limit();
    runtime.context("cannot start the async runtime")?.block_on(async {
        tokio::select! {
            biased;
            closed = terminal_closed(), if options.source.is_development() => closed,
            outcome = supervise() => outcome,
        }
    })
}

/// Waits for SIGHUP. A development node exits when its terminal closes, like any foreground process.
async fn terminal_closed() -> anyhow::Result<Outcome> {
    signal(SignalKind::hangup()).context("cannot install the SIGHUP handler")?.recv().await;
    Ok(Outcome::Stopped)
}

/// Runs the server process, and tells its supervisor the outcome.
async fn host(
    args: &ServerArgs,
    options: NodeOptions,
    start: Start,
    tasks: Arc<dyn Tasks>,
) -> anyhow::Result<Outcome> {
    let mut process = ServerProcess::connect(start, Arc::clone(&tasks))?;
    let outcome = match host_nodes(args, options, &mut process, &tasks).await {
        Ok(Ending::Stop) => Outcome::Stopped,
        Ok(Ending::Restart) => Outcome::Restart,
        Err(error) => fail(&error),
    };
    process.announce_exit(outcome).await;
    Ok(outcome)
}

async fn host_nodes(
    args: &ServerArgs,
    options: NodeOptions,
    process: &mut ServerProcess,
    tasks: &Arc<dyn Tasks>,
) -> anyhow::Result<Ending> {
    let existing = if args.adopt { ExistingNode::Adopt } else { ExistingNode::Reject };
    let Deployment::Server(plan) = options.source.resolve_for_start()?.checked(existing)? else {
        bail!("the configuration no longer lists the disks of a server; restart the service");
    };
    let on_reload = Arc::new(start_logging(&plan.resolved.config.log)?);
    let mut message = args.announce(&options, &plan.resolved)?;
    message.directories = plan.disks().to_vec();
    if options.source.lists_disks() {
        message.env_command += &format!(" --data {}", message.config.node.data_dir.display());
    }
    let (ready, is_ready) = oneshot::channel();
    tokio::select! {
        biased;
        ending = process.run(*plan, options, on_reload, ready) => ending,
        failed = message.print_when_ready(is_ready, tasks) => failed.map(|never| match never {}),
    }
}

/// Runs a separate node.
async fn serve(
    args: &ServerArgs,
    options: NodeOptions,
    resolved: ResolvedConfig,
    tasks: Arc<dyn Tasks>,
) -> anyhow::Result<Outcome> {
    let (empty, is_dev) = (options.empty_directory(), options.source.is_development());
    let NodeOptions { source, loss, upgrade_hold, take_over, setup, .. } = options.clone();
    let reloader = Reloader::new(resolved.config.clone(), move || source.reload());
    reloader.subscribe(start_logging(&resolved.config.log)?);
    let message = args.announce(&options, &resolved)?;
    let ResolvedConfig { config, generated, initial_resources, .. } = resolved;
    let webhooks = MinioVariables::new(relevant_variables(std::env::vars_os())?).webhooks()?;
    let (ready, is_ready) = oneshot::channel();
    let options = ServeOptions {
        config,
        generated,
        empty,
        loss,
        initial_resources,
        webhooks,
        reloader: Some(reloader),
        upgrade_hold,
        supervision: Supervision::default(),
        take_over,
        setup,
        ready,
        tasks: Arc::clone(&tasks),
    };
    tokio::select! {
        biased;
        closed = terminal_closed(), if is_dev => closed,
        result = quorate_node::serve(options) => result.map(|()| Outcome::Stopped),
        failed = Box::pin(message.print_when_ready(is_ready, &tasks)) => {
            failed.map(|never| match never {})
        }
    }
}

/// Builds the filter of a validated configuration.
fn log_filter(log: &Log) -> EnvFilter {
    // These clients log each retry while a broker is down. The target's last error has the cause.
    let brokers = ["async_nats", "lapin", "rskafka"].into_iter();
    let muted =
        brokers.filter(|name| !log.filter.contains(name)).map(|name| format!("{name}=off,"));
    EnvFilter::new(muted.collect::<String>() + &log.filter)
}

/// Starts the log, and returns a function that applies the filter of a reloaded configuration.
fn start_logging(log: &Log) -> anyhow::Result<impl Fn(&Config) + Send + Sync + use<>> {
    let (filter, handle) = reload::Layer::new(log_filter(log));
    let filtered = tracing_subscriber::registry().with(filter);
    let output = tracing_subscriber::fmt::layer()
        .with_writer(|| LabelledStderr)
        // The subscriber would write its own errors directly to stderr, which can block or panic.
        .log_internal_errors(false)
        .with_ansi(std::io::stderr().is_terminal());
    match log.format {
        LogFormat::Text => filtered.with(output.fmt_fields(EscapedFields)).try_init(),
        LogFormat::Json => filtered.with(output.json()).try_init(),
    }
    .map_err(|error| anyhow!("cannot initialize logging: {error}"))?;
    // Replacing the filter fails only if the subscriber is gone, and the global one never is.
    Ok(move |loaded: &Config| drop(handle.reload(log_filter(&loaded.log))))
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
