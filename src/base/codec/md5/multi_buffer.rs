//! Multi-buffer MD5, which reduces CPU cost by hashing concurrent inputs together in SIMD lanes.
//!
//! Input is buffered until the buffer fills or the digest is requested. The thread that then has to
//! hash also processes the buffered data of up to seven other inputs, or fifteen with AVX-512, in
//! lanes that would otherwise be idle. No extra thread or timer is needed. Data is hashed
//! immediately if there is only one input, or if the CPU lacks AVX2.
//!
//! A lock is held only while its thread computes, and never while an input waits for data. An input
//! that stalls or is dropped therefore delays no other input.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf as _, Bytes};
use parking_lot::{Mutex, MutexGuard};

use super::Md5;
use super::compression::{
    BLOCK, CompressLanes, LANES, WIDE_LANES, simd_compressor, wide_compressor,
};

/// Number of bytes that an input must exceed before it joins a group.
const GROUP_THRESHOLD_BYTES: u64 = 16 << 10;

/// Maximum amount of buffered data per input. The number of pieces is limited too, because each
/// piece may retain a larger allocation.
const BUFFERED_BYTES_MAX: usize = 1 << 20;
const BUFFERED_PIECES_MAX: usize = 64;

/// Buffer budget of a group. After an update, an input buffers at most an equal share of it.
const GROUP_BUDGET_BYTES: usize = 16 << 20;

/// Maximum number of blocks per input in one batch. A batch takes under 1 ms, during which other
/// threads cannot hash these inputs.
const BATCH_BLOCKS: usize = 4096;

/// The process-wide group of active inputs. A digest does not depend on the other inputs in its
/// group.
static GROUP: HashGroup = HashGroup::new();
/// Separate group for the low-priority bulk threads. The OS may deschedule a bulk thread while it
/// holds the locks of several inputs. In a shared group, that would block every thread that needs
/// one of those inputs.
static BULK_GROUP: HashGroup = HashGroup::new();

#[derive(Debug)]
struct HashGroup {
    inputs: Mutex<VecDeque<Arc<HashInput>>>,
    /// The fields of the [`LaneUsage`] that has not been taken yet.
    bytes: AtomicU64,
    pass_bytes: AtomicU64,
}

/// The work of a group. The ratio of the two numbers is the mean number of filled lanes.
#[derive(Clone, Copy, Debug)]
pub struct LaneUsage {
    /// The bytes that were hashed.
    pub bytes: u64,
    /// The same bytes, with inputs that were hashed together counted once.
    pub pass_bytes: u64,
}

#[derive(Debug, Default)]
struct HashInput {
    /// Locked by the thread that hashes this input. A thread never blocks on this lock while
    /// holding the lock of another input.
    md5: Mutex<Md5>,
    pending: Mutex<PendingData>,
}

/// Buffered pieces that have not been hashed yet, in input order.
#[derive(Debug, Default)]
struct PendingData {
    pieces: VecDeque<Bytes>,
    bytes: usize,
}

/// MD5 hasher whose input may be hashed by other threads, together with their own inputs. It
/// buffers up to 1 MiB.
#[derive(Debug)]
pub struct SharedMd5 {
    input: Arc<HashInput>,
    length: u64,
    lane_group: &'static HashGroup,
    /// The SIMD compression function. It is set when the input joins its group.
    lanes: Option<CompressLanes>,
}

impl Default for SharedMd5 {
    fn default() -> Self {
        Self::in_group(&GROUP)
    }
}

impl SharedMd5 {
    /// Creates a hasher for use on the bulk threads, which do not share work with other threads.
    #[must_use]
    pub fn of_bulk() -> Self {
        Self::in_group(&BULK_GROUP)
    }

    fn in_group(lane_group: &'static HashGroup) -> Self {
        Self { input: Arc::default(), length: 0, lane_group, lanes: None }
    }

