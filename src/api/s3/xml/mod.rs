//! The reader of S3 request documents.

mod reader;
mod schema;

pub(crate) use reader::{Element, parse};
pub(crate) use schema::{Schema, malformed};
