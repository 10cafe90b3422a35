//! The persistent Paxos acceptor for each row.
//!
//! The accepted value is the row itself, and the row's version is the ballot. Scans, Merkle trees
//! and listings therefore need no knowledge of Paxos. The promise and the history of earlier
//! accepts are in a separate column family that only Paxos reads. A row that was written once and
//! has had no round since has no entry there.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::codec::{Format, FormatError, decode_format, encode_format};
use crate::consensus::rules::ProductionRules;
use crate::consensus::{
    AcceptHistory, Accepted, Acceptor, AcceptorRejection, AcceptorRequest, AcceptorResponse,
    Ballot, Effect, PartitionVoteState, PriorAcceptance, RejectedRequest, RejectionReason, Request,
    VoterConfigNumber,
};
use crate::env::mutation::{Mutation, is_planted};
use crate::env::probe;
use crate::replication::copy::companion::{Purpose, RowWrite, Verdict};
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::held::check_inline;
use crate::replication::copy::noted_rows::Contested;
use crate::replication::copy::replica::{Replica, Written};
use crate::replication::copy::stored::record_in;
use crate::replication::copy::table::{BytesBeside, Merged, RecordFacts, RowKey, Schema, TableId};
use crate::ring::{Epoch, Partition};
use crate::store::{Batch, Family, RowUpdate, StoreError};

use super::decided::is_told_of;
use super::message::{Objection, VoteAnswer, VoteAsk};
use super::value::{Value, accepted, accepted_as};

/// The stored acceptor state of a row: the promised ballot and the history of earlier accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VotesRow {
    #[serde(rename = "p")]
    pub(super) promised: Ballot,
    #[serde(rename = "t")]
    pub(super) trail: AcceptHistory,
    /// The last record known to be decided, if it differs from the accepted record. It is empty if
    /// no record was decided. Only fully replicated tables use this field.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(super) known: Option<Bytes>,
}

impl Format for VotesRow {
    const NAME: &'static str = "votes";
    const NUMBER: u16 = 1;
}

/// Returns the key of a row's acceptor state: the partition, the table and the rest of the row key.
pub(in crate::replication) fn votes_key(table: TableId, row: &[u8]) -> Bytes {
    let (partition, rest) = row.split_at(row.len().min(4));
    let mut key = BytesMut::with_capacity(row.len() + 1);
    key.extend_from_slice(partition);
    key.extend_from_slice(&[table.number()]);
    key.extend_from_slice(rest);
    key.freeze()
}

/// A request for this node's vote on a row.
#[derive(Clone, Copy)]
pub(crate) struct Voting<'a> {
    pub(crate) row: &'a RowKey,
    pub(crate) partition: Partition,
    /// The replication factor of the row.
    pub(crate) n: u8,
    /// Whether the request belongs to a client's round or replays a value accepted elsewhere.
    pub(crate) purpose: Purpose,
    /// The partition epoch that the sender used. It is irrelevant for a replayed value.
    pub(crate) epoch: Option<Epoch>,
    /// The voter configuration of the request, or `None` to use this node's.
    pub(crate) electorate: Option<VoterConfigNumber>,
    pub(crate) ask: &'a VoteAsk,
    /// The inline bytes of the proposed record.
    pub(crate) inline: &'a Bytes,
}

/// The durable result of a vote.
#[derive(Debug)]
pub(crate) struct Vote {
    pub(crate) answer: VoteAnswer,
    /// The inline bytes of the record returned with a promise.
    pub(crate) inline: Bytes,
    /// The ballot of the value that this node holds after the vote.
    pub(crate) holds: Option<Ballot>,
    /// The stored form of the proposed record, if this node now holds it.
    stands: Option<Bytes>,
}

/// A vote request together with the state read under the row lock.
struct Booth<'a> {
    voting: &'a Voting<'a>,
    schema: &'a dyn Schema,
    ground: PartitionVoteState,
    /// The stored key of the row. `votes` is the key of its acceptor state.
    key: &'a Bytes,
    votes: &'a Bytes,
    /// The properties of the proposed record.
    offer: Option<&'a RecordFacts>,
    /// The stored value of the row.
    row: Option<&'a [u8]>,
}

