//! A key-value entry as a line of `quorate kv export`, which is the form in which backups store it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value as Json, json};

use quorate_base::types::Key;
use quorate_catalog::{Catalog, CatalogError};
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::KvMode;
use quorate_values::{KvItem, Values};

fn exported(item: &KvItem) -> Json {
    json!({
        "value": STANDARD.encode(&item.read.value),
        "content_type": item.content_type,
        "expires": item.expires.map(|time| time.0),
        "type": item.data.as_ref().map(|data| data.kind().name()),
    })
}

/// Returns the line with the current values of `key`.
#[boxed]
pub(super) async fn read_line(
    catalog: &Catalog,
    bucket: &BucketRecord,
    key: &Key,
) -> Result<Bytes, CatalogError> {
    let level = match bucket.settings.kv {
        KvMode::Siblings => Level::Strict,
        KvMode::Strong => Level::Strong,
    };
    let state = Box::pin(catalog.kv().read(bucket, key, level)).await?;
    let values: Vec<Json> = state.items.iter().map(exported).collect();
    Ok(format!("{}\n", json!({ "key": key.as_str(), "values": values })).into())
}
