//! Hidden forwarders for [`Blobs`] methods that moved to its components. They exist only for API
//! compatibility.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;

use quorate_base::ring::Partition;
use quorate_base::types::{ByteCount, ExtentId, NodeId};
use quorate_cluster::tables::{Level, ReplicationError};
use quorate_network::net::{BulkStream, HandlerError, Message};

use super::availability::ExtentHealth;
use super::error::BlobError;
use super::extent::{ExtentRecord, ExtentRef};
use super::fetch_stats::FetchStats;
use super::probe::{RoutedExtent, Share};
use super::service::Blobs;

impl Blobs {
    #[doc(hidden)]
    #[must_use]
    pub fn read(
        &self,
        extents: &[ExtentRef],
        n: usize,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobError>> {
        self.reader().read(extents, n, range)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn read_attached(
        &self,
        extent: ExtentRef,
        routing: Bytes,
        n: usize,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobError>> {
        self.reader().read_attached(extent, routing, n, range)
    }

    #[doc(hidden)]
    pub async fn serve_call(&self, request: Message) -> Result<Message, HandlerError> {
        self.server().serve_call(request).await
    }

    #[doc(hidden)]
    pub async fn serve_bulk(&self, header: Bytes, stream: BulkStream) -> Result<(), HandlerError> {
        self.server().serve_bulk(header, stream).await
    }

    #[doc(hidden)]
    pub async fn extent_health(
        &self,
        extents: &[RoutedExtent],
        n: usize,
        level: Level,
    ) -> Result<Vec<ExtentHealth>, BlobError> {
        self.prober().extent_health(extents, n, level).await
    }

    #[doc(hidden)]
    pub async fn shares(
        &self,
        extent: ExtentRef,
        routing: &Bytes,
        n: usize,
    ) -> Result<Vec<(NodeId, Share)>, BlobError> {
        self.prober().shares(extent, routing, n).await
    }

    #[doc(hidden)]
    pub async fn register_now(&self) -> Result<(), ReplicationError> {
        self.registrar().register_pending().await
    }

    #[doc(hidden)]
    #[must_use]
    pub fn outlived(&self) -> BTreeMap<ExtentId, ExtentRecord> {
        self.registrar().purged_extents()
    }

    #[doc(hidden)]
    pub async fn forget_outlived(&self, extent: ExtentId) -> Result<(), ReplicationError> {
        self.registrar().delete_purged(extent).await
    }

    #[doc(hidden)]
    #[must_use]
    pub fn fetches(&self) -> FetchStats {
        self.fetcher().stats()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn time_to_fetch(&self, bytes: ByteCount) -> Duration {
        self.fetcher().min_fetch_time(bytes)
    }

    #[doc(hidden)]
    pub async fn lacks_to_be_had(&self, partition: Partition) -> Result<bool, ReplicationError> {
        self.fetcher().has_recoverable_backlog(partition).await
    }

    #[doc(hidden)]
    pub async fn lacks_more_than(
        &self,
        partition: Partition,
        few: usize,
    ) -> Result<bool, ReplicationError> {
        self.fetcher().recoverable_backlog_exceeds(partition, few).await
    }

    #[doc(hidden)]
    pub async fn has_yet_to_fetch(&self, partition: Partition) -> Result<bool, ReplicationError> {
        self.fetcher().has_untried_fetches(partition).await
    }

    #[doc(hidden)]
    pub async fn register_what_is_fetched(&self) -> Result<(), ReplicationError> {
        self.fetcher().finish_and_register().await
    }

    #[doc(hidden)]
    #[must_use]
    pub fn rest_after_copy(&self, bytes: ByteCount, took: Duration) -> Duration {
        self.fetcher().pause_after_copy(bytes, took)
    }
}
