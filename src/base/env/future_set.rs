//! A set of a few concurrent futures, such as the requests to the replicas of one row.
//!
//! `FuturesUnordered` wakes its own task whenever it has polled all of its futures, and Tokio then
//! wakes another thread. It also allocates for each future. This set does neither, but it polls all
//! of its futures on every wakeup, so it does not suit large numbers of them.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{FutureExt, Stream};

/// A stream of the outputs of a few futures. It returns `None` while it is empty.
pub struct FutureSet<F>(Vec<F>);

impl<F> FutureSet<F> {
    /// Creates an empty set.
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Adds a future, which starts when the set is polled.
    pub fn push(&mut self, future: F) {
        self.0.push(future);
    }

    /// Returns whether all futures have completed.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<F> Default for FutureSet<F> {
    fn default() -> Self {
        Self::new()
    }
}

impl<F: Future + Unpin> Stream for FutureSet<F> {
    type Item = F::Output;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<F::Output>> {
        let futures = &mut self.get_mut().0;
        for (index, future) in futures.iter_mut().enumerate() {
            if let Poll::Ready(output) = future.poll_unpin(context) {
                // The next poll continues behind this future, so that every future gets started.
                futures.rotate_left(index + 1);
                futures.pop();
                return Poll::Ready(Some(output));
            }
        }
        if futures.is_empty() { Poll::Ready(None) } else { Poll::Pending }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Wake, Waker};

    use futures_util::StreamExt;
    use tokio::sync::oneshot;

    use super::*;

    #[derive(Default)]
    struct Wakeups(AtomicUsize);

    impl Wake for Wakeups {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn only_a_completion_wakes_the_task() {
        let wakeups = Arc::new(Wakeups::default());
        let waker = Waker::from(Arc::clone(&wakeups));
        let context = &mut Context::from_waker(&waker);
        let mut set = FutureSet::new();
        let [first, second, third] = [(); 3].map(|()| {
            let (sender, receiver) = oneshot::channel();
            set.push(receiver);
            sender
        });

        for (completed, sender) in [second, first, third].into_iter().enumerate() {
            assert_eq!(set.poll_next_unpin(context), Poll::Pending);
            assert_eq!(wakeups.0.load(Ordering::Relaxed), completed);
            sender.send(completed).unwrap();
            assert_eq!(set.poll_next_unpin(context), Poll::Ready(Some(Ok(completed))));
        }
        assert_eq!(set.poll_next_unpin(context), Poll::Ready(None));
    }
}
