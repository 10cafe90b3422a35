//! The check of the data of a bucket and of its exact replica, and the healing of either from the
//! other. The local bucket is served by the same receiver as the remote one, so both directions use
//! the same requests.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use prometheus::IntCounterVec;
use serde::{Deserialize, Serialize};

use quorate_macros::boxed;

use crate::bucket_replication::backfill::common_prefix;
use crate::bucket_replication::replicator::is_readable_by_owner;
use quorate_base::env::{PerNode, log, metrics};
use quorate_base::types::BucketId;
use quorate_catalog::{Catalog, CatalogError, ObjectRecord};
use quorate_delivery::{
    ChangeDelivery, CheckDepth, DamagedBody, DataCursor, DataQuery, DigestScope, FETCHED_BYTES,
    ReplicaError, ReplicaRights, ReplicaSender,
};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, ReplicationRule, Subscription};

use super::frame::Data;
use super::messages::{DataLocation, DataRequest, Reply, Request};
use super::peer::{ExactError, ExactPeer, ExactRequest, ExactTransport};
use super::receiver::{EntryAccess, SenderAccess, receive};
use super::sender::CHUNKS_MAX;

/// The number of damaged versions that a report lists.
const LISTED_MAX: usize = 100;
/// The number of bodies that are healed concurrently.
const CONCURRENT_BODIES: usize = 4;
/// The number of pieces of one body that are fetched concurrently.
const CONCURRENT_FETCHES: usize = 2;
const NOT_CONFIDENTIAL: &str = "cannot send an encrypted object over plain HTTP; use an https URL";

/// The reason that [`check_data`] returns no report.
pub(crate) const OLDER_RELEASE: &str =
    "the other cluster cannot verify its data yet; start all of its nodes, and finish its upgrade";

static HEALINGS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_replication_healings_total",
        "Attempts of this node to replace unreadable data with that of another site or an exact \
         replica. The result is `healed`, `no_copy` if the other side lacks the data too, or \
         `failed`.",
        &["result"],
    )
});

/// One of the two buckets of a verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DataSide {
    /// The home, or the source of bucket replication.
    Source,
    /// The copy, or the destination of bucket replication.
    Destination,
}

/// A version whose data cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedVersion {
    /// The object key.
    pub key: String,
    /// The version ID, if the bucket is versioned.
    pub version_id: Option<String>,
    /// The bucket that cannot read the data.
    pub side: DataSide,
}

/// The result of checking the data of both buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataReport {
    /// The number of versions that remain unreadable. A version counts once for each side.
    pub damaged: u64,
    /// The number of unreadable versions that were healed.
    pub healed: u64,
    /// The first 100 versions that remain unreadable.
    pub versions: Vec<DamagedVersion>,
    /// The first failure to heal a version whose data the other side may have.
    pub error: Option<String>,
}

/// The options of [`check_data`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct DataOptions {
    pub(crate) depth: CheckDepth,
    /// The only side to check, if any. The local bucket is the source.
    pub(crate) only: Option<DataSide>,
    pub(crate) heals: bool,
    /// Whether the report omits the versions of which the local bucket has no record.
    pub(crate) skips_absent: bool,
}

impl DataOptions {
    /// The options that heal the damage that the indexes of either side show.
    pub(crate) const HEAL: Self =
        Self { depth: CheckDepth::Index, only: None, heals: true, skips_absent: false };
}

/// The transport to the local bucket, which grants the rights of the remote cluster.
struct LocalTransport {
    catalog: Catalog,
    bucket: BucketId,
    subscription: Subscription,
    /// Whether the link to the remote cluster may carry decrypted data.
    is_confidential: bool,
}

impl LocalTransport {
    /// Rejects an object that replication would not send, whatever the destination claims to lack.
    fn check_read(&self, bucket: &BucketRecord, object: &ObjectRecord) -> Result<(), ReplicaError> {
        if object.encryption.is_some() && !self.is_confidential {
            return Err(ReplicaError::Unready(NOT_CONFIDENTIAL));
        }
        let (rules, tags) = (self.subscription.replication_rules(), &object.settings.tags);
        let is_replicated = self.subscription.purpose() == Purpose::Site
            || (ReplicationRule::applicable(rules, object.key.as_str(), tags).is_some()
                && is_readable_by_owner(bucket, object));
        is_replicated.then_some(()).ok_or(ReplicaError::Unready("no rule replicates the object"))
    }
}

