//! Slow and hung storage devices.
//!
//! Storage operations are synchronous and cannot wait for simulated time. They therefore record
//! which devices they used, and the scheduler waits on their behalf:
//!
//! - Blocking work returns its result only after its devices have responded.
//! - A dedicated writer acknowledges from inside its work, so it waits before the work starts, for
//!   the devices that it has used before.
//! - An async task that uses a hung device freezes its whole node, as it would block a thread of the
//!   runtime.
#![expect(clippy::disallowed_methods, reason = "a device does not belong to one boot's clock")]

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;

std::thread_local! {
    /// The devices that the running code has used, or `None` if nothing observes that code.
    static USED: RefCell<Option<Devices>> = const { RefCell::new(None) };
}

/// How quickly a device responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Speed {
    /// The device responds immediately.
    #[default]
    Normal,
    /// Each piece of blocking work that uses the device takes this much longer.
    Slow(Duration),
    /// The device does not respond until its speed changes.
    Hung,
}

/// A storage device. It keeps its speed when its machine restarts.
#[derive(Clone, Default)]
pub(crate) struct Device(Arc<Mutex<(Speed, Vec<Waker>)>>);

impl Device {
    pub(crate) fn set_speed(&self, speed: Speed) {
        let (_, waiting) = std::mem::replace(&mut *self.0.lock(), (speed, Vec::new()));
        waiting.into_iter().for_each(Waker::wake);
    }

    fn speed(&self) -> Speed {
        self.0.lock().0
    }

    /// Records that the running code uses this device.
    pub(crate) fn record_use(&self) {
        USED.with_borrow_mut(|used| used.iter_mut().for_each(|used| used.insert(self)));
    }
}

/// A set of devices. It is an array, because some tests count the allocations of nodes.
#[derive(Clone, Default)]
pub(crate) struct Devices([Option<Device>; 8]);

impl Devices {
    fn iter(&self) -> impl Iterator<Item = &Device> {
        self.0.iter().map_while(Option::as_ref)
    }

    fn insert(&mut self, device: &Device) {
        let mut slots = self.0.iter_mut();
        let slot = slots.find(|it| it.as_ref().is_none_or(|it| Arc::ptr_eq(&it.0, &device.0)));
        if let Some(slot) = slot {
            slot.get_or_insert_with(|| device.clone());
        }
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        other.iter().for_each(|device| self.insert(device));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0[0].is_none()
    }

    /// Returns whether a device is slow or hung.
    pub(crate) fn is_stalled(&self) -> bool {
        self.iter().any(|device| device.speed() != Speed::Normal)
    }

    /// Returns `Pending` while a device is hung.
    pub(crate) fn poll_responsive(&self, context: &Context<'_>) -> Poll<()> {
        let Some(hung) = self.iter().find(|device| device.speed() == Speed::Hung) else {
            return Poll::Ready(());
        };
        hung.0.lock().1.push(context.waker().clone());
        Poll::Pending
    }

    /// Waits until all devices have responded.
    pub(crate) async fn respond(&self) {
        for device in self.0.iter().flatten() {
            if let Speed::Slow(delay) = device.speed() {
                tokio::time::sleep(delay).await;
            }
        }
        poll_fn(|context| self.poll_responsive(context)).await;
    }
}

/// Runs `work` and returns the devices that it used. An enclosing call does not see them.
pub(crate) fn observe<T>(work: impl FnOnce() -> T) -> (T, Devices) {
    let outer = USED.replace(Some(Devices::default()));
    let result = work();
    (result, USED.replace(outer).unwrap_or_default())
}
