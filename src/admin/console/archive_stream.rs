//! The body of a ZIP download. It reads one object at a time, and only as fast as the browser
//! accepts the data.
//!
//! # Failure cases
//! - *The S3 API rejects the read of an object,* for example because a policy denies it or the
//!   object was deleted. The archive omits the object and names it in a report at its end.
//! - *An object is unavailable, its body breaks off, or the session ends.* The stream fails before
//!   the central directory, so the browser reports a failed download.

use std::io;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::try_unfold;
use http::header;
use http_body_util::BodyExt as _;

use quorate_base::env::log;
use quorate_network::client::elements;
use quorate_network::signature::{dates, percent};

use super::archives::Slot;
use super::s3_reader::S3Reader;
use super::zip::{OpenEntry, ZipWriter};

/// Name of the entry that lists the omitted objects. An archive has it only if it omits any.
pub(super) const REPORT_NAME: &str = "NOT-INCLUDED.txt";
const REPORT_HEADING: &str = "These objects could not be read and are not in this archive:\n\n";
/// Maximum size of an S3 error document in bytes.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// One entry of an archive.
pub(super) struct Member {
    /// The object key, which is empty for the report.
    pub(super) key: String,
    pub(super) version: Option<String>,
    /// The name in the archive.
    pub(super) name: String,
}

struct Archive {
    reader: S3Reader,
    /// The members that remain, in reverse order.
    members: Vec<Member>,
    /// The writer, until the central directory has been sent.
    writer: Option<ZipWriter>,
    current: Option<(OpenEntry, Body)>,
    /// One line for each omitted object.
    omitted: String,
    _slot: Slot,
}

/// Returns the bytes of an archive of `members`, which are in reverse order.
pub(super) fn stream(
    reader: S3Reader,
    members: Vec<Member>,
    slot: Slot,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    let writer = Some(ZipWriter::default());
    let archive =
        Archive { reader, members, writer, current: None, omitted: String::new(), _slot: slot };
    try_unfold(Box::new(archive), |mut archive| async move {
        let chunk = archive.next_chunk().await;
        let chunk = chunk.inspect_err(|error| log::debug!(%error, "archive download failed"))?;
        Ok(chunk.map(|chunk| (chunk, archive)))
    })
}

impl Archive {
    async fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        if let Some((entry, body)) = &mut self.current {
            while let Some(frame) = body.frame().await {
                if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
                    entry.update(&data);
                    return Ok(Some(data));
                }
            }
            if !entry.is_complete() {
                return Err(io::Error::other("an object's body differs from its declared length"));
            }
            let descriptor = self.writer.as_mut().map(|writer| writer.end_entry(entry));
            self.current = None;
            return Ok(descriptor);
        }
        while let Some(member) = self.members.pop() {
            if let Some((entry, body)) = self.open(member).await? {
                let header = self.writer.as_mut().map(|writer| writer.begin_entry(&entry));
                self.current = Some((entry, body));
                return Ok(header);
            }
        }
        Ok(self.writer.take().map(ZipWriter::finish))
    }

    /// Starts reading a member. Returns `None` if the archive omits the member.
    async fn open(&mut self, member: Member) -> io::Result<Option<(OpenEntry, Body)>> {
        let Member { key, version, name } = member;
        if key.is_empty() {
            let report = format!("{REPORT_HEADING}{}", self.omitted);
            let entry = OpenEntry::new(name, self.reader.now(), report.len() as u64);
            return Ok((!self.omitted.is_empty()).then(|| (entry, Body::from(report))));
        }
        let mut target = format!("/{}/", self.reader.bucket());
        percent::encode_component(&mut target, &key);
        if let Some(version) = &version {
            target.push_str("?versionId=");
            percent::encode_component(&mut target, version);
        }
        let response = self.reader.get(&target).await.map_err(io::Error::other)?;
        let (parts, body) = response.into_parts();
        if parts.status.is_client_error() {
            let document = to_bytes(body, ERROR_BYTES_MAX).await.unwrap_or_default();
            let code = elements(&String::from_utf8_lossy(&document), "Code").pop();
            let code = code.unwrap_or_else(|| parts.status.to_string());
            self.omitted.push_str(&format!("{name}: {code}\n"));
            return Ok(None);
        }
        let text = |name: header::HeaderName| parts.headers.get(name)?.to_str().ok();
        let size = text(header::CONTENT_LENGTH).and_then(|size| size.parse::<u64>().ok());
        let size = size.filter(|_| parts.status.is_success()).ok_or_else(|| {
            io::Error::other(format!("the S3 API returned {} for an object", parts.status))
        })?;
        if name.ends_with('/') && size > 0 {
            self.omitted.push_str(&format!("{name}: the object has data, but a folder's name\n"));
            return Ok(None);
        }
        let modified = text(header::LAST_MODIFIED).and_then(dates::parse_http).unwrap_or_default();
        Ok(Some((OpenEntry::new(name, modified, size), body)))
    }
}
