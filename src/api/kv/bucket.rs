//! The creation of a bucket with a given mode, for callers that have no admin token.

use std::sync::Arc;

use http::StatusCode;

use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_network::signature::RequestParts;
use quorate_registry::settings::{BucketSettings, KvMode};
use quorate_registry::{BucketName, CreateBucket, OwnerId, Registry, RegistryError};

use super::error::{Kind, KvError};
use super::response::{self, KvResponse};
use super::route::BASE;

/// Creates a bucket. `level` is the consistency level of its S3 objects, and selects the mode `auto`.
///
/// # Errors
/// Returns `bucket_exists` if the name belongs to another account or to a bucket of another mode.
#[boxed]
pub(super) async fn create(
    registry: &Registry,
    (name, owner, level): (&str, &OwnerId, Level),
    parts: &RequestParts,
) -> Result<KvResponse, KvError> {
    let invalid = || KvError::invalid("the parameter 'kv' must be auto, siblings or strong");
    let named = parts.query.get("kv").filter(|text| *text != "auto");
    let named = named.map(|text| KvMode::from_name(text).ok_or_else(invalid)).transpose()?;
    let mut kv = named.unwrap_or(KvMode::for_level(level));
    let parsed = name.parse::<BucketName>().map_err(|error| KvError::invalid(error.to_string()))?;
    let settings = Arc::new(BucketSettings { kv, ..BucketSettings::default() });
    let creation = CreateBucket { settings, ..CreateBucket::new(parsed, owner.clone(), level) };
    let status = match registry.create_bucket(creation).await {
        Ok(bucket) if kv == KvMode::Siblings => {
            // The first write then needs no metadata voters.
            registry.await_sloppy_values(&bucket).await;
            StatusCode::CREATED
        }
        Ok(_) => StatusCode::CREATED,
        Err(RegistryError::BucketOwned) => {
            let existing = registry.bucket(name).map(|existing| existing.settings.kv);
            kv = named.or(existing).unwrap_or(kv);
            if existing != Some(kv) {
                let message = "you already own a bucket with this name, and its mode cannot be \
                               changed; choose another name";
                return Err(KvError::new(Kind::BucketExists, message));
            }
            StatusCode::OK
        }
        Err(error @ RegistryError::BucketTaken) => {
            return Err(KvError::new(Kind::BucketExists, format!("{error}; choose another name")));
        }
        Err(RegistryError::Refused { reason }) => return Err(KvError::invalid(reason)),
        Err(error) => return Err(quorate_catalog::CatalogError::from(error).into()),
    };
    let mut reply = response::empty(status);
    response::set_header(&mut reply, "location", &format!("{BASE}{name}"));
    response::set_header(&mut reply, "x-quorate-kv", kv.name());
    Ok(reply)
}
