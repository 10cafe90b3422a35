//! Former names of exported items, so that programs written against earlier releases still compile.
//!
//! Each module here is glob-exported, hidden from the documentation, by the module that it is named
//! after. Code in this repository uses the current names. When you rename an exported item, add its
//! former name here.

pub(crate) mod root {
    pub use crate::{reconfiguration as seats, registry as directory};
}

pub(crate) mod admin {
    pub use crate::admin::{
        ExtentReplica as ShareInfo, OPERATOR_OWNER_ID as NOBODY, QuorumShortfall as Lacking,
        RebuildProgress as Rebuilt, ReplicaContent as Holding, StoredHints as KeptHints,
        UnverifiedPartition as Unproven,
    };
}

pub(crate) mod blob {
    pub use crate::blob::{
        BlobRepairSettings as UpkeepSettings, BlobWriteParams as NewBytes, ErasureCoding as Coded,
        ExtentWriteHook as ExtentCompanion, FetchStats as Fetches, InlineSpaceGuard as SmallBodies,
    };
}

pub(crate) mod catalog {
    pub use crate::catalog::{
        BodyPlacement as KeptBody, CatalogWriteHook as HeadCompanion, ChecksumHasher as Summing,
        CompletedPart as NamedPart, CompletionRequest as Completion, CurrentWrite as StandingWrite,
        DeletionRequest as Deletion, DeletionResult as Removal, ExpectedAttributes as Likeness,
        ExpectedChecksum as WholeChecksum, ExtentPlacement as KeptExtent,
        GcSettings as CollectionSettings, KeyManagementService as OuterKeeper,
        KmsError as KeeperError, KvBodyPermit as KvPlace, KvWriteReceipt as KvWritten,
        MasterKeyRef as KeptBy, ObjectRecord as ObjectHead, PartMetadata as PartFacts,
        RedundancyScheme as Keeping, ReplicaContents as OwnerHolds, RewrapResult as Rewrapped,
        StorageClasses as Classes,
    };
    pub use crate::registry::{
        BucketName, BucketRecord, CreateBucket, Credential, InvalidBucketName,
        LevelNotAllowed as LevelRefused, LockRule, MAX_REPLICATION_FACTOR as COPIES_MAX,
        ObjectLocking, OwnerId, REGISTRY_SERVICE as CATALOG_SERVICE, Retention, RetentionMode,
        RetentionPeriod, SecretBox, SecretDecryptionError as CannotOpen, Versioning, settings,
    };
}

pub(crate) mod causality {
    pub use crate::causality::ActorEpochs as Stints;
}

pub(crate) mod cipher {
    pub use crate::cipher::{encrypt_body as encrypt_whole, plaintext_capacity as text_room};
}

pub(crate) mod client {
    pub use crate::client::{
        ClientRequest as Call, HttpResponse as Answer, KvPrecondition as Base,
        TransportError as Silence, encode_component as encoded,
    };
}

pub(crate) mod codec {
    pub use crate::codec::{MapField as Named, map_fields as fields};
}

pub(crate) mod consensus {
    pub use crate::consensus::{
        AcceptHistory as Trail, AcceptorRejection as Refusal, AcceptorRequest as Asked,
        AcceptorResponse as Answer, AttemptQuery as Inquiry, AttemptReport as Testimony,
        Backoff as Patience, BallotGenerator as Mint, BallotLookup as Recollection,
        HistoryCoverage as Recall, ObservedValue as Seen, PartitionVoteState as Ground,
        PriorAcceptance as Past, RegisterValue as Cell, RejectedRequest as Declined,
        RejectionReason as Why, RetryMode as Opening, VoteMemory as Memory,
        VoterConfig as Electorate, VoterConfigNumber as ElectorateNumber,
        tolerated_failures as may_miss,
    };
}

pub(crate) mod consensus_rules {
    pub use crate::consensus::rules::{
        AcceptorBallots as Position, AttemptEvidence as Traces, HISTORY_LENGTH_MAX as TRAIL_BOUND,
        HISTORY_RETENTION_MILLIS as TRAIL_MILLIS, LINEAGE_LENGTH_MAX as LINEAGE_BOUND,
        OperationKind as Kind, ProductionRules as Binding,
    };
}

pub(crate) mod env {
    pub use crate::env::{NextStep as Next, WorkerPhase as Doing};
}

pub(crate) mod kv {
    pub use crate::kv::KvFrontend as KvFront;
}

pub(crate) mod membership {
    pub use crate::membership::{
        DataDirectoryState as Folder, IncarnationRecord as Remembered,
        LivenessMarkerStore as OwnSigns, MemberLookup as Recollection,
        MembershipEnvironment as MembershipSeams, MembershipState as Memory, NodeConflict as Alike,
        PeerClocks as Clocks, PeerRecord as Acquaintance, PreviousIdentity as Past,
        StartupState as Awakening, find_node_conflict as alike, initial_facts as own_facts,
        query_former_member as who_was, resolve_previous_identity as past_of,
    };
}

pub(crate) mod membership_facts {
    pub use crate::membership::facts::{
        SUPPORTS_RECONFIGURATION as SEATS, SUPPORTS_STORAGE_FEATURES as KEPT,
    };
}

pub(crate) mod net {
    pub use crate::net::{
        FrameMetadata as LinkFacts, LARGE_CALL_BYTES_MAX as LONG_CALL_BYTES_MAX,
        LargeCallResponder as LongCaller, LargeCallServer as LongCalls,
        SILENCE_POLL_INTERVAL as SILENCE_ASKED_EVERY, SilenceDetector as Silence,
        call_large as call_at_length, inline_response as short_answer,
    };
}

