//! The rewrite of a packed body. All members of the pack that are in the same scan range and do not
//! match their storage class move together, so that they stay packed if their class still has an
//! erasure code. Members in other scan ranges are left to the nodes responsible for them.

use crate::handles::{Maintenance, Reencoding};
use crate::pack::{PackMember, PackRef};
use quorate_base::env::probe;
use quorate_blob::ExtentRef;
use quorate_catalog::CatalogError;
use quorate_catalog::index::{ExtentForm, Mismatch};
use quorate_registry::settings::StorageAmount;

use super::rewrite::RewritePermit;
use super::scan::Shard;

impl Reencoding<'_> {
    /// Moves `member` and its mismatching neighbours out of the pack `extent`. Returns the amount
    /// that was moved.
    pub(super) async fn rewrite_pack(
        self,
        shard: Shard<'_>,
        (extent, member): (ExtentRef, PackMember),
        permit: RewritePermit,
    ) -> Result<StorageAmount, CatalogError> {
        let pack = PackRef { extent, shard: shard.routing, replication: shard.replication() };
        let mut members = match self.catalog.packs().read_pack_index(pack).await? {
            Some(mut index) => {
                index.entries.retain(|entry| shard.scan_range.contains(&entry.key));
                self.catalog.packs().live_members(pack, &index.entries).await?
            }
            None => vec![member],
        };
        let mismatch = |class| shard.policy.classify(class, ExtentForm::of(&extent));
        members.retain(|member| mismatch(member.class) >= Some(permit.min_urgency));
        if members.is_empty() {
            return Ok(StorageAmount::default());
        }
        probe::sometimes("a pack is re-encoded");
        self.catalog.yield_to_clients().await;
        let is_at_risk = members.iter().all(|it| mismatch(it.class) >= Some(Mismatch::ZoneUnsafe));
        let placements = self.catalog.classes().placements(&*self.catalog.coordinator().layout()?);
        let code_of = |class| {
            let code = shard.policy.code(class);
            code.filter(|code| code.fragments() <= permit.width && placements.current.fits(*code))
        };
        match Box::pin(self.catalog.packs().repack(shard.bucket, pack, members.clone(), &code_of))
            .await
        {
            // Replicas take more space, so they are an improvement only if the pack is at risk.
            Err(CatalogError::Unavailable { .. }) if is_at_risk => {
                Box::pin(self.catalog.packs().repack(shard.bucket, pack, members, &|_| None)).await
            }
            moved => moved,
        }
    }
}
