//! API types for the site list: adding, changing, removing and promoting sites.

use serde::{Deserialize, Serialize};

/// The permission to add the issuing cluster as a site.
#[derive(Clone, Serialize, Deserialize)]
pub struct SiteInvitation {
    /// The secret that the adding cluster needs.
    pub invitation: String,
    /// The time at which the invitation stops working, in Unix milliseconds.
    pub expires_unix_ms: u64,
}

/// A request to replace the endpoints of a site.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetSiteRequest {
    /// The URLs of the site's S3 port.
    pub endpoints: Vec<String>,
    /// The PEM certificates that HTTPS endpoints are verified with. `null` keeps the current ones,
    /// and an empty string selects the system's roots.
    #[serde(default)]
    pub ca: Option<String>,
}

/// The options of a site's removal.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RemoveSiteQuery {
    /// Whether to drop the site's copies of buckets.
    pub force: bool,
    /// Whether to give up the objects of the buckets that have no complete copy, if the site is
    /// unreachable, and to drop its copies even if their homes have lost data. This implies `force`.
    pub abandon_buckets: bool,
}

/// A request to make a site the principal.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PromoteSiteRequest {
    /// Whether to proceed if the current principal is unreachable, which loses its latest changes.
    pub force: bool,
}
