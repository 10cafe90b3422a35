//! Stretches of tombstones that a walk has passed before, and so need not pass again.
//!
//! A stretch begins where no run is open, and has nothing but rows that tell no item of their own. It ends with a run,
//! or without any if its rows are all within common prefixes. To skip it has just the effect of passing it, so owners
//! agree whichever of them has notes.

use bytes::{Buf, BufMut, Bytes};

use super::message::{ScanRequest, Shown};
use crate::store::{Note, NoteKeeper};

/// What came of passing a stretch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    /// The stored key of its last row.
    pub(super) last: Bytes,
    pub(super) rows: usize,
    /// The run that it ends with: its digest, and its first sort key.
    pub(super) run: Option<([u8; 16], Bytes)>,
}

/// The stretches that are known for one kind of scan.
pub(super) struct Stretches<'a> {
    notes: &'a dyn NoteKeeper,
    /// All of a scan that decides which rows are gone, which are grouped, and where they end; the text of a note begins with it.
    view: Vec<u8>,
}

impl<'a> Stretches<'a> {
    pub(super) fn of(scan: &ScanRequest, notes: &'a dyn NoteKeeper) -> Self {
        let delimiter = scan.delimiter.as_deref().unwrap_or_default();
        let mut view = vec![u8::from(scan.shown == Shown::Ordinary)];
        // The prefix itself is in the keys.
        view.put_u64(scan.prefix.len() as u64);
        view.put_u64(delimiter.len() as u64);
        view.put_slice(delimiter);
        Self { notes, view }
    }

    /// The stretch that begins with the row of that stored key.
    pub(super) fn at(&self, first: &[u8]) -> Option<Stretch> {
        let Note { last, text } = self.notes.find(first)?;
        let mut rest = text.strip_prefix(&self.view[..])?;
        let rows = usize::try_from(rest.try_get_u64().ok()?).ok()?;
        let run = rest.split_first_chunk().map(|(digest, sort)| (*digest, text.slice_ref(sort)));
        Some(Stretch { last, rows, run })
    }

    /// Notes a stretch that began with the row of that stored key.
    pub(super) fn passed(&self, first: Bytes, Stretch { last, rows, run }: Stretch) {
        let mut text = self.view.clone();
        text.put_u64(rows as u64);
        if let Some((digest, sort)) = run {
            text.put_slice(&digest);
            text.put_slice(&sort);
        }
        self.notes.leave(first, Note { last, text: text.into_boxed_slice().into() });
    }
}
