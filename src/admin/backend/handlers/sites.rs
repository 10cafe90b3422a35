//! The handlers for the site list: adding, changing, removing and promoting sites.

use quorate_registry::RegistryError;
use quorate_sync::sites::{AddSite, Removal, SiteAddress, SiteError, SitesReport};

use crate::admin_api::{
    AdminError, ApiResult, ErrorKind, PromoteSiteRequest, RemoveSiteQuery, SetSiteRequest,
    SiteInvitation, endpoints,
};
use crate::backend::dispatch::{Call, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::LIST_SITES, list)
        .serve(endpoints::ADD_SITE, add)
        .serve(endpoints::SET_SITE, update)
        .serve(endpoints::REMOVE_SITE, remove)
        .serve(endpoints::PROMOTE_SITE, promote)
        .serve(endpoints::INVITE_SITE, invite)
        .serve(endpoints::ACKNOWLEDGE_LOST_CHANGES, acknowledge)
        .serve(endpoints::DISABLE_KEY_AT_SITE, disable_key)
        .serve(endpoints::ENABLE_KEY_AT_SITE, enable_key)
}

pub(super) fn registry_error(error: &RegistryError) -> AdminError {
    let kind = match error {
        RegistryError::NoSuchBucket | RegistryError::NoSuchCredential => ErrorKind::NotFound,
        RegistryError::Unavailable { .. } => ErrorKind::Unavailable,
        RegistryError::Internal { .. } => ErrorKind::Internal,
        _ => ErrorKind::Conflict,
    };
    AdminError::new(kind, error.to_string())
}

impl From<SiteError> for AdminError {
    fn from(error: SiteError) -> Self {
        let (kind, next) = match &error {
            SiteError::Registry(error) => return registry_error(error),
            SiteError::NoSites | SiteError::UnknownSite(_) => (ErrorKind::NotFound, ""),
            SiteError::Invalid(_) => (ErrorKind::Invalid, ""),
            SiteError::Conflict | SiteError::Refused(_) => (ErrorKind::Conflict, ""),
            SiteError::Dangerous(_) => (ErrorKind::Dangerous, "add --force to proceed anyway"),
            SiteError::Unreachable { .. }
            | SiteError::Unauthenticated(_)
            | SiteError::NotPrincipal(_) => (ErrorKind::Unavailable, "quorate site list"),
        };
        Self::new(kind, error.to_string()).next(next)
    }
}

async fn list(Call { control, .. }: Call) -> ApiResult<SitesReport> {
    let sites = &control.sites;
    sites.poll().await;
    Ok(sites.report())
}

async fn add(Call { control, input, .. }: Call<0, AddSite>) -> ApiResult<SitesReport> {
    let (sites, mut request) = (&control.sites, input?);
    if let Some(local) = request.local.as_mut().filter(|local| local.endpoints.is_empty()) {
        local.endpoints = control.node.s3_endpoints();
    }
    sites.add(request).await?;
    sites.poll().await;
    Ok(sites.report())
}

async fn update(
    Call { control, path: [name], input }: Call<1, SetSiteRequest>,
) -> ApiResult<SitesReport> {
    let (sites, SetSiteRequest { endpoints, ca }) = (&control.sites, input?);
    let current = || sites.list()?.site(&name)?.ca.clone();
    let ca = ca.or_else(current).filter(|pem| !pem.is_empty());
    Box::pin(sites.update(SiteAddress { name, endpoints, ca })).await?;
    Ok(sites.report())
}

async fn remove(Call { control, path: [name], input }: Call<1, RemoveSiteQuery>) -> ApiResult<()> {
    let query = input?;
    let removal = match query {
        RemoveSiteQuery { abandon_buckets: true, .. } => Removal::AbandonBuckets,
        RemoveSiteQuery { force: true, .. } => Removal::DropCopies,
        _ => Removal::Safe,
    };
    control.sites.remove(&name, removal).await?;
    Ok(())
}

async fn promote(
    Call { control, path: [name], input }: Call<1, PromoteSiteRequest>,
) -> ApiResult<SitesReport> {
    let sites = &control.sites;
    let result = match input?.force {
        true => Box::pin(sites.force_promote(&name)).await,
        false => Box::pin(sites.promote(&name)).await,
    };
    match result {
        Err(SiteError::Unreachable { site, reason, .. }) if site != name => {
            let message = format!(
                "cannot reach the principal site '{site}' ({reason}); a promotion without it loses \
                 the changes to buckets, identities and settings that no responding site has received"
            );
            Err(SiteError::Dangerous(message).into())
        }
        result => Ok(result.map(|()| sites.report())?),
    }
}

async fn invite(Call { control, .. }: Call) -> ApiResult<SiteInvitation> {
    let (invitation, expires) = control.sites.invite().await?;
    Ok(SiteInvitation { invitation, expires_unix_ms: expires.0 })
}

async fn acknowledge(Call { control, .. }: Call) -> ApiResult<()> {
    control.sites.acknowledge_lost_changes().await?;
    Ok(())
}

async fn disable_key(Call { control, path: [id], .. }: Call<1>) -> ApiResult<SitesReport> {
    let sites = &control.sites;
    sites.registry().disable_key_here(&id).await.map_err(|error| registry_error(&error))?;
    Ok(sites.report())
}

async fn enable_key(Call { control, path: [id], .. }: Call<1>) -> ApiResult<()> {
    match control.sites.registry().enable_key_here(&id).await {
        Ok(()) => Ok(()),
        Err(RegistryError::NoSuchCredential) => {
            let message = format!("the access key {id} is not disabled at this site");
            Err(AdminError::new(ErrorKind::NotFound, message).next("quorate site list"))
        }
        Err(error) => Err(registry_error(&error)),
    }
}
