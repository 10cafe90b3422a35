//! Peer connections, HTTP listeners, request signatures and HTTP clients.

pub mod client;
pub mod headers;
pub mod http;
pub mod net;
pub mod signature;
