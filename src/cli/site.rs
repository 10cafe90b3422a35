//! The `quorate site` command, which manages the list of sites.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{ArgGroup, Args, Subcommand};

use quorate_admin::admin_api::{
    PromoteSiteRequest, RemoveSiteQuery, SetSiteRequest, SiteInvitation, endpoints,
};
use quorate_base::types::{decode_text, format_seconds};
use quorate_macros::boxed;
use quorate_network::client::Trust;
use quorate_node::config::Secret;
use quorate_sync::sites::{AddSite, SiteAddress, SiteReport, SitesReport};

use super::OutputFormat;
use super::client::AdminClient;
use super::placement::PlacementCommand;
use super::report::Report;
use super::table::{Table, format_time, or_dash};
use super::value_parsers;

/// The response timeout. An addition copies all buckets and identities to the new site.
const TIMEOUT: Duration = Duration::from_secs(660);

#[derive(Subcommand, Debug)]
pub(super) enum SiteCommand {
    /// Add another cluster as a site, so that both share buckets, identities and settings
    ///
    /// Run this command at an existing site. The first time, this cluster becomes the principal site.
    Add(AddArgs),
    /// List the sites, with their reachability and the state of their registries
    List,
    #[command(flatten)]
    Placement(PlacementCommand),
    /// Print an invitation with which another cluster can add this one within 15 minutes
    Invite,
    /// Replace the endpoints of a site
    Set {
        /// Name of the site
        name: String,
        /// URLs of the site's S3 port
        #[arg(required = true, value_name = "URL")]
        urls: Vec<String>,
        /// PEM file with the CA of HTTPS endpoints; an empty file selects the system's trust store
        /// [default: unchanged]
        #[arg(long, value_name = "PEM")]
        ca_file: Option<PathBuf>,
    },
    /// Remove a site that is not the home of any bucket; it continues as a separate cluster
    Remove {
        /// Name of the site
        name: String,
        /// Also drop the site's copies of buckets
        #[arg(long)]
        force: bool,
        /// Give up the objects of the buckets that have no complete copy, if the site is unreachable,
        /// and drop its copies even if their homes have lost data
        #[arg(long)]
        abandon_buckets: bool,
    },
    /// Make a site the principal, which decides bucket names, identities and settings
    Promote {
        /// Name of the site
        name: String,
        /// Proceed even if the current principal is unreachable; its latest changes are lost
        #[arg(long)]
        force: bool,
    },
    /// Clear this site's report of the changes that a forced promotion discarded
    Acknowledge,
    /// Reject an access key at this site only; this works while the principal is unreachable
    DisableKey {
        /// Access key ID
        id: String,
    },
    /// Accept an access key again that was disabled at this site
    EnableKey {
        /// Access key ID
        id: String,
    },
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("consent").required(true).args(["site_admin_url", "invitation"])))]
pub(super) struct AddArgs {
    /// Name of the new site: lowercase letters, digits and hyphens
    name: String,
    /// URLs of the new site's S3 port, as the nodes of the other sites reach it
    #[arg(required = true, value_name = "URL")]
    urls: Vec<String>,
    /// URL of the new site's admin API, as this command reaches it
    #[arg(long, value_name = "URL")]
    site_admin_url: Option<String>,
    /// Admin token of the new site
    #[arg(
        long,
        env = "QUORATE_SITE_ADMIN_TOKEN",
        hide_env_values = true,
        value_parser = value_parsers::text,
        allow_hyphen_values = true,
        value_name = "TOKEN"
    )]
    site_token: Option<String>,
    /// Output of 'quorate site invite' at the new site, instead of its admin URL and token
    #[arg(long, value_parser = value_parsers::text)]
    invitation: Option<String>,
    /// PEM file with the CA of the new site's HTTPS endpoints and admin API [default: the system's
    /// trust store]
    #[arg(long, value_name = "PEM")]
    ca_file: Option<PathBuf>,
    /// Name of this cluster, if it is not a site yet
    #[arg(long, value_name = "NAME", default_value = "main")]
    local_name: String,
    /// URL of this cluster's S3 port, if it is not a site yet; can be repeated [default: the HTTP
    /// ports of its nodes]
    #[arg(long, value_name = "URL")]
    local_url: Vec<String>,
    /// PEM file with the CA of this cluster's HTTPS endpoints, if it is not a site yet
    #[arg(long, value_name = "PEM")]
    local_ca_file: Option<PathBuf>,
}

