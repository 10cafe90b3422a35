//! Admission limits of the S3 frontend. They keep a slow caller from starving the others, and they
//! bound the memory used by request documents (XML or JSON bodies that are buffered in full).

use std::sync::Arc;

use quorate_access::rate_limit::{Sender, Share, ShareExceeded, Shares};
use quorate_catalog::STREAMED_BODY_KIB;
use quorate_cluster::tables::Outcome;
use quorate_network::http::admission::{Permit, PermitPool, PoolExhausted};
use quorate_network::http::{Slot, Slots};
use quorate_registry::OwnerId;

use super::access::caller::Caller;
use super::error::{Code, S3Error};

/// Number of request slots per unauthenticated browser form. The node divides its request limit by
/// this number to obtain the limit on such forms.
const REQUESTS_PER_FORM: usize = 8;
/// Memory limit for the documents of all requests together.
const DOCUMENTS_BYTES_MAX: usize = 64 << 20;
/// Size up to which a document does not count towards [`DOCUMENTS_BYTES_MAX`].
const DOCUMENT_BYTES_FREE: usize = 64 << 10;

/// Maximum number of event listeners on one node or server.
const LISTENERS_MAX: usize = 512;

/// Limits on the concurrent listeners, forms, uploads and documents of one node or server.
pub(crate) struct Admission {
    forms: Slots,
    listeners: Arc<PermitPool<OwnerId>>,
    body_kib: Shares,
    document_bytes: Arc<PermitPool<OwnerId>>,
}

impl From<ShareExceeded> for S3Error {
    fn from(error: ShareExceeded) -> Self {
        let rejection =
            Self::with(Code::SlowDown, format!("Nothing was changed, because {error}."));
        Self { outcome: Some(Outcome::None), ..rejection }
    }
}

impl Admission {
    /// Creates the limits for a node that accepts `requests_max` concurrent requests and
    /// `bodies_max` concurrent streamed bodies.
    pub(crate) fn new(requests_max: usize, bodies_max: usize) -> Self {
        let pool = |capacity, total_max| PermitPool::new(share_of_one_caller(capacity), total_max);
        let admission = Self {
            forms: Slots::default(),
            // The catalog limits the total memory of bodies.
            body_kib: Shares::new(bodies_max, STREAMED_BODY_KIB),
            listeners: pool(LISTENERS_MAX, LISTENERS_MAX),
            document_bytes: pool(DOCUMENTS_BYTES_MAX, DOCUMENTS_BYTES_MAX),
        };
        admission.set_requests_max(requests_max);
        admission
    }

    /// Adapts the limits to a node that accepts `requests_max` concurrent requests.
    pub(crate) fn set_requests_max(&self, requests_max: usize) {
        self.forms.set_limit((requests_max / REQUESTS_PER_FORM).max(1));
    }

    /// Admits a browser form. The caller holds the permit while it reads the form's fields.
    ///
    /// # Errors
    /// Returns `SlowDown` if too many forms are being read.
    pub(crate) fn admit_form(&self) -> Result<Slot, S3Error> {
        self.forms.try_acquire().ok_or_else(|| Code::SlowDown.into())
    }

    /// Admits an event listener, which holds the permit until it disconnects.
    ///
    /// # Errors
    /// Returns `SlowDown` if the caller's account or the node has too many listeners.
    pub(crate) fn admit_listener(&self, caller: &Caller) -> Result<Permit<OwnerId>, S3Error> {
        acquire(&self.listeners, caller, 1, "event listeners")
    }

    /// Reserves `kib` KiB of memory for an upload by `sender`, or queues for them. Returns `None` for
    /// a small body, which needs no permit.
    ///
    /// # Errors
    /// Returns `SlowDown` if too many uploads are waiting.
    pub(crate) fn admit_body(&self, sender: Sender, kib: usize) -> Result<Option<Share>, S3Error> {
        Ok((kib > 0).then(|| self.body_kib.enqueue(sender, kib)).transpose()?)
    }

    /// Reserves memory for a document of `length` bytes, capped at the read limit `length_max`. A
    /// document of unknown length counts as `length_max`. Returns `None` for a small document,
    /// which needs no permit.
    ///
    /// # Errors
    /// Returns `SlowDown` if the caller or the node has reached its memory limit for documents.
    pub(crate) fn admit_document(
        &self,
        caller: &Caller,
        length: Option<u64>,
        length_max: usize,
    ) -> Result<Option<Permit<OwnerId>>, S3Error> {
        let declared = length.and_then(|length| usize::try_from(length).ok());
        let length = declared.map_or(length_max, |declared| declared.min(length_max));
        if length <= DOCUMENT_BYTES_FREE {
            return Ok(None);
        }
        acquire(&self.document_bytes, caller, length, "bytes of request documents").map(Some)
    }
}

