//! The text report, which fits on one terminal screen.

use super::fault_summary::{FaultSummary, Side, format_nodes};
use super::markup::{plain, shortened};
use super::quantiles::{Quantiles, format_duration};
use super::series::{Counts, name};
use super::{Report, count, finding_label};
use crate::checker::{Finding, Verdict};

/// Exclusive upper limit on the number of lines in a report.
pub const LINES_MAX: usize = 60;

/// Maximum line width in characters.
const WIDTH: usize = 100;

/// Maximum number of columns in a timeline.
const COLUMNS: usize = 72;

/// Maximum number of entries in each section.
const VERDICTS_MAX: usize = 6;
const FAULTS_MAX: usize = 10;
const NODES_MAX: usize = 7;
const FUNCTIONS_MAX: usize = 5;
const ERRORS_MAX: usize = 5;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Renders the report as text.
#[must_use]
pub fn text(report: &Report) -> String {
    let parts = [
        summary(report),
        verdicts(report),
        faults(report),
        availability(report),
        latency(report),
        errors(report),
    ];
    let lines = parts.into_iter().flatten();
    lines.map(|line| shortened(&plain(&line), WIDTH) + "\n").collect()
}

fn summary(report: &Report) -> Vec<String> {
    let Report { title, promised, total, processes, .. } = report;
    let mut lines = vec![format!("{}: {title}", finding_label(report.finding()))];
    if !promised.is_empty() {
        lines.push(format!("checked against: {promised}"));
    }
    lines.push(format!(
        "{:.1} s; calls: {}, processes: {}, nodes: {}; {} served, {} failed, {} indeterminate",
        report.seconds(report.ends),
        count(total.asked()),
        count(*processes),
        report.series.nodes.len(),
        count(total.served),
        count(total.refused),
        count(total.unknown),
    ));
    lines
}

/// Builds a section of at most `lines_max` lines plus a title. If lines are omitted, the last line
/// gives their number.
fn section(title: &str, mut lines: Vec<String>, lines_max: usize) -> Vec<String> {
    if lines.len() > lines_max {
        let left = lines.len() + 1 - lines_max;
        lines.truncate(lines_max - 1);
        lines.push(format!("  and {left} more"));
    }
    if !lines.is_empty() {
        lines.insert(0, title.to_owned());
    }
    lines
}

fn verdicts(report: &Report) -> Vec<String> {
    let mut lines = vec!["CHECKERS".to_owned()];
    if report.verdicts.is_empty() {
        lines.push("  unknown   nothing was checked".to_owned());
    }
    for verdict in report.verdicts.iter().take(VERDICTS_MAX) {
        lines.extend(verdict_lines(verdict));
    }
    lines
}

fn verdict_lines(verdict: &Verdict) -> Vec<String> {
    let stats = verdict.figures.iter().map(|(name, value)| format!("{name} {value}"));
    let stats = stats.collect::<Vec<_>>().join(", ");
    let finding = finding_label(verdict.finding);
    let mut lines = vec![format!("  {finding:<9} {}: {stats}", verdict.checker)];
    if let Some(first) = verdict.violations.first() {
        let key = first.key.as_deref().unwrap_or_default();
        lines.push(format!(
            "            violations: {}; first on {key}: {}",
            verdict.violated, first.what
        ));
    }
    if let Some(doubt) = verdict.doubts.first().filter(|_| verdict.finding != Finding::Holds) {
        let more = verdict.doubts.len() - 1;
        let more = if more > 0 { format!(" (and {more} more)") } else { String::new() };
        lines.push(format!("            inconclusive: {doubt}{more}"));
    }
    lines
}

fn faults(report: &Report) -> Vec<String> {
    let line = |fault: &FaultSummary| {
        let begins = report.seconds(fault.begins);
        let ends = fault.ends.map(|ends| format!("{:.1}", report.seconds(ends)));
        let ends = ends.unwrap_or_else(|| "?".to_owned());
        let side = |side: &Side| {
            format!("{} {} served", format_nodes(&side.nodes), side.counts.percent_told())
        };
        let sides = fault.sides.iter().map(side).collect::<Vec<_>>().join(" | ");
        let rest = [fault.took_told().to_owned(), sides, fault.effect.clone()];
        let rest = rest.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join("; ");
        let (number, name, targets) = (fault.number, &fault.name, fault.struck());
        format!("  {number:>2} {begins:>6.1} - {ends:>5} s {name} {targets}: {rest}")
    };
    let idle = report
        .strikes
        .iter()
        .filter(|one| one.took == super::fault_summary::EffectStatus::Nothing)
        .count();
    let title = format!("FAULTS: {} ({idle} without effect)", report.strikes.len());
    section(&title, report.strikes.iter().map(line).collect(), FAULTS_MAX)
}

