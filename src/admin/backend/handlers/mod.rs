//! The handlers of the admin endpoints.

mod backup;
mod bucket_owner;
mod buckets;
mod cluster;
mod credentials;
mod export;
mod iam_import;
mod identity;
mod imports;
mod membership;
mod migration;
mod placements;
mod rate_limits;
mod replication;
mod setup;
mod sites;
mod targets;

use super::dispatch::Routes;

pub use identity::find_account;

pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(backup::routes())
        .merge(bucket_owner::routes())
        .merge(buckets::routes())
        .merge(cluster::routes())
        .merge(credentials::routes())
        .merge(export::routes())
        .merge(iam_import::routes())
        .merge(identity::routes())
        .merge(imports::routes())
        .merge(membership::routes())
        .merge(migration::routes())
        .merge(placements::routes())
        .merge(rate_limits::routes())
        .merge(replication::routes())
        .merge(setup::routes())
        .merge(sites::routes())
        .merge(targets::routes())
}
