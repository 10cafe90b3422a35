//! The DeleteObjects operation, which deletes up to 1,000 keys and reports a separate result for
//! each.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};

use crate::catalog::{DeletionRequest, DeletionResult, VersionId, WriteCondition};
use crate::replication::ServiceLevel;
use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::conditions::likeness;
use crate::s3::request::{Request, to_key};
use crate::s3::xml::{self, Element, Shape, Xml};

use super::locks;
use super::version;

const KEYS_MAX: usize = 1000;
/// Size limit for the document. It fits 1,000 fully escaped keys of 1,024 bytes with their markup.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 8 << 20;
const SHAPE: Shape = Shape::of(
    "Delete",
    &[
        Shape::text("Quiet"),
        Shape::of(
            "Object",
            &[
                Shape::text("Key"),
                Shape::text("VersionId"),
                Shape::text("ETag"),
                Shape::text("LastModifiedTime"),
                Shape::text("Size"),
            ],
        )
        .list(),
    ],
);
/// Number of keys that are deleted concurrently.
const CONCURRENCY: usize = 16;

/// The DeleteObjects operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct DeleteObjects;

pub(super) struct Victim {
    key: String,
    version: Option<VersionId>,
    /// The required ETag, exactly as the client sent it.
    etag: Option<String>,
    condition: WriteCondition,
    refusal: Option<S3Error>,
}

/// The result of deleting one entry.
struct Deleted {
    victim: Victim,
    result: Result<DeletionResult, S3Error>,
}

impl DeleteObjects {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        if !body.promise.has_checksum() {
            let message = "Missing required header for this request: Content-MD5";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let (victims, quiet) = parse(&document)?;
        let deleted = stream::iter(by_key(victims)).map(|victims| delete_in_turn(&call, victims));
        let deleted = deleted.buffer_unordered(CONCURRENCY).flat_map(stream::iter);
        let deleted: BTreeMap<usize, Deleted> = deleted.collect().await;
        let mut xml = Xml::document("DeleteResult");
        let mut worst = None;
        for Deleted { victim, result } in deleted.into_values() {
            match result {
                Ok(removal) => {
                    let served = removal.served;
                    // The response is marked as degraded if any deletion was degraded.
                    let before = worst.is_some_and(|worst: ServiceLevel| worst.degraded);
                    worst = Some(ServiceLevel { degraded: served.degraded || before, ..served });
                    if !quiet {
                        tell_deleted(&mut xml, &victim, &removal);
                    }
                }
                Err(error) => {
                    xml.open("Error");
                    name(&mut xml, &victim);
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

fn tell_deleted(xml: &mut Xml, victim: &Victim, removal: &DeletionResult) {
    xml.open("Deleted");
    name(xml, victim);
    if removal.is_marker {
        let marker = removal.version.map(|version| version.to_string()).unwrap_or_default();
        xml.value("DeleteMarker", true).text("DeleteMarkerVersionId", &marker);
    }
    xml.close();
}

fn name(xml: &mut Xml, victim: &Victim) {
    xml.text("Key", &victim.key);
    if let Some(version) = &victim.version {
        xml.text("VersionId", &version.to_string());
    }
}

/// Groups the entries by key. Each group is indexed by position in the document.
fn by_key(victims: Vec<Victim>) -> Vec<BTreeMap<usize, Victim>> {
    let mut keys: BTreeMap<String, BTreeMap<usize, Victim>> = BTreeMap::new();
    for (place, victim) in victims.into_iter().enumerate() {
        keys.entry(victim.key.clone()).or_default().insert(place, victim);
    }
    keys.into_values().collect()
}

/// Deletes the entries of one key sequentially. Concurrent deletes of the same key would conflict
/// and retry.
async fn delete_in_turn(call: &Call, victims: BTreeMap<usize, Victim>) -> BTreeMap<usize, Deleted> {
    let mut deleted = BTreeMap::new();
    for (place, victim) in victims {
        let result = try_delete(call, &victim).await;
        deleted.insert(place, Deleted { victim, result });
    }
    deleted
}

async fn try_delete(call: &Call, victim: &Victim) -> Result<DeletionResult, S3Error> {
    if let Some(refusal) = &victim.refusal {
        return Err(refusal.clone());
    }
    let key = to_key(&victim.key)?;
    let deletion = DeletionRequest {
        version: victim.version,
        condition: victim.condition.clone(),
        bypass: locks::bypass(call, &victim.key, victim.version),
        ..DeletionRequest::default()
    };
    let bucket = call.access.bucket_for(&victim.key, victim.version, victim.etag.as_deref())?;
    let (condition, version) = (&victim.condition, victim.version);
    call.access.check_condition(call.catalog(), &key, condition, version).await?;
    Ok(call.catalog().delete_object(bucket, &key, deletion).await?)
}

pub(super) fn parse(document: &[u8]) -> Result<(Vec<Victim>, bool), S3Error> {
    let root = xml::parse(document, &SHAPE)?;
    let quiet = root.child("Quiet").is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    let victims: Vec<Victim> = root.all("Object").map(victim).collect::<Result<_, _>>()?;
    if victims.is_empty() || victims.len() > KEYS_MAX {
        return Err(Code::MalformedXml.into());
    }
    Ok((victims, quiet))
}

fn victim(object: &Element) -> Result<Victim, S3Error> {
    let key = object.child("Key").ok_or(Code::MalformedXml)?.to_owned();
    let version = object.child("VersionId").filter(|version| !version.is_empty());
    let child = |name| object.child(name);
    let condition = likeness(child("ETag"), child("Size"), child("LastModifiedTime"));
    let version = version.map(version::parse).transpose();
    let refusal = condition.as_ref().err().or(version.as_ref().err()).cloned();
    let (condition, version) = (condition.unwrap_or_default(), version.unwrap_or_default());
    let etag = child("ETag").map(str::to_owned);
    Ok(Victim { key, version, etag, condition, refusal })
}

#[cfg(test)]
mod tests {
    use super::{by_key, parse};
    use crate::catalog::{ExpectedAttributes, WriteCondition};

    #[test]
    fn keys_keep_their_white_space_and_have_conditions_of_their_own() {
        let text = b"<Delete><Quiet>true</Quiet><Object><Key> a </Key></Object>\
                     <Object><Key>b</Key><ETag>x</ETag></Object></Delete>";

        let (victims, quiet) = parse(text).unwrap();

        assert!(quiet);
        assert_eq!(victims[0].key, " a ");
        assert!(victims[0].condition.is_always() && victims[0].refusal.is_none());
        let seen = ExpectedAttributes { etag: Some("x".into()), ..ExpectedAttributes::default() };
        assert_eq!(victims[1].condition, WriteCondition::Like(seen));
    }

    #[test]
    fn what_is_named_of_one_key_is_deleted_in_its_order() {
        let objects = ["b", "a", "b", "b"].map(|key| format!("<Object><Key>{key}</Key></Object>"));
        let (victims, _) =
            parse(format!("<Delete>{}</Delete>", objects.concat()).as_bytes()).unwrap();

        let turns = by_key(victims).into_iter().map(|victims| victims.into_keys().collect());

        assert_eq!(turns.collect::<Vec<Vec<usize>>>(), [vec![1], vec![0, 2, 3]]);
    }

    #[test]
    fn a_thousand_and_one_keys_are_too_many() {
        let text = format!("<Delete>{}</Delete>", "<Object><Key>k</Key></Object>".repeat(1001));

        assert!(parse(text.as_bytes()).is_err());
        assert!(parse(b"<Delete/>").is_err());
    }
}
