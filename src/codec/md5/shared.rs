//! The MD5 of texts that come at the same time, each for a part of its cost.
//!
//! A text's pieces are left lying until they are many, or its digest is asked for. Whoever must hash then takes what lies
//! of up to seven other texts along, in lanes that would be idle. No thread or timer is involved, and a text that is alone
//! is hashed as it comes, as all are on processors without AVX2.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use parking_lot::{Mutex, MutexGuard};

use super::Md5;
use super::rounds::{BLOCK, CompressLanes, LANES, way_for_lanes};

/// A text is not worth sharing before it is longer than this.
const SHORT_BYTES: u64 = 16 << 10;

/// What may lie of one text. Each piece may keep a larger buffer alive, so they are counted too.
const LYING_BYTES_MAX: usize = 1 << 20;
const LYING_PIECES_MAX: usize = 64;

/// A text that gets a piece leaves no more lying than its equal share of this, within its crowd.
const CROWD_BYTES: usize = 16 << 20;

/// Blocks of each text in one turn: half a millisecond, for which no other thread can hash these.
const TURN_BLOCKS: usize = 4096;

/// The texts of this process that are being hashed. A digest does not depend on who else is among them.
static CROWD: Crowd = Crowd::new();
/// Those of threads that the system may keep waiting. Whoever needs a text that such a thread hashes waits with it.
static BULK_CROWD: Crowd = Crowd::new();

#[derive(Debug)]
struct Crowd(Mutex<VecDeque<Arc<Text>>>);

#[derive(Debug, Default)]
struct Text {
    /// Held by who hashes the text. Nobody waits for it while holding that of another one.
    md5: Mutex<Md5>,
    lying: Mutex<Lying>,
}

/// Pieces that are not hashed yet, in order.
#[derive(Debug, Default)]
struct Lying {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

/// The MD5 of a text that others may help to hash. It keeps its last pieces until then, up to 1 MiB.
#[derive(Debug)]
pub struct SharedMd5 {
    text: Arc<Text>,
    length: u64,
    crowd: &'static Crowd,
    /// Known once the text is in the crowd.
    lanes: Option<CompressLanes>,
}

impl Default for SharedMd5 {
    fn default() -> Self {
        Self::among(&CROWD)
    }
}

impl SharedMd5 {
    /// For a text that is hashed by threads for bulk: they share no work with the others.
    #[must_use]
    pub fn of_bulk() -> Self {
        Self::among(&BULK_CROWD)
    }

    fn among(crowd: &'static Crowd) -> Self {
        Self { text: Arc::default(), length: 0, crowd, lanes: None }
    }

    /// Takes in the next bytes.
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

    /// The digest of all that was taken in. The later it is asked for, the more of the work others have done.
    #[must_use]
    pub fn digest(&self) -> [u8; 16] {
        while self.lanes.is_some() && self.take_turn() {}
        self.text.md5.lock().clone().finish()
    }

    /// Hashes some of this text, and as much of others; false if all of it is hashed.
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
                // The next turn may find others.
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

    /// Bytes that may lie of each text. One that is alone has nobody to wait for.
    fn share(&self) -> usize {
        match self.0.lock().len() {
            0 | 1 => 0,
            texts => LYING_BYTES_MAX.min(CROWD_BYTES / texts),
        }
    }

    /// Texts of which something lies and that nobody hashes, as many as there are lanes beside `own`. All get their turn.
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

/// A text while it is hashed.
struct Lane<'a> {
    text: &'a Text,
    md5: MutexGuard<'a, Md5>,
    /// What comes next; it goes back to the text before anybody else may hash that.
    piece: Bytes,
}

impl<'a> Lane<'a> {
    const fn of(text: &'a Text, md5: MutexGuard<'a, Md5>) -> Self {
        Self { text, md5, piece: Bytes::new() }
    }

    /// Hashes odd bytes until a whole block comes next; false if nothing is left before that.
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

/// Hashes the next `blocks` of all these. Lanes that are left over do the work of some once more, in vain.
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

    /// A shared text beside the plain digest of the same.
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
        assert_eq!(first.lying(), 0, "it is alone");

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
