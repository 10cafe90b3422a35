//! A minimal XML reader and writer for S3 documents.

mod reader;
mod shape;
mod writer;

pub(crate) use reader::{Element, parse};
pub(crate) use shape::Shape;
pub(crate) use writer::{DECLARATION, Xml};
