//! Admission limits of the S3 frontend. They keep a slow caller from starving the others, and they
//! bound the memory used by request documents (XML or JSON bodies that are buffered in full).

use std::sync::Arc;

use quorate_base::env::Clock;
use quorate_catalog::STREAMED_BODY_KIB;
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

/// The name of the units of body memory in error messages.
const BODY_UNITS: &str = "KiB of uploads";

/// Maximum number of event listeners on one node.
const LISTENERS_MAX: usize = 512;

/// Limits on the concurrent listeners, forms, uploads and documents of one node.
pub(crate) struct Admission {
    forms: Slots,
    listeners: Arc<PermitPool<OwnerId>>,
    uploads: Arc<PermitPool<OwnerId>>,
    body_kib: Arc<PermitPool<OwnerId>>,
    document_bytes: Arc<PermitPool<OwnerId>>,
}

/// The permits for one upload: a request slot and, unless the body is small, its memory.
pub(crate) struct BodyPermit {
    _request: Permit<OwnerId>,
    memory: Option<Permit<OwnerId>>,
}

impl BodyPermit {
    /// Returns whether the upload must call [`BodyPermit::wait_for_memory`] before it starts.
    pub(crate) fn is_queued(&self) -> bool {
        self.memory.as_ref().is_some_and(Permit::is_queued)
    }

    /// Waits until earlier uploads of the caller have released enough memory.
    ///
    /// # Errors
    /// Returns `SlowDown` if those uploads do not finish.
    pub(crate) async fn wait_for_memory(&self, clock: &dyn Clock) -> Result<(), S3Error> {
        let Some(memory) = &self.memory else { return Ok(()) };
        memory.wait_for_turn(clock).await.map_err(|error| slow_down(&error, BODY_UNITS))
    }
}

impl Admission {
    /// Creates the limits for a node that accepts `requests_max` concurrent requests and
    /// `bodies_max` concurrent streamed bodies.
    pub(crate) fn new(requests_max: usize, bodies_max: usize) -> Self {
        let pool = |capacity, total_max| PermitPool::new(share_of_one_caller(capacity), total_max);
        let admission = Self {
            forms: Slots::default(),
            // The listener limits the total number of requests, and the catalog limits the total
            // memory of bodies.
            uploads: pool(requests_max, usize::MAX),
            body_kib: PermitPool::new(
                share_of_one_caller(bodies_max).saturating_mul(STREAMED_BODY_KIB),
                usize::MAX,
            ),
            listeners: pool(LISTENERS_MAX, LISTENERS_MAX),
            document_bytes: pool(DOCUMENTS_BYTES_MAX, DOCUMENTS_BYTES_MAX),
        };
        admission.set_requests_max(requests_max);
        admission
    }

    /// Adapts the limits to a node that accepts `requests_max` concurrent requests.
    pub(crate) fn set_requests_max(&self, requests_max: usize) {
        self.forms.set_limit((requests_max / REQUESTS_PER_FORM).max(1));
        self.uploads.set_limits(share_of_one_caller(requests_max), usize::MAX);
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

    /// Admits an upload by `caller` that reserves `kib` KiB of memory, or queues for them. The pool
    /// `shared` replaces this node's own, if the nodes of a server have one.
    ///
    /// # Errors
    /// Returns `SlowDown` if the caller has too many uploads in progress.
    pub(crate) fn admit_body(
        &self,
        caller: &Caller,
        kib: usize,
        shared: Option<&Arc<PermitPool<OwnerId>>>,
    ) -> Result<BodyPermit, S3Error> {
        let _request = acquire(&self.uploads, caller, 1, "uploads")?;
        let pool = shared.unwrap_or(&self.body_kib);
        let memory = (kib > 0).then(|| pool.enqueue(caller.writer(), kib)).transpose();
        Ok(BodyPermit { _request, memory: memory.map_err(|error| slow_down(&error, BODY_UNITS))? })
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

    use super::{Admission, STREAMED_BODY_KIB};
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
        let take = |caller: Caller| admission.admit_body(&caller, STREAMED_BODY_KIB, None).unwrap();
        let mut slow: Vec<_> = (0..3).map(|_| take(caller("slow"))).collect();

        let fourth = take(caller("slow"));

        assert!(fourth.is_queued());
        assert!(!take(caller("other")).is_queued() && !take(Caller::Anonymous).is_queued());
        slow.pop();
        assert!(!fourth.is_queued());
    }

    #[test]
    fn small_bodies_count_as_uploads_but_not_as_large_bodies() {
        let admission = Admission::new(8, 4);
        let take = |owner, kib| admission.admit_body(&caller(owner), kib, None);
        let _large: Vec<_> = (0..3).map(|_| take("many", STREAMED_BODY_KIB).unwrap()).collect();
        assert!(take("many", 1).unwrap().is_queued());

        let _small: Vec<_> = (0..3).map(|_| take("many", 0).unwrap()).collect();

        assert!(take("many", 0).is_err() && take("other", 0).is_ok());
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
