//! Assembly of a multipart object. It validates the parts that the client lists and builds the
//! object's metadata from them, without copying data.

use crate::blob::ExtentRef;
use crate::catalog::checksum::{Checksum, apart};
use crate::catalog::condition::WriteCondition;
use crate::catalog::encryption::{Encryption, KeptBy};
use crate::catalog::error::CatalogError;
use crate::catalog::records::{NewObject, PartFacts, PartSummary};
use crate::catalog::rows::{BodyPlace, LiveObject};
use crate::cipher::{Salt, WrappingKey};
use crate::directory::BucketRecord;
use crate::directory::settings::Amount;
use crate::types::{Key, UploadId};

use super::composite::multipart_etag;
use super::handle::Uploads;
use super::parts::{NamedPart, StoredPart};
use super::whole_checksum::{WholeChecksum, whole_checksum};

/// The minimum size of every part except the last (S3 user guide, multipart limits).
const PART_BYTES_MIN: u64 = 5 * 1024 * 1024;

/// The maximum number of parts for which per-part checksums are stored.
const PARTS_WITH_CHECKSUMS_MAX: usize = 64;

/// A client's request to complete an upload.
#[derive(Clone, Debug, Default)]
pub struct Completion {
    /// The parts of the object, in ascending order.
    pub parts: Vec<NamedPart>,
    /// The expected checksum of the complete object.
    pub checksum: Option<WholeChecksum>,
    /// The precondition on the key's current object.
    pub condition: WriteCondition,
    /// The customer-provided key (SSE-C), if the request has one.
    pub clients_key: Option<WrappingKey>,
}

impl From<Vec<NamedPart>> for Completion {
    fn from(parts: Vec<NamedPart>) -> Self {
        Self { parts, ..Self::default() }
    }
}

impl Uploads<'_> {
    /// Validates the listed parts against the stored parts. Returns the object's metadata and its
    /// extents, which the caller must still place in the body.
    pub(super) async fn assemble(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        object: &NewObject,
        asked: &Completion,
    ) -> Result<(LiveObject, Vec<ExtentRef>), CatalogError> {
        let named = &asked.parts[..];
        if named.windows(2).any(|pair| pair[0].number >= pair[1].number) {
            return Err(CatalogError::InvalidPartOrder);
        }
        let stored = self.scan_parts(bucket, key, upload, 0, usize::from(u16::MAX)).await?;
        let chosen = choose_parts(stored, named)?;
        self.check_key(bucket, key, object, asked).await?;
        self.check_part_keys(bucket, (key, upload), object, &chosen).await?;
        let etag = multipart_etag(chosen.iter().map(|part| part.summary.etag.as_str()))
            .map_err(|error| CatalogError::Internal { reason: error.to_string() })?;
        let mut parts: Vec<PartFacts> = chosen.iter().map(|part| facts_of(&part.summary)).collect();
        let checksum = whole_checksum(object.begun_with(), asked.checksum.as_ref(), &parts)?;
        let (checksums, later_checksums) = apart(checksum.into_iter().collect());
        if parts.len() > PARTS_WITH_CHECKSUMS_MAX {
            let without =
                |part: &mut PartFacts| *part = PartFacts::new(part.number, part.size, Vec::new());
            parts.iter_mut().for_each(without);
        }
        let encryption = match &object.encryption {
            Some(encryption) => Some(Box::new(encryption.of_bodies(salts_of(&chosen)?))),
            None => None,
        };
        let mut extents = Vec::new();
        for part in &chosen {
            extents.extend(self.catalog.extents_of(bucket, &part.body).await?);
        }
        let live = LiveObject {
            size: parts.iter().map(|part| part.size).sum(),
            etag,
            headers: object.headers.clone(),
            checksums,
            later_checksums,
            parts,
            body: BodyPlace::Extents(Vec::new()),
            upload: Some(upload),
            lock: object.lock,
            settings: object.settings.clone(),
            first: None,
            class: object.class.unwrap_or_default(),
            encryption,
        };
        // The data already counts towards quotas as parts of an open upload, so only the object is
        // added.
        self.catalog.let_in(bucket, Amount::one(0)).await?.done();
        Ok((live, extents))
    }

    /// Checks the customer key if the request has one. The key is required only if the upload was created with a
    /// checksum algorithm (S3 API reference, "CompleteMultipartUpload").
    async fn check_key(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        object: &NewObject,
        asked: &Completion,
    ) -> Result<(), CatalogError> {
        let is_clients = |it: &Encryption| it.kept_by == KeptBy::Client;
        let must =
            object.encryption.as_deref().is_some_and(is_clients) && object.begun_with().is_some();
        if asked.clients_key.is_none() && !must {
            return self.catalog.check_kept(object.encryption.as_deref());
        }
        let mut encryption = object.encryption.clone();
        self.catalog.open_key(bucket, key, &mut encryption, asked.clients_key.as_ref()).await
    }
}

/// Checks that a retried completion lists the same parts as the completed object.
pub(super) fn same_parts(live: &LiveObject, named: &[NamedPart]) -> Result<(), CatalogError> {
    if named.len() != live.parts.len() {
        return Err(CatalogError::InvalidPart { part: named.last().map_or(0, |part| part.number) });
    }
    let other = named.iter().zip(&live.parts).find(|(named, part)| named.number != part.number);
    other.map_or(Ok(()), |(named, _)| Err(CatalogError::InvalidPart { part: named.number }))
}

fn salts_of(parts: &[StoredPart]) -> Result<Vec<Salt>, CatalogError> {
    let salt = |part: &StoredPart| {
        part.salt.ok_or(CatalogError::InvalidPart { part: part.summary.number })
    };
    parts.iter().map(salt).collect()
}

fn facts_of(part: &PartSummary) -> PartFacts {
    PartFacts::new(part.number, part.size, part.checksums.clone())
}

/// Returns the stored parts that a completion lists, in the listed order.
fn choose_parts(
    stored: Vec<StoredPart>,
    named: &[NamedPart],
) -> Result<Vec<StoredPart>, CatalogError> {
    let mut stored: std::collections::BTreeMap<u16, StoredPart> =
        stored.into_iter().map(|part| (part.summary.number, part)).collect();
    let mut chosen = Vec::with_capacity(named.len());
    for (position, NamedPart { number, etag, checksums }) in named.iter().enumerate() {
        let part = stored.remove(number).ok_or(CatalogError::InvalidPart { part: *number })?;
        let matches = part.summary.etag == *etag
            && checksums.iter().all(|wanted| {
                let same = |found: &&Checksum| found.algorithm == wanted.algorithm;
                part.summary
                    .checksums
                    .iter()
                    .find(same)
                    .is_some_and(|found| found.value == wanted.value)
            });
        if !matches {
            return Err(CatalogError::InvalidPart { part: *number });
        }
        if position + 1 < named.len() && part.summary.size < PART_BYTES_MIN {
            return Err(CatalogError::PartTooSmall { part: *number, size: part.summary.size });
        }
        chosen.push(part);
    }
    if chosen.is_empty() {
        return Err(CatalogError::InvalidPart { part: 0 });
    }
    Ok(chosen)
}
