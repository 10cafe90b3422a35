//! The body of an object that is being copied from the origin, and its verification.
//!
//! The length and the origin's checksums must always match. An ETag can look like a digest without being
//! one, so bytes that do not yield it are accepted when a second read returns them again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;

use quorate_base::codec::Md5;
use quorate_base::env::Clock;
use quorate_catalog::{
    BodyError, BodyMd5, BodySource, Checksum, ChecksumHasher, ChecksumKind, OriginObject,
    VerifiedBody,
};
use quorate_macros::boxed;
use quorate_network::client::outbound::OutboundBody;

/// The rate that the origin must sustain, in bytes per second. Without it, an origin that trickles
/// bytes would hold a copy, and the scan's batch, for an unlimited time.
const RATE_MIN: u64 = 4 << 10;
/// The time by which the origin may fall behind `RATE_MIN`.
const SLACK_MAX: Duration = Duration::from_secs(60);

/// The relation between an object's ETag and its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EtagKind {
    /// The ETag is the MD5 of the data, or of the digests of the parts.
    Digest,
    /// The ETag cannot be computed from the data.
    Opaque,
}

/// A checksum that covers either the data or the checksums of the parts.
struct AmbiguousChecksum {
    expected: Checksum,
    whole: ChecksumHasher,
    part: ChecksumHasher,
    composite: ChecksumHasher,
}

/// The state that the reads of one key share.
#[derive(Default)]
pub(super) struct Transfer {
    /// The number of bytes received.
    pub(super) received: AtomicU64,
    /// The ETag of the last bytes that did not yield the origin's ETag.
    pub(super) other_etag: Mutex<Option<String>>,
}

/// A body that ends after each part, and checks the whole object when its last part is verified.
pub(super) struct OriginBody {
    pub(super) transfer: Arc<Transfer>,
    body: OutboundBody,
    clock: Arc<dyn Clock>,
    /// The time by which the origin may still fall behind `RATE_MIN`.
    slack: Duration,
    /// Received bytes that have not been returned yet.
    buffered: Bytes,
    /// The sizes of the current and the later parts, last part first.
    parts: Vec<u64>,
    part_count: usize,
    /// The number of bytes of the current part that were returned.
    position: u64,
    md5: Md5,
    md5_of_parts: Md5,
    expected_etag: Option<String>,
    checksums: Vec<(ChecksumHasher, String)>,
    ambiguous: Vec<AmbiguousChecksum>,
    /// Whether `parts` has the boundaries with which the object was uploaded.
    has_original_parts: bool,
}

fn mismatch(problem: String) -> BodyError {
    BodyError::Rejected(problem.into())
}

impl OriginBody {
    pub(super) fn new(
        body: OutboundBody,
        object: &OriginObject,
        etag: EtagKind,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let mut parts =
            if object.parts.is_empty() { vec![object.size] } else { object.parts.clone() };
        parts.reverse();
        let checksums = object.checksums.iter().filter(|it| it.kind == ChecksumKind::FullObject);
        Self {
            transfer: Arc::default(),
            body,
            clock,
            slack: SLACK_MAX,
            buffered: Bytes::new(),
            part_count: parts.len(),
            parts,
            position: 0,
            ambiguous: Vec::new(),
            has_original_parts: !object.parts.is_empty() || object.etag.ends_with("-1"),
            md5: Md5::default(),
            md5_of_parts: Md5::default(),
            expected_etag: (etag == EtagKind::Digest).then(|| object.etag.to_ascii_lowercase()),
            checksums: checksums
                .map(|it| (ChecksumHasher::new(it.algorithm), it.value.clone()))
                .collect(),
        }
    }

    /// Adds checksums that must match as either full-object or composite checksums.
    pub(super) fn expect_either_kind(&mut self, checksums: Vec<Checksum>) {
        for expected in checksums {
            let [whole, part, composite] = [expected.algorithm; 3].map(ChecksumHasher::new);
            self.ambiguous.push(AmbiguousChecksum { expected, whole, part, composite });
        }
    }

