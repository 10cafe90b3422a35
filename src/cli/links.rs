//! The `quorate node links` command, which shows the peer matrix.

use anyhow::bail;
use clap::Args;

use quorate_admin::admin_api::{LinkFault, LinksReport, endpoints};
use quorate_base::types::{SortSmall as _, SortedMap};
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, or_dash};

/// The number of columns that fit on a screen.
const COLUMNS_MAX: usize = 10;

#[derive(Args, Debug)]
pub(super) struct LinksArgs {
    /// Names of the nodes to show as columns [default: the 10 nodes with the most faulty links]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

/// Runs `quorate node links`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: LinksArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let report = admin.get(endpoints::LINKS).await?;
    let columns = select_columns(&report, &args.nodes)?;
    Report::formatted(output, &report, |report| render(report, &columns))
}

/// Returns the positions of the nodes to show as columns.
fn select_columns(report: &LinksReport, names: &[String]) -> anyhow::Result<Vec<usize>> {
    if let Some(name) = names.iter().find(|name| report.nodes.iter().all(|it| it.name != **name)) {
        bail!("'{name}' is neither a member nor a running node; 'quorate status' lists the nodes");
    }
    let mut columns: Vec<usize> = (0..report.nodes.len()).collect();
    if names.is_empty() {
        let count = |name: &String| report.faults.iter().filter(|it| it.to == *name).count();
        let faults: Vec<usize> = report.nodes.iter().map(|node| count(&node.name)).collect();
        columns.sort_small_by_key(|column| std::cmp::Reverse(faults[*column]));
        columns.truncate(COLUMNS_MAX);
        columns.sort_small();
    } else {
        columns.retain(|column| names.contains(&report.nodes[*column].name));
    }
    Ok(columns)
}

fn describe(fault: &LinkFault) -> String {
    let loss = fault.loss_percent.map(|percent| format!(" {percent}%"));
    fault.state.name().to_uppercase() + &loss.unwrap_or_default()
}

fn render(report: &LinksReport, columns: &[usize]) -> String {
    let LinksReport { nodes, faults, missing } = report;
    let by_link: SortedMap<_, _> = faults.iter().map(|it| ((&it.from, &it.to), it)).collect();
    let names: Vec<String> = columns.iter().map(|it| format!(">{}", nodes[*it].name)).collect();
    let mut header = vec!["From \\ To"];
    header.extend(names.iter().map(String::as_str).chain([">Faults"]));
    let mut table = Table::new(&header);
    for node in nodes {
        let cells = columns.iter().map(|column| {
            let fault = by_link.get(&(&node.name, &nodes[*column].name)).copied().map(describe);
            let micros = node.round_trip_micros.get(*column).copied().flatten();
            or_dash(fault.or(micros.map(|it| format!("{:.1} ms", f64::from(it) / 1_000.0))))
        });
        let count = faults.iter().filter(|it| it.from == node.name).count();
        table.row([node.name.clone()].into_iter().chain(cells).chain([count.to_string()]));
    }
    let mut text = table.render();
    if columns.len() < nodes.len() {
        let (shown, all) = (columns.len(), nodes.len());
        text += &format!("Showing {shown} of {all} columns. Name nodes to see other columns.\n");
    }
    for node in missing {
        text += &format!("The round-trip times from {} are unknown: {}\n", node.name, node.reason);
    }
    text
}

#[cfg(test)]
mod tests {
    use quorate_admin::admin_api::{LinkFault, LinkState, LinksReport, NodeLinks};

    use super::{render, select_columns};

    #[test]
    fn matrix_of_a_large_cluster_fits_a_screen_and_shows_the_fault() {
        let node = |number: u32| NodeLinks {
            name: format!("n{number}"),
            round_trip_micros: vec![Some(300); 440],
        };
        let (from, to) = ("n7".to_owned(), "n400".to_owned());
        let faults = vec![LinkFault { from, to, state: LinkState::Lossy, loss_percent: Some(9) }];
        let report = LinksReport { nodes: (0..440).map(node).collect(), faults, missing: vec![] };

        let text = render(&report, &select_columns(&report, &[]).unwrap());

        assert!(text.lines().all(|line| line.len() <= 120));
        assert!(text.lines().any(|line| line.starts_with("n7 ") && line.contains("LOSSY 9%")));
    }
}
