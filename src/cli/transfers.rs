//! The `quorate transfers` command, which shows each member's progress in the current rebalance.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::Args;

use crate::env::{Clock, Monotonic, OsClock};
use crate::topology::{NodeTransfer, PlanProgress, TransferProgress, Transfers};
use crate::types::ByteCount;

use super::Output;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, age, bar, or_dash};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Maximum time for which the polled node may be unreachable, for example during an upgrade.
const AWAY_MAX: Duration = Duration::from_secs(120);

/// Maximum number of wait reasons shown per node.
const WAITS_SHOWN: usize = 3;

#[derive(Args, Debug)]
pub(super) struct TransfersArgs {
    /// Refresh every second until the rebalance has finished
    #[arg(long)]
    watch: bool,
}

/// Flags that make a command wait for the rebalance that it starts.
#[derive(Args, Debug)]
pub(super) struct Waiting {
    /// Show progress and wait until the rebalance has finished
    #[arg(long)]
    pub(super) wait: bool,
    /// Maximum time to wait, such as 2h; exit code 3 on timeout [default: no limit]
    #[arg(long, requires = "wait", value_parser = crate::node::config::parse_duration)]
    timeout: Option<Duration>,
}

/// One progress report, with each node's fetch rate in bytes per second since the previous sample.
struct Sample {
    transfers: Transfers,
    at: Monotonic,
    paces: BTreeMap<String, ByteCount>,
}

impl Sample {
    async fn take(
        admin: &AdminClient,
        clock: &OsClock,
        former: Option<&Self>,
    ) -> anyhow::Result<Self> {
        let transfers: Transfers = admin.get("/v1/transfers").await?;
        let at = clock.monotonic();
        let mut paces = BTreeMap::new();
        if let Some(former) = former {
            let millis = at.since(former.at).as_millis().max(1);
            for node in &transfers.nodes {
                let same = |other: &&NodeTransfer| other.name == node.name;
                let Some(before) = former.transfers.nodes.iter().find(same) else { continue };
                let (now, then) = (node.transfer.bytes_fetched, before.transfer.bytes_fetched);
                // A node's counter resets when the node restarts.
                let pace = u128::from(now.saturating_sub(then)) * 1_000 / millis;
                let pace = ByteCount(u64::try_from(pace).unwrap_or(u64::MAX));
                paces.insert(node.name.clone(), pace);
            }
        }
        Ok(Self { transfers, at, paces })
    }

    fn screen(&self) -> String {
        render(&self.transfers, &self.paces)
    }
}

/// Runs `quorate transfers`.
pub(super) async fn run(
    admin: &AdminClient,
    args: TransfersArgs,
    output: Output,
) -> anyhow::Result<Report> {
    let clock = OsClock::new();
    let mut sample = Sample::take(admin, &clock, None).await?;
    if args.watch {
        let is_terminal = std::io::stderr().is_terminal();
        sample = follow(admin, None, |sample| {
            if is_terminal {
                // Lines may wrap in the terminal, so the whole screen is redrawn.
                drop(write!(std::io::stderr(), "\u{1b}[2J\u{1b}[H{}", sample.screen()));
            }
        })
        .await?;
        if is_terminal {
            drop(write!(std::io::stderr(), "\u{1b}[2J\u{1b}[H"));
        }
    } else if sample.transfers.is_moving && output == Output::Table {
        clock.sleep(LOOK_EVERY).await;
        sample = Sample::take(admin, &clock, Some(&sample)).await?;
    }
    Report::of(output, &sample.transfers, |_| sample.screen())
}

impl Waiting {
    /// Waits until the rebalance finishes or the timeout expires.
    pub(super) async fn until_over(&self, admin: &AdminClient) -> anyhow::Result<()> {
        let (is_terminal, mut told) = (std::io::stderr().is_terminal(), None);
        let show = |sample: &Sample| {
            let Some(progress) = &sample.transfers.progress else { return };
            let reencoding = super::reencoding::summary(&sample.transfers);
            let suffix = reencoding.map(|summary| format!(" · {summary}")).unwrap_or_default();
            let line = progress_line(progress) + &suffix;
            let tenths = u64::from(progress.done) * 10 / u64::from(progress.partitions.max(1));
            let state = (tenths, progress.stalled.is_some());
            if is_terminal {
                drop(write!(std::io::stderr(), "\r{line}\u{1b}[K"));
            } else if told.replace(state) != Some(state) {
                // Without a terminal, a line is printed only for each 10% of progress or change of
                // stall state, to keep logs short.
                drop(writeln!(std::io::stderr(), "{line}"));
            }
        };
        follow(admin, self.timeout, show).await?;
        if is_terminal {
            drop(writeln!(std::io::stderr()));
        }
        Ok(())
    }
}

