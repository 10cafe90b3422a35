//! The released enum of planted bugs, which the facade exports.
//!
//! The enum cannot gain variants, and no check uses it. Each variant stands for the bug of the same
//! name in `simulation/src/bugs/`.

macro_rules! mutations {
    ($($(#[doc = $about:literal])+ $variant:ident = $name:literal,)+) => {
        /// A bug that can be planted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutation {
            $($(#[doc = $about])+ $variant,)+
        }

        impl Mutation {
            /// All bugs that can be planted.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Returns the name used on command lines and in reports.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Returns a one-line description of the bug.
            #[must_use]
            pub fn about(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!($($about),+).trim(),)+
                }
            }
        }
    };
}

mutations! {
    /// Rows are acknowledged before their batch is fsynced.
    SkipRowSync = "skip-row-sync",
    /// Extents are acknowledged before their segment is fsynced.
    SkipSegmentSync = "skip-segment-sync",
    /// Crash recovery does not replay seal records after the last indexed position.
    SkipReplay = "skip-replay",
    /// A segment is unlinked before the rows that replace it are durable.
    UnlinkUnsettled = "unlink-unsettled",
    /// A read uses one replica, regardless of its consistency level.
    ReadOne = "read-one",
    /// A write is acknowledged by one replica, regardless of its consistency level.
    WriteOne = "write-one",
    /// A read that misses its quorum reports that the key does not exist.
    AbsentForUnknown = "absent-for-unknown",
    /// A write with an unknown outcome is reported as having had no effect.
    UncertainIsFailed = "uncertain-is-failed",
    /// Fallback nodes count towards the quorum at strict consistency levels.
    FallbackInQuorum = "fallback-in-quorum",
    /// Fallback nodes count as replicas when a partition is verified in sync.
    FallbackInProof = "fallback-in-proof",
    /// A replica that is being rebuilt counts towards quorums.
    CountRebuilding = "count-rebuilding",
    /// A fallback node stores the row but no hint.
    DropHints = "drop-hints",
    /// A hint is deleted before its target replica has acknowledged the row.
    HintStruckEarly = "hint-struck-early",
    /// A hinted row is deleted as soon as one of its target replicas has it.
    GuestForOneOnly = "guest-for-one-only",
    /// Tombstones are purged by age, even if the replicas are not verified in sync.
    PurgeByAge = "purge-by-age",
    /// Purge watermarks are not loaded at startup.
    ForgetFloors = "forget-floors",
    /// A purged row is resurrected when a peer sends it again.
    IgnoreFloors = "ignore-floors",
    /// A replica purges tombstones based on a verification that began before the replica restarted.
    PurgeUnseen = "purge-unseen",
    /// Keys with siblings are purged although a member that is down may hold hints for them.
    PurgePastKvHints = "purge-past-kv-hints",
    /// A sloppy bucket is purged although a member that is down may hold hints for it.
    PurgePastObjectHints = "purge-past-object-hints",
    /// A purge relies on a registry that may lack a sloppy bucket.
    PurgeWithStaleBuckets = "purge-with-stale-buckets",
    /// The driver of a repair round purges its replica after the partition was reassigned.
    PurgeAfterReassignment = "purge-after-reassignment",
    /// A bucket change is acknowledged without a majority of each partition's replicas.
    FenceVotersOnly = "fence-voters-only",
    /// A bucket change ignores the previous replicas of a partition that is being reassigned.
    FenceNewReplicasOnly = "fence-new-replicas-only",
    /// A bucket change counts replicas in a layout that those replicas have already replaced.
    FenceWithStaleLayout = "fence-with-stale-layout",
    /// A joining replica counts without the bucket epochs of the previous replicas.
    JoinWithoutBuckets = "join-without-buckets",
    /// A member trusts its registry after a synchronization with any peer, without the voters.
    TrustAnyPeer = "trust-any-peer",
    /// A joining replica counts towards quorums immediately.
    NewcomerCounts = "newcomer-counts",
    /// Client writes older than the fence are accepted.
    IgnoreFence = "ignore-fence",
    /// A merge retains the contents of the older write.
    OlderWins = "older-wins",
    /// A merge retains only one of several siblings.
    DropSiblings = "drop-siblings",
    /// A node reuses its actor even if it has no record of the key.
    ReuseActors = "reuse-actors",
    /// A write's timestamp comes only from the clock and can precede the value that it replaces.
    StampBelowSeen = "stamp-below-seen",
    /// A write that loses to a newer version is acknowledged instead of retried.
    NotMintedAgain = "not-minted-again",
    /// The Merkle leaf is not updated in the same batch as the write.
    LeafLeftBehind = "leaf-left-behind",
    /// Inline data is served without checksum verification.
    InlineUnchecked = "inline-unchecked",
    /// Chunks are served without checksum verification.
    ChunksUnchecked = "chunks-unchecked",
    /// A corrupt row is reported as absent.
    DamageIsAbsence = "damage-is-absence",
    /// Extents are freed without checking for references.
    FreeUnasked = "free-unasked",
    /// Garbage collection checks only the object version that dropped a reference.
    AskOldName = "ask-old-name",
    /// The orphan scan includes writes that may still be in progress.
    OrphansEarly = "orphans-early",
    /// A multipart upload that is already complete is completed again.
    CompleteAgain = "complete-again",
    /// A bucket that is being deleted accepts writes.
    IgnoreEpochs = "ignore-epochs",
    /// A replica acknowledges a Paxos promise without persisting it.
    PromiseNotStored = "promise-not-stored",
    /// A replica acknowledges a Paxos accept without persisting it.
    AcceptNotStored = "accept-not-stored",
    /// A strong read returns the newest value, even if only a minority has it.
    MinorityRead = "minority-read",
    /// A strong write with an unknown outcome is reported as not started.
    UnknownIsFailed = "unknown-is-failed",
    /// Anti-entropy overwrites a row despite a promise for a later Paxos round.
    ReplayIgnoresPromise = "replay-ignores-promise",
    /// A node that lost its data directory votes as if it still had its Paxos state.
    WipedVotes = "wiped-votes",
    /// A write's condition is reported as failed, based on a value that only a minority of the
    /// replicas has.
    MismatchFromMinority = "mismatch-from-minority",
    /// A last-write-wins client write overwrites a value that Paxos decided.
    PlainOnStrong = "plain-on-strong",
    /// An object record is written before the data that it references is stored.
    HeadBeforeBytes = "head-before-bytes",
    /// A node acts on a bucket change after voting for it, without waiting until the change is
    /// decided.
    ActOnVotes = "act-on-votes",
    /// When a promise makes a replica reject a value, no Paxos round is run to resolve the
    /// difference.
    NeverSettled = "never-settled",
    /// A node adopts its peers' timestamps regardless of the drift limit.
    FollowAnyClock = "follow-any-clock",
    /// A new version replaces an object record without first storing the old record as a version
    /// row.
    SwapUnstored = "swap-unstored",
    /// A version is deleted without rechecking its current object lock.
    LockUnasked = "lock-unasked",
    /// A node lets object locks expire by its own clock, without having checked any peer's clock.
    BelieveOwnClock = "believe-own-clock",
    /// Start times come from HLC timestamps, even after the wall clock was corrected.
    DateByStamps = "date-by-stamps",
    /// Extents on a lost disk still count as replicas.
    LostDiskUnflagged = "lost-disk-unflagged",
    /// The loss of all replicas of a partition is not recorded.
    LossUnrecorded = "loss-unrecorded",
    /// Unreferenced extents are counted as missing.
    GarbageCounts = "garbage-counts",
    /// A member is marked out as soon as one metadata voter agrees.
    OutByOneVoter = "out-by-one-voter",
    /// Members are marked out during a zone outage or a network partition.
    OutDuringOutage = "out-during-outage",
    /// The duration of a zone outage counts toward the delay before a member is marked out.
    OutageTimeCounts = "outage-time-counts",
    /// A member is marked out although too few nodes remain for an erasure code.
    OutWithoutSpare = "out-without-spare",
    /// A member is marked out although its partitions have too few replicas to copy from.
    OutWithoutSources = "out-without-sources",
    /// A member is marked out although its data does not fit on the remaining disks.
    OutOntoFullDisks = "out-onto-full-disks",
    /// An automatic plan replaces an operator's plan or staged changes.
    OutOverOperator = "out-over-operator",
    /// A member is marked out during its maintenance period.
    OutInMaintenance = "out-in-maintenance",
    /// A member is marked out before all members have been upgraded.
    OutBeforeUpgrade = "out-before-upgrade",
    /// A member that is marked out is not recorded as a former replica of its partitions.
    OutIsForgotten = "out-is-forgotten",
    /// A wiped replica counts again without the data of a previous replica that is marked out.
    RebuildIgnoresOut = "rebuild-ignores-out",
    /// A replica that has not caught up reports its usage count.
    UsageFromIncompleteReplica = "usage-from-incomplete-replica",
    /// A manifest or a short extent of an erasure-coded object is replicated.
    ShortExtentReplicated = "short-extent-replicated",
    /// A record takes the copy of a body even if it no longer references that body.
    SwapAnyBody = "swap-any-body",
    /// An append commits even if the object has changed since the append read it.
    AppendAnyBase = "append-any-base",
    /// The extents of a replaced manifest are freed even if the current manifest lists them.
    FreeSharedExtents = "free-shared-extents",
    /// Objects of buckets that are not strong are packed.
    PackAnyLevel = "pack-any-level",
    /// Records reference a pack before all of its fragments are stored.
    PackBeforeFragments = "pack-before-fragments",
    /// Records are updated under the current time instead of the start time of their pack.
    PackSwapsLate = "pack-swaps-late",
    /// A pack is freed before the purge watermarks of its members have passed its start time.
    PackFreedEarly = "pack-freed-early",
    /// The review of a pack reads only its first member.
    PackAsksOneMember = "pack-asks-one-member",
    /// The review of a pack ignores noncurrent versions.
    PackIgnoresVersions = "pack-ignores-versions",
    /// A pack is freed without waiting for replicas that are down.
    PackFreedByMajority = "pack-freed-by-majority",
    /// A pack is freed as soon as it is found unreferenced.
    PackFreedWithoutGrace = "pack-freed-without-grace",
    /// Packing continues when the disks are nearly full.
    PackOnFullDisks = "pack-on-full-disks",
    /// Packs are written although a member runs a release without packing.
    PackForOldMembers = "pack-for-old-members",
    /// A partition keeps its epoch although its bounds change.
    SplitKeepsEpoch = "split-keeps-epoch",
    /// A partition is split while one of its replicas is joining.
    SplitWhileJoining = "split-while-joining",
    /// A partition is split while a plan is in progress.
    SplitDuringPlan = "split-during-plan",
    /// A new partition does not inherit the fence and the purge watermark of its parent.
    SplitForgetsWatermark = "split-forgets-watermark",
    /// A new partition does not inherit that the local replica of its parent has caught up.
    SplitForgetsCatchUp = "split-forgets-catch-up",
    /// A new partition does not inherit that the local replica of its parent is rebuilt.
    SplitForgetsRebuild = "split-forgets-rebuild",
    /// An exchange uses Merkle leaves that have not been recomputed since a split.
    StaleLeavesUsed = "stale-leaves-used",
    /// A restart forgets which Merkle leaves must be recomputed after a split.
    StaleLeavesForgotten = "stale-leaves-forgotten",
    /// A replica continues a scan beyond the end of its range.
    ScanPastRange = "scan-past-range",
    /// The handoff of a range includes the rows of the later ranges of its shard.
    HandoffPastRange = "handoff-past-range",
    /// A purge erases a row that a split has moved to another partition.
    EraseSplitOffRow = "erase-split-off-row",
    /// A range gets all of its missing replicas in one step.
    WidenAtOnce = "widen-at-once",
    /// A user or a role has all rights of its account.
    UserActsAsAccount = "user-acts-as-account",
    /// The policy of a session or of an access key does not narrow its rights.
    IgnoreSessionPolicy = "ignore-session-policy",
    /// A deny in a policy of a user, a group or a role is skipped.
    IgnoreIdentityDeny = "ignore-identity-deny",
    /// A session outlives its revocation.
    IgnoreRevocation = "ignore-revocation",
    /// A write discards the pending changes of the row that it replaces.
    OverwriteDropsOutbox = "overwrite-drops-outbox",
    /// A gateway repeats a blind write although the bucket has gained a subscription.
    BlindWriteWhenSubscribed = "blind-write-when-subscribed",
    /// The dispatcher delivers the changes in its own replica, which may not be decided.
    DeliverUndecided = "deliver-undecided",
    /// The dispatcher acknowledges a change that the target did not accept.
    AcknowledgeUndelivered = "acknowledge-undelivered",
    /// An acknowledgement also removes the changes that were added after the delivery.
    AcknowledgeAllEntries = "acknowledge-all-entries",
    /// An acknowledgement counts as a new write of the object.
    AcknowledgementIsWrite = "acknowledgement-is-write",
    /// A sequencer is taken from the gateway's clock alone.
    SequencerFromClock = "sequencer-from-clock",
    /// A deleted row with pending changes counts as a tombstone, and is purged.
    PurgePendingDeletion = "purge-pending-deletion",
    /// A full outbox drops its entries without storing an overflow row.
    OverflowNotStored = "overflow-not-stored",
    /// The deletion of a version is delivered although a concurrent change made it void.
    DeliverVoidDeletion = "deliver-void-deletion",
    /// A replica replaces an unversioned object whatever their stamps.
    ReplicaIgnoresStamps = "replica-ignores-stamps",
    /// A local write's stamp does not exceed the stamp of the state that it replaces.
    StampFromClock = "stamp-from-clock",
    /// A stamp does not contain the term of the bucket's placement.
    StampWithoutTerm = "stamp-without-term",
    /// The catalog accepts a client's write at a site that is frozen or is not the bucket's home.
    SiteAccessIgnored = "site-access-ignored",
    /// A switch changes the home although its freeze has ended.
    SwitchAfterThaw = "switch-after-thaw",
    /// A failed home receives changes before it has delivered its own.
    FailedHomeReceives = "failed-home-receives",
    /// A change of an object's tags counts as a new write of its data.
    MetadataStampsData = "metadata-stamps-data",
    /// The write of a replica starts on arrival instead of at the sender's ticket.
    ReplicaTicketIgnored = "replica-ticket-ignored",
    /// A site does not pass a received deletion on to the other sites.
    DeletionNotPassedOn = "deletion-not-passed-on",
    /// The received deletion of an unknown version leaves no tombstone.
    UnknownVersionDeletionIgnored = "unknown-version-deletion-ignored",
    /// The object record is not rewritten for a replica that is older than the current version.
    OlderReplicaNotLinked = "older-replica-not-linked",
    /// A `null` version is accepted although a later `null` version was deleted.
    NullFloorIgnored = "null-floor-ignored",
    /// The orphan scanner assumes that no version is older than its data.
    OldReplicaFreed = "old-replica-freed",
    /// Garbage collection ignores the version rows of a key without an object record.
    UnlinkedReplicaFreed = "unlinked-replica-freed",
    /// A node discards the changes of a subscription that it does not know yet.
    DiscardUnknownSubscription = "discard-unknown-subscription",
    /// An import stores the origin's object although a client has deleted the key.
    ImportOverDeletion = "import-over-deletion",
    /// A copy that is in flight when its import ends is stored in the new bucket epoch.
    ImportAfterEnd = "import-after-end",
    /// A site commits a registry change at the principal although its own copy was stale.
    SiteCommitsStaleValue = "site-commits-stale-value",
    /// A planned promotion does not wait until the new principal has copied the registry.
    PromotionWithoutHandover = "promotion-without-handover",
    /// A site deletes a bucket without asking the bucket's home.
    DeletionWithoutHome = "deletion-without-home",
    /// A principal site ignores a site list with a higher term.
    PrincipalIgnoresTerm = "principal-ignores-term",
    /// A condition in a shared Paxos round does not see the earlier writes of that round.
    BatchIgnoresEarlierWrites = "batch-ignores-earlier-writes",
    /// A node reports an expired key as absent without writing a tombstone.
    ExpiryNotRecorded = "expiry-not-recorded",
    /// A replica includes another actor's increments in its own sum of a counter.
    SumForeignIncrements = "sum-foreign-increments",
    /// An update of a counter or a set removes the siblings that its gateway has not read.
    UpdateRemovesUnobserved = "update-removes-unobserved",
}
