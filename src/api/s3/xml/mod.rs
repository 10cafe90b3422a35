//! A minimal XML reader and writer for S3 documents.

mod reader;
mod schema;
mod writer;

pub(crate) use reader::{Element, parse};
pub(crate) use schema::{Schema, malformed};
pub(crate) use writer::{DECLARATION, Xml};
