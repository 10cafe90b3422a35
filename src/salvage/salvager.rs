//! The state that the passes of a run share, and the delivery of one body to the destination.

use std::io::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use ring::digest::{Context, SHA256};

use super::bodies::{BodyError, Sink};
use super::buckets::Buckets;
use super::destination::{Destination, Place};
use super::index::Index;
use super::keys::Keys;
use super::ledger::{Item, Ledger};
use super::sources::Sources;

pub(super) struct Salvager<'a> {
    pub(super) sources: &'a Sources,
    pub(super) buckets: &'a Buckets<'a>,
    pub(super) index: &'a Index,
    pub(super) keys: &'a Keys,
    /// The destination, or `None` if the data is only checked.
    pub(super) destination: Option<&'a Destination>,
    pub(super) ledger: Ledger,
}

impl Salvager<'_> {
    /// Stores the bytes that `read` produces, and notes the result in `item`. The readable start of
    /// a lost body is stored apart, so that it cannot be mistaken for the object.
    pub(super) fn deliver(
        &mut self,
        item: &mut Item,
        mut place: Place,
        read: impl FnOnce(Sink<'_>) -> Result<(), BodyError>,
    ) -> anyhow::Result<()> {
        let mut file = self.destination.map(Destination::begin_file).transpose()?;
        let (mut hash, mut length) = (Context::new(&SHA256), 0_u64);
        let result = read(&mut |piece| {
            hash.update(&piece);
            length += piece.len() as u64;
            self.ledger.count_bytes(piece.len() as u64);
            Ok(file.iter_mut().try_for_each(|file| file.write_all(&piece))?)
        });
        match result {
            Ok(()) if length == item.size => item.sha256 = Some(hex::encode(hash.finish())),
            Ok(()) => item.lose("the stored data does not have the size of the object".to_owned()),
            Err(BodyError::Lost(reason)) => item.lose(reason),
            Err(error) => return Err(error.into()),
        }
        let has_data = item.sha256.is_some() || length > 0;
        if let Some((destination, file)) = self.destination.zip(file).filter(|_| has_data) {
            if item.sha256.is_none() {
                place.area = "partial";
            }
            // The report has the time too, so a file system without times is acceptable.
            drop(file.set_modified(UNIX_EPOCH + Duration::from_millis(item.modified)));
            let path = destination.place_file(&item.bucket, &place);
            item.path = Some(path.context("cannot write to the destination")?);
        }
        Ok(())
    }
}
