//! Preloaded data, which is written before the membership changes and verified afterwards.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::bail;
use futures_util::future::join_all;

use crate::client::{Client, Outcome};
use crate::content::WriteSpec;

/// The bucket of the preloaded objects.
pub(super) const BUCKET: &str = "stock";

/// Size of a small object in bytes.
const SMALL_BYTES: usize = 1_000;

/// Size of a large object in bytes.
const LARGE_BYTES: usize = 8 << 20;

/// Number of concurrent reads or writes.
const CONCURRENCY: usize = 8;

/// The amount of data to preload. Each object is written once.
#[derive(Clone, Copy, Debug)]
pub struct Preload {
    /// Number of small objects.
    pub objects: u64,
    /// Total size of the large objects in MiB.
    pub mebibytes: u64,
}

impl Preload {
    fn object_count(&self) -> u64 {
        self.objects + self.mebibytes.div_ceil((LARGE_BYTES >> 20) as u64)
    }

    fn object(&self, number: u64) -> (String, WriteSpec) {
        let length = if number < self.objects { SMALL_BYTES } else { LARGE_BYTES };
        (
            format!("/{BUCKET}/{:03}/{number}", number % 1_000),
            WriteSpec { number: number + 1, length },
        )
    }

    /// Writes all objects through `nodes`.
    ///
    /// # Errors
    /// Returns an error if a write does not succeed.
    pub(super) async fn fill(&self, client: &Client, nodes: &[SocketAddr]) -> anyhow::Result<()> {
        let next = AtomicU64::new(0);
        let writers = (0..CONCURRENCY).map(|_| async {
            while let Some((node, (path, written))) = self.take(&next, nodes) {
                match client.put(node, &path, written.bytes()).await {
                    Outcome::Ok(_) => {}
                    Outcome::Fail(reason) | Outcome::Info(reason) => {
                        bail!("cannot store {path}: {reason}")
                    }
                }
            }
            Ok(())
        });
        join_all(writers).await.into_iter().collect()
    }

    /// Reads each object through one of `nodes` and returns a message for each missing or corrupt
    /// object.
    pub(super) async fn read(&self, client: &Client, nodes: &[SocketAddr]) -> Vec<String> {
        let next = AtomicU64::new(0);
        let readers = (0..CONCURRENCY).map(|_| async {
            let mut errors = Vec::new();
            while let Some((node, (path, written))) = self.take(&next, nodes) {
                match client.get(node, &path).await {
                    Outcome::Ok(Some(bytes)) if bytes == written.bytes() => {}
                    Outcome::Ok(Some(_)) => errors.push(format!("{path} has the wrong content")),
                    Outcome::Ok(None) => errors.push(format!("{path} is missing")),
                    Outcome::Fail(reason) | Outcome::Info(reason) => {
                        errors.push(format!("{path}: {reason}"))
                    }
                }
            }
            errors
        });
        join_all(readers).await.concat()
    }

    fn take(
        &self,
        next: &AtomicU64,
        nodes: &[SocketAddr],
    ) -> Option<(SocketAddr, (String, WriteSpec))> {
        let number = next.fetch_add(1, Ordering::Relaxed);
        let index = usize::try_from(number).ok()?.checked_rem(nodes.len())?;
        (number < self.object_count()).then(|| (nodes[index], self.object(number)))
    }
}
