//! The merge of a change with the object that the object record itself holds: an unversioned object,
//! or a current version that was written locally.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_catalog::CatalogError;
use quorate_catalog::operations::RecordUpdate;
use quorate_catalog::recording::{Effect, ReplicaEffect};
use quorate_catalog::stored::{ObjectRow, OutboxRow, VersionContents, VersionState};

use super::change::{ReplicaOutcome, SourceState};
use super::merge::{Decision, Incoming};
use super::receiver::{ReplicaReceiver, Step};

impl ReplicaReceiver<'_> {
    /// Merges a change of an unversioned key in one Paxos round.
    pub(super) async fn merge_unversioned(
        &self,
        incoming: &Arc<Incoming>,
        begun: HybridTime,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let shared = Arc::clone(incoming);
        let step = move |current: Option<&ObjectRow>, inline: &Bytes| {
            // This node's record of the bucket is outdated.
            if current.is_some_and(|row| row.version_state.is_some()) {
                return Err(CatalogError::BucketChanging);
            }
            merge_in_record(&shared, current, inline)
        };
        self.update_record(&incoming.change.key, begun, Box::new(step)).await
    }
}

/// Returns the update of an object record that holds the version of `incoming`, or no version.
pub(super) fn merge_in_record(
    incoming: &Incoming,
    current: Option<&ObjectRow>,
    inline: &Bytes,
) -> Result<Step<RecordUpdate>, CatalogError> {
    let local = current.and_then(|row| Some((row, VersionState::of(row)?)));
    let decision = match &local {
        Some((row, state)) => {
            incoming.against_contents(&VersionContents::of(row, state, Bytes::new()))?
        }
        None => {
            let outbox = current.and_then(OutboxRow::outbox);
            incoming.against_deletion(outbox.and_then(|outbox| outbox.deleted.as_deref()))?
        }
    };
    if let Decision::Replace(replaced) = decision {
        incoming.check_saved(current, replaced)?;
    }
    let version_state = local.map(|(_, state)| state).filter(|_| incoming.change.is_versioned);
    let version = version_state.as_ref().map(VersionState::id);
    let mut effect =
        ReplicaEffect { version, relay: incoming.relay(None), ..ReplicaEffect::default() };
    let update = match (decision, current) {
        (Decision::Keep(outcome), _) => return Ok(Step::Skip(outcome)),
        (Decision::Amend(_), None) => return Err(CatalogError::Overtaken),
        (Decision::Amend(mut object), Some(row)) => {
            object.settings.written.get_or_insert(UnixMillis(row.written().millis()));
            if version_state.is_none() {
                object.data_write = Some(row.original_write());
            }
            effect.changes_metadata = true;
            effect.relay = incoming.relay(Some(&object));
            let written = version_state.map(|_| row.written());
            RecordUpdate { written, ..RecordUpdate::of_metadata(*object, inline) }
        }
        (Decision::Replace(replaced), _) if incoming.change.state == SourceState::Deleted => {
            (effect.kind, effect.deleted) =
                (Some(incoming.event_kind()), Some(incoming.stamps(replaced)));
            RecordUpdate::default()
        }
        (Decision::Replace(replaced), _) => {
            let Some(VersionContents { object, inline, .. }) = incoming.contents(replaced) else {
                return Ok(Step::Skip(ReplicaOutcome::NeedsData));
            };
            effect.kind = Some(incoming.event_kind());
            RecordUpdate { object, inline, ..RecordUpdate::default() }
        }
    };
    let effect = Effect::Replica(Box::new(effect));
    Ok(Step::Write(RecordUpdate { version_state, effect, ..update }))
}