fn read_ca(file: Option<PathBuf>) -> anyhow::Result<Option<String>> {
    let read = |file: PathBuf| {
        let context = || format!("cannot read the CA file '{}'", file.display());
        decode_text(std::fs::read(&file).with_context(context)?).with_context(context)
    };
    file.map(read).transpose()
}

/// Runs `quorate site`.
#[boxed]
pub(super) async fn run(
    admin: AdminClient,
    command: SiteCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let admin = admin.with_timeout(TIMEOUT);
    let report: SitesReport = match command {
        SiteCommand::Add(args) => add(&admin, args).await?,
        SiteCommand::List => admin.get(endpoints::LIST_SITES).await?,
        SiteCommand::Placement(command) => {
            return super::placement::run(&admin, command, output).await;
        }
        SiteCommand::Invite => {
            return Report::formatted(output, &invite(&admin).await?, |it| {
                let expires = format_time(it.expires_unix_ms);
                super::terminal::print_notice(&format!(
                    "Pass this to 'quorate site add --invitation' before {expires}:"
                ));
                format!("{}\n", it.invitation)
            });
        }
        SiteCommand::Set { name, urls, ca_file } => {
            let request = SetSiteRequest { endpoints: urls, ca: read_ca(ca_file)? };
            admin.call(endpoints::SET_SITE, [&name], &request).await?
        }
        SiteCommand::Remove { name, force, abandon_buckets } => {
            let query = RemoveSiteQuery { force, abandon_buckets };
            admin.call(endpoints::REMOVE_SITE, [&name], &query).await?;
            let report = admin.get(endpoints::LIST_SITES).await?;
            if report.local.is_some()
                && let Err(error) = notify_targets(&admin, &name).await
            {
                super::terminal::print_notice(&format!(
                    "Warning: cannot check the targets, so rotate all their keys: {error:#}"
                ));
            }
            report
        }
        SiteCommand::Promote { name, force } => {
            admin.call(endpoints::PROMOTE_SITE, [&name], &PromoteSiteRequest { force }).await?
        }
        SiteCommand::Acknowledge => {
            admin.call(endpoints::ACKNOWLEDGE_LOST_CHANGES, [], &()).await?;
            admin.get(endpoints::LIST_SITES).await?
        }
        SiteCommand::DisableKey { id } => {
            admin.call(endpoints::DISABLE_KEY_AT_SITE, [&id], &()).await?
        }
        SiteCommand::EnableKey { id } => {
            admin.call(endpoints::ENABLE_KEY_AT_SITE, [&id], &()).await?;
            admin.get(endpoints::LIST_SITES).await?
        }
    };
    Report::formatted(output, &report, render)
}

/// Passes the removal of `site` on to the targets, and names those that the site can still overwrite.
async fn notify_targets(admin: &AdminClient, site: &str) -> anyhow::Result<()> {
    // The probes for this report deliver the notices.
    let replications = admin.get(endpoints::REPLICATION).await?.replications;
    let targets = admin.get(endpoints::LIST_TARGETS).await?;
    // The removed site may have rules for a target that no bucket uses here.
    for report in targets.iter().filter(|it| it.bucket.is_some() && !it.read_only) {
        let name = &report.name;
        if replications.iter().any(|it| it.target == *name && it.stops_removed_sites) {
            super::terminal::print_notice(&format!(
                "Target {name} now tells site {site} to stop writing. If that site is \
                 compromised, rotate the target's key."
            ));
        } else {
            super::terminal::print_notice(&format!(
                "Warning: site {site} can overwrite objects at target {name} until it learns of its \
                 removal.\nNext: rotate the key with 'quorate target set {name} --access-key-id ID \
                 --secret-access-key SECRET', and revoke the former key at the target"
            ));
        }
    }
    Ok(())
}

/// Names the sites that may have missed a withdrawal of access, and returns whether there is one.
pub(super) async fn warn_about_unreachable(admin: &AdminClient) -> bool {
    // The withdrawal itself succeeded, so a failure here is not reported.
    let sites = admin.get(endpoints::LIST_SITES).await.map(|it| it.sites).unwrap_or_default();
    let missing: Vec<_> = sites.iter().filter(|it| !it.local && it.error.is_some()).collect();
    for site in &missing {
        drop(writeln!(
            std::io::stderr(),
            "warning: site {} is unreachable, and misses this change until it reconnects; to reject \
             a key there now, run 'quorate site disable-key' at that site",
            site.name
        ));
    }
    !missing.is_empty()
}

