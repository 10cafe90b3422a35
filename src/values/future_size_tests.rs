//! A test of the size of the futures that every small request creates and copies.
//!
//! The measured functions are not boxed in unit tests, because a box would hide their size.

use super::handle::Values;
use quorate_catalog::Catalog;

/// The limit for each future, in bytes.
const FUTURE_BYTES_MAX: usize = 4 << 10;

/// Returns the size of the future that `_create` would return, without calling it.
fn size_of_future<A, F: Future>(_create: impl FnOnce(A) -> F) -> usize {
    size_of::<F>()
}

#[test]
fn the_futures_of_small_requests_omit_rare_branches() {
    let read = size_of_future(|(catalog, bucket, key, level)| {
        <Catalog as Values>::kv(catalog).read(bucket, key, level)
    });
    let write = size_of_future(|(catalog, bucket, key, write)| {
        <Catalog as Values>::kv(catalog).write(bucket, key, write)
    });

    let sizes = [("read", read), ("write", write)];
    assert!(
        sizes.iter().all(|(_, size)| *size <= FUTURE_BYTES_MAX),
        "{sizes:?}; call rare branches through boxed_future"
    );
}
