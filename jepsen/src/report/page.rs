//! The HTML report: a self-contained page without scripts or external resources.

use super::chart;
use super::fault_summary::{FaultSummary, Side, format_nodes};
use super::markup::{Escaped, shortened};
use super::quantiles::format_duration;
use super::series::{Counts, name};
use super::witness::drawing;
use super::{Report, count, finding_badge, finding_label, seconds};
use crate::checker::{Finding, Verdict, Violation};
use crate::history::{Entry, Kind};

const STYLE: &str = include_str!("page.css");

/// Maximum number of violations displayed per checker.
const VIOLATIONS_MAX: usize = 20;

/// Maximum displayed length of a value in characters.
const VALUE_MAX: usize = 120;

/// Renders the report as HTML.
#[must_use]
pub fn page(report: &Report) -> String {
    let (title, finding) = (Escaped(&report.title), report.finding());
    [
        opening(&format!("{}: {}", finding_label(finding), report.title)),
        format!(
            "<h1><span class=\"finding {}\">{}</span> {title}</h1>\n",
            class(finding),
            finding_badge(finding),
        ),
        summary(report),
        verdicts(report),
        availability(report),
        latency(report),
        faults(report),
        errors(report),
        "</main>\n</body>\n</html>\n".to_owned(),
    ]
    .concat()
}

/// Renders the start of a page, up to its first heading.
pub(super) fn opening(title: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<meta \
         http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src \
         'unsafe-inline'\">\n<meta name=\"viewport\" content=\"width=device-width, \
         initial-scale=1\">\n<title>{}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n",
        Escaped(title)
    )
}

pub(super) const fn class(finding: Finding) -> &'static str {
    match finding {
        Finding::Holds => "holds",
        Finding::Violated => "violated",
        Finding::Unknown => "unknown",
    }
}

fn summary(report: &Report) -> String {
    let Report { promised, total, processes, strikes, .. } = report;
    let promised = if promised.is_empty() {
        String::new()
    } else {
        format!("<p>Checked against: {}.</p>\n", Escaped(promised))
    };
    format!(
        "{promised}<p>Duration: {:.1} s. Calls: {}. Processes: {}. Nodes: {}. Served: {}. \
         Failed: {}. Indeterminate: {}. Faults: {}.</p>\n",
        report.seconds(report.ends),
        count(total.asked()),
        count(*processes),
        report.series.nodes.len(),
        count(total.served),
        count(total.refused),
        count(total.unknown),
        strikes.len(),
    )
}

fn verdicts(report: &Report) -> String {
    let mut out = "<section>\n<h2>Checkers</h2>\n".to_owned();
    if report.verdicts.is_empty() {
        out += "<p>Nothing was checked.</p>\n";
    }
    for (number, verdict) in report.verdicts.iter().enumerate() {
        out += &one_verdict(report, number, verdict);
    }
    out + "</section>\n"
}

fn one_verdict(report: &Report, number: usize, verdict: &Verdict) -> String {
    let finding = verdict.finding;
    let stats = verdict.figures.iter();
    let stats = stats.map(|(name, value)| format!("{name}: {value}")).collect::<Vec<_>>();
    let mut out = format!(
        "<article class=\"verdict {}\">\n<h3><span class=\"finding {}\">{}</span> {}</h3>\n<p \
         class=\"faint\">{}</p>\n",
        class(finding),
        class(finding),
        finding_badge(finding),
        Escaped(verdict.checker),
        Escaped(&stats.join("; ")),
    );
    if !verdict.doubts.is_empty() {
        let doubts = verdict.doubts.iter().take(VIOLATIONS_MAX);
        let doubts: String = doubts.map(|doubt| format!("<li>{}</li>", Escaped(doubt))).collect();
        out += &format!(
            "<p>Reasons for an inconclusive result: {}</p>\n<ul>{doubts}</ul>\n",
            verdict.doubts.len()
        );
    }
    if verdict.violated > 0 {
        let shown = verdict.violations.len().min(VIOLATIONS_MAX);
        let all = count(verdict.violated);
        out += &format!("<p>Violations: {all} ({shown} shown).</p>\n");
    }
    for (index, violation) in verdict.violations.iter().take(VIOLATIONS_MAX).enumerate() {
        out += &one_violation(report, &format!("proof-{number}-{index}"), violation);
    }
    out + "</article>\n"
}

