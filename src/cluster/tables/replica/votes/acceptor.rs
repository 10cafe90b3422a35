//! The persistent Paxos acceptor for each row.
//!
//! The accepted value is the row itself, and the row's version is the ballot. Scans, Merkle trees
//! and listings therefore need no knowledge of Paxos. The promise and the history of earlier
//! accepts are in a separate column family that only Paxos reads. A row that was written once and
//! has had no round since has no entry there.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::{RowWrite, Verdict, WritePurpose};
use crate::tables::replica::local::{Replica, WriteResult};
use crate::tables::replica::purge_index::PurgeIndex;
use crate::tables::replica::read::check_inline;
use crate::tables::replica::row_format::record_in;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::{InlineSource, MergeEffect, RecordInfo, Schema, TableId};
use quorate_base::codec::{Format, FormatError, decode_format, encode_format};
use quorate_base::consensus::rules::ProductionRules;
use quorate_base::consensus::{
    AcceptHistory, Accepted, Acceptor, AcceptorRejection, AcceptorRequest, AcceptorResponse,
    Ballot, Effect, PartitionVoteState, PriorAcceptance, RejectedRequest, RejectionReason, Request,
    VoterConfigNumber,
};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::probe;
use quorate_base::ring::{Epoch, Partition};
use quorate_store::{Batch, Family, RowUpdate, StoreError};

use super::idle_promises::index_promise;
use super::learner::announces_decision;
use super::message::{Objection, PaxosRequest, PaxosResponse};
use super::value::{Value, accepted_from_info, decode_accepted};

/// The stored acceptor state of a row: the promised ballot and the history of earlier accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AcceptorRow {
    #[serde(rename = "p")]
    pub(super) promised: Ballot,
    #[serde(rename = "t")]
    pub(super) history: AcceptHistory,
    /// The last record known to be decided, if it differs from the accepted record. It is empty if
    /// no record was decided. Only fully replicated tables use this field.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(super) last_decided: Option<Bytes>,
}

impl Format for AcceptorRow {
    const NAME: &'static str = "votes";
    const NUMBER: u16 = 1;
}

/// Returns the key of a row's acceptor state: the partition, the table and the rest of the row key.
pub(in crate::tables) fn votes_key(table: TableId, row: &[u8]) -> Bytes {
    let (partition, rest) = row.split_at(row.len().min(4));
    let mut key = BytesMut::with_capacity(row.len() + 1);
    key.extend_from_slice(partition);
    key.extend_from_slice(&[table.number()]);
    key.extend_from_slice(rest);
    key.freeze()
}

/// A request for this node's vote on a row.
#[derive(Clone, Copy)]
pub(crate) struct VoteRequest<'a> {
    pub(crate) row: &'a RowKey,
    pub(crate) partition: Partition,
    /// The replication factor of the row.
    pub(crate) n: u8,
    /// Whether the request belongs to a client's round or replays a value accepted elsewhere.
    pub(crate) purpose: WritePurpose,
    /// The partition epoch that the sender used. It is irrelevant for a replayed value.
    pub(crate) epoch: Option<Epoch>,
    /// The voter configuration of the request, or `None` to use this node's.
    pub(crate) electorate: Option<VoterConfigNumber>,
    pub(crate) ask: &'a PaxosRequest,
    /// The inline bytes of the proposed record.
    pub(crate) inline: &'a Bytes,
}

/// The durable result of a vote.
#[derive(Debug)]
pub(crate) struct VoteOutcome {
    pub(crate) answer: PaxosResponse,
    /// The inline bytes of the record returned with a promise.
    pub(crate) inline: Bytes,
    /// The ballot of the value that this node holds after the vote.
    pub(crate) held_ballot: Option<Ballot>,
    /// The stored form of the proposed record, if this node now holds it.
    stored_record: Option<Bytes>,
    /// The ballot of the value that the vote has replaced.
    replaced: Option<Ballot>,
}

/// A vote request together with the state read under the row lock.
struct LockedVote<'a> {
    vote_request: &'a VoteRequest<'a>,
    schema: &'a dyn Schema,
    vote_state: PartitionVoteState,
    /// The stored key of the row. `votes` is the key of its acceptor state.
    key: &'a Bytes,
    votes: &'a Bytes,
    /// The properties of the proposed record.
    proposed: Option<&'a RecordInfo>,
    /// The stored value of the row.
    row: Option<&'a [u8]>,
    /// The properties of the stored record, unless it is absent or corrupt.
    held_info: Option<RecordInfo>,
}

