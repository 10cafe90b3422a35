//! The exported API of commit 40a4383, as code that is compiled but never run.
//!
//! `scripts/exported_api` generates this file. Do not edit it: a compile error here means that a
//! change breaks programs that were written against that commit.

#![allow(
    deprecated, non_snake_case, unused,
    clippy::all, clippy::fn_params_excessive_bools, clippy::large_futures, clippy::too_many_lines,
    reason = "generated code that repeats every exported name and signature, and is never run"
)]

const fn any<T>() -> T { panic!() }

trait SameType<T> {}
impl<T> SameType<T> for T {}

/// A check of a value's exact type. A type annotation would also accept coercions.
trait HasType: Sized { fn has_type<T>(self) where Self: SameType<T> {} }
impl<T> HasType for T {}

use quorate::{admin as _, blob as _, bucket_replication as _, catalog as _, causality as _, cipher as _, client as _,
    cli as _, codec as _, consensus as _, console as _, directory as _, env as _, events as _, http as _, import as _,
    kv as _, membership as _, merkle as _, net as _, node as _, object_health as _, reconfiguration as _, registry as _,
    replication as _, ring as _, s3 as _, seats as _, sites as _, store as _, topology as _, types as _};
use quorate::admin::{AccessKeyCreated, AccessKeyInfo, AccessKeyStatus, AccountInfo, AdminError, AdminToken,
    BucketDetails, BucketInfo, BucketLoss, BucketOverview, BucketPart, BucketRedundancy, BucketReport, BucketSummary,
    BytesReport, CREDENTIALS_SEALED as _, CancelImportRequest, ClusterControl, ClusterStatus, CommitRequest,
    CreateAccessKeyRequest, CreateBucketRequest, CreateGroupRequest, CreateKeyRequest, CreatePolicyRequest,
    CreateProviderRequest, CreateRoleRequest, CreateUserRequest, DEFAULT_ACCOUNT as _, DeleteQuery, DiskChange,
    DiskInfo, DiskState, DisksReport, EncryptionChange, EncryptionKeyInfo, EncryptionReport, ErrorKind, ExportRequest,
    ExtentInfo, ExtentReplica, Finding, GrantInfo, GrantRequest, GroupInfo, HealthLevel, Health as _, HintsReport,
    HistoryQuery, HistoryReport, Holding as _, IamImportReport, IamImportRequest, ImportedGroup, ImportedKey,
    ImportedKind, ImportedPolicy, ImportedUser, InitReport, InitRequest, InlinePolicy as _, KeptHints as _, KeyCreated,
    KeyInfo, KeyReport, KeyUsage, KeyUsageQuery, KeyUsageReport, Lacking as _, LastStepInfo, LayoutChange, ListedObject,
    LocateQuery, Location, LossAction, LossReport, MaintenanceRequest, MemberState, NOBODY as _, NodeSecret, NodeStatus,
    OPERATOR_OWNER_ID as _, ObjectCounts, ObjectList, ObjectListQuery, ObjectPart, OwnerReport, PartitionInfo,
    PartitionMap, PartitionsReport, PoliciesInfo, PolicyChanges, PolicyInfo, PolicyVersionInfo, PromoteSiteRequest,
    ProviderInfo, QuorumShortfall, READ_ONLY as _, RangeInfo, RateLimitControl, RebuildApproval, RebuildProgress as _,
    Rebuilt as _, Redundancy, RejectedEntity, RemoveSiteQuery, RepairAction, RepairNode, RepairReport, RepairRequest,
    RepairRun, ReplicaContent, Replica as _, RestoreReport, RestoreRequest, RetireReport, RetireRequest, RewrapReport,
    RewrapRequest, RingNode, RingReport, Role, RoleInfo, RotationStage, SecretChange, SecretReport, SetAccessKeyRequest,
    SetBucketRequest, SetGroupRequest, SetKeyRequest, SetOwnerRequest, SetPolicyRequest, SetProviderRequest,
    SetRoleRequest, SetSiteRequest, SetUserRequest, ShareInfo as _, SiteInvitation, SkippedShard, StartImportReport,
    StartImportRequest, StoredHints, Survival, TargetControl, TargetInfo, TargetRequest, TargetTest, TargetUse,
    Tolerance, TrafficReport, TrafficSample, Unproven as _, UnverifiedPartition, UserInfo, WithoutQuorum,
    WorkerActivity, WorkerInfo, WorkersReport, WriteInfo, routes as _};
use quorate::blob::{Availability, BLOB_SERVICE as _, BlobError, BlobReader, BlobRepairSettings, BlobServer,
    BlobWriteParams, BlobWriter, Blobs, CHUNK_BYTES as _, Coded as _, EXTENT_BYTES_MAX as _, ErasureCoding,
    ExtentCompanion as _, ExtentFetcher, ExtentHealth, ExtentProber, ExtentRecord, ExtentRef, ExtentRegistrar,
    ExtentRow, ExtentState, ExtentWriteHook, FetchStats, Fetches as _, InlineSpaceGuard, NewBytes as _, ObjectName,
    Origin as _, Reference, RoutedExtent, STALL_MAX as _, Share, SmallBodies as _, StrandedExtent, UpkeepSettings as _,
    extent_of as _, extent_row as _};
use quorate::bucket_replication::{BackfillProgress, ReplicaComparison, ReplicaDifference, ReplicaMismatch,
    ReplicaVerification, ReplicationMode as _, ReplicationReport, ReplicationState, Replicator, ReplicatorError,
    ResyncRequest, VerifyReplicasRequest, backfill_worker as _, exact as _};
use quorate::bucket_replication::exact::{CompareOptions, Comparison, Difference, DifferenceKind, ExactError, ExactPeer,
    ExactRequest, ExactResponse, ExactTransport, PeerInfo, QUERY_PARAMETER as _, RESPONSE_BYTES_MAX as _, ReplicaRights,
    ReplicaSender, RequestKind, RequestToken, SUPPORT_HEADER as _, Sent, compare as _, receive as _, send_change as _};
