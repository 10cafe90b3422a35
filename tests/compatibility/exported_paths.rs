//! Every path that an earlier release exported. This file compiles only while all of them resolve.
//!
//! Never remove a path from this list; add an alias to `src/aliases.rs` instead.

#![expect(unused_imports, reason = "the imports are the check")]

mod codec {
    use quorate::codec::{
        Crc32c, DecodeError, EncodeError, Field, Format, FormatError, Md5, Named, SharedMd5,
        decode_format, decode_message, encode_format, encode_message, fields, murmur128,
        payload_of,
    };
}
mod types {
    use quorate::types::{
        BucketId, ByteCount, ClusterId, Code, DiskId, ExtentId, InvalidKey, KEY_BYTES_MAX, Key,
        Network, NodeId, NotText, OperationId, ParseByteCountError, ParseCodeError, ParseIdError,
        ParseNetworkError, ReencodingProgress, UploadId, Written, Zone, bare, counted, text_of,
        times, with_causes, with_names,
    };
}
mod causality {
    use quorate::causality::{
        Actor, CONTEXT_TEXT_MAX, CausalContext, ClockAhead, ContextTooLong, Dot, HybridClock,
        HybridTime, InvalidContext, Siblings, Stamp, Stints, VersionVector,
    };
}
mod cipher {
    use quorate::cipher::{
        Body, CannotDecrypt, Decryptor, Encryptor, ObjectKey, SALT_BYTES, Salt, WRAPPING_BYTES,
        WrappingKey, encrypt_whole, stored_length, text_room,
    };
}
mod env {
    use quorate::env::{
        BulkThreads, Clock, Doing, Entropy, LastStep, Monotonic, Next, OsClock, OsEntropy, Step,
        TaskHandle, Tasks, TokioTasks, UnixMillis, UnsupportedCpu, Worker, WorkerState, Workers,
        blocking, check_cpu, deadline_in, is_bulk, timeout_at,
    };
}
mod env_metrics {
    use quorate::env::metrics::{
        LATENCY_BUCKETS, counter, counters, exposition, gauge, gauges, latencies, seconds,
    };
}
mod env_probe {
    use quorate::env::probe::{Listener, crash_point, listen, sometimes};
}
mod merkle {
    use quorate::merkle::{Fingerprint, Leaf, LeafSet, LeafSums, Root, RowHash};
}
mod ring {
    use quorate::ring::{
        Capacity, Circle, Commit, CopiesReport, Course, DECIDERS_MAX, Epoch, FragmentPlacement,
        LIST_LENGTH_MAX, Layout, LayoutError, LayoutReport, LayoutVersion, MEMBERS_MAX, Member,
        MemberChange, Movement, NodeReport, Partition, PartitionCount, PreferenceList, Shift,
        Successor, Tenure, Token,
    };
}
mod consensus {
    use quorate::consensus::{
        Accepted, Acceptor, Answer, Asked, Ballot, Cell, Change, Content, Decision, Declined,
        Effect, Electorate, ElectorateNumber, Ground, Inquiry, Intent, Lineage, Memory, Mint,
        Opening, Outcome, Past, Patience, Proposer, Recall, Recollection, Refusal, Request, Seen,
        Step, Testimony, Trail, Why, majority, may_miss,
    };
}
mod consensus_rules {
    use quorate::consensus::rules::{
        Binding, Kind, LINEAGE_BOUND, Position, Rules, TRAIL_BOUND, TRAIL_MILLIS, Traces, Verdict,
    };
}
mod http {
    use quorate::http::{
        Caller, Environment, HealthCheck, Limits, ListenError, Listener, Proxies, Server, Tls,
        TlsError, router,
    };
}
mod net {
    use quorate::net::{
        BulkReceiver, BulkSender, BulkStream, ClusterSecret, GossipPacket, Handler, HandlerError,
        LONG_CALL_BYTES_MAX, LinkFacts, LongCaller, LongCalls, Message, NetError, PIECE_BYTES_MAX,
        PeerError, PeerIdentity, QuicConfig, QuicLimits, QuicTransport, RequestContext,
        SECRET_BYTES_MIN, SILENCE_ASKED_EVERY, ServiceId, Silence, Transport, WeakSecret,
        call_at_length, short_answer,
    };
}
mod store {
    use quorate::store::{
        Batch, Cached, CapacityUse, CheckedChunk, CommitLimits, CompactionLimits, CompactionReport,
        CompactionStep, Create, DamagedSpan, Decided, Disk, DiskCondition, DiskFacts, DiskFile,
        DiskFolders, DiskRefusal, DiskSpace, DiskToEmpty, Disks, DisksParts, Durability, Edition,
        Family, FamilyVisitor, FolderDisk, FolderMounts, FreshExtent, HeldExtent, InMemory,
        KeyRange, MetaFigures, MetaOptions, MetaStore, Mounts, Note, NoteKeeper, Operation,
        RecoveryReport, RocksMeta, Rows, Scratch, SealedExtent, SegmentFigures, SegmentLog,
        SegmentOptions, StoreError, TornTail, VerifiedExtent, Visit, connections_within,
        decode_sum, encode_sum, lacks_unflagged, next_prefix, pipes_within, raise_descriptor_limit,
    };
}
mod client {
    use quorate::client::{
        Answer, Authorization, Base, Call, Client, Condition, Credentials, Endpoint, Signer,
        Silence, Trust, TrustError, elements, encoded, target,
    };
}
mod membership {
    use quorate::membership::{
        Acquaintance, AddressBook, AgreedClock, Alike, ApprovalError, Awakening, BootstrapError,
        CLOCK_OFFSET_MAX, ChitchatGossip, ClockFault, Clocks, Folder, FormerMember, Gossip,
        GossipConfig, GossipError, IDENTITY_FILE, Identity, IdentityError, LayoutHolder, Liveness,
        MEMBERS_MAX, MEMBERSHIP_SERVICE, Membership, MembershipSeams, Memory, OwnSigns, Past,
        PeerState, REBUILD_APPROVAL_LIFETIME, Recollection, Remembered, alike, is_rebuild_approved,
        member_of, own_facts, past_of, who_was,
    };
}
mod membership_facts {
    use quorate::membership::facts::{
        ALIVE, CAPACITY, CLASSES, CLUSTER, CURRENT_REVISION, DISK, KEPT, LAYOUT, NAME, REBUILDING,
        REENCODING, REENCODING_ACTIVE, REENCODING_STUCK, REVISION, SEATS, VERSION, VOTES, ZONE,
        ZONE_UNSAFE, revision,
    };
}
mod seats {
    use quorate::seats::{
        Agreement, Around, ChangeRefused, Holding, Place, Progress, Seat, Seats, Told, Vote, Worth,
        advance, advance_keeping,
    };
}
mod replication {
    use quorate::replication::{
        Answered, BytesHere, BytesPusher, CLOCK_DRIFT_MAX, COORDINATE_SERVICE, Cargo, Change,
        Changed, Command, Companion, Coordinator, CoordinatorParts, CopiesInUse, Decision, Digest,
        EVERYBODY, FullCopyRows, Guard, HYBRID_TIME_KEY, HeldBy, HeldRow, HintFigures, HintLedger,
        HintLimits, Hints, Incoming, InlineFacts, Inventory, Keepers, Level, Met, NewRow, NewWrite,
        NodeRepair, Order, Outcome, OwnStanding, OwnStandings, ParseLevelError,
        PartitionRedundancy, Patience, PeerView, Progress, Proof, Proven, Purpose, Question,
        REPAIR_SERVICE, REPLICA_SERVICE, ReadDecision, ReadReceipt, ReadTally, Record,
        RedundancySummary, Refused, Regime, Repair, RepairSettings, Replica, ReplicaParts,
        ReplicaPlan, ReplicaStanding, ReplicationError, Resolution, Resolved, RowChange,
        RowDecision, RowKey, RowToChange, RowWrite, ScanEntry, ScanPage, ScanQuery, Served, Shown,
        Site, Spreading, Stamps, TableId, Tables, Tenures, Turns, Undecided, Verdict, Version,
        Want, Wanted, Watcher, WriteAnswer, WriteReceipt, WriteTally, era_of, leaf_key,
        still_trusting,
    };
}
mod blob {
    use quorate::blob::{
        Availability, BLOB_SERVICE, BlobError, BlobWriter, Blobs, CHUNK_BYTES, Coded,
        EXTENT_BYTES_MAX, ExtentCompanion, ExtentHealth, ExtentRecord, ExtentRef, ExtentRow,
        ExtentState, Fetches, NewBytes, ObjectName, Origin, Reference, RoutedExtent, STALL_MAX,
        Share, SmallBodies, StrandedExtent, UpkeepSettings, extent_of, extent_row,
    };
}
mod directory {
    use quorate::directory::{
        BucketName, BucketRecord, COPIES_MAX, CannotOpen, Contents, CreateBucket, Credential,
        DIRECTORY_SERVICE, Directory, DirectoryError, InvalidBucketName, InvalidKeyName, KeyName,
        LevelRefused, LocalCopy, LockRule, LossRecords, NamedKey, ObjectLocking, OwnerId,
        Retention, RetentionMode, RetentionPeriod, RootChange, SealedRows, SecretBox, SecretState,
        ShardId, Versioning, check_credential,
    };
}
mod directory_settings {
    use quorate::directory::settings::{
        Acl, Amount, BlockedEncryption, BucketSettings, CannedAcl, CorsQuestion, CorsRule,
        DefaultEncryption, DefaultKey, Grant, Grantee, Groups, InvalidStorageClass, InvalidTag,
        KvMode, LifecycleRule, OpenUploads, Ownership, Permission, Policy, PublicAccessBlock,
        Quota, Right, Rights, SettingsChange, SmallObjects, StorageClass, Tags, Usage,
    };
}
mod directory_settings_lifecycle {
    use quorate::directory::settings::lifecycle::{
        Aging, DAY, Expiration, LifecycleFilter, LifecycleRule, NoncurrentExpiration,
        NoncurrentTransition, Rank, SmallObjects, Transition, TransitionTime, class_due,
        common_prefix, due_after, expiry, is_over, is_upload_over, upload_expiry,
    };
}
mod directory_settings_policy {
    use quorate::directory::settings::policy::{
        Fact, Facts, MalformedPolicy, Named, Opinion, POLICY_BYTES_MAX, Policy, Question, Stage,
        Who,
    };
}
mod catalog {
    use quorate::catalog::{
        BodyError, BodyMd5, BodySource, BucketContents, BucketName, BucketRecord, Bypass,
        ByteStream, CATALOG_SERVICE, COPIES_MAX, CannotOpen, Catalog, CatalogError, CatalogLimits,
        CatalogParts, ChangeLock, Checksum, ChecksumAlgorithm, ChecksumKind, ClassFault,
        ClassSettings, Classes, CollectionSettings, Completion, CreateBucket, Credential, Deletion,
        Dependents, Encryption, EncryptionError, HeadCompanion, InspectError, InspectedPage,
        InvalidBucketName, InvalidVersionId, KV_VALUE_MAX, KeeperError, Keeping, KeptBody, KeptBy,
        KeptExtent, KeyCensus, KeyGeneration, KeyLocation, KeySource, KmsAttributes, KvBase,
        KvEntry, KvPage, KvPlace, KvRead, KvScan, KvValueRead, KvWritten, LateKey, LegalHold,
        LevelRefused, Likeness, ListEntry, ListObjects, ListPage, ListParts, ListUploads,
        ListVersions, ListedVersion, LockRule, LostWrite, NamedPart, NewEncryption, NewObject,
        NewPart, ObjectAtRisk, ObjectHead, ObjectHistory, ObjectLock, ObjectLocking, ObjectReader,
        ObjectSettings, ObjectSettingsChange, OuterKeeper, OwnerHolds, OwnerId, PartFacts,
        PartHealth, PartSummary, PartsPage, PutReceipt, Removal, Retention, RetentionMode,
        RetentionPeriod, RetireError, Rewrapped, SecretBox, ShardCursor, StandingWrite, Summing,
        UploadSummary, UploadsPage, VerifiedBody, VersionEntry, VersionId, VersionName, Versioning,
        VersionsPage, WeakestPart, WhenInUse, WholeChecksum, WriteCondition, is_small_body,
        kv_after_prefix, kv_context_scope, settings,
    };
}
mod topology {
    use quorate::topology::{
        CommitInfo, Dangers, LayoutInfo, LayoutRow, MemberInfo, MemberPlan, NodeTransfer,
        OwnTransfer, PlanProgress, PlanReport, Reencoder, StageRequest, StagedInfo,
        TOPOLOGY_SERVICE, Topology, TopologyError, Transfers, Uncounted, Wish, is_removed,
    };
}
mod admin {
    use quorate::admin::{
        AdminError, AdminToken, BucketInfo, BucketLoss, BytesReport, CREDENTIALS_SEALED,
        ClusterControl, ClusterStatus, CommitRequest, CreateBucketRequest, CreateKeyRequest,
        DiskChange, DiskInfo, DiskState, DisksReport, EncryptionChange, EncryptionKeyInfo,
        EncryptionReport, ErrorKind, ExtentInfo, Finding, GrantInfo, GrantRequest, Health,
        HealthLevel, HintsReport, HistoryQuery, HistoryReport, Holding, InitReport, InitRequest,
        KeptHints, KeyCreated, KeyInfo, KeyUsage, KeyUsageQuery, KeyUsageReport, Lacking,
        LastStepInfo, LayoutChange, ListedObject, LocateQuery, Location, LossAction, LossReport,
        MemberState, NOBODY, NodeSecret, NodeStatus, ObjectCounts, ObjectList, ObjectListQuery,
        ObjectPart, PartitionInfo, PartitionsReport, READ_ONLY, RebuildApproval, Rebuilt,
        Redundancy, RepairAction, RepairNode, RepairReport, RepairRequest, RepairRun, Replica,
        RetireReport, RetireRequest, RewrapReport, RewrapRequest, RingNode, RingReport, Role,
        RotationStage, SecretChange, SecretReport, SetBucketRequest, SetKeyRequest, ShareInfo,
        SkippedShard, TrafficReport, TrafficSample, Unproven, WithoutQuorum, WorkerActivity,
        WorkerInfo, WorkersReport, WriteInfo, routes,
    };
}
mod console {
    use quorate::console::{Api, Console, ConsoleConfig, S3Ports};
}
mod kv {
    use quorate::kv::{KvConfig, KvFront};
}
mod s3 {
    use quorate::s3::{ConsolePorts, Health, S3Config, S3Front};
}
mod node {
    use quorate::node::{
        EmptyFolder, Foundation, Node, NodeSettings, Seams, Start, StartError, preflight, serve,
    };
}
mod node_config {
    use quorate::node::config::{
        Admin, Beginning, BeginningError, Classes, Cluster, Completed, Config, ConfigError,
        Console, DirectoryChoice, Fault, Fileless, HostPort, InvalidHostPort, Kept, KeptError, Kv,
        Limits, Log, LogFormat, MIGRATION_GUIDE, MinioError, MinioVariables, Node, Peer,
        RootCredential, S3, Secret, Starter, Store, Vault, parse_duration, unread_of_minio,
        with_minio_env_file,
    };
}
mod object_health {
    use quorate::object_health::{
        ClusterObjects, Evidence, InvalidCursor, ListCursor, ListPage, ListQuery,
        OBJECT_HEALTH_SERVICE, ObjectMonitor, ShardTally, Tally,
    };
}
mod cli {
    use quorate::cli::run;
}
