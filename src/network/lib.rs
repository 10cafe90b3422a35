//! Peer connections, HTTP listeners, request signatures, HTTP clients and the XML writer.

pub mod client;
pub mod headers;
pub mod http;
pub mod net;
pub mod signature;
pub mod xml;