/// Returns the number of time steps per column.
fn per_column(report: &Report) -> usize {
    report.series.steps().div_ceil(COLUMNS).max(1)
}

fn availability(report: &Report) -> Vec<String> {
    let per_column = per_column(report);
    let column = super::seconds(report.series.step.saturating_mul(per_column as u64));
    let mut lines = vec![format!("AVAILABILITY, {column:.0} s per column; '.' means no requests")];
    if !report.strikes.is_empty() {
        lines.push(format!("  {:<12}|{}|", "faults", fault_line(report, per_column)));
    }
    let mut rows = Vec::new();
    for (node, steps) in &report.series.nodes {
        let all = steps.iter().fold(Counts::default(), |all, step| all.and(*step));
        let bars: String = steps
            .chunks(per_column)
            .map(|steps| steps.iter().fold(Counts::default(), |all, step| all.and(*step)))
            .map(|counts| counts.percent().map_or('.', |percent| bar(percent / 100.0)))
            .collect();
        rows.push(format!("  {:<4}{:>7} |{bars}|", name(*node), all.percent_told()));
    }
    let left = rows.len().saturating_sub(NODES_MAX);
    rows.truncate(NODES_MAX);
    lines.extend(rows);
    if left > 0 {
        lines.push(format!("  nodes not shown: {left}"));
    }
    lines
}

fn fault_line(report: &Report, per_column: usize) -> String {
    let columns = report.series.steps().div_ceil(per_column);
    let time = |column: usize| report.begins + report.series.begin_of(column * per_column);
    (0..columns)
        .map(|column| {
            let is_active = |fault: &&FaultSummary| {
                fault.begins < time(column + 1)
                    && fault.ends.is_none_or(|ends| ends >= time(column))
            };
            match report.strikes.iter().filter(is_active).count() {
                0 => ' ',
                1 => '-',
                _ => '=',
            }
        })
        .collect()
}

/// Returns the bar character for a fraction from 0 to 1. Only the value 1 yields a full bar.
fn bar(share: f64) -> char {
    let found = BARS.iter().zip(1_u32..).find(|(_, eighth)| share < f64::from(*eighth) / 7.0);
    found.map_or('█', |(bar, _)| *bar)
}

fn latency(report: &Report) -> Vec<String> {
    let line = |(name, (counts, times)): (&String, &(Counts, Option<Quantiles>))| {
        let times =
            times.map(|times| [times.half, times.p95, times.p99, times.most].map(format_duration));
        let [p50, p95, p99, max] = times.unwrap_or_default();
        let served = count(counts.served);
        format!("  {name:<14}{served:>9} {p50:>8} {p95:>8} {p99:>8} {max:>8}")
    };
    let title = format!(
        "{:<16}{:>9} {:>8} {:>8} {:>8} {:>8}",
        "LATENCY", "served", "p50", "p95", "p99", "max"
    );
    let mut lines = section(&title, report.functions.iter().map(line).collect(), FUNCTIONS_MAX);
    let slowest: Vec<u64> = report
        .series
        .times
        .chunks(per_column(report))
        .map(|steps| steps.iter().flatten().map(|times| times.p99).max().unwrap_or(0))
        .collect();
    let max = slowest.iter().copied().max().unwrap_or(0);
    if max > 0 {
        let share = |nanos: u64| super::seconds(nanos) / super::seconds(max);
        let bars: String = slowest
            .iter()
            .map(|nanos| if *nanos == 0 { '.' } else { bar(share(*nanos) * 0.999) })
            .collect();
        lines.push(format!("  p99 {:>7} |{bars}|", format_duration(max)));
    }
    lines
}

fn errors(report: &Report) -> Vec<String> {
    let lines = report.mishaps.iter().map(|group| {
        let outcome = if group.outcome == crate::history::Kind::Fail { "fail" } else { "info" };
        let nodes: Vec<usize> = group.nodes.iter().copied().collect();
        format!("  {:>7} {outcome} {} ({})", count(group.count), group.what, format_nodes(&nodes))
    });
    section("ERRORS", lines.collect(), ERRORS_MAX)
}
