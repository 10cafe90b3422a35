//! The check of incoming writes against the cached state and epoch of their bucket.

use quorate_base::env::mutation::has_bug;
use quorate_cluster::tables::{
    Guard, IncomingWrite, Level, ReplicationError, ReplicationMode, TableId, Verdict, WritePurpose,
    era_of,
};

use super::{RegistryCache, Tables};
use crate::rows::BucketState;
use crate::shards::bucket_of;

impl Tables {
    /// Returns the write path that applies to the rows of a routing key.
    ///
    /// After a bucket stops being `strong`, its last-write-wins writes ignore Paxos promises. Paxos
    /// rounds must then stop, because a round could overwrite those writes. A deleted bucket
    /// accepts no writes.
    fn replication_mode(&self, table: TableId, routing: &[u8]) -> ReplicationMode {
        let state = bucket_of(routing).and_then(|id| Some((id, self.states.get(&id)?)));
        let (id, epoch) = match state {
            None => return ReplicationMode::Unknown,
            Some((_, (BucketState::Deleted, ..))) => return ReplicationMode::Nobody,
            Some((id, (BucketState::Active | BucketState::Deleting, epoch, _))) => (id, *epoch),
        };
        let cached = self.names.get(&id).and_then(|name| self.buckets.get(name));
        let is_strong = cached.is_some_and(|cached| cached.row.level == Level::Strong);
        match table == TableId::Registers || is_strong {
            true => ReplicationMode::Rounds(era_of(epoch)),
            false => ReplicationMode::Stamps(era_of(epoch)),
        }
    }
}

impl Guard for RegistryCache {
    /// Rejects new writes to a bucket that is being deleted, and writes that started before their
    /// bucket changed. A deleted bucket accepts no new data at all.
    fn judge(&self, incoming: &IncomingWrite<'_>) -> Result<Verdict, ReplicationError> {
        if incoming.row.table == TableId::Extents || incoming.row.table.is_full_copy() {
            return Ok(Verdict::Take);
        }
        let tables = self.tables.read();
        let known = bucket_of(&incoming.row.routing).and_then(|bucket| tables.states.get(&bucket));
        if let (Some((.., writes)), WritePurpose::Client { .. } | WritePurpose::Round { .. }) =
            (known, incoming.purpose)
        {
            writes.increment();
        }
        let cached = known.map(|(state, epoch, _)| (*state, *epoch));
        let uses_paxos = || {
            let mode = tables.replication_mode(incoming.row.table, &incoming.row.routing);
            matches!(mode, ReplicationMode::Unknown | ReplicationMode::Rounds(_))
        };
        match (cached, incoming.purpose) {
            // Repair delivers earlier writes to every replica, even to one that does not know the
            // bucket yet.
            (
                None | Some((BucketState::Active | BucketState::Deleting, _)),
                WritePurpose::Repair | WritePurpose::Exchange { .. },
            ) => Ok(Verdict::Take),
            // Replicas must also converge on the tombstones of a deleted bucket, so that the
            // tombstones can be purged. Hints for the bucket are obsolete.
            (Some((BucketState::Deleted, _)), WritePurpose::Exchange { .. }) => Ok(Verdict::Take),
            (Some((BucketState::Deleted, _)), WritePurpose::Repair) => Ok(Verdict::Outlived),
            // A round that only re-commits the current value adds no new data, so it is safe
            // regardless of bucket changes.
            (
                None | Some((BucketState::Active | BucketState::Deleting, _)),
                WritePurpose::Round { .. },
            ) if incoming.is_rewritten && uses_paxos() => Ok(Verdict::Take),
            // The coordinator of this round does not know yet that the bucket is no longer
            // `strong`.
            (Some((_, epoch)), WritePurpose::Round { .. })
                if incoming.bucket_epoch.is_some_and(|write_epoch| write_epoch <= epoch)
                    && !uses_paxos() =>
            {
                Err(ReplicationError::StaleBucket)
            }
            (Some((BucketState::Active, epoch)), _)
                if incoming.bucket_epoch.is_none_or(|write_epoch| write_epoch >= epoch) =>
            {
                Ok(Verdict::Take)
            }
            _ if has_bug("ignore-epochs") => Ok(Verdict::Take),
            // This replica may be the one that is behind, so the others can still form a quorum.
            (None, _) => {
                Err(ReplicationError::Busy("the replica does not know the bucket".to_owned()))
            }
            _ => Err(ReplicationError::StaleBucket),
        }
    }

    fn regime(&self, table: TableId, routing: &[u8]) -> ReplicationMode {
        self.tables.read().replication_mode(table, routing)
    }
}
