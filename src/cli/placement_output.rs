//! The text output of the commands on the sites of buckets.

use std::net::IpAddr;

use http::Uri;

use quorate_base::types::{ByteCount, SortSmall as _, counted, format_seconds};
use quorate_sync::bucket_replication::exact::{DataReport, DataSide};
use quorate_sync::sites::{
    BucketPlacement, ConflictReport, CopiesReport, CopyCondition, CopyStatus, FailoverReport,
};

use super::table::{Table, format_time, or_dash};

const fn state_name(copy: &CopyStatus) -> &'static str {
    match copy.condition {
        CopyCondition::Ready => "ready",
        CopyCondition::Behind => "behind",
        CopyCondition::Differs => "differs",
        CopyCondition::Damaged => "damaged",
        CopyCondition::Filling => "filling",
        CopyCondition::Failed => "failed",
        CopyCondition::Removing => "removing",
        CopyCondition::Unknown | CopyCondition::Other => "unknown",
    }
}

fn lag(copy: &CopyStatus) -> String {
    or_dash(
        copy.lag_ms.map(|ms| if ms < 1000 { format!("{ms}ms") } else { format_seconds(ms / 1000) }),
    )
}

fn pending(copy: &CopyStatus) -> String {
    or_dash(copy.pending.map(|pending| pending + copy.pending_to_home.unwrap_or(0)))
}

fn agreement(copy: &CopyStatus) -> String {
    match (copy.differences, copy.agreed_unix_ms) {
        (0, time) => time.map_or_else(
            || "not compared yet".to_owned(),
            |it| format!("agreed as of {}", format_time(it)),
        ),
        (count, _) => format!("has {}", counted(count, "difference")),
    }
}

/// Renders the lines about freezes and delivery errors.
fn warnings(placement: &BucketPlacement) -> String {
    let name = &placement.bucket;
    let freeze = placement.frozen.iter().map(|it| {
        let (to, until) = (&it.to, format_time(it.until_unix_ms));
        format!(
            "{name}: writes are paused for a switch to site {to}, until {until} at the latest\n"
        )
    });
    let errors = placement.copies.iter().filter_map(|copy| {
        Some(format!(
            "{name}: replication with site {} fails: {}\n",
            copy.site,
            copy.error.as_ref()?
        ))
    });
    freeze.chain(errors).collect()
}

/// Renders one row for each copy of each bucket.
pub(super) fn table(placements: &[BucketPlacement]) -> String {
    if placements.is_empty() {
        return "No bucket is placed at a site.\nNext: quorate site list\n".to_owned();
    }
    let mut table = Table::new(&[
        "Bucket",
        "Home",
        ">Term",
        "Mode",
        "Copy",
        "State",
        ">Pending",
        ">Lag",
        "Comparison",
    ]);
    for it in placements {
        let bucket = [it.bucket.clone(), it.home.clone(), it.term.to_string(), it.mode.to_string()];
        if it.copies.is_empty() {
            table.row(bucket.iter().cloned().chain(["-"; 5].map(str::to_owned)));
        }
        for copy in &it.copies {
            let state = state_name(copy).to_owned();
            let cells = [copy.site.clone(), state, pending(copy), lag(copy), agreement(copy)];
            table.row(bucket.iter().cloned().chain(cells));
        }
    }
    table.render() + &placements.iter().map(warnings).collect::<String>()
}

/// Renders the placement of one bucket, in the layout of `quorate bucket info`.
pub(super) fn details(placement: &BucketPlacement) -> String {
    let BucketPlacement { home, term, mode, .. } = placement;
    let reads = if placement.stale_reads { ", with stale reads at the copies" } else { "" };
    let mut lines =
        vec![("Home", format!("{home} (term {term})")), ("Mode", format!("{mode}{reads}"))];
    lines.extend(placement.copies.iter().map(|copy| {
        let (site, state) = (&copy.site, state_name(copy));
        (
            "Copy",
            format!(
                "{site}: {state}, {} pending, lag {}, {}",
                pending(copy),
                lag(copy),
                agreement(copy)
            ),
        )
    }));
    let lines = lines.iter().map(|(name, value)| format!("  {name:<13} {value}\n"));
    format!("Sites\n{}{}", lines.collect::<Vec<_>>().concat(), warnings(placement))
}

/// Renders zone file records that point each bucket's host name to its home.
pub(super) fn dns_records(placements: &[BucketPlacement], domain: &str) -> String {
    let mut records = Vec::new();
    for placement in placements {
        let urls = placement.home_urls.iter().filter_map(|url| url.parse::<Uri>().ok());
        let hosts = urls.filter_map(|url| Some(url.host()?.trim_matches(['[', ']']).to_owned()));
        let mut targets: Vec<(&str, String)> = hosts
            .map(|host| match host.parse::<IpAddr>() {
                Ok(IpAddr::V4(_)) => ("A", host),
                Ok(IpAddr::V6(_)) => ("AAAA", host),
                Err(_) => ("CNAME", format!("{}.", host.trim_end_matches('.'))),
            })
            .collect();
        targets.sort_small();
        targets.dedup();
        // A name with a CNAME record can have no other record (RFC 1034 §3.6.2).
        let addresses = targets.iter().filter(|(kind, _)| *kind != "CNAME").count();
        targets.truncate(addresses.max(1));
        let name = format!("{}.{}.", placement.bucket, domain.trim_matches('.'));
        records
            .extend(targets.iter().map(|(kind, target)| format!("{name} 60 IN {kind} {target}\n")));
    }
    records.concat()
}

