//! `quorate bucket`: create, list, show and delete buckets.

use clap::Subcommand;

use crate::admin::{BucketInfo, CreateBucketRequest, NOBODY, SetBucketRequest};
use crate::client::encoded;
use crate::directory::settings::{Amount, KvMode, StorageClass};
use crate::replication::Level;
use crate::types::ByteCount;

use super::Output;
use super::client::AdminClient;
use super::key::rights;
use super::report::Report;
use super::table::{Table, moment};

#[derive(Subcommand, Debug)]
pub(super) enum BucketCommand {
    /// Create a bucket
    Create {
        /// Its name
        name: String,
        /// Its consistency level: strong, strict, quorum, eventual, all, or numbers as r=1,w=2 (the
        /// configured default if not given)
        #[arg(long)]
        level: Option<Level>,
        /// Copies of each record, for ever [default: 3]
        #[arg(long, value_parser = clap::value_parser!(u8).range(1..=16))]
        n: Option<u8>,
        /// The access key id whose owner it shall belong to
        #[arg(long, value_name = "KEYID")]
        owner: Option<String>,
        /// What the key-value API keeps under a key, for ever
        #[arg(long, value_enum, default_value = "siblings")]
        kv: Kv,
    },
    /// List all buckets
    List,
    /// Show a bucket
    Info {
        /// Its name
        name: String,
    },
    /// Change a bucket's consistency level, the storage class of its new objects, or its quota
    #[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
    Set {
        /// Its name
        name: String,
        /// Its new level: strong, strict, quorum, eventual, all, or numbers as r=1,w=2
        #[arg(long, group = "changes")]
        level: Option<Level>,
        /// The storage class of objects that are written without one, for instance STANDARD_IA
        #[arg(long, group = "changes")]
        class: Option<StorageClass>,
        #[command(flatten)]
        quota: Limits,
    },
    /// Delete an empty bucket
    Delete {
        /// Its name
        name: String,
    },
}

/// How much a bucket or an owner may hold.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The most bytes that may be in there, for instance 100GiB; none takes the limit away
    #[arg(long, group = "changes", value_name = "BYTES", value_parser = bytes_or_none)]
    pub(super) quota: Option<u64>,
    /// The most objects, each version counted; none takes the limit away
    #[arg(long, group = "changes", value_name = "COUNT", value_parser = count_or_none)]
    pub(super) max_objects: Option<u64>,
}

fn bytes_or_none(text: &str) -> Result<u64, String> {
    match text {
        "none" => Ok(0),
        text => match text.parse::<ByteCount>() {
            Ok(count) => Ok(count.0),
            Err(error) => Err(error.to_string()),
        },
    }
}

fn count_or_none(text: &str) -> Result<u64, String> {
    match text {
        "none" => Ok(0),
        text => {
            text.parse().map_err(|_| format!("'{text}' is no whole number: write one, or none"))
        }
    }
}

/// [`KvMode`] as an argument.
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(super) enum Kv {
    /// Concurrent values side by side: always writable
    Siblings,
    /// One value: linearizable, with compare-and-swap
    Strong,
}

impl From<Kv> for KvMode {
    fn from(kv: Kv) -> Self {
        match kv {
            Kv::Siblings => Self::Siblings,
            Kv::Strong => Self::Strong,
        }
    }
}

/// Runs `quorate bucket`.
pub(super) async fn run(
    admin: &AdminClient,
    command: BucketCommand,
    output: Output,
) -> anyhow::Result<Report> {
    match command {
        BucketCommand::Create { name, level, n, owner, kv } => {
            let request = CreateBucketRequest { name, level, n, owner, kv: kv.into() };
            let bucket: BucketInfo = admin.post("/v1/buckets", &request).await?;
            Report::of(output, &bucket, render_one)
        }
        BucketCommand::List => {
            let buckets: Vec<BucketInfo> = admin.get("/v1/buckets").await?;
            Report::of(output, &buckets, |buckets| render_all(buckets))
        }
        BucketCommand::Info { name } => {
            let bucket: BucketInfo = admin.get(&path(&name)).await?;
            Report::of(output, &bucket, render_one)
        }
        BucketCommand::Set { name, level, class, quota } => {
            let (max_bytes, max_objects) = (quota.quota, quota.max_objects);
            let request = SetBucketRequest { level, class, max_bytes, max_objects };
            let bucket: BucketInfo = admin.patch(&path(&name), &request).await?;
            let render = if level.is_some() { render_set } else { render_one };
            Report::of(output, &bucket, render)
        }
        BucketCommand::Delete { name } => {
            admin.delete(&path(&name)).await?;
            Report::of(output, &serde_json::json!({ "deleted": name }), |_| {
                format!("Bucket {name} is deleted.\n")
            })
        }
    }
}

