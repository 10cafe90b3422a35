//! The `quorate trace` and `quorate top` commands, which follow the requests of all nodes.

use std::io::{IsTerminal as _, Write as _, stderr, stdout};
use std::time::Duration;

use clap::{Args, ValueEnum};

use quorate_admin::admin_api::endpoints;
use quorate_admin::admin_api::trace::{
    LoadCounts, LoadGrouping, LoadOrder, TraceFilter, TraceQuery, TraceReport, TracedRequest,
};
use quorate_base::env::{Clock as _, Entropy as _, OsClock, OsEntropy};
use quorate_base::types::{ByteCount, parse_duration};
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, or_dash, percent};
use super::terminal::escape;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The duration from which a request always shows its waits, in microseconds.
const SLOW_MICROS: u64 = 100_000;

/// The escape sequence that clears a terminal.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(Args, Debug)]
struct FilterArgs {
    /// Select the requests to this bucket
    #[arg(long, value_name = "NAME")]
    bucket: Option<String>,
    /// Select the requests for keys that start with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Select the requests of this access key and of its sessions
    #[arg(long, value_name = "ID")]
    access_key: Option<String>,
    /// Select the requests with one of these HTTP statuses, such as 403,5xx
    #[arg(long, value_delimiter = ',', value_parser = parse_status)]
    status: Vec<(u16, u16)>,
    /// Select the requests that take at least this long, such as 200ms, and report slow disks
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    min_duration: Option<Duration>,
}

impl FilterArgs {
    fn into_query(self) -> TraceQuery {
        let Self { bucket, prefix, access_key, status: statuses, min_duration } = self;
        let min_duration_us =
            min_duration.unwrap_or_default().as_micros().try_into().unwrap_or(u64::MAX);
        let filter = TraceFilter { bucket, prefix, access_key, statuses, min_duration_us };
        TraceQuery { session: OsEntropy::new().next_u64(), filter, ..TraceQuery::default() }
    }
}

fn parse_status(text: &str) -> Result<(u16, u16), &'static str> {
    let bound = |digits: &str| {
        text.replace("xx", digits).parse::<u16>().ok().filter(|it| (100..600).contains(it))
    };
    bound("00").zip(bound("99")).ok_or("use a status such as 403, or a class such as 5xx")
}

#[derive(Args, Debug)]
pub(super) struct TraceArgs {
    #[command(flatten)]
    filter: FilterArgs,
    /// Stop after this many requests [default: no limit]
    #[arg(long)]
    count: Option<usize>,
    /// Stop after this time, such as 30s [default: no limit]
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    period: Option<Duration>,
}

#[derive(Args, Debug)]
pub(super) struct TopArgs {
    /// Group the requests by this property
    #[arg(long, value_enum, default_value = "bucket")]
    by: Grouping,
    /// Rank the rows by this quantity
    #[arg(long, value_enum, default_value = "requests")]
    sort: Order,
    #[command(flatten)]
    filter: FilterArgs,
    /// Show this many rows (at most 100)
    #[arg(long, default_value = "20", value_parser = clap::value_parser!(u8).range(1..=100))]
    limit: u8,
    /// Measure each table for this time (1s to 10s)
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = parse_interval)]
    interval: Duration,
    /// Print one table and exit, which is the default for JSON and if the output is not a terminal
    #[arg(long)]
    once: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Grouping {
    /// The bucket
    Bucket,
    /// The bucket and the object key
    Key,
    /// The account, user or role
    Principal,
    /// The client's IP address
    Client,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    /// The number of requests
    Requests,
    /// The bytes in both directions
    Bytes,
    /// The sum of the durations
    Time,
}

/// Parses an interval that is well within the lease of a session.
fn parse_interval(text: &str) -> anyhow::Result<Duration> {
    let interval = parse_duration(text)?;
    anyhow::ensure!(
        (1_000..=10_000).contains(&interval.as_millis()),
        "use a duration from 1s to 10s"
    );
    Ok(interval)
}