impl<'a> LockedVote<'a> {
    /// Returns the locally stored record.
    fn held(&self) -> Option<&'a [u8]> {
        self.row.map(record_in)
    }

    /// Works like [`store_votes`]. Also removes the promise from the purge index if the vote has
    /// created the record.
    fn store_votes(
        &self,
        batch: &mut Batch,
        acceptor: Acceptor<Value>,
        last_decided: Option<Bytes>,
        before: Option<&Bytes>,
    ) -> Result<(), ReplicationError> {
        let table = self.vote_request.row.table;
        let was_indexed = self.row.is_none() && before.is_some() && !table.is_full_copy();
        if was_indexed && acceptor.accepted().is_some() {
            batch.delete(Family::Local, PurgeIndex::Promises.key(table, self.key));
        }
        store_votes(batch, self.votes, acceptor, last_decided, before)
    }

    /// Returns the proposed record as a write to this replica.
    fn write(&self) -> RowWrite<'a> {
        let VoteRequest { row, partition, n, purpose, ask, inline, epoch, .. } = *self.vote_request;
        RowWrite { row, partition, n, purpose, record: ask.record(), inline, epoch }
    }
}

impl Replica {
    /// Handles a `Prepare`, `Accept` or `Offer` for a row.
    ///
    /// # Errors
    /// Returns an error if the outcome of the vote is unknown, for example after a failed sync or
    /// because of a corrupt record.
    pub(crate) async fn vote(
        &self,
        vote_request: VoteRequest<'_>,
    ) -> Result<VoteOutcome, ReplicationError> {
        let schema = &**self.schema(vote_request.row.table)?;
        let proposed = match vote_request.ask {
            PaxosRequest::Prepare { .. } => None,
            PaxosRequest::Accept { record, .. } | PaxosRequest::Offer { record, .. } => {
                let info = schema.record_info(record)?;
                check_inline(info.inline, vote_request.inline)?;
                Some(info)
            }
        };
        let voter_state = self.voter_state();
        if let Some(requested) = vote_request.electorate {
            voter_state.trusted(&*self.context.clock).await?;
            voter_state.follow(requested).await?;
        }
        let started = self.context.clock.monotonic();
        let key = vote_request.row.stored(vote_request.partition);
        let votes = votes_key(vote_request.row.table, &key);
        // Prefetch, so that the code under the row lock reads only from memory.
        if vote_request.row.table == TableId::Objects && proposed.is_none() {
            self.rows.fetch(Family::Inline, &key).await?;
        }
        let mut never_accepted = false;
        let row = (vote_request.row.table.family(), key.clone());
        let cast = self.rows.update_pair(row, Some((Family::Votes, &votes)), |value, stored| {
            let partition =
                self.local_status().partition_now(vote_request.row, vote_request.partition);
            let vote_state = self.local_status().vote_state(vote_request.row.table, partition);
            let locked = LockedVote {
                vote_request: &vote_request,
                schema,
                vote_state,
                key: &key,
                votes: &votes,
                proposed: proposed.as_ref(),
                row: value,
                held_info: value.and_then(|value| schema.record_info(record_in(value)).ok()),
            };
            self.cast(&locked, stored, &mut never_accepted)
        });
        match (cast.await, proposed) {
            // No part of the batch is on disk, and no part ever will be.
            (Err(StoreError::Full { path }), Some(info)) => {
                let past =
                    if never_accepted { PriorAcceptance::Never } else { PriorAcceptance::Perhaps };
                let of = RejectedRequest::Accept { ballot: info.ballot, past };
                let rejection = AcceptorRejection { of, why: RejectionReason::Abstains };
                let objection = Some(Objection::Full(path.display().to_string()));
                let answer = PaxosResponse::Refused { refusal: rejection, objection };
                Ok(unchanged(answer, None).outcome)
            }
            (cast, _) => {
                let vote = cast??;
                if vote.stored_record.is_some() && vote_request.purpose.begun().is_some() {
                    self.pacer().observe_write(started);
                }
                if let Some(ballot) = vote.replaced {
                    self.observers.record_replacement(vote_request.row, ballot);
                }
                probe::crash_point("vote durable, response not sent");
                Ok(vote)
            }
        }
    }

