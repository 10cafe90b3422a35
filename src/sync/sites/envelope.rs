//! Authentication and encryption of requests between sites. This module performs no I/O.
//!
//! Every request has a header with its sender, its recipient, its time, a nonce, and an HMAC-SHA256
//! over those values and the request head. The body of a call, and that of its response, is also
//! encrypted with AES-256-GCM, under a key that is derived for that one message.
//!
//! # Invariants
//! 1. A site verifies the header before it reads the body.
//! 2. A response can be decrypted only as the response to its own request.
//! 3. A node accepts each call once, and only within [`CLOCK_SKEW_MAX`] of its time. A replay to
//!    another node is harmless, because a change names the row version or the list that it replaces.

use std::collections::BTreeSet;
use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, Uri};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;

use quorate_base::env::UnixMillis;

use super::error::{SiteError, WRONG_KEY};
use super::list::SiteKey;

/// The header that authenticates a request from another site.
pub const SITE_HEADER: &str = "x-quorate-site-signature";
/// The maximum difference between the time of a request and the recipient's clock.
pub(super) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(300);
/// The maximum number of nonces that a node remembers.
const NONCES_MAX: usize = 100_000;

/// The parts of a request that its signature covers.
#[derive(Clone, Copy)]
pub(super) struct RequestHead<'a> {
    pub(super) method: &'a Method,
    pub(super) uri: &'a Uri,
    pub(super) headers: &'a HeaderMap,
}

/// The sender, the recipient and the identity of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Envelope {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) sent: UnixMillis,
    pub(super) nonce: [u8; 16],
}

/// The direction of an encrypted message.
#[derive(Clone, Copy)]
pub(super) enum Direction {
    Request,
    Response,
}

fn rejected(reason: &str) -> SiteError {
    SiteError::Unauthenticated(reason.to_owned())
}

impl Envelope {
    fn text(&self) -> String {
        format!("{};{};{};{}", self.from, self.to, self.sent.0, hex::encode(self.nonce))
    }

    /// Returns the bytes that the HMAC covers. No part can contain a line break.
    fn signed_bytes(&self, head: RequestHead<'_>) -> Vec<u8> {
        let path = head.uri.path_and_query().map_or("/", |it| it.as_str());
        let mut bytes = format!("site request v1\n{}\n{}\n{path}", self.text(), head.method);
        bytes.push('\n');
        let mut bytes = bytes.into_bytes();
        let names = head.headers.keys().map(|name| name.as_str());
        let is_signed = |name: &&str| {
            *name != SITE_HEADER && (name.starts_with("x-quorate-") || name.starts_with("x-amz-"))
        };
        for name in names.filter(is_signed).collect::<BTreeSet<_>>() {
            for value in head.headers.get_all(name) {
                bytes
                    .extend([name.as_bytes(), b":", value.as_bytes().trim_ascii(), b"\n"].concat());
            }
        }
        bytes
    }

    /// Returns the value of [`SITE_HEADER`] for a request.
    pub(super) fn sign(
        &self,
        key: &SiteKey,
        head: RequestHead<'_>,
    ) -> Result<HeaderValue, SiteError> {
        let tag = hmac::sign(&signing_key(key), &self.signed_bytes(head));
        HeaderValue::try_from(format!("{};{}", self.text(), hex::encode(tag)))
            .map_err(|_| rejected("a site name is invalid"))
    }

    fn parse(value: &HeaderValue) -> Option<(Self, Vec<u8>)> {
        let parts: Vec<&str> = value.to_str().ok()?.splitn(5, ';').collect();
        let [from, to, sent, nonce, tag] = parts[..] else { return None };
        let envelope = Self {
            from: from.to_owned(),
            to: to.to_owned(),
            sent: UnixMillis(sent.parse().ok()?),
            nonce: hex::decode(nonce).ok()?.try_into().ok()?,
        };
        Some((envelope, hex::decode(tag).ok()?))
    }

    /// Verifies the signature and the time of a request.
    pub(super) fn verify(
        key: &SiteKey,
        head: RequestHead<'_>,
        now: UnixMillis,
    ) -> Result<Self, SiteError> {
        let parsed = head.headers.get(SITE_HEADER).and_then(Self::parse);
        let (envelope, tag) = parsed.ok_or_else(|| rejected("the signature is malformed"))?;
        hmac::verify(&signing_key(key), &envelope.signed_bytes(head), &tag)
            .map_err(|_| rejected(WRONG_KEY))?;
        if Duration::from_millis(now.0.abs_diff(envelope.sent.0)) > CLOCK_SKEW_MAX {
            return Err(rejected("the clocks of the sites differ by more than five minutes"));
        }
        Ok(envelope)
    }

    fn cipher(&self, key: &SiteKey, direction: Direction, salt: &[u8]) -> Option<LessSafeKey> {
        let label: &[u8] = match direction {
            Direction::Request => b"site call v1",
            Direction::Response => b"site response v1",
        };
        let (secret, text) = (Salt::new(HKDF_SHA256, salt).extract(key.0.as_bytes()), self.text());
        let info = [label, text.as_bytes()];
        let material = secret.expand(&info, &AES_256_GCM).ok()?;
        Some(LessSafeKey::new(UnboundKey::from(material)))
    }

