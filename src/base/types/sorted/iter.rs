//! The iterators of a sorted map, which have the item types of the iterators of `BTreeMap`.
//!
//! They are named types instead of `Map` adapters, because the compiler often cannot prove that a
//! future is `Send` if it holds a closure over references.

use std::iter::FusedIterator;
use std::{slice, vec};

macro_rules! iterator {
    ($(#[$attribute:meta])+ $name:ident<$($life:lifetime)?>($inner:ty) -> $item:ty,
     $entry:pat => $result:expr) => {
        $(#[$attribute])+
        #[derive(Debug)]
        #[must_use]
        pub struct $name<$($life,)? K, V>(pub(super) $inner);

        impl<$($life,)? K, V> Iterator for $name<$($life,)? K, V> {
            type Item = $item;

            fn next(&mut self) -> Option<$item> {
                let $entry = self.0.next()?;
                Some($result)
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.size_hint()
            }
        }

        impl<$($life,)? K, V> DoubleEndedIterator for $name<$($life,)? K, V> {
            fn next_back(&mut self) -> Option<$item> {
                let $entry = self.0.next_back()?;
                Some($result)
            }
        }

        impl<$($life,)? K, V> ExactSizeIterator for $name<$($life,)? K, V> {}

        impl<$($life,)? K, V> FusedIterator for $name<$($life,)? K, V> {}
    };
}

iterator! {
    /// An iterator over the entries of a map.
    Iter<'a>(slice::Iter<'a, (K, V)>) -> (&'a K, &'a V), (key, value) => (key, value)
}

iterator! {
    /// An iterator over the entries of a map, with mutable values.
    IterMut<'a>(slice::IterMut<'a, (K, V)>) -> (&'a K, &'a mut V), (key, value) => (&*key, value)
}

iterator! {
    /// An iterator over the keys of a map.
    Keys<'a>(slice::Iter<'a, (K, V)>) -> &'a K, (key, _) => key
}

iterator! {
    /// An iterator over the values of a map.
    Values<'a>(slice::Iter<'a, (K, V)>) -> &'a V, (_, value) => value
}

iterator! {
    /// An iterator over the mutable values of a map.
    ValuesMut<'a>(slice::IterMut<'a, (K, V)>) -> &'a mut V, (_, value) => value
}

iterator! {
    /// An iterator that owns the values of a map.
    IntoValues<>(vec::IntoIter<(K, V)>) -> V, (_, value) => value
}

// A derived `Clone` would require the keys and the values to be `Clone`.
impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, V> Clone for Keys<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<K, V> Clone for Values<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}
