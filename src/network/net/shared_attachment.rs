//! Attachments that several requests share, such as an object's body for all its replicas on one
//! server. This module performs no I/O.
//!
//! A [`FrameKind::Repeat`] is a request whose attachment is the last one on its stream. It keeps its
//! own ID, service, deadline, body and response. Small requests share an attachment within a batch of
//! their lane, and large ones within a group (`call_group.rs`).

use bytes::Bytes;

use super::frame::{FrameError, FrameKind, Header};
use super::stream::Frame;
use super::transport::Message;

/// The maximum size of the body of a repeat, in bytes. All repeats of a group together are thus no
/// larger than one small request, which needs no memory budget.
pub(super) const REPEAT_BODY_BYTES_MAX: usize = 4 << 10;

/// Turns each request into a repeat if its attachment is the same memory as the last one.
pub(super) fn omit_repeated_attachments(requests: &mut [Frame]) {
    let mut last = None;
    for Frame { header, message } in requests.iter_mut().filter(|it| has_attachment(&it.message)) {
        let memory = message.attachment.as_ptr_range();
        if last.as_ref() == Some(&memory) && message.body.len() <= REPEAT_BODY_BYTES_MAX {
            (header.kind, header.attachment_length) = (FrameKind::Repeat, 0);
            message.attachment = Bytes::new();
        }
        last = Some(memory);
    }
}

const fn has_attachment(message: &Message) -> bool {
    !message.attachment.is_empty()
}

/// The last attachment that has arrived on a stream of requests.
#[derive(Default)]
pub(super) struct LastAttachment(Bytes);

impl LastAttachment {
    /// Fails unless `header` starts a valid repeat.
    pub(super) fn check_repeat(&self, header: &Header) -> Result<(), FrameError> {
        let is_valid = (header.kind, header.attachment_length) == (FrameKind::Repeat, 0)
            && header.payload_length() <= REPEAT_BODY_BYTES_MAX
            && !self.0.is_empty();
        is_valid.then_some(()).ok_or(FrameError::Repeat)
    }

    /// Returns the request that a frame stands for. It must see every frame of the stream.
    pub(super) fn restore(&mut self, header: &Header, mut message: Message) -> Message {
        if header.kind == FrameKind::Repeat {
            message.attachment = self.0.clone();
        } else if has_attachment(&message) {
            self.0 = message.attachment.clone();
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::collection::vec;
    use proptest::prelude::proptest;
    use proptest::sample::select;

    use super::*;
    use crate::net::ServiceId;

    const BODY_LENGTHS: &[usize] = &[0, 9, REPEAT_BODY_BYTES_MAX, REPEAT_BODY_BYTES_MAX + 1];

    fn frame(body_length: usize, attachment: Bytes) -> Frame {
        let header = Header {
            kind: FrameKind::Request,
            service: ServiceId(1),
            id: 1,
            timeout: Duration::ZERO,
            layout_version: 0,
            hybrid_time: 0,
            body_length: body_length as u32,
            attachment_length: attachment.len() as u32,
        };
        Frame { header, message: Message { body: vec![1; body_length].into(), attachment } }
    }

    #[test]
    fn request_without_an_attachment_does_not_interrupt_the_repeats() {
        let shared = Bytes::from(vec![1, 2]);
        let mut frames = [shared.clone(), Bytes::new(), shared].map(|it| frame(1, it));

        omit_repeated_attachments(&mut frames);

        let kinds = frames.map(|it| it.header.kind);
        assert_eq!(kinds, [FrameKind::Request, FrameKind::Request, FrameKind::Repeat]);
    }

    proptest! {
        #[test]
        fn every_request_arrives_with_its_own_attachment(
            batches in vec(vec((select(BODY_LENGTHS), 0..2_usize, 0..3_usize), 0..12), 1..4),
        ) {
            let (memory, mut last) = (Bytes::from(vec![1, 2, 3]), LastAttachment::default());
            for batch in batches {
                let build = |(body, start, length)| frame(body, memory.slice(start..start + length));
                let mut frames: Vec<_> = batch.into_iter().map(build).collect();
                let sent: Vec<_> = frames.iter().map(|it| it.message.clone()).collect();

                omit_repeated_attachments(&mut frames);

                for (Frame { header, message }, sent) in frames.into_iter().zip(sent) {
                    assert_eq!(header.attachment_length as usize, message.attachment.len());
                    assert_eq!(last.check_repeat(&header).is_ok(), header.kind == FrameKind::Repeat);
                    assert_eq!(last.restore(&header, message), sent);
                }
            }
        }

        #[test]
        fn repeat_needs_an_earlier_attachment_and_only_a_small_body(
            body in select(BODY_LENGTHS), earlier in 0..2_usize, own in 0..2_usize,
        ) {
            let last = LastAttachment(vec![1; earlier].into());
            let header = Header { kind: FrameKind::Repeat, ..frame(body, vec![1; own].into()).header };

            let is_valid = earlier > 0 && own == 0 && body <= REPEAT_BODY_BYTES_MAX;

            assert_eq!(last.check_repeat(&header).is_ok(), is_valid);
        }
    }
}
