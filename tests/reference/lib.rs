//! Generators of the reference documents, and the check that the committed files are current.
//!
//! Each generator is a unit test whose name ends in `is_up_to_date`. A generator that needs private
//! items is included by the module that it documents, so it is not declared here.
#![expect(clippy::unwrap_used, clippy::expect_used, reason = "a generator fails by panicking")]

pub mod markdown;
#[cfg(test)]
mod metrics;
pub mod openapi;
pub mod source;

use std::path::Path;

/// Fails unless the file at `path`, relative to the repository root, contains `generated`.
///
/// `make reference` sets `QUORATE_UPDATE_REFERENCE`, which writes the file instead.
#[track_caller]
pub fn assert_up_to_date(path: &str, generated: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    let committed = std::fs::read_to_string(&file).unwrap_or_default();
    // An unchanged file is not written, because the library embeds one and would be rebuilt.
    if committed != generated && std::env::var_os("QUORATE_UPDATE_REFERENCE").is_some() {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, generated).unwrap();
        return;
    }
    let equal_lines = committed.lines().zip(generated.lines()).take_while(|(a, b)| a == b).count();
    assert!(
        committed.lines().eq(generated.lines()),
        "{path} differs from the code at line {}; run `make reference` and commit the result",
        equal_lines + 1
    );
}
