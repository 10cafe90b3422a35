//! The `quorate transfers` command, which shows each member's progress in the current rebalance.

use std::time::Duration;

use clap::Args;

use quorate_admin::admin_api::endpoints;
use quorate_base::env::{Clock, Monotonic, OsClock};
use quorate_base::types::{ByteCount, SortedMap, format_seconds, parse_duration};
use quorate_macros::boxed;
use quorate_topology::{NodeTransfer, PlanProgress, TransferProgress, Transfers, is_placement};

use super::OutputFormat;
use super::client::AdminClient;
use super::progress::{Milestone, Progress, progress_bar};
use super::report::Report;
use super::table::{Table, or_dash};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time for which the polled node may be unreachable, for example during an upgrade.
const MAX_UNREACHABLE_TIME: Duration = Duration::from_secs(120);

/// Maximum number of wait reasons shown per node.
const MAX_WAIT_REASONS: usize = 3;

#[derive(Args, Debug)]
pub(super) struct TransfersArgs {
    /// Refresh every second until the rebalance has finished
    #[arg(long)]
    watch: bool,
}

/// Flags that make a command wait for the rebalance that it starts.
#[derive(Args, Debug)]
pub(super) struct WaitArgs {
    /// Show progress and wait until the rebalance has finished
    #[arg(long)]
    pub(super) wait: bool,
    /// Maximum time to wait, such as 2h; exit code 3 on timeout [default: no limit]
    #[arg(long, requires = "wait", value_parser = parse_duration)]
    pub(super) timeout: Option<Duration>,
}

/// One progress report, with each node's fetch rate in bytes per second since the previous sample.
struct Sample {
    transfers: Transfers,
    at: Monotonic,
    rates: SortedMap<String, ByteCount>,
}

impl Sample {
    async fn take(
        admin: &AdminClient,
        clock: &OsClock,
        previous: Option<&Self>,
    ) -> anyhow::Result<Self> {
        let transfers = admin.get(endpoints::TRANSFERS).await?;
        let at = clock.monotonic();
        let mut rates = SortedMap::new();
        if let Some(previous) = previous {
            let millis = at.since(previous.at).as_millis().max(1);
            for node in &transfers.nodes {
                let same = |other: &&NodeTransfer| other.name == node.name;
                let Some(before) = previous.transfers.nodes.iter().find(same) else { continue };
                let (now, then) = (node.transfer.bytes_fetched, before.transfer.bytes_fetched);
                // A node's counter resets when the node restarts.
                let rate = u128::from(now.saturating_sub(then)) * 1_000 / millis;
                let rate = ByteCount(u64::try_from(rate).unwrap_or(u64::MAX));
                rates.insert(node.name.clone(), rate);
            }
        }
        Ok(Self { transfers, at, rates })
    }

    fn to_text(&self) -> String {
        render(&self.transfers, &self.rates)
    }
}

/// Runs `quorate transfers`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: TransfersArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let clock = OsClock::new();
    let mut sample = Sample::take(admin, &clock, None).await?;
    if args.watch {
        let display = Progress::new();
        let show = move |sample: &Sample| display.show(&sample.to_text());
        sample = poll_until_finished(admin, None, |it| it.is_moving, show).await?;
    } else if sample.transfers.is_moving && output == OutputFormat::Table {
        clock.sleep(POLL_INTERVAL).await;
        sample = Sample::take(admin, &clock, Some(&sample)).await?;
    }
    Report::formatted(output, &sample.transfers, |_| sample.to_text())
}

impl WaitArgs {
    /// Waits until the rebalance finishes or the timeout expires.
    pub(super) async fn wait_for_rebalance(&self, admin: &AdminClient) -> anyhow::Result<()> {
        let mut display = Progress::new();
        let show = |sample: &Sample| {
            let Some(progress) = &sample.transfers.progress else { return };
            let reencoding = super::reencoding::summary(&sample.transfers);
            let suffix = reencoding.map(|summary| format!(" · {summary}")).unwrap_or_default();
            let line = progress_line(progress) + &suffix;
            let mut milestone = Milestone::new(progress.done, progress.partitions);
            milestone.is_stalled = progress.stalled.is_some();
            display.report(&line, milestone);
        };
        // An automatic placement starts only after the operator's plan has finished.
        let is_running = |transfers: &Transfers| {
            transfers.is_moving
                && transfers.progress.as_ref().is_none_or(|it| !is_placement(&it.what))
        };
        poll_until_finished(admin, self.timeout, is_running, show).await?;
        Ok(())
    }
}

/// Polls progress and passes each sample to `show` until the rebalance finishes or the timeout
/// expires. Returns the last sample.
async fn poll_until_finished(
    admin: &AdminClient,
    timeout: Option<Duration>,
    is_running: impl Fn(&Transfers) -> bool,
    mut show: impl FnMut(&Sample),
) -> anyhow::Result<Sample> {
    let clock = OsClock::new();
    let deadline = timeout.map(|timeout| clock.monotonic() + timeout);
    let mut sample = Sample::take(admin, &clock, None).await?;
    loop {
        show(&sample);
        let timed_out = deadline.is_some_and(|deadline| clock.monotonic() >= deadline);
        if !is_running(&sample.transfers) || timed_out {
            return Ok(sample);
        }
        clock.sleep(POLL_INTERVAL).await;
        match Sample::take(admin, &clock, Some(&sample)).await {
            Ok(next) => sample = next,
            Err(error) if clock.monotonic().since(sample.at) >= MAX_UNREACHABLE_TIME => {
                return Err(error);
            }
            Err(_) => {}
        }
    }
}

