//! The delivery of key-value entries to the other sites of a bucket.

use futures_util::{StreamExt as _, stream};

use quorate_base::env::UnixMillis;
use quorate_delivery::DeliveryError;
use quorate_macros::boxed;
use quorate_registry::settings::Purpose;
use quorate_values::{EntryDelivery, LostEntry};

use crate::bucket_replication::exact::{SentEntry, send_entry};

use super::Placements;
use super::conflicts::{ConflictKind, LostWrite, SavedData};

impl Placements {
    /// Delivers an entry. It is never left out, because the copy could become the home.
    pub(super) async fn send_entry_to_site(
        &self,
        request: &EntryDelivery<'_>,
    ) -> Result<(), DeliveryError> {
        let peer = self.peer(request.bucket, &request.subscription.target);
        match send_entry(&self.catalog, &peer, request).await? {
            SentEntry::Delivered => Ok(()),
            SentEntry::LeftOut(obstacle) => Err(DeliveryError::Retry(obstacle.to_string())),
            SentEntry::Lost(lost) => self.set_entry_aside(request, lost).await,
        }
    }

    /// Works like [`Placements::withholds`] for an entry. A value from the backup may have been deleted
    /// since, or may never have been delivered, so it is set aside instead of sent. Returns the
    /// delivery to make, if any.
    ///
    /// # Errors
    /// Returns [`DeliveryError::Retry`] while that cannot be decided.
    pub async fn screen_entry<'a>(
        &self,
        mut request: EntryDelivery<'a>,
    ) -> Result<Option<EntryDelivery<'a>>, DeliveryError> {
        if !request.has_value_from_before(UnixMillis(u64::MAX)) {
            self.check_deletion(request.bucket, request.subscription)?;
        }
        request.stale_until = self.stale_for(request.bucket, request.subscription).await?;
        let Some(until) = request.stale_until.filter(|it| request.has_value_from_before(*it))
        else {
            return Ok(Some(request));
        };
        // A replication target receives the merged entry from another site.
        if request.subscription.purpose() != Purpose::Site {
            return Ok(None);
        }
        let values = request.values_pending_at(until);
        for lost in values.map_err(|error| DeliveryError::Retry(error.to_string()))? {
            self.set_entry_aside(&request, lost).await?;
        }
        Ok(request.has_sibling_from_after(until).then_some(request))
    }

    #[boxed]
    async fn set_entry_aside(
        &self,
        request: &EntryDelivery<'_>,
        lost: LostEntry,
    ) -> Result<(), DeliveryError> {
        let saved =
            Box::pin(self.save_conflict(request.bucket, request.key, lost_write(lost))).await;
        saved.map_err(|error| {
            DeliveryError::Retry(format!("cannot set a conflicting write aside: {error}"))
        })
    }
}

fn lost_write(
    LostEntry { write: (time, id), value, headers, is_encrypted, .. }: LostEntry,
) -> LostWrite {
    let kind = if value.is_some() { ConflictKind::Put } else { ConflictKind::Delete };
    let value = value.unwrap_or_default();
    let (length, bytes) = (value.len() as u64, stream::iter([Ok(value)]).boxed());
    LostWrite {
        time,
        id,
        kind,
        data: Some(SavedData { bytes, length, headers, is_encrypted, tags: <_>::default() }),
    }
}
