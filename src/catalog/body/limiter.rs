//! The limits on the request bodies that a node holds in memory and sends to replicas.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use quorate_base::env::{Clock, deadline_in, timeout_at};

use crate::body::is_small_body;
use crate::error::CatalogError;

/// The memory of a streamed body in KiB: its queued chunks and its read buffers.
pub const STREAMED_BODY_KIB: usize = 2 << 10;

/// The units for buffered bodies that are being sent to their replicas. A body takes one unit for
/// each [`SEND_UNIT_BYTES`], and at most [`SEND_UNITS_PER_BODY_MAX`].
const SEND_UNITS: usize = 512;
const SEND_UNIT_BYTES: usize = 64 << 10;
const SEND_UNITS_PER_BODY_MAX: u32 = 4;
/// The longest wait for those units, after which the upload is rejected.
const SEND_WAIT_MAX: Duration = Duration::from_secs(30);

/// The limits on the request bodies of one node.
pub(crate) struct BodyLimiter {
    memory_kib: Semaphore,
    sending: Semaphore,
    /// The size in bytes of the largest body that is buffered instead of streamed.
    buffered_max: u64,
}

impl BodyLimiter {
    /// Creates a limiter with the memory of `bodies_max` streamed bodies.
    pub(crate) fn new(bodies_max: usize, buffered_max: u64) -> Self {
        let kib = bodies_max.saturating_mul(STREAMED_BODY_KIB).min(Semaphore::MAX_PERMITS);
        Self { memory_kib: Semaphore::new(kib), sending: Semaphore::new(SEND_UNITS), buffered_max }
    }

    /// Returns the memory that a body of the declared `length` reserves. A buffered body counts
    /// twice, because the buffer of its connection grows to a similar size.
    pub(crate) fn kib_of(&self, length: Option<u64>) -> usize {
        if is_small_body(length) {
            return 0;
        }
        let buffered = length.filter(|length| *length <= self.buffered_max);
        let kib = buffered.and_then(|length| usize::try_from(2 * length.div_ceil(1 << 10)).ok());
        kib.map_or(STREAMED_BODY_KIB, |kib| kib.min(STREAMED_BODY_KIB))
    }

    /// Reserves the memory of a streamed body, or returns [`CatalogError::SlowDown`].
    pub(crate) fn try_acquire(&self) -> Result<SemaphorePermit<'_>, CatalogError> {
        self.try_acquire_for(None)
    }

    /// Reserves the memory of a body of the declared `length`, or returns [`CatalogError::SlowDown`].
    pub(crate) fn try_acquire_for(
        &self,
        length: Option<u64>,
    ) -> Result<SemaphorePermit<'_>, CatalogError> {
        let kib = u32::try_from(self.kib_of(length)).unwrap_or(u32::MAX);
        self.memory_kib.try_acquire_many(kib).map_err(|_| CatalogError::SlowDown {
            reason: "concurrent request bodies use all of limits.body_bytes".to_owned(),
        })
    }

    /// Waits for a turn to send a buffered body. Thousands of slow uploads can end together, and a
    /// replica would reject that many messages. The request limit bounds the number of waiters.
    pub(crate) async fn wait_to_send(
        &self,
        clock: &dyn Clock,
        bytes: usize,
    ) -> Result<SemaphorePermit<'_>, CatalogError> {
        let units = u32::try_from(bytes.div_ceil(SEND_UNIT_BYTES)).unwrap_or(u32::MAX);
        let units = units.min(SEND_UNITS_PER_BODY_MAX);
        if let Ok(turn) = self.sending.try_acquire_many(units) {
            return Ok(turn);
        }
        let deadline = deadline_in(clock, SEND_WAIT_MAX);
        let turn = timeout_at(clock, deadline, self.sending.acquire_many(units)).await;
        turn.and_then(Result::ok).ok_or_else(|| CatalogError::SlowDown {
            reason: "too many request bodies are waiting for their replicas".to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::BodyLimiter;

    #[test]
    fn only_a_buffered_body_reserves_memory_in_proportion_to_its_length() {
        let limiter = BodyLimiter::new(2, 100_000);
        let admitted = |length| {
            let permits: Vec<_> = (0..100).map(|_| limiter.try_acquire_for(length)).collect();
            permits.iter().flatten().count()
        };

        assert_eq!(
            [Some(65_536), Some(70_000), Some(100_001), None].map(admitted),
            [100, 29, 2, 2]
        );
    }
}