    /// Appends `piece` to the input.
    pub fn update(&mut self, piece: &Bytes) {
        self.length += piece.len() as u64;
        if self.lanes.is_none() && self.length > GROUP_THRESHOLD_BYTES {
            self.lanes = simd_compressor();
            self.lane_group.inputs.lock().extend(self.lanes.map(|_| Arc::clone(&self.input)));
        }
        if self.lanes.is_none() {
            return self.input.md5.lock().update(piece);
        }
        self.input.pending.lock().push_back(piece.clone());
        let share = self.lane_group.share();
        let is_full = || self.input.pending.lock().exceeds(share);
        while is_full() {
            let md5 = self.lock_for_batch();
            // The previous holder of the lock may have hashed enough.
            if !is_full() || !self.hash_batch(md5) {
                break;
            }
        }
    }

    /// Returns the digest of the input. Calling this method later gives other threads more time to
    /// hash the buffered data.
    #[must_use]
    pub fn digest(&self) -> [u8; 16] {
        while self.lanes.is_some() && self.hash_batch(self.lock_for_batch()) {}
        self.input.md5.lock().clone().finish()
    }

    /// Returns whether appending `bytes` would start a batch for which other inputs have no data yet.
    /// The caller should then first let the tasks of those inputs run.
    #[must_use]
    pub fn would_leave_lanes_empty(&self, bytes: usize) -> bool {
        let buffered = self.input.pending.lock().bytes;
        if self.lanes.is_none() || buffered + bytes <= self.lane_group.share() {
            return false;
        }
        let inputs = self.lane_group.inputs.lock();
        let wanted = inputs.len().min(lanes_max()) - 1;
        let others = inputs.iter().filter(|input| !Arc::ptr_eq(input, &self.input));
        others.filter(|input| input.has_data()).take(wanted).count() < wanted
    }

    /// Returns and resets the usage of this input's group, if the input has joined it.
    #[must_use]
    pub fn take_lane_usage(&self) -> Option<LaneUsage> {
        self.lanes.map(|_| LaneUsage {
            bytes: self.lane_group.bytes.swap(0, Ordering::Relaxed),
            pass_bytes: self.lane_group.pass_bytes.swap(0, Ordering::Relaxed),
        })
    }

    /// Locks this input. If a running batch holds the inputs that could fill the lanes, waits for the
    /// end of that batch first.
    fn lock_for_batch(&self) -> MutexGuard<'_, Md5> {
        if self.input.has_data()
            && let Some(busy) = self.lane_group.missing_input()
        {
            drop(busy.md5.lock());
        }
        self.input.md5.lock()
    }

    /// Hashes one batch of this input and of other inputs. Returns false when this input has no
    /// buffered data left.
    ///
    /// The caller locks this input first. While it waits for that lock, the holder has usually also
    /// locked the other inputs, so a selection at that time would leave the lanes empty.
    fn hash_batch(&self, md5: MutexGuard<'_, Md5>) -> bool {
        let others = self.lane_group.select_others(&self.input);
        let mut own = Lane::of(&self.input, md5);
        let others = others.iter().filter_map(|input| Some(Lane::of(input, input.md5.try_lock()?)));
        let mut others: Vec<Lane<'_>> = others.collect();
        let (mut remaining, was_alone) = (BATCH_BLOCKS, others.is_empty());
        while remaining > 0 {
            if !own.has_block() {
                return false;
            }
            others.retain_mut(Lane::has_block);
            if others.is_empty() && !was_alone && remaining < BATCH_BLOCKS {
                // End the batch, because the next batch may find other inputs to hash with this
                // one.
                break;
            }
            let blocks = others.iter().chain([&own]).map(Lane::blocks).fold(remaining, Ord::min);
            let (filled, bytes) = (others.len() + 1, blocks * BLOCK);
            let lanes = others.iter_mut().chain(std::iter::once(&mut own));
            match (self.lanes.filter(|_| filled > 1), wide_compressor()) {
                (Some(_), Some(wide)) if filled > LANES => hash_together(wide, lanes, blocks),
                (Some(compressor), _) => hash_together(compressor, lanes, blocks),
                (None, _) => own.hash_alone(bytes),
            }
            self.lane_group.bytes.fetch_add((filled * bytes) as u64, Ordering::Relaxed);
            self.lane_group.pass_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            remaining -= blocks;
        }
        true
    }
}

