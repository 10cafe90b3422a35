//! Deterministic randomness: random streams derived from a seed and from labels.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_base::env::Entropy;
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};

/// The seed from which all random choices of a run are derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seed(pub u64);

impl Seed {
    /// Derives a child seed from `label`, by mixing in the label's FNV-1a hash with SplitMix64.
    #[must_use]
    pub fn of(self, label: &str) -> Self {
        self.with(fnv1a(label.as_bytes()))
    }

    /// Derives a child seed from `number`.
    #[must_use]
    pub const fn with(self, number: u64) -> Self {
        Self(mix(self.0 ^ mix(number)))
    }

    /// Returns a number in `low..=high`. The same seed always returns the same number.
    #[must_use]
    pub const fn between(self, low: u64, high: u64) -> u64 {
        let width = high.saturating_sub(low).saturating_add(1);
        low + mix(self.0) % width
    }

    /// Returns `true` with a probability of `permille` in 1,000. The same seed always returns the
    /// same result.
    #[must_use]
    pub const fn happens(self, permille: u16) -> bool {
        mix(self.0) % 1_000 < permille as u64
    }
}

/// Applies the SplitMix64 finalizer, so that every bit of the result depends on every bit of
/// `number`.
#[must_use]
pub const fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Returns the 64-bit FNV-1a hash. Unlike the standard library's hasher, it is the same in every
/// process.
#[must_use]
pub fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

struct Stream {
    generator: StdRng,
    /// The number of forks per label. Each fork gets a different stream, so two components with the
    /// same label generate different IDs.
    forks: BTreeMap<String, u64>,
}

/// A seeded random stream. Its output depends only on the seed, the labels, and the order of forks
/// that share a label.
pub struct SimEntropy {
    seed: Seed,
    stream: Mutex<Stream>,
}

impl SimEntropy {
    /// Creates the stream for `seed`.
    #[must_use]
    pub fn new(seed: Seed) -> Self {
        let generator = StdRng::seed_from_u64(seed.0);
        Self { seed, stream: Mutex::new(Stream { generator, forks: BTreeMap::new() }) }
    }
}

impl Entropy for SimEntropy {
    fn next_u64(&self) -> u64 {
        self.stream.lock().generator.next_u64()
    }

    fn fork(&self, label: &str) -> Arc<dyn Entropy> {
        let mut stream = self.stream.lock();
        let count = stream.forks.entry(label.to_owned()).or_default();
        let seed = self.seed.of(label).with(*count);
        *count += 1;
        Arc::new(Self::new(seed))
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::env::Entropy;

    use super::{Seed, SimEntropy, fnv1a};

    fn sample(entropy: &dyn Entropy) -> Vec<u64> {
        (0..16).map(|_| entropy.next_u64()).collect()
    }

    #[test]
    fn equal_seeds_and_labels_give_equal_streams() {
        let (one, other) = (SimEntropy::new(Seed(7)), SimEntropy::new(Seed(7)));
        other.next_u64();

        assert_eq!(sample(&*one.fork("ids")), sample(&*other.fork("ids")));
        assert_ne!(sample(&*one.fork("ids")), sample(&*other.fork("jitter")));
    }

    #[test]
    fn two_forks_of_one_label_differ() {
        let entropy = SimEntropy::new(Seed(7));

        assert_ne!(sample(&*entropy.fork("ids")), sample(&*entropy.fork("ids")));
    }

    #[test]
    fn labels_are_hashed_with_fnv_1a() {
        assert_eq!(fnv1a(b"foobar"), 0x8594_4171_f739_67e8);
    }
}