#[boxed]
impl ExactTransport for LocalTransport {
    async fn exchange(&self, request: ExactRequest) -> Result<Bytes, ExactError> {
        let ExactRequest { token, key, body, .. } = request;
        let bucket = self.catalog.registry().bucket_by_id(self.bucket);
        let bucket = bucket.ok_or(CatalogError::NoSuchBucket)?;
        let sender = match self.subscription.purpose() {
            Purpose::Site => ReplicaSender::Site(self.subscription.target.clone()),
            _ => ReplicaSender::Bucket(ReplicaRights { key, ..ReplicaRights::default() }),
        };
        let may_read = |object: &ObjectRecord| self.check_read(&bucket, object);
        let (entries, retains_versions) = (EntryAccess::Denied, false);
        let access = SenderAccess {
            sender: &sender,
            entries,
            may_read: &may_read,
            retains_versions,
            exposure: None,
        };
        Ok(receive(&self.catalog, &bucket, access, token, body).await.body)
    }
}

/// Finds the versions that `bucket` or its replica cannot read, and heals them if `options` says so.
/// Returns `None` if the peer reports that it cannot check its data.
pub(crate) async fn check_data(
    catalog: &Catalog,
    bucket: &BucketRecord,
    subscription: &Subscription,
    peer: &ExactPeer,
    options: DataOptions,
) -> Result<Option<DataReport>, ExactError> {
    peer.ticket(catalog, bucket).await?;
    if peer.damaged_versions().is_none() {
        return Ok(None);
    }
    let local = LocalTransport {
        catalog: catalog.clone(),
        bucket: bucket.id,
        subscription: subscription.clone(),
        is_confidential: peer.transport.is_confidential(),
    };
    let local = Arc::new(ExactPeer::new(Arc::new(local)));
    let remote = Arc::new(ExactPeer::new(Arc::clone(&peer.transport)));
    let has_rules = subscription.purpose() == Purpose::Replication;
    let scope = DigestScope {
        prefix: common_prefix(subscription).to_owned(),
        rules: has_rules.then(|| subscription.replication_rules().to_vec()),
    };
    let query = DataQuery { scope, depth: options.depth, cursor: DataCursor::default() };
    let mut report = DataReport::default();
    for (side, checked, other) in
        [(DataSide::Source, &local, &remote), (DataSide::Destination, &remote, &local)]
    {
        if options.only.is_none_or(|only| only == side) {
            let search = Search { catalog, bucket, side, checked, other, options };
            search.run(query.clone(), &mut report).boxed().await?;
        }
    }
    if report.healed > 0 {
        let (peer, versions) = (&subscription.target, report.healed);
        log::info!(bucket = %bucket.name, peer, versions, "healed unreadable versions");
    }
    Ok(Some(report))
}

/// The bucket that supplies the data of one body.
struct Donor {
    catalog: Catalog,
    peer: Arc<ExactPeer>,
    body: DamagedBody,
    /// Whether the donor has confirmed that it lacks some of the data.
    lacks_data: AtomicBool,
}

impl Donor {
    async fn fetch(self: Arc<Self>, offset: u64) -> Result<Bytes, ExactError> {
        let length = FETCHED_BYTES.min(self.body.length - offset);
        let request = Request::Data(DataRequest::Fetch { body: self.body.clone(), offset });
        match self.peer.call(&self.catalog, &request, None).await? {
            Reply::Piece { data, crc } if data.len() as u64 == length && crc.matches(&data) => {
                Ok(data)
            }
            Reply::NoData => {
                self.lacks_data.store(true, Ordering::Relaxed);
                Err(ExactError::Permanent("neither side has the data".to_owned()))
            }
            _ => Err(ExactError::invalid_response()),
        }
    }

    fn has_given_up(&self) -> bool {
        self.lacks_data.load(Ordering::Relaxed)
    }

    /// Streams a range that consists of whole pieces. `first` is the piece at offset zero.
    fn stream(self: &Arc<Self>, first: &Bytes, range: Range<u64>) -> Data {
        let (donor, first) = (Arc::clone(self), first.clone());
        let indexes = range.start / FETCHED_BYTES..range.end.div_ceil(FETCHED_BYTES);
        let pieces = stream::iter(indexes).map(move |index| match index {
            0 => std::future::ready(Ok(first.clone())).boxed(),
            _ => Arc::clone(&donor).fetch(index * FETCHED_BYTES).boxed(),
        });
        let failure = |it: ExactError| CatalogError::BytesUnavailable { reason: it.to_string() };
        (pieces.buffered(CONCURRENT_FETCHES).map_err(failure).boxed(), range.end - range.start)
    }
}

fn require_done(reply: Reply) -> Result<(), ExactError> {
    matches!(reply, Reply::Done).then_some(()).ok_or_else(ExactError::invalid_response)
}

/// The search of one side.
struct Search<'a> {
    catalog: &'a Catalog,
    bucket: &'a BucketRecord,
    side: DataSide,
    checked: &'a ExactPeer,
    other: &'a Arc<ExactPeer>,
    options: DataOptions,
}