use quorate::catalog::{AppendError, AppendTarget, BacklogLimit, BacklogReport, BodyError as _, BodyMd5, BodyPlacement,
    BodySource, BucketContents, BucketName as _, BucketRecord as _, Bypass, ByteStream, CATALOG_SERVICE as _,
    COPIES_MAX as _, CannotOpen as _, Catalog, CatalogError, CatalogLimits, CatalogParts, CatalogWriteHook, ChangeLock,
    ChangeSummary, Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind, ClassFault, ClassSettings, Classes as _,
    CollectionSettings as _, CompletedPart, CompletionRequest, Completion as _, CreateBucket as _, Credential as _,
    CurrentWrite, DeletionRequest, DeletionResult, Deletion as _, Delivery, DeliveryError, DeliveryRequest,
    DeliveryState, Dependents, Encryption, EncryptionError, ExpectedAttributes, ExpectedChecksum, ExtentPlacement,
    GarbageCollector, GcSettings, HeadCompanion as _, ImportComparison, ImportState, InspectError, InspectedPage,
    InvalidBucketName as _, InvalidVersionId, KV_MEMBER_BYTES_MAX as _, KV_SET_MEMBERS_MAX as _, KV_VALUE_MAX as _,
    KeeperError as _, Keeping as _, KeptBody as _, KeptBy as _, KeptExtent as _, KeyCensus, KeyGeneration, KeyLocation,
    KeyManagementService, KeyRotation, KeySource, KmsAttributes, KmsError, KvBase, KvBodyPermit, KvChange, KvConditions,
    KvData, KvEntry, KvItem, KvPage, KvPlace as _, KvRead, KvScan, KvState, KvStore, KvTag, KvTags, KvType, KvValueRead,
    KvWrite, KvWriteError, KvWriteReceipt, KvWritten as _, LateKey, LegalHold, LevelRefused as _, Likeness as _,
    ListEntry, ListObjects, ListPage as _, ListParts, ListUploads, ListVersions, ListedVersion, LockRule as _,
    LostWrite, MasterKeyRef, NamedPart as _, NewEncryption, NewObject, NewPart, ObjectAtRisk, ObjectHead as _,
    ObjectHistory, ObjectLock, ObjectLocking as _, ObjectReader, ObjectRecord, ObjectSettings, ObjectSettingsChange,
    OriginEntry, OriginObject, OriginPage, OriginQuery, OriginRead, OriginReader, Origin as _, OuterKeeper as _,
    OverflowPolicy, OwnerHolds as _, OwnerId as _, PackSettings, PackingStatus, PartFacts as _, PartHealth,
    PartMetadata, PartSummary, PartsPage, PendingChange, PendingKey, PurgeCursor, PutReceipt, RedundancyScheme,
    Removal as _, ReplicaContents, ReplicaRights as _, ReplicaSender as _, ReplicationStatus, Requester as _,
    RetentionMode as _, RetentionPeriod as _, Retention as _, RetireError, RewrapResult, Rewrapped as _, SecretBox as _,
    ShardCursor, StandingWrite as _, StorageClasses, SubscriptionBacklog, Summing as _, TargetBacklog, UploadSummary,
    Uploads, UploadsPage, VerifiedBody, VersionEntry, VersionId, VersionName, Versioning as _, VersionsPage,
    WeakestPart, WhenInUse, WholeChecksum as _, WriteCondition, WriteContext, import_of as _, is_small_body as _,
    kv_after_prefix as _, kv_context_scope as _, settings as _};
use quorate::catalog::settings::{AccessLogging as _, Acl as _, Amount as _, BlockedEncryption as _, BucketSettings as _,
    CannedAcl as _, ChangeSource as _, CorsQuestion as _, CorsRequest as _, CorsRule as _, DefaultEncryption as _,
    DefaultKey as _, DestinationKind as _, EventKind as _, EventSupport as _, Freeze as _, Grantee as _, Grant as _,
    GroupGrants as _, Groups as _, InvalidStorageClass as _, InvalidTag as _, KeyReplacement as _, KvMode as _,
    LifecycleRule as _, LogKeyFormat as _, NotificationRule as _, ObjectChange as _, OpenUploads as _, Ownership as _,
    Permission as _, PlacementChange as _, PlacementConflict as _, PlacementMode as _, Placement as _, Policy as _,
    PublicAccessBlock as _, Purpose as _, Quota as _, RateKind as _, RateLimitsChange as _, RateLimits as _,
    RateTooLow as _, ReplicationRuleForm as _, ReplicationRule as _, Rights as _, Right as _, RoutingRule as _,
    SettingsChange as _, SiteAccess as _, SmallObjectRule as _, SmallObjects as _, StorageAmount as _,
    StorageClass as _, SubscriptionId as _, SubscriptionRules as _, Subscriptions as _, Subscription as _, Tags as _,
    Usage as _, Verification as _, WebsiteDocuments as _, WebsiteProtocol as _, Website as _, lifecycle as _,
    policy as _};
use quorate::catalog::settings::lifecycle::{Aging as _, DAY as _, Expiration as _, LifecycleFilter as _,
    LifecycleRule as _, LifecycleSubject as _, NoncurrentExpiration as _, NoncurrentTransition as _, Rank as _,
    SmallObjectRule as _, SmallObjects as _, TransitionTime as _, Transition as _, VersionPosition as _, class_due as _,
    common_prefix as _, due_after as _, expiry as _, is_expired as _, is_over as _, is_upload_expired as _,
    is_upload_over as _, upload_expiry as _};
use quorate::catalog::settings::policy::{AccountNumber as _, CallerIdentity as _, ConditionContext as _,
    ConditionKey as _, EvaluationStage as _, Facts as _, Fact as _, IdentityPolicy as _, MAX_POLICY_BYTES as _,
    MalformedPolicy as _, Named as _, Opinion as _, POLICY_BYTES_MAX as _, PolicyDecision as _, PolicyQuery as _,
    PolicyRequest as _, Policy as _, PrincipalRef as _, Question as _, Requester as _, ResourceDecision as _,
    S3_ARN_PREFIX as _, Stage as _, TrustPolicy as _, Who as _};
use quorate::causality::{Actor, ActorEpochs, CONTEXT_TEXT_MAX as _, CausalContext, ClockAhead, ContextTooLong, Dot,
    HybridClock, HybridTime, InvalidContext, Siblings, Stamp, Stints as _, VersionVector};
use quorate::cipher::{Body, CannotDecrypt, Decryptor, Encryptor, ObjectKey, SALT_BYTES as _, Salt, WRAPPING_BYTES as _,
    WrappingKey, encrypt_body as _, encrypt_whole as _, plaintext_capacity as _, stored_length as _, text_room as _};
use quorate::cli::{run as _};
use quorate::client::{Answer as _, Authorization, Base as _, Call as _, Client, ClientRequest, Condition, Credentials,
    Endpoint, HttpResponse, KvPrecondition, Signer, Silence as _, TransportError, Trust, TrustError, elements as _,
    encode_component as _, encoded as _, outbound as _, s3 as _, target as _};
use quorate::client::outbound::{BodyError as _, Connector, DEFAULT_STALL_TIMEOUT as _, HyperConnector, InvalidCa,
    Outbound, OutboundBody, StallTimeout, boxed_body as _, empty_body as _, full_body as _, read_body as _,
    stream_body as _, tls_config as _};
use quorate::client::s3::{ListQuery as _, ObjectPage, RemoteError, RemoteHead, RemoteObject, RemotePart, RemoteVersion,
    S3Client, S3Request, VersionPage, Written, XmlElement, content_md5 as _};
use quorate::codec::{Crc32c, DecodeError, DeltaError, EncodeError, Field, Format, FormatError, MapField, Md5,
    Named as _, SharedMd5, apply_delta as _, decode_format as _, decode_message as _, encode_delta as _,
    encode_format as _, encode_message as _, fields as _, map_fields as _, murmur128 as _, payload_of as _};
