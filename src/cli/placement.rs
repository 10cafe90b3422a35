//! The commands that show and change the sites of buckets: parts of `quorate site` and of
//! `quorate bucket`.

use std::io::Write as _;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand, ValueEnum};

use quorate_admin::admin_api::{Body, Endpoint, endpoints};
use quorate_base::types::parse_duration;
use quorate_macros::boxed;
use quorate_registry::settings::PlacementMode;
use quorate_sync::sites::{
    BucketPlacement, CopiesReport, CopyState, FailoverRequest, SetPlacementRequest, SwitchReport,
    SwitchRequest, VerifyCopiesRequest,
};

use super::OutputFormat;
use super::client::AdminClient;
use super::placement_output as render;
use super::report::{Exit, Report};
use super::terminal::escape;

#[derive(Subcommand, Debug)]
pub(super) enum PlacementCommand {
    /// List each bucket's home, copies and replication lag
    Buckets {
        /// Print a DNS record for each bucket below this domain, which points to the bucket's home
        #[arg(long, value_name = "DOMAIN")]
        dns: Option<String>,
    },
    /// Make a copy the home of buckets, without losing a write
    ///
    /// Writes pause briefly. Run the command again to resume an interrupted switch.
    #[command(group = clap::ArgGroup::new("selection").required(true))]
    Switch {
        /// Buckets to switch
        #[arg(group = "selection", value_name = "BUCKET")]
        buckets: Vec<String>,
        /// Switch every bucket whose home is this site and that has a copy at the new home
        #[arg(long, group = "selection", value_name = "SITE")]
        from: Option<String>,
        /// Site that becomes the home
        #[arg(long, value_name = "SITE", required_unless_present = "cancel")]
        to: Option<String>,
        /// Resume the writes that an unfinished switch has paused
        #[arg(long, conflicts_with_all = ["to", "from"])]
        cancel: bool,
        #[command(flatten)]
        options: SwitchArgs,
    },
    /// Give the buckets of a failed site to their copies, which may lose recent writes
    ///
    /// Without --force, the command only shows what may be lost, and exits with code 1. Send it to
    /// a node of a site that works.
    Failover {
        /// Site that has failed
        site: String,
        /// Site that becomes the home [default: the site that receives the command if it has a
        /// copy, and otherwise another site with a copy]
        #[arg(long, value_name = "SITE")]
        to: Option<String>,
        /// Fail over only this bucket; repeat the flag for several buckets [default: all]
        #[arg(long = "bucket", value_name = "BUCKET")]
        buckets: Vec<String>,
        /// Carry out the failover
        #[arg(long)]
        force: bool,
    },
    /// Compare the copies of buckets with their homes (exit code 3 if they differ, 1 if a copy cannot
    /// be compared)
    Verify {
        /// Buckets to compare [default: all buckets with a copy]
        #[arg(value_name = "BUCKET")]
        buckets: Vec<String>,
        /// Send each site the versions that it lacks, stores differently or cannot read
        #[arg(long)]
        repair: bool,
        /// Read all data on both sides against its checksums, working at most half of the time
        #[arg(long)]
        deep: bool,
    },
    /// List the writes of a failed site that lost to writes after the failover
    Conflicts {
        /// Delete the listed conflicts and their saved data; without --force, only list them
        #[arg(long)]
        delete: bool,
        /// Confirm --delete
        #[arg(long, requires = "delete")]
        force: bool,
    },
}

/// The flags of a switch and of a move.
#[derive(Args, Debug)]
pub(super) struct SwitchArgs {
    /// Limit on the wait for the backlog, and separately on the pause of writes (at most 1h)
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    timeout: Duration,
    /// Abort open multipart uploads instead of waiting for them
    #[arg(long)]
    abort_uploads: bool,
    /// Compare the sites before the pause instead of during it, for a large bucket
    #[arg(long)]
    compare_first: bool,
}

/// Command-line form of [`PlacementMode`].
#[derive(ValueEnum, Clone, Copy, Debug)]
enum ModeArg {
    /// Accept writes only at the home
    Follow,
    /// Accept unconditional puts and deletes at every site with a copy
    Active,
}

