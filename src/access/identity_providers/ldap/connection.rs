//! An LDAPv3 connection (RFC 4511) with the three operations that a sign-in needs: StartTLS, simple
//! bind, and a search that returns distinguished names and a few attributes.
//!
//! The `ldap3` crate (0.12.1) is not used, because a faulty server could crash the node:
//! - Its decoder buffers a message of any declared length, and queues search results without limit.
//! - Its BER parser, `lber` 0.5.1, recurses without a depth limit, so it can overflow the stack.
//! - It panics on malformed responses, such as an empty sequence or a diagnostic message that is
//!   not UTF-8.

use std::io;
use std::net::SocketAddr;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use quorate_macros::boxed;

use super::ber::{
    self, BOOLEAN, ENUMERATED, INTEGER, OCTET_STRING, Reader, SEQUENCE, SET, constructed, element,
    integer, string,
};
use super::filter::InvalidFilter;
use super::primary_group::PrimaryGroup;

/// Maximum size of one message from the server, in bytes.
const MESSAGE_BYTES_MAX: usize = 16 << 10;
/// Maximum number of characters of the server's diagnostic message that are reported.
const DIAGNOSTIC_CHARS_MAX: usize = 100;

const BIND_REQUEST: u8 = 0x60;
const BIND_RESPONSE: u8 = 0x61;
const UNBIND_REQUEST: u8 = 0x42;
const SEARCH_REQUEST: u8 = 0x63;
const SEARCH_ENTRY: u8 = 0x64;
const SEARCH_DONE: u8 = 0x65;
const SEARCH_REFERENCE: u8 = 0x73;
const EXTENDED_REQUEST: u8 = 0x77;
const EXTENDED_RESPONSE: u8 = 0x78;
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";

/// The attribute name with which a search requests no attribute.
pub(super) const NO_ATTRIBUTE: &str = "1.1";

/// The result code of a search that matched more entries than its limit.
const SIZE_LIMIT_EXCEEDED: u32 = 4;

/// A byte stream to the server.
pub trait LdapStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> LdapStream for T {}

/// The network access to the configured LDAP server.
#[async_trait]
pub trait LdapConnector: Send + Sync + 'static {
    /// Returns the addresses of the server's name.
    async fn resolve(&self) -> io::Result<Vec<SocketAddr>>;

    /// Opens an unencrypted connection to one of these addresses.
    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn LdapStream>>;

    /// Performs the TLS handshake, and verifies the server's certificate.
    async fn encrypt(&self, stream: Box<dyn LdapStream>) -> io::Result<Box<dyn LdapStream>>;
}

/// The way in which a connection becomes encrypted. Unencrypted connections are not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LdapTransport {
    /// The connection starts with the TLS handshake (`ldaps://`).
    Tls,
    /// The connection starts with the StartTLS operation (`ldap://`).
    StartTls,
}

/// The reason why an LDAP operation failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LdapError {
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("the server did not respond in time")]
    Timeout,
    #[error("the server sent an invalid response")]
    Protocol,
    #[error("the search matched too many entries")]
    TooManyEntries,
    #[error("ldap.bind_dn cannot read a user's objectSid")]
    PrimaryGroup,
    #[error("{operation} failed with LDAP result code {code} {diagnostic:?}")]
    Rejected { operation: &'static str, code: u32, diagnostic: String },
    #[error(transparent)]
    Filter(#[from] InvalidFilter),
}

/// An entry that a search found.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) dn: String,
    /// The text values of the requested attribute, which the server may return under another name.
    pub(super) values: Vec<String>,
    pub(super) primary_group: PrimaryGroup,
}

fn parse_entry(mut fields: Reader<'_>) -> Option<Entry> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
    let mut entry = Entry { dn: text(fields.tagged(OCTET_STRING)?)?, ..Entry::default() };
    let mut attributes = Reader(fields.tagged(SEQUENCE)?);
    while !attributes.0.is_empty() {
        let mut attribute = Reader(attributes.tagged(SEQUENCE)?);
        let name = attribute.tagged(OCTET_STRING)?;
        let mut values = Reader(attribute.tagged(SET)?);
        while !values.0.is_empty() {
            let value = values.tagged(OCTET_STRING)?;
            match entry.primary_group.field(name) {
                Some(field) => *field = value.to_vec(),
                None => entry.values.extend(text(value)),
            }
        }
    }
    Some(entry)
}

/// A message from the server.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// An entry that a search found.
    Entry(Entry),
    /// A referral to another server, which is never followed.
    Reference,
    /// The end of the operation. `tag` identifies the kind of operation.
    Done { tag: u8, code: u32, diagnostic: String },
}

/// Parses the content of an `LDAPMessage` into its message ID and its response.
pub(super) fn parse_response(message: &[u8]) -> Option<(u32, Response)> {
    let mut message = Reader(message);
    let id = message.number(INTEGER)?;
    let (tag, content) = message.any()?;
    let mut fields = Reader(content);
    let response = match tag {
        SEARCH_ENTRY => Response::Entry(parse_entry(fields)?),
        SEARCH_REFERENCE => Response::Reference,
        _ => {
            let code = fields.number(ENUMERATED)?;
            let _matched_dn = fields.tagged(OCTET_STRING)?;
            let diagnostic = String::from_utf8_lossy(fields.tagged(OCTET_STRING)?);
            let diagnostic = diagnostic.chars().take(DIAGNOSTIC_CHARS_MAX).collect();
            Response::Done { tag, code, diagnostic }
        }
    };
    Some((id, response))
}