use quorate::consensus::{AcceptHistory, Accepted, Acceptor, AcceptorRejection, AcceptorRequest, AcceptorResponse,
    Answer as _, Asked as _, AttemptQuery, AttemptReport, Backoff, Ballot, BallotGenerator, BallotLookup, Cell as _,
    Change as _, Content, Decision, Declined as _, Effect, ElectorateNumber as _, Electorate as _, Ground as _,
    HistoryCoverage, Inquiry as _, Intent, Lineage, Memory as _, Mint as _, ObservedValue, Opening as _, Outcome as _,
    PartitionVoteState, Past as _, Patience as _, PriorAcceptance, Proposer, Recall as _, Recollection as _,
    Refusal as _, RegisterValue, RejectedRequest, RejectionReason, Request, RetryMode, Seen as _, Step as _,
    Testimony as _, Trail as _, VoteMemory, VoterConfig, VoterConfigNumber, Why as _, majority as _, may_miss as _,
    rules as _, tolerated_failures as _};
use quorate::consensus::rules::{AcceptorBallots, AttemptEvidence, Binding as _, HISTORY_LENGTH_MAX as _,
    HISTORY_RETENTION_MILLIS as _, Kind as _, LINEAGE_BOUND as _, LINEAGE_LENGTH_MAX as _, OperationKind as _,
    Position as _, ProductionRules, Rules, TRAIL_BOUND as _, TRAIL_MILLIS as _, Traces as _, Verdict as _};
use quorate::console::{Api, ConsoleConfig, Console as _, S3Ports};
use quorate::directory::{ALLOW_ACCOUNT_PREFIX as _, BucketEntry as _, BucketName as _, BucketRecord as _,
    COPIES_MAX as _, CannotOpen as _, Contents as _, CreateBucket as _, CredentialEntry as _, Credential as _,
    DEFAULT_BACKLOG_LIMIT as _, DIRECTORY_SERVICE as _, DecidingSite as _, DeletingSite as _, DirectoryError as _,
    Directory as _, EmptinessCheck as _, EncryptedRowSet as _, EntryDigest as _, EntryKey as _, Entry as _,
    ExportError as _, ExportFile as _, ExportProtection as _, InvalidBucketName as _, InvalidKeyName as _,
    InvalidTargetUrl as _, KeyName as _, LevelNotAllowed as _, LevelRefused as _, LocalCopy as _, LockRule as _,
    LossRecords as _, MAX_REPLICATION_FACTOR as _, MEMBERSHIP_DOCUMENT as _, Manifest as _, NamedKey as _,
    ObjectLocking as _, OnConflict as _, OverflowPolicy as _, OwnerId as _, PayloadFormat as _, Principal as _,
    Protocol as _, REGISTRY_SERVICE as _, RegistryCache as _, RegistryError as _, Registry as _, RemoteBucket as _,
    RestoreAction as _, RestorePlan as _, RestoredEntry as _, RetentionMode as _, RetentionPeriod as _, Retention as _,
    RootChange as _, RowVersion as _, SealedRows as _, SecretBox as _, SecretDecryptionError as _, SecretState as _,
    ShardId as _, SiteLink as _, StoredEntry as _, TargetError as _, TargetKind as _, TargetUrl as _, Target as _,
    Versioning as _, check_credential as _, iam as _, parse_target_arn as _, settings as _};
use quorate::directory::iam::{AccessKey as _, AccountEdit as _, Account as _, CallContext as _, IamError as _,
    IdentityKind as _, Identity as _, InlinePolicy as _, ManagedPolicy as _, NewAccessKey as _, OidcProvider as _,
    PolicyId as _, PolicyVersion as _, PrincipalError as _, PrincipalKind as _, Principal as _, RoleSettings as _,
    Secret as _, SessionCredentials as _, SessionRequest as _, SessionSubject as _, TagMap as _, builtin_policies as _,
    limits as _};
use quorate::directory::iam::limits::{ACCOUNT_BYTES_MAX as _, GROUPS_MAX as _, GROUPS_PER_USER_MAX as _,
    KEYS_PER_HOLDER_MAX as _, KEY_BYTES_PER_USER_MAX as _, POLICIES_MAX as _, POLICIES_PER_IDENTITY_MAX as _,
    POLICY_BYTES_PER_CALLER_MAX as _, POLICY_VERSIONS_MAX as _, PROVIDERS_MAX as _, ROLES_MAX as _,
    ROLE_SESSION_SECONDS_DEFAULT as _, ROLE_SESSION_SECONDS_MAX as _, SEARCHES_PER_CALLER_MAX as _,
    SESSION_SECONDS_MAX as _, SESSION_SECONDS_MIN as _, TAGS_MAX as _, TOKEN_BYTES_MAX as _, USERS_MAX as _};
use quorate::directory::settings::{AccessLogging as _, Acl as _, Amount as _, BlockedEncryption as _,
    BucketSettings as _, CannedAcl as _, ChangeSource as _, CorsQuestion as _, CorsRequest as _, CorsRule as _,
    DefaultEncryption as _, DefaultKey as _, DestinationKind as _, EventKind as _, EventSupport as _, Freeze as _,
    Grantee as _, Grant as _, GroupGrants as _, Groups as _, InvalidStorageClass as _, InvalidTag as _,
    KeyReplacement as _, KvMode as _, LifecycleRule as _, LogKeyFormat as _, NotificationRule as _, ObjectChange as _,
    OpenUploads as _, Ownership as _, Permission as _, PlacementChange as _, PlacementConflict as _, PlacementMode as _,
    Placement as _, Policy as _, PublicAccessBlock as _, Purpose as _, Quota as _, RateKind as _, RateLimitsChange as _,
    RateLimits as _, RateTooLow as _, ReplicationRuleForm as _, ReplicationRule as _, Rights as _, Right as _,
    RoutingRule as _, SettingsChange as _, SiteAccess as _, SmallObjectRule as _, SmallObjects as _, StorageAmount as _,
    StorageClass as _, SubscriptionId as _, SubscriptionRules as _, Subscriptions as _, Subscription as _, Tags as _,
    Usage as _, Verification as _, WebsiteDocuments as _, WebsiteProtocol as _, Website as _, lifecycle as _,
    policy as _};
use quorate::directory::settings::lifecycle::{Aging as _, DAY as _, Expiration as _, LifecycleFilter as _,
    LifecycleRule as _, LifecycleSubject as _, NoncurrentExpiration as _, NoncurrentTransition as _, Rank as _,
    SmallObjectRule as _, SmallObjects as _, TransitionTime as _, Transition as _, VersionPosition as _, class_due as _,
    common_prefix as _, due_after as _, expiry as _, is_expired as _, is_over as _, is_upload_expired as _,
    is_upload_over as _, upload_expiry as _};
use quorate::directory::settings::policy::{AccountNumber as _, CallerIdentity as _, ConditionContext as _,
    ConditionKey as _, EvaluationStage as _, Facts as _, Fact as _, IdentityPolicy as _, MAX_POLICY_BYTES as _,
    MalformedPolicy as _, Named as _, Opinion as _, POLICY_BYTES_MAX as _, PolicyDecision as _, PolicyQuery as _,
    PolicyRequest as _, Policy as _, PrincipalRef as _, Question as _, Requester as _, ResourceDecision as _,
    S3_ARN_PREFIX as _, Stage as _, TrustPolicy as _, Who as _};
use quorate::env::{BulkThreads, Clock, Doing as _, Entropy, LastStep, Monotonic, NextStep, Next as _, OsClock,
    OsEntropy, Step as _, TaskHandle, Tasks, TokioTasks, UnixMillis, UnsupportedCpu, Worker, WorkerPhase, WorkerState,
    Workers, blocking as _, check_cpu as _, deadline_in as _, is_bulk as _, metrics as _, mutation as _, probe as _,
    timeout_at as _};