impl Search<'_> {
    async fn call(&self, request: DataRequest, data: Option<Data>) -> Result<Reply, ExactError> {
        self.checked.call(self.catalog, &Request::Data(request), data).await
    }

    async fn run(&self, mut query: DataQuery, report: &mut DataReport) -> Result<(), ExactError> {
        loop {
            let page = match self.call(DataRequest::Check(query.clone()), None).await? {
                // A cursor that does not advance would never end the search.
                Reply::Checked(page) if page.next.as_ref().is_none_or(|it| *it > query.cursor) => {
                    page
                }
                _ => return Err(ExactError::invalid_response()),
            };
            let attempts: Vec<_> = page.damaged.iter().map(|it| self.heal(it).boxed()).collect();
            let results: Vec<_> =
                stream::iter(attempts).buffered(CONCURRENT_BODIES).boxed().collect().await;
            for (body, result) in page.damaged.iter().zip(results) {
                let may_skip = self.options.skips_absent && result == Ok(false);
                if !may_skip
                    || self
                        .catalog
                        .exact_replication()
                        .has_record_of(self.bucket, body)
                        .boxed()
                        .await?
                {
                    self.record(body, result, report);
                }
            }
            let Some(next) = page.next else { return Ok(()) };
            query.cursor = next;
        }
    }

    fn record(&self, body: &DamagedBody, healed: Result<bool, ExactError>, to: &mut DataReport) {
        if healed == Ok(true) {
            to.healed += 1;
            return;
        }
        to.damaged += 1;
        to.error = to.error.take().or(healed.err().map(|error| error.to_string()));
        if to.versions.len() < LISTED_MAX {
            to.versions.push(DamagedVersion {
                key: body.key.as_str().to_owned(),
                version_id: self.bucket.is_versioned().then(|| body.version.to_string()),
                side: self.side,
            });
        }
    }

    /// Returns whether the version is no longer damaged.
    async fn heal(&self, body: &DamagedBody) -> Result<bool, ExactError> {
        if !self.options.heals {
            return Ok(false);
        }
        let donor = Arc::new(Donor {
            catalog: self.catalog.clone(),
            peer: Arc::clone(self.other),
            body: body.clone(),
            lacks_data: AtomicBool::new(false),
        });
        let mut result = self.transfer(&donor).boxed().await;
        if result.is_err() && !donor.has_given_up() {
            // Another node may have healed the version at the same time.
            result = self.transfer(&donor).boxed().await;
        }
        let (label, result) = match result {
            Ok(()) => ("healed", Ok(true)),
            Err(_) if donor.has_given_up() => ("no_copy", Ok(false)),
            Err(error) => ("failed", Err(error)),
        };
        HEALINGS.with_label_values(&[label]).inc();
        result
    }

    async fn transfer(&self, donor: &Arc<Donor>) -> Result<(), ExactError> {
        let body = &donor.body;
        if body.is_decrypted && !donor.peer.transport.is_confidential() {
            return Err(ExactError::Retry(NOT_CONFIDENTIAL.to_owned()));
        }
        let first = Arc::clone(donor).fetch(0).await?;
        let heal = |data| DataRequest::Heal { body: body.clone(), data };
        let chunk_bytes = self.checked.chunk_bytes.max(body.length.div_ceil(CHUNKS_MAX.into()));
        let chunk_bytes = chunk_bytes.next_multiple_of(FETCHED_BYTES);
        if body.length <= chunk_bytes {
            let data = donor.stream(&first, 0..body.length);
            return self
                .call(heal(DataLocation::Attached), Some(data))
                .await
                .and_then(require_done);
        }
        let stage = DataRequest::Stage { body: body.clone(), chunk_bytes };
        let staged = match self.call(stage, None).await? {
            Reply::Staged(staged) => staged,
            other => return require_done(other),
        };
        let count = u16::try_from(body.length.div_ceil(chunk_bytes)).unwrap_or(CHUNKS_MAX);
        let missing: Vec<u16> = (1..=count).filter(|it| !staged.chunks.contains(it)).collect();
        for number in missing {
            let start = u64::from(number - 1) * chunk_bytes;
            let length = chunk_bytes.min(body.length - start);
            let data = donor.stream(&first, start..start + length);
            let (key, upload) = (body.key.clone(), staged.upload);
            let chunk = Request::Chunk { key, upload, number, length };
            let sent = self.checked.call(self.catalog, &chunk, Some(data)).await;
            if donor.has_given_up() {
                let discard = Request::Discard { key: body.key.clone(), upload };
                self.checked.call(self.catalog, &discard, None).await?;
            }
            sent?;
        }
        self.call(heal(DataLocation::Staged(staged.upload)), None).await.and_then(require_done)
    }
}