/// Polls progress and passes each sample to `show` until the rebalance finishes or the timeout
/// expires. Returns the last sample.
async fn follow(
    admin: &AdminClient,
    timeout: Option<Duration>,
    mut show: impl FnMut(&Sample),
) -> anyhow::Result<Sample> {
    let clock = OsClock::new();
    let deadline = timeout.map(|timeout| clock.monotonic() + timeout);
    let mut sample = Sample::take(admin, &clock, None).await?;
    loop {
        show(&sample);
        let is_late = deadline.is_some_and(|deadline| clock.monotonic() >= deadline);
        if !sample.transfers.is_moving || is_late {
            return Ok(sample);
        }
        clock.sleep(LOOK_EVERY).await;
        match Sample::take(admin, &clock, Some(&sample)).await {
            Ok(next) => sample = next,
            Err(error) if clock.monotonic().since(sample.at) >= AWAY_MAX => return Err(error),
            Err(_) => {}
        }
    }
}

/// Renders a plan's progress bar, elapsed time and estimated remaining time.
pub(super) fn progress_line(progress: &PlanProgress) -> String {
    let mut line = bar(progress.done, progress.partitions);
    line.push_str(&format!(" · {} elapsed", age(progress.elapsed_seconds)));
    if let Some(left) = progress.left_seconds {
        line.push_str(&format!(" · about {} left", age(left)));
    }
    if let Some(reason) = &progress.stalled {
        line.push_str(&format!(" · stalled: {reason}"));
    }
    line
}

/// Renders the report as text.
fn render(transfers: &Transfers, paces: &BTreeMap<String, ByteCount>) -> String {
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
        text.push_str(&nodes(&members, paces));
        for node in &members {
            text.push_str(&waits(&node.name, &node.transfer));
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

fn nodes(members: &[&NodeTransfer], paces: &BTreeMap<String, ByteCount>) -> String {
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
            or_dash(paces.get(name).map(|pace| format!("{pace}/s"))),
        ]);
    }
    table.render()
}

/// Renders the reasons why a node's transfers are waiting.
fn waits(name: &str, transfer: &TransferProgress) -> String {
    let mut text = String::new();
    if transfer.is_paused {
        text.push_str(&format!(
            "Repair is paused on {name}, which blocks its transfers; run 'quorate repair resume'\n"
        ));
    }
    for what in transfer.waits.iter().take(WAITS_SHOWN) {
        text.push_str(&format!("{name} is waiting: {what}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::render;
    use crate::topology::{NodeTransfer, PlanProgress, TransferProgress, Transfers};
    use crate::types::ByteCount;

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
    fn transfers_show_how_far_each_node_is_and_what_it_waits_for() {
        let paces = BTreeMap::from([("n4".to_owned(), ByteCount::mib(2))]);

        let screen = render(&moving(), &paces);

        assert!(screen.starts_with("add n4 (zone b, 10 GiB)\n[#######...."), "{screen}");
        assert!(screen.contains("25%  50/200 partitions · 1m 0s elapsed · about 3m 0s left"));
        for told in
            ["40/192", "3 MiB", "2 MiB/s", "n4 is waiting: partition 9", "n3 did not respond"]
        {
            assert!(screen.contains(told), "{told}: {screen}");
        }
        assert!(screen.ends_with("n2 is no longer a member: safe to power off\n"), "{screen}");
    }

    #[test]
    fn a_member_is_never_said_to_be_safe_to_power_off() {
        let mut still = Transfers { is_moving: false, progress: None, ..moving() };
        still.nodes.truncate(1);

        let screen = render(&still, &BTreeMap::new());

        assert!(screen.starts_with("No rebalance is in progress. Layout version 9"), "{screen}");
        assert!(!screen.contains("power off"), "{screen}");
    }
}