/// Runs `quorate trace`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: TraceArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (mut query, mut left) = (args.filter.into_query(), args.count.unwrap_or(usize::MAX));
    admin.call(endpoints::TRACE, [], &query).await?;
    drop(writeln!(stderr(), "Tracing the requests of all nodes. Press Ctrl-C to stop."));
    let (clock, mut missing_nodes) = (OsClock::new(), Vec::new());
    while !query.end {
        if left > 0 {
            clock.sleep(POLL_INTERVAL).await;
        }
        query.end = left == 0 || args.period.is_some_and(|period| clock.monotonic().0 >= period);
        let (report, mut text) = (admin.call(endpoints::TRACE, [], &query).await?, String::new());
        for request in report.requests.iter().take(left) {
            left -= 1;
            text += &match output {
                OutputFormat::Table => render_request(request, &query.filter),
                OutputFormat::Json => ascii_json(&serde_json::to_string(request)?),
            };
        }
        // A closed pipe (for example, `| head`) ends the trace.
        if stdout().write_all(text.as_bytes()).is_err() {
            left = 0;
        }
        drop(stderr().write_all(lines(&report.notices(&query, &missing_nodes)).as_bytes()));
        missing_nodes = report.missing_nodes;
    }
    Ok(Report::text(""))
}

fn lines(lines: &[String]) -> String {
    lines.iter().map(|line| escape(line) + "\n").collect()
}

/// Ends the line, and escapes all characters beyond ASCII, because terminals interpret some of them.
fn ascii_json(json: &str) -> String {
    let mut line = String::with_capacity(json.len() + 1);
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if byte < 0x7f => line.push(char::from(byte)),
            _ => line += &format!("\\u{unit:04x}"),
        }
    }
    line + "\n"
}

fn render_request(request: &TracedRequest, filter: &TraceFilter) -> String {
    let TracedRequest { time, node, api, operation, target, .. } = request;
    let mut text = vec![format!(
        "{time} {node} {} {api}.{operation} {target}  {:.1} ms  in {}  out {}  {} from {}",
        or_dash(request.status),
        request.duration_us as f64 / 1e3,
        ByteCount(request.bytes_received),
        ByteCount(request.bytes_sent),
        or_dash(request.principal.as_ref().or(request.access_key_id.as_ref())),
        or_dash(request.source_ip.as_ref()),
    )];
    text.extend(request.error.as_ref().map(|error| match &request.reason {
        Some(reason) => format!("    {error}: {reason}"),
        None => format!("    {error}"),
    }));
    if request.duration_us >= SLOW_MICROS || filter.min_duration_us > 0 {
        text.push(format!("    time: {}", request.describe_waits()));
    }
    lines(&text)
}

/// Runs `quorate top`.
#[boxed]
pub(super) async fn top(
    admin: &AdminClient,
    args: TopArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (by, title) = match args.by {
        Grouping::Bucket => (LoadGrouping::Bucket, "Bucket"),
        Grouping::Key => (LoadGrouping::Key, "Key"),
        Grouping::Principal => (LoadGrouping::Principal, "Principal"),
        Grouping::Client => (LoadGrouping::Client, "Client"),
    };
    let sort = match args.sort {
        Order::Requests => LoadOrder::Requests,
        Order::Bytes => LoadOrder::Bytes,
        Order::Time => LoadOrder::Time,
    };
    let (clock, mut query) =
        (OsClock::new(), TraceQuery { by: Some(by), sort, ..args.filter.into_query() });
    admin.call(endpoints::TRACE, [], &query).await?;
    query.end = args.once || output == OutputFormat::Json || !stdout().is_terminal();
    loop {
        clock.sleep(args.interval).await;
        let mut report = admin.call(endpoints::TRACE, [], &query).await?;
        report.top.truncate(args.limit.into());
        let text = match output {
            OutputFormat::Table => {
                render_top(&report, title) + &lines(&report.notices(&query, &[]))
            }
            OutputFormat::Json => ascii_json(&serde_json::to_string_pretty(&report)?),
        };
        if query.end {
            return Ok(Report::text(text));
        }
        write!(stdout(), "{CLEAR_SCREEN}{text}")?;
    }
}

fn render_top(report: &TraceReport, title: &'static str) -> String {
    let millis = report.elapsed_ms.unwrap_or_default().max(1);
    let rate = |count: u64| format!("{:.1}", count as f64 * 1e3 / millis as f64);
    let bandwidth = |bytes: u64| ByteCount(bytes.saturating_mul(1_000) / millis).to_string();
    let total = LoadCounts { name: "(total)".to_owned(), ..report.total.clone() };
    let mut table =
        Table::new(&[">Requests/s", ">Share", ">Errors/s", ">In/s", ">Out/s", ">Mean time", title]);
    for row in report.top.iter().chain([&total]) {
        table.row([
            rate(row.requests),
            percent(row.requests as f64 / total.requests.max(1) as f64),
            rate(row.errors),
            bandwidth(row.bytes_received),
            bandwidth(row.bytes_sent),
            format!("{:.1} ms", row.duration_us as f64 / 1e3 / row.requests.max(1) as f64),
            row.name.clone(),
        ]);
    }
    table.render()
}