/// Renders a plan's progress bar, elapsed time and estimated remaining time.
pub(super) fn progress_line(progress: &PlanProgress) -> String {
    let mut line = progress_bar(progress.done, progress.partitions);
    line.push_str(&format!(" · {} elapsed", format_seconds(progress.elapsed_seconds)));
    if let Some(left) = progress.left_seconds {
        line.push_str(&format!(" · about {} left", format_seconds(left)));
    }
    if let Some(reason) = &progress.stalled {
        line.push_str(&format!(" · stalled: {reason}"));
    }
    line
}

fn render(transfers: &Transfers, rates: &SortedMap<String, ByteCount>) -> String {
    let mut text = match &transfers.progress {
        None => format!(
            "No rebalance is in progress. Layout version {} is active.\n",
            transfers.version
        ),
        Some(progress) => {
            format!("{}\n{}\n\n", progress.what.join(", "), progress_line(progress))
        }
    };
    let (removed, members): (Vec<_>, Vec<_>) = transfers
        .nodes
        .iter()
        .partition(|node| node.transfer.safe_to_power_off || node.transfer.keep_disks.is_some());
    if transfers.is_moving {
        text.push_str(&nodes(&members, rates));
        for node in &members {
            text.push_str(&render_wait_reasons(&node.name, &node.transfer));
        }
    }
    text.push_str(&super::reencoding::render(transfers));
    for name in &transfers.silent {
        text.push_str(&format!(
            "{name} did not respond; moves that involve it will wait until it returns\n"
        ));
    }
    for node in removed {
        text.push_str(&removed_line(&node.name, node.transfer.keep_disks.as_deref()));
    }
    text
}

/// Returns a line that states whether a removed node can be powered off. `risk` describes data that
/// lacks redundancy.
pub(super) fn removed_line(name: &str, risk: Option<&str>) -> String {
    match risk {
        None => format!("{name} is no longer a member: safe to power off\n"),
        Some(risk) => {
            format!(
                "{name} was removed, but keep its disks: {risk}. Run 'quorate status' for \
                 details\n"
            )
        }
    }
}

fn nodes(members: &[&NodeTransfer], rates: &SortedMap<String, ByteCount>) -> String {
    let mut table = Table::new(&[
        "Node",
        ">Copied",
        ">Joining",
        ">To hand off",
        ">Missing extents",
        ">Fetched",
        ">Rate",
    ]);
    for NodeTransfer { name, transfer } in members {
        table.row([
            name.clone(),
            format!("{}/{}", transfer.copied, transfer.to_copy),
            transfer.joining.to_string(),
            transfer.to_hand_on.to_string(),
            transfer.extents_missing.to_string(),
            ByteCount(transfer.bytes_fetched).to_string(),
            or_dash(rates.get(name).map(|rate| format!("{rate}/s"))),
        ]);
    }
    table.render()
}

/// Renders the reasons why a node's transfers are waiting.
fn render_wait_reasons(name: &str, transfer: &TransferProgress) -> String {
    let mut text = String::new();
    if transfer.is_paused {
        text.push_str(&format!(
            "Repair is paused on {name}, which blocks its transfers; run 'quorate repair resume'\n"
        ));
    }
    for reason in transfer.waits.iter().take(MAX_WAIT_REASONS) {
        text.push_str(&format!("{name} is waiting: {reason}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use quorate_base::types::SortedMap;

    use super::render;
    use quorate_base::types::ByteCount;
    use quorate_topology::{NodeTransfer, PlanProgress, TransferProgress, Transfers};

    fn moving() -> Transfers {
        let joining = TransferProgress {
            to_copy: 192,
            copied: 40,
            extents_missing: 7,
            bytes_fetched: 3 << 20,
            waits: vec!["partition 9: bytes are on their way".to_owned()],
            ..TransferProgress::default()
        };
        let gone = TransferProgress { safe_to_power_off: true, ..TransferProgress::default() };
        Transfers {
            version: 9,
            is_moving: true,
            progress: Some(PlanProgress {
                what: vec!["add n4 (zone b, 10 GiB)".to_owned()],
                elapsed_seconds: 60,
                partitions: 200,
                done: 50,
                left_seconds: Some(180),
                stalled: None,
            }),
            partitions_left: 150,
            partitions: 256,
            nodes: vec![
                NodeTransfer { name: "n4".to_owned(), transfer: joining },
                NodeTransfer { name: "n2".to_owned(), transfer: gone },
            ],
            silent: vec!["n3".to_owned()],
        }
    }

    #[test]
    fn transfers_show_progress_and_wait_reasons_per_node() {
        let rates = SortedMap::from([("n4".to_owned(), ByteCount::mib(2))]);

        let output = render(&moving(), &rates);

        assert!(output.starts_with("add n4 (zone b, 10 GiB)\n[#######...."), "{output}");
        assert!(output.contains("25%  50/200 partitions · 1m elapsed · about 3m left"));
        for expected in
            ["40/192", "3 MiB", "2 MiB/s", "n4 is waiting: partition 9", "n3 did not respond"]
        {
            assert!(output.contains(expected), "{expected}: {output}");
        }
        assert!(output.ends_with("n2 is no longer a member: safe to power off\n"), "{output}");
    }

    #[test]
    fn member_is_never_reported_safe_to_power_off() {
        let mut still = Transfers { is_moving: false, progress: None, ..moving() };
        still.nodes.truncate(1);

        let output = render(&still, &SortedMap::new());

        assert!(output.starts_with("No rebalance is in progress. Layout version 9"), "{output}");
        assert!(!output.contains("power off"), "{output}");
    }
}