impl<'a> Booth<'a> {
    /// Returns the locally stored record.
    fn held(&self) -> Option<&'a [u8]> {
        self.row.map(record_in)
    }

    /// Returns the proposed record as a write to this replica.
    fn write(&self) -> RowWrite<'a> {
        let Voting { row, partition, n, purpose, ask, inline, epoch, .. } = *self.voting;
        RowWrite { row, partition, n, purpose, record: record_of(ask), inline, epoch }
    }
}

impl Replica {
    /// Handles a `Prepare` or `Accept` for a row.
    ///
    /// # Errors
    /// Returns an error if the outcome of the vote is unknown, for example after a failed sync or
    /// because of a corrupt record.
    pub(crate) async fn vote(&self, voting: Voting<'_>) -> Result<Vote, ReplicationError> {
        let schema = Arc::clone(self.schema(voting.row.table)?);
        let offer = match voting.ask {
            VoteAsk::Prepare { .. } => None,
            VoteAsk::Accept { record, .. } => {
                let facts = schema.facts(record)?;
                check_inline(facts.inline, voting.inline)?;
                Some(facts)
            }
        };
        let electorates = self.electorates();
        if let Some(asked) = voting.electorate {
            electorates.trusted(&*self.site.clock).await?;
            electorates.follow(asked).await?;
        }
        let key = voting.row.stored(voting.partition);
        let votes = votes_key(voting.row.table, &key);
        // Prefetch, so that the code under the row lock reads only from memory.
        self.rows.fetch(Family::Votes, &votes).await?;
        if voting.row.table == TableId::Objects && offer.is_none() {
            self.rows.fetch(Family::Inline, &key).await?;
        }
        let mut never = false;
        let cast = self.rows.update(voting.row.table.family(), key.clone(), |value| {
            let ground = self.standings().ground(voting.row.table, voting.partition);
            let booth = Booth {
                voting: &voting,
                schema: &*schema,
                ground,
                key: &key,
                votes: &votes,
                offer: offer.as_ref(),
                row: value,
            };
            self.cast(&booth, &mut never)
        });
        match (cast.await, offer) {
            // No part of the batch is on disk, and no part ever will be.
            (Err(StoreError::Full { path }), Some(facts)) => {
                let past = if never { PriorAcceptance::Never } else { PriorAcceptance::Perhaps };
                let of = RejectedRequest::Accept { ballot: facts.ballot, past };
                let refusal = AcceptorRejection { of, why: RejectionReason::Abstains };
                let objection = Some(Objection::Full(path.display().to_string()));
                let answer = VoteAnswer::Refused { refusal, objection };
                Ok(Vote { answer, inline: Bytes::new(), holds: None, stands: None })
            }
            (cast, _) => {
                let vote = cast??;
                probe::crash_point("vote durable, response not sent");
                if is_planted(Mutation::ActOnVotes) {
                    self.notify(voting.row, vote.stands.clone()).await?;
                }
                Ok(vote)
            }
        }
    }

