//! Permissions that an operator grants to a credential on another account's bucket.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One permission on a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Allows listing and reading objects.
    Read,
    /// Allows writing, tagging and deleting objects.
    Write,
    /// Allows everything, including changing settings and policy and deleting the bucket.
    Owner,
}

/// Set of permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// Whether the set contains [`Right::Read`].
    #[serde(default)]
    pub read: bool,
    /// Whether the set contains [`Right::Write`].
    #[serde(default)]
    pub write: bool,
    /// Whether the set contains [`Right::Owner`], which implies the other permissions.
    #[serde(default)]
    pub owner: bool,
}

impl Rights {
    /// Returns the set that contains only `right`.
    #[must_use]
    pub const fn only(right: Right) -> Self {
        Self {
            read: matches!(right, Right::Read),
            write: matches!(right, Right::Write),
            owner: matches!(right, Right::Owner),
        }
    }

    /// Returns the set of all permissions.
    #[must_use]
    pub const fn all() -> Self {
        Self { read: true, write: true, owner: true }
    }

    /// Returns the permissions as a list.
    #[must_use]
    pub fn list(self) -> Vec<Right> {
        let rights =
            [(self.read, Right::Read), (self.write, Right::Write), (self.owner, Right::Owner)];
        rights.into_iter().filter_map(|(has, right)| has.then_some(right)).collect()
    }

    /// Returns whether the set contains or implies `right`.
    #[must_use]
    pub const fn has(self, right: Right) -> bool {
        self.owner
            || match right {
                Right::Read => self.read,
                Right::Write => self.write,
                Right::Owner => false,
            }
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        !(self.read || self.write || self.owner)
    }

    /// Returns the union of this set and `added`.
    #[must_use]
    pub const fn with(self, added: Self) -> Self {
        Self {
            read: self.read || added.read,
            write: self.write || added.write,
            owner: self.owner || added.owner,
        }
    }

    /// Returns this set without the permissions in `removed`.
    #[must_use]
    pub const fn without(self, removed: Self) -> Self {
        Self {
            read: self.read && !removed.read,
            write: self.write && !removed.write,
            owner: self.owner && !removed.owner,
        }
    }
}

impl FromIterator<Right> for Rights {
    fn from_iter<I: IntoIterator<Item = Right>>(rights: I) -> Self {
        rights.into_iter().fold(Self::default(), |rights, right| rights.with(Self::only(right)))
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Owner => "owner",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Right, Rights};

    #[test]
    fn only_the_owner_right_implies_other_rights() {
        for right in [Right::Read, Right::Write, Right::Owner] {
            assert!(Rights::only(Right::Owner).has(right));
            assert!(Rights::only(right).has(right));
        }
        assert!(!Rights::only(Right::Read).has(Right::Write));
        assert!(!Rights::only(Right::Write).has(Right::Read));
        assert!(!Rights { read: true, write: true, owner: false }.has(Right::Owner));
    }

    #[test]
    fn rights_round_trip_through_a_list() {
        for rights in [Rights::all(), Rights::default(), Rights::only(Right::Write)] {
            assert_eq!(rights.list().into_iter().collect::<Rights>(), rights);
        }
    }
}
