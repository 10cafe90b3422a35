//! A test of the size of the futures that every small request creates and copies.
//!
//! The measured functions are not boxed in unit tests, because a box would hide their size.

use crate::service::Catalog;

/// The limit for each future, in bytes.
const FUTURE_BYTES_MAX: usize = 4 << 10;

/// Returns the size of the future that `_create` would return, without calling it.
fn size_of_future<A, F: Future>(_create: impl FnOnce(A) -> F) -> usize {
    size_of::<F>()
}

#[test]
fn the_futures_of_small_requests_omit_rare_branches() {
    let get =
        size_of_future(|(catalog, bucket, key)| Catalog::get_object(catalog, bucket, key, None));
    let put = size_of_future(|(catalog, bucket, key, object, condition, body)| {
        Catalog::put_object(catalog, bucket, key, object, condition, body)
    });
    let delete = size_of_future(|(catalog, bucket, key, deletion)| {
        Catalog::delete_object(catalog, bucket, key, deletion)
    });

    let sizes = [("GET", get), ("PUT", put), ("DELETE", delete)];
    assert!(
        sizes.iter().all(|(_, size)| *size <= FUTURE_BYTES_MAX),
        "{sizes:?}; call rare branches through boxed_future"
    );
}
