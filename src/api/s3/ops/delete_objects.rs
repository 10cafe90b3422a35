//! The DeleteObjects operation, which deletes up to 1,000 keys and reports a separate result for
//! each.

use std::collections::BTreeMap;
use std::pin::pin;

use futures_util::future::select;
use futures_util::{StreamExt as _, stream};
use tokio::sync::Semaphore;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::conditions::match_attributes;
use crate::s3::request::{Request, VersionSyntax, to_key};
use crate::s3::sites::condition_needs_home;
use crate::s3::xml::{self, Element, Schema};
use quorate_access::audit::{self, DeletedKey, clipped};
use quorate_base::types::SortedMap;
use quorate_catalog::{DeletionRequest, DeletionResult, VersionId, WriteCondition};
use quorate_cluster::tables::ServiceLevel;
use quorate_network::xml::Xml;

use super::lock_headers;
use super::version;

const KEYS_MAX: usize = 1000;
/// Size limit for the document. It fits 1,000 fully escaped keys of 1,024 bytes with their markup.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 8 << 20;
const SCHEMA: Schema = Schema::of(
    "Delete",
    &[
        Schema::text("Quiet"),
        Schema::of(
            "Object",
            &[
                Schema::text("Key"),
                Schema::text("VersionId"),
                Schema::text("ETag"),
                Schema::text("LastModifiedTime"),
                Schema::text("Size"),
            ],
        )
        .repeated(),
    ],
);
/// Maximum number of keys that one request deletes concurrently.
const CONCURRENCY: usize = 192;

/// The DeleteObjects operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct DeleteObjects;

pub(super) struct DeleteEntry {
    key: String,
    version: Option<VersionId>,
    /// The required ETag, exactly as the client sent it.
    etag: Option<String>,
    condition: WriteCondition,
    parse_error: Option<S3Error>,
    /// The valid version ID as the client wrote it.
    version_id: Option<String>,
}

impl DeleteEntry {
    fn audited(&self) -> DeletedKey {
        DeletedKey { key: clipped(&self.key), version_id: self.version_id.clone(), error: None }
    }
}

/// The result of deleting one entry.
struct EntryResult {
    entry: DeleteEntry,
    result: Result<DeletionResult, S3Error>,
}

impl DeleteObjects {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        if !body.declared.has_checksum() {
            let message = "Missing required header for this request: Content-MD5";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let (entries, quiet) = parse_with(&document, call.request.version_syntax)?;
        // The keys are noted first, because a client that disconnects cancels the operation.
        audit::note(|event| event.objects = entries.iter().map(DeleteEntry::audited).collect());
        let is_authorized = |entry: &&DeleteEntry| {
            call.access.bucket_for(&entry.key, entry.version, entry.etag.as_deref()).is_ok()
        };
        call.charge_deletions(entries.len(), || entries.iter().filter(is_authorized).count())?;
        let own_slot = Semaphore::new(1);
        let deleted = stream::iter(group_by_key(entries))
            .map(|entries| delete_sequentially(&call, &own_slot, entries));
        let deleted = deleted.buffer_unordered(CONCURRENCY).flat_map(stream::iter);
        let deleted: BTreeMap<usize, EntryResult> = deleted.collect().await;
        let mut xml = Xml::document("DeleteResult");
        let mut worst = None;
        for EntryResult { entry, result } in deleted.into_values() {
            match result {
                Ok(removal) => {
                    let served = removal.served;
                    // The response is marked as degraded if any deletion was degraded.
                    let before = worst.is_some_and(|worst: ServiceLevel| worst.degraded);
                    worst = Some(ServiceLevel { degraded: served.degraded || before, ..served });
                    if !quiet {
                        write_deleted(&mut xml, &entry, &removal);
                    }
                }
                Err(error) => {
                    xml.open("Error");
                    write_key_and_version(&mut xml, &entry);
                    xml.text("Code", error.code.text()).text("Message", &error.message).close();
                }
            }
        }
        let mut reply = reply::xml(xml);
        if let Some(served) = worst {
            reply::served(&mut reply, served);
        }
        Ok(reply)
    }
}

fn write_deleted(xml: &mut Xml, entry: &DeleteEntry, removal: &DeletionResult) {
    xml.open("Deleted");
    write_key_and_version(xml, entry);
    if removal.is_marker {
        let marker = removal.version.map(|version| version.shown()).unwrap_or_default();
        xml.value("DeleteMarker", true).text("DeleteMarkerVersionId", &marker);
    }
    xml.close();
}

fn write_key_and_version(xml: &mut Xml, entry: &DeleteEntry) {
    xml.text("Key", &entry.key);
    if let Some(version) = &entry.version_id {
        xml.text("VersionId", version);
    }
}

/// Groups the entries by key. Each group is indexed by position in the document.
fn group_by_key(entries: Vec<DeleteEntry>) -> Vec<SortedMap<usize, DeleteEntry>> {
    let mut keys: BTreeMap<String, SortedMap<usize, DeleteEntry>> = BTreeMap::new();
    for (position, entry) in entries.into_iter().enumerate() {
        keys.entry(entry.key.clone()).or_default().insert(position, entry);
    }
    keys.into_values().collect()
}

