//! The delta log, in which a large account is stored so that a change writes only a few kilobytes.
//! This module performs no I/O.
//!
//! The log has numbered slots, each of which is a row. Slot 0 is a *checkpoint*, which is a complete
//! earlier text of the account. Each further slot holds a *link*, which is the delta from the text
//! of the previous slot. The account's own row holds the last link. When that link is full, the next
//! change first copies it to its slot, or replaces the checkpoint if the log is full as well.
//!
//! # Invariants
//! 1. One compare-and-swap on the account's row commits a change. Slots contain only committed
//!    text, so a change that fails after writing a slot has no effect.
//! 2. The slot that a change writes, and its contents, depend only on the row that the change
//!    replaces. Competing changes therefore write the same contents.
//! 3. A reconstructed text is used only if it has the digest that the account's row names.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::entries::EntryDigest;
use crate::identities::limits::ACCOUNT_BYTES_MAX;
use quorate_base::codec::{apply_delta, encode_delta};
use quorate_base::types::invariant;

/// The format number of a link. Format 1 is a complete account.
const FORMAT: u32 = 2;

/// The size in bytes above which the account's row is full.
const ROW_BYTES_MAX: usize = 1536;

/// The size in bytes up to which an account needs no log.
const SMALL_ACCOUNT_BYTES: usize = 4096;

/// The number of slots. It limits the rows of an account and the time to replay them.
const SLOTS: u16 = 256;

/// A function that returns the plaintext of a slot.
pub(super) type ReadSlot<'a> = &'a dyn Fn(u16) -> Option<String>;

/// The delta between two texts of an account.
#[derive(Serialize, Deserialize)]
pub(super) struct Link {
    format: u32,
    /// The position in the log. The link depends on all lower slots.
    pub(super) slot: u16,
    /// The size of the links in the lower slots, in bytes.
    logged: usize,
    from: EntryDigest,
    to: EntryDigest,
    /// The delta, in Base64.
    delta: String,
}

/// A complete text of an account.
#[derive(Clone)]
pub(crate) struct AccountText {
    digest: EntryDigest,
    pub(super) json: Arc<str>,
}

impl AccountText {
    fn new(json: &str) -> Self {
        Self { digest: EntryDigest::of(&json), json: json.into() }
    }
}

impl Link {
    /// Parses the plaintext of a row. Returns `None` if the row has another format.
    pub(super) fn parse(plaintext: &str) -> Option<Self> {
        let link: Self = serde_json::from_str(plaintext).ok()?;
        (link.format == FORMAT && (1..=SLOTS).contains(&link.slot)).then_some(link)
    }

    fn apply(&self, base: &[u8]) -> Option<Vec<u8>> {
        apply_delta(base, &STANDARD.decode(&self.delta).ok()?, 2 * ACCOUNT_BYTES_MAX).ok()
    }

    /// Returns the text to which this link applies.
    fn base(&self, known: &[AccountText], read: ReadSlot<'_>) -> Option<AccountText> {
        if let Some(text) = known.iter().find(|text| text.digest == self.from) {
            return Some(text.clone());
        }
        // The digests reveal a missing slot before any large text is copied.
        let (mut links, mut wanted) = (Vec::new(), self.from);
        for slot in (1..self.slot).rev() {
            let link = Self::parse(&read(slot)?).filter(|link| link.to == wanted)?;
            wanted = link.from;
            links.push(link);
        }
        let checkpoint = read(0).filter(|text| EntryDigest::of(text) == wanted)?.into_bytes();
        verified(&links.iter().rev().try_fold(checkpoint, |text, it| it.apply(&text))?, self.from)
    }
}

fn verified(bytes: &[u8], digest: EntryDigest) -> Option<AccountText> {
    Some(AccountText::new(std::str::from_utf8(bytes).ok()?)).filter(|text| text.digest == digest)
}

/// An account's row, with the text that it stands for.
pub(super) struct ResolvedRow {
    pub(super) text: AccountText,
    /// The row's link and its base, unless the row or the checkpoint contains the whole text.
    link: Option<(Link, AccountText)>,
}