    /// Decides a vote under the row lock, given the `stored` acceptor state. Sets `never_accepted`
    /// if this node has never accepted the proposed ballot.
    fn cast(
        &self,
        locked: &LockedVote<'_>,
        stored: Option<Bytes>,
        never_accepted: &mut bool,
    ) -> Result<RowUpdate<VoteOutcome>, ReplicationError> {
        let LockedVote { vote_request, proposed, .. } = *locked;
        let VoteRequest { row, partition, epoch, ask, .. } = *vote_request;
        self.local_status().check_epoch(row.table, partition, epoch)?;
        let acceptor = self.acceptor(locked, stored.as_ref());
        if self.declines_offer(locked, acceptor.as_ref().ok()) {
            return Ok(unchanged(PaxosResponse::Declined, None));
        }
        let mut acceptor = acceptor?;
        let before = acceptor.accepted().map(|held| held.ballot);
        if let Some(refusal) = self.reject_stale_epoch(locked, before) {
            return Ok(unchanged(PaxosResponse::Refused { refusal, objection: None }, before));
        }
        let request = request(locked)?;
        let electorate = vote_request.electorate.unwrap_or(locked.vote_state.electorate);
        if let Some(info) = proposed.filter(|info| before != Some(info.ballot)) {
            let declined = acceptor.decline(&ProductionRules, &locked.vote_state, &request);
            *never_accepted = claims_never_accepted(&declined);
            let verdict = self.check_admission(vote_request.purpose).and_then(|()| {
                self.run_guards(&locked.write(), info, Some(info.stamp), locked.row)
            });
            match verdict {
                Ok(Verdict::Take | Verdict::TakeAbove(_)) => {}
                Ok(Verdict::Outlived) => {
                    probe::sometimes("an accept does not resurrect a purged row");
                    let answer = PaxosResponse::Accepted { ballot: info.ballot, next: None };
                    return Ok(unchanged(answer, before));
                }
                Err(objection) => {
                    let answer = encode_answer(declined, Some(objection.into())).0;
                    return Ok(unchanged(answer, before));
                }
            }
        }
        let request = AcceptorRequest { electorate, request };
        let (answer, stores) = match acceptor.handle(&ProductionRules, &locked.vote_state, request)
        {
            Effect::Answer(answer) => (answer, false),
            Effect::StoreThenAnswer(answer) => (answer, true),
        };
        let held_ballot = acceptor.accepted().map(|held| held.ballot);
        let (mut batch, mut stored_record) = (Batch::new(), None);
        let is_full_copy = vote_request.row.table.is_full_copy();
        let stored_decision = stored_decision(stored.as_ref().filter(|_| is_full_copy))?;
        let mut last_decided = stored_decision.clone();
        if let Some(info) = proposed.filter(|info| held_ballot == Some(info.ballot)) {
            (batch, stored_record) = self.store_accepted(locked, info, before)?;
            last_decided =
                self.decision_to_retain(vote_request, info, locked.held(), last_decided)?;
        }
        // A response that changes nothing may depend on state that is not durable yet. Rewriting
        // the acceptor state makes the response wait for the sync. A rejection must wait if it
        // claims that the value was never accepted. If a crash lost the promise behind that claim,
        // the value could still be accepted.
        let depends_on_promise = claims_never_accepted(&answer) && stored.is_some();
        // A node that cannot vote still learns decisions.
        let learned_decision = last_decided != stored_decision;
        if stores
            || learned_decision
            || depends_on_promise
            || matches!(answer, AcceptorResponse::Accepted { .. })
        {
            locked.store_votes(&mut batch, acceptor, last_decided, stored.as_ref())?;
        }
        if is_dropped_by_planted_bug(&answer) {
            batch = Batch::new();
        }
        let (answer, inline) = encode_answer(answer, None);
        let replaced = self.observers.record_vote((row, ask), &answer, (before, held_ballot));
        let outcome = VoteOutcome { answer, inline, held_ballot, stored_record, replaced };
        Ok(RowUpdate { batch, outcome })
    }

