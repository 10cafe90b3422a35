//! Reserved versions, which a replica assigns for a gateway without storing the write.
//!
//! A reserved version has no effect until the gateway sends it to the replicas. The gateway may
//! therefore ask several nodes for one, and use whichever arrives first.
//!
//! # Invariants
//! 1. An actor with a reserved dot assigns no other dot for that row until the local record covers the
//!    reserved one, or the gateway has released it unused. A later dot would otherwise supersede a write
//!    that it has never seen.
//! 2. Every reservation ends. If its fate stays unknown, the actors of its row are retired.
//!
//! Each further actor lengthens the row's version vector permanently, so the reservations of a row take
//! turns. They overlap only if a gateway is overdue.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, oneshot};

use quorate_base::causality::{Dot, VersionVector};
use quorate_base::env::{deadline_in, probe, timeout_at};
use quorate_base::types::SortedMap;
use quorate_macros::boxed;
use quorate_store::{Batch, RowUpdate};

use super::error::ReplicationError;
use super::hooks::RowWrite;
use super::local::{Replica, row_hash};
use super::message::Ticket;
use super::node_context::NodeContext;
use super::table::TableId;
use super::version::Version;

/// The time after which the next reservation of a row no longer waits.
const TURN_MAX: Duration = Duration::from_millis(100);
/// The time after which a reservation is given up. It exceeds the default timeout of a write.
const RESERVATION_MAX: Duration = Duration::from_secs(15);
/// The number of rows with reservations at which a node declines further ones.
const ROWS_MAX: usize = 4_096;

/// The table and the hash of a row.
type RowId = (TableId, u64);

struct Reservation {
    ticket: Ticket,
    /// The last dot of the write.
    dot: Dot,
    /// The response, which a gateway requests twice if it exceeds a frame.
    record: Bytes,
    turn: Option<OwnedMutexGuard<()>>,
    /// Dropping this sender ends the reservation's timer.
    _timer: oneshot::Sender<()>,
}

#[derive(Default)]
struct RowReservations {
    turns: Arc<tokio::sync::Mutex<()>>,
    open: Vec<Reservation>,
}

/// The open reservations of one node.
#[derive(Default)]
pub(super) struct Reservations(Mutex<SortedMap<RowId, RowReservations>>);

impl Reservations {
    /// Returns `seen` without the actors that must not assign a dot, or `None` if there are none.
    pub(super) fn usable_actors(&self, row: RowId, seen: &VersionVector) -> Option<VersionVector> {
        let rows = self.0.lock();
        let open = &rows.get(&row).filter(|it| !it.open.is_empty())?.open;
        let is_reserved =
            |actor| open.iter().any(|it| it.dot.actor == actor && !seen.contains(it.dot));
        Some(seen.iter().filter(|(actor, _)| !is_reserved(*actor)).collect::<Vec<_>>().into())
    }

    pub(super) fn has_any(&self, row: RowId) -> bool {
        self.0.lock().get(&row).is_some_and(|it| !it.open.is_empty())
    }

    /// Lets the next reservation build on a merged record that is not durable yet.
    pub(super) fn pass_turn_if_seen(&self, row: RowId, seen: &VersionVector) {
        self.pass_turn(row, &|it| seen.contains(it.dot));
    }

    /// Ends the reservations that a durable record covers.
    pub(super) fn end_if_seen(&self, row: RowId, seen: &VersionVector) {
        self.end(row, &|it| seen.contains(it.dot));
    }

    fn pass_turn(&self, row: RowId, is_selected: &dyn Fn(&Reservation) -> bool) {
        if let Some(row) = self.0.lock().get_mut(&row) {
            row.open.iter_mut().filter(|it| is_selected(it)).for_each(|it| it.turn = None);
        }
    }

    fn end(&self, row: RowId, is_selected: &dyn Fn(&Reservation) -> bool) {
        if let Some(row) = self.0.lock().get_mut(&row) {
            row.open.retain(|it| !is_selected(it));
        }
    }

    fn record_of(&self, row: RowId, ticket: Ticket) -> Option<Bytes> {
        let rows = self.0.lock();
        Some(rows.get(&row)?.open.iter().find(|it| it.ticket == ticket)?.record.clone())
    }

