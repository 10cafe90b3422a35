//! Boxing of futures that keeps them out of their caller's state and stack frame.

use futures_util::future::BoxFuture;

/// Creates a future on the heap.
///
/// An `async` function is as large as its largest branch, and each of its callers copies that state.
/// `Box::pin(branch())` shrinks the state, but still builds the branch in the caller's stack frame,
/// every page of which is touched on every poll. This function has a frame of its own, so a branch
/// costs nothing unless it is taken.
#[inline(never)]
pub fn boxed_future<'a, F>(create: impl FnOnce() -> F) -> BoxFuture<'a, F::Output>
where
    F: Future + Send + 'a,
{
    Box::pin(create())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use quorate_macros::boxed;

    struct Counter {
        count: u32,
        _guard: Arc<()>,
    }

    impl Counter {
        #[boxed]
        async fn add(
            &mut self,
            (text, factor): (&str, u32),
        ) -> Result<u32, Box<dyn std::error::Error>> {
            self.count += text.parse::<u32>()? * factor;
            Ok(self.count)
        }

        #[boxed]
        async fn finish(self, _named: Arc<()>, _: Arc<()>) -> u32 {
            self.count
        }
    }

    #[test]
    fn a_boxed_function_runs_only_when_polled() {
        let mut counter = Counter { count: 1, _guard: Arc::default() };

        drop(counter.add(("5", 1)));

        assert_eq!(counter.add(("2", 3)).now_or_never().unwrap().unwrap(), 7);
        assert!(counter.add(("x", 1)).now_or_never().unwrap().is_err());
    }

    #[test]
    fn a_boxed_future_owns_the_arguments_that_its_body_does_not_use() {
        let guard = Arc::new(());
        let counter = Counter { count: 1, _guard: Arc::clone(&guard) };

        let future = counter.finish(Arc::clone(&guard), Arc::clone(&guard));

        assert_eq!(Arc::strong_count(&guard), 4);
        assert_eq!(future.now_or_never(), Some(1));
        assert_eq!(Arc::strong_count(&guard), 1);
    }
}