/// Deletes the entries of one key sequentially. Concurrent deletes of the same key would conflict
/// and retry.
///
/// The key occupies one of the node's deletion slots, or `own_slot`. The latter keeps the request
/// going while other requests hold all shared slots and wait for an unavailable partition.
async fn delete_sequentially(
    call: &Call,
    own_slot: &Semaphore,
    entries: SortedMap<usize, DeleteEntry>,
) -> BTreeMap<usize, EntryResult> {
    // The block ends the other wait, which would otherwise keep a second slot.
    let _slot = {
        let (own, shared) = (pin!(own_slot.acquire()), pin!(call.shared.deletion_slots.acquire()));
        select(own, shared).await.factor_first().0
    };
    let mut deleted = BTreeMap::new();
    for (position, entry) in entries {
        let result = Box::pin(try_delete(call, &entry)).await;
        audit::note(|event| {
            if let (Some(object), Err(error)) = (event.objects.get_mut(position), &result) {
                object.error = Some(error.code.text());
            }
        });
        deleted.insert(position, EntryResult { entry, result });
    }
    deleted
}

async fn try_delete(call: &Call, entry: &DeleteEntry) -> Result<DeletionResult, S3Error> {
    if let Some(parse_error) = &entry.parse_error {
        return Err(parse_error.clone());
    }
    let key = to_key(&entry.key)?;
    let deletion = DeletionRequest {
        version: entry.version,
        condition: entry.condition.clone(),
        bypass: lock_headers::bypass(call, &entry.key, entry.version),
        ..DeletionRequest::default()
    };
    let bucket = call.access.bucket_for(&entry.key, entry.version, entry.etag.as_deref())?;
    let (condition, version) = (&entry.condition, entry.version);
    if !condition.is_always() && bucket.settings.is_active_active() && !bucket.settings.is_home() {
        return Err(condition_needs_home("DeleteObjects"));
    }
    call.access.check_condition(call.catalog(), &key, condition, version).await?;
    let removal = call.catalog().delete_object(bucket, &key, deletion).await?;
    call.announce_deletion(&entry.key, version, &removal);
    Ok(removal)
}

#[cfg(test)]
pub(super) fn parse(document: &[u8]) -> Result<(Vec<DeleteEntry>, bool), S3Error> {
    parse_with(document, VersionSyntax::Shown)
}

fn parse_with(document: &[u8], syntax: VersionSyntax) -> Result<(Vec<DeleteEntry>, bool), S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let quiet = root.child("Quiet").is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    let entries: Vec<DeleteEntry> =
        root.all("Object").map(|it| entry(it, syntax)).collect::<Result<_, _>>()?;
    if entries.is_empty() || entries.len() > KEYS_MAX {
        return Err(Code::MalformedXml.into());
    }
    Ok((entries, quiet))
}

fn entry(object: &Element, syntax: VersionSyntax) -> Result<DeleteEntry, S3Error> {
    let key = object.child("Key").ok_or(Code::MalformedXml)?.to_owned();
    let text = object.child("VersionId").filter(|version| !version.is_empty());
    let child = |name| object.child(name);
    let condition = match_attributes(child("ETag"), child("Size"), child("LastModifiedTime"));
    let version = text.map(|it| version::parse(it, syntax)).transpose();
    let parse_error = condition.as_ref().err().or(version.as_ref().err()).cloned();
    let (condition, version) = (condition.unwrap_or_default(), version.unwrap_or_default());
    let etag = child("ETag").map(str::to_owned);
    let version_id = version.and(text).map(str::to_owned);
    Ok(DeleteEntry { key, version, etag, condition, parse_error, version_id })
}

#[cfg(test)]
mod tests {
    use super::{group_by_key, parse};
    use quorate_catalog::{ExpectedAttributes, WriteCondition};

    #[test]
    fn entries_preserve_whitespace_and_have_separate_conditions() {
        let text = b"<Delete><Quiet>true</Quiet><Object><Key> a </Key></Object>\
                     <Object><Key>b</Key><ETag>x</ETag></Object></Delete>";

        let (entries, quiet) = parse(text).unwrap();

        assert!(quiet);
        assert_eq!(entries[0].key, " a ");
        assert!(entries[0].condition.is_always() && entries[0].parse_error.is_none());
        let expected =
            ExpectedAttributes { etag: Some("x".into()), ..ExpectedAttributes::default() };
        assert_eq!(entries[1].condition, WriteCondition::Like(expected));
    }

    #[test]
    fn entries_of_one_key_stay_in_document_order() {
        let objects = ["b", "a", "b", "b"].map(|key| format!("<Object><Key>{key}</Key></Object>"));
        let (entries, _) =
            parse(format!("<Delete>{}</Delete>", objects.concat()).as_bytes()).unwrap();

        let groups =
            group_by_key(entries).into_iter().map(|entries| entries.keys().copied().collect());

        assert_eq!(groups.collect::<Vec<Vec<usize>>>(), [vec![1], vec![0, 2, 3]]);
    }

    #[test]
    fn a_thousand_and_one_keys_are_too_many() {
        let text = format!("<Delete>{}</Delete>", "<Object><Key>k</Key></Object>".repeat(1001));

        assert!(parse(text.as_bytes()).is_err());
        assert!(parse(b"<Delete/>").is_err());
    }
}