use quorate::env::metrics::{LATENCY_BUCKETS as _, counters as _, counter as _, exposition as _, gauges as _, gauge as _,
    latencies as _, seconds as _};
use quorate::env::mutation::{Mutation, is_planted as _};
use quorate::env::probe::{Listener as _, crash_point as _, listen as _, sometimes as _};
use quorate::events::{BrokerConnector, Change as _, EventDetail, EventMessage, EventRecord, Feed, KeySelector, Notice,
    Notifier, PublishError, Publisher, RecordStyle, Topic, WATCH_SERVICE as _, Watch, WatchError, WatchHub};
use quorate::http::{Caller, Environment, HealthCheck, Limits as _, ListenError, Listener as _, LongLived, Proxies,
    Server, Tls, TlsError, router as _};
use quorate::import::{CancelReport, ImportError, ImportLoss, ImportOptions, ImportPhase, ImportProblem, ImportStatus,
    Importer, PassCounts, importer_agent as _};
use quorate::kv::{KvConfig, KvFrontend, KvFront as _};
use quorate::membership::{Acquaintance as _, AddressBook, AgreedClock, Alike as _, ApprovalError, Awakening as _,
    BootstrapError, CLOCK_OFFSET_MAX as _, ChitchatGossip, ClockFault, Clocks as _, DataDirectoryState, Folder as _,
    FormerMember, Gossip, GossipConfig, GossipError, IDENTITY_FILE as _, IdentityError, Identity as _,
    IncarnationRecord, LAYOUT_BYTES_MAX as _, LayoutHolder, Liveness, LivenessMarkerStore, MEMBERSHIP_SERVICE as _,
    MEMBERS_MAX as _, MemberLookup, Membership, MembershipEnvironment, MembershipSeams as _, MembershipState,
    Memory as _, NodeConflict, OwnSigns as _, Past as _, PeerClocks, PeerRecord, PeerState, PreviousIdentity,
    REBUILD_APPROVAL_LIFETIME as _, Recollection as _, Remembered as _, StartupState, alike as _, facts as _,
    find_node_conflict as _, initial_facts as _, is_rebuild_approved as _, member_of as _, own_facts as _, past_of as _,
    query_former_member as _, resolve_previous_identity as _, who_was as _};
use quorate::membership::facts::{ALIVE as _, AUDIT_FAULT as _, BACKLOGS as _, CAPACITY as _, CLASSES as _, CLUSTER as _,
    CURRENT_REVISION as _, DISK as _, IDENTITY_REVISION as _, KEPT as _, LAYOUT as _, NAME as _, OUTBOX_REVISION as _,
    PACKING_STALLED as _, REBUILDING as _, REENCODING_ACTIVE as _, REENCODING_STUCK as _, REENCODING as _,
    REVISION as _, SCALING_REVISION as _, SEATS as _, SUPPORTS_RECONFIGURATION as _, SUPPORTS_STORAGE_FEATURES as _,
    VERSION as _, VOTES as _, ZONE_UNSAFE as _, ZONE as _, revision as _};
use quorate::merkle::{Fingerprint, Leaf, LeafSet, LeafSums, Root, RowHash};
use quorate::net::{BulkReceiver, BulkSender, BulkStream, ClusterSecret, FrameMetadata, GossipPacket, Handler,
    HandlerError, LARGE_CALL_BYTES_MAX as _, LONG_CALL_BYTES_MAX as _, LargeCallResponder, LargeCallServer,
    LinkFacts as _, LongCaller as _, LongCalls as _, Message, NetError, PIECE_BYTES_MAX as _, PeerError, PeerIdentity,
    QuicConfig, QuicLimits, QuicTransport, RequestContext, SECRET_BYTES_MIN as _, SILENCE_ASKED_EVERY as _,
    SILENCE_POLL_INTERVAL as _, ServiceId, SilenceDetector, Silence as _, Transport, WeakSecret, call_at_length as _,
    call_in_bulk as _, call_large as _, inline_response as _, short_answer as _};
use quorate::node::{EmptyDirectory, EmptyFolder as _, Foundation as _, NodeEnvironment, NodeSettings, Node as _,
    Seams as _, ServeOptions, StartError, Start as _, StoredState, config as _, preflight as _, serve as _};
use quorate::node::config::{Admin, Audit, BeginningError as _, Beginning as _, Classes, Cluster, CompletedConfig,
    Completed as _, Config, ConfigError, Console as _, DirectoryChoice, Fault, FilelessMode, Fileless as _,
    GeneratedSettings, GeneratedSettingsError, HostPort, Index, InitialResources, InitialResourcesError,
    InvalidHostPort, KeptError as _, Kept as _, Kv, Ldap, Limits as _, Log, LogFormat, MIGRATION_GUIDE as _, MinioError,
    MinioVariables, Node as _, Oidc, OidcIssuer, Packing, Peer, RootCredential, S3, Secret as _, Starter as _,
    StartingUser, Store, Vault, Website as _, ignored_minio_variables as _, parse_duration as _, unread_of_minio as _,
    with_minio_env_file as _};
use quorate::object_health::{ClusterObjects, Evidence, InvalidCursor, ListCursor, ListPage as _, ListQuery as _,
    OBJECT_HEALTH_SERVICE as _, ObjectMonitor, ShardTally, Tally};
use quorate::reconfiguration::{Agreement as _, Around as _, ChangeRefused as _, Holding as _, MoveProgress, Place as _,
    Progress as _, ProposedReplica, PurgeAgreement, ReassignmentError, ReplicaAssignment, ReplicaAssignments,
    ReplicaProgress, ReplicaState, ReplicaStatus, Seats as _, Seat as _, SplitBuilder, SplitError, StepInput, Told as _,
    Vote, Worth as _, advance_keeping as _, advance_with_min_length as _, advance as _, has_merged_enough as _,
    may_drop_replica as _, may_purge_tombstones as _, replica_counts as _};
use quorate::registry::{ALLOW_ACCOUNT_PREFIX as _, BucketEntry, BucketName, BucketRecord, COPIES_MAX as _,
    CannotOpen as _, Contents as _, CreateBucket, Credential, CredentialEntry, DEFAULT_BACKLOG_LIMIT as _,
    DIRECTORY_SERVICE as _, DecidingSite, DeletingSite, DirectoryError as _, Directory as _, EmptinessCheck,
    EncryptedRowSet, Entry, EntryDigest, EntryKey, ExportError, ExportFile, ExportProtection, InvalidBucketName,
    InvalidKeyName, InvalidTargetUrl, KeyName, LevelNotAllowed, LevelRefused as _, LocalCopy as _, LockRule,
    LossRecords, MAX_REPLICATION_FACTOR as _, MEMBERSHIP_DOCUMENT as _, Manifest, NamedKey, ObjectLocking, OnConflict,
    OverflowPolicy as _, OwnerId, PayloadFormat, Principal, Protocol, REGISTRY_SERVICE as _, Registry, RegistryCache,
    RegistryError, RemoteBucket, RestoreAction, RestorePlan, RestoredEntry, Retention, RetentionMode, RetentionPeriod,
    RootChange, RowVersion, SealedRows as _, SecretBox, SecretDecryptionError, SecretState, ShardId, SiteLink,
    StoredEntry, Target, TargetError, TargetKind, TargetUrl, Versioning, check_credential as _, iam as _,
    parse_target_arn as _, settings as _};
