//! The rewrite of a manifest whose form does not match the extents that it lists. An earlier release
//! or an outage leaves such a manifest. A rewrite of the extents replaces the manifest anyway.

use crate::handles::Reencoding;
use quorate_blob::BlobWriteParams;
use quorate_catalog::CatalogError;
use quorate_catalog::index::{Mismatch, manifest_code};
use quorate_catalog::stored::BodyLocation;
use quorate_registry::settings::StorageAmount;

use super::rewrite::{RewritePermit, RewriteResult};
use super::scan::{ScannedBody, Shard};

impl Reencoding<'_> {
    /// Copies the manifest of `body` and returns the new location. Returns `None` if the body has no
    /// manifest to rewrite, or if its extents should be rewritten first.
    pub(super) async fn copy_manifest(
        self,
        shard: Shard<'_>,
        (body, params): (&ScannedBody, &BlobWriteParams),
        permit: RewritePermit,
    ) -> Result<Option<(RewriteResult, BodyLocation)>, CatalogError> {
        let BodyLocation::Manifest(manifest) = &body.location else { return Ok(None) };
        let mut found = self.classify_extents(shard, body).await?;
        found.retain(|(mismatch, _)| *mismatch >= permit.min_urgency);
        let (own, listed): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|(_, extent)| manifest.contains(extent));
        let has_more = !listed.is_empty();
        // A manifest that is too wide does not wait for its extents. One of them may be
        // unrecoverable, and the manifest would then block the plan forever.
        let mismatch = own.into_iter().map(|(mismatch, _)| mismatch).max();
        let Some(mismatch) = mismatch.filter(|it| *it == Mismatch::TooWide || !has_more) else {
            return Ok(None);
        };
        let extents = self.catalog.extents_of(shard.bucket, &body.location).await?;
        let code = manifest_code(&extents, |code| shard.policy.fits(code));
        let mut copies = Vec::with_capacity(manifest.len());
        for extent in manifest {
            let params = BlobWriteParams { code, ..params.clone() };
            copies.push(self.copy_paced(params, *extent, mismatch).await?);
        }
        let bytes = copies.iter().map(|copy| copy.length).sum();
        let amount = StorageAmount { bytes, objects: u64::from(!has_more) };
        Ok(Some((RewriteResult { amount, has_more }, BodyLocation::Manifest(copies))))
    }
}
