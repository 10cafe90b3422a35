//! The messages between the supervisor and the server process. Each is one JSON packet on a socket
//! pair, which is the standard input of the server process. Both ends run the same executable, so the
//! format can change freely.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::cmsg_space;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::Interest;
use tokio::net::UnixDatagram;

use crate::event_loop::Command;

const PACKET_BYTES_MAX: usize = 2_048;

/// The way in which a server process ends of its own accord.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The server has stopped as it was told to.
    Stopped,
    /// The server cannot run, and has printed the cause.
    Failed,
    /// The server needs a new process.
    Restart,
}

/// A port that the supervisor must listen on.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PortRequest {
    /// The configuration key of the address.
    pub(super) key: String,
    pub(super) address: SocketAddr,
}

#[derive(Serialize, Deserialize)]
pub(super) enum ToServer {
    /// The bound addresses in the order of the request, or the reason why one is unavailable.
    Listening(Result<Vec<SocketAddr>, String>),
    /// The attached connection, with the position of its port.
    Connection(usize),
    Command(Command),
}

#[derive(Serialize, Deserialize)]
pub(super) enum ToSupervisor {
    Listen(Vec<PortRequest>),
    /// New connections must be refused.
    Refuse,
    /// New connections must wait for the next server process.
    Queue,
    Heartbeat,
    /// The process is about to exit, which a hung disk may keep it from completing.
    Exiting(Outcome),
}

/// One end of the socket pair. Tokio has no type for sequenced packets, but only polls the socket.
pub(super) struct Channel(UnixDatagram);

impl Channel {
    /// Returns the supervisor's end, and the descriptor of the other end.
    pub(super) fn pair() -> io::Result<(Self, OwnedFd)> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (ours, theirs) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        Ok((Self::new(ours)?, theirs))
    }

    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        UnixDatagram::from_std(socket.into()).map(Self)
    }

    /// Sends `message`, with a copy of `descriptor` if there is one.
    pub(super) async fn send(
        &self,
        message: &impl Serialize,
        descriptor: Option<BorrowedFd<'_>>,
    ) -> io::Result<()> {
        let packet = serde_json::to_vec(message)?;
        let send = || {
            let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if descriptor.is_some() {
                control.push(SendAncillaryMessage::ScmRights(descriptor.as_slice()));
            }
            Ok(sendmsg(&self.0, &[IoSlice::new(&packet)], &mut control, SendFlags::NOSIGNAL)?)
        };
        self.0.async_io(Interest::WRITABLE, send).await.map(drop)
    }

    /// Returns the next message and its descriptor, or `None` once the other process has ended. The
    /// descriptor is lost if this process has reached its open-file limit.
    pub(super) async fn receive<T: DeserializeOwned>(&self) -> Option<(T, Option<OwnedFd>)> {
        let receive = || {
            let mut packet = [0; PACKET_BYTES_MAX];
            let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let buffers = &mut [IoSliceMut::new(&mut packet)];
            let length = recvmsg(&self.0, buffers, &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
            let descriptor = control.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
                _ => None,
            });
            Ok(serde_json::from_slice(&packet[..length]).ok().map(|message| (message, descriptor)))
        };
        self.0.async_io(Interest::READABLE, receive).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsFd;

    use super::{Channel, ToServer};

    #[tokio::test]
    async fn a_descriptor_arrives_with_its_message_and_the_end_is_noticed() {
        let (supervisor, socket) = Channel::pair().unwrap();
        let (server, (mut reader, writer)) =
            (Channel::new(socket).unwrap(), std::io::pipe().unwrap());

        supervisor.send(&ToServer::Connection(2), Some(writer.as_fd())).await.unwrap();
        drop((supervisor, writer));

        let (message, descriptor) = server.receive::<ToServer>().await.unwrap();
        assert!(matches!(message, ToServer::Connection(2)));
        std::fs::File::from(descriptor.unwrap()).write_all(b"passed").unwrap();
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text, "passed");
        assert!(server.receive::<ToServer>().await.is_none());
    }
}
