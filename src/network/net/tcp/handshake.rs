//! Handshake that binds a TCP connection to a QUIC connection.
//!
//! ```text
//! dialler  -> "Qpi1" | QUIC session id (16 bytes) | dialler's random value (16 bytes)
//! acceptor -> acceptor's random value (16 bytes)
//! dialler  -> first record: TCP connection id (u16), padded with zeros
//! acceptor -> proof (16 bytes)
//! ``` The session id, key and proof come from the TLS exporter of the QUIC connection (RFC 8446
//! §7.5), which only its two endpoints can compute. The key and proof depend on both random values,
//! which prevents replay attacks. They also depend on the dialler's node id, which prevents
//! reflection attacks. The first record authenticates the dialler.

use std::array::from_fn;
use std::io;

use quinn::Connection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::record::{HEADER_BYTES, KeyMaterial, RecordCipher, TAG_BYTES};
use quorate_base::types::NodeId;

const MAGIC: [u8; 4] = *b"Qpi1";
const SESSION_ID_LABEL: &[u8] = b"EXPORTER-quorate-pipe-name";
const KEY_LABEL: &[u8] = b"EXPORTER-quorate-pipe-key";
/// Plaintext size of the first record. It spans several packets of the largest MTU in use.
const FIRST_RECORD_BYTES: usize = 32 << 10;

/// Identifier of a QUIC connection, equal at both endpoints. It is not secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionId([u8; 16]);

/// Identifier of a TCP connection. It is unique among the TCP connections that one endpoint dialled
/// for a QUIC connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::net) struct TcpConnectionId(pub(super) u16);

/// Random value that each endpoint generates for one handshake.
pub(super) type Random = [u8; 16];

/// One endpoint's inputs to the handshake.
pub(super) struct HandshakeParams<'a> {
    pub(super) connection: &'a Connection,
    /// The node that dialled the TCP connection.
    pub(super) dialler: NodeId,
    pub(super) random: Random,
}

/// The dialler's first message.
pub(super) struct Hello {
    pub(super) session_id: SessionId,
    random: Random,
}

/// Result of authenticating a dialler.
pub(super) struct AuthenticatedDialler {
    pub(super) id: TcpConnectionId,
    pub(super) cipher: RecordCipher,
    /// The acceptor's proof. The acceptor must register the TCP connection under `id` before it
    /// sends the proof.
    pub(super) proof: [u8; 16],
}

/// Derives the session id of a QUIC connection.
pub(super) fn session_id_of(connection: &Connection) -> io::Result<SessionId> {
    export_key_material(connection, SESSION_ID_LABEL, &[]).map(SessionId)
}

/// Runs the dialler's side of the handshake and returns the cipher for subsequent records.
pub(super) async fn client_handshake(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    params: HandshakeParams<'_>,
    id: TcpConnectionId,
) -> io::Result<RecordCipher> {
    socket
        .write_all(&[&MAGIC[..], &session_id_of(params.connection)?.0, &params.random].concat())
        .await?;
    let (mut cipher, proof) = params.derive_secrets([params.random, read(socket).await?])?;
    let (mut plaintext, mut first) = (vec![0; FIRST_RECORD_BYTES], Vec::new());
    plaintext[..2].copy_from_slice(&id.0.to_le_bytes());
    cipher.encrypt(&plaintext, &mut first).map_err(io::Error::other)?;
    socket.write_all(&first).await?;
    // Each proof is checked only once, so the comparison does not need to run in constant time.
    match read(socket).await? == proof {
        true => Ok(cipher),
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
    Ok(Hello { session_id: SessionId(read(socket).await?), random: read(socket).await? })
}

/// Verifies that the dialler is the other endpoint of the QUIC connection that it named.
pub(super) async fn authenticate_dialler(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    params: HandshakeParams<'_>,
    hello: &Hello,
) -> io::Result<AuthenticatedDialler> {
    socket.write_all(&params.random).await?;
    let (mut cipher, proof) = params.derive_secrets([hello.random, params.random])?;
    let mut first = vec![0; HEADER_BYTES + FIRST_RECORD_BYTES + TAG_BYTES];
    socket.read_exact(&mut first).await?;
    let plaintext = &mut first[HEADER_BYTES..];
    cipher.decrypt(plaintext).map_err(io::Error::other)?;
    Ok(AuthenticatedDialler {
        id: TcpConnectionId(u16::from_le_bytes([plaintext[0], plaintext[1]])),
        cipher,
        proof,
    })
}

impl HandshakeParams<'_> {
    /// Derives the record cipher and the proof from both random values. The dialler's value comes
    /// first.
    fn derive_secrets(&self, random: [Random; 2]) -> io::Result<(RecordCipher, [u8; 16])> {
        let context = [&self.dialler.as_bytes()[..], random.as_flattened()].concat();
        let all: [u8; 44] = export_key_material(self.connection, KEY_LABEL, &context)?;
        let secret = KeyMaterial { key: from_fn(|at| all[at]), nonce: from_fn(|at| all[16 + at]) };
        Ok((RecordCipher::new(&secret).map_err(io::Error::other)?, from_fn(|at| all[28 + at])))
    }
}

fn export_key_material<const N: usize>(
    from: &Connection,
    label: &[u8],
    context: &[u8],
) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let result = from.export_keying_material(&mut bytes, label, context);
    result
        .map(|()| bytes)
        .map_err(|_| io::Error::other("cannot export keying material from the QUIC connection"))
}

async fn read<const N: usize>(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    socket.read_exact(&mut bytes).await.map(|_| bytes)
}