async fn invite(admin: &AdminClient) -> anyhow::Result<SiteInvitation> {
    admin.call(endpoints::INVITE_SITE, [], &()).await
}

async fn add(admin: &AdminClient, args: AddArgs) -> anyhow::Result<SitesReport> {
    let is_first = admin.get(endpoints::LIST_SITES).await?.local.is_none();
    let uses_tls = args.urls.iter().any(|url| url.starts_with("https:"));
    if is_first && uses_tls && args.local_url.is_empty() {
        bail!(
            "the new site uses HTTPS, but would reach this cluster over plain HTTP; specify this \
             cluster's endpoints with --local-url"
        );
    }
    let trust = args.ca_file.clone().map_or(Trust::System, Trust::File);
    let site = SiteAddress { name: args.name, endpoints: args.urls, ca: read_ca(args.ca_file)? };
    let ca = read_ca(args.local_ca_file)?;
    let local = Some(SiteAddress { name: args.local_name, endpoints: args.local_url, ca });
    let invitation = match (args.invitation, args.site_admin_url, args.site_token) {
        (Some(invitation), ..) => invitation,
        (None, Some(url), Some(token)) => {
            // `--ca-file` is also the CA of the S3 endpoints, so it does not imply HTTPS here.
            let trust = if url.contains("://") { &trust } else { &Trust::System };
            let invited =
                invite(&AdminClient::with_trust(&url, Some(Secret::new(token)), trust)?).await;
            // The server's remedy would name the flags for this cluster's token.
            let context =
                |error| anyhow::anyhow!("cannot prepare the new site at {url}: {error:#}");
            invited.map_err(context)?.invitation
        }
        _ => bail!("pass the new site's admin token with --site-token or QUORATE_SITE_ADMIN_TOKEN"),
    };
    admin.call(endpoints::ADD_SITE, [], &AddSite { site, invitation, local }).await
}

fn registry_state(site: &SiteReport, report: &SitesReport) -> String {
    let is_principal_silent = report.sites.iter().any(|it| it.principal && !it.reachable);
    match site.registry_age_seconds {
        _ if !site.reachable => "-".to_owned(),
        Some(0..=15) if is_principal_silent => "unknown".to_owned(),
        Some(0..=15) if site.unapplied.is_empty() => "in sync".to_owned(),
        Some(age) => format!("{} behind", format_seconds(age)),
        None => "not synced".to_owned(),
    }
}

/// Renders the site list and the problems of each site.
pub(super) fn render(report: &SitesReport) -> String {
    let mut table = Table::new(&[
        "Site",
        "Role",
        "State",
        ">RTT",
        "Registry",
        ">Homes",
        ">Copies",
        "Endpoints",
    ]);
    let mut notes = Vec::new();
    for site in &report.sites {
        let name = &site.name;
        let state = match (site.local, site.reachable) {
            (true, _) => "local",
            (false, true) => "reachable",
            (false, false) => "unreachable",
        };
        table.row([
            name.clone(),
            if site.principal { "principal" } else { "member" }.to_owned(),
            state.to_owned(),
            or_dash(site.round_trip_ms.map(|ms| format!("{ms} ms"))),
            registry_state(site, report),
            site.home_buckets.to_string(),
            site.copy_buckets.to_string(),
            site.endpoints.join(", "),
        ]);
        notes.extend(site.error.iter().map(|it| format!("Site {name} is unreachable: {it}\n")));
        notes.extend(site.unapplied.iter().map(|it| format!("Site {name} cannot apply {it}\n")));
        notes.extend(site.lost_changes.iter().map(|it| format!("Lost change at {name}: {it}\n")));
    }
    notes.extend(report.handover_from.iter().map(|former| {
        format!("Settings are frozen until the principal has copied the registry of {former}.\n")
    }));
    notes.extend(report.disabled_keys.iter().map(|id| format!("Disabled at this site: {id}\n")));
    let text = match report.sites.is_empty() {
        true => "This cluster has no sites.\nNext: quorate site add NAME URL\n".to_owned(),
        false => table.render(),
    };
    if notes.is_empty() { text } else { format!("{text}\n{}", notes.concat()) }
}
