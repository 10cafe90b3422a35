//! Transfer of an object's data with PutObject or a multipart upload.
//!
//! A replica keeps the part boundaries of its original, so that both have the same ETag. Every
//! request carries `Content-MD5`, and the data is streamed, so memory does not depend on its size.
//!
//! # Failure cases
//! - *A part fails.* The node remembers the upload, and the next attempt sends only the missing
//!   parts. After a restart, the node starts a new upload.
//! - *A large PUT or part keeps failing.* The object is sent in smaller parts instead, and the
//!   replica then has a different ETag.
//! - *The destination requires parts of equal size.* The object is sent in such parts instead.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use futures_util::{FutureExt as _, StreamExt as _};
use http::HeaderMap;
use parking_lot::Mutex;

use crate::bucket_replication::metrics::PLAIN_BYTES;
use quorate_base::codec::Md5;
use quorate_base::env::log;
use quorate_base::types::{BucketId, Key};
use quorate_catalog::{CatalogError, ObjectReader, ObjectRecord};
use quorate_network::client::TransportError;
use quorate_network::client::outbound::stream_body;
use quorate_network::client::s3::{RemoteError, RemotePart, content_md5};
use quorate_registry::settings::SubscriptionId;

use super::headers::{digest, set};
use super::{PlainDelivery, PlainError};

/// S3's limits on the size of a part other than the last, and on the number of parts.
const PART_BYTES_MIN: u64 = 5 << 20;
const PART_BYTES_MAX: u64 = 5 << 30;
const PARTS_MAX: u64 = 10_000;

/// The size of the parts of an object whose own boundaries cannot be used.
const SPLIT_PART_BYTES: u64 = 16 << 20;

/// The number of consecutive attempts without progress after which large pieces are split.
const INTERRUPTIONS_MAX: u32 = 4;

/// The number of parts of one object that are in flight.
const CONCURRENT_PARTS: usize = 4;

/// The maximum number of unfinished transfers that a node remembers.
const TRANSFERS_MAX: usize = 512;

type TransferName = (BucketId, SubscriptionId, Key);

/// The state of a transfer between attempts.
#[derive(Clone, Default)]
struct Transfer {
    /// The [`digest`] of the object, and whether its parts are uneven.
    object: (String, bool),
    upload_id: Option<String>,
    /// The number of consecutive attempts that were interrupted before they finished a part.
    interruptions: u32,
    /// Whether the object is sent in smaller parts than its own.
    is_split: bool,
}

/// The unfinished transfers of this node.
#[derive(Default)]
pub(in crate::bucket_replication) struct OpenUploads(Mutex<BTreeMap<TransferName, Transfer>>);

/// Returns the sizes of the parts in which `record` is sent, or `None` for a single PUT.
pub(super) fn original_parts(record: &ObjectRecord) -> Option<Vec<u64>> {
    let sizes: Vec<u64> = record.parts.iter().map(|part| part.size).collect();
    let is_valid = sizes.split_last().is_some_and(|(last, others)| {
        *last <= PART_BYTES_MAX
            && others.iter().all(|size| (PART_BYTES_MIN..=PART_BYTES_MAX).contains(size))
    });
    match is_valid {
        true => Some(sizes),
        // Appends create parts that are too small for a multipart upload.
        false => (record.size > PART_BYTES_MAX).then(|| split_parts(record.size)),
    }
}

/// Returns the sizes of equal parts for an object of `size` bytes.
pub(super) fn split_parts(size: u64) -> Vec<u64> {
    let part = SPLIT_PART_BYTES.max(size.div_ceil(PARTS_MAX));
    (0..size.div_ceil(part)).map(|index| part.min(size - index * part)).collect()
}

/// Returns whether the parts differ in size, apart from a smaller last part.
fn are_uneven(sizes: &[u64]) -> bool {
    let [first, middle @ .., last] = sizes else { return false };
    last > first || middle.iter().any(|size| size != first)
}