/// Reads one `LDAPMessage` and returns its content. It reads nothing beyond the message, so no
/// unencrypted data can remain in a buffer after StartTLS.
pub(super) async fn read_message(stream: &mut Box<dyn LdapStream>) -> Result<Vec<u8>, LdapError> {
    let mut start = [0; 2];
    stream.read_exact(&mut start).await?;
    let extra = ber::extra_length_bytes(start[1]).filter(|_| start[0] == SEQUENCE);
    let mut extra = vec![0; extra.ok_or(LdapError::Protocol)?];
    stream.read_exact(&mut extra).await?;
    let length = ber::length(start[1], &extra);
    if length > MESSAGE_BYTES_MAX {
        return Err(LdapError::Protocol);
    }
    let mut content = vec![0; length];
    stream.read_exact(&mut content).await?;
    Ok(content)
}

/// Converts the last response of an operation, which must have the tag `expected`, to a result.
fn outcome(response: Response, expected: u8, operation: &'static str) -> Result<(), LdapError> {
    match response {
        Response::Done { tag, code: 0, .. } if tag == expected => Ok(()),
        Response::Done { tag, code, diagnostic } if tag == expected => {
            Err(LdapError::Rejected { operation, code, diagnostic })
        }
        _ => Err(LdapError::Protocol),
    }
}

/// An encrypted connection, which runs one operation at a time.
pub(super) struct Connection {
    stream: Box<dyn LdapStream>,
    /// The ID of the last request.
    message_id: u16,
}

impl Connection {
    #[boxed]
    pub(super) async fn open(
        connector: &dyn LdapConnector,
        address: SocketAddr,
        transport: LdapTransport,
    ) -> Result<Self, LdapError> {
        let mut plain = Self { stream: connector.connect(address).await?, message_id: 0 };
        if transport == LdapTransport::StartTls {
            let name = element(0x80, START_TLS.as_bytes());
            plain.send(element(EXTENDED_REQUEST, &name)).await?;
            outcome(plain.receive().await?, EXTENDED_RESPONSE, "StartTLS")?;
        }
        let Self { stream, message_id } = plain;
        Ok(Self { stream: connector.encrypt(stream).await?, message_id })
    }

    async fn send(&mut self, operation: Vec<u8>) -> Result<(), LdapError> {
        self.message_id = self.message_id.saturating_add(1);
        let message = constructed(SEQUENCE, &[integer(self.message_id), operation]);
        self.stream.write_all(&message).await?;
        Ok(self.stream.flush().await?)
    }

    async fn receive(&mut self) -> Result<Response, LdapError> {
        match parse_response(&read_message(&mut self.stream).await?) {
            Some((id, response)) if id == u32::from(self.message_id) => Ok(response),
            _ => Err(LdapError::Protocol),
        }
    }

    /// Authenticates as `dn`. `operation` names the step in an error.
    pub(super) async fn bind(
        &mut self,
        operation: &'static str,
        dn: &str,
        password: &str,
    ) -> Result<(), LdapError> {
        let fields = [integer(3), string(dn), element(0x80, password.as_bytes())];
        self.send(constructed(BIND_REQUEST, &fields)).await?;
        outcome(self.receive().await?, BIND_RESPONSE, operation)
    }

    /// Returns the entries below `base` that match an encoded filter, with the values of `attribute`
    /// and their primary groups. The search fails if more than `limit` entries match.
    pub(super) async fn search(
        &mut self,
        operation: &'static str,
        (base, filter): (&str, Vec<u8>),
        attribute: &str,
        limit: u16,
    ) -> Result<Vec<Entry>, LdapError> {
        let (whole_subtree, never_dereference) =
            (element(ENUMERATED, &[2]), element(ENUMERATED, &[0]));
        let (no_time_limit, types_only) = (integer(0), element(BOOLEAN, &[0]));
        let mut attributes = vec![string(attribute)];
        if attribute != NO_ATTRIBUTE {
            attributes.extend(PrimaryGroup::ATTRIBUTES.map(string));
        }
        let fields = [
            string(base),
            whole_subtree,
            never_dereference,
            integer(limit),
            no_time_limit,
            types_only,
            filter,
            constructed(SEQUENCE, &attributes),
        ];
        self.send(constructed(SEARCH_REQUEST, &fields)).await?;
        let mut found = Vec::new();
        loop {
            match self.receive().await? {
                Response::Entry(entry) if found.len() < usize::from(limit) => found.push(entry),
                Response::Entry(_) | Response::Done { code: SIZE_LIMIT_EXCEEDED, .. } => {
                    return Err(LdapError::TooManyEntries);
                }
                Response::Reference => {}
                done => return outcome(done, SEARCH_DONE, operation).map(|()| found),
            }
        }
    }

    /// Ends the session. An error is irrelevant, because the results are already known.
    pub(super) async fn close(mut self) {
        if self.send(element(UNBIND_REQUEST, &[])).await.is_ok() {
            drop(self.stream.shutdown().await);
        }
    }
}