fn path(name: &str) -> String {
    format!("/v1/buckets/{}", encoded(name))
}

fn render_all(buckets: &[BucketInfo]) -> String {
    if buckets.is_empty() {
        return "There are no buckets.\nNext: quorate bucket create NAME\n".to_owned();
    }
    let mut table = Table::new(&["Name", "Level", ">N", ">R", ">W", ">Shards", "Created", "Owner"]);
    for bucket in buckets {
        table.row([
            bucket.name.clone(),
            bucket.level.to_string(),
            bucket.n.to_string(),
            bucket.r.to_string(),
            bucket.w.to_string(),
            bucket.index_shards.to_string(),
            moment(bucket.created_unix_ms),
            bucket.owner_id.clone(),
        ]);
    }
    table.render()
}

/// What the key-value API does in a bucket.
const fn kept(kv: KvMode) -> &'static str {
    match kv {
        KvMode::Siblings => "siblings: concurrent values stand side by side",
        KvMode::Strong => "strong: one value for each key, linearizable, with compare-and-swap",
    }
}

/// A bucket in full.
pub(super) fn render_one(bucket: &BucketInfo) -> String {
    let lines = [
        ("Level", bucket.level.to_string()),
        ("Promises", bucket.label.clone()),
        (
            "Survives",
            format!(
                "the loss of {} node(s) at once before repair: {} have a write on stable storage \
                 before the client hears 200",
                bucket.survives, bucket.w
            ),
        ),
        ("Class", format!("{}, kept as {}", bucket.class, bucket.kept_as)),
        ("Quota", bucket.quota.to_string()),
        ("Key-values", kept(bucket.kv).to_owned()),
        ("Epoch", bucket.epoch.to_string()),
        ("Index shards", bucket.index_shards.to_string()),
        ("Created", moment(bucket.created_unix_ms)),
        ("Owner", bucket.owner_id.clone()),
        (
            "Public",
            if bucket.public { "yes, by its policy or access control list" } else { "no" }.into(),
        ),
        ("Id", bucket.id.to_string()),
    ];
    let lines = lines.map(|(name, value)| format!("  {name:<13} {value}\n"));
    let holds = bucket.holds.map_or_else(String::new, |Amount { bytes, objects }| {
        format!("  {:<13} {} in {objects} objects\n", "Holds", ByteCount(bytes))
    });
    let uploads =
        bucket.open_uploads.filter(|open| open.uploads > 0).map_or_else(String::new, |open| {
            let (bytes, parts, uploads) = (ByteCount(open.bytes), open.parts, open.uploads);
            format!("  {:<13} {bytes} in {parts} parts of {uploads} uploads\n", "Open uploads")
        });
    let to_reencode = bucket.to_reencode.filter(|left| left.objects > 0).map(|left| {
        format!("  {:<13} {} in {} objects\n", "To re-encode", ByteCount(left.bytes), left.objects)
    });
    let holds = holds + &to_reencode.unwrap_or_default();
    let grants = bucket.grants.iter().map(|grant| {
        let name = grant.name.as_deref().unwrap_or("a deleted credential");
        let key = grant.access_key_id.as_deref().unwrap_or("-");
        format!("  {:<13} {} to {name} ({key})\n", "Granted", rights(&grant.rights))
    });
    let grants: String = grants.collect();
    let is_unused = bucket.owner_id == NOBODY && bucket.grants.is_empty() && !bucket.public;
    let next = match is_unused {
        true => format!(
            "It belongs to nobody, and no credential can use it yet.\n\
             Next: quorate key grant KEYID {} --owner\n",
            bucket.name
        ),
        false => String::new(),
    };
    format!("Bucket {}\n{}{holds}{uploads}{grants}{next}", bucket.name, lines.concat())
}

/// A bucket after its level was changed.
fn render_set(bucket: &BucketInfo) -> String {
    let mut text = render_one(bucket);
    text.push_str(
        "All owners refuse writes that were begun at the old level. What was acknowledged before \
         stands where it was written\nuntil hints are delivered and the copies are proven equal.\n\
         Next: quorate hints, and quorate repair status\n",
    );
    text
}