    /// Decides a vote under the row lock. Sets `never` if this node has never accepted the proposed
    /// ballot.
    fn cast(
        &self,
        booth: &Booth<'_>,
        never: &mut bool,
    ) -> Result<RowUpdate<Vote>, ReplicationError> {
        let Booth { voting, offer, .. } = *booth;
        self.standings().check_epoch(voting.row.table, voting.partition, voting.epoch)?;
        let stored = self.rows.newest(Family::Votes, booth.votes)?;
        let mut acceptor = self.acceptor(booth, stored.as_ref())?;
        let before = acceptor.accepted().map(|held| held.ballot);
        if let Some(refusal) = self.refuse_former(booth, before) {
            return Ok(unchanged(VoteAnswer::Refused { refusal, objection: None }, before));
        }
        let request = request(booth)?;
        let electorate = voting.electorate.unwrap_or(booth.ground.electorate);
        if let Some(facts) = offer.filter(|facts| before != Some(facts.ballot)) {
            let declined = acceptor.decline(&ProductionRules, &booth.ground, &request);
            *never = matches!(
                &declined,
                AcceptorResponse::Refused(AcceptorRejection {
                    of: RejectedRequest::Accept { past: PriorAcceptance::Never, .. },
                    ..
                })
            );
            let judged = self
                .check_room(voting.purpose)
                .and_then(|()| self.judge(&booth.write(), facts, Some(facts.stamp), booth.row));
            match judged {
                Ok(Verdict::Take | Verdict::TakeAbove(_)) => {}
                Ok(Verdict::Outlived) => {
                    probe::sometimes("an accept does not resurrect a purged row");
                    let answer = VoteAnswer::Accepted { ballot: facts.ballot, next: None };
                    return Ok(unchanged(answer, before));
                }
                Err(objection) => {
                    let answer = told(declined, Some(objection.into())).0;
                    return Ok(unchanged(answer, before));
                }
            }
        }
        let (answer, changed) = match acceptor.handle(
            &ProductionRules,
            &booth.ground,
            AcceptorRequest { electorate, request },
        ) {
            Effect::Answer(answer) => (answer, false),
            Effect::StoreThenAnswer(answer) => (answer, true),
        };
        let holds = acceptor.accepted().map(|held| held.ballot);
        let (mut batch, mut stands) = (Batch::new(), None);
        let is_full_copy = voting.row.table.is_full_copy();
        let noted = noted(stored.as_ref().filter(|_| is_full_copy))?;
        let mut known = noted.clone();
        if let Some(facts) = offer.filter(|facts| holds == Some(facts.ballot)) {
            (batch, stands) = self.keep_accepted(booth, facts, before)?;
            known = self.known_beside(voting, facts, booth.held(), known)?;
        }
        // A response that changes nothing may depend on state that is not durable yet. Rewriting
        // the acceptor state makes the response wait for the sync. A rejection needs this if it
        // claims that the value was never accepted: if a crash lost the promise behind that claim,
        // the value could still be accepted.
        let says_never = matches!(
            answer,
            AcceptorResponse::Refused(AcceptorRejection {
                of: RejectedRequest::Accept { past: PriorAcceptance::Never, .. },
                ..
            })
        );
        let rests_on_votes = says_never && stored.is_some();
        // A node that cannot vote still learns decisions.
        let is_told = known != noted;
        if changed
            || is_told
            || rests_on_votes
            || matches!(answer, AcceptorResponse::Accepted { .. })
        {
            keep_votes(&mut batch, booth.votes, acceptor, known, stored.as_ref())?;
        }
        if is_lost_by_a_bug(&answer) {
            batch = Batch::new();
        }
        let (answer, inline) = told(answer, None);
        Ok(RowUpdate { batch, outcome: Vote { answer, inline, holds, stands } })
    }

    /// Replaces the value accepted at `before` with the proposed value, and returns the resulting
    /// record. If both have the same ballot, one copy may have lost fields that an older release
    /// does not know. The more complete copy wins, because the replicas would otherwise differ
    /// permanently.
    fn keep_accepted(
        &self,
        booth: &Booth<'_>,
        facts: &RecordFacts,
        before: Option<Ballot>,
    ) -> Result<(Batch, Option<Bytes>), ReplicationError> {
        let write = booth.write();
        let is_readable = |held| booth.schema.facts(held).is_ok();
        let merged = if before == Some(facts.ballot) && booth.held().is_none_or(is_readable) {
            booth.schema.merge(booth.held(), write.record)?.merged
        } else {
            let bytes = facts.inline.map_or(BytesBeside::Gone, BytesBeside::Incoming);
            Merged::Changed { record: write.record.clone(), bytes, presence: facts.presence }
        };
        let settled = self.decide(&write, booth.key, booth.row, write.record, merged)?;
        let held = || booth.held().map(Bytes::copy_from_slice);
        Ok((settled.batch, settled.changed.or_else(held)))
    }