/// The flags of `quorate bucket set` that concern sites.
#[derive(Args, Debug)]
pub(super) struct PlacementArgs {
    /// Comma-separated sites that keep a copy besides the home; "none" removes all copies
    #[arg(long, group = "changes", value_name = "SITES", value_delimiter = ',')]
    copies: Option<Vec<String>>,
    /// Sites that accept writes
    #[arg(long, group = "changes", value_enum)]
    mode: Option<ModeArg>,
    /// Whether copies serve reads, which may be stale, in the mode follow
    #[arg(long, group = "changes", value_name = "BOOL")]
    stale_reads: Option<bool>,
}

/// Returns a bucket's placement, or `None` if the cluster is not a site.
pub(super) async fn placement_of(admin: &AdminClient, bucket: &str) -> Option<BucketPlacement> {
    admin.call(endpoints::GET_PLACEMENT, [bucket], &()).await.ok()
}

impl PlacementArgs {
    /// Applies the flags to a bucket, and returns its placement if any flag was given.
    pub(super) async fn apply(
        self,
        admin: &AdminClient,
        bucket: &str,
    ) -> anyhow::Result<Option<BucketPlacement>> {
        let request = SetPlacementRequest {
            copies: self.copies.map(|sites| if sites == ["none"] { Vec::new() } else { sites }),
            mode: self.mode.map(|mode| match mode {
                ModeArg::Follow => PlacementMode::Follow,
                ModeArg::Active => PlacementMode::Active,
            }),
            stale_reads: self.stale_reads,
        };
        if request == SetPlacementRequest::default() {
            return Ok(None);
        }
        admin.call(endpoints::SET_PLACEMENT, [bucket], &request).await.map(Some)
    }
}

/// Adds a bucket's placement to a report on that bucket.
pub(super) fn append(
    mut report: Report,
    output: OutputFormat,
    placement: Option<BucketPlacement>,
) -> anyhow::Result<Report> {
    let Some(placement) = placement else { return Ok(report) };
    if output == OutputFormat::Table {
        report.text.push_str(&render::details(&placement));
        return Ok(report);
    }
    let mut fields: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(&report.text)?;
    fields.insert("placement".to_owned(), serde_json::to_value(placement)?);
    Report::formatted(output, &fields, |_| String::new())
}

/// Prints the phase of a running operation to stderr, unless it is the phase that was `shown` last.
fn show_phase(bucket: &str, phase: String, shown: &mut String) {
    if phase != *shown {
        drop(writeln!(std::io::stderr(), "{bucket}: {}", escape(&phase)));
        *shown = phase;
    }
}

impl SwitchArgs {
    /// Repeats the request for a `switch` or a `move` until the operation has finished.
    async fn run(
        &self,
        admin: &AdminClient,
        action: Endpoint<1, Body<SwitchRequest>, SwitchReport>,
        bucket: &str,
        to: &str,
    ) -> anyhow::Result<BucketPlacement> {
        let request = SwitchRequest {
            to: to.to_owned(),
            timeout_seconds: Some(self.timeout.as_secs()),
            abort_uploads: self.abort_uploads,
            compare_first: self.compare_first,
        };
        let mut shown = String::new();
        loop {
            let report = admin.call(action, [bucket], &request).await?;
            if report.finished {
                return Ok(report.placement);
            }
            show_phase(bucket, report.phase, &mut shown);
        }
    }
}

/// Runs `quorate bucket move`.
#[boxed]
pub(super) async fn move_bucket(
    admin: &AdminClient,
    (bucket, to): (&str, &str),
    options: &SwitchArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let placement = options.run(admin, endpoints::MOVE_BUCKET, bucket, to).await?;
    Report::formatted(output, &placement, |it| {
        format!("The home of bucket {bucket} is site {to}.\n{}", render::details(it))
    })
}

