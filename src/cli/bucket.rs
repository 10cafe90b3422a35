//! The `quorate bucket` command, which creates, lists, shows, configures and deletes buckets.

use clap::Subcommand;

use quorate_admin::admin_api::{
    BucketInfo, BucketOverview, BucketSummary, CompressionReport, CreateBucketRequest,
    OPERATOR_OWNER_ID, OwnerReport, SetBucketRequest, SetOwnerRequest, endpoints,
};
use quorate_base::types::{ByteCount, counted};
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::settings::{
    AccessLogging, Exposure, KvMode, LogKeyFormat, RateLimits, StorageAmount, StorageClass,
};

use super::OutputFormat;
use super::client::AdminClient;
use super::compression::{self, CompressionArg};
use super::key::format_rights;
use super::placement::{self, PlacementArgs, SwitchArgs};
use super::rate_limits::{RateLimitArgs, format_cell};
use super::redundancy::replica_unit;
use super::report::Report;
use super::table::{Table, format_time};

#[derive(Subcommand, Debug)]
pub(super) enum BucketCommand {
    /// Create a bucket
    Create {
        /// Name of the new bucket
        name: String,
        /// Consistency level: strong, strict, quorum, eventual, all, or explicit quorums such as
        /// r=1,w=2 [default: the cluster's configured level]
        #[arg(long)]
        level: Option<Level>,
        /// Replication factor, from 1 to 16; cannot be changed later [default: 3]
        #[arg(long, value_parser = clap::value_parser!(u8).range(1..=16))]
        n: Option<u8>,
        /// Access key ID of the credential whose account will own the bucket [default: no owner]
        #[arg(long, value_name = "KEYID")]
        owner: Option<String>,
        /// How the key-value API handles concurrent writes to a key; cannot be changed later
        /// [default: siblings at quorum, eventual and explicit quorums, and otherwise strong]
        #[arg(long, value_enum)]
        kv: Option<KvModeArg>,
    },
    /// List all buckets
    List,
    /// Show a bucket's settings, usage and grants, and the failures that it survives
    Info {
        /// Bucket name
        name: String,
    },
    /// Change a bucket's consistency level, storage class, compression, ACLs, quota, rate limits or sites
    #[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
    Set {
        /// Bucket name
        name: String,
        /// New consistency level: strong, strict, quorum, eventual, all, or explicit quorums such
        /// as r=1,w=2
        #[arg(long, group = "changes")]
        level: Option<Level>,
        /// Storage class for new objects that do not specify one, such as STANDARD_IA
        #[arg(long, group = "changes")]
        class: Option<StorageClass>,
        /// Compression of new objects with Zstandard; existing objects stay as they are
        #[arg(long, group = "changes", value_enum, value_name = "MODE")]
        compression: Option<CompressionArg>,
        /// Whether the ACLs of objects take effect, and can make them public. While they are off,
        /// uploads succeed but their ACLs are discarded; earlier ACLs apply again once they are on
        #[arg(long, group = "changes", value_enum, value_name = "STATE")]
        acls: Option<AclsArg>,
        #[command(flatten)]
        quota: QuotaArgs,
        #[command(flatten)]
        rate_limits: RateLimitArgs,
        #[command(flatten)]
        sites: PlacementArgs,
    },
    /// Move a bucket to another site while clients keep using it
    ///
    /// The command copies the objects, pauses writes briefly, and changes the home. The former home
    /// then deletes its data. Run the command again to resume an interrupted move.
    Move {
        /// Bucket name
        name: String,
        /// Site that becomes the home
        #[arg(long, value_name = "SITE")]
        to: String,
        #[command(flatten)]
        options: SwitchArgs,
    },
    /// Transfer a bucket to another account; the previous owner loses its access
    ///
    /// The command also deletes the notification and replication rules, but keeps backups.
    SetOwner {
        /// Bucket name
        name: String,
        /// Access key ID of the credential whose account will own the bucket
        #[arg(value_name = "KEYID")]
        owner: String,
    },
    /// Import a bucket from another S3 endpoint while clients already use it
    Import(super::bucket_import::ImportArgs),
    /// Return the objects of a versioned bucket to an earlier time (exit code 1 if a key fails)
    ///
    /// The command copies earlier versions through the S3 API, and never deletes a version. Repeat it
    /// with the same time to resume an interrupted restore.
    Restore(Box<super::restore::RestoreArgs>),
    /// Delete an empty bucket
    Delete {
        /// Bucket name
        name: String,
    },
}