    /// Rejects a request from a client's round that started before the bucket was changed. Accepts
    /// of new values are left to the guards. The rejection never claims that a value was not
    /// accepted, because anti-entropy may still deliver it.
    fn refuse_former(
        &self,
        booth: &Booth<'_>,
        before: Option<Ballot>,
    ) -> Option<AcceptorRejection> {
        let voting = booth.voting;
        let (of, ballot) = match (voting.ask, booth.offer) {
            (VoteAsk::Prepare { ballot, .. }, _) => (RejectedRequest::Prepare(*ballot), *ballot),
            (VoteAsk::Accept { .. }, Some(RecordFacts { ballot, origin, .. }))
                if origin != ballot && before != Some(*ballot) =>
            {
                (
                    RejectedRequest::Accept { ballot: *ballot, past: PriorAcceptance::Perhaps },
                    *ballot,
                )
            }
            (VoteAsk::Accept { .. }, _) => return None,
        };
        let era = self.later_era(voting.row, voting.purpose, ballot.era)?;
        Some(AcceptorRejection {
            of,
            why: RejectionReason::Overtaken { seen: Ballot { era, ..Ballot::NONE } },
        })
    }

    /// Loads the acceptor from its stored state. Inline bytes are loaded only for a `Prepare`,
    /// whose round may build on them.
    fn acceptor(
        &self,
        booth: &Booth<'_>,
        votes: Option<&Bytes>,
    ) -> Result<Acceptor<Value>, ReplicationError> {
        let held = booth.held().map(|record| self.held(booth, record)).transpose()?;
        let votes = votes.map(|votes| decode_format::<VotesRow>(votes)).transpose()?;
        let (promised, trail) = votes.map_or((Ballot::NONE, AcceptHistory::default()), |votes| {
            (votes.promised, votes.trail)
        });
        let is_replay = booth.voting.purpose.begun().is_none();
        let promised = match is_replay && is_planted(Mutation::ReplayIgnoresPromise) {
            true => Ballot::NONE,
            false => promised,
        };
        Ok(Acceptor::from_parts(promised, held, trail))
    }

    fn held(&self, booth: &Booth<'_>, record: &[u8]) -> Result<Accepted<Value>, ReplicationError> {
        let voting = booth.voting;
        let mut held = match accepted(booth.schema, Bytes::copy_from_slice(record), Bytes::new()) {
            Ok(held) => held,
            Err(error) => return self.rotten(booth, record, error),
        };
        if matches!(voting.ask, VoteAsk::Prepare { .. })
            && let Some(facts) = booth.schema.facts(record)?.inline
            && let Some(value) = &mut held.cell.content
        {
            value.inline = self.rows.newest(Family::Inline, booth.key)?.unwrap_or_default();
            if let Err(error) = check_inline(Some(facts), &value.inline) {
                // A replica cannot vote on a corrupt record until the record is repaired (rule 9).
                self.damaged.note(voting.row, voting.partition);
                return Err(error);
            }
        }
        Ok(held)
    }

    /// Reconstructs the accepted state of a corrupt record. A `Prepare` fails, because no round may
    /// build on the record. An `Accept` of the same or a later value needs only the stored version,
    /// so it proceeds and repairs the record.
    fn rotten(
        &self,
        booth: &Booth<'_>,
        record: &[u8],
        error: FormatError,
    ) -> Result<Accepted<Value>, ReplicationError> {
        if !matches!(error, FormatError::Damaged { .. } | FormatError::Rotten { .. }) {
            return Err(error.into());
        }
        self.damaged.note(booth.voting.row, booth.voting.partition);
        let version = booth.schema.version_of(record);
        let (VoteAsk::Accept { record: offered, .. }, Some(version)) = (booth.voting.ask, version)
        else {
            return Err(error.into());
        };
        // The substituted contents are never exposed, because neither an `Accept` response nor the
        // acceptor's history includes contents.
        Ok(accepted(booth.schema, booth.schema.versioned(offered, version)?, Bytes::new())?)
    }

