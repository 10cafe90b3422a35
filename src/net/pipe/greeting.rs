//! How a TCP connection becomes a pipe of one QUIC connection.
//!
//! ```text
//! dialler  -> "Qpi1" | name of the connection, 16 | its random bytes, 16
//! acceptor -> its random bytes, 16
//! dialler  -> the first record: the pipe's number u16, and zeros
//! acceptor -> proof, 16
//! ```
//! Name, key and proof come from the exporter of the connection's TLS (RFC 8446 §7.5), which only its two ends have.
//! Key and proof depend on both random parts, so that nothing can be replayed, and on who dials, so that nothing can be
//! reflected. The first record proves the dialler.

use std::array::from_fn;
use std::io;

use quinn::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::record::{HEADER_BYTES, Records, Secret, TAG_BYTES};
use crate::types::NodeId;

const MAGIC: [u8; 4] = *b"Qpi1";
const NAME_LABEL: &[u8] = b"EXPORTER-quorate-pipe-name";
const KEY_LABEL: &[u8] = b"EXPORTER-quorate-pipe-key";
/// The text of the first record fills several of the largest packets that networks have.
const FIRST_TEXT_BYTES: usize = 32 << 10;

/// What both ends of a QUIC connection call it. It is no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name([u8; 16]);

/// Tells a pipe from the others that the same end of a connection dialled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::net) struct PipeNumber(pub(super) u16);

/// Bytes that one end draws for one pipe.
pub(super) type Random = [u8; 16];

/// What an end brings to a greeting.
pub(super) struct Party<'a> {
    pub(super) connection: &'a Connection,
    /// The node that dials.
    pub(super) dialler: NodeId,
    pub(super) random: Random,
}

/// What a dialler says first.
pub(super) struct Hello {
    pub(super) name: Name,
    random: Random,
}

/// A dialler that has proved itself.
pub(super) struct Proven {
    pub(super) number: PipeNumber,
    pub(super) records: Records,
    /// To be sent once the pipe can be found by its number.
    pub(super) proof: [u8; 16],
}

/// The name of a connection.
pub(super) fn name_of(connection: &Connection) -> io::Result<Name> {
    exported(connection, NAME_LABEL, &[]).map(Name)
}

/// Greets as the dialler; the records are those that are sealed from now on.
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
    // A proof is tried once, so the time that comparing takes tells nothing.
    match read(socket).await? == proof {
        true => Ok(records),
        false => Err(io::Error::other("who answers there is not that node")),
    }
}

/// Reads which connection a dialler means.
pub(super) async fn hello(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Hello> {
    if read(socket).await? != MAGIC {
        return Err(io::Error::other("it is no node"));
    }
    Ok(Hello { name: Name(read(socket).await?), random: read(socket).await? })
}

/// Has a dialler prove that it is the other end of the connection that it named.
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
    /// Key and proof of the pipe that has these random bytes, the dialler's first.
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
    done.map(|()| bytes).map_err(|_| io::Error::other("the connection has no keys"))
}

async fn read<const N: usize>(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    socket.read_exact(&mut bytes).await.map(|_| bytes)
}
