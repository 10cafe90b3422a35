//! Multi-buffer MD5, which reduces CPU cost by hashing concurrent inputs together in SIMD lanes.
//!
//! Input is buffered until the buffer fills or the digest is requested. The thread that then has to
//! hash also processes the buffered data of up to seven other inputs, in lanes that would otherwise
//! be idle. No extra thread or timer is needed. Data is hashed immediately if there is only one
//! input, or if the CPU lacks AVX2.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use parking_lot::{Mutex, MutexGuard};

use super::Md5;
use super::rounds::{BLOCK, CompressLanes, LANES, way_for_lanes};

/// Number of bytes that an input must exceed before it joins a group.
const SHORT_BYTES: u64 = 16 << 10;

/// Maximum amount of buffered data per input. The number of pieces is limited too, because each
/// piece may retain a larger allocation.
const LYING_BYTES_MAX: usize = 1 << 20;
const LYING_PIECES_MAX: usize = 64;

/// Buffer budget of a group. After an update, an input buffers at most an equal share of it.
const CROWD_BYTES: usize = 16 << 20;

/// Maximum number of blocks per input in one batch. A batch takes about 0.5 ms, during which other
/// threads cannot hash these inputs.
const TURN_BLOCKS: usize = 4096;

/// The process-wide group of active inputs. A digest does not depend on the other inputs in its
/// group.
static CROWD: Crowd = Crowd::new();
/// Separate group for the low-priority bulk threads. The OS may deschedule such a thread, which
/// blocks every thread that needs one of the inputs it has locked.
static BULK_CROWD: Crowd = Crowd::new();

#[derive(Debug)]
struct Crowd(Mutex<VecDeque<Arc<Text>>>);

#[derive(Debug, Default)]
struct Text {
    /// Locked by the thread that hashes this input. A thread never blocks on this lock while
    /// holding the lock of another input.
    md5: Mutex<Md5>,
    lying: Mutex<Lying>,
}

/// Buffered pieces that have not been hashed yet, in input order.
#[derive(Debug, Default)]
struct Lying {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

/// MD5 hasher whose input may be hashed by other threads, together with their own inputs. It
/// buffers up to 1 MiB.
#[derive(Debug)]
pub struct SharedMd5 {
    text: Arc<Text>,
    length: u64,
    crowd: &'static Crowd,
    /// The SIMD compression function. It is set when the input joins its group.
    lanes: Option<CompressLanes>,
}

impl Default for SharedMd5 {
    fn default() -> Self {
        Self::among(&CROWD)
    }
}

impl SharedMd5 {
    /// Creates a hasher for use on the bulk threads, which do not share work with other threads.
    #[must_use]
    pub fn of_bulk() -> Self {
        Self::among(&BULK_CROWD)
    }

    fn among(crowd: &'static Crowd) -> Self {
        Self { text: Arc::default(), length: 0, crowd, lanes: None }
    }

    /// Appends `piece` to the input.
    pub fn update(&mut self, piece: &Bytes) {
        self.length += piece.len() as u64;
        if self.lanes.is_none() && self.length > SHORT_BYTES {
            self.lanes = way_for_lanes();
            self.crowd.0.lock().extend(self.lanes.map(|_| Arc::clone(&self.text)));
        }
        if self.lanes.is_none() {
            return self.text.md5.lock().update(piece);
        }
        self.text.lying.lock().push_back(piece.clone());
        let share = self.crowd.share();
        while self.text.lying.lock().exceeds(share) && self.take_turn() {}
    }

    /// Returns the digest of the input. Calling it later gives other threads more time to hash the
    /// buffered data.
    #[must_use]
    pub fn digest(&self) -> [u8; 16] {
        while self.lanes.is_some() && self.take_turn() {}
        self.text.md5.lock().clone().finish()
    }

