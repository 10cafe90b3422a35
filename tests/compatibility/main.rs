//! The compatibility promises: exported Rust items and stored formats of earlier releases.

#[rustfmt::skip]
mod api_0e08512;
#[rustfmt::skip]
mod api_e010cb8;
#[rustfmt::skip]
mod api_40a4383;
mod exported_paths;
mod formats;