/// The state of a bucket's object ACLs.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AclsArg {
    On,
    Off,
}

/// Quota flags for a bucket or an account.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct QuotaArgs {
    /// Maximum total size, such as 100GiB; "none" removes the limit
    #[arg(long, group = "changes", value_name = "BYTES", value_parser = parse_byte_limit)]
    pub(super) quota: Option<u64>,
    /// Maximum number of objects, counting every version; "none" removes the limit
    #[arg(long, group = "changes", value_name = "COUNT", value_parser = parse_count_limit)]
    pub(super) max_objects: Option<u64>,
}

impl QuotaArgs {
    /// Returns whether any flag was given.
    pub(super) const fn is_given(self) -> bool {
        self.quota.is_some() || self.max_objects.is_some()
    }
}

/// Parses a size, or `none` as 0.
pub(super) fn parse_byte_limit(text: &str) -> Result<u64, String> {
    match text {
        "none" => Ok(0),
        text => match text.parse::<ByteCount>() {
            Ok(count) => Ok(count.0),
            Err(error) => Err(error.to_string()),
        },
    }
}

/// Parses a count, or `none` as 0.
pub(super) fn parse_count_limit(text: &str) -> Result<u64, String> {
    match text {
        "none" => Ok(0),
        text => text.parse().map_err(|_| {
            format!("'{text}' is not a valid count; use a non-negative integer or 'none'")
        }),
    }
}

/// Command-line form of [`KvMode`].
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(super) enum KvModeArg {
    /// Keep concurrent values as siblings, so that keys are always writable
    Siblings,
    /// Keep one value per key, with linearizable access and compare-and-swap
    Strong,
}

impl From<KvModeArg> for KvMode {
    fn from(kv: KvModeArg) -> Self {
        match kv {
            KvModeArg::Siblings => Self::Siblings,
            KvModeArg::Strong => Self::Strong,
        }
    }
}

/// Runs `quorate bucket`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: BucketCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    match command {
        BucketCommand::Create { name, level, n, owner, kv } => {
            let request = CreateBucketRequest { name, level, n, owner, kv: kv.map(KvMode::from) };
            let bucket = admin.call(endpoints::CREATE_BUCKET, [], &request).await?;
            Report::formatted(output, &bucket, |it| render_bucket(it, &RateLimits::default(), None))
        }
        BucketCommand::List => {
            let buckets = admin.get(endpoints::LIST_BUCKETS).await?;
            Report::formatted(output, &buckets, |buckets| render_buckets(buckets))
        }
        BucketCommand::Info { name } => info(admin, &name, output).await,
        BucketCommand::Set {
            name,
            level,
            class,
            compression: mode,
            acls,
            quota,
            rate_limits,
            sites,
        } => {
            let (max_bytes, max_objects) = (quota.quota, quota.max_objects);
            let object_acls = acls.map(|it| it == AclsArg::On);
            let request = SetBucketRequest { level, class, max_bytes, max_objects, object_acls };
            let change = rate_limits.change()?;
            let mut summary = admin.call(endpoints::SET_BUCKET, [&name], &request).await?;
            if !change.is_empty() {
                summary = admin.call(endpoints::SET_BUCKET_RATE_LIMITS, [&name], &change).await?;
            }
            let render = if level.is_some() { render_level_change } else { render_bucket };
            let compressed = compression::apply(admin, &name, mode).await?;
            let report = Report::formatted(output, &summary, |it| {
                render(&it.bucket, &it.rate_limits, compressed.as_ref())
            })?;
            let report = compression::append(report, output, compressed)?;
            placement::append(report, output, sites.apply(admin, &name).await?)
        }
        BucketCommand::Move { name, to, options } => {
            placement::move_bucket(admin, (&name, &to), &options, output).await
        }
        BucketCommand::SetOwner { name, owner } => {
            let request = SetOwnerRequest { access_key_id: owner };
            let report = admin.call(endpoints::SET_BUCKET_OWNER, [&name], &request).await?;
            Report::formatted(output, &report, render_owner)
        }
        BucketCommand::Import(args) => super::bucket_import::run(admin, args, output).await,
        BucketCommand::Restore(args) => super::restore::run(&args, output).await,
        BucketCommand::Delete { name } => {
            admin.call(endpoints::DELETE_BUCKET, [&name], &()).await?;
            Report::formatted(output, &serde_json::json!({ "deleted": name }), |_| {
                format!("Deleted bucket {name}.\n")
            })
        }
    }
}

