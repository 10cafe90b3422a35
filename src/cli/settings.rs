//! The `quorate config show` and `quorate config reload` commands, which address running nodes.

use clap::Args;

use quorate_admin::admin_api::{
    MissingResponse, NodeReload, ReloadReport, SettingInfo, SettingsReport, endpoints,
};
use quorate_base::types::counted;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::Table;

/// The keys that a restart does not apply to a member either, because the layout holds their values.
const LAYOUT_KEYS: [&str; 4] = ["cluster.partitions", "node.capacity", "node.server", "node.zone"];

#[derive(Args, Debug)]
pub(super) struct ShowArgs {
    /// Show only the keys that start with this text, such as "repair" or "log.filter"
    prefix: Option<String>,
    /// Show only the keys that differ between nodes
    #[arg(long)]
    differences: bool,
}

/// Runs `quorate config show`.
pub(super) async fn show(
    admin: &AdminClient,
    args: ShowArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let mut report = admin.get(endpoints::SETTINGS).await?;
    if let Some(prefix) = &args.prefix {
        report.settings.retain(|setting| setting.key.starts_with(prefix));
        anyhow::ensure!(
            !report.settings.is_empty(),
            "no configuration key starts with '{prefix}'; run 'quorate config show' to list all keys"
        );
    }
    report.settings.retain(|setting| !args.differences || setting.values.len() > 1);
    let exit = if report.missing.is_empty() { Exit::Ok } else { Exit::Warn };
    Ok(Report::formatted(output, &report, render_settings)?.exit(exit))
}

/// Runs `quorate config reload`.
pub(super) async fn reload(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    let report = admin.get(endpoints::RELOAD_SETTINGS).await?;
    let exit = if report.nodes.iter().any(|node| node.error.is_some()) {
        Exit::Failed
    } else if report.missing.is_empty() && report.nodes.iter().all(|it| it.needs_restart.is_empty())
    {
        Exit::Ok
    } else {
        Exit::Warn
    };
    Ok(Report::formatted(output, &report, render_reload)?.exit(exit))
}

fn render_settings(report: &SettingsReport) -> String {
    let (common, differing): (Vec<&SettingInfo>, Vec<_>) =
        report.settings.iter().partition(|it| it.values.len() == 1);
    let mut text = String::new();
    if !common.is_empty() {
        let nodes = counted(report.nodes.len() as u64, "node");
        text +=
            &format!("Common settings of {nodes}\n{}\n", render_table(&["Key", "Value"], &common));
    }
    text += &match differing.is_empty() {
        true => "No differences between nodes.\n".to_owned(),
        false => format!(
            "Differences between nodes\n{}",
            render_table(&["Key", "Value", "Nodes"], &differing)
        ),
    };
    if report.settings.iter().any(|setting| setting.reloadable) {
        text += "* 'quorate config reload' applies this key without a restart.\n";
    }
    for node in &report.nodes {
        if node.reload_failed {
            text += &format!(
                "{}: the latest reload failed; 'quorate config reload' shows the cause\n",
                node.name
            );
        }
        text += &render_pending(&node.name, &node.needs_restart);
    }
    text + &render_missing(&report.missing, "settings unknown")
}

fn render_table(header: &[&'static str], settings: &[&SettingInfo]) -> String {
    let mut table = Table::new(header);
    for setting in settings {
        for group in &setting.values {
            let key = format!("{}{}", setting.key, if setting.reloadable { " *" } else { "" });
            let value = if group.value.is_empty() { "-" } else { &group.value };
            table.row([key, value.to_owned(), group.nodes.join(", ")]);
        }
    }
    table.render()
}

fn render_reload(report: &ReloadReport) -> String {
    let shown = report.nodes.iter().filter(|node| report.applied || node.error.is_some());
    let text: String = shown.map(render_node).collect();
    match report.applied {
        true => text + &render_missing(&report.missing, "reload not confirmed"),
        false => {
            text + "No node changed its settings.\nNext: correct the files, and run 'quorate config reload' again\n"
        }
    }
}

fn render_node(node: &NodeReload) -> String {
    let mut changed = node.changed.clone();
    changed.extend(node.certificate_changed.then(|| "the TLS certificate".to_owned()));
    let result = match &node.error {
        Some(error) => error.clone(),
        None if changed.is_empty() => "nothing to apply".to_owned(),
        None => format!("applied {}", changed.join(", ")),
    };
    format!("{}: {result}\n{}", node.name, render_pending(&node.name, &node.needs_restart))
}

fn render_pending(node: &str, keys: &[String]) -> String {
    let (layout, restart): (Vec<&str>, Vec<_>) =
        keys.iter().map(String::as_str).partition(|key| LAYOUT_KEYS.contains(key));
    let steps = [("a restart", restart), ("a layout change ('quorate layout --help')", layout)];
    let needed = steps.into_iter().filter(|(_, keys)| !keys.is_empty());
    needed.map(|(step, keys)| format!("{node}: needs {step} for {}\n", keys.join(", "))).collect()
}

fn render_missing(missing: &[MissingResponse], consequence: &str) -> String {
    missing.iter().map(|node| format!("{}: {consequence}: {}\n", node.name, node.reason)).collect()
}