/// Runs the subcommands of `quorate site` that concern buckets.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: PlacementCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    match command {
        PlacementCommand::Buckets { dns } => {
            Report::formatted(output, &list(admin).await?, |all| match &dns {
                Some(domain) => render::dns_records(all, domain),
                None => render::table(all),
            })
        }
        PlacementCommand::Switch { mut buckets, from, to, options, .. } => {
            if let Some(from) = from {
                let has_copy = |it: &BucketPlacement| {
                    let mut copies = it.copies.iter().filter(|it| it.state != CopyState::Removing);
                    copies.any(|copy| Some(&copy.site) == to.as_ref())
                };
                let all = list(admin).await?.into_iter();
                buckets =
                    all.filter(|it| it.home == from && has_copy(it)).map(|it| it.bucket).collect();
                anyhow::ensure!(
                    !buckets.is_empty(),
                    "no bucket of site '{from}' has a copy at the new home"
                );
            }
            let mut placements = Vec::new();
            for bucket in &buckets {
                placements.push(match &to {
                    Some(to) => options.run(admin, endpoints::SWITCH_BUCKET, bucket, to).await?,
                    None => admin.call(endpoints::CANCEL_SWITCH, [bucket], &()).await?,
                });
            }
            Report::formatted(output, &placements, |all| render::table(all))
        }
        PlacementCommand::Failover { site, to, buckets, force } => {
            let request = FailoverRequest { site, to, buckets, force };
            let report = loop {
                let report = admin.call(endpoints::FAIL_OVER, [], &request).await?;
                if report.finished || !force {
                    break report;
                }
            };
            let exit = if force { Exit::Ok } else { Exit::Failed };
            Ok(Report::formatted(output, &report, render::failover)?.exit(exit))
        }
        PlacementCommand::Verify { buckets, repair, deep } => {
            verify(admin, buckets, VerifyCopiesRequest { repair, deep }, output).await
        }
        PlacementCommand::Conflicts { force: true, .. } => {
            let report = admin.call(endpoints::DELETE_CONFLICTS, [], &()).await?;
            Report::formatted(output, &report, render::deleted_conflicts)
        }
        PlacementCommand::Conflicts { delete, .. } => {
            let report = admin.get(endpoints::LIST_CONFLICTS).await?;
            let exit = if delete && !report.conflicts.is_empty() { Exit::Failed } else { Exit::Ok };
            Ok(Report::formatted(output, &report, render::conflicts)?.exit(exit))
        }
    }
}

async fn list(admin: &AdminClient) -> anyhow::Result<Vec<BucketPlacement>> {
    admin.get(endpoints::LIST_PLACEMENTS).await
}

async fn verify(
    admin: &AdminClient,
    mut buckets: Vec<String>,
    request: VerifyCopiesRequest,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    if buckets.is_empty() {
        let has_copy = |it: &BucketPlacement| !it.copies.is_empty();
        buckets = list(admin).await?.into_iter().filter(has_copy).map(|it| it.bucket).collect();
    }
    let (mut reports, is_single) = (Vec::new(), buckets.len() == 1);
    for bucket in buckets {
        let mut shown = String::new();
        reports.push(loop {
            match admin.call(endpoints::VERIFY_COPIES, [&bucket], &request).await {
                Ok(report) if report.finished => break report,
                Ok(report) => show_phase(&bucket, report.phase, &mut shown),
                Err(error) if is_single => {
                    return Err(error)
                        .with_context(|| format!("verification of '{bucket}' failed"));
                }
                Err(error) => {
                    let (bucket, unverified) = (bucket.clone(), vec![format!("{error:#}")]);
                    break CopiesReport { bucket, finished: true, unverified, ..<_>::default() };
                }
            }
        });
    }
    let exit = match reports.iter().flat_map(|it| &it.copies).any(|it| it.differing_keys > 0) {
        _ if reports.iter().any(|it| !it.unverified.is_empty()) => Exit::Failed,
        true => Exit::Warn,
        false => Exit::Ok,
    };
    Ok(Report::formatted(output, &reports, |all| render::comparisons(all))?.exit(exit))
}