impl Drop for SharedMd5 {
    fn drop(&mut self) {
        if self.lanes.is_some() {
            self.lane_group.inputs.lock().retain(|input| !Arc::ptr_eq(input, &self.input));
        }
    }
}

impl HashGroup {
    const fn new() -> Self {
        let inputs = Mutex::new(VecDeque::new());
        Self { inputs, bytes: AtomicU64::new(0), pass_bytes: AtomicU64::new(0) }
    }

    /// Returns the buffer limit per input, in bytes. A single input gains nothing from buffering.
    fn share(&self) -> usize {
        match self.inputs.lock().len() {
            0 | 1 => 0,
            inputs => BUFFERED_BYTES_MAX.min(GROUP_BUDGET_BYTES / inputs),
        }
    }

    /// Returns a locked input that has buffered data, if the unlocked ones fill too few lanes.
    fn missing_input(&self) -> Option<Arc<HashInput>> {
        let inputs = self.inputs.lock();
        let (mut unlocked, mut locked) = (0, None);
        for input in inputs.iter().filter(|input| input.has_data()) {
            match input.md5.is_locked() {
                true => locked = Some(input),
                false => unlocked += 1,
            }
            if unlocked == LANES {
                return None;
            }
        }
        locked.cloned()
    }

    /// Selects other inputs to fill the lanes that `own` does not use. It takes unlocked inputs
    /// that have buffered data, in round-robin order.
    fn select_others(&self, own: &Arc<HashInput>) -> Vec<Arc<HashInput>> {
        let (mut inputs, mut found) = (self.inputs.lock(), Vec::new());
        for _ in 0..inputs.len() {
            inputs.rotate_left(1);
            let is_ready = |input: &&Arc<HashInput>| {
                !Arc::ptr_eq(input, own) && !input.md5.is_locked() && input.has_data()
            };
            found.extend(inputs.back().filter(is_ready).cloned());
            if found.len() == lanes_max() - 1 {
                break;
            }
        }
        found
    }
}

/// Returns the number of lanes of this CPU, provided that it has any.
fn lanes_max() -> usize {
    wide_compressor().map_or(LANES, |_| WIDE_LANES)
}

impl HashInput {
    fn has_data(&self) -> bool {
        self.pending.lock().bytes > 0
    }
}

impl PendingData {
    fn exceeds(&self, bytes: usize) -> bool {
        self.bytes > bytes || self.pieces.len() > BUFFERED_PIECES_MAX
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
    input: &'a HashInput,
    md5: MutexGuard<'a, Md5>,
    /// The piece being hashed. Its remainder is returned to the buffer before the lock is released.
    piece: Bytes,
}

impl<'a> Lane<'a> {
    const fn of(input: &'a HashInput, md5: MutexGuard<'a, Md5>) -> Self {
        Self { input, md5, piece: Bytes::new() }
    }

