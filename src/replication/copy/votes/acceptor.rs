//! This node's votes: an acceptor per row, stored beside it.
//!
//! What was accepted is the row itself, whose version is the ballot, so that scans, trees and listings
//! need not know of rounds. Promises and what was accepted before lie in a family of their own, which
//! only rounds look at; a row that was written once and not asked for since has nothing there.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::codec::{Format, FormatError, decode_format, encode_format};
use crate::consensus::rules::Binding;
use crate::consensus::{
    Accepted, Acceptor, Answer, Asked, Ballot, Declined, Effect, ElectorateNumber, Ground, Past,
    Refusal, Request, Trail, Why,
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
use crate::store::{Batch, Decided, Family, StoreError};

use super::decided::is_told_of;
use super::message::{Objection, VoteAnswer, VoteAsk};
use super::value::{Value, accepted, accepted_as};

/// What this node promised of a row, and what it accepted before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VotesRow {
    #[serde(rename = "p")]
    pub(super) promised: Ballot,
    #[serde(rename = "t")]
    pub(super) trail: Trail,
    /// Of a table on whose decisions members act: the last record that is known to be decided, if that is not
    /// the one that was accepted; empty if there is none.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(super) known: Option<Bytes>,
}

impl Format for VotesRow {
    const NAME: &'static str = "votes";
    const NUMBER: u16 = 1;
}

/// The key of a row's votes: its partition, its table, the rest of its key.
pub(in crate::replication) fn votes_key(table: TableId, row: &[u8]) -> Bytes {
    let (partition, rest) = row.split_at(row.len().min(4));
    let mut key = BytesMut::with_capacity(row.len() + 1);
    key.extend_from_slice(partition);
    key.extend_from_slice(&[table.number()]);
    key.extend_from_slice(rest);
    key.freeze()
}

/// A request to this node's vote on a row.
#[derive(Clone, Copy)]
pub(crate) struct Voting<'a> {
    pub(crate) row: &'a RowKey,
    pub(crate) partition: Partition,
    /// Copies of the row that there should be.
    pub(crate) n: u8,
    /// Whether a client's round asks, or a value comes that was accepted elsewhere.
    pub(crate) purpose: Purpose,
    /// The epoch of the owners who are asked; of no matter if a value comes that was accepted elsewhere.
    pub(crate) epoch: Option<Epoch>,
    /// In which electorate the vote is asked for; in this node's own, if that does not matter.
    pub(crate) electorate: Option<ElectorateNumber>,
    pub(crate) ask: &'a VoteAsk,
    /// The bytes beside the record that is to be accepted.
    pub(crate) inline: &'a Bytes,
}

/// What came of it; durable.
#[derive(Debug)]
pub(crate) struct Vote {
    pub(crate) answer: VoteAnswer,
    /// The bytes beside the record of a promise.
    pub(crate) inline: Bytes,
    /// What this node holds from now on.
    pub(crate) holds: Option<Ballot>,
    /// The record that was to be accepted, as it stands here if it does.
    stands: Option<Bytes>,
}

/// A vote that is cast under the row's lock, and what it rests on.
struct Booth<'a> {
    voting: &'a Voting<'a>,
    schema: &'a dyn Schema,
    ground: Ground,
    /// Where the row is, and where its votes are.
    key: &'a Bytes,
    votes: &'a Bytes,
    /// What the engine knows of the record that is to be accepted.
    offer: Option<&'a RecordFacts>,
    /// The row as it is stored.
    row: Option<&'a [u8]>,
}

impl<'a> Booth<'a> {
    /// The record that this node holds.
    fn held(&self) -> Option<&'a [u8]> {
        self.row.map(record_in)
    }

    /// The record that is to be accepted, on its way into this replica.
    fn write(&self) -> RowWrite<'a> {
        let Voting { row, partition, n, purpose, ask, inline, epoch, .. } = *self.voting;
        RowWrite { row, partition, n, purpose, record: record_of(ask), inline, epoch }
    }
}

