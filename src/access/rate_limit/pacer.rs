//! Pacing of transfers. A transfer reserves tokens for one small piece at a time and waits until
//! they have accrued, so the transfers of a tenant take turns and none is silent for long.
//!
//! A transfer that the available tokens cover runs at full speed, and is not slowed down later. The
//! pauses of a paced transfer do not count toward the timeouts for slow clients.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body::{Frame, SizeHint};

use quorate_macros::boxed;
use quorate_network::http::Slot;

use quorate_base::env::NodeSlot;
use quorate_base::env::timeline::{self, Resource, Wait};

use super::limiter::{Limit, Shared, Tenant};
use super::metrics;

/// Number of pieces into which the bytes of one second are divided. A transfer that competes with
/// 128 others therefore waits at most four seconds for its next piece.
const PIECES_PER_SECOND: u64 = 32;

/// The node resources that a transfer holds while it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Footprint {
    /// The transfer holds only a request slot and at most one chunk of data.
    Request,
    /// The transfer also holds a body buffer.
    Buffer,
}

/// A piece whose tokens are reserved but have not accrued yet.
struct Reservation {
    bytes: u64,
    limits: Vec<Limit>,
    wait: BoxFuture<'static, ()>,
    _traced: Option<Box<Wait>>,
}

/// The pacing state of one transfer. It holds the transfer's slots until it is dropped.
pub struct Pacer {
    shared: Arc<Shared>,
    /// The limits as they were at the start of the transfer.
    limits: Vec<Limit>,
    /// The tenants for which the slots count.
    holders: Vec<Tenant>,
    footprint: Footprint,
    reservation: Option<Reservation>,
    /// The slot whose gauge counts this transfer, which may be dropped outside the node's tasks.
    slot: NodeSlot,
}

impl Pacer {
    /// Takes the slots for a transfer. Returns `None` if `holders` may not take more slots.
    pub(super) fn start(
        shared: &Arc<Shared>,
        limits: Vec<Limit>,
        holders: Vec<Tenant>,
        footprint: Footprint,
    ) -> Option<Self> {
        let needs_buffer = footprint == Footprint::Buffer;
        let mut state = shared.common.state.lock();
        let lacks_buffer = needs_buffer && !state.buffers.has_slot_for(&holders);
        if lacks_buffer || !state.requests.has_slot_for(&holders) {
            return None;
        }
        state.requests.take(&holders);
        if needs_buffer {
            state.buffers.take(&holders);
        }
        metrics::PACED_TRANSFERS.inc();
        let (shared, slot) = (Arc::clone(shared), NodeSlot::current());
        Some(Self { shared, limits, holders, footprint, reservation: None, slot })
    }

    /// Waits until `bytes` more bytes may be transferred.
    #[boxed]
    pub async fn pass(&mut self, mut bytes: u64) {
        while bytes > 0 {
            let granted = poll_fn(|context| self.poll_piece(context, bytes)).await;
            bytes = bytes.saturating_sub(granted);
        }
    }

    /// Returns a body that yields the data of `body` at the permitted rate.
    pub fn pace(self, body: Body) -> Body {
        Body::new(PacedBody { body, pacer: self, unsent: Bytes::new() })
    }

    /// Returns the transfer's limits with their current rates, without those that were removed.
    fn current_limits(&self) -> Vec<Limit> {
        let current = |limit: &Limit| {
            let limits = match &limit.tenant {
                Tenant::Account(owner) => self.shared.source.account_limits(owner),
                Tenant::Bucket(name) => self.shared.source.bucket_limits(name),
            };
            Some(Limit { rate: limits.get(limit.kind)?, ..limit.clone() })
        };
        self.limits.iter().filter_map(current).collect()
    }

    /// Waits for the next piece, and returns its size, which is between 1 and `wanted` bytes.
    fn poll_piece(&mut self, context: &mut Context<'_>, wanted: u64) -> Poll<u64> {
        let mut reservation = match self.reservation.take() {
            Some(reservation) => reservation,
            None => {
                let limits = self.current_limits();
                let pieces = limits.iter().map(|limit| (limit.rate / PIECES_PER_SECOND).max(1));
                let bytes = pieces.fold(wanted, u64::min);
                let Some(wait) = self.reserve(&limits, bytes) else { return Poll::Ready(bytes) };
                Reservation {
                    bytes,
                    limits,
                    wait: self.shared.common.clock.sleep(wait),
                    _traced: timeline::wait(Resource::RateLimit),
                }
            }
        };
        let polled = reservation.wait.as_mut().poll(context).map(|()| reservation.bytes);
        if polled.is_pending() {
            self.reservation = Some(reservation);
        }
        polled
    }

    /// Takes `bytes` tokens from each of `limits`. Returns the time until all of them have accrued,
    /// or `None` if they were available.
    fn reserve(&self, limits: &[Limit], bytes: u64) -> Option<Duration> {
        let now = self.shared.common.clock.monotonic();
        let mut state = self.shared.common.state.lock();
        let waits = limits.iter().map(|limit| (state.tokens(limit, now).take(bytes), limit));
        let longest = waits.max_by_key(|(wait, _)| *wait);
        drop(state);
        let (wait, limit) = longest.filter(|(wait, _)| !wait.is_zero())?;
        let labels = [limit.tenant.scope(), limit.kind.name()];
        metrics::WAITED.with_label_values(&labels).inc_by(wait.as_secs_f64());
        Some(wait)
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        let now = self.shared.common.clock.monotonic();
        let mut state = self.shared.common.state.lock();
        if let Some(Reservation { bytes, limits, .. }) = &self.reservation {
            for limit in limits {
                state.tokens(limit, now).refund(*bytes);
            }
        }
        state.requests.release(&self.holders);
        if self.footprint == Footprint::Buffer {
            state.buffers.release(&self.holders);
        }
        self.slot.enter(|| metrics::PACED_TRANSFERS.dec());
    }
}

/// A response body that is sent in paced pieces. While it waits, it is pending like a body that
/// waits for a disk, so the listener does not attribute the pause to the client.
struct PacedBody {
    body: Body,
    pacer: Pacer,
    /// The part of the last buffer of `body` that has not been passed on yet.
    unsent: Bytes,
}

impl http_body::Body for PacedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        while this.unsent.is_empty() {
            match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => this.unsent = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        let granted = ready!(this.pacer.poll_piece(context, this.unsent.len() as u64));
        let length = usize::try_from(granted).unwrap_or(usize::MAX).min(this.unsent.len());
        Poll::Ready(Some(Ok(Frame::data(this.unsent.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let unsent = self.unsent.len() as u64;
        let remaining = self.body.size_hint().exact();
        remaining.map(|bytes| SizeHint::with_exact(bytes + unsent)).unwrap_or_default()
    }
}

/// Returns a body that yields the data of `body` after `delay`. It holds `permit` until then.
pub(super) fn delay_body(body: Body, delay: BoxFuture<'static, ()>, permit: Slot) -> Body {
    Body::new(DelayedBody { body, delay: Some((delay, permit)) })
}

struct DelayedBody {
    body: Body,
    delay: Option<(BoxFuture<'static, ()>, Slot)>,
}

impl http_body::Body for DelayedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if let Some((delay, _)) = &mut this.delay {
            ready!(delay.as_mut().poll(context));
            this.delay = None;
        }
        Pin::new(&mut this.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