async fn info(admin: &AdminClient, name: &str, output: OutputFormat) -> anyhow::Result<Report> {
    let overview = admin.call(endpoints::GET_BUCKET, [name], &()).await?;
    let servers = admin.call(endpoints::BUCKET_SURVIVAL, [name], &()).await?;
    let compressed = Some(admin.call(endpoints::GET_COMPRESSION, [name], &()).await?);
    let report = Report::formatted(output, &overview, |overview| {
        let BucketOverview { bucket, redundancy, rate_limits, logging, website, values } = overview;
        let survival = redundancy.as_ref().map(|it| super::redundancy::render(it, &servers));
        let logging = logging.as_ref().map(render_logging).unwrap_or_default();
        let website = website.as_ref().map(|it| format!("  {:<13} {it}\n", "Website"));
        let settings = logging + &website.unwrap_or_default();
        render_details(bucket, rate_limits, compressed.as_ref(), *values, replica_unit(&servers))
            + &settings
            + &survival.unwrap_or_default()
    })?;
    let report = compression::append(report, output, compressed)?;
    placement::append(report, output, placement::placement_of(admin, name).await)
}

fn render_owner(report: &OwnerReport) -> String {
    let OwnerReport { bucket, owner_name, warnings, .. } = report;
    let warnings: String = warnings.iter().map(|it| format!("Warning: {it}.\n")).collect();
    format!("Bucket {bucket} now belongs to {owner_name}.\n{warnings}")
}

fn render_buckets(buckets: &[BucketSummary]) -> String {
    if buckets.is_empty() {
        return "There are no buckets.\nNext: quorate bucket create NAME\n".to_owned();
    }
    let mut table = Table::new(&[
        "Name",
        "Level",
        ">N",
        ">R",
        ">W",
        ">Shards",
        "Created",
        "Rate limits",
        "Owner",
    ]);
    for BucketSummary { bucket, rate_limits } in buckets {
        table.row([
            bucket.name.clone(),
            bucket.level.to_string(),
            bucket.n.to_string(),
            bucket.r.to_string(),
            bucket.w.to_string(),
            bucket.index_shards.to_string(),
            format_time(bucket.created_unix_ms),
            format_cell(rate_limits),
            bucket.owner_id.clone(),
        ]);
    }
    table.render()
}

const fn describe_kv_mode(kv: KvMode) -> &'static str {
    match kv {
        KvMode::Siblings => "siblings: concurrent writes are all kept",
        KvMode::Strong => "strong: one value per key, linearizable, with compare-and-swap",
    }
}

const fn describe_exposure(access: Exposure) -> &'static str {
    match access {
        Exposure::Private => "no",
        Exposure::PerObject => "individual objects may be, through their ACLs",
        Exposure::Public => "yes, through its policy or ACL",
    }
}

/// Renders the details of one bucket.
pub(super) fn render_bucket(
    bucket: &BucketInfo,
    rate_limits: &RateLimits,
    compressed: Option<&CompressionReport>,
) -> String {
    render_details(bucket, rate_limits, compressed, None, "replica")
}

/// Renders the usage of a bucket. `values` is the part of it that belongs to the key-value API.
fn render_usage(total: StorageAmount, values: Option<StorageAmount>) -> String {
    let values = values.unwrap_or_default();
    let line = |name: &str, StorageAmount { bytes, objects }, unit: &str| {
        format!("  {name:<13} {} in {}\n", ByteCount(bytes), counted(objects, unit))
    };
    match (values.objects, total - values) {
        (0, _) => line("Usage", total, "object"),
        (_, StorageAmount { objects: 0, .. }) => line("Usage", values, "key"),
        (_, objects) => line("Usage", objects, "object") + &line("KV usage", values, "key"),
    }
}