    /// Returns whether the request is an offer that this node cannot confirm (rule 15). An offer
    /// includes a `Prepare`, so it also needs the current bucket epoch and a readable `acceptor`.
    fn declines_offer(&self, locked: &LockedVote<'_>, acceptor: Option<&Acceptor<Value>>) -> bool {
        let VoteRequest { row, purpose, ask, .. } = *locked.vote_request;
        let (PaxosRequest::Offer { base, .. }, Some(info)) = (ask, locked.proposed) else {
            return false;
        };
        let admits = |acceptor: &Acceptor<Value>| {
            acceptor.admits_offer(&ProductionRules, &locked.vote_state, info.ballot, *base)
        };
        !acceptor.is_some_and(admits)
            || self.newer_bucket_epoch(row, purpose, info.ballot.era).is_some()
    }

    /// Replaces the value accepted at `before` with the proposed value, and returns the resulting
    /// record. If both have the same ballot, one copy may have lost fields that an older release
    /// does not know. The more complete copy wins, because the replicas would otherwise differ
    /// permanently.
    fn store_accepted(
        &self,
        locked: &LockedVote<'_>,
        info: &RecordInfo,
        before: Option<Ballot>,
    ) -> Result<(Batch, Option<Bytes>), ReplicationError> {
        let write = locked.write();
        let is_readable = locked.row.is_none() || locked.held_info.is_some();
        let merged = if before == Some(info.ballot) && is_readable {
            locked.schema.merge(locked.held(), write.record)?.merged
        } else {
            let bytes = match (info.inline, &locked.held_info) {
                (Some(_), _) if self.has_inline(locked, info) => InlineSource::Existing,
                (Some(inline), _) => InlineSource::Incoming(inline),
                (None, Some(RecordInfo { inline: None, .. })) => InlineSource::Existing,
                (None, _) => InlineSource::Deleted,
            };
            MergeEffect::Changed { record: write.record.clone(), bytes, presence: info.presence }
        };
        let incoming = (write.record, info.written_at());
        let prepared = self.prepare_change(&write, locked.key, locked.row, incoming, merged)?;
        let held = || locked.held().map(Bytes::copy_from_slice);
        Ok((prepared.batch, prepared.changed.or_else(held)))
    }

    /// Returns whether the proposed body need not be written again, as after a change of tags or of the outbox.
    fn has_inline(&self, locked: &LockedVote<'_>, info: &RecordInfo) -> bool {
        locked.held_info.as_ref().is_some_and(|held| held.inline == info.inline)
            && self.rows.is_cached_as(Family::Inline, locked.key, locked.vote_request.inline)
    }

    /// Rejects a request from a client's round that started before the bucket was changed. Accepts
    /// of new values are left to the guards. The rejection never claims that a value was not
    /// accepted, because anti-entropy may still deliver the value.
    fn reject_stale_epoch(
        &self,
        locked: &LockedVote<'_>,
        before: Option<Ballot>,
    ) -> Option<AcceptorRejection> {
        let vote_request = locked.vote_request;
        let (of, ballot) = match (vote_request.ask, locked.proposed) {
            (PaxosRequest::Prepare { ballot, .. }, _) => {
                (RejectedRequest::Prepare(*ballot), *ballot)
            }
            (PaxosRequest::Accept { .. }, Some(RecordInfo { ballot, origin, .. }))
                if origin != ballot && before != Some(*ballot) =>
            {
                (
                    RejectedRequest::Accept { ballot: *ballot, past: PriorAcceptance::Perhaps },
                    *ballot,
                )
            }
            _ => return None,
        };
        let era = self.newer_bucket_epoch(vote_request.row, vote_request.purpose, ballot.era)?;
        Some(AcceptorRejection {
            of,
            why: RejectionReason::Overtaken { seen: Ballot { era, ..Ballot::NONE } },
        })
    }

    /// Loads the acceptor from its stored state. The contents are loaded only for a `Prepare`,
    /// whose round may build on them.
    fn acceptor(
        &self,
        locked: &LockedVote<'_>,
        votes: Option<&Bytes>,
    ) -> Result<Acceptor<Value>, ReplicationError> {
        let held = locked.held().map(|record| self.held(locked, record)).transpose()?;
        let votes = votes.map(|votes| decode_format::<AcceptorRow>(votes)).transpose()?;
        let (promised, history) = votes.map_or((Ballot::NONE, AcceptHistory::default()), |votes| {
            (votes.promised, votes.history)
        });
        Ok(Acceptor::from_parts(promised, held, history))
    }