async fn md5_of(reader: &ObjectReader, range: Range<u64>) -> Result<[u8; 16], CatalogError> {
    let (mut md5, mut data) = (Md5::default(), reader.read(range));
    while let Some(piece) = data.next().await {
        md5.update(&piece?);
    }
    Ok(md5.finish())
}

impl PlainDelivery<'_> {
    /// Sends the object of `reader` with `headers`. `condition` applies to the request that makes the
    /// object visible.
    pub(super) async fn upload(
        &self,
        reader: &ObjectReader,
        headers: &HeaderMap,
        condition: &HeaderMap,
    ) -> Result<(), PlainError> {
        let parts = original_parts(&reader.head);
        if !parts.as_deref().is_some_and(are_uneven) {
            return self.transfer(reader, parts, headers, condition).await;
        }
        if !self.experience.needs_equal_parts.load(Ordering::Relaxed) {
            match self.transfer(reader, parts, headers, condition).await {
                Err(PlainError::Remote(error)) if error.code() == "InvalidPart" => {}
                result => return result,
            }
            self.experience.needs_equal_parts.store(true, Ordering::Relaxed);
            self.abort_open_upload().await;
        }
        self.transfer(reader, Some(split_parts(reader.head.size)), headers, condition).await
    }

    /// Starts or resumes the transfer of an object in `parts`, or in one request.
    async fn transfer(
        &self,
        reader: &ObjectReader,
        parts: Option<Vec<u64>>,
        headers: &HeaderMap,
        condition: &HeaderMap,
    ) -> Result<(), PlainError> {
        let (record, name) = (&reader.head, self.transfer_name());
        // A stored part of the right size has the wrong data if the boundaries before it differ.
        let object = (digest(record), parts.as_deref().is_some_and(are_uneven));
        let largest = parts.iter().flatten().copied().max().unwrap_or(record.size);
        let known = self.uploads.0.lock().get(&name).filter(|it| it.object == object).cloned();
        let mut transfer = match known {
            Some(it) if it.is_split || it.interruptions < INTERRUPTIONS_MAX => it,
            Some(it) if largest <= 2 * SPLIT_PART_BYTES => it,
            known => {
                self.abort_open_upload().await;
                Transfer { object, is_split: known.is_some(), ..Transfer::default() }
            }
        };
        let result = match if transfer.is_split { Some(split_parts(record.size)) } else { parts } {
            Some(sizes) => {
                self.put_parts(reader, &sizes, (headers, condition), &mut transfer).boxed().await
            }
            None => self.put_whole(reader, headers, condition).boxed().await,
        };
        if let Err(PlainError::Remote(RemoteError::Transport(error))) = &result {
            let is_interrupted =
                matches!(error, TransportError::BrokenOff(_) | TransportError::TooLate(_));
            transfer.interruptions += u32::from(is_interrupted);
        }
        let mut transfers = self.uploads.0.lock();
        transfers.remove(&name);
        if result.is_err() && (transfer.upload_id.is_some() || record.size > SPLIT_PART_BYTES) {
            if transfers.len() >= TRANSFERS_MAX {
                transfers.pop_first();
            }
            transfers.insert(name, transfer);
        }
        result
    }

    /// Aborts the unfinished upload of the key, if there is one.
    pub(super) async fn abort_open_upload(&self) {
        let transfer = self.uploads.0.lock().remove(&self.transfer_name());
        if let Some(id) = transfer.and_then(|transfer| transfer.upload_id)
            && let Err(error) = self.client.abort_upload(self.request.key.as_str(), &id).await
        {
            log::debug!(%error, "failed to abort an upload at a replication target");
        }
    }

    fn transfer_name(&self) -> TransferName {
        (self.request.bucket.id, self.request.subscription.id, self.request.key.clone())
    }

    async fn put_whole(
        &self,
        reader: &ObjectReader,
        headers: &HeaderMap,
        condition: &HeaderMap,
    ) -> Result<(), PlainError> {
        let record = &reader.head;
        let put = |md5: [u8; 16]| {
            let mut headers = headers.clone();
            headers.extend(condition.clone());
            set(&mut headers, "content-md5", &content_md5(&md5));
            let body = stream_body(reader.read(0..record.size));
            self.client.put_object(record.key.as_str(), headers, body, record.size)
        };
        // The ETag usually is the MD5, which saves reading the data twice. It is not for some
        // encrypted and imported objects.
        let mut from_etag = [0; 16];
        let has_md5 = record.encryption.is_none()
            && hex::decode_to_slice(&record.etag, &mut from_etag).is_ok();
        let first = if has_md5 { Some(put(from_etag).await) } else { None };
        match first {
            Some(Err(error)) if error.code() != "BadDigest" => return Err(error.into()),
            Some(Ok(_)) => {}
            Some(Err(_)) | None => drop(put(md5_of(reader, 0..record.size).await?).await?),
        }
        self.count_sent(record.size);
        Ok(())
    }

    async fn put_parts(
        &self,
        reader: &ObjectReader,
        sizes: &[u64],
        (headers, condition): (&HeaderMap, &HeaderMap),
        transfer: &mut Transfer,
    ) -> Result<(), PlainError> {
        let key = self.request.key.as_str();
        let (id, mut parts) = self.resume_upload(headers, transfer).await?;
        parts.retain(|number, part| {
            number.checked_sub(1).and_then(|index| sizes.get(index as usize)) == Some(&part.size)
        });
        let (mut missing, mut start) = (Vec::new(), 0);
        for (number, size) in (1..).zip(sizes) {
            if !parts.contains_key(&number) {
                missing.push((number, start..start + size));
            }
            start += size;
        }
        for batch in missing.chunks(CONCURRENT_PARTS) {
            let mut uploads = Vec::new();
            for (number, range) in batch {
                uploads.push(self.put_part(reader, (id.as_str(), *number), range.clone()).boxed());
            }
            let results = join_all(uploads).await;
            if results.iter().any(Result::is_ok) {
                transfer.interruptions = 0;
            }
            for part in results {
                let part = part?;
                parts.insert(part.number, part);
            }
        }
        let parts: Vec<RemotePart> = parts.into_values().collect();
        self.client.complete_upload(key, &id, &parts, condition.clone()).await?;
        Ok(())
    }

    /// Returns the ID of the transfer's upload and its stored parts. Starts an upload if necessary.
    async fn resume_upload(
        &self,
        headers: &HeaderMap,
        transfer: &mut Transfer,
    ) -> Result<(String, BTreeMap<u32, RemotePart>), RemoteError> {
        let key = self.request.key.as_str();
        if let Some(id) = transfer.upload_id.clone() {
            match self.client.list_parts(key, &id).await {
                Ok(parts) => {
                    return Ok((id, parts.into_iter().map(|it| (it.number, it)).collect()));
                }
                Err(error) if error.code() == "NoSuchUpload" => transfer.upload_id = None,
                Err(error) => return Err(error),
            }
        }
        let id = self.client.create_upload(key, headers.clone()).await?;
        transfer.upload_id = Some(id.clone());
        Ok((id, BTreeMap::new()))
    }

    async fn put_part(
        &self,
        reader: &ObjectReader,
        part: (&str, u32),
        range: Range<u64>,
    ) -> Result<RemotePart, PlainError> {
        let (mut headers, length) = (HeaderMap::new(), range.end - range.start);
        set(&mut headers, "content-md5", &content_md5(&md5_of(reader, range.clone()).await?));
        let (key, body) = (self.request.key.as_str(), stream_body(reader.read(range)));
        let part = self.client.upload_part(key, part, headers, body, length).await?;
        self.count_sent(length);
        Ok(part)
    }

    fn count_sent(&self, bytes: u64) {
        PLAIN_BYTES.with_label_values(&[&self.request.subscription.target]).inc_by(bytes);
    }
}