fn render_details(
    bucket: &BucketInfo,
    rate_limits: &RateLimits,
    compressed: Option<&CompressionReport>,
    values: Option<StorageAmount>,
    unit: &str,
) -> String {
    let line = |(name, value): (&str, String)| format!("  {name:<13} {value}\n");
    let storage = [
        ("Level", bucket.level.to_string()),
        ("Guarantees", bucket.label.clone()),
        (
            "New writes",
            format!(
                "survive the simultaneous loss of {}, because a write is acknowledged only after it \
                 is durable on at least {}",
                counted(bucket.survives.into(), unit),
                counted(u64::from(bucket.survives) + 1, unit)
            ),
        ),
        ("Class", format!("{}, stored as {}", bucket.class, bucket.kept_as)),
    ];
    let settings = [
        ("Quota", bucket.quota.to_string()),
        ("Rate limits", rate_limits.to_string()),
        ("KV mode", describe_kv_mode(bucket.kv).to_owned()),
        ("Epoch", bucket.epoch.to_string()),
        ("Index shards", bucket.index_shards.to_string()),
        ("Created", format_time(bucket.created_unix_ms)),
        ("Owner", bucket.owner_id.clone()),
        ("Public", describe_exposure(bucket.access).to_owned()),
        ("Object ACLs", if bucket.object_acls { "on" } else { "off" }.to_owned()),
        ("ID", bucket.id.to_string()),
    ];
    let lines = storage.map(line).concat()
        + &compression::render(compressed)
        + &settings.map(line).concat();
    let usage = bucket.holds.map_or_else(String::new, |total| render_usage(total, values));
    let uploads =
        bucket.open_uploads.filter(|open| open.uploads > 0).map_or_else(String::new, |open| {
            let bytes = ByteCount(open.bytes);
            let (parts, uploads) = (counted(open.parts, "part"), counted(open.uploads, "upload"));
            format!("  {:<13} {bytes} in {parts} of {uploads}\n", "Open uploads")
        });
    let to_reencode =
        bucket.to_reencode.filter(|remaining| remaining.objects > 0).map(|remaining| {
            let objects = counted(remaining.objects, "object");
            format!("  {:<13} {} in {objects}\n", "To re-encode", ByteCount(remaining.bytes))
        });
    let usage = usage + &to_reencode.unwrap_or_default() + &render_packing(bucket);
    let grants = bucket.grants.iter().map(|grant| {
        let name = grant.name.as_deref().unwrap_or("a deleted credential");
        let key = grant.access_key_id.as_deref().unwrap_or("-");
        format!("  {:<13} {} to {name} ({key})\n", "Granted", format_rights(&grant.rights))
    });
    let grants: String = grants.collect();
    let is_unused = bucket.owner_id == OPERATOR_OWNER_ID
        && bucket.grants.is_empty()
        && bucket.access != Exposure::Public;
    let next = match is_unused {
        true => format!(
            "The bucket has no owner, so no credential can use it yet.\n\
             Next: quorate key grant KEYID {} --owner\n",
            bucket.name
        ),
        false => String::new(),
    };
    format!("Bucket {}\n{lines}{usage}{uploads}{grants}{next}", bucket.name)
}

/// Renders the line about server access logs.
fn render_logging(logging: &AccessLogging) -> String {
    let format = match logging.key_format {
        None | Some(LogKeyFormat::Simple) => "",
        Some(LogKeyFormat::PartitionedByEventTime) => ", partitioned by event time",
        Some(LogKeyFormat::PartitionedByDeliveryTime) => ", partitioned by delivery time",
    };
    let (target, prefix) = (logging.target_bucket.as_str(), &logging.target_prefix);
    format!("  {:<13} to s3://{target}/{prefix}{format}\n", "Access logs")
}

/// Renders the lines about packed objects, which are empty if the bucket has nothing to pack.
fn render_packing(bucket: &BucketInfo) -> String {
    let Some(status) = &bucket.packing else { return String::new() };
    let amount = |StorageAmount { bytes, objects }| {
        (objects > 0).then(|| format!("{} in {}", ByteCount(bytes), counted(objects, "object")))
    };
    let lines = [
        ("Packed", amount(status.packed)),
        ("To pack", amount(status.pending)),
        ("Packing waits", status.wait_reason.clone()),
    ];
    let line = |(name, value): (&str, Option<String>)| Some(format!("  {name:<13} {}\n", value?));
    lines.into_iter().filter_map(line).collect()
}

/// Renders a bucket after a change of its consistency level.
fn render_level_change(
    bucket: &BucketInfo,
    rate_limits: &RateLimits,
    compressed: Option<&CompressionReport>,
) -> String {
    let mut text = render_bucket(bucket, rate_limits, compressed);
    text.push_str(
        "All replicas now reject writes that started at the old level. Writes acknowledged \
         earlier may be missing from some replicas\n\
         until hinted handoff and repair have finished.\n\
         Next: check progress with 'quorate hints' and 'quorate repair status'\n",
    );
    text
}
