//! A stable sort that is compiled once, because it orders indices instead of elements.

use std::cmp::Ordering;

/// Stable sorts in O(n log n) time that generate little code.
///
/// They allocate and compare through a function pointer, so the request path should use the sorts of
/// the standard library.
pub trait SortSmall<T> {
    /// Sorts the elements like `sort_by`.
    fn sort_small_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts the elements like `sort_by_key`.
    fn sort_small_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.sort_small_by(|left, right| key(left).cmp(&key(right)));
    }

    /// Sorts the elements like `sort`.
    fn sort_small(&mut self)
    where
        T: Ord,
    {
        self.sort_small_by(T::cmp);
    }
}

impl<T> SortSmall<T> for [T] {
    fn sort_small_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = plan_swaps(self.len(), &mut |left, right| compare(&self[left], &self[right]));
        for (index, &other) in swaps.iter().enumerate() {
            self.swap(index, other);
        }
    }
}

/// Returns the swaps that sort `len` elements: step `i` exchanges the elements at `i` and `result[i]`.
#[inline(never)]
fn plan_swaps(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..len).all(|index| compare(index - 1, index).is_le()) {
        return Vec::new();
    }
    // One allocation holds three permutations. `positions` maps an original index to the element's
    // current index, and `occupants` is its inverse.
    let mut buffer: Vec<usize> = (0..3 * len).map(|index| index % len).collect();
    let (swaps, rest) = buffer.split_at_mut(len);
    let (positions, occupants) = rest.split_at_mut(len);
    swaps.sort_by(|&left, &right| compare(left, right));
    for (index, swap) in swaps.iter_mut().enumerate() {
        let (source, displaced) = (positions[*swap], occupants[index]);
        positions[displaced] = source;
        occupants[source] = displaced;
        *swap = source;
    }
    buffer.truncate(len);
    buffer
}
