//! The trait for random number generation.

use std::sync::Arc;

/// A source of random bits.
///
/// The production source is seeded by the operating system and is suitable for ids. The simulated
/// source is deterministic for a given seed.
pub trait Entropy: Send + Sync + 'static {
    /// Returns 64 random bits.
    fn next_u64(&self) -> u64;

    /// Returns an independent stream for the component named by `label`, so that one component's
    /// use of randomness does not change the values that another one gets.
    fn fork(&self, label: &str) -> Arc<dyn Entropy>;

    /// Returns 16 random bytes for an id.
    fn next_id(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.next_u64().to_le_bytes());
        bytes[8..].copy_from_slice(&self.next_u64().to_le_bytes());
        bytes
    }

    /// Returns a number less than `bound`. Its slight modulo bias is acceptable for jitter and
    /// random selection.
    ///
    /// # Panics
    /// Panics if `bound` is zero.
    fn below(&self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound must be positive");
        self.next_u64() % bound
    }
}
