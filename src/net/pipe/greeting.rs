//! Handshake that binds a TCP connection to a QUIC connection.
//!
//! ```text
//! dialler  -> "Qpi1" | QUIC session id (16 bytes) | dialler's random value (16 bytes)
//! acceptor -> acceptor's random value (16 bytes)
//! dialler  -> first record: TCP connection id (u16), padded with zeros
//! acceptor -> proof (16 bytes)
//! ```
//! The session id, key and proof come from the TLS exporter of the QUIC connection (RFC 8446 §7.5),
//! which only its two endpoints can compute. The key and proof depend on both random values, which
//! prevents replay attacks, and on the dialler's node id, which prevents reflection attacks. The
//! first record authenticates the dialler.

use std::array::from_fn;
use std::io;

use quinn::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::record::{HEADER_BYTES, Records, Secret, TAG_BYTES};
use crate::types::NodeId;

const MAGIC: [u8; 4] = *b"Qpi1";
const NAME_LABEL: &[u8] = b"EXPORTER-quorate-pipe-name";
const KEY_LABEL: &[u8] = b"EXPORTER-quorate-pipe-key";
/// Plaintext size of the first record. It spans several packets of the largest MTU in use.
const FIRST_TEXT_BYTES: usize = 32 << 10;

/// Identifier of a QUIC connection, equal at both endpoints. It is not secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name([u8; 16]);

/// Identifier of a TCP connection, unique among those that one endpoint dialled for a QUIC
/// connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::net) struct PipeNumber(pub(super) u16);

/// Random value that each endpoint generates for one handshake.
pub(super) type Random = [u8; 16];

/// One endpoint's inputs to the handshake.
pub(super) struct Party<'a> {
    pub(super) connection: &'a Connection,
    /// The node that dialled the TCP connection.
    pub(super) dialler: NodeId,
    pub(super) random: Random,
}

/// The dialler's first message.
pub(super) struct Hello {
    pub(super) name: Name,
    random: Random,
}

/// Result of authenticating a dialler.
pub(super) struct Proven {
    pub(super) number: PipeNumber,
    pub(super) records: Records,
    /// The acceptor's proof. It must be sent only after the connection is registered under its id.
    pub(super) proof: [u8; 16],
}

/// Derives the session id of a QUIC connection.
pub(super) fn name_of(connection: &Connection) -> io::Result<Name> {
    exported(connection, NAME_LABEL, &[]).map(Name)
}

/// Runs the dialler's side of the handshake and returns the cipher for subsequent records.
pub(super) async fn greet(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    party: Party<'_>,
    number: PipeNumber,
) -> io::Result<Records> {
    socket.write_all(&[&MAGIC[..], &name_of(party.connection)?.0, &party.random].concat()).await?;
    let (mut records, proof) = party.secrets([party.random, read(socket).await?])?;
    let (mut text, mut first) = (vec![0; FIRST_TEXT_BYTES], Vec::new());
    text[..2].copy_from_slice(&number.0.to_le_bytes());
    records.seal(&text, &mut first).map_err(io::Error::other)?;
    socket.write_all(&first).await?;
    // Each proof is checked only once, so the comparison does not need to run in constant time.
    match read(socket).await? == proof {
        true => Ok(records),
        false => {
            Err(io::Error::other("the remote endpoint failed to authenticate as the expected node"))
        }
    }
}

/// Reads the dialler's first message, which identifies the QUIC connection.
pub(super) async fn hello(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Hello> {
    if read(socket).await? != MAGIC {
        return Err(io::Error::other("invalid handshake magic: the client is not a Quorate node"));
    }
    Ok(Hello { name: Name(read(socket).await?), random: read(socket).await? })
}

/// Verifies that the dialler is the other endpoint of the QUIC connection that it named.
pub(super) async fn examine(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    party: Party<'_>,
    hello: &Hello,
) -> io::Result<Proven> {
    socket.write_all(&party.random).await?;
    let (mut records, proof) = party.secrets([hello.random, party.random])?;
    let mut first = vec![0; HEADER_BYTES + FIRST_TEXT_BYTES + TAG_BYTES];
    socket.read_exact(&mut first).await?;
    let text = &mut first[HEADER_BYTES..];
    records.open(text).map_err(io::Error::other)?;
    Ok(Proven { number: PipeNumber(u16::from_le_bytes([text[0], text[1]])), records, proof })
}

impl Party<'_> {
    /// Derives the record cipher and the proof from both random values. The dialler's value comes
    /// first.
    fn secrets(&self, random: [Random; 2]) -> io::Result<(Records, [u8; 16])> {
        let context = [&self.dialler.as_bytes()[..], random.as_flattened()].concat();
        let all: [u8; 44] = exported(self.connection, KEY_LABEL, &context)?;
        let secret = Secret { key: from_fn(|at| all[at]), nonce: from_fn(|at| all[16 + at]) };
        Ok((Records::new(&secret).map_err(io::Error::other)?, from_fn(|at| all[28 + at])))
    }
}

fn exported<const N: usize>(
    from: &Connection,
    label: &[u8],
    context: &[u8],
) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let done = from.export_keying_material(&mut bytes, label, context);
    done.map(|()| bytes)
        .map_err(|_| io::Error::other("cannot export keying material from the QUIC connection"))
}

async fn read<const N: usize>(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    socket.read_exact(&mut bytes).await.map(|_| bytes)
}
