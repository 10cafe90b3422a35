//! The table of the features that the previous release would ignore or misread.
//!
//! A node gossips one [revision](super::facts::REVISION), and thereby allows every feature up to it.
//! During a held upgrade, it gossips the revision of the previous release.
//!
//! A new stored format or peer message needs a row with a revision that no release has announced,
//! which `CURRENT_REVISION` must then equal. The revision of a released row never changes.
//! A row and its checks are deleted once `PREVIOUS_REVISION` reaches its revision.

macro_rules! features {
    ($($(#[$doc:meta])* $name:ident = $revision:literal,)*) => {
        /// A stored format, peer message or protocol rule that waits for an upgrade.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])* $name,)*
        }

        impl Feature {
            /// Returns the feature revision from which every node has this feature.
            #[must_use]
            pub const fn revision(self) -> u32 {
                match self {
                    $(Self::$name => $revision,)*
                }
            }
        }

        // A feature above the current revision would never be enabled.
        $(const _: () = assert!(Feature::$name.revision() <= super::facts::CURRENT_REVISION);)*
    };
}

features! {
    /// Registry fields that restrict access or record a default. The previous release would ignore
    /// them, and drop them when it rewrites the row.
    SafeDefaults = 16,
    /// Wide ranges for every bucket on several servers. The previous release would narrow them again.
    UniformProtection = 16,
    /// Requests to one server that share an attachment. The previous release would close the connection.
    SharedAttachments = 16,
    /// The request for the digests of partitions. The previous release would reject it.
    DigestComparison = 16,
    /// The archive of a backup. The previous release would change rows without marking them.
    Archive = 16,
}
