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
