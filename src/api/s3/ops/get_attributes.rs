//! The GetObjectAttributes operation.

use crate::s3::access::permission::Action;
use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::features::encryption;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::types::Key;
use quorate_catalog::{Checksum, ObjectRecord};
use quorate_network::xml::Xml;

use super::get_object::check_version;
use super::version;

/// Maximum number of parts per page, as in AWS.
const PAGE_MAX: usize = 1000;
/// The attributes that a client can request.
const ATTRIBUTES: [&str; 5] = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"];

/// The parameters of GetObjectAttributes.
#[derive(Debug)]
pub(crate) struct GetObjectAttributes {
    key: Key,
    requested: Vec<&'static str>,
    max: usize,
    after: usize,
}

impl GetObjectAttributes {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        let mut requested = Vec::new();
        for value in request.headers.get_all("x-amz-object-attributes") {
            for name in value.to_str().unwrap_or_default().split(',').map(str::trim) {
                let known = ATTRIBUTES.into_iter().find(|known| *known == name);
                requested.push(known.ok_or_else(|| {
                    let message = "Invalid attribute name specified.";
                    S3Error::argument("x-amz-object-attributes", name, message)
                })?);
            }
        }
        if requested.is_empty() {
            let message = "The x-amz-object-attributes header specifying the attributes to be \
                           retrieved is either missing or empty";
            return Err(S3Error::argument("x-amz-object-attributes", "", message));
        }
        let max = number(request, "x-amz-max-parts")?.unwrap_or(PAGE_MAX).min(PAGE_MAX);
        let after = number(request, "x-amz-part-number-marker")?.unwrap_or(0);
        Ok(Self { key: request.key()?, requested, max, after })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let permit = call.access.target()?;
        if self.requested.contains(&"ObjectParts") {
            permit.learn_parts(call.catalog(), &self.key).await?;
        }
        let (mut record, served) = permit.read_record(call.catalog(), &self.key).await?;
        permit.check_action(Action::GetObject, &record.settings)?;
        let found = (permit, &self.key);
        encryption::unwrap_key(
            &call,
            found,
            &mut record.encryption,
            &encryption::OBJECT_KEY_HEADERS,
        )
        .await?;
        let mut xml = Xml::document("GetObjectAttributesResponse");
        let wants = |name: &str| self.requested.contains(&name);
        if wants("ETag") {
            // This is the only S3 document in which the ETag is not quoted.
            xml.text("ETag", &record.etag);
        }
        if wants("Checksum") && !record.checksums.is_empty() {
            let checksums: Vec<_> = record.checksums.iter().map(without_count).collect();
            xml.open("Checksum");
            reply::checksum_elements(&mut xml, &checksums);
            xml.close();
        }
        if wants("ObjectParts") && !record.parts.is_empty() {
            self.parts(&mut xml, &record);
        }
        if wants("StorageClass") {
            xml.text("StorageClass", record.class.reported().name());
        }
        if wants("ObjectSize") {
            xml.value("ObjectSize", record.size);
        }
        call.announce_read("Attributes", &record);
        let mut reply = reply::xml(xml);
        reply::last_modified(&mut reply, record.modified);
        version::add_header(&mut reply, &record);
        reply::served(&mut reply, served);
        Ok(reply)
    }

    fn parts(&self, xml: &mut Xml, record: &ObjectRecord) {
        let later = record.parts.iter().filter(|part| usize::from(part.number) > self.after);
        let page: Vec<_> = later.clone().take(self.max).collect();
        let last = page.last().map_or(self.after, |part| usize::from(part.number));
        xml.open("ObjectParts").value("PartsCount", record.parts.len());
        xml.value("PartNumberMarker", self.after).value("NextPartNumberMarker", last);
        xml.value("MaxParts", self.max).value("IsTruncated", later.count() > page.len());
        // AWS lists only the parts that have checksums.
        for part in page.iter().filter(|part| part.checksums().next().is_some()) {
            xml.open("Part").value("PartNumber", part.number).value("Size", part.size);
            for sum in part.checksums() {
                reply::part_checksum_element(xml, sum);
            }
            xml.close();
        }
        xml.close();
    }
}

/// Removes the part count suffix (`-N`) from a composite checksum. AWS omits the suffix only in
/// this operation.
fn without_count(sum: &Checksum) -> Checksum {
    let value = sum.value.split_once('-').map_or(sum.value.as_str(), |(value, _)| value);
    Checksum { value: value.to_owned(), ..sum.clone() }
}

fn number(request: &Request, name: &str) -> Result<Option<usize>, S3Error> {
    let Some(text) = request.header(name) else { return Ok(None) };
    let invalid = || S3Error::argument(name, text, format!("{name} must be a number"));
    text.parse().map(Some).map_err(|_| invalid())
}
