//! The `quorate backup list` and `quorate backup get` commands, which read an archive without a cluster.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use clap::Args;
use futures_util::TryStreamExt as _;
use serde::Serialize;

use quorate_base::codec::decode_message;
use quorate_base::types::{ByteCount, VersionId};
use quorate_catalog::Position;
use quorate_macros::boxed;
use quorate_sync::archive::{Cursor, Facts, Item, Snapshot, item_key};
use quorate_sync::restore::RestoredBucket;
use quorate_values::SavedEntry;

use crate::report::{Exit, Report};
use crate::restore::point_in_time;
use crate::table::{Table, format_time};
use crate::terminal::{self, escape, escape_json};
use crate::{Environment, OutputFormat};

use super::archive::{ensure_unrivalled, prompt_cut};
use super::archive_restore::doubts;
use super::store::Store;
use super::{AccessArgs, show};

#[derive(Args, Debug)]
struct StateArgs {
    /// Time of the state, such as "2 hours ago" [default: the last saved state]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    at: Option<String>,
    #[command(flatten)]
    access: AccessArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Bucket to list [default: list the buckets]
    bucket: Option<String>,
    /// List only the keys that start with this text
    #[arg(long, requires = "bucket", default_value = "", hide_default_value = true)]
    prefix: String,
    #[command(flatten)]
    state: StateArgs,
}

#[derive(Args, Debug)]
pub(crate) struct GetArgs {
    /// Name of the bucket
    bucket: String,
    /// Key of the object or entry
    key: String,
    /// File to write, or - for the standard output
    file: PathBuf,
    /// ID of the version [default: the current version]
    #[arg(long, value_name = "ID")]
    version_id: Option<String>,
    /// Download a key-value entry that has a single value
    #[arg(long, conflicts_with = "version_id")]
    entry: bool,
    #[command(flatten)]
    state: StateArgs,
}

#[derive(Serialize)]
struct Line<'a> {
    key: &'a str,
    kind: &'static str,
    version_id: Option<String>,
    size: u64,
    modified_unix_ms: u64,
}

impl StateArgs {
    #[boxed]
    async fn open(
        &self,
        environment: &Environment,
        bucket: Option<&String>,
    ) -> anyhow::Result<(Snapshot, Exit)> {
        let time = self
            .at
            .as_deref()
            .map(|it| point_in_time::parse_at(it, environment.second()))
            .transpose()?;
        let mut profile = self.access.profile(environment)?;
        profile.admin = None;
        let history =
            Store::connect(profile).await?.history(self.access.lineage.as_deref()).await?;
        let snapshot = history.open(&self.access.passphrase()?, time.map(prompt_cut)).await?;
        let snapshot = snapshot.context("the archive has nothing from that time")?;
        ensure_unrivalled(&history, &snapshot)?;
        show(&format!("Reading the state of {}.", format_time(snapshot.name.time.0)));
        let buckets =
            Vec::from_iter(bucket.map(|it| RestoredBucket { from: it.clone(), into: it.clone() }));
        let doubts = doubts(&snapshot, time, &buckets, (false, false));
        doubts.iter().for_each(|doubt| show(&format!("Warning: {doubt}.")));
        Ok((snapshot, if doubts.is_empty() { Exit::Ok } else { Exit::Warn }))
    }
}

async fn cursor(snapshot: &Snapshot, bucket: &str, prefix: &[u8]) -> anyhow::Result<Cursor> {
    let missing = || {
        format!(
            "the archive has no bucket '{bucket}' from that time; an exact copy is read through S3"
        )
    };
    let slot = snapshot.commit.bucket(bucket).with_context(missing)?.slot;
    Ok(Cursor::open(&snapshot.provider, &snapshot.commit, item_key(slot, prefix)).await?)
}

fn render(position: &Bytes, facts: &Facts, output: OutputFormat) -> anyhow::Result<String> {
    let position = Position::parse(position).context("the archive has an invalid key")?;
    let (kind, version_id, modified) = match facts {
        Facts::Entry { modified, .. } => ("entry", None, *modified),
        Facts::Version(it) => (
            if it.object.is_some() { "object" } else { "marker" },
            Some(it.identity().id().to_string()),
            it.modified,
        ),
    };
    let line = Line {
        key: position.key().as_str(),
        kind,
        version_id,
        size: facts.size(),
        modified_unix_ms: modified.0,
    };
    Ok(match output {
        OutputFormat::Json => escape_json(&serde_json::to_string(&line)?) + "\n",
        OutputFormat::Table => {
            let (time, id) = (format_time(modified.0), line.version_id.as_deref().unwrap_or("-"));
            format!("{time}  {kind:6}  {:>13}  {id}  {}\n", line.size, escape(line.key))
        }
    })
}

