//! The receiving end of a stream that was diverted into a pipe.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use quinn::{RecvStream, VarInt};
use tokio::io::AsyncReadExt;

use super::diversion::PipeError;
use super::greeting::PipeNumber;
use super::pool::Pipe;
use super::record::{HEADER_BYTES, SPARE_BYTES, TAG_BYTES, length_in};
use crate::env::{deadline_in, timeout_at};
use crate::net::figures;
use crate::net::link::Link;
use crate::net::stream::code;

/// Who has read all that it wants waits so long for the end, in order to keep the pipe.
const END_AWAITED: Duration = Duration::from_secs(1);

/// The receiving end.
pub(in crate::net) struct PipeInlet {
    link: Arc<Link>,
    /// `None` after the end, and after an error.
    reading: Option<Reading>,
    has_ended_well: bool,
}

struct Reading {
    stream: RecvStream,
    pipe: Pipe,
    /// What has come of the next header.
    header: Vec<u8>,
    /// What has come behind it, once it is whole.
    sealed: Option<BytesMut>,
}

impl PipeInlet {
    /// Goes on with `stream`, on which a diversion to that pipe was read.
    pub(in crate::net) fn new(
        link: Arc<Link>,
        stream: RecvStream,
        to: PipeNumber,
    ) -> Result<Self, PipeError> {
        let mut pipe = link.pipes.take_inward(to).ok_or(PipeError::Closed)?;
        pipe.records.begin(stream.id().into());
        let reading = Reading { stream, pipe, header: Vec::new(), sealed: None };
        Ok(Self { link, reading: Some(reading), has_ended_well: false })
    }

    /// The text of the next record; `None` after the last. If it is no longer than `wanted`, and `buffer` has room for
    /// it and [`SPARE_BYTES`], it lies there, ready for `unsplit`. Nothing is lost if the call is dropped.
    pub(in crate::net) async fn next(
        &mut self,
        buffer: &mut BytesMut,
        wanted: usize,
    ) -> Result<Option<BytesMut>, PipeError> {
        let Some(reading) = &mut self.reading else {
            return self.has_ended_well.then_some(None).ok_or(PipeError::BrokenOff);
        };
        let text = reading.text(buffer, wanted).await.inspect_err(|error| {
            if matches!(error, PipeError::Record(_)) {
                figures::refused("record");
            }
            self.reading = None;
        })?;
        self.link.peer.note_heard();
        figures::piped_in(text.len());
        if !text.is_empty() {
            return Ok(Some(text));
        }
        self.has_ended_well = true;
        self.reading.take().into_iter().for_each(|reading| reading.drained(&self.link));
        Ok(None)
    }

    /// Tells the peer that nothing more is read.
    pub(in crate::net) fn stop(mut self, code: VarInt) {
        if let Some(mut reading) = self.reading.take() {
            let _ended_already = reading.stream.stop(code);
        }
    }
}

impl Drop for PipeInlet {
    /// Most readers know by what they have read that nothing follows, and do not ask for the end.
    fn drop(&mut self) {
        let Some(mut reading) = self.reading.take() else { return };
        let link = Arc::clone(&self.link);
        let awaiting = async move {
            let (clock, mut none) = (&*link.hub.clock, BytesMut::new());
            let next =
                timeout_at(clock, deadline_in(clock, END_AWAITED), reading.text(&mut none, 0));
            if next.await.and_then(Result::ok).is_some_and(|text| text.is_empty()) {
                reading.drained(&link);
            }
        };
        self.link.spawn("pipe drain", awaiting);
    }
}

impl Reading {
    async fn text(&mut self, buffer: &mut BytesMut, wanted: usize) -> Result<BytesMut, PipeError> {
        let header = loop {
            if let Some(header) = self.header.first_chunk() {
                break *header;
            }
            let lacking = HEADER_BYTES - self.header.len();
            read(&mut self.pipe, &mut self.stream, (&mut self.header).limit(lacking)).await?;
        };
        let length = length_in(header)?;
        let room = length + SPARE_BYTES;
        let sealed = self.sealed.get_or_insert_with(|| {
            match length <= wanted && buffer.capacity() - buffer.len() >= room {
                true => buffer.split_off(buffer.len()),
                false => BytesMut::with_capacity(room),
            }
        });
        while sealed.len() < length + TAG_BYTES {
            let lacking = room - sealed.len();
            read(&mut self.pipe, &mut self.stream, (&mut *sealed).limit(lacking)).await?;
        }
        let mut text = self.sealed.take().unwrap_or_default();
        self.header.clear();
        self.header.extend_from_slice(&text[length + TAG_BYTES..]);
        self.pipe.records.open(&mut text[..length + TAG_BYTES])?;
        text.truncate(length);
        Ok(text)
    }

    /// The pipe is idle here before the peer hears so, and uses it again.
    fn drained(mut self, link: &Link) {
        link.pipes.keep_inward(self.pipe, link.hub.clock.monotonic());
        // If the stream has ended, the peer has closed the pipe.
        drop(self.stream.stop(code::DRAINED));
    }
}

/// Reads some bytes. Whatever happens on the stream after its diversion is a break.
async fn read(
    pipe: &mut Pipe,
    stream: &mut RecvStream,
    mut into: impl BufMut,
) -> Result<(), PipeError> {
    tokio::select! {
        biased;
        read = pipe.socket.read_buf(&mut into) => (read? > 0).then_some(()).ok_or(PipeError::BrokenOff),
        _ = stream.read_chunk(1, true) => Err(PipeError::BrokenOff),
    }
}