    /// Hashes unaligned bytes until a full block is available. Returns false if the buffered data
    /// runs out first.
    fn has_block(&mut self) -> bool {
        loop {
            self.hash_alone(self.md5.bytes_to_boundary().min(self.piece.len()));
            if self.blocks() > 0 {
                return true;
            }
            self.hash_alone(self.piece.len());
            let Some(next) = self.input.pending.lock().pop_front() else { return false };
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
            self.input.pending.lock().push_front(std::mem::take(&mut self.piece));
        }
    }
}

/// Hashes the next `blocks` blocks of each input. Unused lanes duplicate an input, and their
/// results are discarded.
fn hash_together<'a, 'b: 'a, const N: usize>(
    compressor: CompressLanes<N>,
    lanes: impl Iterator<Item = &'a mut Lane<'b>>,
    blocks: usize,
) {
    let lanes: Vec<&mut Lane<'b>> = lanes.collect();
    let at = |index: usize| &lanes[index % lanes.len()];
    let mut words = std::array::from_fn(|index| at(index).md5.state);
    compressor(&mut words, std::array::from_fn(|index| &at(index).piece.as_chunks().0[..blocks]));
    for (lane, words) in lanes.into_iter().zip(words) {
        lane.md5.state = words;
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

    use super::{
        BUFFERED_BYTES_MAX, BUFFERED_PIECES_MAX, GROUP_BUDGET_BYTES, HashGroup, SharedMd5,
        lanes_max, simd_compressor,
    };

    fn lane_group() -> &'static HashGroup {
        Box::leak(Box::new(HashGroup::new()))
    }

    fn random_bytes(seed: u64) -> Bytes {
        let mut bytes = vec![0; 1 << 19];
        StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
        bytes.into()
    }

    /// A multi-buffer hasher and a reference hasher for the same input.
    struct HasherPair(SharedMd5, md5::Md5);

    impl HasherPair {
        fn in_group(lane_group: &'static HashGroup) -> Self {
            Self(SharedMd5::in_group(lane_group), md5::Md5::new())
        }

        fn update(&mut self, piece: &Bytes) {
            self.0.update(piece);
            self.1.update(piece);
        }

        fn digests(self) -> ([u8; 16], [u8; 16]) {
            (self.0.digest(), self.1.finalize().into())
        }

        fn pending(&self) -> usize {
            self.0.input.pending.lock().bytes
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn interleaved_inputs_have_correct_digests(
            steps in vec((0..19_usize, prop_oneof![0..130_usize, 0..150_000_usize], 0..12_u8), 0..80),
        ) {
            let (group, noise) = (lane_group(), random_bytes(1));
            let mut inputs: Vec<HasherPair> = (0..19).map(|_| HasherPair::in_group(group)).collect();

            for (from, (which, length, ends)) in steps.into_iter().enumerate() {
                inputs[which].update(&noise.slice(from..from + length));
                if ends == 0 {
                    let (shared, plain) =
                        std::mem::replace(&mut inputs[which], HasherPair::in_group(group)).digests();
                    prop_assert_eq!(shared, plain);
                }
            }

            for (shared, plain) in inputs.into_iter().map(HasherPair::digests) {
                prop_assert_eq!(shared, plain);
            }
            prop_assert_eq!(group.inputs.lock().len(), 0);
        }
    }

    #[test]
    fn concurrent_threads_compute_correct_digests() {
        let lane_group = lane_group();
        let hash_some = move |seed: u64| {
            let (mut random, random_bytes) = (StdRng::seed_from_u64(seed), random_bytes(seed));
            for _ in 0..12 {
                let mut input = HasherPair::in_group(lane_group);
                for _ in 0..random.random_range(1..40) {
                    input.update(&random_bytes.slice(..random.random_range(0..30_000)));
                }
                let (shared, plain) = input.digests();
                assert_eq!(shared, plain);
            }
        };

        std::thread::scope(|scope| {
            (0..6).for_each(|seed| drop(scope.spawn(move || hash_some(seed))))
        });
    }

    #[test]
    fn hashing_drains_other_inputs_and_buffers_are_bounded() {
        let (lane_group, random_bytes) = (lane_group(), random_bytes(2));
        let [mut first, mut second, mut third] = [(); 3].map(|()| HasherPair::in_group(lane_group));
        first.update(&random_bytes);
        assert_eq!(first.pending(), 0, "a single input must not be buffered");

        [&mut first, &mut second, &mut third]
            .into_iter()
            .for_each(|input| input.update(&random_bytes));
        assert_eq!(third.pending(), simd_compressor().map_or(0, |_| random_bytes.len()));
        second.digests();
        assert_eq!(third.pending(), 0);

        (0..2 * BUFFERED_PIECES_MAX).for_each(|_| first.update(&random_bytes.slice(..1)));
        assert!(first.pending() <= BUFFERED_PIECES_MAX);
        (0..5).for_each(|_| first.update(&random_bytes));
        assert!(first.pending() <= BUFFERED_BYTES_MAX);
    }

    /// Runs sixteen clients in turn, like a runtime. Each uploads bodies of 24 chunks, and sends up
    /// to `burst` chunks in a turn. Returns the mean number of filled lanes.
    fn filled_lanes(burst: usize) -> f64 {
        let (group, chunk) = (lane_group(), random_bytes(5).slice(..256 << 10));
        let expected = md5::Md5::digest(chunk.repeat(24));
        // A client has its hasher, the chunks that it has sent, and whether it has just yielded.
        let mut clients = [(); 16].map(|()| (SharedMd5::in_group(group), 0, false));
        let (mut finished, mut random) = (0, StdRng::seed_from_u64(6));
        while finished < 32 {
            for (md5, sent, has_yielded) in &mut clients {
                if *sent == 24 {
                    assert_eq!(md5.digest()[..], expected[..]);
                    (*md5, *sent, finished) = (SharedMd5::in_group(group), 0, finished + 1);
                }
                let end = (*sent + random.random_range(1..=burst)).min(24);
                while *sent < end && may_continue(md5, has_yielded) {
                    md5.update(&chunk);
                    *sent += 1;
                }
            }
        }
        let usage = clients.iter().find_map(|client| client.0.take_lane_usage());
        usage.map_or(0.0, |usage| usage.bytes as f64 / usage.pass_bytes as f64)
    }

    fn may_continue(md5: &SharedMd5, has_yielded: &mut bool) -> bool {
        *has_yielded = !*has_yielded && md5.would_leave_lanes_empty(256 << 10);
        !*has_yielded
    }

    #[test]
    fn sixteen_uploads_fill_seven_eighths_of_the_lanes() {
        let least = simd_compressor().map_or(0.0, |_| lanes_max() as f64 * 7.0 / 8.0);

        for burst in [2, 16] {
            let filled = filled_lanes(burst);
            println!("bursts of up to {burst} chunks fill {filled:.1} lanes");
            assert!(filled >= least, "{filled} lanes with bursts of {burst}");
        }
    }

    #[test]
    fn a_lone_input_never_waits_for_others() {
        let (mut md5, random_bytes) = (SharedMd5::in_group(lane_group()), random_bytes(7));

        for _ in 0..4 {
            assert!(!md5.would_leave_lanes_empty(random_bytes.len()));
            md5.update(&random_bytes);
        }
    }

    #[test]
    fn large_group_respects_buffer_budget() {
        let (lane_group, random_bytes) = (lane_group(), random_bytes(3));
        let mut inputs: Vec<SharedMd5> =
            (0..128).map(|_| SharedMd5::in_group(lane_group)).collect();
        inputs.iter_mut().for_each(|input| input.update(&random_bytes.slice(..20_000)));

        inputs.iter_mut().for_each(|input| input.update(&random_bytes.slice(..200_000)));

        assert!(
            inputs.iter().all(|input| input.input.pending.lock().bytes <= GROUP_BUDGET_BYTES / 128)
        );
    }

    #[test]
    fn thread_that_waited_for_its_input_fills_the_other_lanes() {
        let (lane_group, random_bytes) = (lane_group(), random_bytes(4));
        let mut inputs = [(); 3].map(|()| HasherPair::in_group(lane_group));
        inputs.iter_mut().for_each(|input| input.update(&random_bytes.slice(..64 << 10)));
        let [_, waiting, other] = &inputs;

        std::thread::scope(|scope| {
            let batch = (other.0.input.md5.lock(), waiting.0.input.md5.lock());
            scope.spawn(|| waiting.0.digest());
            // The pause lets the thread reach the lock. The test also passes if it is too short.
            std::thread::park_timeout(std::time::Duration::from_millis(50));
            drop(batch);
        });

        assert_eq!(other.pending(), 0);
    }
}