fn one_violation(report: &Report, id: &str, violation: &Violation) -> String {
    let key = violation.key.as_deref().map(|key| format!("{key}: ")).unwrap_or_default();
    let rows = violation.witness.iter().map(|entry| witness_row(report, entry)).collect();
    format!(
        "<details><summary>{}{}</summary>\n<figure>{}</figure>\n{}</details>\n",
        Escaped(&key),
        Escaped(&violation.what),
        drawing(id, violation),
        table(&["line", "s", "process", "", "call", "key", "value", "node", "error"], rows),
    )
}

fn witness_row(report: &Report, entry: &Entry) -> Vec<Cell> {
    let kind = match entry.kind {
        Kind::Invoke => "invoke",
        Kind::Ok => "ok",
        Kind::Fail => "fail",
        Kind::Info => "info",
    };
    vec![
        Cell::Number(entry.index.to_string()),
        Cell::Number(format!("{:.3}", report.seconds(entry.time))),
        Cell::Text(entry.process.clone()),
        Cell::Text(kind.to_owned()),
        Cell::Text(entry.f.clone()),
        Cell::Text(entry.key.clone().unwrap_or_default()),
        Cell::Long(shortened(&entry.value.to_string(), VALUE_MAX)),
        Cell::Text(entry.node.map(name).unwrap_or_default()),
        Cell::Text(entry.error.clone().unwrap_or_default()),
    ]
}

fn availability(report: &Report) -> String {
    let step = seconds(report.series.step);
    let nodes: Vec<String> = report.series.nodes.keys().map(|node| name(*node)).collect();
    let mut titles = vec!["start (s)"];
    titles.extend(nodes.iter().map(String::as_str));
    let rows = (0..report.series.steps()).map(|index| {
        let begin = Cell::Number(format!("{:.0}", seconds(report.series.begin_of(index))));
        let counts = report.series.nodes.values().map(|steps| {
            let counts = steps.get(index).copied().unwrap_or_default();
            Cell::Number(format_counts(counts))
        });
        std::iter::once(begin).chain(counts).collect()
    });
    format!(
        "<section>\n<h2>Availability</h2>\n<figure>{}<figcaption>Calls by invocation time, \
         {step:.0} s per bar: <span class=\"key served\"></span>served <span class=\"key \
         unknown\"></span>indeterminate <span class=\"key refused\"></span>failed. <span \
         class=\"key shadow\"></span>Faults are numbered as in the table below. A gap means that \
         no requests were sent.</figcaption></figure>\n<details><summary>Table of served / total \
         calls</summary>\n{}</details>\n</section>\n",
        chart::availability(report),
        table(&titles, rows.collect()),
    )
}

fn format_counts(counts: Counts) -> String {
    if counts.asked() == 0 {
        String::new()
    } else {
        format!("{}/{}", counts.served, counts.asked())
    }
}

fn latency(report: &Report) -> String {
    let functions = report.functions.iter().map(|(name, (counts, times))| {
        let mut row = vec![Cell::Text(name.clone())];
        row.extend([counts.served, counts.refused, counts.unknown].map(count).map(Cell::Number));
        let times =
            times.map(|times| [times.half, times.p95, times.p99, times.most].map(format_duration));
        row.extend(times.unwrap_or_default().map(Cell::Number));
        row
    });
    let steps = report.series.times.iter().enumerate().map(|(index, times)| {
        let mut row = vec![Cell::Number(format!("{:.0}", seconds(report.series.begin_of(index))))];
        let times =
            times.map(|times| [times.half, times.p95, times.p99, times.most].map(format_duration));
        row.extend(times.unwrap_or_default().map(Cell::Number));
        row
    });
    format!(
        "<section>\n<h2>Latency</h2>\n<figure>{}<figcaption>Latency of served calls: <span \
         class=\"stroke half\"></span>p50 <span class=\"stroke p95\"></span>p95 <span \
         class=\"stroke p99\"></span>p99.</figcaption></figure>\n{}<details><summary>Over \
         time</summary>\n{}</details>\n</section>\n",
        chart::latency(report),
        table(
            &["call", "served", "failed", "indeterminate", "p50", "p95", "p99", "max"],
            functions.collect()
        ),
        table(&["start (s)", "p50", "p95", "p99", "max"], steps.collect()),
    )
}

