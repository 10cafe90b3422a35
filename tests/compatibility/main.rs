//! The compatibility promises: exported Rust items and stored formats of earlier releases.

mod exported_paths;
mod formats;
