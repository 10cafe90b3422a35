//! Several clusters (*sites*) under one namespace of buckets and identities.
//!
//! The *principal* site decides bucket names, identities and settings. Requests are not forwarded
//! to it. Instead, the [`Registry`](quorate_registry::Registry) of every site commits each change at
//! the principal first, by compare-and-swap, and then notifies the other sites. Every method of the
//! registry therefore works at every site, including `create_bucket`, `change_settings_fenced` and
//! `delete_bucket`. A new bucket without a placement gets the site that created it as its home, and
//! the registry calls `apply_placement` itself. Bucket IDs, epochs and subscription IDs are local to a
//! site, so sites identify a bucket by its name and creation time.
//!
//! # Interface
//! | Purpose | Methods of [`Sites`] |
//! |---|---|
//! | Test for several sites, with one atomic load | `is_active()`, or `Registry::has_sites()` |
//! | Read the site list | `list() -> Option<Arc<SiteList>>`, `local()` and `principal() -> Option<String>` |
//! | Call another site, or this one, with encrypted messages | `call::<Q, R>(site, route, &request, timeout) -> Result<R, SiteError>` |
//! | Serve such calls | `add_route(route, \|sites, sender: String, request: Q\| async { Ok(reply) })` |
//! | Stream an HTTP request to the S3 port of a site | `send(site, Request<OutboundBody>) -> Result<Response<OutboundBody>, SiteError>` |
//! | Recognize a streamed request | `verify(&method, &uri, &headers) -> Result<Option<String>, SiteError>` |
//! | Change a bucket and wait for sites | `change_bucket_settings(name, &sites, edit)`, `await_bucket(name, &sites)` |
//! | Choose another principal | `promote(site)` (planned), `force_promote(site)` |
//!
//! `send` authenticates the method, the path, the query, and every header whose name starts with
//! `x-quorate-` or `x-amz-`. A node's handle is `Node::sites()`, and `node/sync/sites.rs` registers routes.
//!
//! # Invariants
//! 1. A site acknowledges a change to a global entry only after the principal has committed it.
//! 2. A site adopts only a site list that is newer than its own, so a former principal steps down as
//!    soon as it reaches any site that knows a higher term.
//! 3. Synchronization never deletes a bucket that has data, and never replaces or deletes an
//!    encryption key.
//! 4. Sites share the site key, and never `cluster.secret`. A removal replaces the site key.
//! 5. A site that was restored from an older copy exchanges no data with a site that has seen its
//!    later state, until it has given up its outdated copies.
//! 6. A forced promotion loses no change that a responding site has, and the return of another site
//!    never makes a revoked key or a deleted expiry rule effective there again.

mod catch_up;
mod channel;
mod envelope;
mod error;
mod fork;
mod history;
mod join;
mod link;
mod list;
mod membership;
mod placement;
mod reconcile;
mod recovery;
mod rekey;
mod release;
mod report;
mod service;
mod sync;
mod tombstones;

pub use envelope::SITE_HEADER;
pub use error::SiteError;
pub use join::AddSite;
pub use list::{Site, SiteAddress, SiteList};
pub use membership::Removal;
pub use placement::{
    BucketFailover, BucketPlacement, ClientApi, Conflict, ConflictAction, ConflictKind,
    ConflictReport, CopiesReport, CopyComparison, CopyCondition, CopyState, CopyStatus,
    DifferingKey, FailoverReport, FailoverRequest, Forwarded, FreezeStatus, PlacementError,
    PlacementProblem, Placements, RequestClass, RoutedRequest, SetPlacementRequest, SiteRequest,
    SwitchKind, SwitchReport, SwitchRequest, UsageSource, VerifyCopiesRequest,
};
pub use report::{SiteReport, SitesReport};
pub use service::Sites;
