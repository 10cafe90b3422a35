//! Benchmark report in text and JSON form.

use serde::Serialize;

use crate::table::Table;
use quorate_base::types::{ByteCount, SortedMap};

use super::load::RunResults;
use super::stats::{Histogram, Interval, Latencies};
use super::usage::Usage;
use super::{Api, BenchArgs, Operation};

const MIB: f64 = 1_048_576.0;
const GIB: f64 = 1_073_741_824.0;

/// Throughput and latency of one operation type.
#[derive(Debug, Serialize)]
struct OperationStats {
    operation: Operation,
    operations: u64,
    operations_per_second: f64,
    mib_per_second: f64,
    latency_ms: Latencies,
}

/// CPU time and memory that processes used during the run.
#[derive(Debug, Serialize)]
struct ResourceStats {
    cpu_seconds: f64,
    cpu_us_per_operation: f64,
    /// CPU seconds per GiB transferred, or `None` if no object data was transferred.
    cpu_seconds_per_gib: Option<f64>,
    rss_max_bytes: u64,
}

impl ResourceStats {
    fn new(usage: Usage, operations: u64, bytes: u64) -> Self {
        let per_operation = usage.cpu_seconds * 1e6 / operations.max(1) as f64;
        let per_gib = usage.cpu_seconds / (bytes as f64 / GIB);
        Self {
            cpu_seconds: rounded(usage.cpu_seconds),
            cpu_us_per_operation: rounded(per_operation),
            cpu_seconds_per_gib: (bytes > 0).then_some(rounded(per_gib)),
            rss_max_bytes: usage.rss_max.0,
        }
    }

    fn line(&self) -> String {
        let per_gib = self
            .cpu_seconds_per_gib
            .map_or_else(String::new, |seconds| format!(", {seconds:.2} s per GiB"));
        format!(
            "{:.2} s CPU: {:.1} µs per operation{per_gib}; peak RSS {}",
            self.cpu_seconds,
            self.cpu_us_per_operation,
            ByteCount(self.rss_max_bytes)
        )
    }
}

/// Complete output of `quorate bench`.
#[derive(Debug, Serialize)]
pub(super) struct BenchReport {
    api: Api,
    operation: Operation,
    endpoints: Vec<String>,
    object_bytes: u64,
    concurrency: u32,
    seconds: f64,
    measured: Vec<OperationStats>,
    /// The latency over all types of operations.
    latency_ms: Latencies,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    timeline: Vec<Interval>,
    errors: SortedMap<String, u64>,
    damage: Vec<String>,
    client: ResourceStats,
    servers: Option<ResourceStats>,
}

fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}

impl BenchReport {
    pub(super) fn new(
        args: &BenchArgs,
        results: RunResults,
        client: Usage,
        servers: Usage,
    ) -> Self {
        let (operations, bytes) = (results.operations(), results.bytes());
        let seconds = results.elapsed.as_secs_f64().max(0.001);
        let mut all = Histogram::new();
        results.by_operation.values().for_each(|(histogram, _)| all.merge(histogram));
        let measured = results
            .by_operation
            .into_iter()
            .map(|(operation, (histogram, bytes))| OperationStats {
                operation,
                operations: histogram.count(),
                operations_per_second: rounded(histogram.count() as f64 / seconds),
                mib_per_second: rounded(bytes as f64 / MIB / seconds),
                latency_ms: histogram.latencies(),
            })
            .collect();
        Self {
            api: args.api,
            operation: args.operation,
            endpoints: args.endpoints.clone(),
            object_bytes: args.size.0,
            concurrency: args.concurrency,
            seconds: rounded(seconds),
            measured,
            latency_ms: all.latencies(),
            timeline: results.timeline,
            errors: results.errors,
            damage: results.corruptions,
            client: ResourceStats::new(client, operations, bytes),
            servers: (!args.pids.is_empty())
                .then(|| ResourceStats::new(servers, operations, bytes)),
        }
    }

    pub(super) fn render(&self) -> String {
        let mut text = format!(
            "{}, object size {}, concurrency {}, duration {:.1} s\n\n",
            name(self.operation),
            ByteCount(self.object_bytes),
            self.concurrency,
            self.seconds
        );
        text.push_str(&self.render_stats_table());
        for (kind, count) in &self.errors {
            text.push_str(&format!("{count} failed: {kind}\n"));
        }
        for damage in &self.damage {
            text.push_str(&format!("CORRUPT DATA  {damage}\n"));
        }
        if let Some(servers) = &self.servers {
            text.push_str(&format!("\nServers  {}", servers.line()));
        }
        text.push_str(&format!("\nClient   {}\n", self.client.line()));
        text
    }

    fn render_stats_table(&self) -> String {
        let mut table = Table::new(&[
            "",
            ">Operations",
            ">op/s",
            ">MiB/s",
            ">mean ms",
            ">p50",
            ">p90",
            ">p99",
            ">p99.9",
            ">max",
        ]);
        for line in &self.measured {
            let latency = &line.latency_ms;
            let times =
                [latency.mean, latency.p50, latency.p90, latency.p99, latency.p99_9, latency.max];
            let counts = [
                name(line.operation).to_owned(),
                line.operations.to_string(),
                format!("{:.1}", line.operations_per_second),
                format!("{:.1}", line.mib_per_second),
            ];
            table.row(counts.into_iter().chain(times.map(|time| format!("{time:.2}"))));
        }
        table.render()
    }
}

fn name(operation: Operation) -> &'static str {
    match operation {
        Operation::Put => "put",
        Operation::Create => "create",
        Operation::Replace => "replace",
        Operation::Get => "get",
        Operation::Mixed => "mixed",
        Operation::List => "list",
        Operation::Delete => "delete",
        Operation::Sustained => "sustained",
        Operation::Verify => "verify",
    }
}
