//! The loader of `large_node.py`. It writes or deletes extents in the directories of a stopped node,
//! through the store API, because ten million PUTs would take hours.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_base::codec::{Crc32c, encode_format};
use quorate_base::env::{OsEntropy, TokioTasks};
use quorate_base::types::{ByteCount, ExtentId};
use quorate_blob::{ExtentRecord, ObjectName, Origin};
use quorate_cluster::membership::Identity;
use quorate_store::{
    Batch, Disk, DiskDirectories, Disks, DisksDependencies, Durability, Family, MetaOptions,
    MetaStore, OsDisk, OsMounts, RocksMeta, raise_descriptor_limit,
};

/// The number of extents that are written or deleted together.
const GROUP: usize = 4096;
/// The body of each extent. The measured costs depend on the number of extents, not on their size.
const BODY: &[u8] = &[7; 64];
/// A deletion spares one in this many extents, so that compaction has something to move.
const SPARED: u32 = 20;
/// Segments of this size hold about as many extents as a full-size segment of 64 KiB objects.
const SEGMENT_SIZE: ByteCount = ByteCount::mib(1);

/// Returns an id that looks random, as the ids of real extents are.
fn extent(number: u32) -> ExtentId {
    let spread = u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    ExtentId::from_bytes(spread.to_be_bytes())
}

async fn put(disks: &Disks, identity: &Identity, extent: ExtentId) -> anyhow::Result<()> {
    let object = ObjectName { routing: Bytes::new(), sort: Bytes::new() };
    let record = ExtentRecord {
        length: BODY.len() as u64,
        routing: extent.as_bytes().to_vec(),
        n: 1,
        begun: <_>::default(),
        origin: Some(Origin { writer: identity.node, object }),
        hinted_for: None,
        coded: None,
        fragment: 0,
    };
    let chunks = vec![(Crc32c::of(BODY), Bytes::from_static(BODY))];
    Ok(disks.put_whole(extent, 0, chunks, encode_format(&record)?.into()).await?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [action, count, data, named @ ..] = &arguments[..] else {
        bail!("usage: node-benchmark fill|delete COUNT DATA_DIRECTORY DISK...");
    };
    raise_descriptor_limit();
    let path = Path::new(data);
    let directory: Arc<dyn Disk> = Arc::new(OsDisk::open(path)?);
    let identity = Identity::peek(&directory)?.context("start the node once before loading it")?;
    let options = MetaOptions { block_cache: ByteCount::mib(1024), ..MetaOptions::default() };
    let meta: Arc<dyn MetaStore> = Arc::new(RocksMeta::open(&path.join("meta"), options)?);
    let disks = Disks::open(DisksDependencies {
        folders: DiskDirectories { home: data.clone(), named: named.to_vec() },
        home: Arc::new(OsDisk::open(&path.join("segments"))?),
        home_id: identity.disk,
        mounts: Arc::new(OsMounts),
        meta: Arc::clone(&meta),
        tasks: Arc::new(TokioTasks::current()),
        entropy: Arc::new(OsEntropy::new()),
        segment_size: Box::new(|_| SEGMENT_SIZE),
    })
    .await?;
    let numbers: Vec<u32> = (0..count.parse::<u32>()?).collect();
    for group in numbers.chunks(GROUP) {
        let (mut batch, group) = (Batch::new(), group.iter().copied());
        match action.as_str() {
            "fill" => {
                try_join_all(group.clone().map(|it| put(&disks, &identity, extent(it)))).await?;
                // The node would otherwise register the extents, and collect them as orphans.
                group.for_each(|number| disks.registered(extent(number), 0, &mut batch));
            }
            "delete" => {
                for id in group.filter(|number| !number.is_multiple_of(SPARED)).map(extent) {
                    disks.forget(id, 0, &mut batch);
                    batch.delete(Family::Extents, [&id.as_bytes()[..], &[0]].concat());
                }
            }
            other => bail!("unknown action '{other}': use fill or delete"),
        }
        meta.write(&[batch], Durability::Derived)?;
    }
    Ok(disks.checkpoint().await?)
}
