//! A stable sort that is compiled once, because it orders indices instead of elements.

use std::cmp::Ordering;

/// The largest slice that is sorted by insertion, without an allocation. It covers any replica set.
const IN_PLACE_MAX: usize = 16;

/// Stable sorts in O(n log n) time that generate little code.
///
/// They compare through a function pointer, so a long slice on the request path should use the sorts
/// of the standard library.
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
    fn sort_small_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering) {
        sort(self.len(), &mut Slice { elements: self, compare });
    }
}

/// The elements of any slice, addressed by their indices.
trait Elements {
    fn compare(&mut self, left: usize, right: usize) -> Ordering;
    fn swap(&mut self, left: usize, right: usize);
}

struct Slice<'a, T, F> {
    elements: &'a mut [T],
    compare: F,
}

impl<T, F: FnMut(&T, &T) -> Ordering> Elements for Slice<'_, T, F> {
    fn compare(&mut self, left: usize, right: usize) -> Ordering {
        (self.compare)(&self.elements[left], &self.elements[right])
    }

    fn swap(&mut self, left: usize, right: usize) {
        self.elements.swap(left, right);
    }
}

#[inline(never)]
fn sort(len: usize, elements: &mut dyn Elements) {
    if len > IN_PLACE_MAX {
        let swaps = plan_swaps(len, &mut |left, right| elements.compare(left, right));
        return swaps.iter().enumerate().for_each(|(index, &other)| elements.swap(index, other));
    }
    for mut index in 1..len {
        while index > 0 && elements.compare(index - 1, index).is_gt() {
            elements.swap(index - 1, index);
            index -= 1;
        }
    }
}

/// Returns the swaps that sort `len` elements: step `i` exchanges the elements at `i` and `result[i]`.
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
