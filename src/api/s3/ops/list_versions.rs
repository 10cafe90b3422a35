//! The ListObjectVersions operation.

use bytes::Bytes;

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::S3Error;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Dated, Lifetime};
use quorate_catalog::{ListVersions, ListedVersion, VersionEntry, VersionId, VersionsPage};
use quorate_cluster::tables::ServiceLevel;
use quorate_network::xml::Xml;

use super::listing::{self, Listing};
use super::version;

/// The parameters of ListObjectVersions.
#[derive(Debug)]
pub(crate) struct ListObjectVersions {
    listing: Listing,
    key_marker: String,
    version_marker: Option<VersionId>,
}

impl ListObjectVersions {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let text = |name: &str| request.query.get(name).filter(|marker| !marker.is_empty());
        let key_marker = text("key-marker").unwrap_or_default().to_owned();
        let version_marker = text("version-id-marker");
        if let Some(version) = version_marker
            && key_marker.is_empty()
        {
            let message = "A version-id marker cannot be specified without a key marker.";
            return Err(S3Error::argument("version-id-marker", version, message));
        }
        let version_marker =
            version_marker.map(|it| version::parse(it, request.version_syntax)).transpose()?;
        Ok(Self { listing: Listing::parse(request, "max-keys")?, key_marker, version_marker })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let page = self.page(&call).await?;
        let Self { listing, key_marker, .. } = self;
        let bucket = call.bucket()?;
        let mut xml = Xml::document("ListVersionsResult");
        listing.echo_parameters(&mut xml, bucket);
        xml.text("KeyMarker", &listing.encoding.encode(&key_marker));
        xml.text(
            "VersionIdMarker",
            call.request.query.get("version-id-marker").unwrap_or_default(),
        );
        xml.value("MaxKeys", listing.max).value("IsTruncated", page.next.is_some());
        if let Some((key, version)) = page.next {
            let key = String::from_utf8_lossy(&key);
            xml.text("NextKeyMarker", &listing.encoding.encode(&key));
            // Unlike a UUID, the internal name keeps its position after the version is deleted. It
            // does not select that version in other requests.
            if let Some(version) = version {
                xml.text("NextVersionIdMarker", &version.to_string());
            }
        }
        listing.encoding.declare(&mut xml);
        let mut prefixes = Vec::new();
        for entry in &page.entries {
            match entry {
                VersionEntry::CommonPrefix(prefix) => prefixes.push(prefix),
                VersionEntry::Version(version) => {
                    write_version(&mut xml, &listing, version);
                    listing::owner(&mut xml, "Owner", &call, &version.head.settings)?;
                    xml.close();
                }
            }
        }
        listing.prefixes(&mut xml, prefixes.into_iter());
        let mut reply = reply::xml(xml);
        reply::served(&mut reply, page.served);
        Ok(reply)
    }

    async fn page(&self, call: &Call) -> Result<VersionsPage, S3Error> {
        let bucket = call.bucket()?;
        if self.listing.max == 0 {
            // No read is needed, so report the bucket's consistency level.
            let served = ServiceLevel { level: bucket.level, degraded: false };
            return Ok(VersionsPage { entries: Vec::new(), next: None, served });
        }
        let request = ListVersions {
            prefix: Bytes::from(self.listing.prefix.clone()),
            delimiter: self.listing.delimiter.clone().map(Bytes::from),
            after_key: Bytes::from(self.key_marker.clone()),
            after_version: self.version_marker,
            max: self.listing.max,
        };
        Ok(call.catalog().list_versions(bucket, &request).await?)
    }
}

/// Opens the element for a version or delete marker and writes its fields. The caller closes the
/// element.
fn write_version(xml: &mut Xml, listing: &Listing, version: &ListedVersion) {
    let record = &version.head;
    xml.open(if version.is_marker { "DeleteMarker" } else { "Version" });
    xml.text("Key", &listing.encoding.encode(record.key.as_str()));
    xml.text("VersionId", &version.id.shown()).value("IsLatest", version.is_latest);
    if version.is_marker {
        xml.text("LastModified", &dates::iso_seconds(record.modified));
    } else {
        listing::write_object_fields(xml, record);
        xml.text("StorageClass", record.class.reported().name());
    }
    let Lifetime { created, deleted, absence } = version.lifetime();
    let arrival = |it: Dated| Some(it.arrived).filter(|arrived| *arrived != it.stated);
    for (name, second) in [
        ("QuorateArrived", arrival(created)),
        ("QuorateDeleted", deleted.map(|it| it.stated)),
        ("QuorateDeletionArrived", deleted.and_then(arrival)),
        ("QuorateAbsentFrom", absence.map(|it| it[0])),
        ("QuorateAbsentUntil", absence.map(|it| it[1])),
    ] {
        if let Some(second) = second {
            xml.text(name, &dates::iso_seconds(UnixMillis(second * 1_000)));
        }
    }
}