    /// Stores a value that Paxos decided elsewhere. The value is handled as an accept, so it breaks
    /// no promise (rule 10).
    ///
    /// # Errors
    /// Returns [`ReplicationError::Contested`] if a promise or the partition's fence blocks the
    /// value, in which case a new round must rewrite it. Also returns an error if storage fails.
    pub(in crate::replication) async fn replay(
        &self,
        write: RowWrite<'_>,
        ballot: Ballot,
    ) -> Result<Written, ReplicationError> {
        let ask = VoteAsk::Accept { record: write.record.clone(), next: None };
        let vote = self
            .vote(Voting {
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
        let knew_more = vote.holds.is_some_and(|holds| holds > ballot);
        let is_refused = matches!(&vote.answer, VoteAnswer::Refused { objection: Some(_), .. });
        if is_told_of(&write) && !is_refused {
            // This member acts on the decided value, regardless of its own vote.
            if vote.stands.is_none() {
                self.note_decided(write.row, write.partition, write.record).await?;
            }
            let decided = vote.stands.clone().unwrap_or_else(|| write.record.clone());
            self.notify(write.row, Some(decided)).await?;
        }
        match vote.answer {
            VoteAnswer::Refused { objection: Some(objection), .. } => {
                let plain =
                    || ReplicationError::Damaged("the replica rejected a replayed row".to_owned());
                Err(objection.into_error().unwrap_or_else(plain))
            }
            VoteAnswer::Refused { .. } if vote.holds < Some(ballot) => {
                probe::sometimes("a promise blocks a value that another replica holds");
                self.contest(&write)?;
                match is_told_of(&write) {
                    true => Ok(Written { newer: None, knew_more }),
                    false => Err(ReplicationError::Contested),
                }
            }
            _ => Ok(Written { newer: None, knew_more }),
        }
    }

    /// Queues a row whose incoming value was blocked, so that a Paxos round resolves it.
    pub(in crate::replication) fn contest(
        &self,
        write: &RowWrite<'_>,
    ) -> Result<(), ReplicationError> {
        let tombstone = self.schema(write.row.table)?.emptied(write.record)?;
        let about = Contested { partition: write.partition, n: write.n, tombstone };
        self.contested.note(write.row, about);
        Ok(())
    }

    /// Adds the acceptor state that must outlive a removed row to `batch`: the promise, and the
    /// fact that a value was accepted. Nothing is retained if the purge watermark already covers
    /// the promise.
    pub(in crate::replication::copy) fn lose_votes(
        &self,
        table: TableId,
        key: &Bytes,
        value: &[u8],
        purged: HybridTime,
        batch: &mut Batch,
    ) -> Result<(), ReplicationError> {
        let votes = votes_key(table, key);
        let stored = self.rows.newest(Family::Votes, &votes)?;
        let record = Bytes::copy_from_slice(record_in(value));
        let held = accepted(&**self.schema(table)?, record, Bytes::new())?;
        let before = stored.as_ref().map(|stored| decode_format::<VotesRow>(stored)).transpose()?;
        let (promised, trail) = before.map_or((Ballot::NONE, AcceptHistory::default()), |votes| {
            (votes.promised, votes.trail)
        });
        let mut acceptor = Acceptor::from_parts(promised, Some(held), trail);
        acceptor.lose();
        if acceptor.promised().time <= purged {
            if stored.is_some() {
                batch.delete(Family::Votes, votes);
            }
            return Ok(());
        }
        keep_votes(batch, &votes, acceptor, None, stored.as_ref())
    }

    /// Returns the latest bucket epoch in which this node promised or accepted a ballot for the
    /// row.
    pub(in crate::replication) fn era_of_rounds(
        &self,
        row: &RowKey,
        key: &Bytes,
        held: Option<&[u8]>,
    ) -> Result<Option<u32>, ReplicationError> {
        let votes = self.rows.newest(Family::Votes, &votes_key(row.table, key))?;
        let votes = votes.map(|votes| decode_format::<VotesRow>(&votes)).transpose()?;
        let schema = self.schema(row.table)?;
        let held = held.map(|held| schema.facts(held)).transpose()?;
        let decided = held.filter(|held| held.lineage.is_some()).map(|held| held.ballot.era);
        Ok(decided.max(votes.map(|votes| votes.promised.era)))
    }

    /// Returns whether this node promised a ballot above `ballot`. Such a round may replace a row
    /// from before the bucket became strong.
    pub(in crate::replication) fn is_promised_above(
        &self,
        row: &RowKey,
        key: &Bytes,
        ballot: Ballot,
    ) -> Result<bool, ReplicationError> {
        let votes = self.rows.newest(Family::Votes, &votes_key(row.table, key))?;
        let votes = votes.map(|votes| decode_format::<VotesRow>(&votes)).transpose()?;
        Ok(votes.is_some_and(|votes| votes.promised > ballot))
    }
}

fn record_of(ask: &VoteAsk) -> &Bytes {
    static NOTHING: Bytes = Bytes::new();
    match ask {
        VoteAsk::Prepare { .. } => &NOTHING,
        VoteAsk::Accept { record, .. } => record,
    }
}

fn request(booth: &Booth<'_>) -> Result<Request<Value>, ReplicationError> {
    Ok(match booth.voting.ask {
        VoteAsk::Prepare { ballot, inquiry } => {
            Request::Prepare { ballot: *ballot, inquiry: inquiry.clone() }
        }
        VoteAsk::Accept { record, .. } => {
            let facts = booth.offer.cloned().map_or_else(|| booth.schema.facts(record), Ok)?;
            let Accepted { ballot, cell } = accepted_as(facts, record.clone(), Bytes::new());
            Request::Accept { ballot, cell }
        }
    })
}

fn unchanged(answer: VoteAnswer, holds: Option<Ballot>) -> RowUpdate<Vote> {
    let vote = Vote { answer, inline: Bytes::new(), holds, stands: None };
    RowUpdate { batch: Batch::new(), outcome: vote }
}

/// Converts an acceptor's answer to its wire form and attachment.
fn told(answer: AcceptorResponse<Value>, objection: Option<Objection>) -> (VoteAnswer, Bytes) {
    let nothing = Bytes::new();
    match answer {
        AcceptorResponse::Promised { ballot, accepted, testimony } => {
            let held = accepted.and_then(|accepted| accepted.cell.content);
            let (record, inline) =
                held.map_or((None, nothing), |held| (Some(held.record), held.inline));
            (VoteAnswer::Promised { ballot, record, testimony }, inline)
        }
        AcceptorResponse::Accepted { ballot } => {
            (VoteAnswer::Accepted { ballot, next: None }, nothing)
        }
        AcceptorResponse::Refused(refusal) => (VoteAnswer::Refused { refusal, objection }, nothing),
    }
}

/// Returns the decided record saved in the acceptor state, if it differs from the row.
fn noted(stored: Option<&Bytes>) -> Result<Option<Bytes>, ReplicationError> {
    let votes = stored.map(|votes| decode_format::<VotesRow>(votes)).transpose()?;
    Ok(votes.and_then(|votes| votes.known))
}

pub(super) fn put_votes(
    batch: &mut Batch,
    key: &Bytes,
    votes: &VotesRow,
) -> Result<(), ReplicationError> {
    let votes =
        encode_format(votes).map_err(|error| ReplicationError::Damaged(error.to_string()))?;
    batch.put(Family::Votes, key.clone(), votes);
    Ok(())
}

/// Stores the acceptor state, unless the row itself already implies all of it.
fn keep_votes(
    batch: &mut Batch,
    key: &Bytes,
    acceptor: Acceptor<Value>,
    known: Option<Bytes>,
    before: Option<&Bytes>,
) -> Result<(), ReplicationError> {
    let (promised, accepted, trail) = acceptor.into_parts();
    let says_all = accepted.is_some_and(|accepted| accepted.ballot == promised);
    if !says_all || trail != AcceptHistory::default() || known.is_some() {
        put_votes(batch, key, &VotesRow { promised, trail, known })?;
    } else if before.is_some() || batch.is_empty() {
        batch.delete(Family::Votes, key.clone());
    }
    Ok(())
}

/// Returns whether a planted bug discards the state behind this answer.
fn is_lost_by_a_bug(answer: &AcceptorResponse<Value>) -> bool {
    match answer {
        AcceptorResponse::Promised { .. } => is_planted(Mutation::PromiseNotStored),
        AcceptorResponse::Accepted { .. } => is_planted(Mutation::AcceptNotStored),
        AcceptorResponse::Refused(_) => false,
    }
}