    /// Hashes one batch of this input and of other inputs. Returns false when this input has no
    /// buffered data left.
    fn take_turn(&self) -> bool {
        let others = self.crowd.beside(&self.text);
        let mut own = Lane::of(&self.text, self.text.md5.lock());
        let others = others.iter().filter_map(|text| Some(Lane::of(text, text.md5.try_lock()?)));
        let mut others: Vec<Lane<'_>> = others.collect();
        let (mut left, was_alone) = (TURN_BLOCKS, others.is_empty());
        while left > 0 {
            if !own.has_block() {
                return false;
            }
            others.retain_mut(Lane::has_block);
            if others.is_empty() && !was_alone && left < TURN_BLOCKS {
                // End the batch, because the next one may find other inputs.
                break;
            }
            let blocks = others.iter().chain([&own]).map(Lane::blocks).fold(left, Ord::min);
            match self.lanes.filter(|_| !others.is_empty()) {
                Some(way) => hash_together(way, others.iter_mut().chain([&mut own]), blocks),
                None => own.hash_alone(blocks * BLOCK),
            }
            left -= blocks;
        }
        true
    }
}

impl Drop for SharedMd5 {
    fn drop(&mut self) {
        if self.lanes.is_some() {
            self.crowd.0.lock().retain(|text| !Arc::ptr_eq(text, &self.text));
        }
    }
}

impl Crowd {
    const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// Returns the buffer limit per input, in bytes. A single input gains nothing from buffering.
    fn share(&self) -> usize {
        match self.0.lock().len() {
            0 | 1 => 0,
            texts => LYING_BYTES_MAX.min(CROWD_BYTES / texts),
        }
    }

    /// Selects unlocked inputs with buffered data for the lanes that `own` does not use. The
    /// selection is round-robin.
    fn beside(&self, own: &Arc<Text>) -> Vec<Arc<Text>> {
        let (mut texts, mut found) = (self.0.lock(), Vec::new());
        for _ in 0..texts.len() {
            texts.rotate_left(1);
            let is_ready = |text: &&Arc<Text>| {
                !Arc::ptr_eq(text, own) && !text.md5.is_locked() && text.lying.lock().bytes > 0
            };
            found.extend(texts.back().filter(is_ready).cloned());
            if found.len() == LANES - 1 {
                break;
            }
        }
        found
    }
}

impl Lying {
    fn exceeds(&self, bytes: usize) -> bool {
        self.bytes > bytes || self.pieces.len() > LYING_PIECES_MAX
    }

    fn push_back(&mut self, piece: Bytes) {
        self.bytes += piece.len();
        self.pieces.push_back(piece);
    }

    fn push_front(&mut self, piece: Bytes) {
        self.bytes += piece.len();
        self.pieces.push_front(piece);
    }

    fn pop_front(&mut self) -> Option<Bytes> {
        self.pieces.pop_front().inspect(|piece| self.bytes -= piece.len())
    }
}

/// An input that is locked for hashing.
struct Lane<'a> {
    text: &'a Text,
    md5: MutexGuard<'a, Md5>,
    /// The piece being hashed. Its remainder is returned to the buffer before the lock is released.
    piece: Bytes,
}

impl<'a> Lane<'a> {
    const fn of(text: &'a Text, md5: MutexGuard<'a, Md5>) -> Self {
        Self { text, md5, piece: Bytes::new() }
    }

    /// Hashes unaligned bytes until a full block is available. Returns false if the buffered data
    /// runs out first.
    fn has_block(&mut self) -> bool {
        loop {
            self.hash_alone(self.md5.lacking().min(self.piece.len()));
            if self.blocks() > 0 {
                return true;
            }
            self.hash_alone(self.piece.len());
            let Some(next) = self.text.lying.lock().pop_front() else { return false };
            self.piece = next;
        }
    }

    const fn blocks(&self) -> usize {
        self.piece.len() / BLOCK
    }

    fn hash_alone(&mut self, bytes: usize) {
        self.md5.update(&self.piece[..bytes]);
        self.piece.advance(bytes);
    }
}

impl Drop for Lane<'_> {
    fn drop(&mut self) {
        if !self.piece.is_empty() {
            self.text.lying.lock().push_front(std::mem::take(&mut self.piece));
        }
    }
}

