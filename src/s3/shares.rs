//! What one caller may take of what all callers of a node share: nobody shuts out the others by
//! being slow, and documents do not take more memory than there is for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::catalog::is_small_body;
use crate::directory::OwnerId;

use super::access::caller::Caller;
use super::error::{Code, S3Error};

/// One of so many requests may be a form of which nobody knows yet who sends it.
const REQUESTS_PER_FORM: usize = 8;
/// Memory for documents that requests bring, all together.
const DOCUMENTS_BYTES_MAX: usize = 64 << 20;
/// So long a document fits beside every request, and is not counted.
const DOCUMENT_BYTES_FREE: usize = 64 << 10;

/// The shares of callers.
pub(crate) struct Shares {
    forms: Semaphore,
    uploads: Arc<Pool>,
    bodies: Arc<Pool>,
    documents: Arc<Pool>,
}

/// Something of which all callers take, by whose credential takes it.
struct Pool {
    what: &'static str,
    /// So much for one of them.
    of_one: usize,
    /// So much for all of them.
    of_all: usize,
    taken: Mutex<BTreeMap<OwnerId, usize>>,
}

/// What a body takes: a request, and memory unless it is small.
pub(crate) struct BodyShare {
    _request: Share,
    _memory: Option<Share>,
}

/// Something that is taken as long as this is held.
pub(crate) struct Share {
    pool: Arc<Pool>,
    caller: OwnerId,
    amount: usize,
}

impl Shares {
    /// Shares of so many requests, and of so many bodies on their way in.
    pub(crate) fn new(requests_max: usize, bodies_max: usize) -> Self {
        let pool = |what, most: usize, of_all| {
            // A quarter is left to others; a cluster that serves one application hardly misses it.
            Arc::new(Pool { what, of_one: most - most / 4, of_all, taken: Mutex::default() })
        };
        let forms = Semaphore::new((requests_max / REQUESTS_PER_FORM).max(1));
        // The listener counts the requests of all, and the catalogue their bodies.
        let uploads = pool("uploads", requests_max, usize::MAX);
        let bodies = pool("bodies", bodies_max, usize::MAX);
        let documents = pool("bytes of documents", DOCUMENTS_BYTES_MAX, DOCUMENTS_BYTES_MAX);
        Self { forms, uploads, bodies, documents }
    }

    /// Room for a form while its fields are read.
    ///
    /// # Errors
    /// SlowDown.
    pub(crate) fn form(&self) -> Result<SemaphorePermit<'_>, S3Error> {
        self.forms.try_acquire().map_err(|_| Code::SlowDown.into())
    }

    /// Room for a body that `caller` sends, of that length if it is known.
    ///
    /// # Errors
    /// SlowDown.
    pub(crate) fn body(&self, caller: &Caller, length: Option<u64>) -> Result<BodyShare, S3Error> {
        let memory = (!is_small_body(length)).then(|| self.bodies.take(caller, 1));
        Ok(BodyShare { _memory: memory.transpose()?, _request: self.uploads.take(caller, 1)? })
    }

    /// Room for a document that `caller` sends, of that length if it is known, unless it is small.
    /// More than `longest` is never read of it, and as much if it does not say how long it is.
    ///
    /// # Errors
    /// SlowDown.
    pub(crate) fn document(
        &self,
        caller: &Caller,
        length: Option<u64>,
        longest: usize,
    ) -> Result<Option<Share>, S3Error> {
        let told = length.and_then(|length| usize::try_from(length).ok());
        let length = told.map_or(longest, |told| told.min(longest));
        if length <= DOCUMENT_BYTES_FREE {
            return Ok(None);
        }
        self.documents.take(caller, length).map(Some)
    }
}

impl Pool {
    fn take(self: &Arc<Self>, caller: &Caller, amount: usize) -> Result<Share, S3Error> {
        let caller = caller.writer();
        let mut taken = self.taken.lock();
        let own = taken.get(&caller).copied().unwrap_or_default();
        let all: usize = taken.values().sum();
        let (count, whose) = match () {
            () if own + amount > self.of_one => (own, " of this credential"),
            () if all + amount > self.of_all => (all, ""),
            () => {
                taken.insert(caller.clone(), own + amount);
                return Ok(Share { pool: Arc::clone(self), caller, amount });
            }
        };
        let message = format!("{count} {}{whose} are on their way in", self.what);
        Err(S3Error::with(Code::SlowDown, message))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut taken = self.pool.taken.lock();
        let left = taken.get(&self.caller).map_or(0, |own| own.saturating_sub(self.amount));
        match left {
            0 => drop(taken.remove(&self.caller)),
            left => drop(taken.insert(self.caller.clone(), left)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::Shares;
    use crate::directory::{Credential, OwnerId};
    use crate::env::UnixMillis;
    use crate::s3::access::caller::Caller;
    use crate::s3::operation::Operation;
    use crate::s3::request::Request;

    fn caller(owner: &str) -> Caller {
        Caller::Signed(Arc::new(Credential {
            access_key_id: "QK".into(),
            secret_access_key: "hush".into(),
            owner: OwnerId(owner.into()),
            name: owner.into(),
            created: UnixMillis(0),
        }))
    }

    #[test]
    fn large_documents_of_all_callers_have_a_bound_and_small_ones_always_fit() {
        let shares = Shares::new(512, 128);
        let take = |owner, length| shares.document(&caller(owner), length, 8 << 20);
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
    fn a_document_that_does_not_say_its_length_counts_as_the_longest() {
        let shares = Shares::new(512, 128);
        let sent = http::Request::builder().method("POST").uri("/bucket?delete").body(()).unwrap();
        let request = Request::parse(sent.into_parts().0, &[]).unwrap();
        let longest = Operation::parse(&request).unwrap().document_bytes_max();
        let take = || shares.document(&caller("slow"), None, longest);

        // One credential gets 48 MiB.
        let _taken: Vec<_> = (0..6).map(|_| take().unwrap()).collect();

        assert!(take().is_err());
    }

    #[test]
    fn one_credential_leaves_room_for_the_bodies_of_others() {
        let shares = Shares::new(8, 4);
        let mut slow: Vec<_> =
            (0..3).map(|_| shares.body(&caller("slow"), None).unwrap()).collect();

        assert!(shares.body(&caller("slow"), None).is_err());
        assert!(
            shares.body(&caller("other"), None).is_ok()
                && shares.body(&Caller::Anonymous, None).is_ok()
        );
        slow.pop();
        assert!(shares.body(&caller("slow"), None).is_ok());
    }

    #[test]
    fn small_bodies_take_no_place_of_larger_ones_and_leave_requests_to_others() {
        let shares = Shares::new(8, 4);
        let take = |owner, length| shares.body(&caller(owner), Some(length));
        let _large: Vec<_> = (0..3).map(|_| take("many", 1 << 20).unwrap()).collect();
        assert!(take("many", (64 << 10) + 1).is_err());

        let _small: Vec<_> = (0..3).map(|_| take("many", 64 << 10).unwrap()).collect();

        assert!(take("many", 1).is_err() && take("other", 1).is_ok());
    }

    #[test]
    fn forms_of_nobody_knows_whom_take_an_eighth_of_the_requests() {
        let shares = Shares::new(16, 4);
        let first = shares.form().unwrap();
        let _second = shares.form().unwrap();

        assert!(shares.form().is_err());
        drop(first);
        assert!(shares.form().is_ok());
    }
}