#[boxed]
async fn list_items(
    snapshot: &Snapshot,
    (bucket, prefix): (&str, &str),
    output: OutputFormat,
) -> anyhow::Result<()> {
    let mut text = String::new();
    for prefix in Position::of_prefix(prefix.as_bytes()).iter().rev() {
        let mut items = cursor(snapshot, bucket, prefix).await?;
        while let Some((_, position, item)) = items.next().await? {
            text += &render(&position, &item.facts, output)?;
            if text.len() > 64 << 10 {
                terminal::print(std::mem::take(&mut text).as_bytes())?;
            }
        }
    }
    terminal::print(text.as_bytes())
}

#[boxed]
pub(super) async fn list(
    environment: &Environment,
    args: &ListArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (snapshot, exit) = args.state.open(environment, args.bucket.as_ref()).await?;
    if let Some(bucket) = &args.bucket {
        return Report::of_export(
            list_items(&snapshot, (bucket, &args.prefix), output).await.map(|()| exit),
        );
    }
    let buckets = snapshot.commit.buckets.iter();
    let json =
        Vec::from_iter(buckets.clone().map(
            |it| serde_json::json!({"bucket": it.name, "items": it.items, "bytes": it.bytes}),
        ));
    Report::formatted(output, &json, |_| {
        let mut table = Table::new(&["Bucket", ">Versions and entries", ">Size"]);
        buckets.for_each(|it| {
            table.row([it.name.clone(), it.items.to_string(), ByteCount(it.bytes).to_string()])
        });
        table.render()
    })
    .map(|it| it.exit(exit))
}

async fn find(snapshot: &Snapshot, args: &GetArgs) -> anyhow::Result<Item> {
    let ([entry, _], wanted) =
        (Position::of_prefix(args.key.as_bytes()), args.version_id.as_deref());
    let prefix = if args.entry { entry } else { Position::of_key(args.key.as_bytes()) };
    let mut items = cursor(snapshot, &args.bucket, &prefix).await?;
    while let Some((_, position, item)) = items.next().await? {
        let Some(version) = item.facts.version() else {
            ensure!(position == prefix, "the archive has no entry {:?} from that time", args.key);
            return Ok(item);
        };
        let identity = version.identity();
        if wanted.map_or(!version.is_above_current, |it| VersionId::to_string(&identity.id()) == it)
        {
            let object = version
                .object
                .as_ref()
                .context("that version is a delete marker; see 'quorate backup list'")?;
            ensure!(
                !object.has_customer_key(),
                "the object needs its SSE-C key; restore it into a cluster"
            );
            return Ok(item);
        }
    }
    bail!(
        "the archive has no such version or entry of {:?} from that time; see 'quorate backup list'",
        args.key
    )
}

#[boxed]
async fn download(
    snapshot: &Snapshot,
    item: Item,
    write: &mut (dyn FnMut(&[u8]) -> anyhow::Result<()> + Send),
) -> anyhow::Result<()> {
    let (is_entry, mut pieces) =
        (item.facts.version().is_none(), snapshot.provider.stream(item.body));
    while let Some(mut piece) = pieces.try_next().await? {
        if is_entry {
            let entry: SavedEntry = decode_message(&piece)?;
            piece = entry.only_value().context(
                "the entry is a counter, a set or has siblings; restore it into a cluster",
            )?;
        }
        write(&piece)?;
    }
    Ok(())
}

#[boxed]
pub(super) async fn get(environment: &Environment, args: &GetArgs) -> anyhow::Result<Report> {
    let (snapshot, exit) = args.state.open(environment, Some(&args.bucket)).await?;
    let item = Box::pin(find(&snapshot, args)).await?;
    if args.file.as_os_str() == "-" {
        return Report::of_export(
            download(&snapshot, item, &mut terminal::print).await.map(|()| exit),
        );
    }
    // A failed download must not replace the file.
    let mut partial = args.file.clone().into_os_string();
    partial.push(".partial");
    let failure = || format!("cannot write '{}'", args.file.display());
    let mut file = std::fs::File::create_new(&partial)
        .with_context(|| format!("cannot create '{}'", partial.display()))?;
    let written =
        download(&snapshot, item, &mut |piece| file.write_all(piece).with_context(failure)).await;
    let renamed =
        written.and_then(|()| std::fs::rename(&partial, &args.file).with_context(failure));
    renamed
        .inspect_err(|_| drop(std::fs::remove_file(&partial)))
        .map(|()| Report::text("").exit(exit))
}