    /// Verifies the ambiguous checksums, and returns those that cover the whole object.
    fn resolve_ambiguous(&mut self) -> Result<Vec<Checksum>, BodyError> {
        let mut confirmed = Vec::new();
        for AmbiguousChecksum { expected, whole, composite, .. } in
            std::mem::take(&mut self.ambiguous)
        {
            if STANDARD.encode(whole.finish()) == expected.value {
                confirmed.push(expected);
            } else if self.has_original_parts
                && STANDARD.encode(composite.finish()) != expected.value
            {
                return Err(mismatch(format!(
                    "the data does not have the checksum {}",
                    expected.value
                )));
            }
        }
        Ok(confirmed)
    }

    /// Receives the next bytes. It needs no timer, because the client ends a stalled transfer.
    async fn receive(&mut self) -> Result<Bytes, String> {
        let started = self.clock.monotonic();
        let frame = self.body.frame().await.ok_or("the response is too short")?;
        let data = frame.map_err(|error| error.to_string())?.into_data().unwrap_or_default();
        self.transfer.received.fetch_add(data.len() as u64, Ordering::Relaxed);
        let earned = Duration::from_micros(data.len() as u64 * 1_000_000 / RATE_MIN);
        let slack = (self.slack + earned).checked_sub(self.clock.monotonic().since(started));
        let too_slow = || format!("the origin sends less than {RATE_MIN} bytes per second");
        self.slack = slack.ok_or_else(too_slow)?.min(SLACK_MAX);
        Ok(data)
    }

    fn verify_object(&mut self, last_md5: [u8; 16]) -> Result<(), BodyError> {
        let actual = match self.part_count {
            1 => hex::encode(last_md5),
            count => {
                format!("{}-{count}", hex::encode(std::mem::take(&mut self.md5_of_parts).finish()))
            }
        };
        if let Some(expected) = self.expected_etag.as_ref().filter(|expected| **expected != actual)
            && self.transfer.other_etag.lock().replace(actual.clone()).as_ref() != Some(&actual)
        {
            return Err(mismatch(format!("the data has the ETag {actual}, not {expected}")));
        }
        for (hasher, expected) in self.checksums.drain(..) {
            let actual = STANDARD.encode(hasher.finish());
            if actual != expected {
                return Err(mismatch(format!(
                    "the data has the checksum {actual}, not {expected}"
                )));
            }
        }
        Ok(())
    }
}

#[boxed]
impl BodySource for OriginBody {
    fn length(&self) -> Option<u64> {
        self.parts.last().copied()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let remaining = self.parts.last().map_or(0, |size| size - self.position);
        if remaining == 0 {
            return Ok(None);
        }
        while self.buffered.is_empty() {
            self.buffered = self.receive().await.map_err(|reason| BodyError::Broken { reason })?;
        }
        let length = self.buffered.len().min(usize::try_from(remaining).unwrap_or(usize::MAX));
        let piece = self.buffered.split_to(length);
        self.position += piece.len() as u64;
        self.md5.update(&piece);
        self.checksums.iter_mut().for_each(|(hasher, _)| hasher.update(&piece));
        for checksum in &mut self.ambiguous {
            checksum.whole.update(&piece);
            checksum.part.update(&piece);
        }
        Ok(Some(piece))
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        if self.parts.pop() != Some(std::mem::take(&mut self.position)) {
            return Err(mismatch("the data is incomplete".to_owned()));
        }
        let md5 = std::mem::take(&mut self.md5).finish();
        self.md5_of_parts.update(&md5);
        for AmbiguousChecksum { expected, part, composite, .. } in &mut self.ambiguous {
            composite
                .update(&std::mem::replace(part, ChecksumHasher::new(expected.algorithm)).finish());
        }
        let mut checksums = Vec::new();
        if self.parts.is_empty() {
            self.verify_object(md5)?;
            checksums = self.resolve_ambiguous()?;
        }
        Ok(VerifiedBody { md5: BodyMd5::Known(md5), checksums })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;
    use futures_util::{FutureExt as _, StreamExt as _, stream};

    use super::*;
    use quorate_base::env::{Monotonic, UnixMillis};
    use quorate_catalog::ChecksumAlgorithm;
    use quorate_network::client::outbound::{full_body, stream_body};

    /// A clock that shows the number of seconds that the test has stored.
    #[derive(Default)]
    struct ManualClock(AtomicU64);

    impl Clock for ManualClock {
        fn monotonic(&self) -> Monotonic {
            Monotonic(Duration::from_secs(self.0.load(Ordering::Relaxed)))
        }

        fn wall(&self) -> UnixMillis {
            UnixMillis(0)
        }

        fn sleep_until(&self, _deadline: Monotonic) -> BoxFuture<'static, ()> {
            std::future::pending().boxed()
        }
    }