impl Replica {
    /// Lets this node vote on a row.
    ///
    /// # Errors
    /// If it is not known whether it followed: a failed sync, a damaged record.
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
        // What is decided under the row's lock is decided from memory.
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
            // Nothing of the batch is on the disk, and nothing of it will be.
            (Err(StoreError::Full { path }), Some(facts)) => {
                let past = if never { Past::Never } else { Past::Perhaps };
                let of = Declined::Accept { ballot: facts.ballot, past };
                let refusal = Refusal { of, why: Why::Abstains };
                let objection = Some(Objection::Full(path.display().to_string()));
                let answer = VoteAnswer::Refused { refusal, objection };
                Ok(Vote { answer, inline: Bytes::new(), holds: None, stands: None })
            }
            (cast, _) => {
                let vote = cast??;
                probe::crash_point("vote durable, not told");
                if is_planted(Mutation::ActOnVotes) {
                    self.notify(voting.row, vote.stands.clone()).await?;
                }
                Ok(vote)
            }
        }
    }

    /// Decides a vote under the row's lock. `never` is set if this node did not accept that round
    /// before.
    fn cast(&self, booth: &Booth<'_>, never: &mut bool) -> Result<Decided<Vote>, ReplicationError> {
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
            let declined = acceptor.decline(&Binding, &booth.ground, &request);
            *never = matches!(
                &declined,
                Answer::Refused(Refusal { of: Declined::Accept { past: Past::Never, .. }, .. })
            );
            let judged = self
                .check_room(voting.purpose)
                .and_then(|()| self.judge(&booth.write(), facts, Some(facts.stamp), booth.row));
            match judged {
                Ok(Verdict::Take | Verdict::TakeAbove(_)) => {}
                Ok(Verdict::Outlived) => {
                    probe::sometimes("a vote on a row that was outlived is kept out");
                    let answer = VoteAnswer::Accepted { ballot: facts.ballot, next: None };
                    return Ok(unchanged(answer, before));
                }
                Err(objection) => {
                    let answer = told(declined, Some(objection.into())).0;
                    return Ok(unchanged(answer, before));
                }
            }
        }
        let (answer, changed) =
            match acceptor.handle(&Binding, &booth.ground, Asked { electorate, request }) {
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
        // An answer that changes nothing may rest on what is on its way to the disk: it writes the votes
        // once more, and so waits for it. A refusal does if it says that a value never was here: with
        // the promise behind it lost in a crash, that value could still come.
        let says_never = matches!(
            answer,
            Answer::Refused(Refusal { of: Declined::Accept { past: Past::Never, .. }, .. })
        );
        let rests_on_votes = says_never && stored.is_some();
        // Who has no vote hears of decisions all the same.
        let is_told = known != noted;
        if changed || is_told || rests_on_votes || matches!(answer, Answer::Accepted { .. }) {
            keep_votes(&mut batch, booth.votes, acceptor, known, stored.as_ref())?;
        }
        if is_lost_by_a_bug(&answer) {
            batch = Batch::new();
        }
        let (answer, inline) = told(answer, None);
        Ok(Decided { batch, outcome: Vote { answer, inline, holds, stands } })
    }

    /// Puts what was accepted in the place of what was `before`; returns the record that then stands. Where
    /// that is the same decision already, one copy may have lost fields that some release does not know: the
    /// fuller one stands, or copies would differ for ever.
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

    /// Refuses what a client's round of before its bucket was changed asks for, but for new values: the guards
    /// judge these, and this one denies nothing that anti-entropy may bring here yet.
    fn refuse_former(&self, booth: &Booth<'_>, before: Option<Ballot>) -> Option<Refusal> {
        let voting = booth.voting;
        let (of, ballot) = match (voting.ask, booth.offer) {
            (VoteAsk::Prepare { ballot, .. }, _) => (Declined::Prepare(*ballot), *ballot),
            (VoteAsk::Accept { .. }, Some(RecordFacts { ballot, origin, .. }))
                if origin != ballot && before != Some(*ballot) =>
            {
                (Declined::Accept { ballot: *ballot, past: Past::Perhaps }, *ballot)
            }
            (VoteAsk::Accept { .. }, _) => return None,
        };
        let era = self.later_era(voting.row, voting.purpose, ballot.era)?;
        Some(Refusal { of, why: Why::Overtaken { seen: Ballot { era, ..Ballot::NONE } } })
    }

    /// The acceptor as it lies on the disk. The bytes beside the record are with it only where a
    /// round may build on them.
    fn acceptor(
        &self,
        booth: &Booth<'_>,
        votes: Option<&Bytes>,
    ) -> Result<Acceptor<Value>, ReplicationError> {
        let held = booth.held().map(|record| self.held(booth, record)).transpose()?;
        let votes = votes.map(|votes| decode_format::<VotesRow>(votes)).transpose()?;
        let (promised, trail) =
            votes.map_or((Ballot::NONE, Trail::default()), |votes| (votes.promised, votes.trail));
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
                // A record that is damaged has no vote, and is mended (rule 9).
                self.damaged.note(voting.row, voting.partition);
                return Err(error);
            }
        }
        Ok(held)
    }

    /// The acceptance of a record that cannot be read. No round may build on it, so it promises nothing. To accept
    /// the same value again, or a later one, its version is all that counts: so the record is mended.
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
        // Answers to an `Accept` show no contents, and an acceptor's memory of what it replaces has none.
        Ok(accepted(booth.schema, booth.schema.versioned(offered, version)?, Bytes::new())?)
    }

    /// Takes in what rounds decided elsewhere: as an acceptance, which breaks no promise (rule 10).
    ///
    /// # Errors
    /// [`ReplicationError::Contested`] if a promise or the partition's fence keeps it out: then a
    /// round has to write it anew; or if storage fails.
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
            // Whatever this member's vote is on: it acts on what was decided.
            if vote.stands.is_none() {
                self.note_decided(write.row, write.partition, write.record).await?;
            }
            let decided = vote.stands.clone().unwrap_or_else(|| write.record.clone());
            self.notify(write.row, Some(decided)).await?;
        }
        match vote.answer {
            VoteAnswer::Refused { objection: Some(objection), .. } => {
                let plain = || ReplicationError::Damaged("a row was not taken in".to_owned());
                Err(objection.into_error().unwrap_or_else(plain))
            }
            VoteAnswer::Refused { .. } if vote.holds < Some(ballot) => {
                probe::sometimes("a promise keeps a row out that another owner holds");
                self.contest(&write)?;
                match is_told_of(&write) {
                    true => Ok(Written { newer: None, knew_more }),
                    false => Err(ReplicationError::Contested),
                }
            }
            _ => Ok(Written { newer: None, knew_more }),
        }
    }

    /// Notes a row that does not get in here, for a round to settle it.
    pub(in crate::replication) fn contest(
        &self,
        write: &RowWrite<'_>,
    ) -> Result<(), ReplicationError> {
        let tombstone = self.schema(write.row.table)?.emptied(write.record)?;
        let about = Contested { partition: write.partition, n: write.n, tombstone };
        self.contested.note(write.row, about);
        Ok(())
    }

    /// Adds to the removal of a row what must stay of its votes: unless a purge says it for all rows, that
    /// there was one, and what was promised.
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
        let (promised, trail) =
            before.map_or((Ballot::NONE, Trail::default()), |votes| (votes.promised, votes.trail));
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

    /// The latest era in which a round was promised on a row here, or decided what stands.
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

    /// Whether a round was promised that may replace a row from before its bucket was strong.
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

