//! Generator of `docs/reference/metrics.md`, and the check of the alert rules.
//!
//! A node registers each metric on first use, so a running node cannot list them all. The generator
//! therefore collects the calls of the constructors in `env::metrics` from the source.

use std::any::type_name_of_val;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use syn::visit::{self, Visit};
use syn::{Expr, ExprCall, LitStr, Local, Pat};

use crate::assert_up_to_date;
use crate::markdown::{code_list, header, table};
use crate::source::{Source, callee, split_path, string_literal};
use quorate_base::env::metrics;

const PREFIX: &str = "quorate_";

/// The sections of the page. A metric belongs to the section with the longest prefix of its name,
/// not counting `PREFIX`.
const SUBSYSTEMS: &[(&str, &[&str])] = &[
    ("S3 API", &["s3_", "quota_", "lww_"]),
    ("Buckets", &["bucket_"]),
    ("Static websites", &["website_"]),
    ("Key-value API", &["kv_"]),
    ("IAM and STS APIs", &["iam_"]),
    ("Listeners and waiting reads", &["watch_"]),
    ("Imports", &["import_"]),
    ("Setup files", &["setup_"]),
    ("Rate limits", &["rate_limit_", "failed_sign_ins_", "share_"]),
    ("Audit log and access logs", &["audit_", "access_log_"]),
    ("Outbox", &["outbox_"]),
    ("Event notifications", &["notification_"]),
    ("Bucket replication", &["replication_", "target_"]),
    ("Backup", &["backup_"]),
    ("Sites", &["site_"]),
    ("HTTP listeners", &["http_"]),
    (
        "Node and background workers",
        &[
            "build_", "started_", "time_", "draining", "config_", "log_", "memory_", "worker_",
            "job_",
        ],
    ),
    (
        "Membership and rebalancing",
        &["gossip_", "layout_", "upgrade_", "partitions_", "copies_", "previous_secret_"],
    ),
    ("Backlogs", &["backlog_"]),
    ("Self-healing", &["healing_"]),
    ("Peer network", &["peer_"]),
    ("Quorum reads and writes", &["quorum_", "hedged_", "writes_", "late_writes_", "scan_"]),
    ("Paxos", &["strong_"]),
    ("Hinted handoff", &["hint", "stand_ins_"]),
    (
        "Anti-entropy and read repair",
        &["repair_", "read_repairs_", "partitions_proven", "tombstones_"],
    ),
    (
        "Object data",
        &[
            "extents_",
            "fetch",
            "fragments_",
            "reads_shared_",
            "read_cache_",
            "read_ahead_",
            "slow_replica_",
        ],
    ),
    (
        "Data integrity",
        &["scrub", "inline_", "objects_at_risk", "lost_", "possible_loss_", "damage_"],
    ),
    ("Compression", &["compression_"]),
    ("Packing", &["pack"]),
    ("Re-encoding", &["reencod", "zone_unsafe_"]),
    (
        "Garbage collection and lifecycle",
        &["unrefs", "orphan_", "freed_", "extents_freed_", "lifecycle_"],
    ),
    ("Disks", &["disk", "async_disk_", "capacity_", "server_losses_"]),
    ("Storage engine", &["store_", "segments", "open_extents", "rows_"]),
    ("Identity providers", &["oidc_", "ldap_", "federation_"]),
    ("Vault", &["vault_"]),
];

struct Metric {
    kind: &'static str,
    help: String,
    labels: Vec<String>,
}

/// A source visitor that collects metric declarations.
#[derive(Default)]
struct Declarations {
    metrics: BTreeMap<String, Metric>,
    /// Every string literal that has the form of a metric name.
    mentioned: BTreeSet<String>,
    /// The string literals that `let` statements have bound, by variable name.
    variables: BTreeMap<String, String>,
}

impl Declarations {
    /// Returns the help text of a declaration, which is a literal or a variable bound to a literal.
    fn help_text(&mut self, argument: &Expr) -> Option<String> {
        match argument {
            Expr::Path(variable) => self.variables.remove(&variable.path.get_ident()?.to_string()),
            _ => string_literal(argument),
        }
    }
}

