//! Downloads of several objects as one ZIP archive.
//!
//! A browser cannot add the session header to a download, so a download has two steps. The session
//! first posts its selection. The node lists the selected folders and returns a URL with a random
//! ticket. The browser then requests that URL, and [`archive_stream`] sends
//! the archive.
//!
//! # Invariants
//! 1. A ticket works once, for a minute, and only while its session exists.
//! 2. Every listing and every read is a separate S3 request, which the S3 API authorizes and the
//!    audit log records.
//! 3. The number of archives and the number of objects in each archive are bounded.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{FromRequest as _, Path, Request, State};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_access::audit::{self, Api};
use quorate_base::env::Monotonic;
use quorate_network::client::{elements, target};
use quorate_network::signature::percent;
use quorate_registry::OwnerId;

use super::archive_stream::{self, Member};
use super::entry_names::entry_names;
use super::error::ConsoleError;
use super::frontend::ConsoleState;
use super::s3_reader::S3Reader;
use super::sessions::{Principal, SecretHash};

/// Maximum size of a selection in bytes.
pub(super) const SELECTION_BYTES_MAX: usize = 512 << 10;
/// Maximum number of objects and folders in a selection.
const SELECTED_MAX: usize = 1_000;
/// Maximum number of objects in an archive.
const OBJECTS_MAX: usize = 50_000;
/// Maximum total size of the keys in an archive, in bytes.
const KEY_BYTES_MAX: usize = 6 << 20;
/// Maximum size of one page of a listing in bytes: 1,000 percent-encoded keys with their metadata.
const PAGE_BYTES_MAX: usize = 4 << 20;
/// Maximum number of archives that a node prepares or sends at once. Operators have their own limit.
const ARCHIVES_MAX: usize = 12;
/// Maximum number of such archives for one account, or for all operators.
const ARCHIVES_PER_ACCOUNT_MAX: usize = 4;
/// Time within which the browser must start the download.
const TICKET_LIFETIME: Duration = Duration::from_secs(60);

/// The objects and folders that a user selected in one folder.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    bucket: String,
    /// The folder, which entry names omit.
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    objects: Vec<SelectedObject>,
    /// Prefixes whose current objects are all included.
    #[serde(default)]
    folders: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SelectedObject {
    key: String,
    version: Option<String>,
}

#[derive(Serialize)]
pub(super) struct ArchiveLink {
    url: String,
    /// The number of selected objects.
    objects: usize,
}

/// A share of the archive limits, which is held until it is dropped. It names the account, or
/// `None` for an operator.
pub(super) type Slot = Arc<Option<OwnerId>>;

/// An archive whose download has not started.
struct Ticket {
    reader: S3Reader,
    members: Vec<Member>,
    slot: Slot,
    expires: Monotonic,
}

/// The archives of one node.
#[derive(Default)]
pub(super) struct Archives {
    tickets: Mutex<BTreeMap<SecretHash, Ticket>>,
    slots: Mutex<Vec<Weak<Option<OwnerId>>>>,
}

impl Archives {
    fn reserve(&self, principal: &Principal, now: Monotonic) -> Result<Slot, ConsoleError> {
        self.tickets.lock().retain(|_, ticket| ticket.expires > now);
        let account = match principal {
            Principal::Operator(_) | Principal::Administrator(_) => None,
            Principal::Key(key) => Some(key.account.clone()),
        };
        let mut slots = self.slots.lock();
        slots.retain(|slot| slot.strong_count() > 0);
        let own = slots.iter().filter_map(Weak::upgrade).filter(|slot| **slot == account).count();
        if own >= ARCHIVES_PER_ACCOUNT_MAX || (account.is_some() && slots.len() >= ARCHIVES_MAX) {
            return Err(ConsoleError::TooManyArchives);
        }
        let slot = Arc::new(account);
        slots.push(Arc::downgrade(&slot));
        Ok(slot)
    }
}

/// The objects of an archive, while they are being listed.
#[derive(Default)]
struct Contents {
    objects: Vec<SelectedObject>,
    key_bytes: usize,
}