/// The plaintexts that a change must store.
pub(super) struct LogWrites {
    /// A slot that must be committed before the account's row.
    pub(super) slot: Option<(u16, String)>,
    pub(super) row: String,
}

impl ResolvedRow {
    /// Reconstructs the text of a row. Returns `None` if a slot is missing or belongs to another
    /// version. Recent texts in `known` avoid a replay of the log.
    pub(super) fn of(plaintext: &str, known: &[AccountText], read: ReadSlot<'_>) -> Option<Self> {
        let Some(link) = Link::parse(plaintext) else {
            return Some(Self { text: AccountText::new(plaintext), link: None });
        };
        let Some(base) = link.base(known, read) else {
            // The next change may have replaced the checkpoint, but not yet the row.
            return Some(Self { text: verified(read(0)?.as_bytes(), link.to)?, link: None });
        };
        let text = verified(&link.apply(base.json.as_bytes())?, link.to)?;
        Some(Self { text, link: Some((link, base)) })
    }

    /// Returns the texts on which the next link can be based.
    pub(super) fn into_bases(self) -> Vec<AccountText> {
        self.link.map(|(_, base)| vec![base, self.text]).unwrap_or_default()
    }

    /// Returns the writes that replace the account's text with `next`.
    pub(super) fn change_to(&self, next: &str) -> serde_json::Result<LogWrites> {
        let size = self.text.json.len();
        let (write, slot, logged, base) = match &self.link {
            None if size <= SMALL_ACCOUNT_BYTES => {
                return Ok(LogWrites { slot: None, row: next.to_owned() });
            }
            Some((link, base)) if link.delta.len() <= ROW_BYTES_MAX => {
                (None, link.slot, link.logged, base)
            }
            Some((link, _)) if link.slot < SLOTS && link.logged < 2 * size => {
                let write = (link.slot, serde_json::to_string(link)?);
                (Some(write), link.slot + 1, link.logged + link.delta.len(), &self.text)
            }
            _ => (Some((0, self.text.json.to_string())), 1, 0, &self.text),
        };
        invariant!((1..=SLOTS).contains(&slot), "a link has the unreadable position {slot}");
        invariant!(
            write.as_ref().is_none_or(|(written, _)| written + 1 == slot),
            "a link must directly follow the slot that its change writes"
        );
        let delta = STANDARD.encode(encode_delta(base.json.as_bytes(), next.as_bytes()));
        let (from, to) = (base.digest, EntryDigest::of(&next));
        let row = serde_json::to_string(&Link { format: FORMAT, slot, logged, from, to, delta })?;
        Ok(LogWrites { slot: write, row })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::ResolvedRow;
    use quorate_base::codec::murmur128;

    fn resolve(row: &str, slots: &BTreeMap<u16, String>) -> Option<ResolvedRow> {
        ResolvedRow::of(row, &[], &|slot| slots.get(&slot).cloned())
    }

    #[test]
    fn a_change_can_stop_after_any_write_and_a_stale_slot_is_never_used() {
        let line = |number: usize| format!("{:0120x}", murmur128(&number.to_le_bytes()));
        let mut lines: Vec<String> = (0..40).map(line).collect();
        let (mut row, mut slots, mut checkpoints) = (lines.concat(), BTreeMap::new(), 0);
        for number in 40..800 {
            let (before, stale_slots) = (lines.concat(), slots.clone());
            lines[number % 40] = line(number);
            let writes = resolve(&row, &slots).unwrap().change_to(&lines.concat()).unwrap();
            slots.extend(writes.slot.clone());

            let interrupted = resolve(&row, &slots).unwrap();
            assert_eq!(*interrupted.text.json, *before);
            assert_eq!(interrupted.change_to("a competing change").unwrap().slot, writes.slot);

            row = writes.row;
            assert!(row.len() < 2048, "{row}");
            assert_eq!(*resolve(&row, &slots).unwrap().text.json, *lines.concat());
            assert_eq!(resolve(&row, &stale_slots).is_none(), writes.slot.is_some());
            checkpoints += usize::from(matches!(writes.slot, Some((0, _))));
        }
        assert!((2..20).contains(&checkpoints), "{checkpoints} checkpoints");
    }
}