    /// Returns the queue of a row. Whenever the number of rows is a power of two, those that are no
    /// longer in use are forgotten.
    fn turns_of(&self, row: RowId) -> Result<Arc<tokio::sync::Mutex<()>>, ReplicationError> {
        let mut rows = self.0.lock();
        if rows.len().is_power_of_two() || rows.len() >= ROWS_MAX {
            rows.retain(|_, it| !it.open.is_empty() || Arc::strong_count(&it.turns) > 1);
        }
        if rows.len() >= ROWS_MAX {
            return Err(ReplicationError::Busy(format!("{ROWS_MAX} rows have reserved versions")));
        }
        Ok(Arc::clone(&rows.entry(row).or_default().turns))
    }
}

/// Limits the turn and the lifetime of a reservation, until `ended` completes.
async fn expire(
    context: Arc<NodeContext>,
    row: RowId,
    ticket: Ticket,
    mut ended: oneshot::Receiver<()>,
) {
    let (clock, reservations) = (&*context.clock, &context.reservations);
    if timeout_at(clock, deadline_in(clock, TURN_MAX), &mut ended).await.is_some() {
        return;
    }
    reservations.pass_turn(row, &|it| it.ticket == ticket);
    if timeout_at(clock, deadline_in(clock, RESERVATION_MAX), &mut ended).await.is_none() {
        probe::sometimes("a reserved version never reaches its replica");
        context.retire_row_actor(row);
        reservations.end(row, &|it| it.ticket == ticket);
    }
}

impl Replica {
    /// Works like [`Replica::write_new_version`], but only returns the versioned record. The call does
    /// not wait for any commit.
    #[boxed]
    pub(in crate::tables) async fn reserve_version(
        &self,
        write: RowWrite<'_>,
        above: Option<&Version>,
        ticket: Ticket,
    ) -> Result<Bytes, ReplicationError> {
        let schema = self.schema(write.row.table)?;
        let info = schema.record_info(write.record)?;
        self.rows.stopped().map_or(Ok(()), Err)?;
        self.check_admission(write.purpose)?;
        let key = write.row.stored(write.partition);
        let (row, reservations) = ((write.row.table, row_hash(&key)), &self.context.reservations);
        if let Some(record) = reservations.record_of(row, ticket) {
            return Ok(record);
        }
        self.prefetch_votes(&write, &key).await?;
        let turn = Some(reservations.turns_of(row)?.lock_owned().await);
        let (sender, reserved) = oneshot::channel();
        let update = self.rows.update(write.row.table.family(), key.clone(), |value| {
            let record = self.assign_under_lock(&write, &info, (&key, value), above)?.0.record;
            let version = schema.version_of(&record).ok_or_else(|| {
                ReplicationError::Damaged("cannot read the version of a new record".to_owned())
            })?;
            let (timer, ended) = oneshot::channel();
            let reservation = Reservation {
                ticket,
                dot: version.dot,
                record: record.clone(),
                turn,
                _timer: timer,
            };
            reservations.0.lock().entry(row).or_default().open.push(reservation);
            let expiry = expire(Arc::clone(&self.context), row, ticket, ended);
            self.context.tasks.spawn("reserved version", expiry.boxed()).detach();
            drop(sender.send(record.clone()));
            Ok::<_, ReplicationError>(RowUpdate { batch: Batch::new(), outcome: record })
        });
        let result = match select(reserved, pin!(update)).await {
            Either::Left((Ok(record), _)) => return Ok(record),
            Either::Left((Err(_), update)) => update.await,
            Either::Right((result, _)) => result,
        };
        result?.inspect_err(|error| self.report_if_corrupt(write.row, write.partition, error))
    }

    /// Ends a reservation whose record was sent to no replica, so that its dots are assigned again.
    pub(in crate::tables) fn release_version(&self, table: TableId, key: &[u8], ticket: Ticket) {
        self.context.reservations.end((table, row_hash(key)), &|it| it.ticket == ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::{ROWS_MAX, Reservations, TableId};

    #[test]
    fn only_rows_in_use_count_toward_the_limit() {
        let reservations = Reservations::default();
        let turns_of = |row: usize| reservations.turns_of((TableId::Kv, row as u64));

        let in_use: Vec<_> = (0..ROWS_MAX).map(|row| turns_of(row).unwrap()).collect();

        assert!(turns_of(ROWS_MAX).is_err());
        drop(in_use);
        assert!((0..3 * ROWS_MAX).all(|row| turns_of(row).is_ok()));
    }
}