pub(crate) mod node {
    pub use crate::node::{
        EmptyDirectory as EmptyFolder, NodeEnvironment as Seams, ServeOptions as Start,
        StoredState as Foundation,
    };
}

pub(crate) mod node_config {
    pub use crate::node::config::{
        CompletedConfig as Completed, FilelessMode as Fileless, GeneratedSettings as Kept,
        GeneratedSettingsError as KeptError, InitialResources as Beginning,
        InitialResourcesError as BeginningError, StartingUser as Starter,
        ignored_minio_variables as unread_of_minio,
    };
}

pub(crate) mod reconfiguration {
    pub use crate::reconfiguration::{
        MoveProgress as Told, ProposedReplica as Place, PurgeAgreement as Agreement,
        ReassignmentError as ChangeRefused, ReplicaAssignment as Seat, ReplicaAssignments as Seats,
        ReplicaProgress as Progress, ReplicaState as Holding, ReplicaStatus as Worth,
        StepInput as Around, advance_with_min_length as advance_keeping,
    };
}

pub(crate) mod registry {
    pub use crate::registry::{
        EmptinessCheck as Contents, EncryptedRowSet as SealedRows, LevelNotAllowed as LevelRefused,
        MAX_REPLICATION_FACTOR as COPIES_MAX, REGISTRY_SERVICE as DIRECTORY_SERVICE,
        Registry as Directory, RegistryCache as LocalCopy, RegistryError as DirectoryError,
        SecretDecryptionError as CannotOpen,
    };
}

pub(crate) mod registry_settings {
    pub use crate::registry::settings::{
        CorsRequest as CorsQuestion, GroupGrants as Groups, SmallObjectRule as SmallObjects,
        StorageAmount as Amount,
    };
}

pub(crate) mod registry_settings_lifecycle {
    pub use crate::registry::settings::lifecycle::{
        LifecycleSubject as Aging, SmallObjectRule as SmallObjects, VersionPosition as Rank,
        is_expired as is_over, is_upload_expired as is_upload_over,
    };
}

pub(crate) mod registry_settings_policy {
    pub use crate::registry::settings::policy::{
        CallerIdentity as Who, ConditionContext as Facts, ConditionKey as Fact,
        EvaluationStage as Stage, MAX_POLICY_BYTES as POLICY_BYTES_MAX, PolicyDecision as Opinion,
        PolicyRequest as Question, PrincipalRef as Named,
    };
}

pub(crate) mod replication {
    pub use crate::replication::{
        CatchUpState as Tenures, ChangeOutcome as Changed, DataPresence as BytesHere,
        ExchangeSummary as Met, ExtentPusher as BytesPusher, Fanout as Spreading,
        HintStats as HintFigures, IncomingWrite as Incoming, InlineInfo as InlineFacts,
        LocalStatus as OwnStandings, METADATA_PARTITION as EVERYBODY, NodeContext as Site,
        NodeRepairStatus as NodeRepair, OperationKind as Wanted, OperatorCommand as Command,
        PartitionStatus as OwnStanding, PaxosOperation as Question, PaxosReceipt as Resolved,
        Payload as Cargo, QuorumCoordinator as Stamps, QuorumFailure as Refused,
        QuorumStatus as ReplicaStanding, ReadDetail as Want, RebuildProgress as Progress,
        ReplicaSet as Keepers, ReplicationFactorRange as CopiesInUse, ReplicationMode as Regime,
        RowContents as HeldRow, RowLocks as Turns, ScanVisibility as Shown, ServiceLevel as Served,
        TableSnapshot as FullCopyRows, Timeouts as Patience, UndecidedRows as Undecided,
        Verification as Proof, VerificationState as Proven, VersionOrder as Order,
        WriteDecision as Decision, WriteHook as Companion, WritePurpose as Purpose,
        WriteResponse as Answered, max_registry_staleness as still_trusting,
    };
}

pub(crate) mod ring {
    pub use crate::ring::{
        CommittedPlan as Commit, LayoutAssignment as Tenure, LayoutDraft as Successor,
        METADATA_VOTERS_MAX as DECIDERS_MAX, Reassignment as Shift, Rebalance as Course,
        ReplicationFactorReport as CopiesReport, VoterSet as Circle,
    };
}

pub(crate) mod s3 {
    pub use crate::s3::S3Frontend as S3Front;
}

pub(crate) mod store {
    pub use crate::store::{
        CachedExtent as InMemory, CorruptSpan as DamagedSpan, DiskChangeError as DiskRefusal,
        DiskDetails as DiskFacts, DiskDirectories as DiskFolders, DisksDependencies as DisksParts,
        DrainingDisk as DiskToEmpty, FamilyVersion as Edition, MetaStats as MetaFigures,
        OsDisk as FolderDisk, OsMounts as FolderMounts, RowUpdate as Decided,
        ScanCache as NoteKeeper, ScanSummary as Note, SegmentStats as SegmentFigures,
        StoredExtent as HeldExtent, UnregisteredExtent as FreshExtent,
        has_unflagged_missing_extents as lacks_unflagged,
        max_connections_for_limit as connections_within, max_peer_connections as pipes_within,
    };
}

pub(crate) mod topology {
    pub use crate::topology::{
        DangerPolicy as Dangers, StagedChange as Wish, TransferProgress as OwnTransfer,
        UncountedReplicas as Uncounted,
    };
}

pub(crate) mod types {
    pub use crate::types::{
        StringOrNumber as Written, TextDecodeError as NotText, decode_text as text_of,
        scale_decimal as times, trim_value as bare,
    };
}
