//! The operations of the admin API on the site list, and those that export and import the registry.

use crate::admin_api::{
    ExportRequest, PromoteSiteRequest, RemoveSiteQuery, RestoreReport, RestoreRequest,
    SetSiteRequest, SiteInvitation,
};
use quorate_registry::ExportFile;
use quorate_sync::sites::{AddSite, SitesReport};

use super::{Operation, op};

pub(super) fn site_operations() -> Vec<Operation> {
    vec![
        op("get /v1/sites", "listSites", "List the sites. The node contacts each site first.")
            .returns::<SitesReport>(),
        op(
            "post /v1/sites",
            "addSite",
            "Add a cluster as a site. If `local.endpoints` is empty, the HTTP ports of this \
             cluster's nodes are used.",
        )
        .body::<AddSite>()
        .returns::<SitesReport>(),
        op("patch /v1/sites/{name}", "setSite", "Replace the endpoints of a site.")
            .body::<SetSiteRequest>()
            .returns::<SitesReport>(),
        op("delete /v1/sites/{name}", "removeSite", "Remove a site that is not a bucket's home.")
            .query::<RemoveSiteQuery>(),
        op("post /v1/sites/{name}/promote", "promoteSite", "Make a site the principal.")
            .body::<PromoteSiteRequest>()
            .returns::<SitesReport>(),
        op("post /v1/site/invitation", "inviteSite", "Allow another cluster to add this one.")
            .returns::<SiteInvitation>(),
        op(
            "delete /v1/site/lost-changes",
            "acknowledgeLostChanges",
            "Clear this site's report of the changes that a forced promotion discarded.",
        ),
        op("post /v1/site/disabled-keys/{id}", "disableKeyAtSite", "Reject a key at this site.")
            .returns::<SitesReport>(),
        op("delete /v1/site/disabled-keys/{id}", "enableKeyAtSite", "Accept a key again."),
    ]
}

pub(super) fn export_operations() -> Vec<Operation> {
    vec![
        op(
            "post /v1/cluster/export",
            "exportCluster",
            "Export the buckets, settings, identities, targets and encryption keys.",
        )
        .body::<ExportRequest>()
        .returns::<ExportFile>(),
        op(
            "post /v1/cluster/import",
            "importCluster",
            "Import an export. The request fails with `DANGEROUS` if entries differ and \
             `on_conflict` is `refuse`.",
        )
        .body::<RestoreRequest>()
        .returns::<RestoreReport>(),
    ]
}