fn faults(report: &Report) -> String {
    if report.strikes.is_empty() {
        return "<section>\n<h2>Faults</h2>\n<p>No faults were injected.</p>\n</section>\n"
            .to_owned();
    }
    let rows = report.strikes.iter().map(|fault| fault_row(report, fault)).collect();
    let titles = [
        "",
        "fault",
        "start (s)",
        "end (s)",
        "nodes",
        "details",
        "",
        "effect",
        "availability by side",
    ];
    format!("<section>\n<h2>Faults</h2>\n{}</section>\n", table(&titles, rows))
}

fn fault_row(report: &Report, fault: &FaultSummary) -> Vec<Cell> {
    let moment = |time: u64| format!("{:.1}", report.seconds(time));
    let side = |side: &Side| {
        format!("{}: {} served", format_nodes(&side.nodes), side.counts.percent_told())
    };
    let sides: Vec<String> = fault.sides.iter().map(side).collect();
    vec![
        Cell::Number(fault.number.to_string()),
        Cell::Text(fault.name.clone()),
        Cell::Number(moment(fault.begins)),
        Cell::Number(fault.ends.map_or_else(|| "no end".to_owned(), moment)),
        Cell::Text(fault.struck()),
        Cell::Long(fault.about.clone()),
        Cell::Text(fault.took_told().to_owned()),
        Cell::Long(fault.effect.clone()),
        Cell::Long(sides.join("; ")),
    ]
}

fn errors(report: &Report) -> String {
    if report.mishaps.is_empty() {
        return "<section>\n<h2>Errors</h2>\n<p>No errors occurred.</p>\n</section>\n".to_owned();
    }
    let rows = report.mishaps.iter().map(|group| {
        let outcome = if group.outcome == Kind::Fail { "failed" } else { "indeterminate" };
        let nodes: Vec<usize> = group.nodes.iter().copied().collect();
        let functions: Vec<&str> = group.functions.iter().map(String::as_str).collect();
        vec![
            Cell::Number(count(group.count)),
            Cell::Text(outcome.to_owned()),
            Cell::Long(group.what.clone()),
            Cell::Text(functions.join(", ")),
            Cell::Text(format_nodes(&nodes)),
        ]
    });
    let titles = ["calls", "outcome", "error", "call", "nodes"];
    format!("<section>\n<h2>Errors</h2>\n{}</section>\n", table(&titles, rows.collect()))
}

/// A table cell. Its text is escaped when the table is rendered.
enum Cell {
    Text(String),
    Long(String),
    Number(String),
}

fn table(titles: &[&str], rows: Vec<Vec<Cell>>) -> String {
    let header = titles.iter().map(|title| format!("<th scope=\"col\">{}</th>", Escaped(title)));
    let row = |cells: Vec<Cell>| {
        let cells = cells.iter().map(|cell| match cell {
            Cell::Text(text) => format!("<td>{}</td>", Escaped(text)),
            Cell::Long(text) => format!("<td class=\"long\">{}</td>", Escaped(text)),
            Cell::Number(text) => format!("<td class=\"number\">{}</td>", Escaped(text)),
        });
        format!("<tr>{}</tr>\n", cells.collect::<String>())
    };
    format!(
        "<div class=\"wide\" tabindex=\"0\" role=\"region\" aria-label=\"table\"><table>\n<thead>\
         <tr>{}</tr></thead>\n<tbody>\n{}</tbody>\n</table></div>\n",
        header.collect::<String>(),
        rows.into_iter().map(row).collect::<String>(),
    )
}
