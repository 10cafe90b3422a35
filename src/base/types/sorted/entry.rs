//! The entry API of a sorted map.

/// The position of one key in a sorted map, whether or not the map contains the key.
#[derive(Debug)]
pub struct SortedEntry<'a, K, V> {
    pub(super) entries: &'a mut Vec<(K, V)>,
    pub(super) key: K,
    /// The index of the key, or the index at which it belongs.
    pub(super) position: Result<usize, usize>,
}

impl<'a, K, V> SortedEntry<'a, K, V> {
    /// Returns the value, after inserting `value` if the key is absent.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    /// Returns the value, after inserting the result of `make` if the key is absent.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'a mut V {
        let (Ok(index) | Err(index)) = self.position;
        if self.position.is_err() {
            self.entries.insert(index, (self.key, make()));
        }
        &mut self.entries[index].1
    }

    /// Returns the value, after inserting the default value if the key is absent.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }
}
