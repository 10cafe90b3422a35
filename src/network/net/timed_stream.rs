//! The wrapper that adds the waits of a bulk transfer to the timeline of a traced request.

use bytes::Bytes;

use quorate_macros::boxed;

use super::transport::{BulkReceiver, BulkSender, BulkStream, PeerError};
use quorate_base::env::timeline::{self, Resource};

/// One half of a stream, and the peer at its other end.
struct Timed<T: ?Sized>(Box<T>, Resource);

/// Returns `stream`, with its waits attributed to `peer` if the current request is traced.
pub(super) fn timed(stream: BulkStream, peer: Resource) -> BulkStream {
    if timeline::current().is_none() {
        return stream;
    }
    let (sender, receiver) = (Timed(stream.sender, peer), Timed(stream.receiver, peer));
    BulkStream { sender: Box::new(sender), receiver: Box::new(receiver) }
}

#[boxed]
impl<T: BulkSender + ?Sized> BulkSender for Timed<T> {
    async fn send(&mut self, piece: Bytes) -> Result<(), PeerError> {
        let _wait = timeline::wait(self.1);
        self.0.send(piece).await
    }

    async fn send_both(&mut self, first: Bytes, second: Bytes) -> Result<(), PeerError> {
        let _wait = timeline::wait(self.1);
        self.0.send_both(first, second).await
    }

    async fn finish(&mut self) -> Result<(), PeerError> {
        let _wait = timeline::wait(self.1);
        self.0.finish().await
    }
}

#[boxed]
impl<T: BulkReceiver + ?Sized> BulkReceiver for Timed<T> {
    async fn next(&mut self) -> Result<Option<Bytes>, PeerError> {
        let _wait = timeline::wait(self.1);
        self.0.next().await
    }
}
