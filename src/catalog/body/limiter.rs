//! The limits on the request bodies that a node holds in memory and sends to replicas.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use quorate_base::env::{Clock, deadline_in, timeout_at};
use quorate_network::http::admission::{Permit, PermitPool, PoolExhausted, SharedPools};

use crate::body::is_small_body;
use crate::error::CatalogError;
use crate::service::Catalog;

/// The memory of a streamed body in KiB: its queued chunks and its read buffers.
pub const STREAMED_BODY_KIB: usize = 2 << 10;

/// The units for buffered bodies that are being sent to their replicas. A body takes one unit for
/// each [`SEND_UNIT_BYTES`], and at most [`SEND_UNITS_PER_BODY_MAX`].
const SEND_UNITS: usize = 512;
const SEND_UNIT_BYTES: usize = 64 << 10;
const SEND_UNITS_PER_BODY_MAX: u32 = 4;
/// The longest wait for those units, after which the upload is rejected.
const SEND_WAIT_MAX: Duration = Duration::from_secs(30);

/// The memory budget of request bodies, which the nodes of a server share. Clones share it too.
#[derive(Clone)]
pub struct SharedBodies {
    /// The reserved KiB of all bodies.
    total: Arc<PermitPool<()>>,
    /// The limits that the frontends put on requests.
    pools: SharedPools,
}

impl SharedBodies {
    /// Creates a budget with the memory of `bodies_max` streamed bodies.
    #[must_use]
    pub fn new(bodies_max: usize) -> Self {
        let total = PermitPool::new(usize::MAX, bodies_max.saturating_mul(STREAMED_BODY_KIB));
        Self { total, pools: SharedPools::default() }
    }
}

impl Catalog {
    /// Replaces this node's own budget for request bodies. Only the first call has an effect.
    pub fn share_bodies(&self, shared: &SharedBodies) {
        self.bodies.shared.get_or_init(|| shared.clone());
    }

    /// Returns the pools of the frontends, which the nodes of a server share with their budget.
    #[must_use]
    pub fn pools(&self) -> &SharedPools {
        &self.bodies.shared.get().unwrap_or(&self.bodies.own).pools
    }
}

/// The limits on the request bodies of one node.
pub struct BodyLimiter {
    own: SharedBodies,
    shared: OnceLock<SharedBodies>,
    sending: Semaphore,
    /// The size in bytes of the largest body that is buffered instead of streamed.
    buffered_max: u64,
}

impl BodyLimiter {
    /// Creates a limiter with the memory of `bodies_max` streamed bodies.
    pub(crate) fn new(bodies_max: usize, buffered_max: u64) -> Self {
        let (own, sending) = (SharedBodies::new(bodies_max), Semaphore::new(SEND_UNITS));
        Self { own, shared: OnceLock::new(), sending, buffered_max }
    }

    fn memory_kib(&self) -> &Arc<PermitPool<()>> {
        &self.shared.get().unwrap_or(&self.own).total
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
    pub fn try_acquire(&self) -> Result<Permit<()>, CatalogError> {
        self.memory_kib().try_acquire((), STREAMED_BODY_KIB).map_err(exhausted)
    }

    /// Reserves the memory of a body of the declared `length`. Waits while other bodies finish, and
    /// otherwise returns [`CatalogError::SlowDown`].
    pub(crate) async fn acquire(
        &self,
        clock: &dyn Clock,
        length: Option<u64>,
    ) -> Result<Option<Permit<()>>, CatalogError> {
        let kib @ 1.. = self.kib_of(length) else { return Ok(None) };
        let permit = self.memory_kib().enqueue((), kib).map_err(exhausted)?;
        if permit.is_queued() {
            Box::pin(permit.wait_for_turn(clock)).await.map_err(exhausted)?;
        }
        Ok(Some(permit))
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

fn exhausted(_usage: PoolExhausted) -> CatalogError {
    let reason = "concurrent request bodies use all of limits.body_bytes".to_owned();
    CatalogError::SlowDown { reason }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::BodyLimiter;
    use quorate_base::env::OsClock;

    #[tokio::test(start_paused = true)]
    async fn only_a_buffered_body_reserves_memory_in_proportion_to_its_length() {
        let (limiter, clock) = (BodyLimiter::new(2, 100_000), OsClock::new());

        for (length, count) in
            [(Some(65_536), 100), (Some(70_000), 29), (Some(100_001), 2), (None, 2)]
        {
            let permits = join_all((0..100).map(|_| limiter.acquire(&clock, length))).await;
            assert_eq!(permits.iter().flatten().count(), count);
        }
    }
}