use quorate::registry::iam::{AccessKey, Account, AccountEdit, CallContext, IamError, IdentityKind, Identity as _,
    InlinePolicy as _, ManagedPolicy, NewAccessKey, OidcProvider, PolicyId, PolicyVersion, PrincipalError,
    PrincipalKind, Principal as _, RoleSettings, Secret as _, SessionCredentials, SessionRequest, SessionSubject,
    TagMap, builtin_policies as _, limits as _};
use quorate::registry::iam::limits::{ACCOUNT_BYTES_MAX as _, GROUPS_MAX as _, GROUPS_PER_USER_MAX as _,
    KEYS_PER_HOLDER_MAX as _, KEY_BYTES_PER_USER_MAX as _, POLICIES_MAX as _, POLICIES_PER_IDENTITY_MAX as _,
    POLICY_BYTES_PER_CALLER_MAX as _, POLICY_VERSIONS_MAX as _, PROVIDERS_MAX as _, ROLES_MAX as _,
    ROLE_SESSION_SECONDS_DEFAULT as _, ROLE_SESSION_SECONDS_MAX as _, SEARCHES_PER_CALLER_MAX as _,
    SESSION_SECONDS_MAX as _, SESSION_SECONDS_MIN as _, TAGS_MAX as _, TOKEN_BYTES_MAX as _, USERS_MAX as _};
use quorate::registry::settings::{AccessLogging, Acl, Amount as _, BlockedEncryption, BucketSettings, CannedAcl,
    ChangeSource, CorsQuestion as _, CorsRequest, CorsRule, DefaultEncryption, DefaultKey, DestinationKind, EventKind,
    EventSupport, Freeze, Grant, Grantee, GroupGrants, Groups as _, InvalidStorageClass, InvalidTag, KeyReplacement,
    KvMode, LifecycleRule, LogKeyFormat, NotificationRule, ObjectChange, OpenUploads, Ownership, Permission, Placement,
    PlacementChange, PlacementConflict, PlacementMode, Policy, PublicAccessBlock, Purpose, Quota, RateKind, RateLimits,
    RateLimitsChange, RateTooLow, ReplicationRule, ReplicationRuleForm, Right, Rights, RoutingRule, SettingsChange,
    SiteAccess, SmallObjectRule, SmallObjects as _, StorageAmount, StorageClass, Subscription, SubscriptionId,
    SubscriptionRules, Subscriptions, Tags, Usage, Verification as _, WebsiteDocuments, WebsiteProtocol, Website as _,
    lifecycle as _, policy as _};
use quorate::registry::settings::lifecycle::{Aging as _, DAY as _, Expiration, LifecycleFilter, LifecycleRule as _,
    LifecycleSubject, NoncurrentExpiration, NoncurrentTransition, Rank as _, SmallObjectRule as _, SmallObjects as _,
    Transition, TransitionTime, VersionPosition, class_due as _, common_prefix as _, due_after as _, expiry as _,
    is_expired as _, is_over as _, is_upload_expired as _, is_upload_over as _, upload_expiry as _};
use quorate::registry::settings::policy::{AccountNumber, CallerIdentity, ConditionContext, ConditionKey,
    EvaluationStage, Facts as _, Fact as _, IdentityPolicy, MAX_POLICY_BYTES as _, MalformedPolicy, Named as _,
    Opinion as _, POLICY_BYTES_MAX as _, PolicyDecision, PolicyQuery, PolicyRequest, Policy as _, PrincipalRef,
    Question as _, Requester as _, ResourceDecision, S3_ARN_PREFIX as _, Stage as _, TrustPolicy, Who as _};
use quorate::replication::{Answered as _, BytesHere as _, BytesPusher as _, CLOCK_DRIFT_MAX as _,
    COORDINATE_SERVICE as _, Cargo as _, CatchUpState, ChangeOutcome, Changed as _, Change as _, Command as _,
    Companion as _, Coordinator, CoordinatorParts, CopiesInUse as _, DataPresence, Decision as _, Digest,
    EVERYBODY as _, ExchangeSummary, ExtentPusher, Fanout, FullCopyRows as _, Guard, HYBRID_TIME_KEY as _, HeldBy,
    HeldRow as _, HintFigures as _, HintLedger, HintLimits, HintStats, Hints, IncomingWrite, Incoming as _,
    InlineFacts as _, InlineInfo, Inventory, Keepers as _, KeyIntervals, Level, LocalStatus, METADATA_PARTITION as _,
    Met as _, NewRow, NewWrite, NodeContext, NodeRepairStatus, NodeRepair as _, OperationKind as _, OperatorCommand,
    Order as _, Outcome as _, OwnStandings as _, OwnStanding as _, ParseLevelError, PartitionRedundancy,
    PartitionStatus, Patience as _, PaxosOperation, PaxosReceipt, Payload, PeerView, Progress as _, Proof as _,
    Proven as _, Purpose as _, Question as _, QuorumCoordinator, QuorumFailure, QuorumStatus, REPAIR_SERVICE as _,
    REPLICA_SERVICE as _, ReadDecision, ReadDetail, ReadReceipt, ReadTally, RebuildProgress as _, Record,
    RedundancySummary, Refused as _, Regime as _, Repair, RepairSettings, ReplicaParts, ReplicaPlan, ReplicaSet,
    ReplicaStanding as _, ReplicationError, ReplicationFactorRange, ReplicationMode as _, Replica as _, Resolution,
    Resolved as _, RowChange, RowContents, RowDecision, RowKey, RowLocks, RowToChange, RowWrite, ScanEntry, ScanPage,
    ScanQuery, ScanVisibility, Served as _, ServiceLevel, Shown as _, Site as _, Spreading as _, Stamps as _,
    TURN_SERVICE as _, TableId, TableSnapshot, Tables, Tenures as _, Timeouts, Turns as _, UndecidedRows,
    Undecided as _, Verdict as _, VerificationState, Verification as _, Version, VersionOrder, Wanted as _, Want as _,
    Watcher, WriteAnswer, WriteDecision, WriteHook, WritePurpose, WriteReceipt, WriteResponse, WriteTally, era_of as _,
    leaf_key as _, max_registry_staleness as _, scan_ranges as _, still_trusting as _};
use quorate::ring::{BoundsChanges, Capacity, Circle as _, CommittedPlan, Commit as _, CopiesReport as _, Course as _,
    DECIDERS_MAX as _, Descent, Epoch, FragmentPlacement, HealingState, LIST_LENGTH_MAX as _, Layout, LayoutAssignment,
    LayoutDraft, LayoutError, LayoutReport, LayoutVersion, MEMBERS_MAX as _, METADATA_VOTERS_MAX as _, Member,
    MemberChange, Movement, NodeReport, OutMember, Partition, PartitionBounds, PartitionCount, PreferenceList,
    RANGES_MAX as _, Reassignment, Rebalance, ReplicationFactorReport, ShardRange, ShardSegment, Shift as _, SplitShard,
    Splits, Successor as _, Tenure as _, Token, VoterSet, is_valid_boundary as _};