    fn held(
        &self,
        locked: &LockedVote<'_>,
        record: &[u8],
    ) -> Result<Accepted<Value>, ReplicationError> {
        let vote_request = locked.vote_request;
        let decode = || locked.schema.record_info(record);
        let info = match locked.held_info.clone().map_or_else(decode, Ok) {
            Ok(info) => info,
            Err(error) => return self.recover_corrupt(locked, record, error),
        };
        if locked.proposed.is_some() {
            return Ok(accepted_from_info(info, Bytes::new(), Bytes::new()));
        }
        let mut inline = Bytes::new();
        if info.inline.is_some() {
            inline = self.rows.newest(Family::Inline, locked.key)?.unwrap_or_default();
            if let Err(error) = check_inline(info.inline, &inline) {
                self.damage.rows.enqueue(vote_request.row, vote_request.partition);
                inline = self.damage.inline_for_promise(vote_request.row).ok_or(error)?;
            }
        }
        Ok(accepted_from_info(info, Bytes::copy_from_slice(record), inline))
    }

    /// Reconstructs the accepted state of a corrupt record. A `Prepare` fails while a repair is
    /// possible. An `Accept` of the same or a later value needs only the stored version,
    /// so it proceeds and repairs the record.
    fn recover_corrupt(
        &self,
        locked: &LockedVote<'_>,
        record: &[u8],
        error: FormatError,
    ) -> Result<Accepted<Value>, ReplicationError> {
        if !matches!(error, FormatError::Damaged { .. } | FormatError::Rotten { .. }) {
            return Err(error.into());
        }
        self.damage.rows.enqueue(locked.vote_request.row, locked.vote_request.partition);
        if let Some(record) = self.without_lost_data(locked.vote_request.row, record) {
            return Ok(decode_accepted(locked.schema, record, Bytes::new())?);
        }
        let version = locked.schema.version_of(record);
        let (PaxosRequest::Accept { record: proposed_record, .. }, Some(version)) =
            (locked.vote_request.ask, version)
        else {
            return Err(error.into());
        };
        // The substituted contents are never exposed, because neither an `Accept` response nor the
        // acceptor's history includes contents.
        Ok(decode_accepted(
            locked.schema,
            locked.schema.versioned(proposed_record, version)?,
            Bytes::new(),
        )?)
    }

    /// Stores a value that Paxos decided elsewhere. The value is handled as an accept, so it breaks
    /// no promise (rule 10).
    ///
    /// # Errors
    /// Returns [`ReplicationError::Contested`] if a promise or the partition's fence blocks the
    /// value, in which case a new round must rewrite it. Also returns an error if storage fails.
    pub(in crate::tables) async fn replay(
        &self,
        write: RowWrite<'_>,
        ballot: Ballot,
    ) -> Result<WriteResult, ReplicationError> {
        let ask = PaxosRequest::Accept { record: write.record.clone(), next: None };
        let vote = self
            .vote(VoteRequest {
                row: write.row,
                partition: write.partition,
                n: write.n,
                purpose: write.purpose,
                epoch: None,
                electorate: None,
                ask: &ask,
                inline: write.inline,
            })
            .await?;
        let knew_more = vote.held_ballot.is_some_and(|held_ballot| held_ballot > ballot);
        let is_rejected = matches!(&vote.answer, PaxosResponse::Refused { objection: Some(_), .. });
        if announces_decision(&write) && !is_rejected {
            // This member acts on the decided value, regardless of its own vote.
            if vote.stored_record.is_none() {
                self.record_decision(write.row, write.partition, write.record).await?;
            }
            let decided = vote.stored_record.clone().unwrap_or_else(|| write.record.clone());
            self.notify(write.row, Some(decided)).await?;
        }
        match vote.answer {
            PaxosResponse::Refused { objection: Some(objection), .. } => {
                let fallback_error =
                    || ReplicationError::Damaged("the replica rejected a replayed row".to_owned());
                Err(objection.into_error().unwrap_or_else(fallback_error))
            }
            PaxosResponse::Refused { .. } if vote.held_ballot < Some(ballot) => {
                probe::sometimes("a promise blocks a value that another replica holds");
                self.mark_contested(&write)?;
                match announces_decision(&write) {
                    true => Ok(WriteResult { newer: None, knew_more }),
                    false => Err(ReplicationError::Contested),
                }
            }
            _ => Ok(WriteResult { newer: None, knew_more }),
        }
    }
}