impl<'a> Visit<'a> for Declarations {
    fn visit_expr_call(&mut self, call: &'a ExprCall) {
        let kind = callee(call).and_then(|function| metric_type(&function));
        if let (Some(kind), Some(name)) = (kind, call.args.first().and_then(string_literal)) {
            let help = call.args.get(1).and_then(|help| self.help_text(help)).unwrap_or_default();
            assert!(!help.trim().is_empty(), "{name} needs a string literal as its help text");
            let labels = call.args.get(2).map_or_else(Vec::new, |labels| {
                label_names(labels).unwrap_or_else(|| panic!("{name} needs literal label names"))
            });
            let previous = self.metrics.insert(name.clone(), Metric { kind, help, labels });
            assert!(previous.is_none(), "{name} is declared twice");
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_local(&mut self, local: &'a Local) {
        let text = local.init.as_ref().and_then(|init| string_literal(&init.expr));
        if let (Pat::Ident(variable), Some(text)) = (&local.pat, text) {
            self.variables.insert(variable.ident.to_string(), text);
        }
        visit::visit_local(self, local);
    }

    fn visit_lit_str(&mut self, literal: &'a LitStr) {
        let text = literal.value();
        if text.starts_with(PREFIX) && text.chars().all(is_name_character) {
            self.mentioned.insert(text);
        }
    }
}

/// Returns the Prometheus type that the constructor named `function` declares.
fn metric_type(function: &str) -> Option<&'static str> {
    let constructors = [
        (type_name_of_val(&metrics::counter), "counter"),
        (type_name_of_val(&metrics::counters), "counter"),
        (type_name_of_val(&metrics::seconds), "counter"),
        (type_name_of_val(&metrics::gauge), "gauge"),
        (type_name_of_val(&metrics::gauges), "gauge"),
        (type_name_of_val(&metrics::latencies), "histogram"),
    ];
    constructors.into_iter().find(|(path, _)| split_path(path).1 == function).map(|(_, kind)| kind)
}

fn label_names(labels: &Expr) -> Option<Vec<String>> {
    match labels {
        Expr::Reference(reference) => label_names(&reference.expr),
        Expr::Array(array) => array.elems.iter().map(string_literal).collect(),
        _ => None,
    }
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

fn declared_metrics() -> BTreeMap<String, Metric> {
    let mut declarations = Declarations::default();
    Source::load().visit("quorate", &mut declarations);
    let Declarations { metrics, mut mentioned, .. } = declarations;
    // The names of the crates have the same prefix, and the table of log targets lists them.
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src");
    mentioned.retain(|name| !crates.join(&name[PREFIX.len()..]).join("Cargo.toml").exists());
    let missed: Vec<_> = mentioned.iter().filter(|name| !metrics.contains_key(*name)).collect();
    assert!(missed.is_empty(), "no constructor in env::metrics declares {missed:?}");
    metrics
}

fn subsystem(name: &str) -> &'static str {
    let suffix = name.strip_prefix(PREFIX).unwrap_or_default();
    let matches = SUBSYSTEMS.iter().flat_map(|(title, prefixes)| {
        let matching = prefixes.iter().filter(move |prefix| suffix.starts_with(**prefix));
        matching.map(move |prefix| (prefix.len(), *title))
    });
    matches.max().unwrap_or_else(|| panic!("add a prefix of {name} to SUBSYSTEMS")).1
}

#[test]
fn metrics_reference_is_up_to_date() {
    let declared = declared_metrics();
    let mut page = header(
        "Metrics",
        "This page lists every Prometheus metric that a node can export.",
        "the metric declarations in `src/`",
    );
    page += &format!(
        "\nEach node serves its own metrics at `/metrics` on the admin port, without authentication. \
         The metrics of [buckets](#buckets) are at `/metrics/buckets`, which needs a token. \
         A metric appears only after the node first uses it. \
         [`config/alerts.yml`](../../config/alerts.yml) contains alert rules.\n\n\
         All histograms have these bucket bounds, in seconds: {}.\n",
        metrics::LATENCY_BUCKETS.map(|bound| bound.to_string()).join(", ")
    );
    for (title, _) in SUBSYSTEMS {
        let rows: Vec<_> = declared
            .iter()
            .filter(|(name, _)| subsystem(name) == *title)
            .map(|(name, Metric { kind, help, labels })| {
                [format!("`{name}`"), (*kind).to_owned(), code_list(labels), help.clone()]
            })
            .collect();
        page += &format!("\n## {title}\n");
        page += &table(["Metric", "Type", "Labels", "Description"], &rows);
    }

    assert_up_to_date("docs/reference/metrics.md", &page);
}

#[test]
fn alert_rules_use_only_declared_metrics() {
    let declared = declared_metrics();
    let is_histogram_series = |series: &str| {
        let names = ["_bucket", "_sum", "_count"].map(|suffix| series.strip_suffix(suffix));
        let mut found = names.into_iter().flatten().filter_map(|name| declared.get(name));
        found.any(|metric| metric.kind == "histogram")
    };
    let words = include_str!("../../config/alerts.yml").split(|c| !is_name_character(c));
    let used: BTreeSet<&str> = words.filter(|word| word.starts_with(PREFIX)).collect();

    assert!(used.len() > 10);
    for series in used {
        let is_declared = declared.contains_key(series) || is_histogram_series(series);
        assert!(is_declared, "config/alerts.yml uses the unknown metric {series}");
    }
}

#[test]
fn alert_names_are_unique() {
    let lines = include_str!("../../config/alerts.yml").lines();
    let mut names = BTreeSet::new();
    for name in lines.filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(names.insert(name), "config/alerts.yml has two alerts named {name}");
    }
    assert!(names.len() > 10);
}