    /// Encrypts a message. `salt` must be random, because it makes the message's key unique.
    pub(super) fn seal(
        &self,
        key: &SiteKey,
        direction: Direction,
        salt: [u8; 16],
        mut message: Vec<u8>,
    ) -> Option<Vec<u8>> {
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let cipher = self.cipher(key, direction, &salt)?;
        cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut message).ok()?;
        Some([&salt[..], &message].concat())
    }

    /// Decrypts the output of [`Envelope::seal`].
    pub(super) fn open(
        &self,
        key: &SiteKey,
        direction: Direction,
        bytes: &[u8],
    ) -> Option<Vec<u8>> {
        let (salt, sealed) = bytes.split_first_chunk::<16>()?;
        let (nonce, mut message) = (Nonce::assume_unique_for_key([0; NONCE_LEN]), sealed.to_vec());
        let cipher = self.cipher(key, direction, salt)?;
        let length = cipher.open_in_place(nonce, Aad::empty(), &mut message).ok()?.len();
        message.truncate(length);
        Some(message)
    }
}

fn signing_key(key: &SiteKey) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key.0.as_bytes())
}

/// The calls that this node has accepted recently.
#[derive(Default)]
pub(super) struct ReplayFilter {
    seen: BTreeSet<(UnixMillis, [u8; 16])>,
    /// The time of the newest call that was forgotten.
    forgotten_until: UnixMillis,
}

impl ReplayFilter {
    /// Records a call, and fails if the call may have been accepted before.
    pub(super) fn admit(&mut self, call: &Envelope, now: UnixMillis) -> Result<(), SiteError> {
        while let Some(&(sent, _)) = self.seen.first() {
            let is_expired = Duration::from_millis(now.0.saturating_sub(sent.0)) > CLOCK_SKEW_MAX;
            if !is_expired && self.seen.len() < NONCES_MAX {
                break;
            }
            self.seen.pop_first();
            self.forgotten_until = sent;
        }
        match call.sent > self.forgotten_until && self.seen.insert((call.sent, call.nonce)) {
            true => Ok(()),
            false => Err(rejected("the request was received before")),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue, Method, Request};

    use super::{Direction, Envelope, ReplayFilter, RequestHead, SITE_HEADER, SiteKey, UnixMillis};

    const NOW: UnixMillis = UnixMillis(1_000_000);

    fn key(text: &str) -> SiteKey {
        SiteKey(text.to_owned())
    }

    fn envelope() -> Envelope {
        Envelope { from: "a".to_owned(), to: "b".to_owned(), sent: NOW, nonce: [7; 16] }
    }

    fn head(request: &Request<()>) -> RequestHead<'_> {
        RequestHead { method: request.method(), uri: request.uri(), headers: request.headers() }
    }

    fn signed() -> Request<()> {
        let mut request = Request::put("/b/k?x=1").header("x-quorate-a", "1").body(()).unwrap();
        let signature = envelope().sign(&key("k"), head(&request)).unwrap();
        request.headers_mut().insert(SITE_HEADER, signature);
        request
    }

    #[test]
    fn signature_covers_the_key_the_time_and_the_request_head() {
        let verify = |request: &Request<()>| Envelope::verify(&key("k"), head(request), NOW);
        assert_eq!(verify(&signed()), Ok(envelope()));
        assert!(Envelope::verify(&key("other"), head(&signed()), NOW).is_err());
        assert!(Envelope::verify(&key("k"), head(&signed()), UnixMillis(1_300_001)).is_err());
        let changes: [fn(&mut Request<()>); 4] = [
            |it| *it.method_mut() = Method::DELETE,
            |it| *it.uri_mut() = "/b/k?x=2".parse().unwrap(),
            |it| drop(it.headers_mut().insert("x-amz-acl", HeaderValue::from_static("a"))),
            |it| *it.headers_mut() = HeaderMap::new(),
        ];
        for change in changes {
            let mut request = signed();
            change(&mut request);
            assert!(verify(&request).is_err());
        }
    }

    #[test]
    fn no_truncated_or_altered_signature_is_accepted() {
        let valid = signed().headers()[SITE_HEADER].as_bytes().to_vec();
        for at in 0..valid.len() {
            let mut altered = valid.clone();
            altered[at] = if altered[at] == b'3' { b'4' } else { b'3' };
            for bytes in [&valid[..at], &altered[..]] {
                let mut request = signed();
                request.headers_mut().insert(SITE_HEADER, HeaderValue::from_bytes(bytes).unwrap());
                assert!(Envelope::verify(&key("k"), head(&request), NOW).is_err(), "{at}");
            }
        }
    }

    #[test]
    fn message_opens_only_for_its_request_and_direction() {
        let sealed = envelope().seal(&key("k"), Direction::Response, [1; 16], b"hush".to_vec());
        let (sealed, other) = (sealed.unwrap(), Envelope { nonce: [8; 16], ..envelope() });

        assert!(!sealed.windows(4).any(|it| it == b"hush"));
        assert_eq!(envelope().open(&key("k"), Direction::Response, &sealed).unwrap(), b"hush");
        assert_eq!(envelope().open(&key("k"), Direction::Request, &sealed), None);
        assert_eq!(other.open(&key("k"), Direction::Response, &sealed), None);
    }

    #[test]
    fn call_is_admitted_once_even_after_its_nonce_was_forgotten() {
        let mut filter = ReplayFilter::default();

        assert!(filter.admit(&envelope(), NOW).is_ok());
        assert!(filter.admit(&envelope(), NOW).is_err());
        assert!(filter.admit(&envelope(), UnixMillis(2_000_000)).is_err());
    }
}