/// Reserves `units` of `pool` for `caller`. `resource` names the units in the error message.
fn acquire(
    pool: &Arc<PermitPool<OwnerId>>,
    caller: &Caller,
    units: usize,
    resource: &str,
) -> Result<Permit<OwnerId>, S3Error> {
    pool.try_acquire(caller.writer(), units).map_err(|error| slow_down(&error, resource))
}

fn slow_down(error: &PoolExhausted, resource: &str) -> S3Error {
    let (scope, usage) = match error.is_caller_limit {
        true => ("for this credential", error.caller_usage),
        false => ("on this node", error.total_usage),
    };
    let message = format!("Too many {resource} are in progress {scope} ({usage}). Retry later.");
    S3Error::with(Code::SlowDown, message)
}

/// Returns the part of a resource that one caller may use. A quarter is left to the others, so a
/// cluster that serves a single application loses little capacity.
const fn share_of_one_caller(capacity: usize) -> usize {
    capacity - capacity / 4
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Admission, STREAMED_BODY_KIB, Sender};
    use crate::s3::access::caller::Caller;
    use crate::s3::operation::Operation;
    use crate::s3::request::Request;
    use quorate_base::env::UnixMillis;
    use quorate_registry::{Credential, OwnerId};

    fn caller(owner: &str) -> Caller {
        Caller::Signed(Arc::new(
            Arc::new(Credential {
                access_key_id: "QK".into(),
                secret_access_key: "hush".into(),
                owner: OwnerId(owner.into()),
                name: owner.into(),
                created: UnixMillis(0),
            })
            .into(),
        ))
    }

    #[test]
    fn large_documents_share_a_memory_limit_and_small_ones_are_exempt() {
        let admission = Admission::new(512, 128);
        let take = |owner, length| admission.admit_document(&caller(owner), length, 8 << 20);
        let mib = |count: u64| Some(count << 20);

        let mut slow: Vec<_> = (0..6).map(|_| take("slow", mib(8)).unwrap()).collect();

        assert!(take("slow", None).is_err() && take("slow", Some(1_000)).is_ok());
        let _other = take("other", mib(5_000)).unwrap();
        let _third = take("third", mib(8)).unwrap();
        assert!(take("fourth", mib(1)).is_err());
        slow.pop();
        assert!(take("fourth", mib(8)).is_ok());
    }

    #[test]
    fn a_document_of_unknown_length_counts_as_the_maximum_length() {
        let admission = Admission::new(512, 128);
        let sent = http::Request::builder().method("POST").uri("/bucket?delete").body(()).unwrap();
        let request = Request::parse(sent.into_parts().0, &[]).unwrap();
        let longest = Operation::parse(&request).unwrap().document_bytes_max();
        let take = || admission.admit_document(&caller("slow"), None, longest);

        // One credential may use 48 MiB.
        let _taken: Vec<_> = (0..6).map(|_| take().unwrap()).collect();

        assert!(take().is_err());
    }

    #[test]
    fn one_credential_cannot_use_every_body_slot() {
        let admission = Admission::new(8, 4);
        let admit =
            |caller: Caller, kib| admission.admit_body(Sender::new(caller.principal(), None), kib);
        let take = |caller| admit(caller, STREAMED_BODY_KIB).unwrap().unwrap();
        let _slow: Vec<_> = (0..3).map(|_| take(caller("slow"))).collect();

        let fourth = take(caller("slow"));

        assert!(fourth.is_queued());
        assert!(!take(caller("other")).is_queued() && !take(Caller::Anonymous).is_queued());
        assert!(admit(caller("slow"), 0).unwrap().is_none(), "a small body needs no memory");
    }

    #[test]
    fn unauthenticated_forms_are_limited_to_an_eighth_of_the_requests() {
        let admission = Admission::new(16, 4);
        let first = admission.admit_form().unwrap();
        let _second = admission.admit_form().unwrap();

        assert!(admission.admit_form().is_err());
        drop(first);
        assert!(admission.admit_form().is_ok());
    }
}