/// Renders the plan or the result of a failover.
pub(super) fn failover(report: &FailoverReport) -> String {
    let site = &report.site;
    let mut lines = vec![match report.last_report_unix_ms {
        _ if report.is_reachable => {
            format!("Site {site} still responds. 'quorate site switch' would lose no write.\n")
        }
        Some(time) => format!("Site {site} last reported to this node at {}.\n", format_time(time)),
        None => format!("Site {site} has not reported to this node, so the loss is unknown.\n"),
    }];
    let mut table = Table::new(&["Bucket", "New home", ">Undelivered", "Writes at risk"]);
    for it in &report.buckets {
        let since = it.replicated_until_unix_ms.map(|time| format!("after {}", format_time(time)));
        let since = since.unwrap_or_else(|| "unknown".to_owned());
        table.row([it.bucket.clone(), it.to.clone(), or_dash(it.pending), since]);
    }
    lines.push(match report.buckets.is_empty() {
        true => format!("Site {site} is not the home of any bucket with a copy.\n"),
        false => table.render(),
    });
    if !report.without_copy.is_empty() {
        let names = report.without_copy.join(", ");
        lines.push(format!("These buckets have no complete copy and stay unavailable: {names}\n"));
    }
    lines
        .extend(report.new_principal.iter().map(|it| format!("The new principal is site {it}.\n")));
    lines.push(match report.finished {
        true => format!(
            "The failover is complete. Site {site} delivers the missing writes if it returns.\n\
             Next: point clients to the new home, and start site {site} again\n"
        ),
        false => format!(
            "Nothing was changed. The writes at risk are missing until site {site} returns, and \
             are lost if it does not.\nNext: repeat the command with --force\n"
        ),
    });
    lines.concat()
}

/// Renders the results of comparisons.
pub(super) fn comparisons(reports: &[CopiesReport]) -> String {
    let mut lines = Vec::new();
    for (bucket, copy) in
        reports.iter().flat_map(|it| it.copies.iter().map(|copy| (&it.bucket, copy)))
    {
        let result = match copy.differing_keys {
            0 => format!("agreed with the home as of {}", format_time(copy.started_unix_ms)),
            count => {
                format!("has {}, {} queued for repair", counted(count, "difference"), copy.queued)
            }
        };
        let (site, versions, pending) =
            (&copy.site, counted(copy.versions, "version"), copy.pending);
        lines.push(format!("{bucket}: site {site} {result} ({versions}, {pending} in transit)\n"));
        lines.extend(copy.differences.iter().map(|it| {
            let version = it.version_id.as_ref().map(|id| format!(" (version {id})"));
            format!("  {:<9} {}{}\n", it.difference, it.key, version.unwrap_or_default())
        }));
        lines.push(data_check(copy.data.as_ref(), ["the home", "the copy"]));
    }
    for CopiesReport { bucket, unverified, .. } in reports {
        lines.extend(unverified.iter().map(|reason| format!("{bucket}: not verified: {reason}\n")));
    }
    match lines.is_empty() {
        true => "No bucket has a copy.\nNext: quorate bucket set NAME --copies SITE\n".to_owned(),
        false => lines.concat(),
    }
}

/// Renders the damaged and healed versions of a comparison between two named sides.
pub(super) fn data_check(report: Option<&DataReport>, [source, destination]: [&str; 2]) -> String {
    let Some(report) = report else {
        return "  The data was not checked.\n".to_owned();
    };
    let mut lines = Vec::new();
    for it in &report.versions {
        let side = if it.side == DataSide::Source { source } else { destination };
        let version = it.version_id.as_ref().map(|id| format!(" (version {id})"));
        lines.push(format!("  damaged   {}{} at {side}\n", it.key, version.unwrap_or_default()));
    }
    for (count, label) in [(report.damaged, "Unreadable"), (report.healed, "Healed")] {
        lines.extend((count > 0).then(|| format!("  {label}: {}.\n", counted(count, "version"))));
    }
    lines.extend(report.error.iter().map(|error| format!("  Healing failed: {error}\n")));
    lines.concat()
}

fn incompleteness(report: &ConflictReport) -> String {
    let silent = report.unreachable.iter().map(|site| format!("Site {site} did not respond.\n"));
    let more = report.is_truncated.then(|| "There are more conflicts than these.\n".to_owned());
    silent.chain(more).collect()
}

/// Renders the list of conflicts.
pub(super) fn conflicts(report: &ConflictReport) -> String {
    let Some(first) = report.conflicts.first() else {
        return format!("There are no conflicts.\n{}", incompleteness(report));
    };
    let mut table = Table::new(&["Site", "Bucket", "Key", "Write", "Time", ">Size", "Saved as"]);
    for it in &report.conflicts {
        table.row([
            it.site.clone(),
            it.bucket.clone(),
            it.key.clone(),
            it.kind.name().to_owned(),
            format_time(it.written_unix_ms),
            ByteCount(it.size).to_string(),
            format!("s3://{}/{}", it.saved_bucket, it.saved_key),
        ]);
    }
    format!(
        "{}{}Next: read the saved objects after 'quorate key grant KEYID {} --read', with a new key \
         whose account has no users, and then run 'quorate site conflicts --delete --force'\n",
        table.render(),
        incompleteness(report),
        first.saved_bucket
    )
}

/// Renders the result of deleting conflicts.
pub(super) fn deleted_conflicts(report: &ConflictReport) -> String {
    let count = counted(report.conflicts.len() as u64, "conflict");
    format!("Deleted {count}.\n{}", incompleteness(report))
}