fn unchanged(answer: VoteAnswer, holds: Option<Ballot>) -> Decided<Vote> {
    let vote = Vote { answer, inline: Bytes::new(), holds, stands: None };
    Decided { batch: Batch::new(), outcome: vote }
}

/// An answer as it is sent.
fn told(answer: Answer<Value>, objection: Option<Objection>) -> (VoteAnswer, Bytes) {
    let nothing = Bytes::new();
    match answer {
        Answer::Promised { ballot, accepted, testimony } => {
            let held = accepted.and_then(|accepted| accepted.cell.content);
            let (record, inline) =
                held.map_or((None, nothing), |held| (Some(held.record), held.inline));
            (VoteAnswer::Promised { ballot, record, testimony }, inline)
        }
        Answer::Accepted { ballot } => (VoteAnswer::Accepted { ballot, next: None }, nothing),
        Answer::Refused(refusal) => (VoteAnswer::Refused { refusal, objection }, nothing),
    }
}

/// What stored votes say of a decision that the row does not show.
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

/// Stores what the row itself does not say; nothing, if it says all.
fn keep_votes(
    batch: &mut Batch,
    key: &Bytes,
    acceptor: Acceptor<Value>,
    known: Option<Bytes>,
    before: Option<&Bytes>,
) -> Result<(), ReplicationError> {
    let (promised, accepted, trail) = acceptor.into_parts();
    let says_all = accepted.is_some_and(|accepted| accepted.ballot == promised);
    if !says_all || trail != Trail::default() || known.is_some() {
        put_votes(batch, key, &VotesRow { promised, trail, known })?;
    } else if before.is_some() || batch.is_empty() {
        batch.delete(Family::Votes, key.clone());
    }
    Ok(())
}

/// Whether a planted bug forgets what was answered.
fn is_lost_by_a_bug(answer: &Answer<Value>) -> bool {
    match answer {
        Answer::Promised { .. } => is_planted(Mutation::PromiseNotStored),
        Answer::Accepted { .. } => is_planted(Mutation::AcceptNotStored),
        Answer::Refused(_) => false,
    }
}
