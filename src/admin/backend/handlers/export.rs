//! The handlers for the export and import of buckets, settings, identities and keys.

use quorate_registry::backup::{Withheld, close_unseen_buckets};
use quorate_registry::{ExportError, ExportFile};

use super::sites::registry_error;
use crate::admin_api::{
    AdminError, ApiResult, ErrorKind, ExportRequest, RestoreReport, RestoreRequest, endpoints,
};
use crate::backend::cipher_of_secret;
use crate::backend::dispatch::{Call, Routes};

/// The maximum size of an import request, in bytes.
const BODY_BYTES_MAX: usize = 256 << 20;
/// The maximum number of conflicts that an error names.
const CONFLICTS_LISTED: usize = 10;

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::EXPORT_CLUSTER, export)
        .serve(endpoints::IMPORT_CLUSTER, import)
        .body_limit(BODY_BYTES_MAX)
}

fn export_error(error: ExportError) -> AdminError {
    match error {
        ExportError::Registry(error) => registry_error(&error),
        error => AdminError::new(ErrorKind::Invalid, error.to_string()),
    }
}

async fn export(Call { control, input, .. }: Call<0, ExportRequest>) -> ApiResult<ExportFile> {
    let (request, (registry, _)) = (input?, control.identity_registry()?);
    registry.export(request.passphrase.as_deref()).await.map_err(export_error)
}

async fn import(Call { control, input, .. }: Call<0, RestoreRequest>) -> ApiResult<RestoreReport> {
    let RestoreRequest { file, later, passphrase, on_conflict, dry_run } = input?;
    let (registry, _) = control.identity_registry()?;
    if let Some(reason) = registry.unready() {
        return Err(AdminError::new(ErrorKind::Unavailable, reason).next("quorate status"));
    }
    let other_secret = passphrase.as_deref().and_then(cipher_of_secret);
    let entries = registry.open_export(&file, passphrase.as_deref(), other_secret.as_ref()).await;
    let (mut entries, mut withheld) = (entries.map_err(export_error)?, Withheld::default());
    if let Some(later) = later {
        let later =
            registry.open_export(&later, passphrase.as_deref(), other_secret.as_ref()).await;
        let later = later.map_err(export_error)?;
        withheld = registry.withhold_from_import(&mut entries, &later);
        withheld.narrowed.extend(close_unseen_buckets(&mut entries, &later));
        withheld.narrowed.extend(registry.unimported_identities(&entries));
    }
    // A dry run revives nothing, so it also works while the principal is unreachable.
    let plan = match dry_run {
        false => control.sites.plan_import(entries, on_conflict).await?,
        true => registry.plan_restore(entries, on_conflict),
    };
    let conflicts: Vec<&str> = plan.conflicts().collect();
    if !dry_run && !conflicts.is_empty() {
        let message = format!(
            "nothing was imported, because entries of this cluster differ from the export ({} in \
             total): {}",
            conflicts.len(),
            conflicts[..conflicts.len().min(CONFLICTS_LISTED)].join(", ")
        );
        let next =
            "list all differences with --dry-run, and then add --overwrite or --keep-existing";
        return Err(AdminError::new(ErrorKind::Dangerous, message).next(next));
    }
    if !dry_run {
        registry.restore(&plan).await.map_err(|error| registry_error(&error))?;
    }
    let Withheld { revoked: withheld, narrowed } = withheld;
    Ok(RestoreReport { dry_run, entries: plan.entries, withheld, narrowed })
}