    /// Returns the second at which a copy fails if one piece of each size arrives per second.
    fn time_of_failure(sizes: Vec<usize>) -> Option<u64> {
        let size = sizes.iter().sum::<usize>() as u64;
        let clock = Arc::new(ManualClock::default());
        let advanced = Arc::clone(&clock);
        let pieces = stream::iter(sizes).map(move |size| {
            advanced.0.fetch_add(1, Ordering::Relaxed);
            Ok::<_, std::io::Error>(Bytes::from(vec![0; size]))
        });
        let object = OriginObject::listed(size, "etag".to_owned(), UnixMillis(0));
        let shared = Arc::<ManualClock>::clone(&clock);
        let mut body = OriginBody::new(stream_body(pieces), &object, EtagKind::Opaque, shared);
        loop {
            match body.next().now_or_never().unwrap() {
                Ok(Some(_)) => {}
                Ok(None) => return None,
                Err(_) => return Some(clock.0.load(Ordering::Relaxed)),
            }
        }
    }

    #[test]
    fn a_trickle_fails_even_after_a_fast_start() {
        assert_eq!(time_of_failure(vec![4096; 300]), None);
        assert_eq!(time_of_failure(vec![1; 300]), Some(61));
        assert_eq!(time_of_failure([vec![4 << 20], vec![1; 300]].concat()), Some(62));
    }

    /// Returns the parts of `data`, or `None` if it does not match `object`.
    fn read(data: &'static str, object: &OriginObject, etag: EtagKind) -> Option<Vec<Vec<u8>>> {
        let clock = Arc::new(ManualClock::default());
        let mut body = OriginBody::new(full_body(data), object, etag, clock);
        let read_part = |_| {
            let mut part = Vec::new();
            while let Some(piece) = body.next().now_or_never()?.ok()? {
                part.extend_from_slice(&piece);
            }
            body.verify().ok().map(|_| part)
        };
        (0..object.parts.len().max(1)).map(read_part).collect()
    }

    #[test]
    fn wrong_or_missing_data_is_rejected() {
        let object = OriginObject::listed(5, hex::encode(Md5::of(b"hello")), UnixMillis(0));
        assert_eq!(read("hello", &object, EtagKind::Digest), Some(vec![b"hello".to_vec()]));
        assert_eq!(read("jello", &object, EtagKind::Digest), None);
        assert_eq!(read("hell", &object, EtagKind::Opaque), None);
        let (algorithm, kind) = (ChecksumAlgorithm::Crc32, ChecksumKind::FullObject);
        let checksums = vec![Checksum { algorithm, kind, value: "NhCmhg==".to_owned() }];
        let object = OriginObject { checksums, ..object };
        assert!(read("hello", &object, EtagKind::Opaque).is_some());
        assert_eq!(read("jello", &object, EtagKind::Opaque), None);
    }

    #[test]
    fn a_multipart_etag_is_verified_part_by_part() {
        let digest = Md5::of(&[Md5::of(b"hel"), Md5::of(b"lo")].concat());
        let listed = OriginObject::listed(5, format!("{}-2", hex::encode(digest)), UnixMillis(0));
        let object = OriginObject { parts: vec![3, 2], ..listed };
        let parts = vec![b"hel".to_vec(), b"lo".to_vec()];
        assert_eq!(read("hello", &object, EtagKind::Digest), Some(parts));
        assert_eq!(read("jello", &object, EtagKind::Digest), None);
    }
}