impl Contents {
    fn add(&mut self, object: SelectedObject) -> Result<(), ConsoleError> {
        self.key_bytes += object.key.len();
        self.objects.push(object);
        if self.objects.len() > OBJECTS_MAX || self.key_bytes > KEY_BYTES_MAX {
            return Err(ConsoleError::Invalid(format!(
                "cannot create the archive, because it would have more than {OBJECTS_MAX} objects \
                 or {} MiB of keys; select fewer folders, or use 'aws s3 sync'",
                KEY_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    async fn add_folder(&mut self, reader: &S3Reader, prefix: &str) -> Result<(), ConsoleError> {
        let unreadable = || ConsoleError::Unavailable(format!("cannot list the folder '{prefix}'"));
        let mut token = None::<String>;
        loop {
            let mut query = vec![("list-type", "2"), ("encoding-type", "url"), ("prefix", prefix)];
            query.extend(token.as_deref().map(|token| ("continuation-token", token)));
            let response = reader.get(&target(&format!("/{}", reader.bucket()), &query)).await?;
            match response.status() {
                StatusCode::OK => {}
                StatusCode::FORBIDDEN => return Err(ConsoleError::ListingDenied(prefix.into())),
                StatusCode::NOT_FOUND => {
                    return Err(ConsoleError::NoBucket(reader.bucket().into()));
                }
                _ => return Err(unreadable()),
            }
            let page = axum::body::to_bytes(response.into_body(), PAGE_BYTES_MAX).await;
            let page = page.map_err(|_| unreadable())?;
            let page = String::from_utf8_lossy(&page);
            for key in elements(&page, "Key") {
                let key = percent::decode_query(&key).map_err(|_| unreadable())?;
                self.add(SelectedObject { key, version: None })?;
            }
            token = elements(&page, "NextContinuationToken").pop();
            if token.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns the named entries in reverse order. The archive ends with the report of omitted
    /// objects, which has no key.
    fn into_members(mut self, prefix: &str) -> Vec<Member> {
        // The object that represents the folder itself would have an empty name.
        self.objects.retain(|object| object.key != prefix);
        let keys = self.objects.iter().map(|it| it.key.strip_prefix(prefix).unwrap_or(&it.key));
        let names = entry_names(keys.chain([archive_stream::REPORT_NAME]));
        self.objects.push(SelectedObject { key: String::new(), version: None });
        let members = self.objects.into_iter().zip(names);
        members.map(|(it, name)| Member { key: it.key, version: it.version, name }).rev().collect()
    }
}

/// Lists the selected objects and returns the URL of their archive.
pub(super) async fn create(
    State(state): State<Arc<ConsoleState>>,
    principal: Principal,
    request: Request,
) -> Result<Json<ArchiveLink>, ConsoleError> {
    audit::operation(Api::Console, "CreateArchive");
    let (parts, body) = request.into_parts();
    let selection = Json::<Selection>::from_request(Request::from_parts(parts.clone(), body), &());
    let Json(Selection { bucket, prefix, objects, folders }) =
        selection.await.map_err(|error| ConsoleError::Invalid(error.body_text()))?;
    audit::object(&bucket, &prefix);
    if !(1..=SELECTED_MAX).contains(&(objects.len() + folders.len()))
        || objects.iter().any(|object| !(1..=1_024).contains(&object.key.len()))
    {
        return Err(ConsoleError::Invalid(format!(
            "select 1 to {SELECTED_MAX} objects or folders, whose keys have 1 to 1024 bytes"
        )));
    }
    let clock = Arc::clone(&state.config.clock);
    let slot = state.archives.reserve(&principal, clock.uptime())?;
    let reader = S3Reader::new(&state, &parts, bucket)?;
    let mut contents = Contents::default();
    objects.into_iter().try_for_each(|object| contents.add(object))?;
    for folder in &folders {
        contents.add_folder(&reader, folder).await?;
    }
    let members = contents.into_members(&prefix);
    let (objects, expires) = (members.len() - 1, clock.uptime() + TICKET_LIFETIME);
    let entropy = &state.config.entropy;
    let id = hex::encode([entropy.next_id(), entropy.next_id()].concat());
    let ticket = Ticket { reader, members, slot, expires };
    state.archives.tickets.lock().insert(SecretHash::of(&id), ticket);
    Ok(Json(ArchiveLink { url: format!("/console/archive/{id}"), objects }))
}

/// Consumes a ticket and sends its archive.
pub(super) async fn download(
    State(state): State<Arc<ConsoleState>>,
    Path(id): Path<String>,
) -> Result<Response, ConsoleError> {
    audit::operation(Api::Console, "DownloadArchive");
    let ticket = state.archives.tickets.lock().remove(&SecretHash::of(&id));
    let ticket = ticket.filter(|ticket| ticket.expires > state.config.clock.uptime());
    let Ticket { reader, members, slot, .. } = ticket.ok_or(ConsoleError::NoTicket)?;
    audit::object(reader.bucket(), "");
    state.note_principal(&reader.principal()?);
    let headers =
        [(header::CONTENT_TYPE, "application/zip"), (header::CONTENT_DISPOSITION, "attachment")];
    let body = Body::from_stream(archive_stream::stream(reader, members, slot));
    Ok((headers, body).into_response())
}