fn request(locked: &LockedVote<'_>) -> Result<Request<Value>, ReplicationError> {
    Ok(match locked.vote_request.ask {
        PaxosRequest::Prepare { ballot, inquiry } => {
            Request::Prepare { ballot: *ballot, inquiry: inquiry.clone() }
        }
        PaxosRequest::Accept { record, .. } | PaxosRequest::Offer { record, .. } => {
            let info =
                locked.proposed.cloned().map_or_else(|| locked.schema.record_info(record), Ok)?;
            let Accepted { ballot, cell } = accepted_from_info(info, record.clone(), Bytes::new());
            Request::Accept { ballot, cell }
        }
    })
}

/// Returns whether a response rejects an accept and states that its value was never accepted.
const fn claims_never_accepted(response: &AcceptorResponse<Value>) -> bool {
    matches!(
        response,
        AcceptorResponse::Refused(AcceptorRejection {
            of: RejectedRequest::Accept { past: PriorAcceptance::Never, .. },
            ..
        })
    )
}

fn unchanged(answer: PaxosResponse, held_ballot: Option<Ballot>) -> RowUpdate<VoteOutcome> {
    let inline = Bytes::new();
    let vote = VoteOutcome { answer, inline, held_ballot, stored_record: None, replaced: None };
    RowUpdate { batch: Batch::new(), outcome: vote }
}

/// Converts an acceptor's answer to its wire form and attachment.
fn encode_answer(
    answer: AcceptorResponse<Value>,
    objection: Option<Objection>,
) -> (PaxosResponse, Bytes) {
    let empty = Bytes::new();
    match answer {
        AcceptorResponse::Promised { ballot, accepted, testimony } => {
            let held = accepted.and_then(|accepted| accepted.cell.content);
            let (record, inline) =
                held.map_or((None, empty), |held| (Some(held.record), held.inline));
            (PaxosResponse::Promised { ballot, record, testimony }, inline)
        }
        AcceptorResponse::Accepted { ballot } => {
            (PaxosResponse::Accepted { ballot, next: None }, empty)
        }
        AcceptorResponse::Refused(rejection) => {
            (PaxosResponse::Refused { refusal: rejection, objection }, empty)
        }
    }
}

/// Returns the decided record saved in the acceptor state, if it differs from the row.
fn stored_decision(stored: Option<&Bytes>) -> Result<Option<Bytes>, ReplicationError> {
    let votes = stored.map(|votes| decode_format::<AcceptorRow>(votes)).transpose()?;
    Ok(votes.and_then(|votes| votes.last_decided))
}

pub(super) fn put_votes(
    batch: &mut Batch,
    key: &Bytes,
    votes: &AcceptorRow,
) -> Result<(), ReplicationError> {
    let votes =
        encode_format(votes).map_err(|error| ReplicationError::Damaged(error.to_string()))?;
    batch.put(Family::Votes, key.clone(), votes);
    Ok(())
}

/// Stores the acceptor state, unless the row itself already implies all of it.
pub(super) fn store_votes(
    batch: &mut Batch,
    key: &Bytes,
    acceptor: Acceptor<Value>,
    last_decided: Option<Bytes>,
    before: Option<&Bytes>,
) -> Result<(), ReplicationError> {
    let (promised, accepted, history) = acceptor.into_parts();
    if accepted.is_none() {
        index_promise(batch, key, promised.time);
    }
    let is_implied_by_row = accepted.is_some_and(|accepted| accepted.ballot == promised);
    if !is_implied_by_row || history != AcceptHistory::default() || last_decided.is_some() {
        put_votes(batch, key, &AcceptorRow { promised, history, last_decided })?;
    } else if before.is_some() || batch.is_empty() {
        batch.delete(Family::Votes, key.clone());
    }
    Ok(())
}

/// Returns whether a planted bug discards the state behind this answer.
fn is_dropped_by_planted_bug(answer: &AcceptorResponse<Value>) -> bool {
    match answer {
        AcceptorResponse::Promised { .. } => has_bug("promise-not-stored"),
        AcceptorResponse::Accepted { .. } => has_bug("accept-not-stored"),
        AcceptorResponse::Refused(_) => false,
    }
}
