//! The queue in front of body encryption. Each Argon2id derivation needs 64 MiB and a core for
//! about a tenth of a second, so a node runs one at a time, on a blocking thread.
//!
//! # Invariants
//! 1. At most one derivation runs, even if the client that requested it has disconnected.
//! 2. The queue is bounded, and one account cannot fill it.
//! 3. A request joins the queue before it changes anything, so a full queue never loses the
//!    response to a completed change.

use std::sync::Arc;

use tokio::sync::Semaphore;

use quorate_base::env::{Entropy, Tasks, blocking};
use quorate_network::http::admission::{Permit, PermitPool};
use quorate_registry::OwnerId;

use super::error::{ApiError, Code};
use quorate_minio::admin_cipher::{EncryptionError, Header, Suite};

/// Maximum number of requests in the queue.
const REQUESTS_MAX: usize = 64;
/// Maximum number of requests of one account in the queue.
const ACCOUNT_REQUESTS_MAX: usize = 16;

/// The queue of a node or a server.
pub(super) struct CipherQueue {
    entropy: Arc<dyn Entropy>,
    running: Arc<Semaphore>,
    places: Arc<PermitPool<OwnerId>>,
}

/// A request's place in the queue, which lets the request decrypt and encrypt bodies.
pub(super) struct Ticket<'a> {
    queue: &'a CipherQueue,
    tasks: &'a Arc<dyn Tasks>,
    _place: Permit<OwnerId>,
}

impl CipherQueue {
    pub(super) fn new(entropy: Arc<dyn Entropy>) -> Self {
        let places = PermitPool::new(ACCOUNT_REQUESTS_MAX, REQUESTS_MAX);
        Self { entropy, running: Arc::new(Semaphore::new(1)), places }
    }

    /// Admits an authorized request of `account`.
    ///
    /// # Errors
    /// Returns `SlowDown` if the queue or the account's share of the queue is full.
    pub(super) fn join<'a>(
        &'a self,
        account: &OwnerId,
        tasks: &'a Arc<dyn Tasks>,
    ) -> Result<Ticket<'a>, ApiError> {
        let place = self.places.try_acquire(account.clone(), 1).map_err(|_| {
            let message = "too many admin requests are waiting for encryption; nothing was \
                           changed, retry the request";
            ApiError::new(Code::SlowDown, message)
        })?;
        Ok(Ticket { queue: self, tasks, _place: place })
    }
}

impl Ticket<'_> {
    /// Decrypts a request body.
    pub(super) async fn decrypt(&self, secret: &str, message: &[u8]) -> Result<Vec<u8>, ApiError> {
        let invalid = |error: EncryptionError| {
            ApiError::new(Code::InvalidBody, format!("cannot decrypt the request body: {error}"))
        };
        let (header, fragments) = Header::parse(message).map_err(invalid)?;
        let key = self.derive_key(header, secret).await?;
        header.open(&key, fragments).map_err(invalid)
    }

    /// Encrypts a response body.
    pub(super) async fn encrypt(&self, secret: &str, body: &[u8]) -> Result<Vec<u8>, ApiError> {
        let header = Header::generate(Suite::Argon2Aes, &*self.queue.entropy);
        let key = self.derive_key(header, secret).await?;
        header.seal(&key, body).map_err(internal)
    }

    async fn derive_key(&self, header: Header, secret: &str) -> Result<[u8; 32], ApiError> {
        let stopping = || ApiError::new(Code::Unavailable, "the node is shutting down");
        let permit = Arc::clone(&self.queue.running).acquire_owned().await;
        let permit = permit.map_err(|_| stopping())?;
        let secret = secret.to_owned();
        // The closure owns the permit, because the derivation continues if the request is dropped.
        let derived = blocking(self.tasks, move || {
            let _permit = permit;
            header.derive_key(&secret)
        });
        derived.await.ok_or_else(stopping)?.map_err(internal)
    }
}

fn internal(error: EncryptionError) -> ApiError {
    ApiError::new(Code::Internal, format!("cannot encrypt or decrypt the body: {error}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;
    use parking_lot::Mutex;

    use super::{ACCOUNT_REQUESTS_MAX, CipherQueue, REQUESTS_MAX};
    use quorate_base::env::{OsEntropy, TaskHandle, Tasks};
    use quorate_registry::OwnerId;

    /// An executor that stores blocking work without running it.
    #[derive(Default)]
    struct PausedTasks(Mutex<Vec<Box<dyn FnOnce() + Send>>>);

    impl Tasks for PausedTasks {
        fn spawn(&self, name: &'static str, _: BoxFuture<'static, ()>) -> TaskHandle {
            panic!("the queue spawned the task {name}")
        }

        fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
            self.0.lock().push(work);
        }
    }

    fn account(number: usize) -> OwnerId {
        OwnerId(number.to_string())
    }

    #[test]
    fn the_queue_and_each_share_are_bounded() {
        let tasks: Arc<dyn Tasks> = Arc::new(PausedTasks::default());
        let queue = CipherQueue::new(Arc::new(OsEntropy::new()));
        let mut tickets: Vec<_> =
            (0..100).filter_map(|_| queue.join(&account(0), &tasks).ok()).collect();
        assert_eq!(tickets.len(), ACCOUNT_REQUESTS_MAX);

        tickets.extend((1..100).filter_map(|number| queue.join(&account(number), &tasks).ok()));
        assert_eq!(tickets.len(), REQUESTS_MAX);

        drop(tickets);
        assert!(queue.join(&account(0), &tasks).is_ok());
    }

    #[test]
    fn a_cancelled_request_blocks_the_next_derivation_until_its_own_has_ended() {
        let tasks = Arc::new(PausedTasks::default());
        let queue = CipherQueue::new(Arc::new(OsEntropy::new()));
        let shared: Arc<dyn Tasks> = tasks.clone();
        let ticket = queue.join(&account(0), &shared).unwrap();
        let start_and_cancel = || assert!(ticket.encrypt("secret", b"").now_or_never().is_none());

        start_and_cancel();
        start_and_cancel();
        assert_eq!(tasks.0.lock().drain(..).count(), 1);

        start_and_cancel();
        assert_eq!(tasks.0.lock().len(), 1);
    }
}