/// Hashes the next `blocks` blocks of each input. Unused lanes duplicate an input, and their
/// results are discarded.
fn hash_together<'a, 'b: 'a>(
    way: CompressLanes,
    lanes: impl Iterator<Item = &'a mut Lane<'b>>,
    blocks: usize,
) {
    let lanes: Vec<&mut Lane<'b>> = lanes.collect();
    let at = |place: usize| &lanes[place % lanes.len()];
    let mut words = std::array::from_fn(|place| at(place).md5.words);
    way(&mut words, std::array::from_fn(|place| &at(place).piece.as_chunks().0[..blocks]));
    for (lane, words) in lanes.into_iter().zip(words) {
        lane.md5.words = words;
        lane.md5.length += (blocks * BLOCK) as u64;
        lane.piece.advance(blocks * BLOCK);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use md5::Digest as _;
    use proptest::collection::vec;
    use proptest::prelude::{ProptestConfig, prop_assert_eq, prop_oneof, proptest};
    use rand::rngs::StdRng;
    use rand::{Rng as _, RngCore as _, SeedableRng as _};

    use super::{CROWD_BYTES, Crowd, LYING_BYTES_MAX, LYING_PIECES_MAX, SharedMd5, way_for_lanes};

    fn crowd() -> &'static Crowd {
        Box::leak(Box::new(Crowd::new()))
    }

    fn noise(seed: u64) -> Bytes {
        let mut bytes = vec![0; 1 << 19];
        StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
        bytes.into()
    }

    /// A multi-buffer hasher and a reference hasher for the same input.
    struct Both(SharedMd5, md5::Md5);

    impl Both {
        fn among(crowd: &'static Crowd) -> Self {
            Self(SharedMd5::among(crowd), md5::Md5::new())
        }

        fn update(&mut self, piece: &Bytes) {
            self.0.update(piece);
            self.1.update(piece);
        }

        fn digests(self) -> ([u8; 16], [u8; 16]) {
            (self.0.digest(), self.1.finalize().into())
        }

        fn lying(&self) -> usize {
            self.0.text.lying.lock().bytes
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn texts_that_come_and_end_in_any_order_have_their_own_digests(
            steps in vec((0..11_usize, prop_oneof![0..130_usize, 0..150_000_usize], 0..12_u8), 0..80),
        ) {
            let (crowd, noise) = (crowd(), noise(1));
            let mut texts: Vec<Both> = (0..11).map(|_| Both::among(crowd)).collect();

            for (from, (which, length, ends)) in steps.into_iter().enumerate() {
                texts[which].update(&noise.slice(from..from + length));
                if ends == 0 {
                    let (shared, plain) =
                        std::mem::replace(&mut texts[which], Both::among(crowd)).digests();
                    prop_assert_eq!(shared, plain);
                }
            }

            for (shared, plain) in texts.into_iter().map(Both::digests) {
                prop_assert_eq!(shared, plain);
            }
            prop_assert_eq!(crowd.0.lock().len(), 0);
        }
    }

    #[test]
    fn threads_that_hash_for_one_another_lose_no_piece() {
        let crowd = crowd();
        let hash_some = move |seed: u64| {
            let (mut random, noise) = (StdRng::seed_from_u64(seed), noise(seed));
            for _ in 0..12 {
                let mut text = Both::among(crowd);
                for _ in 0..random.random_range(1..40) {
                    text.update(&noise.slice(..random.random_range(0..30_000)));
                }
                let (shared, plain) = text.digests();
                assert_eq!(shared, plain);
            }
        };

        std::thread::scope(|scope| {
            (0..6).for_each(|seed| drop(scope.spawn(move || hash_some(seed))))
        });
    }

    #[test]
    fn one_text_takes_the_others_along_and_little_lies_of_any() {
        let (crowd, noise) = (crowd(), noise(2));
        let [mut first, mut second, mut third] = [(); 3].map(|()| Both::among(crowd));
        first.update(&noise);
        assert_eq!(first.lying(), 0, "a single input must not be buffered");

        [&mut first, &mut second, &mut third].into_iter().for_each(|text| text.update(&noise));
        assert_eq!(third.lying(), way_for_lanes().map_or(0, |_| noise.len()));
        second.digests();
        assert_eq!(third.lying(), 0);

        (0..2 * LYING_PIECES_MAX).for_each(|_| first.update(&noise.slice(..1)));
        assert!(first.lying() <= LYING_PIECES_MAX);
        (0..5).for_each(|_| first.update(&noise));
        assert!(first.lying() <= LYING_BYTES_MAX);
    }

    #[test]
    fn a_large_crowd_keeps_little_of_each() {
        let (crowd, noise) = (crowd(), noise(3));
        let mut texts: Vec<SharedMd5> = (0..128).map(|_| SharedMd5::among(crowd)).collect();
        texts.iter_mut().for_each(|text| text.update(&noise.slice(..20_000)));

        texts.iter_mut().for_each(|text| text.update(&noise.slice(..200_000)));

        assert!(texts.iter().all(|text| text.text.lying.lock().bytes <= CROWD_BYTES / 128));
    }
}