use quorate::s3::{ConsolePorts, Health as _, S3Config, S3Frontend, S3Front as _, WebsiteFrontend};
use quorate::seats::{Agreement as _, Around as _, ChangeRefused as _, Holding as _, MoveProgress as _, Place as _,
    Progress as _, ProposedReplica as _, PurgeAgreement as _, ReassignmentError as _, ReplicaAssignments as _,
    ReplicaAssignment as _, ReplicaProgress as _, ReplicaState as _, ReplicaStatus as _, Seats as _, Seat as _,
    SplitBuilder as _, SplitError as _, StepInput as _, Told as _, Vote as _, Worth as _, advance_keeping as _,
    advance_with_min_length as _, advance as _, has_merged_enough as _, may_drop_replica as _,
    may_purge_tombstones as _, replica_counts as _};
use quorate::sites::{AddSite, BucketFailover, BucketPlacement, ClientApi, Conflict, ConflictAction, ConflictKind,
    ConflictReport, CopiesReport, CopyComparison, CopyState, CopyStatus, DifferingKey, FailoverReport, FailoverRequest,
    Forwarded, FreezeStatus, PlacementError, PlacementProblem, Placements, Removal, RequestClass, RoutedRequest,
    SITE_HEADER as _, SetPlacementRequest, Site, SiteAddress, SiteError, SiteList, SiteReport, SiteRequest, Sites,
    SitesReport, SwitchKind, SwitchReport, SwitchRequest, UsageSource, VerifyCopiesRequest};
use quorate::store::{Batch, Cached, CachedExtent, CapacityUse, CheckedChunk, CommitLimits, CompactionLimits,
    CompactionReport, CompactionStep, CorruptSpan, Create, DamagedSpan as _, Decided as _, Disk, DiskChangeError,
    DiskCondition, DiskDetails, DiskDirectories, DiskFacts as _, DiskFile, DiskFolders as _, DiskRefusal as _,
    DiskSpace, DiskToEmpty as _, Disks, DisksDependencies, DisksParts as _, DrainingDisk, Durability, Edition as _,
    Family, FamilyVersion, FamilyVisitor, FolderDisk as _, FolderMounts as _, FreshExtent as _, HeldExtent as _,
    InMemory as _, InlineStorage, KeyRange, MetaFigures as _, MetaOptions, MetaStats, MetaStore, Mounts,
    NoteKeeper as _, Note as _, Operation, OsDisk, OsMounts, RecoveryReport, RocksMeta, RowUpdate, Rows, ScanCache,
    ScanSummary, Scratch, SealedExtent, SegmentFigures as _, SegmentLog, SegmentOptions, SegmentStats, StoreError,
    StoredExtent, TornTail, UnregisteredExtent, VerifiedExtent, Visit, connections_within as _, decode_sum as _,
    encode_sum as _, has_unflagged_missing_extents as _, lacks_unflagged as _, max_connections_for_limit as _,
    max_peer_connections as _, next_prefix as _, pipes_within as _, raise_descriptor_limit as _};
use quorate::topology::{CommitInfo, DEFAULT_SPLIT_SIZE as _, DangerPolicy, Dangers as _, HealingMember, HealingReport,
    HealingSettings, LayoutInfo, LayoutRow, MAINTENANCE_MAX as _, MemberInfo, MemberPlan, NodeTransfer,
    OwnTransfer as _, PlanProgress, PlanReport, RANGE_PLAN_DESCRIPTION as _, Reencoder, StageRequest, StagedChange,
    StagedInfo, TOPOLOGY_SERVICE as _, Topology, TopologyError, TransferProgress, Transfers, UncountedReplicas,
    Uncounted as _, WIDENING_RANGES_MAX as _, Wish as _, is_range_plan as _, is_removed as _,
    metadata_replicas_wanted as _};
use quorate::types::{BucketId, ByteCount, ClusterId, Code, DiskId, ExtentId, InvalidKey, KEY_BYTES_MAX as _, Key,
    Network, NodeId, NotText as _, OperationId, ParseByteCountError, ParseCodeError, ParseIdError, ParseNetworkError,
    ReencodingProgress, StringOrNumber, TextDecodeError, UploadId, Written as _, Zone, bare as _, counted as _,
    decode_text as _, scale_decimal as _, text_of as _, times as _, trim_value as _, with_causes as _, with_names as _};

