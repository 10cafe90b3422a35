//! A set that is stored as a sorted vector.

use std::borrow::Borrow;
use std::{fmt, mem, slice, vec};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::map::Duplicate;
use super::sort::SortSmall;

/// A replacement for a small `BTreeSet`. A lookup takes O(log n) time, and an insertion O(n).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SortedSet<T> {
    elements: Vec<T>,
}

impl<T> SortedSet<T> {
    /// Returns an empty set.
    #[must_use]
    pub const fn new() -> Self {
        Self { elements: Vec::new() }
    }

    /// Returns the number of elements.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.elements.len()
    }

    /// Returns whether the set has no elements.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// Returns the largest element.
    #[must_use]
    pub fn last(&self) -> Option<&T> {
        self.elements.last()
    }

    /// Returns the elements in ascending order.
    pub fn iter(&self) -> slice::Iter<'_, T> {
        self.elements.iter()
    }

    /// Returns whether the set contains `element`.
    pub fn contains<Q: Ord + ?Sized>(&self, element: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        self.search(element).is_ok()
    }

    /// Removes `element`, and returns whether the set contained it.
    pub fn remove<Q: Ord + ?Sized>(&mut self, element: &Q) -> bool
    where
        T: Borrow<Q>,
    {
        let Ok(index) = self.search(element) else { return false };
        self.elements.remove(index);
        true
    }

    fn search<Q: Ord + ?Sized>(&self, element: &Q) -> Result<usize, usize>
    where
        T: Borrow<Q>,
    {
        self.elements.binary_search_by(|stored| stored.borrow().cmp(element))
    }
}

impl<T: Ord> SortedSet<T> {
    /// Adds `element`, and returns whether it is new.
    pub fn insert(&mut self, element: T) -> bool {
        let Err(index) = self.search(&element) else { return false };
        self.elements.insert(index, element);
        true
    }

    /// Returns the elements that are not in `other`, in ascending order.
    pub fn difference<'a>(&'a self, other: &'a Self) -> Selection<'a, T> {
        Selection { candidates: self.iter(), other, is_in_other: false }
    }

    /// Returns the elements that are also in `other`, in ascending order.
    pub fn intersection<'a>(&'a self, other: &'a Self) -> Selection<'a, T> {
        Selection { candidates: self.iter(), other, is_in_other: true }
    }

    /// Returns whether `other` contains all elements of this set.
    #[must_use]
    pub fn is_subset(&self, other: &Self) -> bool {
        self.difference(other).next().is_none()
    }

    /// Sorts `elements`. Among equal elements, the one that `kept` selects remains.
    fn from_unsorted(mut elements: Vec<T>, kept: Duplicate) -> Self {
        elements.sort_small();
        elements.dedup_by(|later, earlier| {
            let is_duplicate = later == earlier;
            if is_duplicate && matches!(kept, Duplicate::Last) {
                mem::swap(later, earlier);
            }
            is_duplicate
        });
        Self { elements }
    }
}

/// An iterator over the difference or the intersection of two sets.
#[derive(Clone, Debug)]
#[must_use]
pub struct Selection<'a, T> {
    candidates: slice::Iter<'a, T>,
    other: &'a SortedSet<T>,
    is_in_other: bool,
}

impl<'a, T: Ord> Iterator for Selection<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        self.candidates.find(|element| self.other.contains(*element) == self.is_in_other)
    }
}

impl<T> Default for SortedSet<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: fmt::Debug> fmt::Debug for SortedSet<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self).finish()
    }
}

impl<T: Ord> FromIterator<T> for SortedSet<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        Self::from_unsorted(elements.into_iter().collect(), Duplicate::Last)
    }
}

impl<T: Ord, const N: usize> From<[T; N]> for SortedSet<T> {
    fn from(elements: [T; N]) -> Self {
        Self::from_unsorted(elements.into(), Duplicate::Last)
    }
}

impl<T: Ord> Extend<T> for SortedSet<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, added: I) {
        let mut elements = mem::take(&mut self.elements);
        elements.extend(added);
        *self = Self::from_unsorted(elements, Duplicate::First);
    }
}

impl<'a, T: Ord + Copy> Extend<&'a T> for SortedSet<T> {
    fn extend<I: IntoIterator<Item = &'a T>>(&mut self, added: I) {
        self.extend(added.into_iter().copied());
    }
}

impl<T> IntoIterator for SortedSet<T> {
    type Item = T;
    type IntoIter = vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.elements.into_iter()
    }
}

impl<'a, T> IntoIterator for &'a SortedSet<T> {
    type Item = &'a T;
    type IntoIter = slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: Serialize> Serialize for SortedSet<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self)
    }
}

impl<'de, T: Deserialize<'de> + Ord> Deserialize<'de> for SortedSet<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::from_unsorted(Vec::deserialize(deserializer)?, Duplicate::First))
    }
}
