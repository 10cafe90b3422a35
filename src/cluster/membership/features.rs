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
    /// Plans that add and remove members.
    MembershipChanges = 1,
    /// Storage classes, erasure coding, encryption and quotas.
    StorageClasses = 1,
    /// Rewrapped keys, uploads that become encrypted, and the blocking of SSE-C.
    EncryptionChanges = 1,
    /// Members that are out or in maintenance.
    SelfHealing = 2,
    /// Range splits, wider metadata and the doubling of the ring.
    Splits = 2,
    /// Bucket fences and purge fences that do not wait for every member.
    MajorityFences = 2,
    /// Packs of small objects.
    Packs = 2,
    /// Users, roles, sessions, rate limits, access logging and websites.
    Identities = 3,
    /// Appends to objects.
    Appends = 3,
    /// The re-encoding of stored objects.
    Reencoding = 4,
    /// The outbox, targets, sites and registry documents.
    Outbox = 4,
    /// Expiry, content types, counters, sets and reverse scans in the key-value API.
    ValueAttributes = 4,
    /// The policy actions for annotations and for the default storage class.
    PolicyActions = 5,
    /// MinIO's policy dialect, its condition keys, and the former names of users.
    PolicyDialects = 6,
    /// The revocation of one person's sessions.
    PersonRevocation = 6,
    /// Proxies, temporary credentials and read-only targets.
    TargetConnections = 6,
    /// Replicated key-value entries and their lifetimes.
    EntryReplication = 6,
    /// SSE-C writes that are set aside after a failover.
    SavedCiphertext = 6,
    /// The record of keys that the origin of an import does not list.
    UnlistedImports = 6,
    /// Ranges that several buckets share.
    SharedRanges = 7,
    /// Reserved slots, sole holders and write-offs in the layout.
    AbsentMembers = 7,
    /// Accounts that are stored as logs of changes.
    AccountLogs = 7,
    /// Fragments that a peer rebuilds on request.
    DelegatedRebuilds = 7,
    /// Bucket sizes that are counted without a scan.
    UsageCounters = 7,
    /// Paxos offers, which save a round trip in small writes.
    PaxosOffers = 8,
    /// The evidence in requests that detects a rolled-back disk.
    Witnesses = 9,
    /// Catching up when a voter set shrinks to an even size.
    EvenVoterSets = 9,
    /// Requests for several rows at once.
    RowBatches = 10,
    /// Scans that return only indexed rows.
    IndexedScans = 10,
    /// One stream per fragment for a whole download.
    FragmentStreams = 10,
    /// The converted index of chunks.
    ChunkIndex = 10,
    /// Aborts that cannot succeed after a completion has written its intent.
    OrderedAborts = 10,
    /// The verification and healing of bodies in backups and site copies.
    DataChecks = 11,
    /// Withdrawn versions, and deletions of versions that have not arrived.
    Withdrawals = 11,
    /// The record of plain copies at a replication target.
    PlainCopyRecords = 11,
    /// The record of notification targets that have a stream.
    KnownStreams = 11,
    /// The epoch in which a bucket's versioning was enabled.
    VersioningEpochs = 11,
    /// Registry entries that keep their time after a local change.
    DatedEntries = 11,
    /// Access keys that record that their own user disabled them.
    SelfDisabledKeys = 11,
    /// The mark on buckets whose values may be on fallback nodes.
    SloppyValueMarks = 11,
    /// Paxos promises for objects whose inline data is beyond repair.
    LostInlineObjects = 11,
    /// Paxos promises for versions whose inline data is beyond repair.
    LostInlineVersions = 12,
    /// The account revisions that a forced promotion skipped, and the revisions of deleted keys.
    SkippedAccountRevisions = 12,
    /// Compressed bodies.
    Compression = 12,
    /// Wide extents, and wide metadata for all buckets of a sole server.
    ServerProtection = 13,
    /// Versions that a replica reserves for a gateway.
    ReservedVersions = 13,
    /// Writes of a value that replace all siblings without a context.
    Overwrites = 13,
    /// The record of the bucket that a replication target leads to.
    DestinationRecords = 13,
    /// Imports into a bucket with object lock.
    ImportedLocks = 13,
    /// The cluster's backup plan, and the targets of backups and restores.
    Backups = 14,
    /// Migrations, and the former IDs of migrated versions.
    Migrations = 15,
}
