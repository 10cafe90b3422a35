//! The keys of the `[admin]` section for HTTPS and for the read-only token.

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::Deserialize;

use super::values::{Secret, listener};

/// Further keys of the `[admin]` section.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct AdminExtensions {
    /// The HTTPS listen address, which uses the certificate of `[s3]`.
    #[serde(deserialize_with = "listener::optional")]
    pub tls_listen: Option<SocketAddr>,
    /// The bearer token for monitoring. Loading fills this field from `read_only_token_file`.
    pub read_only_token: Option<Secret>,
    /// A file that holds the read-only token.
    pub read_only_token_file: Option<PathBuf>,
}