fn consensus_rules_Rules() {
    fn _dyn(_: &dyn Rules) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Rules for OnlyRequired<(AnyState,)> {
    }
    struct AllItems<T>(T);
    impl<AnyState> Rules for AllItems<(AnyState,)> {
        fn may_promise(self: &Self, _: Ballot, _: AcceptorBallots) -> bool { any() }
        fn may_accept(self: &Self, _: Ballot, _: AcceptorBallots) -> bool { any() }
        fn acknowledges_again(self: &Self, _: Ballot, _: Option<Ballot>) -> bool { any() }
        fn is_fenced(self: &Self, _: Ballot, _: &PartitionVoteState) -> bool { any() }
        fn serves(self: &Self, _: VoterConfigNumber, _: VoterConfigNumber) -> bool { any() }
        fn votes(self: &Self, _: VoteMemory) -> bool { any() }
        fn remembers_without_vote(self: &Self) -> bool { any() }
        fn fences_without_vote(self: &Self) -> bool { any() }
        fn promises_without_vote(self: &Self) -> bool { any() }
        fn denies(self: &Self, _: BallotLookup) -> bool { any() }
        fn vouches(self: &Self, _: HistoryCoverage) -> bool { any() }
        fn is_clear(self: &Self, _: &Lineage, _: Ballot) -> bool { any() }
        fn lineage_bound(self: &Self) -> usize { any() }
        fn trail_bounds(self: &Self, _: Ballot) -> (usize, HybridTime) { any() }
        fn are_enough(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn outranks(self: &Self, _: Option<Ballot>, _: Option<Ballot>) -> bool { any() }
        fn may_tell_mismatch(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn may_keep(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn may_offer(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn confirms_offer(self: &Self, _: VoteMemory, _: Option<Ballot>, _: Option<Ballot>) -> bool { any() }
        fn is_offer_confirmed(self: &Self, _: usize) -> bool { any() }
        fn never_was(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn may_try_again(self: &Self, _: quorate::consensus::rules::OperationKind) -> bool { any() }
        fn rule_out(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn was_chosen(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn is_buried(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>, _: Option<Ballot>, _: Option<Ballot>) -> bool { any() }
        fn is_bypassed(self: &Self, _: &Lineage, _: Ballot) -> bool { any() }
        fn is_overwritten(self: &Self, _: &Lineage, _: Ballot) -> bool { any() }
        fn judge(self: &Self, _: AttemptEvidence) -> quorate::consensus::rules::Verdict { any() }
        fn is_uncertain(self: &Self, _: usize) -> bool { any() }
    }
}
fn events_Publisher() {
    fn _supertraits(it: impl Publisher) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Publisher) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Publisher for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn publish<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EventMessage) -> std::pin::Pin<Box<dyn Future<Output = Result<(), PublishError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Publisher for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn publish<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EventMessage) -> std::pin::Pin<Box<dyn Future<Output = Result<(), PublishError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn is_blocked(self: &Self) -> bool { any() }
    }
}
fn membership_Gossip() {
    fn _supertraits(it: impl Gossip) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Gossip) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Gossip for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn publish(self: &Self, _: &str, _: String) { any() }
        fn peers(self: &Self) -> Vec<PeerState> { any() }
        fn changes(self: &Self) -> tokio::sync::watch::Receiver<u64> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Gossip for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn publish(self: &Self, _: &str, _: String) { any() }
        fn peers(self: &Self) -> Vec<PeerState> { any() }
        fn duplicate(self: &Self) -> Option<std::net::SocketAddr> { any() }
        fn round_interval(self: &Self) -> std::time::Duration { any() }
        fn changes(self: &Self) -> tokio::sync::watch::Receiver<u64> { any() }
    }
}
fn net_Transport() {
    fn _supertraits(it: impl Transport) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Transport) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Transport for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn call<'life0, 'async_trait>(self: &'life0 Self, _: NodeId, _: ServiceId, _: Message, _: Monotonic) -> std::pin::Pin<Box<dyn Future<Output = Result<Message, PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn open<'life0, 'async_trait>(self: &'life0 Self, _: NodeId, _: ServiceId, _: bytes::Bytes, _: Monotonic) -> std::pin::Pin<Box<dyn Future<Output = Result<BulkStream, PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn identify<'life0, 'async_trait>(self: &'life0 Self, _: std::net::SocketAddr, _: Monotonic) -> std::pin::Pin<Box<dyn Future<Output = Result<NodeId, PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn learn(self: &Self, _: NodeId, _: std::net::SocketAddr) { any() }
        fn round_trip(self: &Self, _: NodeId) -> Option<std::time::Duration> { any() }
        fn is_silent(self: &Self, _: NodeId) -> bool { any() }
        fn serve(self: &Self, _: std::sync::Arc<dyn Handler>) { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Transport for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn call<'life0, 'async_trait>(self: &'life0 Self, _: NodeId, _: ServiceId, _: Message, _: Monotonic) -> std::pin::Pin<Box<dyn Future<Output = Result<Message, PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn open<'life0, 'async_trait>(self: &'life0 Self, _: NodeId, _: ServiceId, _: bytes::Bytes, _: Monotonic) -> std::pin::Pin<Box<dyn Future<Output = Result<BulkStream, PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn open_for<'life0, 'async_trait>(self: &'life0 Self, _: ByteCount, _: NodeId, _: ServiceId, _: bytes::Bytes, _: Monotonic) -> std::pin::Pin<Box<dyn Future<Output = Result<BulkStream, PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn identify<'life0, 'async_trait>(self: &'life0 Self, _: std::net::SocketAddr, _: Monotonic) -> std::pin::Pin<Box<dyn Future<Output = Result<NodeId, PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn learn(self: &Self, _: NodeId, _: std::net::SocketAddr) { any() }
        fn round_trip(self: &Self, _: NodeId) -> Option<std::time::Duration> { any() }
        fn is_silent(self: &Self, _: NodeId) -> bool { any() }
        fn secret_mismatches(self: &Self) -> Vec<std::net::SocketAddr> { any() }
        fn uses_bulk_port(self: &Self) -> bool { any() }
        fn is_bulk_port_blocked<'life0, 'async_trait>(self: &'life0 Self, _: NodeId) -> std::pin::Pin<Box<dyn Future<Output = bool> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn serve(self: &Self, _: std::sync::Arc<dyn Handler>) { any() }
    }
}
fn registry_SiteLink() {
    fn _supertraits(it: impl SiteLink) -> impl Send + Sync { it }
    fn _dyn(_: &dyn SiteLink) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> SiteLink for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn commit<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EntryKey, _: Option<EntryDigest>, _: Option<Entry>) -> std::pin::Pin<Box<dyn Future<Output = Result<DecidingSite, RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn refresh<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EntryKey) -> std::pin::Pin<Box<dyn Future<Output = Result<(), RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn announce<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EntryKey, _: DecidingSite) -> std::pin::Pin<Box<dyn Future<Output = Result<(), RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn prepare_deletion<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 BucketRecord) -> std::pin::Pin<Box<dyn Future<Output = Result<DeletingSite, RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn local_name(self: &Self) -> Option<String> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> SiteLink for AllItems<(AnyState,)> where Self: Send + Sync {
        fn commit<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EntryKey, _: Option<EntryDigest>, _: Option<Entry>) -> std::pin::Pin<Box<dyn Future<Output = Result<DecidingSite, RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn refresh<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EntryKey) -> std::pin::Pin<Box<dyn Future<Output = Result<(), RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn announce<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EntryKey, _: DecidingSite) -> std::pin::Pin<Box<dyn Future<Output = Result<(), RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn prepare_deletion<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 BucketRecord) -> std::pin::Pin<Box<dyn Future<Output = Result<DeletingSite, RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn await_copies<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 BucketRecord) -> std::pin::Pin<Box<dyn Future<Output = Result<(), RegistryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn local_name(self: &Self) -> Option<String> { any() }
        fn takeover_term(self: &Self) -> u64 { any() }
    }
    fn _aliases(it: impl SiteLink) -> impl quorate::directory::SiteLink { it }
}
fn replication_PeerView() {
    fn _supertraits(it: impl PeerView) -> impl Send + Sync { it }
    fn _dyn(_: &dyn PeerView) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> PeerView for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn liveness(self: &Self, _: NodeId) -> Liveness { any() }
        fn takes_writes(self: &Self, _: NodeId) -> bool { any() }
        fn are_idle(self: &Self) -> bool { any() }
        fn names(self: &Self) -> std::collections::BTreeMap<NodeId, String> { any() }
        fn knows_kept(self: &Self, _: NodeId) -> bool { any() }
        fn round_trip_micros(self: &Self, _: NodeId) -> u64 { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> PeerView for AllItems<(AnyState,)> where Self: Send + Sync {
        fn liveness(self: &Self, _: NodeId) -> Liveness { any() }
        fn is_connected(self: &Self, _: NodeId) -> bool { any() }
        fn is_restarting(self: &Self, _: NodeId) -> bool { any() }
        fn has_corrupt_rows(self: &Self, _: NodeId) -> bool { any() }
        fn takes_writes(self: &Self, _: NodeId) -> bool { any() }
        fn are_idle(self: &Self) -> bool { any() }
        fn names(self: &Self) -> std::collections::BTreeMap<NodeId, String> { any() }
        fn name_of(self: &Self, _: NodeId) -> String { any() }
        fn knows_kept(self: &Self, _: NodeId) -> bool { any() }
        fn revision(self: &Self, _: NodeId) -> u32 { any() }
        fn round_trip_micros(self: &Self, _: NodeId) -> u64 { any() }
    }
}
fn replication_Record() {
    fn _supertraits(it: impl Record) -> impl Format + Clone + PartialEq + Send + Sync + 'static { it }
    struct OnlyRequired<T>(T);
    impl<AnyState> Record for OnlyRequired<(AnyState,)> where Self: Format + Clone + PartialEq + Send + Sync + 'static {
        const TABLE: TableId = any();
        fn version(self: &Self) -> &Version { any() }
        fn set_version(self: &mut Self, _: Version) { any() }
        fn is_tombstone(self: &Self) -> bool { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Record for AllItems<(AnyState,)> where Self: Format + Clone + PartialEq + Send + Sync + 'static {
        const TABLE: TableId = any();
        fn version(self: &Self) -> &Version { any() }
        fn set_version(self: &mut Self, _: Version) { any() }
        fn revision(self: &Self) -> u32 { any() }
        fn merge(self: Self, _: Self) -> Self { any() }
        fn minted(self: Self, _: Option<&Self>, _: &mut dyn FnMut(Option<&Version>) -> Version) -> Self { any() }
        fn set_date(self: &mut Self, _: HybridTime) { any() }
        fn refusal(self: &Self, _: Option<&Self>) -> Option<String> { any() }
        const LISTED_ABRIDGED: bool = any();
        fn abridged(self: Self) -> Self { any() }
        fn can_lose(self: &Self) -> bool { any() }
        fn inline(self: &Self) -> Option<InlineInfo> { any() }
        fn is_intact(self: &Self) -> bool { any() }
        fn refilled(self: Self, _: &bytes::Bytes) -> Option<Self> { any() }
        fn names_extents(self: &Self) -> bool { any() }
        fn brings_bytes(self: &Self) -> bool { any() }
        fn bucket_epoch(self: &Self) -> Option<u64> { any() }
        const HAS_SIBLINGS: bool = any();
        fn oldest(self: &Self) -> HybridTime { any() }
        fn above(self: Self, _: Option<&Self>, _: HybridTime) -> Self { any() }
        fn stood_in(self: &Self, _: &[u8], _: HybridTime) -> bool { any() }
        fn is_tombstone(self: &Self) -> bool { any() }
        fn emptied(self: &Self) -> Option<Self> { any() }
        fn is_hidden(self: &Self) -> bool { any() }
    }
}
fn replication_WriteHook() {
    fn _supertraits(it: impl WriteHook) -> impl Send + Sync { it }
    fn _dyn(_: &dyn WriteHook) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> WriteHook for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn accompany(self: &Self, _: &quorate::replication::Change<'_>, _: &mut Batch) -> Result<DataPresence, ReplicationError> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> WriteHook for AllItems<(AnyState,)> where Self: Send + Sync {
        fn accompany(self: &Self, _: &quorate::replication::Change<'_>, _: &mut Batch) -> Result<DataPresence, ReplicationError> { any() }
        fn rows_to_prefetch(self: &Self, _: &RowKey, _: &bytes::Bytes, _: Option<&[u8]>) -> Vec<(Family, bytes::Bytes)> { any() }
        fn discard(self: &Self, _: &RowKey, _: &[u8], _: &mut Batch) { any() }
        fn is_indexed(self: &Self, _: TableId, _: &[u8]) -> bool { any() }
        fn index_prefix(self: &Self, _: TableId) -> Option<&'static [u8]> { any() }
    }
    fn _aliases(it: impl WriteHook) -> impl quorate::replication::Companion { it }
}
fn store_Disk() {
    fn _supertraits(it: impl Disk) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Disk) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Disk for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn open(self: &Self, _: &str, _: Create) -> Result<std::sync::Arc<dyn DiskFile>, StoreError> { any() }
        fn list(self: &Self) -> Result<Vec<String>, StoreError> { any() }
        fn remove(self: &Self, _: &str) -> Result<(), StoreError> { any() }
        fn rename(self: &Self, _: &str, _: &str) -> Result<(), StoreError> { any() }
        fn sync_folder(self: &Self) -> Result<(), StoreError> { any() }
        fn space(self: &Self) -> Result<DiskSpace, StoreError> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Disk for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn open(self: &Self, _: &str, _: Create) -> Result<std::sync::Arc<dyn DiskFile>, StoreError> { any() }
        fn list(self: &Self) -> Result<Vec<String>, StoreError> { any() }
        fn remove(self: &Self, _: &str) -> Result<(), StoreError> { any() }
        fn rename(self: &Self, _: &str, _: &str) -> Result<(), StoreError> { any() }
        fn sync_folder(self: &Self) -> Result<(), StoreError> { any() }
        fn space(self: &Self) -> Result<DiskSpace, StoreError> { any() }
        fn file_system(self: &Self) -> Option<u64> { any() }
        fn dataset(self: &Self) -> Option<u64> { any() }
        fn longest_wait(self: &Self) -> std::time::Duration { any() }
        fn location(self: &Self) -> std::path::PathBuf { any() }
    }
}
fn store_MetaStore() {
    fn _supertraits(it: impl MetaStore) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn MetaStore) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> MetaStore for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn get(self: &Self, _: Family, _: &[u8]) -> Result<Option<bytes::Bytes>, StoreError> { any() }
        fn scan(self: &Self, _: Family, _: &KeyRange, _: &mut dyn FnMut(&[u8], &[u8]) -> Visit) -> Result<(), StoreError> { any() }
        fn scan_together(self: &Self, _: &[(Family, KeyRange)], _: &mut FamilyVisitor<'_>) -> Result<(), StoreError> { any() }
        fn write(self: &Self, _: &[Batch], _: Durability) -> Result<(), StoreError> { any() }
        fn sync(self: &Self) -> Result<(), StoreError> { any() }
        fn figures(self: &Self) -> MetaStats { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> MetaStore for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn get(self: &Self, _: Family, _: &[u8]) -> Result<Option<bytes::Bytes>, StoreError> { any() }
        fn get_cached(self: &Self, _: Family, _: &[u8]) -> Result<Cached, StoreError> { any() }
        fn scan(self: &Self, _: Family, _: &KeyRange, _: &mut dyn FnMut(&[u8], &[u8]) -> Visit) -> Result<(), StoreError> { any() }
        fn first_key(self: &Self, _: Family, _: &KeyRange, _: &mut dyn FnMut(&[u8])) -> Result<(), StoreError> { any() }
        fn scan_backward(self: &Self, _: Family, _: &KeyRange, _: &mut dyn FnMut(&[u8], &[u8]) -> Visit) -> Result<(), StoreError> { any() }
        fn scan_together(self: &Self, _: &[(Family, KeyRange)], _: &mut FamilyVisitor<'_>) -> Result<(), StoreError> { any() }
        fn write(self: &Self, _: &[Batch], _: Durability) -> Result<(), StoreError> { any() }
        fn sync(self: &Self) -> Result<(), StoreError> { any() }
        fn working_room(self: &Self) -> u64 { any() }
        fn approximate_bytes(self: &Self, _: Family, _: &KeyRange) -> u64 { any() }
        fn figures(self: &Self) -> MetaStats { any() }
        fn log_bytes(self: &Self) -> u64 { any() }
        fn write_checkpoint(self: &Self, _: &std::path::Path) -> Result<(), StoreError> { any() }
        fn tune(self: &Self) { any() }
        fn update_metrics(self: &Self) { any() }
    }
}
