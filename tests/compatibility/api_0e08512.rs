//! The exported API of commit 0e08512, as code that is compiled but never run.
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

fn admin_AccessKeyCreated() {
    fn _shape(it: &AccessKeyCreated) { let AccessKeyCreated { key, secret_access_key } = it; (key, secret_access_key).has_type::<(&AccessKeyInfo, &String)>() }
    { fn f(it: AccessKeyCreated) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_AccessKeyInfo() {
    fn _shape(it: &AccessKeyInfo) { let AccessKeyInfo { access_key_id, user, status, created_unix_ms, expires_unix_ms, policy, name, description } = it; (access_key_id, user, status, created_unix_ms, expires_unix_ms, policy, name, description).has_type::<(&String, &Option<String>, &AccessKeyStatus, &u64, &Option<u64>, &Option<String>, &String, &String)>() }
    { fn f(it: AccessKeyInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_AccessKeyStatus() {
    fn _shape(it: &AccessKeyStatus) { match it {
        AccessKeyStatus::Active | AccessKeyStatus::Disabled | AccessKeyStatus::Expired => (),
    } }
    { fn f(it: AccessKeyStatus) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_AccountInfo() {
    fn _shape(it: &AccountInfo) { let AccountInfo { number, owner_id, name, access_key_id, is_default } = it; (number, owner_id, name, access_key_id, is_default).has_type::<(&String, &String, &String, &String, &bool)>() }
    { fn f(it: AccountInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_AdminError() {
    fn _shape(it: &AdminError) { let AdminError { code, message, next } = it; (code, message, next).has_type::<(&ErrorKind, &String, &String)>() }
    { fn f(it: AdminError) -> impl Clone + Eq + From<ImportError> + From<PlacementError> + From<SiteError> + PartialEq + Send + Sync + Unpin + axum::response::IntoResponse + serde::Serialize + serde::de::DeserializeOwned + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(a: ErrorKind, b: impl Into<String>) -> AdminError { AdminError::new(a, b) } }
    { fn f(a: AdminError, b: impl Into<String>) -> AdminError { AdminError::next(a, b) } }
}
fn admin_AdminToken() {
    { fn f(it: AdminToken) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(&str) -> AdminToken = AdminToken::new;
    let _: fn(AdminToken, &str) -> AdminToken = AdminToken::or;
}
fn admin_BucketDetails() {
    fn _shape(it: &BucketDetails) { let BucketDetails { bucket, redundancy } = it; (bucket, redundancy).has_type::<(&BucketInfo, &Option<BucketRedundancy>)>() }
    { fn f(it: BucketDetails) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_BucketInfo() {
    fn _shape(it: &BucketInfo) { let BucketInfo { name, id, owner_id, created_unix_ms, level, kv, epoch, n, r, w, label, survives, write_acks, index_shards, class, kept_as, quota, holds, open_uploads, to_reencode, packing, grants, public } = it; (name, id, owner_id, created_unix_ms, level, kv, epoch, n, r, w, label, survives, write_acks, index_shards, class, kept_as, quota, holds, open_uploads, to_reencode, packing, grants, public).has_type::<(&String, &BucketId, &String, &u64, &Level, &KvMode, &u64, &u8, &u8, &u8, &String, &u8, &u8, &u16, &StorageClass, &String, &Quota, &Option<StorageAmount>, &Option<OpenUploads>, &Option<StorageAmount>, &Option<PackingStatus>, &Vec<GrantInfo>, &bool)>() }
    { fn f(it: BucketInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_BucketLoss() {
    fn _shape(it: &BucketLoss) { let BucketLoss { bucket, partitions, lost_shards, shards, detected_unix_ms, lost_objects, acknowledged } = it; (bucket, partitions, lost_shards, shards, detected_unix_ms, lost_objects, acknowledged).has_type::<(&String, &Vec<u32>, &u16, &u16, &Option<u64>, &u64, &bool)>() }
    { fn f(it: BucketLoss) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_BucketOverview() {
    fn _shape(it: &BucketOverview) { let BucketOverview { report, values } = it; (report, values).has_type::<(&BucketReport, &Option<StorageAmount>)>() }
    { fn f(it: BucketOverview) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_BucketPart() {
    fn _shape(it: &BucketPart) { let BucketPart { name, survives } = it; (name, survives).has_type::<(&String, &Survival)>() }
    { fn f(it: BucketPart) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_BucketRedundancy() {
    fn _shape(it: &BucketRedundancy) { let BucketRedundancy { ranges, metadata_replicas, metadata_replicas_wanted, narrow_because, nodes_down, survives, limited_by, parts } = it; (ranges, metadata_replicas, metadata_replicas_wanted, narrow_because, nodes_down, survives, limited_by, parts).has_type::<(&u32, &u8, &u8, &Option<String>, &u32, &Survival, &Vec<String>, &Vec<BucketPart>)>() }
    { fn f(it: BucketRedundancy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_BucketReport() {
    fn _shape(it: &BucketReport) { let BucketReport { details, rate_limits, logging, website } = it; (details, rate_limits, logging, website).has_type::<(&BucketDetails, &RateLimits, &Option<AccessLogging>, &Option<quorate::registry::settings::Website>)>() }
    { fn f(it: BucketReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_BucketSummary() {
    fn _shape(it: &BucketSummary) { let BucketSummary { bucket, rate_limits } = it; (bucket, rate_limits).has_type::<(&BucketInfo, &RateLimits)>() }
    { fn f(it: BucketSummary) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_BytesReport() {
    fn _shape(it: &BytesReport) { let BytesReport { bucket, key, size, copies, extents_count, pack_offset, extents } = it; (bucket, key, size, copies, extents_count, pack_offset, extents).has_type::<(&String, &String, &u64, &u8, &usize, &Option<u64>, &Vec<ExtentInfo>)>() }
    { fn f(it: BytesReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CREDENTIALS_SEALED() { quorate::admin::CREDENTIALS_SEALED.has_type::<&str>(); }
fn admin_CancelImportRequest() {
    fn _shape(it: &CancelImportRequest) { let CancelImportRequest { force } = it; force.has_type::<&bool>() }
    { fn f(it: CancelImportRequest) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: CancelImportRequest) -> impl serde::de::DeserializeOwned where CancelImportRequest: Default { it } }
}
fn admin_ClusterControl() {
    fn _supertraits(it: impl ClusterControl) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn ClusterControl) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> ClusterControl for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn init<'life0, 'async_trait>(self: &'life0 Self, _: InitRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<InitReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn status<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<ClusterStatus, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn unready(self: &Self) -> Option<String> { any() }
        fn ring<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<RingReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn partitions<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<PartitionsReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn traffic(self: &Self) -> TrafficReport { any() }
        fn layout<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<LayoutInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn change_layout<'life0, 'async_trait>(self: &'life0 Self, _: LayoutChange) -> std::pin::Pin<Box<dyn Future<Output = Result<LayoutInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn plan<'life0, 'async_trait>(self: &'life0 Self, _: StageRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<PlanReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn transfers<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<Transfers, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn hints<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<HintsReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn disks<'life0, 'async_trait>(self: &'life0 Self, _: Option<DiskChange>) -> std::pin::Pin<Box<dyn Future<Output = Result<DisksReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn workers(self: &Self) -> WorkersReport { any() }
        fn locate<'life0, 'async_trait>(self: &'life0 Self, _: LocateQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<Location, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn repair<'life0, 'async_trait>(self: &'life0 Self, _: Option<RepairRequest>) -> std::pin::Pin<Box<dyn Future<Output = Result<RepairReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn create_bucket<'life0, 'async_trait>(self: &'life0 Self, _: CreateBucketRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn buckets<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<Vec<BucketInfo>, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn bucket<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn set_bucket<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: SetBucketRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn change_grant<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: GrantRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn bytes<'life0, 'async_trait>(self: &'life0 Self, _: HistoryQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<BytesReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn history<'life0, 'async_trait>(self: &'life0 Self, _: HistoryQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<HistoryReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn delete_bucket<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<(), AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn encryption<'life0, 'async_trait>(self: &'life0 Self, _: Option<EncryptionChange>) -> std::pin::Pin<Box<dyn Future<Output = Result<EncryptionReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn rewrap<'life0, 'async_trait>(self: &'life0 Self, _: RewrapRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<RewrapReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn create_key<'life0, 'async_trait>(self: &'life0 Self, _: CreateKeyRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyCreated, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn set_key<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: SetKeyRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn rotate_key<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyCreated, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn keys<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<Vec<KeyInfo>, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn key<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn delete_key<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<(), AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> ClusterControl for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn init<'life0, 'async_trait>(self: &'life0 Self, _: InitRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<InitReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn status<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<ClusterStatus, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn unready(self: &Self) -> Option<String> { any() }
        fn ring<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<RingReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn partitions<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<PartitionsReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn partition_map<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<PartitionMap, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn stage_doubling<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<LayoutInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn bucket_redundancy(self: &Self, _: &str) -> Option<BucketRedundancy> { any() }
        fn bucket_values<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Option<StorageAmount>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn rate_limits(self: &Self) -> Option<&dyn RateLimitControl> { any() }
        fn importer(self: &Self) -> Option<std::sync::Arc<Importer>> { any() }
        fn replicator(self: &Self) -> Option<&std::sync::Arc<Replicator>> { any() }
        fn targets(self: &Self) -> Option<&dyn TargetControl> { any() }
        fn bucket_logging(self: &Self, _: &str) -> Option<AccessLogging> { any() }
        fn bucket_website(self: &Self, _: &str) -> Option<quorate::registry::settings::Website> { any() }
        fn traffic(self: &Self) -> TrafficReport { any() }
        fn layout<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<LayoutInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn change_layout<'life0, 'async_trait>(self: &'life0 Self, _: LayoutChange) -> std::pin::Pin<Box<dyn Future<Output = Result<LayoutInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn plan<'life0, 'async_trait>(self: &'life0 Self, _: StageRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<PlanReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn cancel_plan<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<PlanReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn nodes<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: Option<(&'life1 str, MaintenanceRequest)>) -> std::pin::Pin<Box<dyn Future<Output = Result<HealingReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn transfers<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<Transfers, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn hints<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<HintsReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn disks<'life0, 'async_trait>(self: &'life0 Self, _: Option<DiskChange>) -> std::pin::Pin<Box<dyn Future<Output = Result<DisksReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn workers(self: &Self) -> WorkersReport { any() }
        fn locate<'life0, 'async_trait>(self: &'life0 Self, _: LocateQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<Location, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn repair<'life0, 'async_trait>(self: &'life0 Self, _: Option<RepairRequest>) -> std::pin::Pin<Box<dyn Future<Output = Result<RepairReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn create_bucket<'life0, 'async_trait>(self: &'life0 Self, _: CreateBucketRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn buckets<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<Vec<BucketInfo>, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn bucket<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn set_bucket<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: SetBucketRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn change_grant<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: GrantRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn bytes<'life0, 'async_trait>(self: &'life0 Self, _: HistoryQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<BytesReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn objects_at_risk<'life0, 'async_trait>(self: &'life0 Self, _: ObjectListQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<ObjectList, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn losses<'life0, 'async_trait>(self: &'life0 Self, _: LossAction) -> std::pin::Pin<Box<dyn Future<Output = Result<LossReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn history<'life0, 'async_trait>(self: &'life0 Self, _: HistoryQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<HistoryReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn delete_bucket<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<(), AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn encryption<'life0, 'async_trait>(self: &'life0 Self, _: Option<EncryptionChange>) -> std::pin::Pin<Box<dyn Future<Output = Result<EncryptionReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn rewrap<'life0, 'async_trait>(self: &'life0 Self, _: RewrapRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<RewrapReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn approve_rebuild(self: &Self, _: &str) -> Result<RebuildApproval, AdminError> { any() }
        fn key_usage<'life0, 'async_trait>(self: &'life0 Self, _: KeyUsageQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyUsageReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn retire<'life0, 'async_trait>(self: &'life0 Self, _: RetireRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<RetireReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn secret<'life0, 'async_trait>(self: &'life0 Self, _: Option<SecretChange>) -> std::pin::Pin<Box<dyn Future<Output = Result<SecretReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn identity_registry(self: &Self) -> Result<(Registry, UnixMillis), AdminError> { any() }
        fn placements(self: &Self) -> Option<&std::sync::Arc<Placements>> { any() }
        fn sites(self: &Self) -> Option<Sites> { any() }
        fn s3_endpoints(self: &Self) -> Vec<String> { any() }
        fn cipher_of_secret(self: &Self, _: &str) -> Option<SecretBox> { any() }
        fn import_iam<'life0, 'async_trait>(self: &'life0 Self, _: IamImportRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<IamImportReport, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn create_key<'life0, 'async_trait>(self: &'life0 Self, _: CreateKeyRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyCreated, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn set_key<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: SetKeyRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn rotate_key<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyCreated, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn keys<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = Result<Vec<KeyInfo>, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn key<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<KeyInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn delete_key<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str) -> std::pin::Pin<Box<dyn Future<Output = Result<(), AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
    }
}
fn admin_ClusterStatus() {
    fn _shape(it: &ClusterStatus) { let ClusterStatus { health, cluster_id, layout_version, partitions, default_level, redundancy, objects, without_quorum, plan, answered_by, nodes, next } = it; (health, cluster_id, layout_version, partitions, default_level, redundancy, objects, without_quorum, plan, answered_by, nodes, next).has_type::<(&quorate::admin::Health, &Option<ClusterId>, &u64, &u32, &Level, &Option<Redundancy>, &Option<ObjectCounts>, &WithoutQuorum, &Option<PlanProgress>, &NodeId, &Vec<NodeStatus>, &Option<String>)>() }
    { fn f(it: ClusterStatus) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&ClusterStatus) -> bool = ClusterStatus::is_served;
    let _: fn(&ClusterStatus) -> Option<&Finding> = ClusterStatus::data_at_risk;
    let _: fn(&ClusterStatus) -> usize = ClusterStatus::nodes_up;
}
fn admin_CommitRequest() {
    fn _shape(it: &CommitRequest) { let CommitRequest { force } = it; force.has_type::<&bool>() }
    { fn f(it: CommitRequest) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CreateAccessKeyRequest() {
    fn _shape(it: &CreateAccessKeyRequest) { let CreateAccessKeyRequest { user, for_account, access_key_id, secret_access_key, settings } = it; (user, for_account, access_key_id, secret_access_key, settings).has_type::<(&Option<String>, &bool, &Option<String>, &Option<String>, &SetAccessKeyRequest)>() }
    { fn f(it: CreateAccessKeyRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CreateBucketRequest() {
    fn _shape(it: &CreateBucketRequest) { let CreateBucketRequest { name, level, n, owner, kv } = it; (name, level, n, owner, kv).has_type::<(&String, &Option<Level>, &Option<u8>, &Option<String>, &KvMode)>() }
    { fn f(it: CreateBucketRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CreateGroupRequest() {
    fn _shape(it: &CreateGroupRequest) { let CreateGroupRequest { name, path, members, policies } = it; (name, path, members, policies).has_type::<(&String, &Option<String>, &Vec<String>, &Vec<String>)>() }
    { fn f(it: CreateGroupRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CreateKeyRequest() {
    fn _shape(it: &CreateKeyRequest) { let CreateKeyRequest { name, access_key_id, secret_access_key } = it; (name, access_key_id, secret_access_key).has_type::<(&String, &Option<String>, &Option<String>)>() }
    { fn f(it: CreateKeyRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CreatePolicyRequest() {
    fn _shape(it: &CreatePolicyRequest) { let CreatePolicyRequest { name, document, path, description } = it; (name, document, path, description).has_type::<(&String, &String, &Option<String>, &Option<String>)>() }
    { fn f(it: CreatePolicyRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CreateProviderRequest() {
    fn _shape(it: &CreateProviderRequest) { let CreateProviderRequest { url, client_ids } = it; (url, client_ids).has_type::<(&String, &Vec<String>)>() }
    { fn f(it: CreateProviderRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CreateRoleRequest() {
    fn _shape(it: &CreateRoleRequest) { let CreateRoleRequest { name, trust_policy, path, description, max_session_seconds, policies } = it; (name, trust_policy, path, description, max_session_seconds, policies).has_type::<(&String, &String, &Option<String>, &Option<String>, &Option<u32>, &Vec<String>)>() }
    { fn f(it: CreateRoleRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_CreateUserRequest() {
    fn _shape(it: &CreateUserRequest) { let CreateUserRequest { name, path, groups, policies } = it; (name, path, groups, policies).has_type::<(&String, &Option<String>, &Vec<String>, &Vec<String>)>() }
    { fn f(it: CreateUserRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_DEFAULT_ACCOUNT() { quorate::admin::DEFAULT_ACCOUNT.has_type::<&str>(); }
fn admin_DeleteQuery() {
    fn _shape(it: &DeleteQuery) { let DeleteQuery { force } = it; force.has_type::<&bool>() }
    { fn f(it: DeleteQuery) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: DeleteQuery) -> impl serde::de::DeserializeOwned where DeleteQuery: Default { it } }
}
fn admin_DiskChange() {
    fn _shape(it: &DiskChange) { match it {
        DiskChange::Retire(f0) => f0.has_type::<&String>(),
        DiskChange::Keep(f0) => f0.has_type::<&String>(),
        DiskChange::Replace(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: DiskChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_DiskInfo() {
    fn _shape(it: &DiskInfo) { let DiskInfo { folder, id, state, reason, next, total, free, held, extents_left } = it; (folder, id, state, reason, next, total, free, held, extents_left).has_type::<(&String, &Option<DiskId>, &DiskCondition, &Option<String>, &Option<String>, &Option<ByteCount>, &Option<ByteCount>, &Option<ByteCount>, &Option<u64>)>() }
    { fn f(it: DiskInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_DiskState() {
    fn _shape(it: &DiskState) { match it {
        DiskState::Ok | DiskState::NearFull | DiskState::Full | DiskState::Stopped => (),
    } }
    { fn f(it: DiskState) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    DiskState::ALL.has_type::<[DiskState; 4]>();
    { const fn f(a: DiskState) -> &'static str { DiskState::name(a) } }
    { const fn f(a: DiskState) -> bool { DiskState::takes_writes(a) } }
}
fn admin_DisksReport() {
    fn _shape(it: &DisksReport) { let DisksReport { node, capacity, capacity_is_limit, total, disks } = it; (node, capacity, capacity_is_limit, total, disks).has_type::<(&String, &ByteCount, &bool, &ByteCount, &Vec<DiskInfo>)>() }
    { fn f(it: DisksReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_EncryptionChange() {
    fn _shape(it: &EncryptionChange) { match it {
        EncryptionChange::EncryptAll(f0) => f0.has_type::<&bool>(),
        EncryptionChange::Create { name } => name.has_type::<&KeyName>(),
        EncryptionChange::Rotate { name } => name.has_type::<&KeyName>(),
        EncryptionChange::Retire { name, generation } => (name, generation).has_type::<(&KeyName, &u32)>(),
    } }
    { fn f(it: EncryptionChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_EncryptionKeyInfo() {
    fn _shape(it: &EncryptionKeyInfo) { let EncryptionKeyInfo { name, generation, created_unix_ms, is_newest } = it; (name, generation, created_unix_ms, is_newest).has_type::<(&KeyName, &u32, &u64, &bool)>() }
    { fn f(it: EncryptionKeyInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_EncryptionReport() {
    fn _shape(it: &EncryptionReport) { let EncryptionReport { encrypts_all, keys } = it; (encrypts_all, keys).has_type::<(&bool, &Vec<EncryptionKeyInfo>)>() }
    { fn f(it: EncryptionReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ErrorKind() {
    fn _shape(it: &ErrorKind) { match it {
        ErrorKind::Unauthorized | ErrorKind::Invalid | ErrorKind::NotFound | ErrorKind::Conflict | ErrorKind::Dangerous | ErrorKind::NotInitialized | ErrorKind::AlreadyInitialized | ErrorKind::Unavailable | ErrorKind::Internal | ErrorKind::Other => (),
    } }
    { fn f(it: ErrorKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ExportRequest() {
    fn _shape(it: &ExportRequest) { let ExportRequest { passphrase } = it; passphrase.has_type::<&Option<String>>() }
    { fn f(it: ExportRequest) -> impl Clone + Default + Send + Sync + Unpin + serde::Serialize { it } }
    { fn f(it: ExportRequest) -> impl serde::de::DeserializeOwned where ExportRequest: Default { it } }
}
fn admin_ExtentInfo() {
    fn _shape(it: &ExtentInfo) { let ExtentInfo { id, bytes, code, owners } = it; (id, bytes, code, owners).has_type::<(&String, &u64, &Option<Code>, &Vec<ExtentReplica>)>() }
    { fn f(it: ExtentInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ExtentReplica() {
    fn _shape(it: &ExtentReplica) { let ExtentReplica { node, has } = it; (node, has).has_type::<(&String, &String)>() }
    { fn f(it: ExtentReplica) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ExtentReplica) { it.has_type::<&quorate::admin::ShareInfo>(); }
}
fn admin_Finding() {
    fn _shape(it: &Finding) { let Finding { code, level, summary, next } = it; (code, level, summary, next).has_type::<(&String, &HealthLevel, &String, &String)>() }
    { fn f(it: Finding) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_GrantInfo() {
    fn _shape(it: &GrantInfo) { let GrantInfo { bucket, access_key_id, name, owner_id, rights } = it; (bucket, access_key_id, name, owner_id, rights).has_type::<(&String, &Option<String>, &Option<String>, &String, &Vec<Right>)>() }
    { fn f(it: GrantInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_GrantRequest() {
    fn _shape(it: &GrantRequest) { let GrantRequest { access_key_id, grant, revoke } = it; (access_key_id, grant, revoke).has_type::<(&String, &Vec<Right>, &Vec<Right>)>() }
    { fn f(it: GrantRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_GroupInfo() {
    fn _shape(it: &GroupInfo) { let GroupInfo { name, arn, created_unix_ms, enabled, members, policies } = it; (name, arn, created_unix_ms, enabled, members, policies).has_type::<(&String, &String, &u64, &bool, &Vec<String>, &PoliciesInfo)>() }
    { fn f(it: GroupInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_Health() {
    fn _shape(it: &quorate::admin::Health) { let quorate::admin::Health { level, summary, findings } = it; (level, summary, findings).has_type::<(&HealthLevel, &String, &Vec<Finding>)>() }
    { fn f(it: quorate::admin::Health) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_HealthLevel() {
    fn _shape(it: &HealthLevel) { match it {
        HealthLevel::Ok | HealthLevel::Warn | HealthLevel::Critical => (),
    } }
    { fn f(it: HealthLevel) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: HealthLevel) -> &'static str { HealthLevel::name(a) } }
}
fn admin_HintsReport() {
    fn _shape(it: &HintsReport) { let HintsReport { hints, unheard } = it; (hints, unheard).has_type::<(&Vec<StoredHints>, &Vec<String>)>() }
    { fn f(it: HintsReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_HistoryQuery() { fn _shape(it: &HistoryQuery) { it.has_type::<&(LocateQuery)>(); } }
fn admin_HistoryReport() {
    fn _shape(it: &HistoryReport) { let HistoryReport { bucket, key, encrypted, current, lost, unheard } = it; (bucket, key, encrypted, current, lost, unheard).has_type::<(&String, &String, &Option<String>, &Option<WriteInfo>, &Vec<WriteInfo>, &Vec<String>)>() }
    { fn f(it: HistoryReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_IamImportReport() {
    fn _shape(it: &IamImportReport) { let IamImportReport { rejected } = it; rejected.has_type::<&Vec<RejectedEntity>>() }
    { fn f(it: IamImportReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_IamImportRequest() {
    fn _shape(it: &IamImportRequest) { let IamImportRequest { account, dry_run, policies, groups, users, access_keys } = it; (account, dry_run, policies, groups, users, access_keys).has_type::<(&String, &bool, &Vec<ImportedPolicy>, &Vec<ImportedGroup>, &Vec<ImportedUser>, &Vec<ImportedKey>)>() }
    { fn f(it: IamImportRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: IamImportRequest) -> impl serde::de::DeserializeOwned where IamImportRequest: Default { it } }
}
fn admin_ImportedGroup() {
    fn _shape(it: &ImportedGroup) { let ImportedGroup { name, enabled, policies } = it; (name, enabled, policies).has_type::<(&String, &bool, &Vec<String>)>() }
    { fn f(it: ImportedGroup) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ImportedKey() {
    fn _shape(it: &ImportedKey) { let ImportedKey { access_key_id, secret_access_key, user, enabled, policy, expires_unix_ms, name, description } = it; (access_key_id, secret_access_key, user, enabled, policy, expires_unix_ms, name, description).has_type::<(&String, &String, &Option<String>, &bool, &Option<String>, &Option<u64>, &String, &String)>() }
    { fn f(it: ImportedKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ImportedKind() {
    fn _shape(it: &ImportedKind) { match it {
        ImportedKind::Policy | ImportedKind::Group | ImportedKind::User | ImportedKind::AccessKey => (),
    } }
    { fn f(it: ImportedKind) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ImportedPolicy() {
    fn _shape(it: &ImportedPolicy) { let ImportedPolicy { name, document } = it; (name, document).has_type::<(&String, &String)>() }
    { fn f(it: ImportedPolicy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ImportedUser() {
    fn _shape(it: &ImportedUser) { let ImportedUser { name, secret_access_key, enabled, policies, groups } = it; (name, secret_access_key, enabled, policies, groups).has_type::<(&String, &String, &bool, &Vec<String>, &Vec<String>)>() }
    { fn f(it: ImportedUser) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_InitReport() {
    fn _shape(it: &InitReport) { let InitReport { cluster_id, layout_version, nodes, missed } = it; (cluster_id, layout_version, nodes, missed).has_type::<(&ClusterId, &u64, &Vec<String>, &Vec<String>)>() }
    { fn f(it: InitReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_InitRequest() {
    fn _shape(it: &InitRequest) { let InitRequest { expect, wait_seconds } = it; (expect, wait_seconds).has_type::<(&u32, &u32)>() }
    { fn f(it: InitRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_InlinePolicy() {
    fn _shape(it: &quorate::admin::InlinePolicy) { let quorate::admin::InlinePolicy { name, document } = it; (name, document).has_type::<(&String, &String)>() }
    { fn f(it: quorate::admin::InlinePolicy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_KeyCreated() {
    fn _shape(it: &KeyCreated) { let KeyCreated { access_key_id, secret_access_key, owner_id, name } = it; (access_key_id, secret_access_key, owner_id, name).has_type::<(&String, &String, &String, &String)>() }
    { fn f(it: KeyCreated) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_KeyInfo() {
    fn _shape(it: &KeyInfo) { let KeyInfo { access_key_id, owner_id, name, created_unix_ms, buckets, quota, grants } = it; (access_key_id, owner_id, name, created_unix_ms, buckets, quota, grants).has_type::<(&String, &String, &String, &u64, &Vec<String>, &Quota, &Vec<GrantInfo>)>() }
    { fn f(it: KeyInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_KeyReport() {
    fn _shape(it: &KeyReport) { let KeyReport { key, account_number, rate_limits } = it; (key, account_number, rate_limits).has_type::<(&KeyInfo, &String, &RateLimits)>() }
    { fn f(it: KeyReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_KeyUsage() {
    fn _shape(it: &KeyUsage) { let KeyUsage { key, bucket, dependents } = it; (key, bucket, dependents).has_type::<(&KeyGeneration, &String, &Dependents)>() }
    { fn f(it: KeyUsage) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&KeyUsage) -> String = KeyUsage::summary;
}
fn admin_KeyUsageQuery() {
    fn _shape(it: &KeyUsageQuery) { let KeyUsageQuery { seconds } = it; seconds.has_type::<&Option<u32>>() }
    { fn f(it: KeyUsageQuery) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_KeyUsageReport() {
    fn _shape(it: &KeyUsageReport) { let KeyUsageReport { in_use, gaps } = it; (in_use, gaps).has_type::<(&Vec<KeyUsage>, &Vec<String>)>() }
    { fn f(it: KeyUsageReport) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_LastStepInfo() {
    fn _shape(it: &LastStepInfo) { let LastStepInfo { ago_ms, took_ms, count } = it; (ago_ms, took_ms, count).has_type::<(&u64, &u64, &u64)>() }
    { fn f(it: LastStepInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_LayoutChange() {
    fn _shape(it: &LayoutChange) { match it {
        LayoutChange::Stage(f0) => f0.has_type::<&StageRequest>(),
        LayoutChange::Commit(f0) => f0.has_type::<&CommitRequest>(),
        LayoutChange::Clear | LayoutChange::Cancel | LayoutChange::ForceCancel => (),
    } }
    { fn f(it: LayoutChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn admin_ListedObject() {
    fn _shape(it: &ListedObject) { let ListedObject { bucket, key, version_id, size, state, part, available, wanted } = it; (bucket, key, version_id, size, state, part, available, wanted).has_type::<(&String, &String, &Option<String>, &u64, &Availability, &ObjectPart, &usize, &usize)>() }
    { fn f(it: ListedObject) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_LocateQuery() {
    fn _shape(it: &LocateQuery) { let LocateQuery { bucket, key } = it; (bucket, key).has_type::<(&String, &String)>() }
    { fn f(it: LocateQuery) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_Location() {
    fn _shape(it: &Location) { let Location { bucket, key, token, partition, layout_version, replicas } = it; (bucket, key, token, partition, layout_version, replicas).has_type::<(&String, &String, &String, &u32, &u64, &Vec<quorate::admin::Replica>)>() }
    { fn f(it: Location) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_LossAction() {
    fn _shape(it: &LossAction) { match it {
        LossAction::Report | LossAction::Acknowledge => (),
    } }
    { fn f(it: LossAction) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn admin_LossReport() {
    fn _shape(it: &LossReport) { let LossReport { buckets, complete } = it; (buckets, complete).has_type::<(&Vec<BucketLoss>, &bool)>() }
    { fn f(it: LossReport) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_MaintenanceRequest() {
    fn _shape(it: &MaintenanceRequest) { let MaintenanceRequest { seconds } = it; seconds.has_type::<&u64>() }
    { fn f(it: MaintenanceRequest) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_MemberState() {
    fn _shape(it: &MemberState) { match it {
        MemberState::Member | MemberState::Leaving | MemberState::Waiting | MemberState::Removed => (),
    } }
    { fn f(it: MemberState) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: MemberState) -> bool { MemberState::is_member(a) } }
}
fn admin_NodeSecret() {
    fn _shape(it: &NodeSecret) { let NodeSecret { name, state, error } = it; (name, state, error).has_type::<(&String, &Option<SecretState>, &Option<String>)>() }
    { fn f(it: NodeSecret) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_NodeStatus() {
    fn _shape(it: &NodeStatus) { let NodeStatus { name, node_id, zone, address, capacity, used, free, liveness, owns, layout_version, software_version, uptime_seconds, clock_offset_ms, rebuilding, votes, disk, member } = it; (name, node_id, zone, address, capacity, used, free, liveness, owns, layout_version, software_version, uptime_seconds, clock_offset_ms, rebuilding, votes, disk, member).has_type::<(&String, &NodeId, &Zone, &String, &ByteCount, &Option<ByteCount>, &Option<ByteCount>, &Liveness, &Option<f64>, &u64, &String, &Option<u64>, &Option<i64>, &Option<quorate::admin::RebuildProgress>, &bool, &DiskState, &MemberState)>() }
    { fn f(it: NodeStatus) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_OPERATOR_OWNER_ID() {
    quorate::admin::OPERATOR_OWNER_ID.has_type::<&str>();
    let _ = [quorate::admin::OPERATOR_OWNER_ID, quorate::admin::NOBODY];
}
fn admin_ObjectCounts() {
    fn _shape(it: &ObjectCounts) { let ObjectCounts { examined, degraded, unreadable, lost, complete } = it; (examined, degraded, unreadable, lost, complete).has_type::<(&u64, &u64, &u64, &u64, &bool)>() }
    { fn f(it: ObjectCounts) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ObjectList() {
    fn _shape(it: &ObjectList) { let ObjectList { objects, examined, unreadable_omitted, skipped, next } = it; (objects, examined, unreadable_omitted, skipped, next).has_type::<(&Vec<ListedObject>, &u64, &u64, &Vec<SkippedShard>, &Option<String>)>() }
    { fn f(it: ObjectList) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ObjectListQuery() {
    fn _shape(it: &ObjectListQuery) { let ObjectListQuery { state, bucket, cursor } = it; (state, bucket, cursor).has_type::<(&Availability, &Option<String>, &Option<String>)>() }
    { fn f(it: ObjectListQuery) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ObjectPart() {
    fn _shape(it: &ObjectPart) { match it {
        ObjectPart::Metadata | ObjectPart::Replicas | ObjectPart::Fragments => (),
    } }
    { fn f(it: ObjectPart) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_OwnerReport() {
    fn _shape(it: &OwnerReport) { let OwnerReport { bucket, owner_id, owner_name, previous_owner_id, warnings } = it; (bucket, owner_id, owner_name, previous_owner_id, warnings).has_type::<(&String, &String, &String, &String, &Vec<String>)>() }
    { fn f(it: OwnerReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_PartitionInfo() {
    fn _shape(it: &PartitionInfo) { let PartitionInfo { owners, goal, proof_seconds } = it; (owners, goal, proof_seconds).has_type::<(&Vec<usize>, &Option<Vec<usize>>, &Option<u64>)>() }
    { fn f(it: PartitionInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_PartitionMap() {
    fn _shape(it: &PartitionMap) { let PartitionMap { ring, numbers, ranges } = it; (ring, numbers, ranges).has_type::<(&PartitionsReport, &Vec<u32>, &Vec<RangeInfo>)>() }
    { fn f(it: PartitionMap) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_PartitionsReport() {
    fn _shape(it: &PartitionsReport) { let PartitionsReport { layout_version, nodes, partitions } = it; (layout_version, nodes, partitions).has_type::<(&u64, &Vec<NodeId>, &Vec<PartitionInfo>)>() }
    { fn f(it: PartitionsReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_PoliciesInfo() {
    fn _shape(it: &PoliciesInfo) { let PoliciesInfo { attached, inline } = it; (attached, inline).has_type::<(&Vec<String>, &Vec<quorate::admin::InlinePolicy>)>() }
    { fn f(it: PoliciesInfo) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_PolicyChanges() {
    fn _shape(it: &PolicyChanges) { let PolicyChanges { attach, detach, put_inline, delete_inline } = it; (attach, detach, put_inline, delete_inline).has_type::<(&Vec<String>, &Vec<String>, &Vec<quorate::admin::InlinePolicy>, &Vec<String>)>() }
    { fn f(it: PolicyChanges) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: PolicyChanges) -> impl serde::de::DeserializeOwned where PolicyChanges: Default { it } }
}
fn admin_PolicyInfo() {
    fn _shape(it: &PolicyInfo) { let PolicyInfo { name, arn, built_in, description, default_version, versions, attached_to } = it; (name, arn, built_in, description, default_version, versions, attached_to).has_type::<(&String, &String, &bool, &String, &String, &Vec<PolicyVersionInfo>, &Vec<String>)>() }
    { fn f(it: PolicyInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_PolicyVersionInfo() {
    fn _shape(it: &PolicyVersionInfo) { let PolicyVersionInfo { id, created_unix_ms, document } = it; (id, created_unix_ms, document).has_type::<(&String, &u64, &String)>() }
    { fn f(it: PolicyVersionInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_PromoteSiteRequest() {
    fn _shape(it: &PromoteSiteRequest) { let PromoteSiteRequest { force } = it; force.has_type::<&bool>() }
    { fn f(it: PromoteSiteRequest) -> impl Clone + Copy + Default + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: PromoteSiteRequest) -> impl serde::de::DeserializeOwned where PromoteSiteRequest: Default { it } }
}
fn admin_ProviderInfo() {
    fn _shape(it: &ProviderInfo) { let ProviderInfo { url, arn, created_unix_ms, client_ids, roles } = it; (url, arn, created_unix_ms, client_ids, roles).has_type::<(&String, &String, &u64, &Vec<String>, &Vec<String>)>() }
    { fn f(it: ProviderInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_QuorumShortfall() {
    fn _shape(it: &QuorumShortfall) { let QuorumShortfall { partitions, waits_for } = it; (partitions, waits_for).has_type::<(&Vec<u32>, &Vec<String>)>() }
    { fn f(it: QuorumShortfall) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &QuorumShortfall) { it.has_type::<&quorate::admin::Lacking>(); }
}
fn admin_READ_ONLY() { quorate::admin::READ_ONLY.has_type::<&str>(); }
fn admin_RangeInfo() {
    fn _shape(it: &RangeInfo) { let RangeInfo { partition, bucket, placement } = it; (partition, bucket, placement).has_type::<(&u32, &Option<String>, &PartitionInfo)>() }
    { fn f(it: RangeInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RateLimitControl() {
    fn _supertraits(it: impl RateLimitControl) -> impl Send + Sync { it }
    fn _dyn(_: &dyn RateLimitControl) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> RateLimitControl for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn account_limits(self: &Self, _: &str) -> RateLimits { any() }
        fn bucket_limits(self: &Self, _: &str) -> RateLimits { any() }
        fn change_account_limits<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: RateLimitsChange) -> std::pin::Pin<Box<dyn Future<Output = Result<(), AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn change_bucket_limits<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: RateLimitsChange) -> std::pin::Pin<Box<dyn Future<Output = Result<BucketInfo, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
    }
}
fn admin_RebuildApproval() {
    fn _shape(it: &RebuildApproval) { let RebuildApproval { name, id, held_by, valid_seconds } = it; (name, id, held_by, valid_seconds).has_type::<(&String, &NodeId, &String, &u64)>() }
    { fn f(it: RebuildApproval) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RebuildProgress() {
    fn _shape(it: &quorate::admin::RebuildProgress) { let quorate::admin::RebuildProgress { done, total } = it; (done, total).has_type::<(&u32, &u32)>() }
    { fn f(it: quorate::admin::RebuildProgress) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &quorate::admin::RebuildProgress) { it.has_type::<&quorate::admin::Rebuilt>(); }
}
fn admin_Redundancy() {
    fn _shape(it: &Redundancy) { let Redundancy { partitions, proven, never_proven, short, rows_missing, oldest_proof_seconds, fresh_seconds } = it; (partitions, proven, never_proven, short, rows_missing, oldest_proof_seconds, fresh_seconds).has_type::<(&u32, &u32, &u32, &u32, &u64, &Option<u64>, &u64)>() }
    { fn f(it: Redundancy) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RejectedEntity() {
    fn _shape(it: &RejectedEntity) { let RejectedEntity { kind, name, reason } = it; (kind, name, reason).has_type::<(&ImportedKind, &String, &String)>() }
    { fn f(it: RejectedEntity) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RemoveSiteQuery() {
    fn _shape(it: &RemoveSiteQuery) { let RemoveSiteQuery { force, abandon_buckets } = it; (force, abandon_buckets).has_type::<(&bool, &bool)>() }
    { fn f(it: RemoveSiteQuery) -> impl Clone + Copy + Default + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: RemoveSiteQuery) -> impl serde::de::DeserializeOwned where RemoveSiteQuery: Default { it } }
}
fn admin_RepairAction() {
    fn _shape(it: &RepairAction) { match it {
        RepairAction::Start | RepairAction::Pause | RepairAction::Resume => (),
    } }
    { fn f(it: RepairAction) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RepairNode() {
    fn _shape(it: &RepairNode) { let RepairNode { name, node_id, paused, building, rounds_under_way, rows_pulled, rows_pushed, tombstones_purged, leaves_corrected, bytes_sent, purge_blocked } = it; (name, node_id, paused, building, rounds_under_way, rows_pulled, rows_pushed, tombstones_purged, leaves_corrected, bytes_sent, purge_blocked).has_type::<(&String, &NodeId, &bool, &bool, &u64, &u64, &u64, &u64, &u64, &u64, &Option<String>)>() }
    { fn f(it: RepairNode) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RepairReport() {
    fn _shape(it: &RepairReport) { let RepairReport { redundancy, interval_seconds, run, nodes, silent, unproven } = it; (redundancy, interval_seconds, run, nodes, silent, unproven).has_type::<(&Redundancy, &u64, &Option<RepairRun>, &Vec<RepairNode>, &Vec<String>, &Vec<UnverifiedPartition>)>() }
    { fn f(it: RepairReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RepairRequest() {
    fn _shape(it: &RepairRequest) { let RepairRequest { action, partition } = it; (action, partition).has_type::<(&RepairAction, &Option<u32>)>() }
    { fn f(it: RepairRequest) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RepairRun() {
    fn _shape(it: &RepairRun) { let RepairRun { started_unix_ms, elapsed_seconds, done, short, left_seconds } = it; (started_unix_ms, elapsed_seconds, done, short, left_seconds).has_type::<(&u64, &u64, &u32, &u32, &Option<u64>)>() }
    { fn f(it: RepairRun) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_Replica() {
    fn _shape(it: &quorate::admin::Replica) { let quorate::admin::Replica { name, node_id, zone, role, liveness, holding, stamp } = it; (name, node_id, zone, role, liveness, holding, stamp).has_type::<(&String, &NodeId, &Zone, &Role, &Liveness, &ReplicaContent, &Option<String>)>() }
    { fn f(it: quorate::admin::Replica) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_ReplicaContent() {
    fn _shape(it: &ReplicaContent) { match it {
        ReplicaContent::Object | ReplicaContent::Deleted | ReplicaContent::Nothing | ReplicaContent::Unknown => (),
    } }
    { fn f(it: ReplicaContent) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ReplicaContent) { it.has_type::<&quorate::admin::Holding>(); }
}
fn admin_RestoreReport() {
    fn _shape(it: &RestoreReport) { let RestoreReport { dry_run, entries } = it; (dry_run, entries).has_type::<(&bool, &Vec<RestoredEntry>)>() }
    { fn f(it: RestoreReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RestoreRequest() {
    fn _shape(it: &RestoreRequest) { let RestoreRequest { file, passphrase, on_conflict, dry_run } = it; (file, passphrase, on_conflict, dry_run).has_type::<(&ExportFile, &Option<String>, &OnConflict, &bool)>() }
    { fn f(it: RestoreRequest) -> impl Clone + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned { it } }
}
fn admin_RetireReport() {
    fn _shape(it: &RetireReport) { let RetireReport { encryption, lost } = it; (encryption, lost).has_type::<(&EncryptionReport, &KeyUsageReport)>() }
    { fn f(it: RetireReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RetireRequest() {
    fn _shape(it: &RetireRequest) { let RetireRequest { name, generation, force } = it; (name, generation, force).has_type::<(&KeyName, &u32, &bool)>() }
    { fn f(it: RetireRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RewrapReport() {
    fn _shape(it: &RewrapReport) { let RewrapReport { seen, rewrapped, left, next } = it; (seen, rewrapped, left, next).has_type::<(&u64, &u64, &Vec<String>, &Option<(String, Option<String>)>)>() }
    { fn f(it: RewrapReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RewrapRequest() {
    fn _shape(it: &RewrapRequest) { let RewrapRequest { bucket, after } = it; (bucket, after).has_type::<(&String, &Option<(String, Option<String>)>)>() }
    { fn f(it: RewrapRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RingNode() {
    fn _shape(it: &RingNode) { let RingNode { name, node_id, zone, capacity, partitions, owns, fair, scatter_width } = it; (name, node_id, zone, capacity, partitions, owns, fair, scatter_width).has_type::<(&String, &NodeId, &Zone, &ByteCount, &u32, &f64, &f64, &u32)>() }
    { fn f(it: RingNode) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RingReport() {
    fn _shape(it: &RingReport) { let RingReport { layout_version, partitions, n, balance, zone_spread, nodes } = it; (layout_version, partitions, n, balance, zone_spread, nodes).has_type::<(&u64, &u32, &u8, &f64, &u32, &Vec<RingNode>)>() }
    { fn f(it: RingReport) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_Role() {
    fn _shape(it: &Role) { match it {
        Role::Owner | Role::Fallback => (),
    } }
    { fn f(it: Role) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RoleInfo() {
    fn _shape(it: &RoleInfo) { let RoleInfo { name, arn, created_unix_ms, description, trust_policy, max_session_seconds, policies } = it; (name, arn, created_unix_ms, description, trust_policy, max_session_seconds, policies).has_type::<(&String, &String, &u64, &String, &String, &u32, &PoliciesInfo)>() }
    { fn f(it: RoleInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_RotationStage() {
    fn _shape(it: &RotationStage) { match it {
        RotationStage::Idle | RotationStage::Unknown | RotationStage::Restarting | RotationStage::Unreadable | RotationStage::NeedsRewrap | RotationStage::PreviousRootExists | RotationStage::SafeToDrop => (),
    } }
    { fn f(it: RotationStage) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_SecretChange() {
    fn _shape(it: &SecretChange) { match it {
        SecretChange::Generate | SecretChange::Rewrap | SecretChange::DropPrevious => (),
    } }
    { fn f(it: SecretChange) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_SecretReport() {
    fn _shape(it: &SecretReport) { let SecretReport { stage, summary, next, nodes, previous_root, rewrapped } = it; (stage, summary, next, nodes, previous_root, rewrapped).has_type::<(&RotationStage, &String, &String, &Vec<NodeSecret>, &Option<String>, &u64)>() }
    { fn f(it: SecretReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_SetAccessKeyRequest() {
    fn _shape(it: &SetAccessKeyRequest) { let SetAccessKeyRequest { enabled, expires_unix_ms, policy, remove_policy, name, description } = it; (enabled, expires_unix_ms, policy, remove_policy, name, description).has_type::<(&Option<bool>, &Option<u64>, &Option<String>, &bool, &Option<String>, &Option<String>)>() }
    { fn f(it: SetAccessKeyRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: SetAccessKeyRequest) -> impl serde::de::DeserializeOwned where SetAccessKeyRequest: Default { it } }
}
fn admin_SetBucketRequest() {
    fn _shape(it: &SetBucketRequest) { let SetBucketRequest { level, class, max_bytes, max_objects } = it; (level, class, max_bytes, max_objects).has_type::<(&Option<Level>, &Option<StorageClass>, &Option<u64>, &Option<u64>)>() }
    { fn f(it: SetBucketRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_SetGroupRequest() {
    fn _shape(it: &SetGroupRequest) { let SetGroupRequest { enabled, add_members, remove_members, policies } = it; (enabled, add_members, remove_members, policies).has_type::<(&Option<bool>, &Vec<String>, &Vec<String>, &PolicyChanges)>() }
    { fn f(it: SetGroupRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: SetGroupRequest) -> impl serde::de::DeserializeOwned where SetGroupRequest: Default { it } }
}
fn admin_SetKeyRequest() {
    fn _shape(it: &SetKeyRequest) { let SetKeyRequest { max_bytes, max_objects } = it; (max_bytes, max_objects).has_type::<(&Option<u64>, &Option<u64>)>() }
    { fn f(it: SetKeyRequest) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_SetOwnerRequest() {
    fn _shape(it: &SetOwnerRequest) { let SetOwnerRequest { access_key_id } = it; access_key_id.has_type::<&String>() }
    { fn f(it: SetOwnerRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_SetPolicyRequest() {
    fn _shape(it: &SetPolicyRequest) { let SetPolicyRequest { default_version, delete_version, document } = it; (default_version, delete_version, document).has_type::<(&Option<String>, &Option<String>, &Option<String>)>() }
    { fn f(it: SetPolicyRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: SetPolicyRequest) -> impl serde::de::DeserializeOwned where SetPolicyRequest: Default { it } }
}
fn admin_SetProviderRequest() {
    fn _shape(it: &SetProviderRequest) { let SetProviderRequest { add_client_ids, remove_client_ids } = it; (add_client_ids, remove_client_ids).has_type::<(&Vec<String>, &Vec<String>)>() }
    { fn f(it: SetProviderRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: SetProviderRequest) -> impl serde::de::DeserializeOwned where SetProviderRequest: Default { it } }
}
fn admin_SetRoleRequest() {
    fn _shape(it: &SetRoleRequest) { let SetRoleRequest { trust_policy, description, max_session_seconds, policies } = it; (trust_policy, description, max_session_seconds, policies).has_type::<(&Option<String>, &Option<String>, &Option<u32>, &PolicyChanges)>() }
    { fn f(it: SetRoleRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: SetRoleRequest) -> impl serde::de::DeserializeOwned where SetRoleRequest: Default { it } }
}
fn admin_SetSiteRequest() {
    fn _shape(it: &SetSiteRequest) { let SetSiteRequest { endpoints, ca } = it; (endpoints, ca).has_type::<(&Vec<String>, &Option<String>)>() }
    { fn f(it: SetSiteRequest) -> impl Clone + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_SetUserRequest() {
    fn _shape(it: &SetUserRequest) { let SetUserRequest { enabled, policies } = it; (enabled, policies).has_type::<(&Option<bool>, &PolicyChanges)>() }
    { fn f(it: SetUserRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: SetUserRequest) -> impl serde::de::DeserializeOwned where SetUserRequest: Default { it } }
}
fn admin_SiteInvitation() {
    fn _shape(it: &SiteInvitation) { let SiteInvitation { invitation, expires_unix_ms } = it; (invitation, expires_unix_ms).has_type::<(&String, &u64)>() }
    { fn f(it: SiteInvitation) -> impl Clone + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned { it } }
}
fn admin_SkippedShard() {
    fn _shape(it: &SkippedShard) { let SkippedShard { bucket, shard, reason } = it; (bucket, shard, reason).has_type::<(&String, &u16, &String)>() }
    { fn f(it: SkippedShard) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_StartImportReport() {
    fn _shape(it: &StartImportReport) { let StartImportReport { status, created, owner, warnings } = it; (status, created, owner, warnings).has_type::<(&ImportStatus, &bool, &Option<String>, &Vec<String>)>() }
    { fn f(it: StartImportReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_StartImportRequest() {
    fn _shape(it: &StartImportRequest) { let StartImportRequest { from, owner, bandwidth, manual_finish, again } = it; (from, owner, bandwidth, manual_finish, again).has_type::<(&String, &Option<String>, &Option<u64>, &bool, &bool)>() }
    { fn f(it: StartImportRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_StoredHints() {
    fn _shape(it: &StoredHints) { let StoredHints { kept_by, kept_for, liveness, rows, bytes, oldest_seconds, damaged } = it; (kept_by, kept_for, liveness, rows, bytes, oldest_seconds, damaged).has_type::<(&String, &String, &Liveness, &u64, &ByteCount, &Option<u64>, &u64)>() }
    { fn f(it: StoredHints) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &StoredHints) { it.has_type::<&quorate::admin::KeptHints>(); }
}
fn admin_Survival() {
    fn _shape(it: &Survival) { let Survival { available, durable, recent_writes } = it; (available, durable, recent_writes).has_type::<(&Option<Tolerance>, &Option<Tolerance>, &Option<Tolerance>)>() }
    { fn f(it: Survival) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_TargetControl() {
    fn _supertraits(it: impl TargetControl) -> impl Send + Sync { it }
    fn _dyn(_: &dyn TargetControl) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> TargetControl for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn describe_targets<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 [std::sync::Arc<Target>]) -> std::pin::Pin<Box<dyn Future<Output = Result<Vec<TargetInfo>, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn test_target<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 std::sync::Arc<Target>) -> std::pin::Pin<Box<dyn Future<Output = Result<TargetTest, AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn remove_target<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 str, _: DeleteQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<(), AdminError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn target_error(self: &Self, _: TargetError) -> AdminError { any() }
    }
}
fn admin_TargetInfo() {
    fn _shape(it: &TargetInfo) { let TargetInfo { name, arn, kind, url, bucket, region, access_key_id, has_auth_token, has_ca, allow, format, backlog_limit, overflow, created_unix_ms, used_by, pending, lag_seconds, last_error, unresponsive_nodes } = it; (name, arn, kind, url, bucket, region, access_key_id, has_auth_token, has_ca, allow, format, backlog_limit, overflow, created_unix_ms, used_by, pending, lag_seconds, last_error, unresponsive_nodes).has_type::<(&String, &String, &TargetKind, &String, &Option<String>, &Option<String>, &Option<String>, &bool, &bool, &Vec<String>, &PayloadFormat, &u64, &OverflowPolicy, &u64, &Vec<TargetUse>, &u64, &u64, &Option<String>, &Vec<String>)>() }
    { fn f(it: TargetInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Target, Vec<TargetUse>, Vec<String>) -> TargetInfo = TargetInfo::new;
}
fn admin_TargetRequest() {
    fn _shape(it: &TargetRequest) { let TargetRequest { name, url, bucket, region, access_key_id, secret_access_key, auth_token, ca_pem, allow, format, backlog_limit, overflow } = it; (name, url, bucket, region, access_key_id, secret_access_key, auth_token, ca_pem, allow, format, backlog_limit, overflow).has_type::<(&Option<String>, &Option<String>, &Option<String>, &Option<String>, &Option<String>, &Option<String>, &Option<String>, &Option<String>, &Option<Vec<String>>, &Option<PayloadFormat>, &Option<u64>, &Option<OverflowPolicy>)>() }
    { fn f(it: TargetRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize { it } }
    { fn f(it: TargetRequest) -> impl serde::de::DeserializeOwned where TargetRequest: Default { it } }
}
fn admin_TargetTest() {
    fn _shape(it: &TargetTest) { let TargetTest { name, node, ok, duration_ms, error } = it; (name, node, ok, duration_ms, error).has_type::<(&String, &String, &bool, &u64, &Option<String>)>() }
    { fn f(it: TargetTest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_TargetUse() {
    fn _shape(it: &TargetUse) { let TargetUse { bucket, purpose, pending, lag_seconds, last_error } = it; (bucket, purpose, pending, lag_seconds, last_error).has_type::<(&String, &Purpose, &u64, &u64, &Option<String>)>() }
    { fn f(it: TargetUse) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_Tolerance() {
    fn _shape(it: &Tolerance) { let Tolerance { nodes, zones } = it; (nodes, zones).has_type::<(&u8, &u8)>() }
    { fn f(it: Tolerance) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_TrafficReport() {
    fn _shape(it: &TrafficReport) { let TrafficReport { step_seconds, samples } = it; (step_seconds, samples).has_type::<(&u64, &Vec<TrafficSample>)>() }
    { fn f(it: TrafficReport) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_TrafficSample() {
    fn _shape(it: &TrafficSample) { let TrafficSample { unix_ms, requests, refused, failed, bytes_in, bytes_out, p50_seconds, p99_seconds } = it; (unix_ms, requests, refused, failed, bytes_in, bytes_out, p50_seconds, p99_seconds).has_type::<(&u64, &u64, &u64, &u64, &u64, &u64, &Option<f64>, &Option<f64>)>() }
    { fn f(it: TrafficSample) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_UnverifiedPartition() {
    fn _shape(it: &UnverifiedPartition) { let UnverifiedPartition { partition, copies, wanted, full_proof_seconds, rows_missing } = it; (partition, copies, wanted, full_proof_seconds, rows_missing).has_type::<(&u32, &u8, &u8, &Option<u64>, &u64)>() }
    { fn f(it: UnverifiedPartition) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &UnverifiedPartition) { it.has_type::<&quorate::admin::Unproven>(); }
}
fn admin_UserInfo() {
    fn _shape(it: &UserInfo) { let UserInfo { name, arn, created_unix_ms, enabled, groups, policies, access_keys } = it; (name, arn, created_unix_ms, enabled, groups, policies, access_keys).has_type::<(&String, &String, &u64, &bool, &Vec<String>, &PoliciesInfo, &Vec<AccessKeyInfo>)>() }
    { fn f(it: UserInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_WithoutQuorum() {
    fn _shape(it: &WithoutQuorum) { let WithoutQuorum { all, writes, strong } = it; (all, writes, strong).has_type::<(&QuorumShortfall, &QuorumShortfall, &QuorumShortfall)>() }
    { fn f(it: WithoutQuorum) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_WorkerActivity() {
    fn _shape(it: &WorkerActivity) { match it {
        WorkerActivity::Working | WorkerActivity::Waiting | WorkerActivity::Done => (),
    } }
    { fn f(it: WorkerActivity) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_WorkerInfo() {
    fn _shape(it: &WorkerInfo) { let WorkerInfo { name, activity, working_ms, next_in_ms, is_called, steps, errors, error, last, counts, total } = it; (name, activity, working_ms, next_in_ms, is_called, steps, errors, error, last, counts, total).has_type::<(&String, &WorkerActivity, &Option<u64>, &Option<u64>, &bool, &u64, &u64, &Option<String>, &Option<LastStepInfo>, &Option<String>, &u64)>() }
    { fn f(it: WorkerInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_WorkersReport() {
    fn _shape(it: &WorkersReport) { let WorkersReport { node, workers } = it; (node, workers).has_type::<(&String, &Vec<WorkerInfo>)>() }
    { fn f(it: WorkersReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_WriteInfo() {
    fn _shape(it: &WriteInfo) { let WriteInfo { stamp, unix_ms, node, size, etag, lost_to, vector } = it; (stamp, unix_ms, node, size, etag, lost_to, vector).has_type::<(&String, &u64, &String, &Option<u64>, &Option<String>, &Option<String>, &Vec<String>)>() }
    { fn f(it: WriteInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn admin_routes() { let _: fn(std::sync::Arc<dyn ClusterControl>, AdminToken) -> axum::Router = quorate::admin::routes; }
fn blob_Availability() {
    fn _shape(it: &Availability) { match it {
        Availability::Complete | Availability::Degraded | Availability::Unreadable | Availability::Lost => (),
    } }
    { fn f(it: Availability) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn blob_BLOB_SERVICE() { quorate::blob::BLOB_SERVICE.has_type::<ServiceId>(); }
fn blob_BlobError() {
    fn _shape(it: &BlobError) { match it {
        BlobError::Unavailable { answered, needed, reason } => (answered, needed, reason).has_type::<(&usize, &usize, &String)>(),
        BlobError::Full(f0) => f0.has_type::<&String>(),
        BlobError::Unreadable { extent, reason } => (extent, reason).has_type::<(&ExtentId, &String)>(),
        BlobError::Nowhere { extent, reason } => (extent, reason).has_type::<(&ExtentId, &String)>(),
        BlobError::Uncoded { reason } => reason.has_type::<&String>(),
        BlobError::Replication(f0) => f0.has_type::<&ReplicationError>(),
    } }
    { fn f(it: BlobError) -> impl Clone + From<ReplicationError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: CatalogError) -> impl From<BlobError> { it } }
}
fn blob_BlobReader() {
    { fn f(it: BlobReader) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(&BlobReader, &[ExtentRef], usize, std::ops::Range<u64>) -> futures_util::stream::BoxStream<'static, Result<bytes::Bytes, BlobError>> = BlobReader::read;
    let _: fn(&BlobReader, ExtentRef, bytes::Bytes, usize, std::ops::Range<u64>) -> futures_util::stream::BoxStream<'static, Result<bytes::Bytes, BlobError>> = BlobReader::read_attached;
}
fn blob_BlobRepairSettings() {
    fn _shape(it: &BlobRepairSettings) { let BlobRepairSettings { scrub_interval, fetch_rate } = it; (scrub_interval, fetch_rate).has_type::<(&std::time::Duration, &Option<ByteCount>)>() }
    { fn f(it: BlobRepairSettings) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &BlobRepairSettings) { it.has_type::<&quorate::blob::UpkeepSettings>(); }
}
fn blob_BlobServer() {
    { fn f(it: BlobServer) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &BlobServer, b: Message) -> Result<Message, HandlerError> { BlobServer::serve_call(a, b).await } }
    { async fn f(a: &BlobServer, b: bytes::Bytes, c: BulkStream) -> Result<(), HandlerError> { BlobServer::serve_bulk(a, b, c).await } }
}
fn blob_BlobWriteParams() {
    fn _shape(it: &BlobWriteParams) { let BlobWriteParams { object, begun, n, level, code } = it; (object, begun, n, level, code).has_type::<(&ObjectName, &HybridTime, &usize, &Level, &Option<Code>)>() }
    { fn f(it: BlobWriteParams) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &BlobWriteParams) { it.has_type::<&quorate::blob::NewBytes>(); }
}
fn blob_BlobWriter() {
    { fn f(it: BlobWriter) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &mut BlobWriter, b: bytes::Bytes) -> Result<(), BlobError> { BlobWriter::push(a, b).await } }
    { async fn f(a: BlobWriter) -> Result<Vec<ExtentRef>, BlobError> { BlobWriter::finish(a).await } }
}
fn blob_Blobs() {
    { fn f(it: Blobs) -> impl Clone + ExtentPusher + Send + Sync + Unpin { it } }
    let _: fn(&Blobs, &[ExtentRef], usize, std::ops::Range<u64>) -> futures_util::stream::BoxStream<'static, Result<bytes::Bytes, BlobError>> = Blobs::read;
    let _: fn(&Blobs, ExtentRef, bytes::Bytes, usize, std::ops::Range<u64>) -> futures_util::stream::BoxStream<'static, Result<bytes::Bytes, BlobError>> = Blobs::read_attached;
    { async fn f(a: &Blobs, b: Message) -> Result<Message, HandlerError> { Blobs::serve_call(a, b).await } }
    { async fn f(a: &Blobs, b: bytes::Bytes, c: BulkStream) -> Result<(), HandlerError> { Blobs::serve_bulk(a, b, c).await } }
    { async fn f(a: &Blobs, b: &[RoutedExtent], c: usize, d: Level) -> Result<Vec<ExtentHealth>, BlobError> { Blobs::extent_health(a, b, c, d).await } }
    { async fn f(a: &Blobs, b: ExtentRef, c: &bytes::Bytes, d: usize) -> Result<Vec<(NodeId, Share)>, BlobError> { Blobs::shares(a, b, c, d).await } }
    { async fn f(a: &Blobs) -> Result<(), ReplicationError> { Blobs::register_now(a).await } }
    let _: fn(&Blobs) -> std::collections::BTreeMap<ExtentId, ExtentRecord> = Blobs::outlived;
    { async fn f(a: &Blobs, b: ExtentId) -> Result<(), ReplicationError> { Blobs::forget_outlived(a, b).await } }
    let _: fn(&Blobs) -> FetchStats = Blobs::fetches;
    let _: fn(&Blobs, ByteCount) -> std::time::Duration = Blobs::time_to_fetch;
    { async fn f(a: &Blobs, b: Partition) -> Result<bool, ReplicationError> { Blobs::lacks_to_be_had(a, b).await } }
    { async fn f(a: &Blobs, b: Partition, c: usize) -> Result<bool, ReplicationError> { Blobs::lacks_more_than(a, b, c).await } }
    { async fn f(a: &Blobs, b: Partition) -> Result<bool, ReplicationError> { Blobs::has_yet_to_fetch(a, b).await } }
    { async fn f(a: &Blobs) -> Result<(), ReplicationError> { Blobs::register_what_is_fetched(a).await } }
    let _: fn(&Blobs, ByteCount, std::time::Duration) -> std::time::Duration = Blobs::rest_after_copy;
    let _: fn(Coordinator, Disks, std::sync::Arc<ExtentWriteHook>, BlobRepairSettings, ByteCount) -> Blobs = Blobs::new;
    { const fn f(a: &Blobs) -> &Coordinator { Blobs::coordinator(a) } }
    let _: fn(&Blobs) -> &Disks = Blobs::segments;
    let _: fn(&Blobs) -> &BlobReader = Blobs::reader;
    let _: fn(&Blobs) -> &BlobServer = Blobs::server;
    let _: fn(&Blobs) -> &ExtentProber = Blobs::prober;
    let _: fn(&Blobs) -> &ExtentRegistrar = Blobs::registrar;
    let _: fn(&Blobs) -> &ExtentFetcher = Blobs::fetcher;
    let _: fn(&Blobs) -> Vec<Worker> = Blobs::workers;
    let _: fn(&Blobs, BlobWriteParams) -> BlobWriter = Blobs::writer;
    { async fn f(a: &Blobs, b: BlobWriteParams, c: bytes::Bytes) -> Result<ExtentRef, BlobError> { Blobs::put_small(a, b, c).await } }
    { async fn f(a: &Blobs, b: BlobWriteParams, c: bytes::Bytes) -> Result<ExtentRef, BlobError> { Blobs::put_attached(a, b, c).await } }
    { async fn f(a: &Blobs) -> Result<u64, StoreError> { Blobs::used_percent(a).await } }
    let _: fn(&Blobs) -> &std::sync::Arc<tokio::sync::Notify> = Blobs::on_stranded;
    let _: fn(&Blobs) -> Vec<(StrandedExtent, Option<Reference>)> = Blobs::stranded_extents;
    let _: fn(&Blobs) -> usize = Blobs::unfetchable_extents;
    let _: fn(&Blobs, ExtentId, Reference) = Blobs::record_reference;
}
fn blob_CHUNK_BYTES() { quorate::blob::CHUNK_BYTES.has_type::<usize>(); }
fn blob_EXTENT_BYTES_MAX() { quorate::blob::EXTENT_BYTES_MAX.has_type::<u64>(); }
fn blob_ErasureCoding() {
    fn _shape(it: &ErasureCoding) { let ErasureCoding { code, checksums } = it; (code, checksums).has_type::<(&Code, &bytes::Bytes)>() }
    { fn f(it: ErasureCoding) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ErasureCoding) { it.has_type::<&quorate::blob::Coded>(); }
}
fn blob_ExtentFetcher() {
    { fn f(it: ExtentFetcher) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(&ExtentFetcher) -> FetchStats = ExtentFetcher::stats;
    let _: fn(&ExtentFetcher, ByteCount) -> std::time::Duration = ExtentFetcher::min_fetch_time;
    { async fn f(a: &ExtentFetcher, b: Partition) -> Result<bool, ReplicationError> { ExtentFetcher::has_recoverable_backlog(a, b).await } }
    { async fn f(a: &ExtentFetcher, b: Partition, c: usize) -> Result<bool, ReplicationError> { ExtentFetcher::recoverable_backlog_exceeds(a, b, c).await } }
    { async fn f(a: &ExtentFetcher, b: Partition) -> Result<bool, ReplicationError> { ExtentFetcher::has_untried_fetches(a, b).await } }
    { async fn f(a: &ExtentFetcher) -> Result<(), ReplicationError> { ExtentFetcher::finish_and_register(a).await } }
    let _: fn(&ExtentFetcher, ByteCount, std::time::Duration) -> std::time::Duration = ExtentFetcher::pause_after_copy;
}
fn blob_ExtentHealth() {
    fn _shape(it: &ExtentHealth) { let ExtentHealth { availability, available, wanted, has_missing_bytes } = it; (availability, available, wanted, has_missing_bytes).has_type::<(&Availability, &usize, &usize, &bool)>() }
    { fn f(it: ExtentHealth) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn blob_ExtentProber() {
    { fn f(it: ExtentProber) -> impl Clone + Send + Sync + Unpin { it } }
    { async fn f(a: &ExtentProber, b: &[RoutedExtent], c: usize, d: Level) -> Result<Vec<ExtentHealth>, BlobError> { ExtentProber::extent_health(a, b, c, d).await } }
    { async fn f(a: &ExtentProber, b: ExtentRef, c: &bytes::Bytes, d: usize) -> Result<Vec<(NodeId, Share)>, BlobError> { ExtentProber::shares(a, b, c, d).await } }
}
fn blob_ExtentRecord() {
    fn _shape(it: &ExtentRecord) { let ExtentRecord { length, routing, n, begun, origin, hinted_for, coded, fragment } = it; (length, routing, n, begun, origin, hinted_for, coded, fragment).has_type::<(&u64, &Vec<u8>, &u8, &HybridTime, &Option<quorate::blob::Origin>, &Option<NodeId>, &Option<ErasureCoding>, &u8)>() }
    { fn f(it: ExtentRecord) -> impl Clone + Eq + Format + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&ExtentRecord) -> u8 = ExtentRecord::owners;
}
fn blob_ExtentRef() {
    fn _shape(it: &ExtentRef) { let ExtentRef { id, length, code } = it; (id, length, code).has_type::<(&ExtentId, &u64, &Option<Code>)>() }
    { fn f(it: ExtentRef) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&ExtentRef, usize) -> usize = ExtentRef::owners;
}
fn blob_ExtentRegistrar() {
    { fn f(it: ExtentRegistrar) -> impl Clone + Send + Sync + Unpin { it } }
    { async fn f(a: &ExtentRegistrar) -> Result<(), ReplicationError> { ExtentRegistrar::register_pending(a).await } }
    let _: fn(&ExtentRegistrar) -> std::collections::BTreeMap<ExtentId, ExtentRecord> = ExtentRegistrar::purged_extents;
    { async fn f(a: &ExtentRegistrar, b: ExtentId) -> Result<(), ReplicationError> { ExtentRegistrar::delete_purged(a, b).await } }
}
fn blob_ExtentRow() {
    fn _shape(it: &ExtentRow) { let ExtentRow { version, length, n, begun, object, state, coded } = it; (version, length, n, begun, object, state, coded).has_type::<(&Version, &u64, &u8, &HybridTime, &Option<ObjectName>, &ExtentState, &Option<ErasureCoding>)>() }
    { fn f(it: ExtentRow) -> impl Clone + Eq + Format + PartialEq + Record + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&ExtentRecord) -> ExtentRow = ExtentRow::live;
    let _: fn(&ExtentRow, ExtentId) -> ExtentRef = ExtentRow::named;
    let _: fn(u64, u8, Option<ObjectName>) -> ExtentRow = ExtentRow::gone;
    let _: fn(&ExtentRow, &[u8]) -> ExtentRecord = ExtentRow::record;
}
fn blob_ExtentState() {
    fn _shape(it: &ExtentState) { match it {
        ExtentState::Live | ExtentState::Gone => (),
    } }
    { fn f(it: ExtentState) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn blob_ExtentWriteHook() {
    { fn f(it: ExtentWriteHook) -> impl Send + Sync + Unpin + WriteHook { it } }
    let _: fn(Disks, Rows) -> Result<std::sync::Arc<ExtentWriteHook>, StoreError> = ExtentWriteHook::open;
    fn _aliases(it: &ExtentWriteHook) { it.has_type::<&quorate::blob::ExtentCompanion>(); }
}
fn blob_FetchStats() {
    fn _shape(it: &FetchStats) { let FetchStats { missing, bytes } = it; (missing, bytes).has_type::<(&u64, &u64)>() }
    { fn f(it: FetchStats) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &FetchStats) { it.has_type::<&quorate::blob::Fetches>(); }
}
fn blob_InlineSpaceGuard() {
    { fn f(it: InlineSpaceGuard) -> impl Guard + Send + Sync + Unpin { it } }
    let _: fn(&Disks) -> std::sync::Arc<dyn Guard> = InlineSpaceGuard::beside;
    fn _aliases(it: &InlineSpaceGuard) { it.has_type::<&quorate::blob::SmallBodies>(); }
}
fn blob_ObjectName() {
    fn _shape(it: &ObjectName) { let ObjectName { routing, sort } = it; (routing, sort).has_type::<(&bytes::Bytes, &bytes::Bytes)>() }
    { fn f(it: ObjectName) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&ObjectName) -> bool = ObjectName::is_pack;
}
fn blob_Origin() {
    fn _shape(it: &quorate::blob::Origin) { let quorate::blob::Origin { writer, object } = it; (writer, object).has_type::<(&NodeId, &ObjectName)>() }
    { fn f(it: quorate::blob::Origin) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn blob_Reference() {
    fn _shape(it: &Reference) { match it {
        Reference::Referenced | Reference::Unreferenced => (),
    } }
    { fn f(it: Reference) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn blob_RoutedExtent() {
    fn _shape(it: &RoutedExtent) { let RoutedExtent { extent, routing } = it; (extent, routing).has_type::<(&ExtentRef, &bytes::Bytes)>() }
    { fn f(it: RoutedExtent) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn blob_STALL_MAX() { quorate::blob::STALL_MAX.has_type::<std::time::Duration>(); }
fn blob_Share() {
    fn _shape(it: &Share) { match it {
        Share::Fragment(f0) => f0.has_type::<&u8>(),
        Share::Unknown(f0) => f0.has_type::<&String>(),
        Share::Copy | Share::Nothing => (),
    } }
    { fn f(it: Share) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn blob_StrandedExtent() {
    fn _shape(it: &StrandedExtent) { let StrandedExtent { extent, object, n, begun } = it; (extent, object, n, begun).has_type::<(&ExtentRef, &ObjectName, &usize, &HybridTime)>() }
    { fn f(it: StrandedExtent) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn blob_extent_of() { let _: fn(&RowKey) -> Option<ExtentId> = quorate::blob::extent_of; }
fn blob_extent_row() { let _: fn(bytes::Bytes, ExtentId) -> RowKey = quorate::blob::extent_row; }
fn bucket_replication_BackfillProgress() {
    fn _shape(it: &BackfillProgress) { let BackfillProgress { requested_unix_ms, after, scanned, queued } = it; (requested_unix_ms, after, scanned, queued).has_type::<(&u64, &String, &u64, &u64)>() }
    { fn f(it: BackfillProgress) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: BackfillProgress) -> impl serde::de::DeserializeOwned where BackfillProgress: Default { it } }
    let _: fn(&Registry, &BucketRecord, &Subscription) -> Option<BackfillProgress> = BackfillProgress::of;
}
fn bucket_replication_ReplicaComparison() {
    fn _shape(it: &ReplicaComparison) { let ReplicaComparison { target, mode, repair, source_objects, destination_objects, differing, pending, retained, queued, differences, error } = it; (target, mode, repair, source_objects, destination_objects, differing, pending, retained, queued, differences, error).has_type::<(&String, &Option<quorate::bucket_replication::ReplicationMode>, &bool, &u64, &u64, &u64, &u64, &u64, &u64, &Vec<ReplicaDifference>, &Option<String>)>() }
    { fn f(it: ReplicaComparison) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn bucket_replication_ReplicaDifference() {
    fn _shape(it: &ReplicaDifference) { let ReplicaDifference { key, version_id, kind } = it; (key, version_id, kind).has_type::<(&String, &Option<String>, &ReplicaMismatch)>() }
    { fn f(it: ReplicaDifference) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn bucket_replication_ReplicaMismatch() {
    fn _shape(it: &ReplicaMismatch) { match it {
        ReplicaMismatch::Missing | ReplicaMismatch::Extra | ReplicaMismatch::Different => (),
    } }
    { fn f(it: ReplicaMismatch) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn bucket_replication_ReplicaVerification() {
    fn _shape(it: &ReplicaVerification) { let ReplicaVerification { bucket, started_unix_ms, running, in_sync, targets } = it; (bucket, started_unix_ms, running, in_sync, targets).has_type::<(&String, &u64, &bool, &bool, &Vec<ReplicaComparison>)>() }
    { fn f(it: ReplicaVerification) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn bucket_replication_ReplicationMode() {
    fn _shape(it: &quorate::bucket_replication::ReplicationMode) { match it {
        quorate::bucket_replication::ReplicationMode::Exact | quorate::bucket_replication::ReplicationMode::Plain => (),
    } }
    { fn f(it: quorate::bucket_replication::ReplicationMode) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn bucket_replication_ReplicationReport() {
    fn _shape(it: &ReplicationReport) { let ReplicationReport { replications, unresponsive_nodes } = it; (replications, unresponsive_nodes).has_type::<(&Vec<ReplicationState>, &u64)>() }
    { fn f(it: ReplicationReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn bucket_replication_ReplicationState() {
    fn _shape(it: &ReplicationState) { let ReplicationState { bucket, target, mode, rules, pending, lag_seconds, last_error, backfill, caught_up } = it; (bucket, target, mode, rules, pending, lag_seconds, last_error, backfill, caught_up).has_type::<(&String, &String, &Option<quorate::bucket_replication::ReplicationMode>, &u64, &u64, &u64, &Option<String>, &Option<BackfillProgress>, &bool)>() }
    { fn f(it: ReplicationState) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn bucket_replication_Replicator() {
    { fn f(it: Replicator) -> impl Delivery + Send + Sync + Unpin { it } }
    let _: fn(Catalog, std::sync::Arc<dyn Connector>) -> Replicator = Replicator::new;
    { async fn f(a: &Replicator, b: Option<&str>) -> Result<ReplicationReport, ReplicatorError> { Replicator::status(a, b).await } }
    { async fn f(a: &Replicator, b: &str, c: &ResyncRequest) -> Result<ReplicationReport, ReplicatorError> { Replicator::resync(a, b, c).await } }
    let _: fn(&std::sync::Arc<Replicator>, &str, VerifyReplicasRequest) -> Result<ReplicaVerification, ReplicatorError> = Replicator::start_verification;
    let _: fn(&Replicator, &str) -> Result<ReplicaVerification, ReplicatorError> = Replicator::verification;
}
fn bucket_replication_ReplicatorError() {
    fn _shape(it: &ReplicatorError) { match it {
        ReplicatorError::NotFound(f0) => f0.has_type::<&String>(),
        ReplicatorError::Busy(f0) => f0.has_type::<&String>(),
        ReplicatorError::Catalog(f0) => f0.has_type::<&CatalogError>(),
        ReplicatorError::Registry(f0) => f0.has_type::<&RegistryError>(),
    } }
    { fn f(it: ReplicatorError) -> impl From<CatalogError> + From<RegistryError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn bucket_replication_ResyncRequest() {
    fn _shape(it: &ResyncRequest) { let ResyncRequest { target } = it; target.has_type::<&Option<String>>() }
    { fn f(it: ResyncRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ResyncRequest) -> impl serde::de::DeserializeOwned where ResyncRequest: Default { it } }
}
fn bucket_replication_VerifyReplicasRequest() {
    fn _shape(it: &VerifyReplicasRequest) { let VerifyReplicasRequest { target, repair } = it; (target, repair).has_type::<(&Option<String>, &bool)>() }
    { fn f(it: VerifyReplicasRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: VerifyReplicasRequest) -> impl serde::de::DeserializeOwned where VerifyReplicasRequest: Default { it } }
}
fn bucket_replication_backfill_worker() { let _: fn(Catalog) -> Worker = quorate::bucket_replication::backfill_worker; }
fn bucket_replication_exact_CompareOptions() {
    fn _shape(it: &CompareOptions) { let CompareOptions { prefix, repair, listed_max } = it; (prefix, repair, listed_max).has_type::<(&String, &bool, &usize)>() }
    { fn f(it: CompareOptions) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn bucket_replication_exact_Comparison() {
    fn _shape(it: &Comparison) { let Comparison { started, local_versions, remote_versions, differing_keys, differing_versions, pending, queued, differences } = it; (started, local_versions, remote_versions, differing_keys, differing_versions, pending, queued, differences).has_type::<(&UnixMillis, &u64, &u64, &u64, &u64, &u64, &u64, &Vec<Difference>)>() }
    { fn f(it: Comparison) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn bucket_replication_exact_Difference() {
    fn _shape(it: &Difference) { let Difference { key, version, kind } = it; (key, version, kind).has_type::<(&Key, &Option<VersionId>, &DifferenceKind)>() }
    { fn f(it: Difference) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn bucket_replication_exact_DifferenceKind() {
    fn _shape(it: &DifferenceKind) { match it {
        DifferenceKind::Missing | DifferenceKind::Extra | DifferenceKind::Different => (),
    } }
    { fn f(it: DifferenceKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn bucket_replication_exact_ExactError() {
    fn _shape(it: &ExactError) { match it {
        ExactError::Retry(f0) => f0.has_type::<&String>(),
        ExactError::Permanent(f0) => f0.has_type::<&String>(),
        ExactError::Unsupported => (),
    } }
    { fn f(it: DeliveryError) -> impl From<ExactError> { it } }
    { fn f(it: ExactError) -> impl Clone + Eq + From<CatalogError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn bucket_replication_exact_ExactPeer() {
    { fn f(it: ExactPeer) -> impl Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<dyn ExactTransport>) -> ExactPeer = ExactPeer::new;
    let _: fn(ExactPeer, u64) -> ExactPeer = ExactPeer::with_chunk_bytes;
    { async fn f(a: &ExactPeer, b: &Catalog) -> Result<PeerInfo, ExactError> { ExactPeer::probe(a, b).await } }
    let _: fn(S3Client) -> ExactPeer = ExactPeer::over_s3;
}
fn bucket_replication_exact_ExactRequest() {
    fn _shape(it: &ExactRequest) { let ExactRequest { token, key, length, body } = it; (token, key, length, body).has_type::<(&RequestToken, &Option<Key>, &u64, &ByteStream)>() }
    { fn f(it: ExactRequest) -> impl Send + Unpin { it } }
}
fn bucket_replication_exact_ExactResponse() {
    fn _shape(it: &ExactResponse) { let ExactResponse { status, body } = it; (status, body).has_type::<(&http::StatusCode, &bytes::Bytes)>() }
    { fn f(it: ExactResponse) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn bucket_replication_exact_ExactTransport() {
    fn _supertraits(it: impl ExactTransport) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn ExactTransport) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> ExactTransport for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn exchange<'life0, 'async_trait>(self: &'life0 Self, _: ExactRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<bytes::Bytes, ExactError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> ExactTransport for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn exchange<'life0, 'async_trait>(self: &'life0 Self, _: ExactRequest) -> std::pin::Pin<Box<dyn Future<Output = Result<bytes::Bytes, ExactError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn is_confidential(self: &Self) -> bool { any() }
    }
}
fn bucket_replication_exact_PeerInfo() {
    fn _shape(it: &PeerInfo) { let PeerInfo { is_versioned } = it; is_versioned.has_type::<&bool>() }
    { fn f(it: PeerInfo) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn bucket_replication_exact_QUERY_PARAMETER() { quorate::bucket_replication::exact::QUERY_PARAMETER.has_type::<&str>(); }
fn bucket_replication_exact_RESPONSE_BYTES_MAX() { quorate::bucket_replication::exact::RESPONSE_BYTES_MAX.has_type::<usize>(); }
fn bucket_replication_exact_ReplicaRights() {
    fn _shape(it: &ReplicaRights) { let ReplicaRights { key, may_tag, may_retain, may_hold } = it; (key, may_tag, may_retain, may_hold).has_type::<(&Option<Key>, &bool, &bool, &bool)>() }
    { fn f(it: ReplicaRights) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ReplicaRights) { it.has_type::<&quorate::catalog::ReplicaRights>(); }
}
fn bucket_replication_exact_ReplicaSender() {
    fn _shape(it: &ReplicaSender) { match it {
        ReplicaSender::Bucket(f0) => f0.has_type::<&ReplicaRights>(),
        ReplicaSender::Site(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: ReplicaSender) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ReplicaSender) { it.has_type::<&quorate::catalog::ReplicaSender>(); }
}
fn bucket_replication_exact_RequestKind() {
    fn _shape(it: &RequestKind) { match it {
        RequestKind::Hello | RequestKind::Object | RequestKind::Delete | RequestKind::Compare => (),
    } }
    { fn f(it: RequestKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: RequestKind) -> bool { RequestKind::is_write(a) } }
}
fn bucket_replication_exact_RequestToken() {
    fn _shape(it: &RequestToken) { let RequestToken { kind, .. } = it; kind.has_type::<&RequestKind>() }
    { fn f(it: RequestToken) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display + std::str::FromStr<Err = &'static str> { it } }
}
fn bucket_replication_exact_SUPPORT_HEADER() { quorate::bucket_replication::exact::SUPPORT_HEADER.has_type::<&str>(); }
fn bucket_replication_exact_Sent() {
    fn _shape(it: &Sent) { match it {
        Sent::Delivered | Sent::Conflict => (),
    } }
    { fn f(it: Sent) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn bucket_replication_exact_compare() { { async fn f(a: &Catalog, b: &BucketRecord, c: &Subscription, d: &ExactPeer, e: &CompareOptions) -> Result<Comparison, ExactError> { quorate::bucket_replication::exact::compare(a, b, c, d, e).await } } }
fn bucket_replication_exact_receive() { { async fn f(a: &Catalog, b: &BucketRecord, c: &ReplicaSender, d: RequestToken, e: ByteStream) -> ExactResponse { quorate::bucket_replication::exact::receive(a, b, c, d, e).await } } }
fn bucket_replication_exact_send_change() { { async fn f(a: &Catalog, b: &ExactPeer, c: DeliveryRequest<'_>) -> Result<Sent, ExactError> { quorate::bucket_replication::exact::send_change(a, b, c).await } } }
fn catalog_AppendError() {
    fn _shape(it: &AppendError) { match it {
        AppendError::WrongOffset { offset, size } => (offset, size).has_type::<(&u64, &u64)>(),
        AppendError::Unsupported { reason } => reason.has_type::<&String>(),
        AppendError::Catalog(f0) => f0.has_type::<&CatalogError>(),
        AppendError::TooManyParts => (),
    } }
    { fn f(it: AppendError) -> impl From<CatalogError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn catalog_AppendTarget() {
    fn _shape(it: &AppendTarget) { let AppendTarget { head, .. } = it; head.has_type::<&ObjectRecord>() }
    { fn f(it: AppendTarget) -> impl Send + Sync + Unpin { it } }
}
fn catalog_BacklogLimit() {
    fn _shape(it: &BacklogLimit) { let BacklogLimit { pending_max, policy } = it; (pending_max, policy).has_type::<(&u64, &OverflowPolicy)>() }
    { fn f(it: BacklogLimit) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_BacklogReport() {
    fn _shape(it: &BacklogReport) { let BacklogReport { backlogs, unresponsive } = it; (backlogs, unresponsive).has_type::<(&Vec<SubscriptionBacklog>, &Vec<NodeId>)>() }
    { fn f(it: BacklogReport) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_BodyError() {
    fn _shape(it: &quorate::catalog::BodyError) { match it {
        quorate::catalog::BodyError::Broken { reason } => reason.has_type::<&String>(),
        quorate::catalog::BodyError::Rejected(f0) => f0.has_type::<&Box<dyn std::error::Error + Send + Sync>>(),
    } }
    { fn f(it: CatalogError) -> impl From<quorate::catalog::BodyError> { it } }
    { fn f(it: quorate::catalog::BodyError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn catalog_BodyMd5() {
    fn _shape(it: &BodyMd5) { match it {
        BodyMd5::Known(f0) => f0.has_type::<&[u8; 16]>(),
        BodyMd5::Shared(f0) => f0.has_type::<&SharedMd5>(),
    } }
    { fn f(it: BodyMd5) -> impl Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&BodyMd5) -> [u8; 16] = BodyMd5::digest;
}
fn catalog_BodyPlacement() {
    fn _shape(it: &BodyPlacement) { let BodyPlacement { size, copies, extents_count, extents } = it; (size, copies, extents_count, extents).has_type::<(&u64, &u8, &usize, &Vec<ExtentPlacement>)>() }
    { fn f(it: BodyPlacement) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &BodyPlacement) { it.has_type::<&quorate::catalog::KeptBody>(); }
}
fn catalog_BodySource() {
    fn _supertraits(it: impl BodySource) -> impl Send { it }
    fn _dyn(_: &dyn BodySource) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> BodySource for OnlyRequired<(AnyState,)> where Self: Send {
        fn length(self: &Self) -> Option<u64> { any() }
        fn next<'life0, 'async_trait>(self: &'life0 mut Self) -> std::pin::Pin<Box<dyn Future<Output = Result<Option<bytes::Bytes>, quorate::catalog::BodyError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn verify(self: &mut Self) -> Result<VerifiedBody, quorate::catalog::BodyError> { any() }
    }
}
fn catalog_BucketContents() {
    { fn f(it: BucketContents) -> impl EmptinessCheck + Send + Sync + Unpin { it } }
    { const fn f(a: Coordinator) -> BucketContents { BucketContents::new(a) } }
}
fn catalog_Bypass() {
    fn _shape(it: &Bypass) { match it {
        Bypass::Nothing | Bypass::Governance => (),
    } }
    { fn f(it: Bypass) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ByteStream() { fn _shape(it: &ByteStream) { it.has_type::<&(futures_util::stream::BoxStream<'static, Result<bytes::Bytes, CatalogError>>)>(); } }
fn catalog_Catalog() {
    { fn f(it: Catalog) -> impl Clone + Reencoder + Send + Sync + Unpin { it } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: Key, d: NewObject) -> Result<(UploadId, ServiceLevel), CatalogError> { Catalog::create_upload(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: UploadId) -> Result<UploadSummary, CatalogError> { Catalog::upload(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: UploadId) -> Result<UploadSummary, CatalogError> { Catalog::upload_as_created(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &ListUploads) -> Result<UploadsPage, CatalogError> { Catalog::list_uploads(a, b, c).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: UploadId, e: CompletionRequest) -> Result<PutReceipt, CatalogError> { Catalog::complete_upload(a, b, c, d, e).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: UploadId) -> Result<ServiceLevel, CatalogError> { Catalog::abort_upload(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: UploadId, e: impl Into<NewPart> + Send, f: &mut dyn BodySource) -> Result<PutReceipt, CatalogError> { Catalog::put_part(a, b, c, d, e, f).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: UploadId, e: NewPart, f: &mut dyn BodySource) -> Result<PutReceipt, CatalogError> { Catalog::put_encrypted_part(a, b, c, d, e, f).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: UploadId, e: ListParts) -> Result<PartsPage, CatalogError> { Catalog::list_parts(a, b, c, d, e).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: Level) -> Result<KvRead, CatalogError> { Catalog::kv_get(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: (Level, KvBase), e: bytes::Bytes) -> Result<KvWriteReceipt, CatalogError> { Catalog::kv_put(a, b, c, d, e).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: (Level, KvBase)) -> Result<KvWriteReceipt, CatalogError> { Catalog::kv_delete(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: Level, d: &KvScan) -> Result<KvPage, CatalogError> { Catalog::kv_scan(a, b, c, d).await } }
    let _: fn(&Catalog) -> Result<KvBodyPermit<'_>, CatalogError> = Catalog::kv_place;
    { async fn f(a: &Catalog, b: Option<std::time::Duration>) -> Result<KeyCensus, CatalogError> { Catalog::key_census(a, b).await } }
    { async fn f(a: &Catalog, b: &KeyName, c: u32, d: WhenInUse) -> Result<KeyCensus, RetireError> { Catalog::retire_generation(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: (bytes::Bytes, Option<VersionId>)) -> Result<RewrapResult, CatalogError> { Catalog::rewrap_keys(a, b, c).await } }
    let _: fn(&Catalog) -> Worker = Catalog::reference_checker;
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: SubscriptionId, e: u64) -> Result<bool, CatalogError> { Catalog::has_later_change(a, b, c, d, e).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: SubscriptionId, e: &[Option<VersionId>]) -> Result<(), CatalogError> { Catalog::queue_existing(a, b, c, d, e).await } }
    let _: fn(&Catalog) -> std::sync::Arc<Vec<TargetBacklog>> = Catalog::target_backlogs;
    { async fn f(a: &Catalog, b: Option<BucketId>) -> Result<BacklogReport, CatalogError> { Catalog::backlogs(a, b).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: SubscriptionId, d: usize) -> Result<Vec<PendingKey>, CatalogError> { Catalog::pending_keys(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: SubscriptionId) -> Result<bool, CatalogError> { Catalog::is_drained(a, b, c).await } }
    { async fn f(a: &Catalog, b: &BucketRecord) -> Result<(), CatalogError> { Catalog::await_deliveries(a, b).await } }
    let _: fn(&Catalog, std::sync::Arc<dyn Delivery>, std::sync::Arc<dyn Gossip>) -> [Worker; 2] = Catalog::dispatcher;
    let _: fn(&Catalog) -> GarbageCollector = Catalog::garbage_collector;
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: &NewEncryption) -> Result<Encryption, CatalogError> { Catalog::new_encryption(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: &mut Option<Box<Encryption>>, e: Option<&WrappingKey>) -> Result<(), CatalogError> { Catalog::open_key(a, b, c, d, e).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key) -> Result<Option<AppendTarget>, AppendError> { Catalog::append_target(a, b, c).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: AppendTarget, d: u64, e: &WriteCondition, f: &mut dyn BodySource) -> Result<PutReceipt, AppendError> { Catalog::append_object(a, b, c, d, e, f).await } }
    let _: fn(&Catalog, StorageClass, &BucketRecord) -> Result<Option<Code>, CatalogError> = Catalog::code_of;
    let _: fn(&Catalog) -> Vec<ClassFault> = Catalog::class_faults;
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: DeletionRequest) -> Result<DeletionResult, CatalogError> { Catalog::delete_object(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: Option<VersionId>) -> Result<ObjectReader, CatalogError> { Catalog::get_object(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: Option<VersionId>) -> Result<(ObjectRecord, ServiceLevel), CatalogError> { Catalog::head_object(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: Option<VersionId>) -> Result<(ObjectRecord, ServiceLevel, DeliveryState), CatalogError> { Catalog::head_with_delivery(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key) -> Result<ObjectHistory, CatalogError> { Catalog::history(a, b, c).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: OriginObject, e: &mut dyn BodySource) -> Result<bool, CatalogError> { Catalog::store_imported(a, b, c, d, e).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &bytes::Bytes, d: &ShardCursor) -> Result<InspectedPage, InspectError> { Catalog::inspect_shard(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &ListObjects) -> Result<quorate::catalog::ListPage, CatalogError> { Catalog::list_objects(a, b, c).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key) -> Result<KeyLocation, CatalogError> { Catalog::locate(a, b, c).await } }
    let _: fn(&Catalog, &BucketRecord) -> u8 = Catalog::replicas_of;
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key) -> Result<BodyPlacement, CatalogError> { Catalog::kept_body(a, b, c).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: Key, d: NewObject, e: WriteCondition, f: &mut dyn BodySource) -> Result<PutReceipt, CatalogError> { Catalog::put_object(a, b, c, d, e, f).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: Option<VersionId>, e: ObjectSettingsChange) -> Result<PutReceipt, CatalogError> { Catalog::change_object_settings(a, b, c, d, e).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: Vec<(String, String)>, e: ObjectSettingsChange) -> Result<PutReceipt, CatalogError> { Catalog::replace_headers(a, b, c, d, e).await } }
    let _: fn(&Catalog, &BucketRecord) -> bool = Catalog::may_share_bytes;
    let _: fn(&Catalog, std::sync::Weak<dyn quorate::catalog::Origin>) = Catalog::rely_on_origin;
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key) -> Result<(), CatalogError> { Catalog::fetch_from_origin(a, b, c).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: OriginPage) -> Result<Option<ImportComparison>, CatalogError> { Catalog::compare_with_origin(a, b, c).await } }
    { async fn f(a: &Catalog, b: &BucketRecord) -> PackingStatus { Catalog::packing_status(a, b).await } }
    { async fn f(a: &Catalog, b: &std::sync::Arc<BucketRecord>) -> StorageAmount { Catalog::amount_in(a, b).await } }
    { async fn f(a: &Catalog, b: &std::sync::Arc<BucketRecord>) -> StorageAmount { Catalog::value_usage_of(a, b).await } }
    { async fn f(a: &Catalog, b: &std::sync::Arc<BucketRecord>) -> Usage { Catalog::usage_of(a, b).await } }
    let _: fn(&Catalog, &Layout) -> ReencodingProgress = Catalog::reencoding_progress;
    { async fn f(a: &Catalog, b: &BucketRecord) -> StorageAmount { Catalog::reencoding_left(a, b).await } }
    let _: fn(&Catalog, &Layout, &Layout) -> Vec<String> = Catalog::reencoding_notes;
    let _: fn(&Catalog, &std::sync::Arc<Repair>) -> Worker = Catalog::reencoder;
    let _: fn(&Catalog) -> KeyRotation<'_> = Catalog::key_rotation;
    let _: fn(&Catalog) -> usize = Catalog::bodies_max;
    let _: fn(&Catalog, &str) -> String = Catalog::with_names;
    let _: fn(&Catalog, std::sync::Arc<dyn KeyManagementService>) = Catalog::rely_on_keeper;
    { const fn f(a: &Catalog) -> &Registry { Catalog::directory(a) } }
    { const fn f(a: &Catalog) -> &Blobs { Catalog::blobs(a) } }
    let _: fn(&Catalog) -> &Coordinator = Catalog::coordinator;
    { async fn f(a: &Catalog, b: &BucketRecord) -> Result<bool, CatalogError> { Catalog::has_values(a, b).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: UploadId) -> Result<bool, CatalogError> { Catalog::has_upload(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: SubscriptionId) -> Result<Option<Vec<PendingChange>>, CatalogError> { Catalog::pending_changes(a, b, c, d).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &mut PurgeCursor) -> Result<bool, CatalogError> { Catalog::purge_page(a, b, c).await } }
    let _: fn() -> Tables = Catalog::tables;
    let _: fn(CatalogParts) -> Catalog = Catalog::new;
    let _: fn(&Catalog, GcSettings) -> [Worker; 4] = Catalog::workers;
    let _: fn(&Catalog, PackSettings, GcSettings, &std::sync::Arc<Repair>) -> Vec<Worker> = Catalog::packing_workers;
    { async fn f(a: &Catalog, b: Message) -> Result<Message, HandlerError> { Catalog::serve(a, b).await } }
    let _: fn(&Catalog) -> Uploads<'_> = Catalog::uploads;
    let _: fn(&Catalog) -> Worker = Catalog::expiry_worker;
    let _: fn(&Catalog) -> KvStore<'_> = Catalog::kv;
    { async fn f(a: &Catalog, b: &BucketRecord, c: &Key, d: Option<VersionId>, e: std::sync::Arc<ChangeLock>) -> Result<PutReceipt, CatalogError> { Catalog::change_lock(a, b, c, d, e).await } }
    { async fn f(a: &Catalog, b: &BucketRecord, c: &ListVersions) -> Result<VersionsPage, CatalogError> { Catalog::list_versions(a, b, c).await } }
    let _: fn(&Catalog, WriteContext) -> Catalog = Catalog::with_context;
}
fn catalog_CatalogError() {
    fn _shape(it: &CatalogError) { match it {
        CatalogError::DeleteMarker { version, modified, asked } => (version, modified, asked).has_type::<(&VersionId, &UnixMillis, &Option<VersionId>)>(),
        CatalogError::Unconditional { level } => level.has_type::<&Level>(),
        CatalogError::InvalidPart { part } => part.has_type::<&u16>(),
        CatalogError::PartTooSmall { part, size } => (part, size).has_type::<(&u16, &u64)>(),
        CatalogError::ChecksumMismatch { algorithm } => algorithm.has_type::<&ChecksumAlgorithm>(),
        CatalogError::Body(f0) => f0.has_type::<&quorate::catalog::BodyError>(),
        CatalogError::Encryption(f0) => f0.has_type::<&EncryptionError>(),
        CatalogError::Unavailable { outcome, reason } => (outcome, reason).has_type::<(&quorate::replication::Outcome, &String)>(),
        CatalogError::SlowDown { reason } => reason.has_type::<&String>(),
        CatalogError::Full { reason } => reason.has_type::<&String>(),
        CatalogError::BytesUnavailable { reason } => reason.has_type::<&String>(),
        CatalogError::Class(f0) => f0.has_type::<&ClassFault>(),
        CatalogError::QuotaExceeded { name, quota } => (name, quota).has_type::<(&String, &Quota)>(),
        CatalogError::Refused { reason } => reason.has_type::<&String>(),
        CatalogError::TooSlow { reason } => reason.has_type::<&String>(),
        CatalogError::Internal { reason } => reason.has_type::<&String>(),
        CatalogError::NoSuchBucket | CatalogError::BucketChanging | CatalogError::NoSuchKey | CatalogError::NoSuchVersion | CatalogError::Locked | CatalogError::ConditionFailed | CatalogError::Overtaken | CatalogError::Superseded | CatalogError::NoSuchUpload | CatalogError::InvalidPartOrder => (),
    } }
    { fn f(it: AppendError) -> impl From<CatalogError> { it } }
    { fn f(it: CatalogError) -> impl From<BlobError> + From<CannotDecrypt> + From<DecodeError> + From<EncodeError> + From<EncryptionError> + From<FormatError> + From<ImportError> + From<KvWriteError> + From<LevelNotAllowed> + From<RegistryError> + From<ReplicationError> + From<quorate::catalog::BodyError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: ExactError) -> impl From<CatalogError> { it } }
    { fn f(it: ImportError) -> impl From<CatalogError> { it } }
    { fn f(it: InspectError) -> impl From<CatalogError> { it } }
    { fn f(it: KvWriteError) -> impl From<CatalogError> { it } }
    { fn f(it: PlacementError) -> impl From<CatalogError> { it } }
    { fn f(it: ReplicatorError) -> impl From<CatalogError> { it } }
    { fn f(it: RetireError) -> impl From<CatalogError> { it } }
}
fn catalog_CatalogLimits() {
    fn _shape(it: &CatalogLimits) { let CatalogLimits { inline_max, attached_max, bodies_max } = it; (inline_max, attached_max, bodies_max).has_type::<(&ByteCount, &ByteCount, &usize)>() }
    { fn f(it: CatalogLimits) -> impl Clone + Copy + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_CatalogParts() {
    fn _shape(it: &CatalogParts) { let CatalogParts { coordinator, directory, blobs, heads, classes, limits } = it; (coordinator, directory, blobs, heads, classes, limits).has_type::<(&Coordinator, &Registry, &Blobs, &std::sync::Arc<CatalogWriteHook>, &StorageClasses, &CatalogLimits)>() }
    { fn f(it: CatalogParts) -> impl Send + Sync + Unpin { it } }
}
fn catalog_CatalogWriteHook() {
    { fn f(it: CatalogWriteHook) -> impl Send + Sync + Unpin + WriteHook { it } }
    let _: fn(Rows, std::sync::Arc<NodeContext>, std::sync::Arc<RegistryCache>) -> std::sync::Arc<CatalogWriteHook> = CatalogWriteHook::new;
    let _: fn(&std::sync::Arc<CatalogWriteHook>) -> std::collections::BTreeMap<TableId, std::sync::Arc<dyn WriteHook>> = CatalogWriteHook::by_table;
    fn _aliases(it: &CatalogWriteHook) { it.has_type::<&quorate::catalog::HeadCompanion>(); }
}
fn catalog_ChangeLock() { fn _shape(it: &ChangeLock) { it.has_type::<&(dyn Fn(&ObjectSettings, ObjectLock) -> Result<ObjectLock, CatalogError> + Send + Sync)>(); } }
fn catalog_ChangeSummary() {
    fn _shape(it: &ChangeSummary) { let ChangeSummary { kind, version, size, etag, headers, requester } = it; (kind, version, size, etag, headers, requester).has_type::<(&EventKind, &Option<VersionId>, &u64, &String, &Vec<(String, String)>, &Option<quorate::catalog::Requester>)>() }
    { fn f(it: ChangeSummary) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_Checksum() {
    fn _shape(it: &Checksum) { let Checksum { algorithm, kind, value } = it; (algorithm, kind, value).has_type::<(&ChecksumAlgorithm, &ChecksumKind, &String)>() }
    { fn f(it: Checksum) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_ChecksumAlgorithm() {
    fn _shape(it: &ChecksumAlgorithm) { match it {
        ChecksumAlgorithm::Crc32 | ChecksumAlgorithm::Crc32c | ChecksumAlgorithm::Crc64Nvme | ChecksumAlgorithm::Sha1 | ChecksumAlgorithm::Sha256 | ChecksumAlgorithm::Sha512 | ChecksumAlgorithm::XxHash64 | ChecksumAlgorithm::XxHash3 | ChecksumAlgorithm::XxHash128 | ChecksumAlgorithm::Md5 => (),
    } }
    { fn f(it: ChecksumAlgorithm) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    ChecksumAlgorithm::ALL.has_type::<[ChecksumAlgorithm; 10]>();
    { const fn f(a: ChecksumAlgorithm) -> usize { ChecksumAlgorithm::width(a) } }
    let _: fn(ChecksumAlgorithm, ChecksumKind) -> bool = ChecksumAlgorithm::allows;
}
fn catalog_ChecksumHasher() {
    { fn f(it: ChecksumHasher) -> impl Send + Sync + Unpin { it } }
    let _: fn(ChecksumAlgorithm) -> ChecksumHasher = ChecksumHasher::new;
    let _: fn(&mut ChecksumHasher, &[u8]) = ChecksumHasher::update;
    let _: fn(ChecksumHasher) -> Vec<u8> = ChecksumHasher::finish;
    fn _aliases(it: &ChecksumHasher) { it.has_type::<&quorate::catalog::Summing>(); }
}
fn catalog_ChecksumKind() {
    fn _shape(it: &ChecksumKind) { match it {
        ChecksumKind::FullObject | ChecksumKind::Composite => (),
    } }
    { fn f(it: ChecksumKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_ClassFault() {
    fn _shape(it: &ClassFault) { match it {
        ClassFault::Disputed(f0) => f0.has_type::<&StorageClass>(),
        ClassFault::TooWide { class, code, nodes } => (class, code, nodes).has_type::<(&StorageClass, &Code, &usize)>(),
        ClassFault::ZoneUnsafe { class, code, zone_load, safe } => (class, code, zone_load, safe).has_type::<(&StorageClass, &Code, &usize, &RedundancyScheme)>(),
    } }
    { fn f(it: ClassFault) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    let _: fn(&ClassFault) -> String = ClassFault::remedy;
}
fn catalog_ClassSettings() {
    fn _shape(it: &ClassSettings) { let ClassSettings(f0) = it; f0.has_type::<&std::collections::BTreeMap<StorageClass, RedundancyScheme>>() }
    { fn f(it: ClassSettings) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display { it } }
}
fn catalog_CompletedPart() {
    fn _shape(it: &CompletedPart) { let CompletedPart { number, etag, checksums } = it; (number, etag, checksums).has_type::<(&u16, &String, &Vec<Checksum>)>() }
    { fn f(it: CompletedPart) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &CompletedPart) { it.has_type::<&quorate::catalog::NamedPart>(); }
}
fn catalog_CompletionRequest() {
    fn _shape(it: &CompletionRequest) { let CompletionRequest { parts, checksum, condition, clients_key } = it; (parts, checksum, condition, clients_key).has_type::<(&Vec<CompletedPart>, &Option<ExpectedChecksum>, &WriteCondition, &Option<WrappingKey>)>() }
    { fn f(it: CompletionRequest) -> impl Clone + Default + From<Vec<CompletedPart>> + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &CompletionRequest) { it.has_type::<&quorate::catalog::Completion>(); }
}
fn catalog_CurrentWrite() {
    fn _shape(it: &CurrentWrite) { let CurrentWrite { stamp, seen, object, encrypted } = it; (stamp, seen, object, encrypted).has_type::<(&Stamp, &VersionVector, &Option<(u64, String)>, &Option<MasterKeyRef>)>() }
    { fn f(it: CurrentWrite) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &CurrentWrite) { it.has_type::<&quorate::catalog::StandingWrite>(); }
}
fn catalog_DeletionRequest() {
    fn _shape(it: &DeletionRequest) { let DeletionRequest { version, condition, bypass, seen } = it; (version, condition, bypass, seen).has_type::<(&Option<VersionId>, &WriteCondition, &Bypass, &Option<(VersionName, VersionPosition)>)>() }
    { fn f(it: DeletionRequest) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DeletionRequest) { it.has_type::<&quorate::catalog::Deletion>(); }
}
fn catalog_DeletionResult() {
    fn _shape(it: &DeletionResult) { let DeletionResult { version, is_marker, served } = it; (version, is_marker, served).has_type::<(&Option<VersionId>, &bool, &ServiceLevel)>() }
    { fn f(it: DeletionResult) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DeletionResult) { it.has_type::<&quorate::catalog::Removal>(); }
}
fn catalog_Delivery() {
    fn _supertraits(it: impl Delivery) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Delivery) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Delivery for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn deliver<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: DeliveryRequest<'life1>) -> std::pin::Pin<Box<dyn Future<Output = Result<(), DeliveryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Delivery for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn deliver<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: DeliveryRequest<'life1>) -> std::pin::Pin<Box<dyn Future<Output = Result<(), DeliveryError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
        fn backlog_limit(self: &Self, _: &str) -> Option<BacklogLimit> { any() }
    }
}
fn catalog_DeliveryError() {
    fn _shape(it: &DeliveryError) { match it {
        DeliveryError::Retry(f0) => f0.has_type::<&String>(),
        DeliveryError::Permanent(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: DeliveryError) -> impl Clone + Eq + From<ExactError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn catalog_DeliveryRequest() {
    fn _shape<'a>(it: &DeliveryRequest<'a>) { let DeliveryRequest { bucket, subscription, key, change, version_row } = it; (bucket, subscription, key, change, version_row).has_type::<(&&'a BucketRecord, &&'a Subscription, &&'a Key, &&'a PendingChange, &Option<VersionName>)>() }
    { fn f<'a>(it: DeliveryRequest<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_DeliveryState() {
    { fn f(it: DeliveryState) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&DeliveryState, &BucketRecord, &ObjectRecord) -> Option<ReplicationStatus> = DeliveryState::status;
    let _: fn(&DeliveryState, &Subscription, &ObjectRecord) -> Option<ReplicationStatus> = DeliveryState::status_for;
}
fn catalog_Dependents() {
    fn _shape(it: &Dependents) { let Dependents { objects, versions, uploads, values } = it; (objects, versions, uploads, values).has_type::<(&u64, &u64, &u64, &u64)>() }
    { fn f(it: Dependents) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(Dependents, Dependents) -> Dependents = Dependents::summed_with;
}
fn catalog_Encryption() {
    fn _shape(it: &Encryption) { let Encryption { kept_by, .. } = it; kept_by.has_type::<&MasterKeyRef>() }
    { fn f(it: Encryption) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(Encryption, KmsAttributes) -> Result<Encryption, CatalogError> = Encryption::with_kms_attributes;
    let _: fn(&Encryption) -> Option<&KmsAttributes> = Encryption::kms_attributes;
}
fn catalog_EncryptionError() {
    fn _shape(it: &EncryptionError) { match it {
        EncryptionError::NoSuchKey { name } => name.has_type::<&String>(),
        EncryptionError::Retired(f0) => f0.has_type::<&KeyGeneration>(),
        EncryptionError::NotLoaded(f0) => f0.has_type::<&KeyGeneration>(),
        EncryptionError::Vault { name, error } => (name, error).has_type::<(&String, &KmsError)>(),
        EncryptionError::NeedsClientsKey | EncryptionError::OtherKey | EncryptionError::NoClientsKey => (),
    } }
    { fn f(it: CatalogError) -> impl From<EncryptionError> { it } }
    { fn f(it: EncryptionError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: &EncryptionError) -> bool { EncryptionError::is_transient(a) } }
}
fn catalog_ExpectedAttributes() {
    fn _shape(it: &ExpectedAttributes) { let ExpectedAttributes { etag, size, modified } = it; (etag, size, modified).has_type::<(&Option<String>, &Option<u64>, &Option<i64>)>() }
    { fn f(it: ExpectedAttributes) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ExpectedAttributes) { it.has_type::<&quorate::catalog::Likeness>(); }
}
fn catalog_ExpectedChecksum() {
    fn _shape(it: &ExpectedChecksum) { let ExpectedChecksum { sum, kind } = it; (sum, kind).has_type::<(&Option<(ChecksumAlgorithm, String)>, &Option<ChecksumKind>)>() }
    { fn f(it: ExpectedChecksum) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ExpectedChecksum) { it.has_type::<&quorate::catalog::WholeChecksum>(); }
}
fn catalog_ExtentPlacement() {
    fn _shape(it: &ExtentPlacement) { let ExtentPlacement { extent, owners } = it; (extent, owners).has_type::<(&ExtentRef, &Vec<(NodeId, Share)>)>() }
    { fn f(it: ExtentPlacement) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ExtentPlacement) { it.has_type::<&quorate::catalog::KeptExtent>(); }
}
fn catalog_GarbageCollector() {
    { fn f(it: GarbageCollector) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(&GarbageCollector) -> Worker = GarbageCollector::reference_checker;
}
fn catalog_GcSettings() {
    fn _shape(it: &GcSettings) { let GcSettings { read_grace, read_grace_min, uploads_kept, lifecycle_day } = it; (read_grace, read_grace_min, uploads_kept, lifecycle_day).has_type::<(&std::time::Duration, &std::time::Duration, &std::time::Duration, &std::time::Duration)>() }
    { fn f(it: GcSettings) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &GcSettings) { it.has_type::<&quorate::catalog::CollectionSettings>(); }
}
fn catalog_ImportComparison() {
    fn _shape(it: &ImportComparison) { let ImportComparison { objects, next } = it; (objects, next).has_type::<(&Vec<(bytes::Bytes, OriginObject, ImportState)>, &Option<bytes::Bytes>)>() }
    { fn f(it: ImportComparison) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ImportState() {
    fn _shape(it: &ImportState) { match it {
        ImportState::Missing | ImportState::Settled | ImportState::NewerInOrigin => (),
    } }
    { fn f(it: ImportState) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_InspectError() {
    fn _shape(it: &InspectError) { match it {
        InspectError::Read(f0) => f0.has_type::<&CatalogError>(),
        InspectError::NoReplica => (),
    } }
    { fn f(it: InspectError) -> impl From<CatalogError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn catalog_InspectedPage() {
    fn _shape(it: &InspectedPage) { let InspectedPage { examined, at_risk, incomplete_partitions, next } = it; (examined, at_risk, incomplete_partitions, next).has_type::<(&u64, &Vec<ObjectAtRisk>, &Vec<Partition>, &Option<ShardCursor>)>() }
    { fn f(it: InspectedPage) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_InvalidVersionId() {
    fn _shape(it: &InvalidVersionId) { let InvalidVersionId { given } = it; given.has_type::<&String>() }
    { fn f(it: InvalidVersionId) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn catalog_KV_MEMBER_BYTES_MAX() { quorate::catalog::KV_MEMBER_BYTES_MAX.has_type::<usize>(); }
fn catalog_KV_SET_MEMBERS_MAX() { quorate::catalog::KV_SET_MEMBERS_MAX.has_type::<usize>(); }
fn catalog_KV_VALUE_MAX() { quorate::catalog::KV_VALUE_MAX.has_type::<ByteCount>(); }
fn catalog_KeyCensus() {
    fn _shape(it: &KeyCensus) { let KeyCensus { dependents, gaps } = it; (dependents, gaps).has_type::<(&std::collections::BTreeMap<(KeyGeneration, BucketId), Dependents>, &Vec<String>)>() }
    { fn f(it: KeyCensus) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KeyGeneration() {
    fn _shape(it: &KeyGeneration) { let KeyGeneration { source, name, generation } = it; (source, name, generation).has_type::<(&KeySource, &KeyName, &u32)>() }
    { fn f(it: KeyGeneration) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: KeyName, b: u32) -> KeyGeneration { KeyGeneration::of_cluster(a, b) } }
}
fn catalog_KeyLocation() {
    fn _shape(it: &KeyLocation) { let KeyLocation { token, partition, layout_version, owners, fallbacks } = it; (token, partition, layout_version, owners, fallbacks).has_type::<(&Token, &Partition, &u64, &Vec<(NodeId, ReplicaContents)>, &Vec<NodeId>)>() }
    { fn f(it: KeyLocation) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KeyManagementService() {
    fn _supertraits(it: impl KeyManagementService) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn KeyManagementService) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> KeyManagementService for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn encrypt<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 KeyName, _: &'life2 [u8]) -> std::pin::Pin<Box<dyn Future<Output = Result<String, KmsError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() }
        fn decrypt<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 KeyName, _: &'life2 str) -> std::pin::Pin<Box<dyn Future<Output = Result<Vec<u8>, KmsError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() }
    }
    fn _aliases(it: impl KeyManagementService) -> impl quorate::catalog::OuterKeeper { it }
}
fn catalog_KeyRotation() {
    { fn f<'a>(it: KeyRotation<'a>) -> impl Clone + Copy + Send + Sync + Unpin { it } }
    { async fn f<'i>(a: KeyRotation<'i>, b: Option<std::time::Duration>) -> Result<KeyCensus, CatalogError> { <KeyRotation<'i>>::census(a, b).await } }
    { async fn f<'i>(a: KeyRotation<'i>, b: &KeyName, c: u32, d: WhenInUse) -> Result<KeyCensus, RetireError> { <KeyRotation<'i>>::retire(a, b, c, d).await } }
    { async fn f<'i>(a: KeyRotation<'i>, b: &BucketRecord, c: (bytes::Bytes, Option<VersionId>)) -> Result<RewrapResult, CatalogError> { <KeyRotation<'i>>::rewrap(a, b, c).await } }
}
fn catalog_KeySource() {
    fn _shape(it: &KeySource) { match it {
        KeySource::Cluster | KeySource::Vault => (),
    } }
    { fn f(it: KeySource) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_KmsAttributes() {
    fn _shape(it: &KmsAttributes) { let KmsAttributes { key_id, bucket_key, context } = it; (key_id, bucket_key, context).has_type::<(&Option<String>, &Option<bool>, &Option<String>)>() }
    { fn f(it: KmsAttributes) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: KmsAttributes) -> impl serde::de::DeserializeOwned where KmsAttributes: Default { it } }
}
fn catalog_KmsError() {
    fn _shape(it: &KmsError) { match it {
        KmsError::Unavailable(f0) => f0.has_type::<&String>(),
        KmsError::PermissionDenied { path } => path.has_type::<&String>(),
        KmsError::KeyUnusable(f0) => f0.has_type::<&String>(),
        KmsError::NoSuchKey | KmsError::Sealed | KmsError::TokenRejected => (),
    } }
    { fn f(it: KmsError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: &KmsError) -> bool { KmsError::is_outage(a) } }
    fn _aliases(it: &KmsError) { it.has_type::<&quorate::catalog::KeeperError>(); }
}
fn catalog_KvBase() {
    fn _shape(it: &KvBase) { match it {
        KvBase::Seen(f0) => f0.has_type::<&CausalContext>(),
        KvBase::Anything | KvBase::Nothing => (),
    } }
    { fn f(it: KvBase) -> impl Clone + Eq + From<Option<CausalContext>> + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KvBodyPermit() {
    { fn f<'a>(it: KvBodyPermit<'a>) -> impl Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &KvBodyPermit<'a>) { it.has_type::<&quorate::catalog::KvPlace<'a>>(); }
}
fn catalog_KvChange() {
    fn _shape(it: &KvChange) { match it {
        KvChange::Put { value, content_type } => (value, content_type).has_type::<(&bytes::Bytes, &Option<String>)>(),
        KvChange::Increment(f0) => f0.has_type::<&i64>(),
        KvChange::Members { add, remove } => (add, remove).has_type::<(&std::collections::BTreeSet<String>, &std::collections::BTreeSet<String>)>(),
        KvChange::Delete => (),
    } }
    { fn f(it: KvChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: &KvChange) -> KvType { KvChange::kind(a) } }
}
fn catalog_KvConditions() {
    fn _shape(it: &KvConditions) { let KvConditions { if_match, if_none_match } = it; (if_match, if_none_match).has_type::<(&Option<KvTags>, &Option<KvTags>)>() }
    { fn f(it: KvConditions) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&KvConditions, Option<KvTag>) -> bool = KvConditions::hold_for;
}
fn catalog_KvData() {
    fn _shape(it: &KvData) { match it {
        KvData::Counter(f0) => f0.has_type::<&i64>(),
        KvData::Set(f0) => f0.has_type::<&std::collections::BTreeSet<String>>(),
    } }
    { fn f(it: KvData) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: &KvData) -> KvType { KvData::kind(a) } }
}
fn catalog_KvEntry() {
    fn _shape(it: &KvEntry) { match it {
        KvEntry::Key { key, siblings, bytes, stamp } => (key, siblings, bytes, stamp).has_type::<(&Key, &usize, &u64, &Stamp)>(),
        KvEntry::Prefix(f0) => f0.has_type::<&bytes::Bytes>(),
    } }
    { fn f(it: KvEntry) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KvItem() {
    fn _shape(it: &KvItem) { let KvItem { read, data, content_type, expires, .. } = it; (read, data, content_type, expires).has_type::<(&KvValueRead, &Option<KvData>, &Option<String>, &Option<UnixMillis>)>() }
    { fn f(it: KvItem) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KvPage() {
    fn _shape(it: &KvPage) { let KvPage { entries, next, served } = it; (entries, next, served).has_type::<(&Vec<KvEntry>, &Option<bytes::Bytes>, &ServiceLevel)>() }
    { fn f(it: KvPage) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KvRead() {
    fn _shape(it: &KvRead) { let KvRead { values, deletions, context, served } = it; (values, deletions, context, served).has_type::<(&Vec<KvValueRead>, &usize, &Option<CausalContext>, &ServiceLevel)>() }
    { fn f(it: KvRead) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KvScan() {
    fn _shape(it: &KvScan) { let KvScan { prefix, delimiter, from, max } = it; (prefix, delimiter, from, max).has_type::<(&bytes::Bytes, &Option<bytes::Bytes>, &bytes::Bytes, &usize)>() }
    { fn f(it: KvScan) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KvState() {
    fn _shape(it: &KvState) { let KvState { items, deletions, context, tag, undecryptable, served, .. } = it; (items, deletions, context, tag, undecryptable, served).has_type::<(&Vec<KvItem>, &usize, &Option<CausalContext>, &Option<KvTag>, &Option<EncryptionError>, &ServiceLevel)>() }
    { fn f(it: KvState) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: for<'s> fn(&'s KvState, KvType) -> Option<&'s KvData> = KvState::data;
}
fn catalog_KvStore() {
    { fn f<'a>(it: KvStore<'a>) -> impl Clone + Copy + Send + Sync + Unpin { it } }
    { async fn f<'a>(a: KvStore<'a>, b: &BucketRecord, c: &Key, d: Level) -> Result<KvRead, CatalogError> { <KvStore<'a>>::get(a, b, c, d).await } }
    { async fn f<'a>(a: KvStore<'a>, b: &BucketRecord, c: &Key, d: Level) -> Result<KvState, CatalogError> { <KvStore<'a>>::read(a, b, c, d).await } }
    { async fn f<'a>(a: KvStore<'a>, b: &BucketRecord, c: &Key, d: (Level, KvBase), e: bytes::Bytes) -> Result<KvWriteReceipt, CatalogError> { <KvStore<'a>>::put(a, b, c, d, e).await } }
    { async fn f<'a>(a: KvStore<'a>, b: &BucketRecord, c: &Key, d: (Level, KvBase)) -> Result<KvWriteReceipt, CatalogError> { <KvStore<'a>>::delete(a, b, c, d).await } }
    { async fn f<'a>(a: KvStore<'a>, b: &BucketRecord, c: Level, d: &KvScan) -> Result<KvPage, CatalogError> { <KvStore<'a>>::scan(a, b, c, d).await } }
    { fn f<'a>(a: KvStore<'a>) -> Result<KvBodyPermit<'a>, CatalogError> { <KvStore<'a>>::reserve_body(a) } }
    { async fn f<'i>(a: KvStore<'i>, b: &BucketRecord, c: &Key, d: KvWrite) -> Result<KvState, KvWriteError> { <KvStore<'i>>::write(a, b, c, d).await } }
}
fn catalog_KvTag() {
    fn _shape(it: &KvTag) { let KvTag(f0) = it; f0.has_type::<&u128>() }
    { fn f(it: KvTag) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KvTags() {
    fn _shape(it: &KvTags) { match it {
        KvTags::Listed(f0) => f0.has_type::<&Vec<KvTag>>(),
        KvTags::Any => (),
    } }
    { fn f(it: KvTags) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&KvTags, Option<KvTag>) -> bool = KvTags::matches;
}
fn catalog_KvType() {
    fn _shape(it: &KvType) { match it {
        KvType::Bytes | KvType::Counter | KvType::Set => (),
    } }
    { fn f(it: KvType) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: KvType) -> &'static str { KvType::name(a) } }
}
fn catalog_KvValueRead() {
    fn _shape(it: &KvValueRead) { let KvValueRead { dot, stamp, crc, value } = it; (dot, stamp, crc, value).has_type::<(&Dot, &Stamp, &Crc32c, &bytes::Bytes)>() }
    { fn f(it: KvValueRead) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_KvWrite() {
    fn _shape(it: &KvWrite) { let KvWrite { change, level, base, conditions, ttl, .. } = it; (change, level, base, conditions, ttl).has_type::<(&KvChange, &Level, &KvBase, &KvConditions, &Option<std::time::Duration>)>() }
    { fn f(it: KvWrite) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(KvChange, Level) -> KvWrite = KvWrite::new;
}
fn catalog_KvWriteError() {
    fn _shape(it: &KvWriteError) { match it {
        KvWriteError::Catalog(f0) => f0.has_type::<&CatalogError>(),
        KvWriteError::WrongType { wanted, found } => (wanted, found).has_type::<(&KvType, &KvType)>(),
        KvWriteError::LimitExceeded { reason } => reason.has_type::<&String>(),
        KvWriteError::NotReplicated => (),
    } }
    { fn f(it: CatalogError) -> impl From<KvWriteError> { it } }
    { fn f(it: KvWriteError) -> impl From<CatalogError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn catalog_KvWriteReceipt() {
    fn _shape(it: &KvWriteReceipt) { let KvWriteReceipt { siblings, context, served } = it; (siblings, context, served).has_type::<(&usize, &Option<CausalContext>, &ServiceLevel)>() }
    { fn f(it: KvWriteReceipt) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &KvWriteReceipt) { it.has_type::<&quorate::catalog::KvWritten>(); }
}
fn catalog_LateKey() {
    fn _shape(it: &LateKey) { match it {
        LateKey::Seed(f0) => f0.has_type::<&Salt>(),
        LateKey::Derived(f0) => f0.has_type::<&u32>(),
    } }
    { fn f(it: LateKey) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_LegalHold() {
    fn _shape(it: &LegalHold) { match it {
        LegalHold::On | LegalHold::Off => (),
    } }
    { fn f(it: LegalHold) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_ListEntry() {
    fn _shape(it: &ListEntry) { match it {
        ListEntry::Object(f0) => f0.has_type::<&ObjectRecord>(),
        ListEntry::CommonPrefix(f0) => f0.has_type::<&bytes::Bytes>(),
    } }
    { fn f(it: ListEntry) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ListObjects() {
    fn _shape(it: &ListObjects) { let ListObjects { prefix, delimiter, after, max } = it; (prefix, delimiter, after, max).has_type::<(&bytes::Bytes, &Option<bytes::Bytes>, &bytes::Bytes, &usize)>() }
    { fn f(it: ListObjects) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ListPage() {
    fn _shape(it: &quorate::catalog::ListPage) { let quorate::catalog::ListPage { entries, next, served } = it; (entries, next, served).has_type::<(&Vec<ListEntry>, &Option<bytes::Bytes>, &ServiceLevel)>() }
    { fn f(it: quorate::catalog::ListPage) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ListParts() {
    fn _shape(it: &ListParts) { let ListParts { after, max } = it; (after, max).has_type::<(&u16, &usize)>() }
    { fn f(it: ListParts) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ListUploads() {
    fn _shape(it: &ListUploads) { let ListUploads { prefix, delimiter, after_key, after_upload, max } = it; (prefix, delimiter, after_key, after_upload, max).has_type::<(&bytes::Bytes, &Option<bytes::Bytes>, &bytes::Bytes, &Option<UploadId>, &usize)>() }
    { fn f(it: ListUploads) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ListVersions() {
    fn _shape(it: &ListVersions) { let ListVersions { prefix, delimiter, after_key, after_version, max } = it; (prefix, delimiter, after_key, after_version, max).has_type::<(&bytes::Bytes, &Option<bytes::Bytes>, &bytes::Bytes, &Option<VersionId>, &usize)>() }
    { fn f(it: ListVersions) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ListedVersion() {
    fn _shape(it: &ListedVersion) { let ListedVersion { head, id, is_latest, is_marker, .. } = it; (head, id, is_latest, is_marker).has_type::<(&ObjectRecord, &VersionId, &bool, &bool)>() }
    { fn f(it: ListedVersion) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&ListedVersion, VersionPosition) -> Option<DeletionRequest> = ListedVersion::expiry;
}
fn catalog_LostWrite() {
    fn _shape(it: &LostWrite) { let LostWrite { stamp, dot, size, etag, lost_to, by, noted } = it; (stamp, dot, size, etag, lost_to, by, noted).has_type::<(&Stamp, &Dot, &Option<u64>, &Option<String>, &Stamp, &Option<Dot>, &UnixMillis)>() }
    { fn f(it: LostWrite) -> impl Clone + Eq + Format + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_MasterKeyRef() {
    fn _shape(it: &MasterKeyRef) { match it {
        MasterKeyRef::Cluster { generation } => generation.has_type::<&u32>(),
        MasterKeyRef::Named { name, generation } => (name, generation).has_type::<(&KeyName, &u32)>(),
        MasterKeyRef::Outer { name, encrypted } => (name, encrypted).has_type::<(&KeyName, &String)>(),
        MasterKeyRef::Client => (),
    } }
    { fn f(it: MasterKeyRef) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &MasterKeyRef) { it.has_type::<&quorate::catalog::KeptBy>(); }
}
fn catalog_NewEncryption() {
    fn _shape(it: &NewEncryption) { match it {
        NewEncryption::Named(f0) => f0.has_type::<&Option<KeyName>>(),
        NewEncryption::Client(f0) => f0.has_type::<&WrappingKey>(),
        NewEncryption::Cluster => (),
    } }
    { fn f(it: NewEncryption) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_NewObject() {
    fn _shape(it: &NewObject) { let NewObject { headers, checksum, later_checksum, lock, settings, class, encryption, policy_headers, late_key } = it; (headers, checksum, later_checksum, lock, settings, class, encryption, policy_headers, late_key).has_type::<(&Vec<(String, String)>, &Option<(ChecksumAlgorithm, ChecksumKind)>, &Option<(ChecksumAlgorithm, ChecksumKind)>, &ObjectLock, &ObjectSettings, &Option<StorageClass>, &Option<Box<Encryption>>, &Option<Vec<(String, String)>>, &Option<LateKey>)>() }
    { fn f(it: NewObject) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&NewObject) -> Option<(ChecksumAlgorithm, ChecksumKind)> = NewObject::begun_with;
}
fn catalog_NewPart() {
    fn _shape(it: &NewPart) { let NewPart { number, clients_key } = it; (number, clients_key).has_type::<(&u16, &Option<WrappingKey>)>() }
    { fn f(it: NewPart) -> impl Clone + From<u16> + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ObjectAtRisk() {
    fn _shape(it: &ObjectAtRisk) { let ObjectAtRisk { key, version, size, health } = it; (key, version, size, health).has_type::<(&String, &Option<VersionId>, &u64, &PartHealth)>() }
    { fn f(it: ObjectAtRisk) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ObjectHistory() {
    fn _shape(it: &ObjectHistory) { let ObjectHistory { current, lost, unheard } = it; (current, lost, unheard).has_type::<(&Option<CurrentWrite>, &Vec<LostWrite>, &Vec<NodeId>)>() }
    { fn f(it: ObjectHistory) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_ObjectLock() {
    fn _shape(it: &ObjectLock) { let ObjectLock { retention, hold } = it; (retention, hold).has_type::<(&Option<Retention>, &Option<LegalHold>)>() }
    { fn f(it: ObjectLock) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(ObjectLock, &LockRule, UnixMillis) -> ObjectLock = ObjectLock::under;
    let _: fn(&ObjectLock) -> bool = ObjectLock::is_none;
    let _: fn(ObjectLock, Option<Retention>, Bypass, UnixMillis) -> Result<ObjectLock, CatalogError> = ObjectLock::retained;
}
fn catalog_ObjectReader() {
    fn _shape(it: &ObjectReader) { let ObjectReader { head, served, delivery, .. } = it; (head, served, delivery).has_type::<(&ObjectRecord, &ServiceLevel, &DeliveryState)>() }
    { fn f(it: ObjectReader) -> impl Send + Sync + Unpin { it } }
    let _: fn(&ObjectReader, std::ops::Range<u64>) -> ByteStream = ObjectReader::read;
}
fn catalog_ObjectRecord() {
    fn _shape(it: &ObjectRecord) { let ObjectRecord { key, version, size, modified, etag, headers, checksums, parts, lock, settings, class, encryption } = it; (key, version, size, modified, etag, headers, checksums, parts, lock, settings, class, encryption).has_type::<(&Key, &Option<VersionId>, &u64, &UnixMillis, &String, &Vec<(String, String)>, &Vec<Checksum>, &Vec<PartMetadata>, &ObjectLock, &ObjectSettings, &StorageClass, &Option<Box<Encryption>>)>() }
    { fn f(it: ObjectRecord) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ObjectRecord) { it.has_type::<&quorate::catalog::ObjectHead>(); }
}
fn catalog_ObjectSettings() {
    fn _shape(it: &ObjectSettings) { let ObjectSettings { owner, acl, tags, written } = it; (owner, acl, tags, written).has_type::<(&Option<OwnerId>, &Option<Acl>, &Tags, &Option<UnixMillis>)>() }
    { fn f(it: ObjectSettings) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ObjectSettings) -> impl serde::de::DeserializeOwned where ObjectSettings: Default { it } }
    let _: fn(&ObjectSettings) -> bool = ObjectSettings::is_default;
}
fn catalog_ObjectSettingsChange() { fn _shape(it: &ObjectSettingsChange) { it.has_type::<&(std::sync::Arc<dyn Fn(&ObjectSettings) -> Result<ObjectSettings, CatalogError> + Send + Sync>)>(); } }
fn catalog_Origin() {
    fn _supertraits(it: impl quorate::catalog::Origin) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn quorate::catalog::Origin) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> quorate::catalog::Origin for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn describe<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 BucketRecord, _: &'life2 Key) -> std::pin::Pin<Box<dyn Future<Output = Result<Option<OriginObject>, CatalogError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() }
        fn open<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 BucketRecord, _: &'life2 Key) -> std::pin::Pin<Box<dyn Future<Output = Result<OriginRead, CatalogError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() }
        fn copy<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 BucketRecord, _: &'life2 Key) -> std::pin::Pin<Box<dyn Future<Output = Result<(), CatalogError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() }
        fn list<'life0, 'life1, 'life2, 'async_trait>(self: &'life0 Self, _: &'life1 BucketRecord, _: &'life2 OriginQuery) -> std::pin::Pin<Box<dyn Future<Output = Result<OriginPage, CatalogError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait, 'life2: 'async_trait { any() }
    }
}
fn catalog_OriginEntry() {
    fn _shape(it: &OriginEntry) { let OriginEntry { position, object } = it; (position, object).has_type::<(&bytes::Bytes, &Option<OriginObject>)>() }
    { fn f(it: OriginEntry) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_OriginObject() {
    fn _shape(it: &OriginObject) { let OriginObject { size, etag, modified, headers, tags, checksums, parts, is_encrypted } = it; (size, etag, modified, headers, tags, checksums, parts, is_encrypted).has_type::<(&u64, &String, &UnixMillis, &Vec<(String, String)>, &Tags, &Vec<Checksum>, &Vec<u64>, &bool)>() }
    { fn f(it: OriginObject) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(u64, String, UnixMillis) -> OriginObject = OriginObject::listed;
}
fn catalog_OriginPage() {
    fn _shape(it: &OriginPage) { let OriginPage { entries, end } = it; (entries, end).has_type::<(&Vec<OriginEntry>, &Option<bytes::Bytes>)>() }
    { fn f(it: OriginPage) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_OriginQuery() {
    fn _shape(it: &OriginQuery) { let OriginQuery { prefix, delimiter, after, max } = it; (prefix, delimiter, after, max).has_type::<(&bytes::Bytes, &Option<bytes::Bytes>, &bytes::Bytes, &usize)>() }
    { fn f(it: OriginQuery) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_OriginRead() {
    fn _shape(it: &OriginRead) { match it {
        OriginRead::Remote(f0, f1) => (f0, f1).has_type::<(&OriginObject, &OriginReader)>(),
        OriginRead::Absent | OriginRead::Copied => (),
    } }
    { fn f(it: OriginRead) -> impl Send + Sync + Unpin { it } }
}
fn catalog_OriginReader() { fn _shape(it: &OriginReader) { it.has_type::<&(std::sync::Arc<dyn Fn(std::ops::Range<u64>) -> futures_util::stream::BoxStream<'static, Result<bytes::Bytes, CatalogError>> + Send + Sync>)>(); } }
fn catalog_OverflowPolicy() {
    fn _shape(it: &OverflowPolicy) { match it {
        OverflowPolicy::Block | OverflowPolicy::Drop => (),
    } }
    { fn f(it: OverflowPolicy) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &OverflowPolicy) { it.has_type::<&quorate::registry::OverflowPolicy>(); it.has_type::<&quorate::directory::OverflowPolicy>(); }
}
fn catalog_PackSettings() {
    fn _shape(it: &PackSettings) { let PackSettings { enabled, age, size, repack_below, repack_after } = it; (enabled, age, size, repack_below, repack_after).has_type::<(&bool, &std::time::Duration, &ByteCount, &u32, &std::time::Duration)>() }
    { fn f(it: PackSettings) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_PackingStatus() {
    fn _shape(it: &PackingStatus) { let PackingStatus { packed, pending, wait_reason } = it; (packed, pending, wait_reason).has_type::<(&StorageAmount, &StorageAmount, &Option<String>)>() }
    { fn f(it: PackingStatus) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_PartHealth() {
    fn _shape(it: &PartHealth) { let PartHealth { part, availability, available, wanted } = it; (part, availability, available, wanted).has_type::<(&WeakestPart, &Availability, &usize, &usize)>() }
    { fn f(it: PartHealth) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_PartMetadata() {
    fn _shape(it: &PartMetadata) { let PartMetadata { number, size, .. } = it; (number, size).has_type::<(&u16, &u64)>() }
    { fn f(it: PartMetadata) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { fn f(a: &PartMetadata) -> impl Iterator<Item = &Checksum> { PartMetadata::checksums(a) } }
    fn _aliases(it: &PartMetadata) { it.has_type::<&quorate::catalog::PartFacts>(); }
}
fn catalog_PartSummary() {
    fn _shape(it: &PartSummary) { let PartSummary { number, size, etag, modified, checksums } = it; (number, size, etag, modified, checksums).has_type::<(&u16, &u64, &String, &UnixMillis, &Vec<Checksum>)>() }
    { fn f(it: PartSummary) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_PartsPage() {
    fn _shape(it: &PartsPage) { let PartsPage { upload, parts, truncated, served } = it; (upload, parts, truncated, served).has_type::<(&UploadSummary, &Vec<PartSummary>, &bool, &ServiceLevel)>() }
    { fn f(it: PartsPage) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_PendingChange() {
    fn _shape(it: &PendingChange) { let PendingChange { sequencer, time, summary } = it; (sequencer, time, summary).has_type::<(&u64, &UnixMillis, &ChangeSummary)>() }
    { fn f(it: PendingChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_PendingKey() {
    fn _shape(it: &PendingKey) { let PendingKey { key, oldest } = it; (key, oldest).has_type::<(&Key, &UnixMillis)>() }
    { fn f(it: PendingKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_PurgeCursor() { { fn f(it: PurgeCursor) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } } }
fn catalog_PutReceipt() {
    fn _shape(it: &PutReceipt) { let PutReceipt { head, served } = it; (head, served).has_type::<(&ObjectRecord, &ServiceLevel)>() }
    { fn f(it: PutReceipt) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_RedundancyScheme() {
    fn _shape(it: &RedundancyScheme) { match it {
        RedundancyScheme::Coded(f0) => f0.has_type::<&Code>(),
        RedundancyScheme::Copies => (),
    } }
    { fn f(it: RedundancyScheme) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display + std::str::FromStr<Err = ParseCodeError> { it } }
    fn _aliases(it: &RedundancyScheme) { it.has_type::<&quorate::catalog::Keeping>(); }
}
fn catalog_ReplicaContents() {
    fn _shape(it: &ReplicaContents) { match it {
        ReplicaContents::Object(f0) => f0.has_type::<&Stamp>(),
        ReplicaContents::Deleted(f0) => f0.has_type::<&Stamp>(),
        ReplicaContents::Unknown(f0) => f0.has_type::<&String>(),
        ReplicaContents::Nothing => (),
    } }
    { fn f(it: ReplicaContents) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ReplicaContents) { it.has_type::<&quorate::catalog::OwnerHolds>(); }
}
fn catalog_ReplicationStatus() {
    fn _shape(it: &ReplicationStatus) { match it {
        ReplicationStatus::Completed | ReplicationStatus::Pending | ReplicationStatus::Failed | ReplicationStatus::Replica => (),
    } }
    { fn f(it: ReplicationStatus) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: ReplicationStatus) -> &'static str { ReplicationStatus::name(a) } }
}
fn catalog_Requester() {
    fn _shape(it: &quorate::catalog::Requester) { let quorate::catalog::Requester { principal, address, request_id, user_agent } = it; (principal, address, request_id, user_agent).has_type::<(&String, &String, &String, &String)>() }
    { fn f(it: quorate::catalog::Requester) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: quorate::catalog::Requester) -> impl serde::de::DeserializeOwned where quorate::catalog::Requester: Default { it } }
}
fn catalog_RetireError() {
    fn _shape(it: &RetireError) { match it {
        RetireError::InUse(f0) => f0.has_type::<&KeyCensus>(),
        RetireError::Directory(f0) => f0.has_type::<&RegistryError>(),
        RetireError::Count(f0) => f0.has_type::<&CatalogError>(),
    } }
    { fn f(it: RetireError) -> impl From<CatalogError> + From<RegistryError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn catalog_RewrapResult() {
    fn _shape(it: &RewrapResult) { let RewrapResult { seen, rewrapped, left, next } = it; (seen, rewrapped, left, next).has_type::<(&u64, &u64, &Vec<String>, &Option<(bytes::Bytes, Option<VersionId>)>)>() }
    { fn f(it: RewrapResult) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &RewrapResult) { it.has_type::<&quorate::catalog::Rewrapped>(); }
}
fn catalog_ShardCursor() {
    fn _shape(it: &ShardCursor) { let ShardCursor { is_noncurrent, from } = it; (is_noncurrent, from).has_type::<(&bool, &bytes::Bytes)>() }
    { fn f(it: ShardCursor) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_StorageClasses() {
    { fn f(it: StorageClasses) -> impl Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<dyn Gossip>) -> StorageClasses = StorageClasses::new;
    fn _aliases(it: &StorageClasses) { it.has_type::<&quorate::catalog::Classes>(); }
}
fn catalog_SubscriptionBacklog() {
    fn _shape(it: &SubscriptionBacklog) { let SubscriptionBacklog { bucket, subscription, pending, oldest, error } = it; (bucket, subscription, pending, oldest, error).has_type::<(&BucketId, &SubscriptionId, &u64, &Option<UnixMillis>, &Option<String>)>() }
    { fn f(it: SubscriptionBacklog) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_TargetBacklog() {
    fn _shape(it: &TargetBacklog) { let TargetBacklog { target, purpose, pending, oldest, error } = it; (target, purpose, pending, oldest, error).has_type::<(&String, &Purpose, &u64, &UnixMillis, &Option<String>)>() }
    { fn f(it: TargetBacklog) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn catalog_UploadSummary() {
    fn _shape(it: &UploadSummary) { let UploadSummary { key, upload, initiated, object } = it; (key, upload, initiated, object).has_type::<(&Key, &UploadId, &UnixMillis, &NewObject)>() }
    { fn f(it: UploadSummary) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_Uploads() {
    { fn f<'a>(it: Uploads<'a>) -> impl Clone + Copy + Send + Sync + Unpin { it } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: &Key, d: UploadId) -> Result<ServiceLevel, CatalogError> { <Uploads<'i>>::abort(a, b, c, d).await } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: &Key, d: UploadId, e: CompletionRequest) -> Result<PutReceipt, CatalogError> { <Uploads<'i>>::complete(a, b, c, d, e).await } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: &Key, d: UploadId, e: NewPart, f: &mut dyn BodySource) -> Result<PutReceipt, CatalogError> { <Uploads<'i>>::put_encrypted_part(a, b, c, d, e, f).await } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: &Key, d: UploadId, e: ListParts) -> Result<PartsPage, CatalogError> { <Uploads<'i>>::list_parts(a, b, c, d, e).await } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: &ListUploads) -> Result<UploadsPage, CatalogError> { <Uploads<'i>>::list(a, b, c).await } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: Key, d: NewObject) -> Result<(UploadId, ServiceLevel), CatalogError> { <Uploads<'i>>::create(a, b, c, d).await } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: &Key, d: UploadId) -> Result<UploadSummary, CatalogError> { <Uploads<'i>>::get(a, b, c, d).await } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: &Key, d: UploadId) -> Result<UploadSummary, CatalogError> { <Uploads<'i>>::get_as_created(a, b, c, d).await } }
    { async fn f<'i>(a: Uploads<'i>, b: &BucketRecord, c: &Key, d: UploadId, e: impl Into<NewPart> + Send, f: &mut dyn BodySource) -> Result<PutReceipt, CatalogError> { <Uploads<'i>>::put_part(a, b, c, d, e, f).await } }
}
fn catalog_UploadsPage() {
    fn _shape(it: &UploadsPage) { let UploadsPage { uploads, prefixes, next, served } = it; (uploads, prefixes, next, served).has_type::<(&Vec<UploadSummary>, &Vec<bytes::Bytes>, &Option<(bytes::Bytes, Option<UploadId>)>, &ServiceLevel)>() }
    { fn f(it: UploadsPage) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_VerifiedBody() {
    fn _shape(it: &VerifiedBody) { let VerifiedBody { md5, checksums } = it; (md5, checksums).has_type::<(&BodyMd5, &Vec<Checksum>)>() }
    { fn f(it: VerifiedBody) -> impl Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_VersionEntry() {
    fn _shape(it: &VersionEntry) { match it {
        VersionEntry::Version(f0) => f0.has_type::<&Box<ListedVersion>>(),
        VersionEntry::CommonPrefix(f0) => f0.has_type::<&bytes::Bytes>(),
    } }
    { fn f(it: VersionEntry) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_VersionId() {
    fn _shape(it: &VersionId) { match it {
        VersionId::Named(f0) => f0.has_type::<&VersionName>(),
        VersionId::Null => (),
    } }
    { fn f(it: VersionId) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::str::FromStr<Err = InvalidVersionId> { it } }
}
fn catalog_VersionName() { { fn f(it: VersionName) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } } }
fn catalog_VersionsPage() {
    fn _shape(it: &VersionsPage) { let VersionsPage { entries, next, served } = it; (entries, next, served).has_type::<(&Vec<VersionEntry>, &Option<(bytes::Bytes, Option<VersionId>)>, &ServiceLevel)>() }
    { fn f(it: VersionsPage) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_WeakestPart() {
    fn _shape(it: &WeakestPart) { match it {
        WeakestPart::Metadata | WeakestPart::Replicas | WeakestPart::Fragments => (),
    } }
    { fn f(it: WeakestPart) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_WhenInUse() {
    fn _shape(it: &WhenInUse) { match it {
        WhenInUse::Refuse | WhenInUse::LoseData => (),
    } }
    { fn f(it: WhenInUse) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn catalog_WriteCondition() {
    fn _shape(it: &WriteCondition) { match it {
        WriteCondition::Matches(f0) => f0.has_type::<&Vec<String>>(),
        WriteCondition::Differs(f0) => f0.has_type::<&Vec<String>>(),
        WriteCondition::Like(f0) => f0.has_type::<&ExpectedAttributes>(),
        WriteCondition::Same(f0) => f0.has_type::<&VersionOrder>(),
        WriteCondition::Always | WriteCondition::Absent => (),
    } }
    { fn f(it: WriteCondition) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&WriteCondition) -> bool = WriteCondition::is_always;
}
fn catalog_WriteContext() {
    fn _shape(it: &WriteContext) { let WriteContext { source, kind, requester } = it; (source, kind, requester).has_type::<(&ChangeSource, &Option<EventKind>, &Option<quorate::catalog::Requester>)>() }
    { fn f(it: WriteContext) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(ChangeSource) -> WriteContext = WriteContext::of;
}
fn catalog_import_of() { let _: fn(&BucketRecord) -> Option<&Subscription> = quorate::catalog::import_of; }
fn catalog_is_small_body() { let _: fn(Option<u64>) -> bool = quorate::catalog::is_small_body; }
fn catalog_kv_after_prefix() { let _: fn(&[u8]) -> Option<bytes::Bytes> = quorate::catalog::kv_after_prefix; }
fn catalog_kv_context_scope() { let _: fn(&BucketRecord, &Key) -> Vec<u8> = quorate::catalog::kv_context_scope; }
fn causality_Actor() {
    fn _shape(it: &Actor) { let Actor { node, boot, stint } = it; (node, boot, stint).has_type::<(&NodeId, &u32, &u64)>() }
    { fn f(it: Actor) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
}
fn causality_ActorEpochs() {
    { fn f(it: ActorEpochs) -> impl Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(NodeId, u32) -> ActorEpochs = ActorEpochs::new;
    let _: fn(&ActorEpochs, u64, Option<&VersionVector>) -> Actor = ActorEpochs::actor;
    let _: fn(&ActorEpochs, u64) = ActorEpochs::forget;
    let _: fn(&ActorEpochs) = ActorEpochs::forget_all;
    fn _aliases(it: &ActorEpochs) { it.has_type::<&quorate::causality::Stints>(); }
}
fn causality_CONTEXT_TEXT_MAX() { quorate::causality::CONTEXT_TEXT_MAX.has_type::<usize>(); }
fn causality_CausalContext() {
    fn _shape(it: &CausalContext) { let CausalContext { seen, time } = it; (seen, time).has_type::<(&VersionVector, &HybridTime)>() }
    { fn f(it: CausalContext) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&CausalContext, &[u8]) -> Result<String, ContextTooLong> = CausalContext::encode;
    let _: fn(&str, &[u8]) -> Result<CausalContext, InvalidContext> = CausalContext::decode;
}
fn causality_ClockAhead() {
    fn _shape(it: &ClockAhead) { let ClockAhead { ahead } = it; ahead.has_type::<&std::time::Duration>() }
    { fn f(it: ClockAhead) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn causality_ContextTooLong() {
    fn _shape(it: &ContextTooLong) { let ContextTooLong { actors } = it; actors.has_type::<&usize>() }
    { fn f(it: ContextTooLong) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn causality_Dot() {
    fn _shape(it: &Dot) { let Dot { actor, counter } = it; (actor, counter).has_type::<(&Actor, &u64)>() }
    { fn f(it: Dot) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
}
fn causality_HybridClock() {
    { fn f(it: HybridClock) -> impl Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: HybridTime, b: std::time::Duration) -> HybridClock { HybridClock::new(a, b) } }
    let _: fn(&mut HybridClock, u64) -> HybridTime = HybridClock::tick;
    let _: fn(&mut HybridClock, u64, HybridTime) -> HybridTime = HybridClock::tick_above;
    let _: fn(&mut HybridClock, u64, HybridTime) -> Result<(), ClockAhead> = HybridClock::observe;
    { const fn f(a: &HybridClock) -> HybridTime { HybridClock::last(a) } }
}
fn causality_HybridTime() {
    fn _shape(it: &HybridTime) { let HybridTime(f0) = it; f0.has_type::<&u64>() }
    { fn f(it: HybridTime) -> impl Clone + Copy + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    { const fn f(a: u64) -> HybridTime { HybridTime::from_millis(a) } }
    { const fn f(a: HybridTime) -> u64 { HybridTime::millis(a) } }
}
fn causality_InvalidContext() {
    fn _shape(it: &InvalidContext) { match it {
        InvalidContext::Newer(f0) => f0.has_type::<&u8>(),
        InvalidContext::TooLong | InvalidContext::Foreign => (),
    } }
    { fn f(it: InvalidContext) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn causality_Siblings() {
    { fn f<T: Clone>(it: Siblings<T>) -> impl Clone { it } }
    { fn f<T: Eq>(it: Siblings<T>) -> impl Eq { it } }
    { fn f<T: PartialEq>(it: Siblings<T>) -> impl PartialEq { it } }
    { fn f<T: std::fmt::Debug>(it: Siblings<T>) -> impl std::fmt::Debug { it } }
    { fn f<T>(it: Siblings<T>) -> impl Default + Unpin { it } }
    { fn f<T>(it: Siblings<T>) -> impl Send where T: Send { it } }
    { fn f<T>(it: Siblings<T>) -> impl Sync where T: Sync { it } }
    { fn f<T>(a: impl IntoIterator<Item = (Dot, T)>, b: VersionVector) -> Siblings<T> { <Siblings<T>>::new(a, b) } }
    { fn f<T>(a: &mut Siblings<T>, b: &VersionVector, c: Dot, d: T) { <Siblings<T>>::write(a, b, c, d) } }
    { fn f<T>(a: Siblings<T>, b: Siblings<T>) -> Siblings<T> { <Siblings<T>>::merge(a, b) } }
    { fn f<'s, T>(a: &'s Siblings<T>) -> impl Iterator<Item = (Dot, &'s T)> { <Siblings<T>>::iter(a) } }
    { fn f<T>(a: &Siblings<T>) -> usize { <Siblings<T>>::len(a) } }
    { fn f<T>(a: &Siblings<T>) -> bool { <Siblings<T>>::is_empty(a) } }
    { const fn f<'s, T>(a: &'s Siblings<T>) -> &'s VersionVector { <Siblings<T>>::seen(a) } }
    { fn f<T>(a: Siblings<T>) -> (std::collections::BTreeMap<Dot, T>, VersionVector) { <Siblings<T>>::into_parts(a) } }
}
fn causality_Stamp() {
    fn _shape(it: &Stamp) { let Stamp { time, node } = it; (time, node).has_type::<(&HybridTime, &NodeId)>() }
    { fn f(it: Stamp) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
}
fn causality_VersionVector() {
    { fn f(it: Vec<(Actor, u64)>) -> impl From<VersionVector> { it } }
    { fn f(it: VersionVector) -> impl Clone + Default + Eq + From<Vec<(Actor, u64)>> + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&VersionVector, Dot) -> bool = VersionVector::contains;
    let _: fn(&VersionVector, Actor) -> u64 = VersionVector::counter;
    let _: fn(&mut VersionVector, Dot) = VersionVector::add;
    let _: fn(&mut VersionVector, &VersionVector) = VersionVector::merge;
    { fn f(a: &VersionVector) -> impl Iterator<Item = (Actor, u64)> + '_ { VersionVector::iter(a) } }
    let _: fn(&VersionVector) -> usize = VersionVector::len;
    let _: fn(&VersionVector) -> bool = VersionVector::is_empty;
}
fn cipher_Body() {
    fn _shape(it: &Body) { let Body { size, salt } = it; (size, salt).has_type::<(&u64, &Salt)>() }
    { fn f(it: Body) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn cipher_CannotDecrypt() {
    fn _shape(it: &CannotDecrypt) { let CannotDecrypt = it; () }
    { fn f(it: CannotDecrypt) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: CatalogError) -> impl From<CannotDecrypt> { it } }
}
fn cipher_Decryptor() {
    { fn f(it: Decryptor) -> impl Send + Sync + Unpin { it } }
    let _: fn(ObjectKey, Vec<Body>, std::ops::Range<u64>) -> Result<(Decryptor, std::ops::Range<u64>), CannotDecrypt> = Decryptor::new;
    let _: fn(&mut Decryptor, &mut bytes::Bytes) -> Result<Option<bytes::Bytes>, CannotDecrypt> = Decryptor::push;
    { const fn f(a: &Decryptor) -> bool { Decryptor::is_done(a) } }
}
fn cipher_Encryptor() {
    { fn f(it: Encryptor) -> impl Send + Sync + Unpin { it } }
    let _: fn(&ObjectKey, Salt) -> Result<Encryptor, CannotDecrypt> = Encryptor::new;
    let _: fn(&mut Encryptor, &mut bytes::Bytes) -> Result<Option<bytes::Bytes>, CannotDecrypt> = Encryptor::push;
    let _: fn(Encryptor) -> Result<bytes::Bytes, CannotDecrypt> = Encryptor::finish;
}
fn cipher_ObjectKey() {
    { fn f(it: ObjectKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: [u8; 32]) -> ObjectKey { ObjectKey::new(a) } }
    let _: fn(&ObjectKey, &[u8; 16]) -> Result<[u8; 16], CannotDecrypt> = ObjectKey::tag;
    let _: fn(&ObjectKey, &[u8]) -> Result<[u8; 16], CannotDecrypt> = ObjectKey::context_mac;
}
fn cipher_SALT_BYTES() { quorate::cipher::SALT_BYTES.has_type::<usize>(); }
fn cipher_Salt() {
    { fn f(it: Salt) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: [u8; 16]) -> Salt { Salt::new(a) } }
    let _: fn(&[u8]) -> Result<Salt, CannotDecrypt> = Salt::of_wrapped;
}
fn cipher_WRAPPING_BYTES() { quorate::cipher::WRAPPING_BYTES.has_type::<u32>(); }
fn cipher_WrappingKey() {
    { fn f(it: WrappingKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: [u8; 32]) -> WrappingKey { WrappingKey::new(a) } }
    let _: fn(&WrappingKey, &[u8], &[u8], Salt) -> Result<Vec<u8>, CannotDecrypt> = WrappingKey::wrap;
    let _: fn(&WrappingKey, &[u8], &[u8]) -> Result<Vec<u8>, CannotDecrypt> = WrappingKey::unwrap;
    let _: fn(&WrappingKey, Salt, &[u8]) -> Result<ObjectKey, CannotDecrypt> = WrappingKey::derive_key;
    let _: fn(&WrappingKey, &ObjectKey, &[u8], Salt) -> Result<Vec<u8>, CannotDecrypt> = WrappingKey::wrap_key;
    let _: fn(&WrappingKey, &[u8], &[u8]) -> Result<ObjectKey, CannotDecrypt> = WrappingKey::unwrap_key;
}
fn cipher_encrypt_body() {
    let _: fn(&ObjectKey, Salt, &[u8]) -> Result<bytes::Bytes, CannotDecrypt> = quorate::cipher::encrypt_body;
    let _ = [quorate::cipher::encrypt_body, quorate::cipher::encrypt_whole];
}
fn cipher_plaintext_capacity() {
    { const fn f(a: u64) -> u64 { quorate::cipher::plaintext_capacity(a) } }
    let _ = [quorate::cipher::plaintext_capacity, quorate::cipher::text_room];
}
fn cipher_stored_length() { { const fn f(a: u64) -> u64 { quorate::cipher::stored_length(a) } } }
fn cli_run() { let _: fn() -> std::process::ExitCode = quorate::cli::run; }
fn client_Authorization() {
    fn _shape(it: &Authorization) { match it {
        Authorization::Token(f0) => f0.has_type::<&String>(),
        Authorization::Signature(f0) => f0.has_type::<&Signer>(),
        Authorization::Nobody => (),
    } }
    { fn f(it: Authorization) -> impl Send + Sync + Unpin { it } }
}
fn client_Client() {
    { fn f<B>(it: Client<B>) -> impl Unpin { it } }
    { fn f<B>(it: Client<B>) -> impl Send + Sync where B: Send { it } }
    { fn f<B>(a: Authorization, b: &Trust, c: std::sync::Arc<dyn Clock>, d: std::time::Duration) -> Result<Client<B>, TrustError> where B: http_body::Body + Send + Unpin + 'static, B::Data: Send, B::Error: Into<Box<dyn std::error::Error + Send + Sync>> { <Client<B>>::new(a, b, c, d) } }
    { fn f<B>(a: Client<B>, b: std::time::Duration) -> Client<B> where B: http_body::Body + Send + Unpin + 'static, B::Data: Send, B::Error: Into<Box<dyn std::error::Error + Send + Sync>> { <Client<B>>::patient(a, b) } }
    { async fn f<B>(a: &Client<B>, b: &Endpoint, c: ClientRequest<B>) -> Result<HttpResponse, TransportError> where B: http_body::Body + Send + Unpin + 'static, B::Data: Send, B::Error: Into<Box<dyn std::error::Error + Send + Sync>> { <Client<B>>::ask(a, b, c).await } }
    { async fn f<B>(a: &Client<B>, b: &Endpoint, c: ClientRequest<B>) -> Result<http::Response<hyper::body::Incoming>, TransportError> where B: http_body::Body + Send + Unpin + 'static, B::Data: Send, B::Error: Into<Box<dyn std::error::Error + Send + Sync>> { <Client<B>>::send(a, b, c).await } }
}
fn client_ClientRequest() {
    fn _shape<B>(it: &ClientRequest<B>) { let ClientRequest { method, target, headers, body } = it; (method, target, headers, body).has_type::<(&http::Method, &String, &Vec<(&'static str, String)>, &B)>() }
    { fn f<B: Clone>(it: ClientRequest<B>) -> impl Clone { it } }
    { fn f<B: Default>(it: ClientRequest<B>) -> impl Default { it } }
    { fn f<B: std::fmt::Debug>(it: ClientRequest<B>) -> impl std::fmt::Debug { it } }
    { fn f<B>(it: ClientRequest<B>) -> impl Send where B: Send { it } }
    { fn f<B>(it: ClientRequest<B>) -> impl Sync where B: Sync { it } }
    { fn f<B>(it: ClientRequest<B>) -> impl Unpin where B: Unpin { it } }
    fn _aliases<B>(it: &ClientRequest<B>) { it.has_type::<&quorate::client::Call<B>>(); }
}
fn client_Condition() {
    fn _shape<'a>(it: &Condition<'a>) { match it {
        Condition::Matches(f0) => f0.has_type::<&&'a str>(),
        Condition::Differs(f0) => f0.has_type::<&&'a str>(),
        Condition::None | Condition::Absent => (),
    } }
    { fn f<'a>(it: Condition<'a>) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f<'i>(a: Condition<'i>) -> Option<(&'static str, String)> { <Condition<'i>>::header(a) } }
}
fn client_Credentials() {
    fn _shape(it: &Credentials) { let Credentials { access_key_id, secret_access_key, region } = it; (access_key_id, secret_access_key, region).has_type::<(&String, &String, &String)>() }
    { fn f(it: Credentials) -> impl Clone + Send + Sync + Unpin { it } }
}
fn client_Endpoint() {
    { fn f(it: Endpoint) -> impl Clone + Eq + From<std::net::SocketAddr> + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display { it } }
    let _: fn(&http::Uri) -> Option<Endpoint> = Endpoint::of;
    let _: fn(&Endpoint) -> bool = Endpoint::is_encrypted;
}
fn client_HttpResponse() {
    fn _shape(it: &HttpResponse) { let HttpResponse { status, headers, body } = it; (status, headers, body).has_type::<(&http::StatusCode, &http::HeaderMap, &bytes::Bytes)>() }
    { fn f(it: HttpResponse) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    { async fn f(a: http::Response<hyper::body::Incoming>) -> Result<HttpResponse, TransportError> { HttpResponse::of(a).await } }
    let _: fn(&HttpResponse, &str) -> Option<String> = HttpResponse::header;
    let _: fn(&HttpResponse, &str) -> Vec<String> = HttpResponse::elements;
    let _: fn(&HttpResponse) -> String = HttpResponse::kind;
    fn _aliases(it: &HttpResponse) { it.has_type::<&quorate::client::Answer>(); }
}
fn client_KvPrecondition() {
    fn _shape<'a>(it: &KvPrecondition<'a>) { match it {
        KvPrecondition::Seen(f0) => f0.has_type::<&&'a str>(),
        KvPrecondition::Anything | KvPrecondition::Nothing => (),
    } }
    { fn f<'a>(it: KvPrecondition<'a>) -> impl Clone + Copy + Eq + From<Option<&'a str>> + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f<'i>(a: KvPrecondition<'i>) -> Option<(&'static str, String)> { <KvPrecondition<'i>>::header(a) } }
    fn _aliases<'a>(it: &KvPrecondition<'a>) { it.has_type::<&quorate::client::Base<'a>>(); }
}
fn client_Signer() {
    { fn f(it: Signer) -> impl Send + Sync + Unpin { it } }
    let _: fn(Credentials) -> Signer = Signer::new;
    let _: fn(Signer, Option<String>) -> Signer = Signer::with_session_token;
}
fn client_TransportError() {
    fn _shape(it: &TransportError) { match it {
        TransportError::Odd(f0) => f0.has_type::<&String>(),
        TransportError::Unreached(f0) => f0.has_type::<&String>(),
        TransportError::BrokenOff(f0) => f0.has_type::<&String>(),
        TransportError::CutShort(f0) => f0.has_type::<&String>(),
        TransportError::TooLate(f0) => f0.has_type::<&std::time::Duration>(),
    } }
    { fn f(it: RemoteError) -> impl From<TransportError> { it } }
    { fn f(it: TransportError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: &TransportError) -> bool { TransportError::is_unsent(a) } }
    fn _aliases(it: &TransportError) { it.has_type::<&quorate::client::Silence>(); }
}
fn client_Trust() {
    fn _shape(it: &Trust) { match it {
        Trust::File(f0) => f0.has_type::<&std::path::PathBuf>(),
        Trust::System | Trust::Anyone | Trust::Nobody => (),
    } }
    { fn f(it: Trust) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn client_TrustError() {
    fn _shape(it: &TrustError) { match it {
        TrustError::System(f0) => f0.has_type::<&std::io::Error>(),
        TrustError::File { file, problem } => (file, problem).has_type::<(&std::path::PathBuf, &String)>(),
        TrustError::Library(f0) => f0.has_type::<&rustls::Error>(),
    } }
    { fn f(it: TrustError) -> impl From<rustls::Error> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn client_elements() { let _: fn(&str, &str) -> Vec<String> = quorate::client::elements; }
fn client_encode_component() {
    let _: fn(&str) -> String = quorate::client::encode_component;
    let _ = [quorate::client::encode_component, quorate::client::encoded];
}
fn client_target() { let _: fn(&str, &[(&str, &str)]) -> String = quorate::client::target; }
fn client_outbound_BodyError() { fn _shape(it: &quorate::client::outbound::BodyError) { it.has_type::<&(Box<dyn std::error::Error + Send + Sync>)>(); } }
fn client_outbound_Connector() {
    fn _supertraits(it: impl Connector) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Connector) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Connector for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn outbound(self: &Self, _: Option<&str>) -> Result<std::sync::Arc<dyn Outbound>, InvalidCa> { any() }
    }
}
fn client_outbound_DEFAULT_STALL_TIMEOUT() { quorate::client::outbound::DEFAULT_STALL_TIMEOUT.has_type::<std::time::Duration>(); }
fn client_outbound_HyperConnector() {
    { fn f(it: HyperConnector) -> impl Connector + Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<dyn Clock>) -> HyperConnector = HyperConnector::new;
}
fn client_outbound_InvalidCa() {
    fn _shape(it: &InvalidCa) { let InvalidCa(f0) = it; f0.has_type::<&String>() }
    { fn f(it: InvalidCa) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn client_outbound_Outbound() {
    fn _supertraits(it: impl Outbound) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Outbound) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Outbound for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn send<'life0, 'async_trait>(self: &'life0 Self, _: http::Request<OutboundBody>) -> std::pin::Pin<Box<dyn Future<Output = Result<http::Response<OutboundBody>, TransportError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
    }
}
fn client_outbound_OutboundBody() { fn _shape(it: &OutboundBody) { it.has_type::<&(http_body_util::combinators::UnsyncBoxBody<bytes::Bytes, quorate::client::outbound::BodyError>)>(); } }
fn client_outbound_StallTimeout() {
    fn _shape(it: &StallTimeout) { let StallTimeout(f0) = it; f0.has_type::<&std::time::Duration>() }
    { fn f(it: StallTimeout) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn client_outbound_boxed_body() { { fn f<B>(a: B) -> OutboundBody where B: http_body::Body<Data = bytes::Bytes> + Send + 'static, B::Error: Into<quorate::client::outbound::BodyError> { quorate::client::outbound::boxed_body::<B>(a) } } }
fn client_outbound_empty_body() { let _: fn() -> OutboundBody = quorate::client::outbound::empty_body; }
fn client_outbound_full_body() { { fn f(a: impl Into<bytes::Bytes>) -> OutboundBody { quorate::client::outbound::full_body(a) } } }
fn client_outbound_read_body() { { async fn f(a: OutboundBody, b: usize) -> Result<bytes::Bytes, TransportError> { quorate::client::outbound::read_body(a, b).await } } }
fn client_outbound_stream_body() { { fn f<S, E>(a: S) -> OutboundBody where S: futures_util::stream::Stream<Item = Result<bytes::Bytes, E>> + Send + 'static, E: Into<quorate::client::outbound::BodyError> + 'static { quorate::client::outbound::stream_body::<S, E>(a) } } }
fn client_outbound_tls_config() { let _: fn(Option<&str>) -> Result<rustls::ClientConfig, InvalidCa> = quorate::client::outbound::tls_config; }
fn client_s3_ListQuery() {
    fn _shape<'a>(it: &quorate::client::s3::ListQuery<'a>) { let quorate::client::s3::ListQuery { prefix, delimiter, start_after, continuation, max_keys } = it; (prefix, delimiter, start_after, continuation, max_keys).has_type::<(&&'a str, &Option<&'a str>, &Option<&'a str>, &Option<&'a str>, &Option<usize>)>() }
    { fn f<'a>(it: quorate::client::s3::ListQuery<'a>) -> impl Clone + Copy + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn client_s3_ObjectPage() {
    fn _shape(it: &ObjectPage) { let ObjectPage { objects, common_prefixes, next } = it; (objects, common_prefixes, next).has_type::<(&Vec<RemoteObject>, &Vec<String>, &Option<String>)>() }
    { fn f(it: ObjectPage) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn client_s3_RemoteError() {
    fn _shape(it: &RemoteError) { match it {
        RemoteError::Transport(f0) => f0.has_type::<&TransportError>(),
        RemoteError::Rejected { status, code, message } => (status, code, message).has_type::<(&u16, &String, &String)>(),
        RemoteError::Malformed(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: ImportError) -> impl From<RemoteError> { it } }
    { fn f(it: RemoteError) -> impl Clone + Eq + From<TransportError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: &RemoteError) -> Option<u16> { RemoteError::status(a) } }
    let _: fn(&RemoteError) -> &str = RemoteError::code;
    let _: fn(&RemoteError) -> bool = RemoteError::is_missing_object;
    let _: fn(&RemoteError) -> bool = RemoteError::is_retryable;
}
fn client_s3_RemoteHead() {
    fn _shape(it: &RemoteHead) { let RemoteHead { size, etag, last_modified, version_id, headers } = it; (size, etag, last_modified, version_id, headers).has_type::<(&u64, &String, &Option<UnixMillis>, &Option<String>, &http::HeaderMap)>() }
    { fn f(it: RemoteHead) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(http::HeaderMap) -> Result<RemoteHead, RemoteError> = RemoteHead::of;
    let _: for<'s> fn(&'s RemoteHead, &str) -> Option<&'s str> = RemoteHead::header;
}
fn client_s3_RemoteObject() {
    fn _shape(it: &RemoteObject) { let RemoteObject { key, size, etag, last_modified, storage_class } = it; (key, size, etag, last_modified, storage_class).has_type::<(&String, &u64, &String, &UnixMillis, &Option<String>)>() }
    { fn f(it: RemoteObject) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn client_s3_RemotePart() {
    fn _shape(it: &RemotePart) { let RemotePart { number, etag, size } = it; (number, etag, size).has_type::<(&u32, &String, &u64)>() }
    { fn f(it: RemotePart) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn client_s3_RemoteVersion() {
    fn _shape(it: &RemoteVersion) { let RemoteVersion { object, version_id, is_latest, is_delete_marker } = it; (object, version_id, is_latest, is_delete_marker).has_type::<(&RemoteObject, &String, &bool, &bool)>() }
    { fn f(it: RemoteVersion) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn client_s3_S3Client() {
    { fn f(it: S3Client) -> impl Clone + Send + Sync + Unpin { it } }
    { async fn f(a: &S3Client, b: quorate::client::s3::ListQuery<'_>) -> Result<ObjectPage, RemoteError> { S3Client::list_objects(a, b).await } }
    { async fn f(a: &S3Client, b: &str, c: Option<&(String, String)>) -> Result<VersionPage, RemoteError> { S3Client::list_versions(a, b, c).await } }
    { async fn f(a: &S3Client) -> Result<http::HeaderMap, RemoteError> { S3Client::head_bucket(a).await } }
    { async fn f(a: &S3Client, b: &str, c: Option<&str>) -> Result<Option<RemoteHead>, RemoteError> { S3Client::head_object(a, b, c).await } }
    { async fn f(a: &S3Client, b: &str, c: Option<std::ops::Range<u64>>, d: http::HeaderMap) -> Result<Option<(RemoteHead, OutboundBody)>, RemoteError> { S3Client::get_object(a, b, c, d).await } }
    { async fn f(a: &S3Client, b: &str, c: http::HeaderMap, d: OutboundBody, e: u64) -> Result<Written, RemoteError> { S3Client::put_object(a, b, c, d, e).await } }
    { async fn f(a: &S3Client, b: &str, c: Option<&str>) -> Result<Written, RemoteError> { S3Client::delete_object(a, b, c).await } }
    { async fn f(a: &S3Client, b: &str, c: http::HeaderMap) -> Result<String, RemoteError> { S3Client::create_upload(a, b, c).await } }
    { async fn f(a: &S3Client, b: &str, c: (&str, u32), d: http::HeaderMap, e: OutboundBody, f: u64) -> Result<RemotePart, RemoteError> { S3Client::upload_part(a, b, c, d, e, f).await } }
    { async fn f(a: &S3Client, b: &str, c: &str) -> Result<Vec<RemotePart>, RemoteError> { S3Client::list_parts(a, b, c).await } }
    { async fn f(a: &S3Client, b: &str, c: &str, d: &[RemotePart], e: http::HeaderMap) -> Result<Written, RemoteError> { S3Client::complete_upload(a, b, c, d, e).await } }
    { async fn f(a: &S3Client, b: &str, c: &str) -> Result<(), RemoteError> { S3Client::abort_upload(a, b, c).await } }
    { async fn f(a: &S3Client, b: &str, c: Option<&str>) -> Result<Vec<(String, String)>, RemoteError> { S3Client::get_tags(a, b, c).await } }
    { async fn f(a: &S3Client, b: &str, c: Option<&str>, d: &[(String, String)]) -> Result<(), RemoteError> { S3Client::put_tags(a, b, c, d).await } }
    let _: fn(std::sync::Arc<dyn Outbound>, std::sync::Arc<dyn Clock>, Endpoint, &str, Credentials) -> S3Client = S3Client::new;
    let _: fn(S3Client, http::HeaderMap) -> S3Client = S3Client::with_headers;
    let _: fn(&S3Client) -> &str = S3Client::bucket;
    { const fn f(a: &S3Client) -> &Endpoint { S3Client::endpoint(a) } }
    let _: fn(&S3Client) -> bool = S3Client::is_confidential;
    { async fn f(a: &S3Client, b: S3Request) -> Result<http::Response<OutboundBody>, RemoteError> { S3Client::send_unchecked(a, b).await } }
    { async fn f(a: &S3Client, b: S3Request) -> Result<http::Response<OutboundBody>, RemoteError> { S3Client::send(a, b).await } }
    { async fn f(a: &S3Client, b: S3Request) -> Result<http::HeaderMap, RemoteError> { S3Client::execute(a, b).await } }
    { async fn f(a: &S3Client, b: S3Request, c: &str) -> Result<(http::HeaderMap, XmlElement), RemoteError> { S3Client::document(a, b, c).await } }
    { async fn f(a: &S3Client, b: http::Response<OutboundBody>) -> RemoteError { S3Client::rejection(a, b).await } }
}
fn client_s3_S3Request() {
    fn _shape(it: &S3Request) { let S3Request { method, key, query, headers, .. } = it; (method, key, query, headers).has_type::<(&http::Method, &String, &Vec<(String, String)>, &http::HeaderMap)>() }
    { fn f(it: S3Request) -> impl Send + Unpin { it } }
    let _: fn(http::Method, &str) -> S3Request = S3Request::new;
    let _: fn(http::Method) -> S3Request = S3Request::bucket;
    let _: fn(S3Request, &str, &str) -> S3Request = S3Request::query;
    let _: fn(S3Request, &str, Option<&str>) -> S3Request = S3Request::optional_query;
    { fn f(a: S3Request, b: &str, c: impl AsRef<[u8]>) -> S3Request { S3Request::header(a, b, c) } }
    let _: fn(S3Request, http::HeaderMap) -> S3Request = S3Request::headers;
    let _: fn(S3Request, OutboundBody, u64) -> S3Request = S3Request::body;
    { fn f(a: S3Request, b: impl Into<bytes::Bytes>) -> S3Request { S3Request::bytes(a, b) } }
    let _: fn(S3Request, std::time::Duration) -> S3Request = S3Request::stall_timeout;
}
fn client_s3_VersionPage() {
    fn _shape(it: &VersionPage) { let VersionPage { versions, next } = it; (versions, next).has_type::<(&Vec<RemoteVersion>, &Option<(String, String)>)>() }
    { fn f(it: VersionPage) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn client_s3_Written() {
    fn _shape(it: &Written) { let Written { etag, version_id } = it; (etag, version_id).has_type::<(&String, &Option<String>)>() }
    { fn f(it: Written) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&http::HeaderMap) -> Written = Written::of;
}
fn client_s3_XmlElement() {
    fn _shape(it: &XmlElement) { let XmlElement { name, text, children } = it; (name, text, children).has_type::<(&String, &String, &Vec<XmlElement>)>() }
    { fn f(it: XmlElement) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&[u8]) -> Result<XmlElement, RemoteError> = XmlElement::parse;
    { fn f<'a>(a: &'a XmlElement, b: &'a str) -> impl Iterator<Item = &'a XmlElement> { XmlElement::all(a, b) } }
    let _: for<'s> fn(&'s XmlElement, &str) -> Option<&'s str> = XmlElement::text_of;
    let _: for<'s> fn(&'s XmlElement, &str) -> Result<&'s str, RemoteError> = XmlElement::required;
}
fn client_s3_content_md5() { let _: fn(&[u8; 16]) -> String = quorate::client::s3::content_md5; }
fn codec_Crc32c() {
    fn _shape(it: &Crc32c) { let Crc32c(f0) = it; f0.has_type::<&u32>() }
    { fn f(it: Crc32c) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    let _: fn(&[u8]) -> Crc32c = Crc32c::of;
    let _: fn(Crc32c, &[u8]) -> bool = Crc32c::matches;
}
fn codec_DecodeError() {
    fn _shape(it: &DecodeError) { match it {
        DecodeError::Malformed { type_name, length, source } => (type_name, length, source).has_type::<(&&'static str, &usize, &rmp_serde::decode::Error)>(),
        DecodeError::Trailing { type_name, trailing } => (type_name, trailing).has_type::<(&&'static str, &usize)>(),
    } }
    { fn f(it: CatalogError) -> impl From<DecodeError> { it } }
    { fn f(it: DecodeError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: RegistryError) -> impl From<DecodeError> { it } }
    { fn f(it: SiteError) -> impl From<DecodeError> { it } }
}
fn codec_DeltaError() {
    fn _shape(it: &DeltaError) { match it {
        DeltaError::TooLong { length, limit } => (length, limit).has_type::<(&usize, &usize)>(),
        DeltaError::Malformed | DeltaError::OutsideBase => (),
    } }
    { fn f(it: DeltaError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn codec_EncodeError() {
    fn _shape(it: &EncodeError) { let EncodeError { type_name, source } = it; (type_name, source).has_type::<(&&'static str, &rmp_serde::encode::Error)>() }
    { fn f(it: CatalogError) -> impl From<EncodeError> { it } }
    { fn f(it: EncodeError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: RegistryError) -> impl From<EncodeError> { it } }
    { fn f(it: SiteError) -> impl From<EncodeError> { it } }
}
fn codec_Field() {
    fn _shape<'a>(it: &Field<'a>) { let Field { before, value, after } = it; (before, value, after).has_type::<(&&'a [u8], &&'a [u8], &&'a [u8])>() }
    { fn f<'a>(it: Field<'a>) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f<'a, T: Format>(a: &'a [u8], b: &str) -> Option<Field<'a>> { <Field<'a>>::of::<T>(a, b) } }
    { fn f<'a>(a: &Field<'a>, b: &[u8]) -> Vec<u8> { <Field<'a>>::with(a, b) } }
}
fn codec_Format() {
    fn _supertraits(it: impl Format) -> impl serde::Serialize + serde::de::DeserializeOwned { it }
    struct OnlyRequired<T>(T);
    impl<AnyState> Format for OnlyRequired<(AnyState,)> where Self: serde::Serialize + serde::de::DeserializeOwned {
        const NAME: &'static str = any();
        const NUMBER: u16 = any();
    }
    struct AllItems<T>(T);
    impl<AnyState> Format for AllItems<(AnyState,)> where Self: serde::Serialize + serde::de::DeserializeOwned {
        const NAME: &'static str = any();
        const NUMBER: u16 = any();
        const NEWEST: u16 = any();
        fn number(self: &Self) -> u16 { any() }
        fn decode_older(_: u16, _: &[u8]) -> Result<Self, FormatError> { any() }
    }
}
fn codec_FormatError() {
    fn _shape(it: &FormatError) { match it {
        FormatError::Short { name, length } => (name, length).has_type::<(&&'static str, &usize)>(),
        FormatError::Unknown { name, number, newest } => (name, number, newest).has_type::<(&&'static str, &u16, &u16)>(),
        FormatError::Unwritable { name, reason } => (name, reason).has_type::<(&&'static str, &String)>(),
        FormatError::Rotten { name } => name.has_type::<&&'static str>(),
        FormatError::Damaged { name, source } => (name, source).has_type::<(&&'static str, &DecodeError)>(),
    } }
    { fn f(it: CatalogError) -> impl From<FormatError> { it } }
    { fn f(it: FormatError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: ReplicationError) -> impl From<FormatError> { it } }
}
fn codec_MapField() {
    fn _shape<'a>(it: &MapField<'a>) { let MapField { name, value, after } = it; (name, value, after).has_type::<(&&'a [u8], &&'a [u8], &&'a [u8])>() }
    { fn f<'a>(it: MapField<'a>) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &MapField<'a>) { it.has_type::<&quorate::codec::Named<'a>>(); }
}
fn codec_Md5() {
    { fn f(it: Md5) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&[u8]) -> [u8; 16] = Md5::of;
    let _: fn(&mut Md5, &[u8]) = Md5::update;
    let _: fn(Md5) -> [u8; 16] = Md5::finish;
}
fn codec_SharedMd5() {
    { fn f(it: SharedMd5) -> impl Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn() -> SharedMd5 = SharedMd5::of_bulk;
    let _: fn(&mut SharedMd5, &bytes::Bytes) = SharedMd5::update;
    let _: fn(&SharedMd5) -> [u8; 16] = SharedMd5::digest;
}
fn codec_apply_delta() { let _: fn(&[u8], &[u8], usize) -> Result<Vec<u8>, DeltaError> = quorate::codec::apply_delta; }
fn codec_decode_format() { { fn f<T: Format>(a: &[u8]) -> Result<T, FormatError> { quorate::codec::decode_format::<T>(a) } } }
fn codec_decode_message() { { fn f<T: serde::de::DeserializeOwned>(a: &[u8]) -> Result<T, DecodeError> { quorate::codec::decode_message::<T>(a) } } }
fn codec_encode_delta() { let _: fn(&[u8], &[u8]) -> Vec<u8> = quorate::codec::encode_delta; }
fn codec_encode_format() { { fn f<T: Format>(a: &T) -> Result<Vec<u8>, EncodeError> { quorate::codec::encode_format::<T>(a) } } }
fn codec_encode_message() { { fn f<T: serde::Serialize>(a: &T) -> Result<Vec<u8>, EncodeError> { quorate::codec::encode_message::<T>(a) } } }
fn codec_map_fields() {
    { fn f(a: &[u8]) -> impl Iterator<Item = Option<MapField<'_>>> { quorate::codec::map_fields(a) } }
    let _ = [quorate::codec::map_fields, quorate::codec::fields];
}
fn codec_murmur128() { let _: fn(&[u8]) -> u128 = quorate::codec::murmur128; }
fn codec_payload_of() { { fn f<T: Format>(a: &[u8]) -> Option<&[u8]> { quorate::codec::payload_of::<T>(a) } } }
fn consensus_AcceptHistory() {
    { fn f(it: AcceptHistory) -> impl Clone + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    let _: fn(&mut AcceptHistory, Ballot, Lineage, usize, HybridTime) = AcceptHistory::note;
    let _: fn(&mut AcceptHistory) = AcceptHistory::forget;
    let _: fn(&AcceptHistory, Ballot, Option<Ballot>, HybridTime) -> BallotLookup = AcceptHistory::recollect;
    let _: fn(&AcceptHistory, &AttemptQuery, Option<(Ballot, &Lineage)>) -> (std::collections::BTreeSet<Ballot>, HistoryCoverage) = AcceptHistory::carried;
    { fn f(a: &AcceptHistory) -> impl Iterator<Item = (Ballot, &Lineage)> { AcceptHistory::ballots(a) } }
    fn _aliases(it: &AcceptHistory) { it.has_type::<&quorate::consensus::Trail>(); }
}
fn consensus_Accepted() {
    fn _shape<V>(it: &Accepted<V>) { let Accepted { ballot, cell } = it; (ballot, cell).has_type::<(&Ballot, &RegisterValue<V>)>() }
    { fn f<V: Clone>(it: Accepted<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: Accepted<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: Accepted<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: Accepted<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: Accepted<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: Accepted<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: Accepted<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: Accepted<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: Accepted<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: Accepted<V>) -> impl Unpin where V: Unpin { it } }
}
fn consensus_Acceptor() {
    { fn f<V: Clone>(it: Acceptor<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: Acceptor<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: Acceptor<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: Acceptor<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: Acceptor<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: Acceptor<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: Acceptor<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: Acceptor<V>) -> impl Default { it } }
    { fn f<V>(it: Acceptor<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: Acceptor<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: Acceptor<V>) -> impl Unpin where V: Unpin { it } }
    { fn f<V: Content>(a: Ballot, b: Option<Accepted<V>>, c: AcceptHistory) -> Acceptor<V> { <Acceptor<V>>::from_parts(a, b, c) } }
    { fn f<V: Content>(a: Acceptor<V>) -> (Ballot, Option<Accepted<V>>, AcceptHistory) { <Acceptor<V>>::into_parts(a) } }
    { const fn f<V: Content>(a: &Acceptor<V>) -> Ballot { <Acceptor<V>>::promised(a) } }
    { const fn f<'s, V: Content>(a: &'s Acceptor<V>) -> Option<&'s Accepted<V>> { <Acceptor<V>>::accepted(a) } }
    { const fn f<'s, V: Content>(a: &'s Acceptor<V>) -> &'s AcceptHistory { <Acceptor<V>>::trail(a) } }
    { fn f<V: Content>(a: &mut Acceptor<V>, b: &impl Rules, c: &PartitionVoteState, d: AcceptorRequest<V>) -> Effect<V> { <Acceptor<V>>::handle(a, b, c, d) } }
    { fn f<V: Content>(a: &Acceptor<V>, b: &impl Rules, c: &PartitionVoteState, d: &Request<V>) -> AcceptorResponse<V> { <Acceptor<V>>::decline(a, b, c, d) } }
    { fn f<V: Content>(a: &mut Acceptor<V>) { <Acceptor<V>>::lose(a) } }
    { fn f<'s, V: Content>(a: &'s Acceptor<V>, b: &PartitionVoteState) -> Option<&'s Accepted<V>> { <Acceptor<V>>::standing(a, b) } }
}
fn consensus_AcceptorRejection() {
    fn _shape(it: &AcceptorRejection) { let AcceptorRejection { of, why } = it; (of, why).has_type::<(&RejectedRequest, &RejectionReason)>() }
    { fn f(it: AcceptorRejection) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &AcceptorRejection) { it.has_type::<&quorate::consensus::Refusal>(); }
}
fn consensus_AcceptorRequest() {
    fn _shape<V>(it: &AcceptorRequest<V>) { let AcceptorRequest { electorate, request } = it; (electorate, request).has_type::<(&VoterConfigNumber, &Request<V>)>() }
    { fn f<V: Clone>(it: AcceptorRequest<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: AcceptorRequest<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: AcceptorRequest<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: AcceptorRequest<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: AcceptorRequest<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: AcceptorRequest<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: AcceptorRequest<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: AcceptorRequest<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: AcceptorRequest<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: AcceptorRequest<V>) -> impl Unpin where V: Unpin { it } }
    fn _aliases<V>(it: &AcceptorRequest<V>) { it.has_type::<&quorate::consensus::Asked<V>>(); }
}
fn consensus_AcceptorResponse() {
    fn _shape<V>(it: &AcceptorResponse<V>) { match it {
        AcceptorResponse::Promised { ballot, accepted, testimony } => (ballot, accepted, testimony).has_type::<(&Ballot, &Option<Accepted<V>>, &Option<AttemptReport>)>(),
        AcceptorResponse::Accepted { ballot } => ballot.has_type::<&Ballot>(),
        AcceptorResponse::Refused(f0) => f0.has_type::<&AcceptorRejection>(),
    } }
    { fn f<V: Clone>(it: AcceptorResponse<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: AcceptorResponse<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: AcceptorResponse<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: AcceptorResponse<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: AcceptorResponse<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: AcceptorResponse<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: AcceptorResponse<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: AcceptorResponse<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: AcceptorResponse<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: AcceptorResponse<V>) -> impl Unpin where V: Unpin { it } }
    fn _aliases<V>(it: &AcceptorResponse<V>) { it.has_type::<&quorate::consensus::Answer<V>>(); }
}
fn consensus_AttemptQuery() {
    fn _shape(it: &AttemptQuery) { let AttemptQuery { operation, earlier } = it; (operation, earlier).has_type::<(&OperationId, &Vec<Ballot>)>() }
    { fn f(it: AttemptQuery) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &AttemptQuery) { it.has_type::<&quorate::consensus::Inquiry>(); }
}
fn consensus_AttemptReport() {
    fn _shape(it: &AttemptReport) { let AttemptReport { denied, carried, is_whole } = it; (denied, carried, is_whole).has_type::<(&std::collections::BTreeSet<Ballot>, &std::collections::BTreeSet<Ballot>, &bool)>() }
    { fn f(it: AttemptReport) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &AttemptReport) { it.has_type::<&quorate::consensus::Testimony>(); }
}
fn consensus_Backoff() {
    { fn f(it: Backoff) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    let _: fn(&mut Backoff, u64) -> Option<std::time::Duration> = Backoff::pause;
    fn _aliases(it: &Backoff) { it.has_type::<&quorate::consensus::Patience>(); }
}
fn consensus_Ballot() {
    fn _shape(it: &Ballot) { let Ballot { era, time, node, boot, serial } = it; (era, time, node, boot, serial).has_type::<(&u32, &HybridTime, &NodeId, &u32, &u64)>() }
    { fn f(it: Ballot) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    Ballot::NONE.has_type::<Ballot>();
    { const fn f(a: u32, b: Stamp, c: u32, d: u64) -> Ballot { Ballot::legacy(a, b, c, d) } }
}
fn consensus_BallotGenerator() {
    { fn f(it: BallotGenerator) -> impl Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: NodeId, b: u32) -> BallotGenerator { BallotGenerator::new(a, b) } }
    let _: fn(&mut BallotGenerator, u32, HybridTime, HybridTime) -> Ballot = BallotGenerator::draw;
    fn _aliases(it: &BallotGenerator) { it.has_type::<&quorate::consensus::Mint>(); }
}
fn consensus_BallotLookup() {
    fn _shape(it: &BallotLookup) { let BallotLookup { present, past, dropped } = it; (present, past, dropped).has_type::<(&bool, &bool, &bool)>() }
    { fn f(it: BallotLookup) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &BallotLookup) { it.has_type::<&quorate::consensus::Recollection>(); }
}
fn consensus_Change() {
    fn _dyn<V>(_: &dyn quorate::consensus::Change<V>) {}
    struct OnlyRequired<T>(T);
    impl<V, AnyState> quorate::consensus::Change<V> for OnlyRequired<(AnyState,)> {
        fn apply(self: &Self, _: Option<&V>) -> Decision<V> { any() }
    }
    struct AllItems<T>(T);
    impl<V, AnyState> quorate::consensus::Change<V> for AllItems<(AnyState,)> {
        fn apply(self: &Self, _: Option<&V>) -> Decision<V> { any() }
        fn keeps_base(self: &Self) -> bool { any() }
    }
}
fn consensus_Content() {
    fn _supertraits(it: impl Content) -> impl Clone + Eq { it }
    struct OnlyRequired<T>(T);
    impl<AnyState> Content for OnlyRequired<(AnyState,)> where Self: Clone + Eq {
        fn is_deleted(self: &Self) -> bool { any() }
    }
}
fn consensus_Decision() {
    fn _shape<V>(it: &Decision<V>) { match it {
        Decision::Write(f0) => f0.has_type::<&Option<V>>(),
        Decision::Mismatch => (),
    } }
    { fn f<V: Clone>(it: Decision<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: Decision<V>) -> impl Eq { it } }
    { fn f<V: PartialEq>(it: Decision<V>) -> impl PartialEq { it } }
    { fn f<V: std::fmt::Debug>(it: Decision<V>) -> impl std::fmt::Debug { it } }
    { fn f<V>(it: Decision<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: Decision<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: Decision<V>) -> impl Unpin where V: Unpin { it } }
}
fn consensus_Effect() {
    fn _shape<V>(it: &Effect<V>) { match it {
        Effect::Answer(f0) => f0.has_type::<&AcceptorResponse<V>>(),
        Effect::StoreThenAnswer(f0) => f0.has_type::<&AcceptorResponse<V>>(),
    } }
    { fn f<V: Clone>(it: Effect<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: Effect<V>) -> impl Eq { it } }
    { fn f<V: PartialEq>(it: Effect<V>) -> impl PartialEq { it } }
    { fn f<V: std::fmt::Debug>(it: Effect<V>) -> impl std::fmt::Debug { it } }
    { fn f<V>(it: Effect<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: Effect<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: Effect<V>) -> impl Unpin where V: Unpin { it } }
    { fn f<V>(a: Effect<V>) -> AcceptorResponse<V> { <Effect<V>>::into_answer(a) } }
}
fn consensus_HistoryCoverage() {
    fn _shape(it: &HistoryCoverage) { match it {
        HistoryCoverage::Whole | HistoryCoverage::Partial => (),
    } }
    { fn f(it: HistoryCoverage) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &HistoryCoverage) { it.has_type::<&quorate::consensus::Recall>(); }
}
fn consensus_Intent() {
    fn _shape<V, C>(it: &Intent<V, C>) { match it {
        Intent::Write(f0) => f0.has_type::<&Option<V>>(),
        Intent::Change(f0) => f0.has_type::<&C>(),
        Intent::Read | Intent::Renew => (),
    } }
    { fn f<V, C>(it: Intent<V, C>) -> impl Send where C: Send, V: Send { it } }
    { fn f<V, C>(it: Intent<V, C>) -> impl Sync where C: Sync, V: Sync { it } }
    { fn f<V, C>(it: Intent<V, C>) -> impl Unpin where C: Unpin, V: Unpin { it } }
    { fn f<V: Clone, C: Clone>(it: Intent<V, C>) -> impl Clone { it } }
    { fn f<V: Copy, C: Copy>(it: Intent<V, C>) -> impl Copy { it } }
    { fn f<V: Eq, C: Eq>(it: Intent<V, C>) -> impl Eq { it } }
    { fn f<V: Ord, C: Ord>(it: Intent<V, C>) -> impl Ord { it } }
    { fn f<V: PartialEq, C: PartialEq>(it: Intent<V, C>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd, C: PartialOrd>(it: Intent<V, C>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug, C: std::fmt::Debug>(it: Intent<V, C>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash, C: std::hash::Hash>(it: Intent<V, C>) -> impl std::hash::Hash { it } }
    { const fn f<V, C>(a: &Intent<V, C>) -> quorate::consensus::rules::OperationKind { <Intent<V, C>>::kind(a) } }
}
fn consensus_Lineage() {
    { fn f(it: Lineage) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    Lineage::EMPTY.has_type::<Lineage>();
    let _: fn(OperationId, Ballot) -> Lineage = Lineage::of_blind;
    let _: fn(&Lineage, OperationId, Ballot, usize) -> Lineage = Lineage::extended;
    let _: fn(&Lineage, OperationId) -> bool = Lineage::contains;
    let _: fn(&Lineage, Ballot) -> bool = Lineage::is_conclusive_for;
    let _: fn(&Lineage) -> Option<OperationId> = Lineage::writer;
    let _: fn(&Lineage) -> &[OperationId] = Lineage::operations;
}
fn consensus_ObservedValue() {
    fn _shape<V>(it: &ObservedValue<V>) { let ObservedValue { ballot, cell } = it; (ballot, cell).has_type::<(&Option<Ballot>, &RegisterValue<V>)>() }
    { fn f<V: Clone>(it: ObservedValue<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: ObservedValue<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: ObservedValue<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: ObservedValue<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: ObservedValue<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: ObservedValue<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: ObservedValue<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: ObservedValue<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: ObservedValue<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: ObservedValue<V>) -> impl Unpin where V: Unpin { it } }
    fn _aliases<V>(it: &ObservedValue<V>) { it.has_type::<&quorate::consensus::Seen<V>>(); }
}
fn consensus_Outcome() {
    fn _shape<V>(it: &quorate::consensus::Outcome<V>) { match it {
        quorate::consensus::Outcome::Mismatch(f0) => f0.has_type::<&ObservedValue<V>>(),
        quorate::consensus::Outcome::Read(f0) => f0.has_type::<&ObservedValue<V>>(),
        quorate::consensus::Outcome::Applied | quorate::consensus::Outcome::Unknown | quorate::consensus::Outcome::NotBegun => (),
    } }
    { fn f<V: Clone>(it: quorate::consensus::Outcome<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: quorate::consensus::Outcome<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: quorate::consensus::Outcome<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: quorate::consensus::Outcome<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: quorate::consensus::Outcome<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: quorate::consensus::Outcome<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: quorate::consensus::Outcome<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: quorate::consensus::Outcome<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: quorate::consensus::Outcome<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: quorate::consensus::Outcome<V>) -> impl Unpin where V: Unpin { it } }
}
fn consensus_PartitionVoteState() {
    fn _shape(it: &PartitionVoteState) { let PartitionVoteState { electorate, memory, fence, purged } = it; (electorate, memory, fence, purged).has_type::<(&VoterConfigNumber, &VoteMemory, &HybridTime, &HybridTime)>() }
    { fn f(it: PartitionVoteState) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &PartitionVoteState) { it.has_type::<&quorate::consensus::Ground>(); }
}
fn consensus_PriorAcceptance() {
    fn _shape(it: &PriorAcceptance) { match it {
        PriorAcceptance::Never | PriorAcceptance::Perhaps => (),
    } }
    { fn f(it: PriorAcceptance) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &PriorAcceptance) { it.has_type::<&quorate::consensus::Past>(); }
}
fn consensus_Proposer() {
    { fn f<V, C, R>(it: Proposer<V, C, R>) -> impl Send where R: Send, C: Send, V: Send { it } }
    { fn f<V, C, R>(it: Proposer<V, C, R>) -> impl Sync where R: Sync, C: Sync, V: Sync { it } }
    { fn f<V, C, R>(it: Proposer<V, C, R>) -> impl Unpin where R: Unpin, C: Unpin, V: Unpin { it } }
    { fn f<V: Clone, C: Clone, R: Clone>(it: Proposer<V, C, R>) -> impl Clone { it } }
    { fn f<V: Eq, C: Eq, R: Eq>(it: Proposer<V, C, R>) -> impl Eq { it } }
    { fn f<V: PartialEq, C: PartialEq, R: PartialEq>(it: Proposer<V, C, R>) -> impl PartialEq { it } }
    { fn f<V: std::fmt::Debug, C: std::fmt::Debug, R: std::fmt::Debug>(it: Proposer<V, C, R>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash, C: std::hash::Hash, R: std::hash::Hash>(it: Proposer<V, C, R>) -> impl std::hash::Hash { it } }
    { fn f<V, C, R>(a: R, b: OperationId, c: Intent<V, C>, d: std::sync::Arc<VoterConfig>) -> Proposer<V, C, R> where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::new(a, b, c, d) } }
    { const fn f<V, C, R>(a: &Proposer<V, C, R>) -> OperationId where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::operation(a) } }
    { fn f<'s, V, C, R>(a: &'s Proposer<V, C, R>) -> &'s VoterConfig where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::electorate(a) } }
    { fn f<V, C, R>(a: &mut Proposer<V, C, R>, b: Ballot) -> quorate::consensus::Step<V> where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::write_blind(a, b) } }
    { fn f<V, C, R>(a: &mut Proposer<V, C, R>, b: Ballot) -> quorate::consensus::Step<V> where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::prepare(a, b) } }
    { fn f<V, C, R>(a: &mut Proposer<V, C, R>, b: std::sync::Arc<VoterConfig>) -> RetryMode where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::go_on(a, b) } }
    { fn f<V, C, R>(a: &mut Proposer<V, C, R>, b: NodeId, c: AcceptorResponse<V>) -> quorate::consensus::Step<V> where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::handle(a, b, c) } }
    { fn f<V, C, R>(a: &mut Proposer<V, C, R>, b: NodeId) -> quorate::consensus::Step<V> where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::unsent(a, b) } }
    { fn f<V, C, R>(a: &mut Proposer<V, C, R>, b: NodeId) -> quorate::consensus::Step<V> where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::silent(a, b) } }
    { fn f<V, C, R>(a: &mut Proposer<V, C, R>) -> quorate::consensus::Step<V> where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::time_out(a) } }
    { fn f<V, C, R>(a: &mut Proposer<V, C, R>) -> quorate::consensus::Outcome<V> where V: Clone + Eq, C: quorate::consensus::Change<V>, R: Rules { <Proposer<V, C, R>>::give_up(a) } }
}
fn consensus_RegisterValue() {
    fn _shape<V>(it: &RegisterValue<V>) { let RegisterValue { content, lineage } = it; (content, lineage).has_type::<(&Option<V>, &Lineage)>() }
    { fn f<'de, V>(it: RegisterValue<V>) -> impl serde::Deserialize<'de> where V: serde::Deserialize<'de> { it } }
    { fn f<V: Clone>(it: RegisterValue<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: RegisterValue<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: RegisterValue<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: RegisterValue<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: RegisterValue<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: RegisterValue<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: RegisterValue<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: RegisterValue<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: RegisterValue<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: RegisterValue<V>) -> impl Unpin where V: Unpin { it } }
    { fn f<V>(it: RegisterValue<V>) -> impl serde::Serialize where V: serde::Serialize { it } }
    { fn f<V>() { <RegisterValue<V>>::NOTHING.has_type::<RegisterValue<V>>(); } }
    { fn f<V: Content>(a: &RegisterValue<V>) -> bool { <RegisterValue<V>>::is_deleted(a) } }
    fn _aliases<V>(it: &RegisterValue<V>) { it.has_type::<&quorate::consensus::Cell<V>>(); }
}
fn consensus_RejectedRequest() {
    fn _shape(it: &RejectedRequest) { match it {
        RejectedRequest::Prepare(f0) => f0.has_type::<&Ballot>(),
        RejectedRequest::Accept { ballot, past } => (ballot, past).has_type::<(&Ballot, &PriorAcceptance)>(),
    } }
    { fn f(it: RejectedRequest) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &RejectedRequest) { it.has_type::<&quorate::consensus::Declined>(); }
}
fn consensus_RejectionReason() {
    fn _shape(it: &RejectionReason) { match it {
        RejectionReason::Overtaken { seen } => seen.has_type::<&Ballot>(),
        RejectionReason::Fenced { fence } => fence.has_type::<&HybridTime>(),
        RejectionReason::OtherElectorate { number } => number.has_type::<&VoterConfigNumber>(),
        RejectionReason::Abstains => (),
    } }
    { fn f(it: RejectionReason) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    { const fn f(a: RejectionReason) -> bool { RejectionReason::is_final(a) } }
    { const fn f(a: RejectionReason) -> HybridTime { RejectionReason::above(a) } }
    fn _aliases(it: &RejectionReason) { it.has_type::<&quorate::consensus::Why>(); }
}
fn consensus_Request() {
    fn _shape<V>(it: &Request<V>) { match it {
        Request::Prepare { ballot, inquiry } => (ballot, inquiry).has_type::<(&Ballot, &Option<AttemptQuery>)>(),
        Request::Accept { ballot, cell } => (ballot, cell).has_type::<(&Ballot, &RegisterValue<V>)>(),
    } }
    { fn f<V: Clone>(it: Request<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: Request<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: Request<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: Request<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: Request<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: Request<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: Request<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: Request<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: Request<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: Request<V>) -> impl Unpin where V: Unpin { it } }
}
fn consensus_RetryMode() {
    fn _shape(it: &RetryMode) { match it {
        RetryMode::AsNew | RetryMode::Prepared => (),
    } }
    { fn f(it: RetryMode) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &RetryMode) { it.has_type::<&quorate::consensus::Opening>(); }
}
fn consensus_Step() {
    fn _shape<V>(it: &quorate::consensus::Step<V>) { match it {
        quorate::consensus::Step::Send(f0) => f0.has_type::<&AcceptorRequest<V>>(),
        quorate::consensus::Step::Again { above, opening } => (above, opening).has_type::<(&HybridTime, &RetryMode)>(),
        quorate::consensus::Step::Done(f0) => f0.has_type::<&quorate::consensus::Outcome<V>>(),
        quorate::consensus::Step::Wait | quorate::consensus::Step::Settled => (),
    } }
    { fn f<V: Clone>(it: quorate::consensus::Step<V>) -> impl Clone { it } }
    { fn f<V: Eq>(it: quorate::consensus::Step<V>) -> impl Eq { it } }
    { fn f<V: Ord>(it: quorate::consensus::Step<V>) -> impl Ord { it } }
    { fn f<V: PartialEq>(it: quorate::consensus::Step<V>) -> impl PartialEq { it } }
    { fn f<V: PartialOrd>(it: quorate::consensus::Step<V>) -> impl PartialOrd { it } }
    { fn f<V: std::fmt::Debug>(it: quorate::consensus::Step<V>) -> impl std::fmt::Debug { it } }
    { fn f<V: std::hash::Hash>(it: quorate::consensus::Step<V>) -> impl std::hash::Hash { it } }
    { fn f<V>(it: quorate::consensus::Step<V>) -> impl Send where V: Send { it } }
    { fn f<V>(it: quorate::consensus::Step<V>) -> impl Sync where V: Sync { it } }
    { fn f<V>(it: quorate::consensus::Step<V>) -> impl Unpin where V: Unpin { it } }
}
fn consensus_VoteMemory() {
    fn _shape(it: &VoteMemory) { match it {
        VoteMemory::Whole | VoteMemory::Lost => (),
    } }
    { fn f(it: VoteMemory) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &VoteMemory) { it.has_type::<&quorate::consensus::Memory>(); }
}
fn consensus_VoterConfig() {
    { fn f(it: VoterConfig) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    { const fn f(a: VoterConfigNumber, b: std::collections::BTreeSet<NodeId>) -> VoterConfig { VoterConfig::new(a, b) } }
    { const fn f(a: &VoterConfig) -> VoterConfigNumber { VoterConfig::number(a) } }
    { const fn f(a: &VoterConfig) -> &std::collections::BTreeSet<NodeId> { VoterConfig::members(a) } }
    let _: fn(&VoterConfig, &std::collections::BTreeSet<NodeId>) -> bool = VoterConfig::is_majority;
    let _: fn(&VoterConfig, &std::collections::BTreeSet<NodeId>) -> bool = VoterConfig::can_do_without;
    let _: fn(&VoterConfig, &std::collections::BTreeSet<NodeId>) -> bool = VoterConfig::is_everybody;
    fn _aliases(it: &VoterConfig) { it.has_type::<&quorate::consensus::Electorate>(); }
}
fn consensus_VoterConfigNumber() {
    fn _shape(it: &VoterConfigNumber) { let VoterConfigNumber(f0) = it; f0.has_type::<&u64>() }
    { fn f(it: VoterConfigNumber) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &VoterConfigNumber) { it.has_type::<&quorate::consensus::ElectorateNumber>(); }
}
fn consensus_majority() { { const fn f(a: usize) -> usize { quorate::consensus::majority(a) } } }
fn consensus_tolerated_failures() {
    { const fn f(a: usize) -> usize { quorate::consensus::tolerated_failures(a) } }
    let _ = [quorate::consensus::tolerated_failures, quorate::consensus::may_miss];
}
fn consensus_rules_AcceptorBallots() {
    fn _shape(it: &AcceptorBallots) { let AcceptorBallots { promised, accepted } = it; (promised, accepted).has_type::<(&Ballot, &Ballot)>() }
    { fn f(it: AcceptorBallots) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &AcceptorBallots) { it.has_type::<&quorate::consensus::rules::Position>(); }
}
fn consensus_rules_AttemptEvidence() {
    fn _shape(it: &AttemptEvidence) { let AttemptEvidence { in_highest, chosen, denied, adopted } = it; (in_highest, chosen, denied, adopted).has_type::<(&bool, &bool, &bool, &bool)>() }
    { fn f(it: AttemptEvidence) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &AttemptEvidence) { it.has_type::<&quorate::consensus::rules::Traces>(); }
}
fn consensus_rules_HISTORY_LENGTH_MAX() {
    quorate::consensus::rules::HISTORY_LENGTH_MAX.has_type::<usize>();
    let _ = [quorate::consensus::rules::HISTORY_LENGTH_MAX, quorate::consensus::rules::TRAIL_BOUND];
}
fn consensus_rules_HISTORY_RETENTION_MILLIS() {
    quorate::consensus::rules::HISTORY_RETENTION_MILLIS.has_type::<u64>();
    let _ = [quorate::consensus::rules::HISTORY_RETENTION_MILLIS, quorate::consensus::rules::TRAIL_MILLIS];
}
fn consensus_rules_LINEAGE_LENGTH_MAX() {
    quorate::consensus::rules::LINEAGE_LENGTH_MAX.has_type::<usize>();
    let _ = [quorate::consensus::rules::LINEAGE_LENGTH_MAX, quorate::consensus::rules::LINEAGE_BOUND];
}
fn consensus_rules_OperationKind() {
    fn _shape(it: &quorate::consensus::rules::OperationKind) { match it {
        quorate::consensus::rules::OperationKind::Read | quorate::consensus::rules::OperationKind::Write | quorate::consensus::rules::OperationKind::Change => (),
    } }
    { fn f(it: quorate::consensus::rules::OperationKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &quorate::consensus::rules::OperationKind) { it.has_type::<&quorate::consensus::rules::Kind>(); }
}
fn consensus_rules_ProductionRules() {
    fn _shape(it: &ProductionRules) { let ProductionRules = it; () }
    { fn f(it: ProductionRules) -> impl Clone + Copy + Default + Eq + PartialEq + Rules + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &ProductionRules) { it.has_type::<&quorate::consensus::rules::Binding>(); }
}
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
        fn never_was(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn may_try_again(self: &Self, _: quorate::consensus::rules::OperationKind) -> bool { any() }
        fn rule_out(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn was_chosen(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>) -> bool { any() }
        fn is_buried(self: &Self, _: &VoterConfig, _: &std::collections::BTreeSet<NodeId>, _: Option<Ballot>, _: Option<Ballot>) -> bool { any() }
        fn judge(self: &Self, _: AttemptEvidence) -> quorate::consensus::rules::Verdict { any() }
        fn is_uncertain(self: &Self, _: usize) -> bool { any() }
    }
}
fn consensus_rules_Verdict() {
    fn _shape(it: &quorate::consensus::rules::Verdict) { match it {
        quorate::consensus::rules::Verdict::Applied | quorate::consensus::rules::Verdict::Adopted | quorate::consensus::rules::Verdict::NotApplied | quorate::consensus::rules::Verdict::Unclear => (),
    } }
    { fn f(it: quorate::consensus::rules::Verdict) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn console_Api() {
    { fn f(it: Api) -> impl Clone + Send + Sync + Unpin { it } }
    { fn f<F>(a: impl Fn(axum::extract::Request) -> F + Send + Sync + 'static) -> Api where F: Future<Output = axum::response::Response> + Send + 'static { Api::new::<F>(a) } }
    let _: fn(&Api, axum::extract::Request) -> futures_util::future::BoxFuture<'static, axum::response::Response> = Api::call;
}
fn console_Console() {
    { fn f(it: quorate::console::Console) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(ConsoleConfig) -> quorate::console::Console = quorate::console::Console::new;
    let _: fn(&axum::extract::Request) -> bool = quorate::console::Console::is_meant;
    { async fn f(a: quorate::console::Console, b: axum::extract::Request) -> axum::response::Response { quorate::console::Console::handle(a, b).await } }
}
fn console_ConsoleConfig() {
    fn _shape(it: &ConsoleConfig) { let ConsoleConfig { catalog, admin, admin_token, s3, s3_ports, region, clock, entropy } = it; (catalog, admin, admin_token, s3, s3_ports, region, clock, entropy).has_type::<(&Catalog, &Api, &String, &Api, &S3Ports, &String, &std::sync::Arc<dyn Clock>, &std::sync::Arc<dyn Entropy>)>() }
    { fn f(it: ConsoleConfig) -> impl Send + Sync + Unpin { it } }
}
fn console_S3Ports() {
    fn _shape(it: &S3Ports) { let S3Ports { http, https } = it; (http, https).has_type::<(&u16, &Option<u16>)>() }
    { fn f(it: S3Ports) -> impl Clone + Copy + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
}
fn env_BulkThreads() {
    { fn f(it: BulkThreads) -> impl Send + Sync + Unpin { it } }
    let _: fn() -> std::io::Result<BulkThreads> = BulkThreads::start;
    { fn f(a: &BulkThreads, b: &tokio::runtime::Handle) -> impl Tasks + use<> { BulkThreads::beside(a, b) } }
}
fn env_Clock() {
    fn _supertraits(it: impl Clock) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Clock) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Clock for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn monotonic(self: &Self) -> Monotonic { any() }
        fn wall(self: &Self) -> UnixMillis { any() }
        fn sleep_until(self: &Self, _: Monotonic) -> futures_util::future::BoxFuture<'static, ()> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Clock for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn monotonic(self: &Self) -> Monotonic { any() }
        fn wall(self: &Self) -> UnixMillis { any() }
        fn sleep_until(self: &Self, _: Monotonic) -> futures_util::future::BoxFuture<'static, ()> { any() }
        fn sleep(self: &Self, _: std::time::Duration) -> futures_util::future::BoxFuture<'static, ()> { any() }
    }
}
fn env_Entropy() {
    fn _supertraits(it: impl Entropy) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Entropy) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Entropy for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn next_u64(self: &Self) -> u64 { any() }
        fn fork(self: &Self, _: &str) -> std::sync::Arc<dyn Entropy> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Entropy for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn next_u64(self: &Self) -> u64 { any() }
        fn fork(self: &Self, _: &str) -> std::sync::Arc<dyn Entropy> { any() }
        fn next_id(self: &Self) -> [u8; 16] { any() }
        fn below(self: &Self, _: u64) -> u64 { any() }
    }
}
fn env_LastStep() {
    fn _shape(it: &LastStep) { let LastStep { begun, took, done } = it; (begun, took, done).has_type::<(&Monotonic, &std::time::Duration, &u64)>() }
    { fn f(it: LastStep) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn env_Monotonic() {
    fn _shape(it: &Monotonic) { let Monotonic(f0) = it; f0.has_type::<&std::time::Duration>() }
    { fn f(it: Monotonic) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash + std::ops::Add<std::time::Duration, Output = Monotonic> { it } }
    let _: fn(Monotonic, Monotonic) -> std::time::Duration = Monotonic::since;
}
fn env_NextStep() {
    { fn f(it: NextStep) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn() -> NextStep = NextStep::now;
    let _: fn(std::time::Duration) -> NextStep = NextStep::after;
    let _: fn(&std::sync::Arc<tokio::sync::Notify>) -> NextStep = NextStep::called;
    let _: fn(NextStep, std::time::Duration) -> NextStep = NextStep::within;
    let _: fn(NextStep, std::time::Duration) -> NextStep = NextStep::gathering;
    { fn f<T, E: std::fmt::Display>(a: NextStep, b: &Result<T, E>) -> NextStep { NextStep::telling::<T, E>(a, b) } }
    fn _aliases(it: &NextStep) { it.has_type::<&quorate::env::Next>(); }
}
fn env_OsClock() {
    { fn f(it: OsClock) -> impl Clock + Default + Send + Sync + Unpin { it } }
    let _: fn() -> OsClock = OsClock::new;
}
fn env_OsEntropy() {
    { fn f(it: OsEntropy) -> impl Default + Entropy + Send + Sync + Unpin { it } }
    let _: fn() -> OsEntropy = OsEntropy::new;
}
fn env_Step() { fn _shape<S>(it: &quorate::env::Step<S>) { it.has_type::<&(for<'a> fn(&'a mut S) -> futures_util::future::BoxFuture<'a, Option<NextStep>>)>(); } }
fn env_TaskHandle() {
    { fn f(it: TaskHandle) -> impl Send + Sync + Unpin { it } }
    { fn f(a: impl FnOnce() + Send + Sync + 'static) -> TaskHandle { TaskHandle::new(a) } }
    let _: fn(TaskHandle) = TaskHandle::detach;
}
fn env_Tasks() {
    fn _supertraits(it: impl Tasks) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Tasks) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Tasks for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn spawn(self: &Self, _: &'static str, _: futures_util::future::BoxFuture<'static, ()>) -> TaskHandle { any() }
        fn run_blocking(self: &Self, _: Box<dyn FnOnce() + Send>) { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Tasks for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn spawn(self: &Self, _: &'static str, _: futures_util::future::BoxFuture<'static, ()>) -> TaskHandle { any() }
        fn spawn_bulk(self: &Self, _: &'static str, _: futures_util::future::BoxFuture<'static, ()>) -> TaskHandle { any() }
        fn run_blocking(self: &Self, _: Box<dyn FnOnce() + Send>) { any() }
    }
}
fn env_TokioTasks() {
    { fn f(it: TokioTasks) -> impl Send + Sync + Tasks + Unpin { it } }
    let _: fn() -> TokioTasks = TokioTasks::current;
}
fn env_UnixMillis() {
    fn _shape(it: &UnixMillis) { let UnixMillis(f0) = it; f0.has_type::<&u64>() }
    { fn f(it: UnixMillis) -> impl Clone + Copy + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
}
fn env_UnsupportedCpu() { { fn f(it: UnsupportedCpu) -> impl Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } } }
fn env_Worker() {
    { fn f(it: Worker) -> impl Send + Unpin { it } }
    { fn f<S: Send + 'static>(a: &'static str, b: NextStep, c: S, d: quorate::env::Step<S>) -> Worker { Worker::new::<S>(a, b, c, d) } }
    let _: fn(Worker, &'static str, fn() -> u64) -> Worker = Worker::counting;
}
fn env_WorkerPhase() {
    fn _shape(it: &WorkerPhase) { match it {
        WorkerPhase::Working(f0) => f0.has_type::<&Monotonic>(),
        WorkerPhase::Waiting { until, is_callable } => (until, is_callable).has_type::<(&Option<Monotonic>, &bool)>(),
        WorkerPhase::Ended => (),
    } }
    { fn f(it: WorkerPhase) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &WorkerPhase) { it.has_type::<&quorate::env::Doing>(); }
}
fn env_WorkerState() {
    fn _shape(it: &WorkerState) { let WorkerState { name, doing, steps, errors, last, error, counts, total } = it; (name, doing, steps, errors, last, error, counts, total).has_type::<(&&'static str, &WorkerPhase, &u64, &u64, &Option<LastStep>, &Option<String>, &&'static str, &u64)>() }
    { fn f(it: WorkerState) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn env_Workers() {
    { fn f(it: Workers) -> impl Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<dyn Clock>, std::sync::Arc<dyn Tasks>) -> Workers = Workers::new;
    { fn f(a: &Workers, b: impl IntoIterator<Item = Worker>) { Workers::start(a, b) } }
    let _: fn(&Workers) -> Vec<WorkerState> = Workers::states;
}
fn env_blocking() { { async fn f<T: Send + 'static>(a: &std::sync::Arc<dyn Tasks>, b: impl FnOnce() -> T + Send + 'static) -> Option<T> { quorate::env::blocking::<T>(a, b).await } } }
fn env_check_cpu() { let _: fn() -> Result<(), UnsupportedCpu> = quorate::env::check_cpu; }
fn env_deadline_in() { let _: fn(&dyn Clock, std::time::Duration) -> Monotonic = quorate::env::deadline_in; }
fn env_is_bulk() { let _: fn(Option<u64>) -> bool = quorate::env::is_bulk; }
fn env_timeout_at() { { async fn f<F: Future>(a: &dyn Clock, b: Monotonic, c: F) -> Option<F::Output> { quorate::env::timeout_at::<F>(a, b, c).await } } }
fn env_metrics_LATENCY_BUCKETS() { quorate::env::metrics::LATENCY_BUCKETS.has_type::<[f64; 16]>(); }
fn env_metrics_counter() { let _: fn(&str, &str) -> prometheus::IntCounter = quorate::env::metrics::counter; }
fn env_metrics_counters() { let _: fn(&str, &str, &[&str]) -> prometheus::IntCounterVec = quorate::env::metrics::counters; }
fn env_metrics_exposition() { let _: fn() -> String = quorate::env::metrics::exposition; }
fn env_metrics_gauge() { let _: fn(&str, &str) -> prometheus::IntGauge = quorate::env::metrics::gauge; }
fn env_metrics_gauges() { let _: fn(&str, &str, &[&str]) -> prometheus::IntGaugeVec = quorate::env::metrics::gauges; }
fn env_metrics_latencies() { let _: fn(&str, &str, &[&str]) -> prometheus::HistogramVec = quorate::env::metrics::latencies; }
fn env_metrics_seconds() { let _: fn(&str, &str, &[&str]) -> prometheus::CounterVec = quorate::env::metrics::seconds; }
fn env_mutation_Mutation() {
    fn _shape(it: &Mutation) { match it {
        Mutation::SkipRowSync | Mutation::SkipSegmentSync | Mutation::SkipReplay | Mutation::UnlinkUnsettled | Mutation::ReadOne | Mutation::WriteOne | Mutation::AbsentForUnknown | Mutation::UncertainIsFailed | Mutation::FallbackInQuorum | Mutation::FallbackInProof | Mutation::CountRebuilding | Mutation::DropHints | Mutation::HintStruckEarly | Mutation::GuestForOneOnly | Mutation::PurgeByAge | Mutation::ForgetFloors | Mutation::IgnoreFloors | Mutation::PurgeUnseen | Mutation::PurgePastKvHints | Mutation::PurgePastObjectHints | Mutation::PurgeWithStaleBuckets | Mutation::PurgeAfterReassignment | Mutation::FenceVotersOnly | Mutation::FenceNewReplicasOnly | Mutation::FenceWithStaleLayout | Mutation::JoinWithoutBuckets | Mutation::TrustAnyPeer | Mutation::NewcomerCounts | Mutation::IgnoreFence | Mutation::OlderWins | Mutation::DropSiblings | Mutation::ReuseActors | Mutation::StampBelowSeen | Mutation::NotMintedAgain | Mutation::LeafLeftBehind | Mutation::InlineUnchecked | Mutation::ChunksUnchecked | Mutation::DamageIsAbsence | Mutation::FreeUnasked | Mutation::AskOldName | Mutation::OrphansEarly | Mutation::CompleteAgain | Mutation::IgnoreEpochs | Mutation::PromiseNotStored | Mutation::AcceptNotStored | Mutation::MinorityRead | Mutation::UnknownIsFailed | Mutation::ReplayIgnoresPromise | Mutation::WipedVotes | Mutation::MismatchFromMinority | Mutation::PlainOnStrong | Mutation::HeadBeforeBytes | Mutation::ActOnVotes | Mutation::NeverSettled | Mutation::FollowAnyClock | Mutation::SwapUnstored | Mutation::LockUnasked | Mutation::BelieveOwnClock | Mutation::DateByStamps | Mutation::LostDiskUnflagged | Mutation::LossUnrecorded | Mutation::GarbageCounts | Mutation::OutByOneVoter | Mutation::OutDuringOutage | Mutation::OutageTimeCounts | Mutation::OutWithoutSpare | Mutation::OutWithoutSources | Mutation::OutOntoFullDisks | Mutation::OutOverOperator | Mutation::OutInMaintenance | Mutation::OutBeforeUpgrade | Mutation::OutIsForgotten | Mutation::RebuildIgnoresOut | Mutation::UsageFromIncompleteReplica | Mutation::ShortExtentReplicated | Mutation::SwapAnyBody | Mutation::AppendAnyBase | Mutation::FreeSharedExtents | Mutation::PackAnyLevel | Mutation::PackBeforeFragments | Mutation::PackSwapsLate | Mutation::PackFreedEarly | Mutation::PackAsksOneMember | Mutation::PackIgnoresVersions | Mutation::PackFreedByMajority | Mutation::PackFreedWithoutGrace | Mutation::PackOnFullDisks | Mutation::PackForOldMembers | Mutation::SplitKeepsEpoch | Mutation::SplitWhileJoining | Mutation::SplitDuringPlan | Mutation::SplitForgetsWatermark | Mutation::SplitForgetsCatchUp | Mutation::SplitForgetsRebuild | Mutation::StaleLeavesUsed | Mutation::StaleLeavesForgotten | Mutation::ScanPastRange | Mutation::HandoffPastRange | Mutation::EraseSplitOffRow | Mutation::WidenAtOnce | Mutation::UserActsAsAccount | Mutation::IgnoreSessionPolicy | Mutation::IgnoreIdentityDeny | Mutation::IgnoreRevocation | Mutation::OverwriteDropsOutbox | Mutation::BlindWriteWhenSubscribed | Mutation::DeliverUndecided | Mutation::AcknowledgeUndelivered | Mutation::AcknowledgeAllEntries | Mutation::AcknowledgementIsWrite | Mutation::SequencerFromClock | Mutation::PurgePendingDeletion | Mutation::OverflowNotStored | Mutation::DeliverVoidDeletion | Mutation::ReplicaIgnoresStamps | Mutation::StampFromClock | Mutation::StampWithoutTerm | Mutation::SiteAccessIgnored | Mutation::SwitchAfterThaw | Mutation::FailedHomeReceives | Mutation::MetadataStampsData | Mutation::ReplicaTicketIgnored | Mutation::DeletionNotPassedOn | Mutation::UnknownVersionDeletionIgnored | Mutation::OlderReplicaNotLinked | Mutation::NullFloorIgnored | Mutation::OldReplicaFreed | Mutation::UnlinkedReplicaFreed | Mutation::DiscardUnknownSubscription | Mutation::ImportOverDeletion | Mutation::ImportAfterEnd | Mutation::SiteCommitsStaleValue | Mutation::PromotionWithoutHandover | Mutation::DeletionWithoutHome | Mutation::PrincipalIgnoresTerm | Mutation::BatchIgnoresEarlierWrites | Mutation::ExpiryNotRecorded | Mutation::SumForeignIncrements | Mutation::UpdateRemovesUnobserved => (),
    } }
    { fn f(it: Mutation) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug { it } }
    Mutation::ALL.has_type::<&[Mutation]>();
    { const fn f(a: Mutation) -> &'static str { Mutation::name(a) } }
    let _: fn(Mutation) -> &'static str = Mutation::about;
}
fn env_mutation_is_planted() { let _: fn(Mutation) -> bool = quorate::env::mutation::is_planted; }
fn env_probe_Listener() {
    fn _dyn(_: &dyn quorate::env::probe::Listener) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> quorate::env::probe::Listener for OnlyRequired<(AnyState,)> {
        fn crash_point(self: &Self, _: &'static str) { any() }
        fn sometimes(self: &Self, _: &'static str) { any() }
    }
}
fn env_probe_crash_point() { let _: fn(&'static str) = quorate::env::probe::crash_point; }
fn env_probe_listen() { let _: fn(Option<std::rc::Rc<dyn quorate::env::probe::Listener>>) = quorate::env::probe::listen; }
fn env_probe_sometimes() { let _: fn(&'static str) = quorate::env::probe::sometimes; }
fn events_BrokerConnector() {
    fn _supertraits(it: impl BrokerConnector) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn BrokerConnector) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> BrokerConnector for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn connect<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 Target) -> std::pin::Pin<Box<dyn Future<Output = Result<std::sync::Arc<dyn Publisher>, PublishError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
    }
}
fn events_Change() {
    fn _shape(it: &quorate::events::Change) { let quorate::events::Change { feed, bucket, key, detail } = it; (feed, bucket, key, detail).has_type::<(&Feed, &String, &String, &Option<Box<EventDetail>>)>() }
    { fn f(it: quorate::events::Change) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn events_EventDetail() {
    fn _shape(it: &EventDetail) { let EventDetail { name, time, owner, size, etag, version_id, headers, requester } = it; (name, time, owner, size, etag, version_id, headers, requester).has_type::<(&String, &u64, &String, &u64, &String, &Option<String>, &Vec<(String, String)>, &quorate::catalog::Requester)>() }
    { fn f(it: EventDetail) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: EventDetail) -> impl serde::de::DeserializeOwned where EventDetail: Default { it } }
}
fn events_EventMessage() {
    fn _shape(it: &EventMessage) { let EventMessage { id, key, time, body } = it; (id, key, time, body).has_type::<(&String, &String, &UnixMillis, &bytes::Bytes)>() }
    { fn f(it: EventMessage) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn events_EventRecord() {
    fn _shape<'a>(it: &EventRecord<'a>) { let EventRecord { name, time, region, configuration_id, bucket, owner, key, version, size, etag, headers, sequencer, requester } = it; (name, time, region, configuration_id, bucket, owner, key, version, size, etag, headers, sequencer, requester).has_type::<(&&'a str, &UnixMillis, &&'a str, &&'a str, &&'a str, &&'a str, &&'a str, &Option<VersionId>, &u64, &&'a str, &&'a [(String, String)], &u64, &Option<&'a quorate::catalog::Requester>)>() }
    { fn f<'a>(it: EventRecord<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f<'a>(a: &'a BucketRecord, b: &'a str, c: &'a PendingChange) -> Option<EventRecord<'a>> { <EventRecord<'a>>::of_change(a, b, c) } }
    { fn f<'a>(a: &EventRecord<'a>, b: PayloadFormat) -> serde_json::Value { <EventRecord<'a>>::to_message(a, b) } }
    { fn f<'a>(a: &EventRecord<'a>, b: RecordStyle) -> serde_json::Value { <EventRecord<'a>>::to_json(a, b) } }
}
fn events_Feed() {
    fn _shape(it: &Feed) { match it {
        Feed::ObjectWrites | Feed::ObjectReads | Feed::Values => (),
    } }
    { fn f(it: Feed) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn events_KeySelector() {
    fn _shape(it: &KeySelector) { match it {
        KeySelector::Exact(f0) => f0.has_type::<&String>(),
        KeySelector::Prefix(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: KeySelector) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn events_Notice() {
    fn _shape(it: &Notice) { match it {
        Notice::Change(f0) => f0.has_type::<&std::sync::Arc<quorate::events::Change>>(),
        Notice::Missed | Notice::Overflowed | Notice::Closed => (),
    } }
    { fn f(it: Notice) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn events_Notifier() {
    { fn f(it: Notifier) -> impl Clone + Delivery + Send + Sync + Unpin { it } }
    let _: fn(&Notifier, &std::sync::Arc<BucketRecord>, &EventRecord<'_>) = Notifier::notify_access;
    let _: fn(&Catalog, &str, std::sync::Arc<dyn Connector>, std::sync::Arc<dyn BrokerConnector>) -> Notifier = Notifier::new;
    let _: fn(&Notifier) -> Worker = Notifier::worker;
    { async fn f(a: &Notifier, b: &std::sync::Arc<Target>) -> Result<(), String> { Notifier::test(a, b).await } }
}
fn events_PublishError() {
    fn _shape(it: &PublishError) { match it {
        PublishError::Rejected(f0) => f0.has_type::<&String>(),
        PublishError::Disconnected(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: PublishError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn events_Publisher() {
    fn _supertraits(it: impl Publisher) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Publisher) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Publisher for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn publish<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 EventMessage) -> std::pin::Pin<Box<dyn Future<Output = Result<(), PublishError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
    }
}
fn events_RecordStyle() {
    fn _shape(it: &RecordStyle) { match it {
        RecordStyle::Aws | RecordStyle::Minio | RecordStyle::Listen => (),
    } }
    { fn f(it: RecordStyle) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn events_Topic() {
    fn _shape(it: &Topic) { let Topic { feed, bucket } = it; (feed, bucket).has_type::<(&Feed, &Option<String>)>() }
    { fn f(it: Topic) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn events_WATCH_SERVICE() { quorate::events::WATCH_SERVICE.has_type::<ServiceId>(); }
fn events_Watch() {
    { fn f(it: Watch) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &Watch) -> Notice { Watch::next(a).await } }
    let _: fn(&Watch) -> Option<Notice> = Watch::try_next;
}
fn events_WatchError() {
    fn _shape(it: &WatchError) { match it {
        WatchError::Full | WatchError::Closed => (),
    } }
    { fn f(it: WatchError) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn events_WatchHub() {
    { fn f(it: WatchHub) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(Coordinator) -> WatchHub = WatchHub::new;
    let _: fn(&WatchHub, Feed) -> bool = WatchHub::is_active;
    let _: fn(&WatchHub, Feed, &str) -> bool = WatchHub::is_watched;
    let _: fn(&WatchHub, &str, &str) = WatchHub::publish_value;
    let _: fn(&WatchHub, quorate::events::Change) = WatchHub::publish;
    { async fn f(a: &WatchHub, b: &str, c: KeySelector) -> Result<Watch, WatchError> { WatchHub::watch_values(a, b, c).await } }
    { async fn f(a: &WatchHub, b: Vec<Topic>, c: KeySelector, d: usize) -> Result<Watch, WatchError> { WatchHub::subscribe(a, b, c, d).await } }
    let _: fn(&WatchHub) = WatchHub::close;
    let _: fn(&WatchHub, NodeId, &Message) -> Result<Message, HandlerError> = WatchHub::serve;
    let _: fn(&WatchHub) -> Worker = WatchHub::worker;
}
fn http_Caller() {
    fn _shape(it: &Caller) { let Caller { address, encrypted } = it; (address, encrypted).has_type::<(&Option<std::net::SocketAddr>, &bool)>() }
    { fn f(it: Caller) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&Caller) -> bool = Caller::is_private;
}
fn http_Environment() {
    fn _shape(it: &Environment) { let Environment { clock, tasks, connections } = it; (clock, tasks, connections).has_type::<(&std::sync::Arc<dyn Clock>, &std::sync::Arc<dyn Tasks>, &std::sync::Arc<tokio::sync::Semaphore>)>() }
    { fn f(it: Environment) -> impl Clone + Send + Sync + Unpin { it } }
}
fn http_HealthCheck() {
    fn _shape(it: &HealthCheck) { match it {
        HealthCheck::Live | HealthCheck::Ready | HealthCheck::Cluster | HealthCheck::ReadyAndCluster => (),
    } }
    { fn f(it: HealthCheck) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&http::Method, &str) -> Option<HealthCheck> = HealthCheck::of;
}
fn http_Limits() {
    fn _shape(it: &quorate::http::Limits) { let quorate::http::Limits { connections_max, requests_max, header_count_max, header_bytes_max, header_timeout, idle_timeout, write_stall_max, buffer_bytes_max, streams_max } = it; (connections_max, requests_max, header_count_max, header_bytes_max, header_timeout, idle_timeout, write_stall_max, buffer_bytes_max, streams_max).has_type::<(&usize, &usize, &usize, &usize, &std::time::Duration, &std::time::Duration, &std::time::Duration, &usize, &u32)>() }
    { fn f(it: quorate::http::Limits) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: &quorate::http::Limits) -> usize { quorate::http::Limits::waiting_max(a) } }
}
fn http_ListenError() {
    fn _shape(it: &ListenError) { match it {
        ListenError::InUse { listener, address } => (listener, address).has_type::<(&&'static str, &std::net::SocketAddr)>(),
        ListenError::Refused { listener, address, source } => (listener, address, source).has_type::<(&&'static str, &std::net::SocketAddr, &std::io::Error)>(),
    } }
    { fn f(it: ListenError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn http_Listener() {
    { fn f(it: quorate::http::Listener) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &'static str, b: std::net::SocketAddr, c: quorate::http::Limits, d: Option<Tls>) -> Result<quorate::http::Listener, ListenError> { quorate::http::Listener::bind(a, b, c, d).await } }
    { fn f<S, F>(a: quorate::http::Listener, b: Environment, c: S) -> Server where S: Fn(http::Request<axum::body::Body>) -> F + Clone + Send + Sync + 'static, F: Future<Output = http::Response<axum::body::Body>> + Send + 'static { quorate::http::Listener::serve::<S, F>(a, b, c) } }
}
fn http_LongLived() {
    fn _shape(it: &LongLived) { let LongLived = it; () }
    { fn f(it: LongLived) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn http_Proxies() {
    { fn f(it: Proxies) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&[Network]) -> Proxies = Proxies::new;
    { fn f<S, A>(a: &Proxies, b: S) -> impl Fn(http::Request<axum::body::Body>) -> A + Clone + use<S, A> where S: Fn(http::Request<axum::body::Body>) -> A + Clone { Proxies::unveil::<S, A>(a, b) } }
}
fn http_Server() {
    { fn f(it: Server) -> impl Send + Sync + Unpin { it } }
    let _: fn(&Server) -> std::net::SocketAddr = Server::address;
    { async fn f(a: Server, b: std::time::Duration) { Server::stop(a, b).await } }
}
fn http_Tls() {
    { fn f(it: Tls) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(&std::path::Path, &std::path::Path) -> Result<Tls, TlsError> = Tls::from_files;
    let _: fn(&Tls, &Tls) -> bool = Tls::replace_with;
    let _: fn(&Tls, UnixMillis) -> Option<String> = Tls::fault_of_time;
    let _: fn(&std::path::Path, &[String]) -> Result<Tls, TlsError> = Tls::self_signed;
}
fn http_TlsError() {
    fn _shape(it: &TlsError) { match it {
        TlsError::File { action, path, source } => (action, path, source).has_type::<(&&'static str, &std::path::PathBuf, &std::io::Error)>(),
        TlsError::Pem { path, wanted, reason } => (path, wanted, reason).has_type::<(&std::path::PathBuf, &&'static str, &String)>(),
        TlsError::Unfit { path, source } => (path, source).has_type::<(&std::path::PathBuf, &rustls::Error)>(),
        TlsError::Signing(f0) => f0.has_type::<&rcgen::Error>(),
    } }
    { fn f(it: TlsError) -> impl From<rcgen::Error> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn http_router() { { fn f(a: axum::Router) -> impl Fn(http::Request<axum::body::Body>) -> futures_util::future::BoxFuture<'static, http::Response<axum::body::Body>> + Clone + Send + Sync + 'static { quorate::http::router(a) } } }
fn import_CancelReport() {
    fn _shape(it: &CancelReport) { let CancelReport { cancelled, loss } = it; (cancelled, loss).has_type::<(&bool, &ImportLoss)>() }
    { fn f(it: CancelReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn import_ImportError() {
    fn _shape(it: &ImportError) { match it {
        ImportError::Origin(f0) => f0.has_type::<&RemoteError>(),
        ImportError::Corrupt(f0) => f0.has_type::<&String>(),
        ImportError::Unavailable(f0) => f0.has_type::<&String>(),
        ImportError::Invalid(f0) => f0.has_type::<&String>(),
        ImportError::Conflict(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: AdminError) -> impl From<ImportError> { it } }
    { fn f(it: CatalogError) -> impl From<ImportError> { it } }
    { fn f(it: ImportError) -> impl Clone + Eq + From<CatalogError> + From<RegistryError> + From<RemoteError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn import_ImportLoss() {
    fn _shape(it: &ImportLoss) { let ImportLoss { objects, bytes, keys, complete, error } = it; (objects, bytes, keys, complete, error).has_type::<(&u64, &u64, &Vec<String>, &bool, &Option<String>)>() }
    { fn f(it: ImportLoss) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ImportLoss) -> impl serde::de::DeserializeOwned where ImportLoss: Default { it } }
}
fn import_ImportOptions() {
    fn _shape(it: &ImportOptions) { let ImportOptions { bandwidth, manual_finish } = it; (bandwidth, manual_finish).has_type::<(&Option<u64>, &bool)>() }
    { fn f(it: ImportOptions) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ImportOptions) -> impl serde::de::DeserializeOwned where ImportOptions: Default { it } }
}
fn import_ImportPhase() {
    fn _shape(it: &ImportPhase) { match it {
        ImportPhase::Copying | ImportPhase::Comparing | ImportPhase::Ready | ImportPhase::Finished | ImportPhase::Cancelled => (),
    } }
    { fn f(it: ImportPhase) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: ImportPhase) -> &'static str { ImportPhase::name(a) } }
    { const fn f(a: ImportPhase) -> bool { ImportPhase::has_ended(a) } }
}
fn import_ImportProblem() {
    fn _shape(it: &ImportProblem) { let ImportProblem { key, reason } = it; (key, reason).has_type::<(&String, &String)>() }
    { fn f(it: ImportProblem) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn import_ImportStatus() {
    fn _shape(it: &ImportStatus) { let ImportStatus { bucket, target, state, options, started_unix_ms, ended_unix_ms, copied_objects, copied_bytes, passes, position, current_pass, last_pass, error } = it; (bucket, target, state, options, started_unix_ms, ended_unix_ms, copied_objects, copied_bytes, passes, position, current_pass, last_pass, error).has_type::<(&String, &String, &ImportPhase, &ImportOptions, &u64, &Option<u64>, &u64, &u64, &u64, &String, &PassCounts, &Option<PassCounts>, &Option<String>)>() }
    { fn f(it: ImportStatus) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&ImportStatus) -> Option<String> = ImportStatus::obstacle;
}
fn import_Importer() {
    { fn f(it: Importer) -> impl Send + Sync + Unpin + quorate::catalog::Origin { it } }
    { async fn f(a: &Importer, b: &str) -> Result<Vec<String>, ImportError> { Importer::check_origin(a, b).await } }
    { async fn f(a: &Importer, b: &BucketRecord, c: &str, d: ImportOptions) -> Result<ImportStatus, ImportError> { Importer::start(a, b, c, d).await } }
    { async fn f(a: &Importer, b: &BucketRecord) -> Result<ImportStatus, ImportError> { Importer::finish(a, b).await } }
    { async fn f(a: &Importer, b: &BucketRecord) -> Result<ImportLoss, ImportError> { Importer::loss(a, b).await } }
    { async fn f(a: &Importer, b: &BucketRecord) -> Result<(), ImportError> { Importer::cancel(a, b).await } }
    let _: fn(Catalog, std::sync::Arc<dyn Connector>) -> std::sync::Arc<Importer> = Importer::new;
    let _: fn(&Importer, &BucketRecord) -> Option<ImportStatus> = Importer::status;
    let _: fn(&Importer) -> Vec<ImportStatus> = Importer::statuses;
    let _: fn(&Importer) -> Worker = Importer::worker;
}
fn import_PassCounts() {
    fn _shape(it: &PassCounts) { let PassCounts { objects, bytes, copied, failed, newer_in_origin, problems } = it; (objects, bytes, copied, failed, newer_in_origin, problems).has_type::<(&u64, &u64, &u64, &u64, &u64, &Vec<ImportProblem>)>() }
    { fn f(it: PassCounts) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: PassCounts) -> impl serde::de::DeserializeOwned where PassCounts: Default { it } }
    { const fn f(a: &PassCounts) -> u64 { PassCounts::unresolved(a) } }
}
fn import_importer_agent() { let _: fn(BucketId) -> String = quorate::import::importer_agent; }
fn kv_KvConfig() {
    fn _shape(it: &KvConfig) { let KvConfig { region, root_domains, clock, entropy } = it; (region, root_domains, clock, entropy).has_type::<(&Option<String>, &Vec<String>, &std::sync::Arc<dyn Clock>, &std::sync::Arc<dyn Entropy>)>() }
    { fn f(it: KvConfig) -> impl Clone + Send + Sync + Unpin { it } }
}
fn kv_KvFrontend() {
    { fn f(it: KvFrontend) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(Catalog, KvConfig) -> KvFrontend = KvFrontend::new;
    let _: fn(KvFrontend, &quorate::http::Limits, Level) -> KvFrontend = KvFrontend::with_settings;
    let _: fn(KvFrontend, WatchHub) -> KvFrontend = KvFrontend::with_watch_hub;
    { async fn f<B>(a: &KvFrontend, b: http::Request<B>) -> http::Response<axum::body::Body> where B: http_body::Body<Data = bytes::Bytes> + Send + 'static, B::Error: Into<Box<dyn std::error::Error + Send + Sync>> { KvFrontend::handle::<B>(a, b).await } }
    { async fn f(a: &KvFrontend, b: &Placements, c: http::Request<axum::body::Body>) -> http::Response<axum::body::Body> { KvFrontend::route_between_sites(a, b, c).await } }
    fn _aliases(it: &KvFrontend) { it.has_type::<&quorate::kv::KvFront>(); }
}
fn membership_AddressBook() {
    { fn f(it: AddressBook) -> impl Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<dyn MetaStore>) -> Result<std::sync::Arc<AddressBook>, StoreError> = AddressBook::open;
    let _: fn(&AddressBook, NodeId, &[PeerState]) = AddressBook::note;
    let _: fn(&AddressBook) -> Result<(), StoreError> = AddressBook::save;
    let _: fn(&AddressBook, NodeId) -> Option<PeerRecord> = AddressBook::get;
    let _: fn(&AddressBook) -> Vec<PeerRecord> = AddressBook::all;
}
fn membership_AgreedClock() {
    fn _shape(it: &AgreedClock) { let AgreedClock { own, peers } = it; (own, peers).has_type::<(&std::sync::Arc<dyn Clock>, &std::sync::Arc<PeerClocks>)>() }
    { fn f(it: AgreedClock) -> impl Clock + Send + Sync + Unpin { it } }
}
fn membership_ApprovalError() {
    fn _shape(it: &ApprovalError) { match it {
        ApprovalError::Running | ApprovalError::Unknown => (),
    } }
    { fn f(it: ApprovalError) -> impl Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn membership_BootstrapError() {
    fn _shape(it: &BootstrapError) { match it {
        BootstrapError::TooFew { seen, expected, names } => (seen, expected, names).has_type::<(&usize, &usize, &String)>(),
        BootstrapError::TooMany { seen, expected, names } => (seen, expected, names).has_type::<(&usize, &usize, &String)>(),
        BootstrapError::Alike(f0) => f0.has_type::<&NodeConflict>(),
        BootstrapError::TooLarge { expected, most } => (expected, most).has_type::<(&usize, &usize)>(),
        BootstrapError::Proposer { name, reason } => (name, reason).has_type::<(&String, &String)>(),
        BootstrapError::Member { name, reason } => (name, reason).has_type::<(&String, &String)>(),
        BootstrapError::Placement(f0) => f0.has_type::<&String>(),
        BootstrapError::Store(f0) => f0.has_type::<&StoreError>(),
        BootstrapError::AlreadyMember(f0) => f0.has_type::<&ClusterId>(),
    } }
    { fn f(it: BootstrapError) -> impl Clone + From<NodeConflict> + From<StoreError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: TopologyError) -> impl From<BootstrapError> { it } }
}
fn membership_CLOCK_OFFSET_MAX() { quorate::membership::CLOCK_OFFSET_MAX.has_type::<std::time::Duration>(); }
fn membership_ChitchatGossip() {
    { fn f(it: ChitchatGossip) -> impl Gossip + Send + Sync + Unpin { it } }
    { async fn f(a: std::sync::Arc<QuicTransport>, b: GossipConfig, c: std::sync::Arc<dyn Clock>, d: std::sync::Arc<dyn Tasks>) -> Result<std::sync::Arc<ChitchatGossip>, GossipError> { ChitchatGossip::start(a, b, c, d).await } }
    let _: fn(&ChitchatGossip, std::net::SocketAddr) = ChitchatGossip::contact;
    let _: fn(&ChitchatGossip) -> tokio::sync::watch::Receiver<Option<String>> = ChitchatGossip::ended;
}
fn membership_ClockFault() {
    fn _shape(it: &ClockFault) { let ClockFault { lead_ms, peers } = it; (lead_ms, peers).has_type::<(&i64, &usize)>() }
    { fn f(it: ClockFault) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn membership_DataDirectoryState() {
    fn _shape(it: &DataDirectoryState) { match it {
        DataDirectoryState::Whole | DataDirectoryState::Rebuilding => (),
    } }
    { fn f(it: DataDirectoryState) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DataDirectoryState) { it.has_type::<&quorate::membership::Folder>(); }
}
fn membership_FormerMember() {
    fn _shape(it: &FormerMember) { let FormerMember { cluster, node, boot, alive, liveness } = it; (cluster, node, boot, alive, liveness).has_type::<(&ClusterId, &NodeId, &u32, &u64, &Liveness)>() }
    { fn f(it: FormerMember) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&FormerMember, std::sync::Arc<dyn MetaStore>, UnixMillis) -> Result<(), StoreError> = FormerMember::continue_signs;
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
}
fn membership_GossipConfig() {
    fn _shape(it: &GossipConfig) { let GossipConfig { cluster_id, node, boot, advertise, seeds, interval } = it; (cluster_id, node, boot, advertise, seeds, interval).has_type::<(&String, &NodeId, &u32, &std::net::SocketAddr, &Vec<String>, &std::time::Duration)>() }
    { fn f(it: GossipConfig) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    GossipConfig::INTERVAL.has_type::<std::time::Duration>();
    GossipConfig::PHI_THRESHOLD.has_type::<f64>();
    GossipConfig::WINDOW.has_type::<usize>();
    GossipConfig::INTERVAL_MAX.has_type::<std::time::Duration>();
    GossipConfig::FORGOTTEN_AFTER.has_type::<std::time::Duration>();
}
fn membership_GossipError() {
    fn _shape(it: &GossipError) { match it {
        GossipError::Start { reason } => reason.has_type::<&String>(),
        GossipError::Taken => (),
    } }
    { fn f(it: GossipError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn membership_IDENTITY_FILE() { quorate::membership::IDENTITY_FILE.has_type::<&str>(); }
fn membership_Identity() {
    fn _shape(it: &quorate::membership::Identity) { let quorate::membership::Identity { format, cluster, node, disk, boot, rebuilding, outdated } = it; (format, cluster, node, disk, boot, rebuilding, outdated).has_type::<(&u16, &Option<ClusterId>, &NodeId, &DiskId, &u32, &bool, &bool)>() }
    { fn f(it: quorate::membership::Identity) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&std::sync::Arc<dyn Disk>, &dyn Entropy) -> Result<quorate::membership::Identity, IdentityError> = quorate::membership::Identity::start;
    let _: fn(&std::sync::Arc<dyn Disk>) -> Result<Option<quorate::membership::Identity>, StoreError> = quorate::membership::Identity::peek;
    let _: fn(&FormerMember, DiskId) -> quorate::membership::Identity = quorate::membership::Identity::re_entering;
    { const fn f(a: &quorate::membership::Identity) -> DataDirectoryState { quorate::membership::Identity::folder(a) } }
    let _: fn(&quorate::membership::Identity, &std::sync::Arc<dyn Disk>) -> Result<(), StoreError> = quorate::membership::Identity::save;
}
fn membership_IdentityError() {
    fn _shape(it: &IdentityError) { match it {
        IdentityError::Store(f0) => f0.has_type::<&StoreError>(),
        IdentityError::Outdated => (),
    } }
    { fn f(it: IdentityError) -> impl Clone + From<StoreError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: StartError) -> impl From<IdentityError> { it } }
}
fn membership_IncarnationRecord() {
    fn _shape(it: &IncarnationRecord) { let IncarnationRecord { boot, life, alive, before } = it; (boot, life, alive, before).has_type::<(&u32, &u64, &u64, &u64)>() }
    { fn f(it: IncarnationRecord) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &IncarnationRecord) { it.has_type::<&quorate::membership::Remembered>(); }
}
fn membership_LAYOUT_BYTES_MAX() { quorate::membership::LAYOUT_BYTES_MAX.has_type::<usize>(); }
fn membership_LayoutHolder() {
    { fn f(it: LayoutHolder) -> impl Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<dyn MetaStore>) -> Result<std::sync::Arc<LayoutHolder>, StoreError> = LayoutHolder::open;
    let _: fn(&LayoutHolder) -> Option<std::sync::Arc<Layout>> = LayoutHolder::current;
    let _: fn(&LayoutHolder) -> tokio::sync::watch::Receiver<u64> = LayoutHolder::versions;
    let _: fn(&LayoutHolder, LayoutVersion) = LayoutHolder::hear;
    let _: fn(&LayoutHolder, std::sync::Arc<Layout>) -> Result<(), StoreError> = LayoutHolder::install;
}
fn membership_Liveness() {
    fn _shape(it: &Liveness) { match it {
        Liveness::Up | Liveness::Down => (),
    } }
    { fn f(it: Liveness) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn membership_LivenessMarkerStore() {
    { fn f(it: LivenessMarkerStore) -> impl Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<dyn MetaStore>) -> Result<LivenessMarkerStore, StoreError> = LivenessMarkerStore::open;
    let _: fn(&LivenessMarkerStore) -> u64 = LivenessMarkerStore::last;
    let _: fn(&LivenessMarkerStore, u64) -> Result<u64, StoreError> = LivenessMarkerStore::give;
    fn _aliases(it: &LivenessMarkerStore) { it.has_type::<&quorate::membership::OwnSigns>(); }
}
fn membership_MEMBERSHIP_SERVICE() { quorate::membership::MEMBERSHIP_SERVICE.has_type::<ServiceId>(); }
fn membership_MEMBERS_MAX() { quorate::membership::MEMBERS_MAX.has_type::<usize>(); }
fn membership_MemberLookup() {
    fn _shape(it: &MemberLookup) { let MemberLookup { member, others } = it; (member, others).has_type::<(&Option<FormerMember>, &Vec<std::net::SocketAddr>)>() }
    { fn f(it: MemberLookup) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &MemberLookup) { it.has_type::<&quorate::membership::Recollection>(); }
}
fn membership_Membership() {
    { fn f(it: Membership) -> impl Send + Sync + Unpin { it } }
    let _: fn(MembershipEnvironment, quorate::membership::Identity, std::sync::Arc<LayoutHolder>, MembershipState) -> std::sync::Arc<Membership> = Membership::new;
    let _: fn(&Membership) -> quorate::membership::Identity = Membership::identity;
    let _: fn(&Membership) -> &MembershipState = Membership::memory;
    let _: fn(&Membership) -> tokio::sync::watch::Receiver<Option<String>> = Membership::verdict;
    let _: fn(&Membership) -> tokio::sync::watch::Receiver<bool> = Membership::confirmed;
    let _: fn(&Membership) -> &std::sync::Arc<LayoutHolder> = Membership::holder;
    let _: fn(&Membership) -> &std::sync::Arc<dyn Gossip> = Membership::gossip;
    { async fn f(a: &Membership, b: usize, c: PartitionCount, d: std::time::Duration) -> Result<std::sync::Arc<Layout>, BootstrapError> { Membership::init(a, b, c, d).await } }
    { async fn f(a: &Membership, b: &Layout) -> Vec<BootstrapError> { Membership::bring_to_members(a, b).await } }
    let _: fn(&Membership) -> bool = Membership::has_arrived_late;
    let _: fn(&Membership) = Membership::forget_arrival;
    let _: fn(&Membership, &Layout) = Membership::publish;
    { async fn f(a: &Membership, b: Message) -> Result<Message, HandlerError> { Membership::serve(a, b).await } }
    { async fn f(a: &Membership, b: std::sync::Arc<Layout>) -> Result<(), BootstrapError> { Membership::follow(a, b).await } }
    { async fn f(a: std::sync::Arc<Membership>) { Membership::follow_layout(a).await } }
    let _: fn(&std::sync::Arc<Membership>) -> Worker = Membership::worker;
    { fn f<'a>(a: &Membership, b: &'a [PeerState]) -> Vec<&'a PeerState> { Membership::strangers_among(a, b) } }
    let _: fn(&Membership, NodeId) -> Result<(), ApprovalError> = Membership::approve_rebuild;
    { async fn f(a: &Membership) -> Result<(), StoreError> { Membership::note_rebuilt(a).await } }
}
fn membership_MembershipEnvironment() {
    fn _shape(it: &MembershipEnvironment) { let MembershipEnvironment { clock, entropy, tasks, transport, gossip, disk } = it; (clock, entropy, tasks, transport, gossip, disk).has_type::<(&std::sync::Arc<dyn Clock>, &std::sync::Arc<dyn Entropy>, &std::sync::Arc<dyn Tasks>, &std::sync::Arc<dyn Transport>, &std::sync::Arc<dyn Gossip>, &std::sync::Arc<dyn Disk>)>() }
    { fn f(it: MembershipEnvironment) -> impl Send + Sync + Unpin { it } }
    fn _aliases(it: &MembershipEnvironment) { it.has_type::<&quorate::membership::MembershipSeams>(); }
}
fn membership_MembershipState() {
    fn _shape(it: &MembershipState) { let MembershipState { clocks, book, signs, awakening } = it; (clocks, book, signs, awakening).has_type::<(&std::sync::Arc<PeerClocks>, &std::sync::Arc<AddressBook>, &std::sync::Arc<LivenessMarkerStore>, &StartupState)>() }
    { fn f(it: MembershipState) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(&std::sync::Arc<dyn MetaStore>, &quorate::membership::Identity, &dyn Entropy, std::sync::Arc<PeerClocks>) -> Result<MembershipState, StoreError> = MembershipState::open;
    fn _aliases(it: &MembershipState) { it.has_type::<&quorate::membership::Memory>(); }
}
fn membership_NodeConflict() {
    fn _shape(it: &NodeConflict) { match it {
        NodeConflict::Names { name, first, second } => (name, first, second).has_type::<(&String, &std::net::SocketAddr, &std::net::SocketAddr)>(),
        NodeConflict::Addresses { first, second, address } => (first, second, address).has_type::<(&String, &String, &std::net::SocketAddr)>(),
        NodeConflict::Both { name, address } => (name, address).has_type::<(&String, &std::net::SocketAddr)>(),
    } }
    { fn f(it: BootstrapError) -> impl From<NodeConflict> { it } }
    { fn f(it: NodeConflict) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: &NodeConflict) -> &'static str { NodeConflict::advice(a) } }
    fn _aliases(it: &NodeConflict) { it.has_type::<&quorate::membership::Alike>(); }
}
fn membership_PeerClocks() {
    { fn f(it: PeerClocks) -> impl Default + Send + Sync + Unpin { it } }
    let _: fn(&PeerClocks, NodeId, i64, (UnixMillis, Monotonic)) = PeerClocks::note;
    let _: fn(&PeerClocks, UnixMillis, Monotonic) -> UnixMillis = PeerClocks::time_of_day;
    let _: fn(&PeerClocks, UnixMillis, Monotonic) -> UnixMillis = PeerClocks::agreed;
    let _: fn(&PeerClocks, Monotonic) -> bool = PeerClocks::is_heard;
    let _: fn(&PeerClocks, NodeId, Monotonic) -> Option<i64> = PeerClocks::ahead;
    let _: fn(&PeerClocks, Monotonic) -> Option<(i64, usize)> = PeerClocks::median;
    let _: fn(&PeerClocks, Monotonic) -> Result<(), ClockFault> = PeerClocks::check;
    fn _aliases(it: &PeerClocks) { it.has_type::<&quorate::membership::Clocks>(); }
}
fn membership_PeerRecord() {
    fn _shape(it: &PeerRecord) { let PeerRecord { node, name, address, lives, knows_kept, revision } = it; (node, name, address, lives, knows_kept, revision).has_type::<(&NodeId, &String, &std::net::SocketAddr, &IncarnationRecord, &bool, &u32)>() }
    { fn f(it: PeerRecord) -> impl Clone + Eq + Format + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &PeerRecord) { it.has_type::<&quorate::membership::Acquaintance>(); }
}
fn membership_PeerState() {
    fn _shape(it: &PeerState) { let PeerState { node, boot, peer_address, liveness, facts } = it; (node, boot, peer_address, liveness, facts).has_type::<(&NodeId, &u32, &std::net::SocketAddr, &Liveness, &std::collections::BTreeMap<String, String>)>() }
    { fn f(it: PeerState) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn membership_PreviousIdentity() {
    fn _shape(it: &PreviousIdentity) { match it {
        PreviousIdentity::Member(f0) => f0.has_type::<&FormerMember>(),
        PreviousIdentity::Disputed(f0, f1) => (f0, f1).has_type::<(&NodeId, &NodeId)>(),
        PreviousIdentity::New | PreviousIdentity::StillUp => (),
    } }
    { fn f(it: PreviousIdentity) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &PreviousIdentity) { it.has_type::<&quorate::membership::Past>(); }
}
fn membership_REBUILD_APPROVAL_LIFETIME() { quorate::membership::REBUILD_APPROVAL_LIFETIME.has_type::<std::time::Duration>(); }
fn membership_StartupState() {
    fn _shape(it: &StartupState) { let StartupState { boot, life, found } = it; (boot, life, found).has_type::<(&u32, &u64, &u64)>() }
    { fn f(it: StartupState) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &StartupState) { it.has_type::<&quorate::membership::Awakening>(); }
}
fn membership_find_node_conflict() {
    let _: fn(&[PeerState]) -> Option<NodeConflict> = quorate::membership::find_node_conflict;
    let _ = [quorate::membership::find_node_conflict, quorate::membership::alike];
}
fn membership_initial_facts() {
    let _: fn(&str, &Zone, Capacity) -> std::collections::BTreeMap<&'static str, String> = quorate::membership::initial_facts;
    let _ = [quorate::membership::initial_facts, quorate::membership::own_facts];
}
fn membership_is_rebuild_approved() { { async fn f(a: &dyn Transport, b: NodeId, c: &FormerMember, d: Monotonic) -> bool { quorate::membership::is_rebuild_approved(a, b, c, d).await } } }
fn membership_member_of() { let _: fn(&PeerState) -> Member = quorate::membership::member_of; }
fn membership_query_former_member() {
    { async fn f(a: &dyn Transport, b: NodeId, c: (&str, std::net::SocketAddr), d: Monotonic) -> Result<MemberLookup, String> { quorate::membership::query_former_member(a, b, c, d).await } }
    let _ = [quorate::membership::query_former_member, quorate::membership::who_was];
}
fn membership_resolve_previous_identity() {
    let _: fn(&[MemberLookup]) -> PreviousIdentity = quorate::membership::resolve_previous_identity;
    let _ = [quorate::membership::resolve_previous_identity, quorate::membership::past_of];
}
fn membership_facts_ALIVE() { quorate::membership::facts::ALIVE.has_type::<&str>(); }
fn membership_facts_AUDIT_FAULT() { quorate::membership::facts::AUDIT_FAULT.has_type::<&str>(); }
fn membership_facts_BACKLOGS() { quorate::membership::facts::BACKLOGS.has_type::<&str>(); }
fn membership_facts_CAPACITY() { quorate::membership::facts::CAPACITY.has_type::<&str>(); }
fn membership_facts_CLASSES() { quorate::membership::facts::CLASSES.has_type::<&str>(); }
fn membership_facts_CLUSTER() { quorate::membership::facts::CLUSTER.has_type::<&str>(); }
fn membership_facts_CURRENT_REVISION() { quorate::membership::facts::CURRENT_REVISION.has_type::<u32>(); }
fn membership_facts_DISK() { quorate::membership::facts::DISK.has_type::<&str>(); }
fn membership_facts_IDENTITY_REVISION() { quorate::membership::facts::IDENTITY_REVISION.has_type::<u32>(); }
fn membership_facts_LAYOUT() { quorate::membership::facts::LAYOUT.has_type::<&str>(); }
fn membership_facts_NAME() { quorate::membership::facts::NAME.has_type::<&str>(); }
fn membership_facts_OUTBOX_REVISION() { quorate::membership::facts::OUTBOX_REVISION.has_type::<u32>(); }
fn membership_facts_PACKING_STALLED() { quorate::membership::facts::PACKING_STALLED.has_type::<&str>(); }
fn membership_facts_REBUILDING() { quorate::membership::facts::REBUILDING.has_type::<&str>(); }
fn membership_facts_REENCODING() { quorate::membership::facts::REENCODING.has_type::<&str>(); }
fn membership_facts_REENCODING_ACTIVE() { quorate::membership::facts::REENCODING_ACTIVE.has_type::<&str>(); }
fn membership_facts_REENCODING_STUCK() { quorate::membership::facts::REENCODING_STUCK.has_type::<&str>(); }
fn membership_facts_REVISION() { quorate::membership::facts::REVISION.has_type::<&str>(); }
fn membership_facts_SCALING_REVISION() { quorate::membership::facts::SCALING_REVISION.has_type::<u32>(); }
fn membership_facts_SUPPORTS_RECONFIGURATION() {
    quorate::membership::facts::SUPPORTS_RECONFIGURATION.has_type::<&str>();
    let _ = [quorate::membership::facts::SUPPORTS_RECONFIGURATION, quorate::membership::facts::SEATS];
}
fn membership_facts_SUPPORTS_STORAGE_FEATURES() {
    quorate::membership::facts::SUPPORTS_STORAGE_FEATURES.has_type::<&str>();
    let _ = [quorate::membership::facts::SUPPORTS_STORAGE_FEATURES, quorate::membership::facts::KEPT];
}
fn membership_facts_VERSION() { quorate::membership::facts::VERSION.has_type::<&str>(); }
fn membership_facts_VOTES() { quorate::membership::facts::VOTES.has_type::<&str>(); }
fn membership_facts_ZONE() { quorate::membership::facts::ZONE.has_type::<&str>(); }
fn membership_facts_ZONE_UNSAFE() { quorate::membership::facts::ZONE_UNSAFE.has_type::<&str>(); }
fn membership_facts_revision() { let _: fn(&std::collections::BTreeMap<String, String>) -> u32 = quorate::membership::facts::revision; }
fn merkle_Fingerprint() { { fn f(it: Fingerprint) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } } }
fn merkle_Leaf() {
    { fn f(it: Leaf) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    Leaf::COUNT.has_type::<usize>();
    let _: fn(u16) -> Option<Leaf> = Leaf::new;
    { const fn f(a: Leaf) -> u16 { Leaf::number(a) } }
    let _: fn(Leaf) -> usize = Leaf::index;
}
fn merkle_LeafSet() {
    { fn f(it: LeafSet) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f() -> LeafSet { LeafSet::all() } }
    let _: fn(&mut LeafSet, Leaf) = LeafSet::insert;
    let _: fn(&LeafSet, Leaf) -> bool = LeafSet::contains;
    let _: fn(&LeafSet) -> usize = LeafSet::len;
    let _: fn(&LeafSet) -> bool = LeafSet::is_empty;
    { fn f(a: &LeafSet) -> impl Iterator<Item = Leaf> + '_ { LeafSet::iter(a) } }
    let _: fn(&LeafSet) -> Vec<u8> = LeafSet::encode;
    let _: fn(&[u8]) -> Option<LeafSet> = LeafSet::decode;
}
fn merkle_LeafSums() {
    { fn f(it: LeafSums) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&mut LeafSums, Leaf, u128) = LeafSums::add;
    let _: fn(&LeafSums, Leaf) -> u128 = LeafSums::of;
    let _: fn(&LeafSums) -> bool = LeafSums::is_empty;
    let _: fn(&LeafSums) -> Root = LeafSums::root;
    let _: fn(&LeafSums) -> Fingerprint = LeafSums::fingerprint;
    let _: fn(&LeafSums, &LeafSums) -> LeafSet = LeafSums::differing;
    let _: fn(&LeafSums) -> Vec<u8> = LeafSums::encode;
    let _: fn(&[u8]) -> Option<LeafSums> = LeafSums::decode;
}
fn merkle_Root() {
    { fn f(it: Root) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    Root::EMPTY.has_type::<Root>();
}
fn merkle_RowHash() {
    { fn f(it: RowHash) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&[u8], &[u8]) -> RowHash = RowHash::of;
    let _: fn(RowHash) -> Leaf = RowHash::leaf;
    let _: fn(RowHash, u8, &[u8]) -> u128 = RowHash::element;
}
fn net_BulkReceiver() {
    fn _supertraits(it: impl BulkReceiver) -> impl Send { it }
    fn _dyn(_: &dyn BulkReceiver) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> BulkReceiver for OnlyRequired<(AnyState,)> where Self: Send {
        fn next<'life0, 'async_trait>(self: &'life0 mut Self) -> std::pin::Pin<Box<dyn Future<Output = Result<Option<bytes::Bytes>, PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
    }
}
fn net_BulkSender() {
    fn _supertraits(it: impl BulkSender) -> impl Send { it }
    fn _dyn(_: &dyn BulkSender) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> BulkSender for OnlyRequired<(AnyState,)> where Self: Send {
        fn send<'life0, 'async_trait>(self: &'life0 mut Self, _: bytes::Bytes) -> std::pin::Pin<Box<dyn Future<Output = Result<(), PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn finish<'life0, 'async_trait>(self: &'life0 mut Self) -> std::pin::Pin<Box<dyn Future<Output = Result<(), PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> BulkSender for AllItems<(AnyState,)> where Self: Send {
        fn send<'life0, 'async_trait>(self: &'life0 mut Self, _: bytes::Bytes) -> std::pin::Pin<Box<dyn Future<Output = Result<(), PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn send_both<'life0, 'async_trait>(self: &'life0 mut Self, _: bytes::Bytes, _: bytes::Bytes) -> std::pin::Pin<Box<dyn Future<Output = Result<(), PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn finish<'life0, 'async_trait>(self: &'life0 mut Self) -> std::pin::Pin<Box<dyn Future<Output = Result<(), PeerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
    }
}
fn net_BulkStream() {
    fn _shape(it: &BulkStream) { let BulkStream { sender, receiver } = it; (sender, receiver).has_type::<(&Box<dyn BulkSender>, &Box<dyn BulkReceiver>)>() }
    { fn f(it: BulkStream) -> impl Send + Unpin { it } }
}
fn net_ClusterSecret() {
    { fn f(it: ClusterSecret) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&str) -> Result<ClusterSecret, WeakSecret> = ClusterSecret::parse;
    let _: fn(&ClusterSecret, &str) -> [u8; 32] = ClusterSecret::derive;
}
fn net_FrameMetadata() {
    fn _supertraits(it: impl FrameMetadata) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn FrameMetadata) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> FrameMetadata for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn outgoing(self: &Self) -> (u64, u64) { any() }
        fn incoming(self: &Self, _: NodeId, _: u64, _: u64) { any() }
    }
    fn _aliases(it: impl FrameMetadata) -> impl quorate::net::LinkFacts { it }
}
fn net_GossipPacket() {
    fn _shape(it: &GossipPacket) { let GossipPacket { peer, address, message } = it; (peer, address, message).has_type::<(&NodeId, &std::net::SocketAddr, &bytes::Bytes)>() }
    { fn f(it: GossipPacket) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn net_Handler() {
    fn _supertraits(it: impl Handler) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Handler) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Handler for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn call<'life0, 'async_trait>(self: &'life0 Self, _: RequestContext, _: ServiceId, _: Message) -> std::pin::Pin<Box<dyn Future<Output = Result<Message, HandlerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
        fn bulk<'life0, 'async_trait>(self: &'life0 Self, _: RequestContext, _: ServiceId, _: bytes::Bytes, _: BulkStream) -> std::pin::Pin<Box<dyn Future<Output = Result<(), HandlerError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
    }
}
fn net_HandlerError() {
    fn _shape(it: &HandlerError) { match it {
        HandlerError::Refused(f0) => f0.has_type::<&String>(),
        HandlerError::Failed(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: HandlerError) -> impl Clone + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn net_LARGE_CALL_BYTES_MAX() {
    quorate::net::LARGE_CALL_BYTES_MAX.has_type::<usize>();
    let _ = [quorate::net::LARGE_CALL_BYTES_MAX, quorate::net::LONG_CALL_BYTES_MAX];
}
fn net_LargeCallResponder() {
    { fn f<'a>(it: LargeCallResponder<'a>) -> impl Send + Unpin { it } }
    { async fn f<'i>(a: LargeCallResponder<'i>, b: Message) -> Result<(), HandlerError> { <LargeCallResponder<'i>>::answer(a, b).await } }
    fn _aliases<'a>(it: &LargeCallResponder<'a>) { it.has_type::<&quorate::net::LongCaller<'a>>(); }
}
fn net_LargeCallServer() {
    { fn f(it: LargeCallServer) -> impl Default + Send + Sync + Unpin { it } }
    { async fn f<'a>(a: &'a LargeCallServer, b: &'a dyn Clock, c: RequestContext, d: &[u8], e: BulkStream) -> Result<(Message, LargeCallResponder<'a>), HandlerError> { LargeCallServer::take_in(a, b, c, d, e).await } }
    fn _aliases(it: &LargeCallServer) { it.has_type::<&quorate::net::LongCalls>(); }
}
fn net_Message() {
    fn _shape(it: &Message) { let Message { body, attachment } = it; (body, attachment).has_type::<(&bytes::Bytes, &bytes::Bytes)>() }
    { fn f(it: Message) -> impl Clone + Default + Eq + From<Vec<u8>> + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn net_NetError() {
    fn _shape(it: &NetError) { match it {
        NetError::Listen { address, source } => (address, source).has_type::<(&std::net::SocketAddr, &std::io::Error)>(),
        NetError::Identity { reason } => reason.has_type::<&String>(),
        NetError::Limit { limit, reason } => (limit, reason).has_type::<(&&'static str, &String)>(),
    } }
    { fn f(it: NetError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn net_PIECE_BYTES_MAX() { quorate::net::PIECE_BYTES_MAX.has_type::<usize>(); }
fn net_PeerError() {
    fn _shape(it: &PeerError) { match it {
        PeerError::Unreachable { peer, reason } => (peer, reason).has_type::<(&NodeId, &String)>(),
        PeerError::TimedOut { peer } => peer.has_type::<&NodeId>(),
        PeerError::Lost { peer, reason } => (peer, reason).has_type::<(&NodeId, &String)>(),
        PeerError::Refused { peer, reason } => (peer, reason).has_type::<(&NodeId, &String)>(),
        PeerError::Failed { peer, reason } => (peer, reason).has_type::<(&NodeId, &String)>(),
    } }
    { fn f(it: PeerError) -> impl Clone + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: &PeerError) -> bool { PeerError::certainly_not_done(a) } }
}
fn net_PeerIdentity() {
    { fn f(it: PeerIdentity) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&ClusterSecret, NodeId) -> Result<PeerIdentity, NetError> = PeerIdentity::derive;
    let _: fn(&ClusterSecret, Option<&ClusterSecret>, NodeId) -> Result<PeerIdentity, NetError> = PeerIdentity::derive_with_previous;
    { const fn f(a: &PeerIdentity) -> NodeId { PeerIdentity::node(a) } }
}
fn net_QuicConfig() {
    fn _shape(it: &QuicConfig) { let QuicConfig { listen, identity, limits } = it; (listen, identity, limits).has_type::<(&std::net::SocketAddr, &PeerIdentity, &QuicLimits)>() }
    { fn f(it: QuicConfig) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn net_QuicLimits() {
    fn _shape(it: &QuicLimits) { let QuicLimits { dial_timeout, idle_timeout, keep_alive, calls_per_peer, bulk_per_peer, pipes } = it; (dial_timeout, idle_timeout, keep_alive, calls_per_peer, bulk_per_peer, pipes).has_type::<(&std::time::Duration, &std::time::Duration, &std::time::Duration, &usize, &usize, &usize)>() }
    { fn f(it: QuicLimits) -> impl Clone + Copy + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn net_QuicTransport() {
    { fn f(it: QuicTransport) -> impl Send + Sync + Transport + Unpin { it } }
    let _: fn(QuicConfig, std::sync::Arc<dyn Clock>, std::sync::Arc<dyn Entropy>, std::sync::Arc<dyn Tasks>, std::sync::Arc<dyn FrameMetadata>) -> Result<std::sync::Arc<QuicTransport>, NetError> = QuicTransport::bind;
    let _: fn(&QuicTransport) -> std::io::Result<std::net::SocketAddr> = QuicTransport::local_address;
    { async fn f(a: &QuicTransport, b: std::time::Duration) { QuicTransport::close(a, b).await } }
    let _: fn(&QuicTransport, std::net::SocketAddr, bytes::Bytes) = QuicTransport::send_gossip;
    let _: fn(&QuicTransport) -> Option<tokio::sync::mpsc::Receiver<GossipPacket>> = QuicTransport::take_gossip;
}
fn net_RequestContext() {
    fn _shape(it: &RequestContext) { let RequestContext { peer, deadline } = it; (peer, deadline).has_type::<(&NodeId, &Monotonic)>() }
    { fn f(it: RequestContext) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn net_SECRET_BYTES_MIN() { quorate::net::SECRET_BYTES_MIN.has_type::<usize>(); }
fn net_SILENCE_POLL_INTERVAL() {
    quorate::net::SILENCE_POLL_INTERVAL.has_type::<std::time::Duration>();
    let _ = [quorate::net::SILENCE_POLL_INTERVAL, quorate::net::SILENCE_ASKED_EVERY];
}
fn net_ServiceId() {
    fn _shape(it: &ServiceId) { let ServiceId(f0) = it; f0.has_type::<&u8>() }
    { fn f(it: ServiceId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
}
fn net_SilenceDetector() {
    { fn f(it: SilenceDetector) -> impl Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&SilenceDetector, u64, Monotonic) -> bool = SilenceDetector::judge;
    fn _aliases(it: &SilenceDetector) { it.has_type::<&quorate::net::Silence>(); }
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
        fn serve(self: &Self, _: std::sync::Arc<dyn Handler>) { any() }
    }
}
fn net_WeakSecret() {
    fn _shape(it: &WeakSecret) { let WeakSecret { length } = it; length.has_type::<&usize>() }
    { fn f(it: WeakSecret) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn net_call_in_bulk() { { async fn f(a: &dyn Transport, b: &dyn Clock, c: (NodeId, ServiceId), d: Message, e: Monotonic) -> Result<Message, PeerError> { quorate::net::call_in_bulk(a, b, c, d, e).await } } }
fn net_call_large() {
    { async fn f(a: &dyn Transport, b: &dyn Clock, c: (NodeId, ServiceId), d: Message, e: Monotonic) -> Result<Message, PeerError> { quorate::net::call_large(a, b, c, d, e).await } }
    let _ = [quorate::net::call_large, quorate::net::call_at_length];
}
fn net_inline_response() {
    let _: fn(Message) -> Message = quorate::net::inline_response;
    let _ = [quorate::net::inline_response, quorate::net::short_answer];
}
fn node_EmptyDirectory() {
    fn _shape(it: &EmptyDirectory) { match it {
        EmptyDirectory::Unmounted | EmptyDirectory::Lost => (),
    } }
    { fn f(it: EmptyDirectory) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &EmptyDirectory) { it.has_type::<&quorate::node::EmptyFolder>(); }
}
fn node_Node() {
    fn _shape(it: &quorate::node::Node) { let quorate::node::Node { membership, directory, catalog, blobs, coordinator, hints, repair, topology, seams, settings, object_monitor, watch_hub, .. } = it; (membership, directory, catalog, blobs, coordinator, hints, repair, topology, seams, settings, object_monitor, watch_hub).has_type::<(&std::sync::Arc<Membership>, &Registry, &Catalog, &Blobs, &Coordinator, &std::sync::Arc<Hints>, &std::sync::Arc<Repair>, &Topology, &NodeEnvironment, &NodeSettings, &std::sync::Arc<ObjectMonitor>, &WatchHub)>() }
    { fn f(it: quorate::node::Node) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &quorate::node::Node, b: Level) -> ClusterStatus { quorate::node::Node::status(a, b).await } }
    let _: fn(&quorate::node::Node, std::sync::Arc<dyn Delivery>) = quorate::node::Node::start_dispatcher;
    let _: fn(&std::sync::Arc<quorate::node::Node>) -> &std::sync::Arc<Placements> = quorate::node::Node::placements;
    let _: fn(&quorate::node::Node) -> &Sites = quorate::node::Node::sites;
    let _: fn(&quorate::node::Node) = quorate::node::Node::start_key_expiry;
    { async fn f(a: NodeSettings, b: StoredState, c: std::sync::Arc<dyn Transport>, d: std::sync::Arc<dyn Gossip>) -> Result<std::sync::Arc<quorate::node::Node>, StartError> { quorate::node::Node::start(a, b, c, d).await } }
    { async fn f(a: &quorate::node::Node) { quorate::node::Node::stop(a).await } }
    let _: fn(&quorate::node::Node, PackSettings) = quorate::node::Node::start_packing;
}
fn node_NodeEnvironment() {
    fn _shape(it: &NodeEnvironment) { let NodeEnvironment { clock, entropy, tasks, disk, segments, mounts, meta } = it; (clock, entropy, tasks, disk, segments, mounts, meta).has_type::<(&std::sync::Arc<dyn Clock>, &std::sync::Arc<dyn Entropy>, &std::sync::Arc<dyn Tasks>, &std::sync::Arc<dyn Disk>, &std::sync::Arc<dyn Disk>, &std::sync::Arc<dyn Mounts>, &std::sync::Arc<dyn MetaStore>)>() }
    { fn f(it: NodeEnvironment) -> impl Clone + Send + Sync + Unpin { it } }
    fn _aliases(it: &NodeEnvironment) { it.has_type::<&quorate::node::Seams>(); }
}
fn node_NodeSettings() {
    fn _shape(it: &NodeSettings) { let NodeSettings { name, zone, capacity, capacity_is_limit, disks, secret, limits, read_ahead, auth_stale_max, patience, segment_size, hints, repair, upkeep, collection, classes } = it; (name, zone, capacity, capacity_is_limit, disks, secret, limits, read_ahead, auth_stale_max, patience, segment_size, hints, repair, upkeep, collection, classes).has_type::<(&String, &Zone, &ByteCount, &bool, &DiskDirectories, &[u8; 32], &CatalogLimits, &ByteCount, &std::time::Duration, &Timeouts, &ByteCount, &HintLimits, &RepairSettings, &BlobRepairSettings, &GcSettings, &ClassSettings)>() }
    { fn f(it: NodeSettings) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn node_ServeOptions() {
    fn _shape(it: &ServeOptions) { let ServeOptions { config, drawn, empty, beginning, ready, tasks } = it; (config, drawn, empty, beginning, ready, tasks).has_type::<(&Config, &Option<GeneratedSettings>, &EmptyDirectory, &InitialResources, &tokio::sync::oneshot::Sender<()>, &std::sync::Arc<dyn Tasks>)>() }
    { fn f(it: ServeOptions) -> impl Send + Sync + Unpin { it } }
    fn _aliases(it: &ServeOptions) { it.has_type::<&quorate::node::Start>(); }
}
fn node_StartError() {
    fn _shape(it: &StartError) { match it {
        StartError::Store(f0) => f0.has_type::<&StoreError>(),
        StartError::Identity(f0) => f0.has_type::<&IdentityError>(),
        StartError::Replication(f0) => f0.has_type::<&ReplicationError>(),
        StartError::Secrets => (),
    } }
    { fn f(it: StartError) -> impl From<IdentityError> + From<ReplicationError> + From<StoreError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn node_StoredState() {
    fn _shape(it: &StoredState) { let StoredState { seams, identity, site, holder, memory, .. } = it; (seams, identity, site, holder, memory).has_type::<(&NodeEnvironment, &quorate::membership::Identity, &std::sync::Arc<NodeContext>, &std::sync::Arc<LayoutHolder>, &MembershipState)>() }
    { fn f(it: StoredState) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: NodeEnvironment) -> Result<StoredState, StartError> { StoredState::lay(a).await } }
    fn _aliases(it: &StoredState) { it.has_type::<&quorate::node::Foundation>(); }
}
fn node_preflight() { { async fn f(a: &Config) -> Vec<Fault> { quorate::node::preflight(a).await } } }
fn node_serve() { { async fn f(a: ServeOptions) -> anyhow::Result<()> { quorate::node::serve(a).await } } }
fn node_config_Admin() {
    fn _shape(it: &Admin) { let Admin { listen, token, token_file } = it; (listen, token, token_file).has_type::<(&std::net::SocketAddr, &Option<quorate::node::config::Secret>, &Option<std::path::PathBuf>)>() }
    { fn f(it: Admin) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Admin) -> impl serde::de::DeserializeOwned where Admin: Default { it } }
}
fn node_config_Audit() {
    fn _shape(it: &Audit) { let Audit { file, rotate_size, rotate_keep, webhook_url, webhook_authorization, webhook_authorization_file, webhook_ca_file, webhook_batch_size, queue_size, access_log_interval } = it; (file, rotate_size, rotate_keep, webhook_url, webhook_authorization, webhook_authorization_file, webhook_ca_file, webhook_batch_size, queue_size, access_log_interval).has_type::<(&Option<std::path::PathBuf>, &ByteCount, &u32, &Option<quorate::node::config::Secret>, &Option<quorate::node::config::Secret>, &Option<std::path::PathBuf>, &Option<std::path::PathBuf>, &u32, &ByteCount, &std::time::Duration)>() }
    { fn f(it: Audit) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Audit) -> impl serde::de::DeserializeOwned where Audit: Default { it } }
}
fn node_config_Classes() {
    fn _shape(it: &Classes) { let Classes(f0) = it; f0.has_type::<&ClassSettings>() }
    { fn f(it: Classes) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn node_config_Cluster() {
    fn _shape(it: &Cluster) { let Cluster { secret, secret_file, previous_secret, previous_secret_file, peers, expect, partitions, auth_stale_max } = it; (secret, secret_file, previous_secret, previous_secret_file, peers, expect, partitions, auth_stale_max).has_type::<(&Option<quorate::node::config::Secret>, &Option<std::path::PathBuf>, &Option<quorate::node::config::Secret>, &Option<std::path::PathBuf>, &Vec<HostPort>, &u32, &u32, &std::time::Duration)>() }
    { fn f(it: Cluster) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Cluster) -> impl serde::de::DeserializeOwned where Cluster: Default { it } }
}
fn node_config_CompletedConfig() {
    fn _shape(it: &CompletedConfig) { let CompletedConfig { config, drawn, root } = it; (config, drawn, root).has_type::<(&Config, &Option<GeneratedSettings>, &Option<RootCredential>)>() }
    { fn f(it: CompletedConfig) -> impl Send + Sync + Unpin { it } }
    fn _aliases(it: &CompletedConfig) { it.has_type::<&quorate::node::config::Completed>(); }
}
fn node_config_Config() {
    fn _shape(it: &Config) { let Config { node, cluster, peer, s3, classes, kv, website, admin, console, oidc, ldap, vault, store, packing, hints, index, repair, limits, log, audit } = it; (node, cluster, peer, s3, classes, kv, website, admin, console, oidc, ldap, vault, store, packing, hints, index, repair, limits, log, audit).has_type::<(&quorate::node::config::Node, &Cluster, &Peer, &S3, &Classes, &Kv, &quorate::node::config::Website, &Admin, &quorate::node::config::Console, &Oidc, &Ldap, &Vault, &Store, &Packing, &_, &Index, &_, &quorate::node::config::Limits, &Log, &Audit)>() }
    { fn f(it: Config) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Config) -> impl serde::de::DeserializeOwned where Config: Default { it } }
    let _: fn(&Config) -> Result<(), ConfigError> = Config::check;
    let _: fn(&Config) -> Vec<(&'static str, std::net::SocketAddr)> = Config::http_ports;
    let _: fn(&Config) -> bool = Config::has_pipes;
    { const fn f(a: &Config) -> bool { Config::serves_https(a) } }
    { fn f(a: FilelessMode, b: StartingUser<'_>, c: impl Iterator<Item = (String, String)>) -> Result<Config, ConfigError> { Config::without_file(a, b, c) } }
    let _: fn(Config, &str, &dyn Entropy) -> Result<CompletedConfig, GeneratedSettingsError> = Config::complete;
    { fn f(a: Option<&std::path::Path>, b: impl Iterator<Item = (String, String)>) -> Result<Config, ConfigError> { Config::load(a, b) } }
    let _: fn(&Config) -> Vec<(&'static str, String)> = Config::understood;
}
fn node_config_ConfigError() {
    fn _shape(it: &ConfigError) { match it {
        ConfigError::Unreadable { path, source } => (path, source).has_type::<(&std::path::PathBuf, &std::io::Error)>(),
        ConfigError::NoText { path, source } => (path, source).has_type::<(&std::path::PathBuf, &TextDecodeError)>(),
        ConfigError::Malformed { origin, reason } => (origin, reason).has_type::<(&String, &String)>(),
        ConfigError::Unknown { origin, kind, name, nearest } => (origin, kind, name, nearest).has_type::<(&String, &&'static str, &String, &Option<&'static str>)>(),
        ConfigError::Misspelt { variable, meant } => (variable, meant).has_type::<(&String, &String)>(),
        ConfigError::Twice { section, key } => (section, key).has_type::<(&&'static str, &&'static str)>(),
        ConfigError::Unusable(f0) => f0.has_type::<&Vec<Fault>>(),
    } }
    { fn f(it: ConfigError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn node_config_Console() {
    fn _shape(it: &quorate::node::config::Console) { let quorate::node::config::Console { tls_listen } = it; tls_listen.has_type::<&Option<std::net::SocketAddr>>() }
    { fn f(it: quorate::node::config::Console) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: quorate::node::config::Console) -> impl serde::de::DeserializeOwned where quorate::node::config::Console: Default { it } }
}
fn node_config_DirectoryChoice() {
    fn _shape(it: &DirectoryChoice) { match it {
        DirectoryChoice::Explicit | DirectoryChoice::Overridable => (),
    } }
    { fn f(it: DirectoryChoice) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn node_config_Fault() {
    fn _shape(it: &Fault) { let Fault { key, reason } = it; (key, reason).has_type::<(&&'static str, &String)>() }
    { fn f(it: Fault) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display { it } }
}
fn node_config_FilelessMode() {
    fn _shape(it: &FilelessMode) { match it {
        FilelessMode::Server | FilelessMode::Dev => (),
    } }
    { fn f(it: FilelessMode) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &FilelessMode) { it.has_type::<&quorate::node::config::Fileless>(); }
}
fn node_config_GeneratedSettings() {
    { fn f(it: GeneratedSettings) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize { it } }
    { fn f(it: GeneratedSettings) -> impl serde::de::DeserializeOwned where GeneratedSettings: Default { it } }
    let _: fn(&GeneratedSettings) -> bool = GeneratedSettings::has_secret;
    let _: fn(&GeneratedSettings, &std::path::Path) -> Result<(), GeneratedSettingsError> = GeneratedSettings::keep;
    fn _aliases(it: &GeneratedSettings) { it.has_type::<&quorate::node::config::Kept>(); }
}
fn node_config_GeneratedSettingsError() {
    fn _shape(it: &GeneratedSettingsError) { match it {
        GeneratedSettingsError::File { action, path, source } => (action, path, source).has_type::<(&&'static str, &std::path::PathBuf, &std::io::Error)>(),
        GeneratedSettingsError::Damaged { path, reason } => (path, reason).has_type::<(&std::path::PathBuf, &String)>(),
        GeneratedSettingsError::Foreign(f0) => f0.has_type::<&std::path::PathBuf>(),
        GeneratedSettingsError::OtherSecret(f0) => f0.has_type::<&std::path::PathBuf>(),
        GeneratedSettingsError::NotGenerated(f0) => f0.has_type::<&std::path::PathBuf>(),
    } }
    { fn f(it: GeneratedSettingsError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &GeneratedSettingsError) { it.has_type::<&quorate::node::config::KeptError>(); }
}
fn node_config_HostPort() {
    fn _shape(it: &HostPort) { let HostPort { host, port } = it; (host, port).has_type::<(&String, &u16)>() }
    { fn f(it: HostPort) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + TryFrom<String, Error = InvalidHostPort> + Unpin + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::str::FromStr<Err = InvalidHostPort> { it } }
    let _: fn(&HostPort) -> bool = HostPort::is_unspecified;
}
fn node_config_Index() {
    fn _shape(it: &Index) { let Index { split_size } = it; split_size.has_type::<&ByteCount>() }
    { fn f(it: Index) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Index) -> impl serde::de::DeserializeOwned where Index: Default { it } }
}
fn node_config_InitialResources() {
    fn _shape(it: &InitialResources) { let InitialResources { root, buckets, encrypts_all } = it; (root, buckets, encrypts_all).has_type::<(&Option<RootCredential>, &Vec<BucketName>, &bool)>() }
    { fn f(it: InitialResources) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(a: impl Iterator<Item = (String, String)>) -> Result<InitialResources, InitialResourcesError> { InitialResources::read(a) } }
    fn _aliases(it: &InitialResources) { it.has_type::<&quorate::node::config::Beginning>(); }
}
fn node_config_InitialResourcesError() {
    fn _shape(it: &InitialResourcesError) { match it {
        InitialResourcesError::Twice { one, other } => (one, other).has_type::<(&String, &String)>(),
        InitialResourcesError::Half { given, missing } => (given, missing).has_type::<(&String, &&'static str)>(),
        InitialResourcesError::Unreadable { variable, path, source } => (variable, path, source).has_type::<(&String, &std::path::PathBuf, &std::io::Error)>(),
        InitialResourcesError::Refused { variable, reason } => (variable, reason).has_type::<(&String, &String)>(),
    } }
    { fn f(it: InitialResourcesError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &InitialResourcesError) { it.has_type::<&quorate::node::config::BeginningError>(); }
}
fn node_config_InvalidHostPort() {
    fn _shape(it: &InvalidHostPort) { let InvalidHostPort { text } = it; text.has_type::<&String>() }
    { fn f(it: InvalidHostPort) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn node_config_Kv() {
    fn _shape(it: &Kv) { let Kv { listen, tls_listen } = it; (listen, tls_listen).has_type::<(&std::net::SocketAddr, &Option<std::net::SocketAddr>)>() }
    { fn f(it: Kv) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Kv) -> impl serde::de::DeserializeOwned where Kv: Default { it } }
}
fn node_config_Ldap() {
    fn _shape(it: &Ldap) { let Ldap { url, ca_file, bind_dn, bind_password, bind_password_file, user_base_dn, user_filter, group_base_dn, group_filter, account, policies } = it; (url, ca_file, bind_dn, bind_password, bind_password_file, user_base_dn, user_filter, group_base_dn, group_filter, account, policies).has_type::<(&Option<String>, &Option<std::path::PathBuf>, &Option<String>, &Option<quorate::node::config::Secret>, &Option<std::path::PathBuf>, &Option<String>, &String, &Option<String>, &String, &Option<String>, &std::collections::BTreeMap<String, Vec<String>>)>() }
    { fn f(it: Ldap) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Ldap) -> impl serde::de::DeserializeOwned where Ldap: Default { it } }
}
fn node_config_Limits() {
    fn _shape(it: &quorate::node::config::Limits) { let quorate::node::config::Limits { requests, body_bytes, connections, request_deadline } = it; (requests, body_bytes, connections, request_deadline).has_type::<(&u32, &ByteCount, &u32, &std::time::Duration)>() }
    { fn f(it: quorate::node::config::Limits) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: quorate::node::config::Limits) -> impl serde::de::DeserializeOwned where quorate::node::config::Limits: Default { it } }
}
fn node_config_Log() {
    fn _shape(it: &Log) { let Log { format, filter } = it; (format, filter).has_type::<(&LogFormat, &String)>() }
    { fn f(it: Log) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Log) -> impl serde::de::DeserializeOwned where Log: Default { it } }
}
fn node_config_LogFormat() {
    fn _shape(it: &LogFormat) { match it {
        LogFormat::Text | LogFormat::Json => (),
    } }
    { fn f(it: LogFormat) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::str::FromStr<Err = String> { it } }
}
fn node_config_MIGRATION_GUIDE() { quorate::node::config::MIGRATION_GUIDE.has_type::<&str>(); }
fn node_config_MinioError() { { fn f(it: MinioError) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } } }
fn node_config_MinioVariables() {
    { fn f(it: MinioVariables) -> impl Send + Sync + Unpin { it } }
    { fn f(a: impl Iterator<Item = (String, String)>) -> MinioVariables { MinioVariables::new(a) } }
    let _: fn(&MinioVariables) -> Result<(), MinioError> = MinioVariables::check;
    let _: fn(&MinioVariables) -> Result<bool, MinioError> = MinioVariables::encrypts_all;
    let _: fn(&MinioVariables) -> Vec<(String, String)> = MinioVariables::defaults;
    let _: fn(&MinioVariables, &std::path::Path, DirectoryChoice) -> Result<std::path::PathBuf, MinioError> = MinioVariables::data_dir;
}
fn node_config_Node() {
    fn _shape(it: &quorate::node::config::Node) { let quorate::node::config::Node { name, zone, capacity, data_dir, disks, capacity_is_limit } = it; (name, zone, capacity, data_dir, disks, capacity_is_limit).has_type::<(&String, &String, &ByteCount, &std::path::PathBuf, &Vec<std::path::PathBuf>, &bool)>() }
    { fn f(it: quorate::node::config::Node) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: quorate::node::config::Node) -> impl serde::de::DeserializeOwned where quorate::node::config::Node: Default { it } }
}
fn node_config_Oidc() {
    fn _shape(it: &Oidc) { let Oidc { issuers, refresh_interval, console_issuer, console_client_id, console_client_secret, console_client_secret_file, console_scopes, console_role_arn, operator_claim, operator_values } = it; (issuers, refresh_interval, console_issuer, console_client_id, console_client_secret, console_client_secret_file, console_scopes, console_role_arn, operator_claim, operator_values).has_type::<(&Vec<OidcIssuer>, &std::time::Duration, &Option<String>, &Option<String>, &Option<quorate::node::config::Secret>, &Option<std::path::PathBuf>, &Vec<String>, &Option<String>, &Option<String>, &Vec<String>)>() }
    { fn f(it: Oidc) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Oidc) -> impl serde::de::DeserializeOwned where Oidc: Default { it } }
}
fn node_config_OidcIssuer() {
    fn _shape(it: &OidcIssuer) { let OidcIssuer { url, discovery_url, jwks_url, jwks_file, token_url, ca_file, token_file, policy_claim, account, client_ids } = it; (url, discovery_url, jwks_url, jwks_file, token_url, ca_file, token_file, policy_claim, account, client_ids).has_type::<(&String, &Option<String>, &Option<String>, &Option<std::path::PathBuf>, &Option<String>, &Option<std::path::PathBuf>, &Option<std::path::PathBuf>, &Option<String>, &Option<String>, &Vec<String>)>() }
    { fn f(it: OidcIssuer) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: OidcIssuer) -> impl serde::de::DeserializeOwned where OidcIssuer: Default { it } }
}
fn node_config_Packing() {
    fn _shape(it: &Packing) { let Packing { enabled, age, size, repack_below, repack_after } = it; (enabled, age, size, repack_below, repack_after).has_type::<(&bool, &std::time::Duration, &ByteCount, &u32, &std::time::Duration)>() }
    { fn f(it: Packing) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Packing) -> impl serde::de::DeserializeOwned where Packing: Default { it } }
}
fn node_config_Peer() {
    fn _shape(it: &Peer) { let Peer { listen, advertise, tcp } = it; (listen, advertise, tcp).has_type::<(&std::net::SocketAddr, &Option<HostPort>, &bool)>() }
    { fn f(it: Peer) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Peer) -> impl serde::de::DeserializeOwned where Peer: Default { it } }
}
fn node_config_RootCredential() {
    fn _shape(it: &RootCredential) { let RootCredential { access_key_id, secret_access_key, is_given } = it; (access_key_id, secret_access_key, is_given).has_type::<(&String, &quorate::node::config::Secret, &bool)>() }
    { fn f(it: RootCredential) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn node_config_S3() {
    fn _shape(it: &S3) { let S3 { listen, tls_listen, tls_cert, tls_key, region, root_domains, trusted_proxies, default_level, lifecycle_day } = it; (listen, tls_listen, tls_cert, tls_key, region, root_domains, trusted_proxies, default_level, lifecycle_day).has_type::<(&std::net::SocketAddr, &Option<std::net::SocketAddr>, &Option<std::path::PathBuf>, &Option<std::path::PathBuf>, &Option<String>, &Vec<String>, &Vec<Network>, &Level, &std::time::Duration)>() }
    { fn f(it: S3) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: S3) -> impl serde::de::DeserializeOwned where S3: Default { it } }
}
fn node_config_Secret() {
    { fn f(it: quorate::node::config::Secret) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { fn f(a: impl Into<String>) -> quorate::node::config::Secret { quorate::node::config::Secret::new(a) } }
    let _: fn(&quorate::node::config::Secret) -> &str = quorate::node::config::Secret::reveal;
}
fn node_config_StartingUser() {
    fn _shape<'a>(it: &StartingUser<'a>) { let StartingUser { is_root, home } = it; (is_root, home).has_type::<(&bool, &Option<&'a std::path::Path>)>() }
    { fn f<'a>(it: StartingUser<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &StartingUser<'a>) { it.has_type::<&quorate::node::config::Starter<'a>>(); }
}
fn node_config_Store() {
    fn _shape(it: &Store) { let Store { block_cache, write_buffers, blob_files, segment_size, inline_max, attached_max, read_grace, scrub_interval } = it; (block_cache, write_buffers, blob_files, segment_size, inline_max, attached_max, read_grace, scrub_interval).has_type::<(&Option<ByteCount>, &ByteCount, &bool, &ByteCount, &ByteCount, &ByteCount, &std::time::Duration, &std::time::Duration)>() }
    { fn f(it: Store) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Store) -> impl serde::de::DeserializeOwned where Store: Default { it } }
}
fn node_config_Vault() {
    fn _shape(it: &Vault) { let Vault { url, token, token_file, mount, ca_file } = it; (url, token, token_file, mount, ca_file).has_type::<(&Option<String>, &Option<quorate::node::config::Secret>, &Option<std::path::PathBuf>, &String, &Option<std::path::PathBuf>)>() }
    { fn f(it: Vault) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: Vault) -> impl serde::de::DeserializeOwned where Vault: Default { it } }
}
fn node_config_Website() {
    fn _shape(it: &quorate::node::config::Website) { let quorate::node::config::Website { listen, tls_listen, root_domains } = it; (listen, tls_listen, root_domains).has_type::<(&Option<std::net::SocketAddr>, &Option<std::net::SocketAddr>, &Vec<String>)>() }
    { fn f(it: quorate::node::config::Website) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(it: quorate::node::config::Website) -> impl serde::de::DeserializeOwned where quorate::node::config::Website: Default { it } }
}
fn node_config_ignored_minio_variables() { { fn f(a: impl Iterator<Item = String>) -> Vec<String> { quorate::node::config::ignored_minio_variables(a) } } }
fn node_config_parse_duration() { let _: fn(&str) -> Result<std::time::Duration, String> = quorate::node::config::parse_duration; }
fn node_config_with_minio_env_file() { let _: fn(Vec<(String, String)>) -> Result<Vec<(String, String)>, MinioError> = quorate::node::config::with_minio_env_file; }
fn object_health_ClusterObjects() {
    fn _shape(it: &ClusterObjects) { let ClusterObjects { tally, losses } = it; (tally, losses).has_type::<(&Tally, &LossRecords)>() }
    { fn f(it: ClusterObjects) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ClusterObjects) -> impl serde::de::DeserializeOwned where ClusterObjects: Default { it } }
}
fn object_health_Evidence() {
    fn _shape(it: &Evidence) { match it {
        Evidence::None | Evidence::BytesMissing => (),
    } }
    { fn f(it: Evidence) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn object_health_InvalidCursor() {
    fn _shape(it: &InvalidCursor) { let InvalidCursor = it; () }
    { fn f(it: InvalidCursor) -> impl Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn object_health_ListCursor() { { fn f(it: ListCursor) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display + std::str::FromStr<Err = InvalidCursor> { it } } }
fn object_health_ListPage() {
    fn _shape(it: &quorate::object_health::ListPage) { let quorate::object_health::ListPage { objects, examined, unreadable_omitted, skipped, next } = it; (objects, examined, unreadable_omitted, skipped, next).has_type::<(&Vec<(String, ObjectAtRisk)>, &u64, &u64, &Vec<(String, u16, InspectError)>, &Option<ListCursor>)>() }
    { fn f(it: quorate::object_health::ListPage) -> impl Default + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn object_health_ListQuery() {
    fn _shape(it: &quorate::object_health::ListQuery) { let quorate::object_health::ListQuery { buckets, at_least, cursor } = it; (buckets, at_least, cursor).has_type::<(&Vec<std::sync::Arc<BucketRecord>>, &Availability, &ListCursor)>() }
    { fn f(it: quorate::object_health::ListQuery) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn object_health_OBJECT_HEALTH_SERVICE() { quorate::object_health::OBJECT_HEALTH_SERVICE.has_type::<ServiceId>(); }
fn object_health_ObjectMonitor() {
    { fn f(it: ObjectMonitor) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &ObjectMonitor, b: quorate::object_health::ListQuery) -> quorate::object_health::ListPage { ObjectMonitor::list(a, b).await } }
    let _: fn(Catalog, std::sync::Arc<dyn Gossip>) -> std::sync::Arc<ObjectMonitor> = ObjectMonitor::new;
    { async fn f(a: &ObjectMonitor, b: Evidence) -> Result<ClusterObjects, ReplicationError> { ObjectMonitor::gather(a, b).await } }
    { async fn f(a: &ObjectMonitor) -> Result<ClusterObjects, ReplicationError> { ObjectMonitor::gather_cached(a).await } }
    { async fn f(a: &ObjectMonitor, b: &ClusterObjects) -> Result<(), ReplicationError> { ObjectMonitor::acknowledge(a, b).await } }
    { async fn f(a: &ObjectMonitor, b: Message) -> Result<Message, HandlerError> { ObjectMonitor::serve(a, b).await } }
    let _: fn(&std::sync::Arc<ObjectMonitor>) -> Worker = ObjectMonitor::worker;
}
fn object_health_ShardTally() {
    fn _shape(it: &ShardTally) { let ShardTally { unreadable, lost, is_offline } = it; (unreadable, lost, is_offline).has_type::<(&u64, &u64, &bool)>() }
    { fn f(it: ShardTally) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ShardTally) -> impl serde::de::DeserializeOwned where ShardTally: Default { it } }
}
fn object_health_Tally() {
    fn _shape(it: &Tally) { let Tally { examined, degraded, shards, incomplete_partitions, is_partial } = it; (examined, degraded, shards, incomplete_partitions, is_partial).has_type::<(&u64, &u64, &std::collections::BTreeMap<ShardId, ShardTally>, &std::collections::BTreeSet<Partition>, &bool)>() }
    { fn f(it: Tally) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: Tally) -> impl serde::de::DeserializeOwned where Tally: Default { it } }
    let _: fn() -> Tally = Tally::unknown;
    let _: fn(&Tally) -> u64 = Tally::unreadable;
    let _: fn(&Tally) -> u64 = Tally::lost;
}
fn reconfiguration_MoveProgress() {
    fn _shape(it: &MoveProgress) { let MoveProgress { learned, counting, settled, emptied, decides, is_idle } = it; (learned, counting, settled, emptied, decides, is_idle).has_type::<(&std::collections::BTreeSet<Partition>, &std::collections::BTreeSet<Partition>, &std::collections::BTreeSet<Partition>, &std::collections::BTreeSet<Partition>, &bool, &bool)>() }
    { fn f(it: MoveProgress) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &MoveProgress) { it.has_type::<&quorate::reconfiguration::Told>(); it.has_type::<&quorate::seats::MoveProgress>(); it.has_type::<&quorate::seats::Told>(); }
}
fn reconfiguration_ProposedReplica() {
    fn _shape(it: &ProposedReplica) { match it {
        ProposedReplica::Kept(f0) => f0.has_type::<&NodeId>(),
        ProposedReplica::Given { node, disk } => (node, disk).has_type::<(&NodeId, &DiskId)>(),
    } }
    { fn f(it: ProposedReplica) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ProposedReplica) { it.has_type::<&quorate::reconfiguration::Place>(); it.has_type::<&quorate::seats::Place>(); it.has_type::<&quorate::seats::ProposedReplica>(); }
}
fn reconfiguration_PurgeAgreement() {
    fn _shape(it: &PurgeAgreement) { let PurgeAgreement { epoch, owners } = it; (epoch, owners).has_type::<(&Epoch, &std::collections::BTreeSet<NodeId>)>() }
    { fn f(it: PurgeAgreement) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &PurgeAgreement) { it.has_type::<&quorate::reconfiguration::Agreement>(); it.has_type::<&quorate::seats::Agreement>(); it.has_type::<&quorate::seats::PurgeAgreement>(); }
}
fn reconfiguration_ReassignmentError() {
    fn _shape(it: &ReassignmentError) { match it {
        ReassignmentError::NotAnOwner(f0) => f0.has_type::<&NodeId>(),
        ReassignmentError::SeatedTwice(f0) => f0.has_type::<&NodeId>(),
        ReassignmentError::Joining(f0) => f0.has_type::<&NodeId>(),
        ReassignmentError::SeveralLeave | ReassignmentError::Unsettled => (),
    } }
    { fn f(it: ReassignmentError) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &ReassignmentError) { it.has_type::<&quorate::reconfiguration::ChangeRefused>(); it.has_type::<&quorate::seats::ChangeRefused>(); it.has_type::<&quorate::seats::ReassignmentError>(); }
}
fn reconfiguration_ReplicaAssignment() {
    fn _shape(it: &ReplicaAssignment) { let ReplicaAssignment { node, disk, since } = it; (node, disk, since).has_type::<(&NodeId, &Option<DiskId>, &Epoch)>() }
    { fn f(it: ReplicaAssignment) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &ReplicaAssignment) { it.has_type::<&quorate::reconfiguration::Seat>(); it.has_type::<&quorate::seats::ReplicaAssignment>(); it.has_type::<&quorate::seats::Seat>(); }
}
fn reconfiguration_ReplicaAssignments() {
    fn _shape(it: &ReplicaAssignments) { let ReplicaAssignments { epoch, owners, before, leaving } = it; (epoch, owners, before, leaving).has_type::<(&Epoch, &Vec<ReplicaAssignment>, &Vec<ReplicaAssignment>, &std::collections::BTreeSet<NodeId>)>() }
    { fn f(it: ReplicaAssignments) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    let _: fn(&[NodeId]) -> ReplicaAssignments = ReplicaAssignments::first;
    let _: fn(&ReplicaAssignments) -> VoterConfig = ReplicaAssignments::electorate;
    { const fn f(a: &ReplicaAssignments) -> VoterConfigNumber { ReplicaAssignments::number(a) } }
    let _: for<'s> fn(&'s ReplicaAssignments, NodeId) -> Option<&'s ReplicaAssignment> = ReplicaAssignments::seat;
    let _: fn(&ReplicaAssignments, &[ProposedReplica], &ReplicaProgress, Epoch) -> Result<ReplicaAssignments, ReassignmentError> = ReplicaAssignments::next;
    let _: fn(&ReplicaAssignments, NodeId) -> ReplicaAssignments = ReplicaAssignments::without_copy_of;
    { fn f(a: &ReplicaAssignments) -> impl Iterator<Item = &ReplicaAssignment> { ReplicaAssignments::newcomers(a) } }
    let _: fn(&ReplicaAssignments, &std::collections::BTreeSet<NodeId>) -> bool = ReplicaAssignments::is_enough;
    let _: fn(&ReplicaAssignments, &ReplicaProgress) -> bool = ReplicaAssignments::is_over;
    let _: fn(&ReplicaAssignments) -> bool = ReplicaAssignments::needs_settling;
    let _: fn(&ReplicaAssignments, Epoch) -> Result<ReplicaAssignments, SplitError> = ReplicaAssignments::after_split;
    let _: fn(&Layout, Partition, usize) -> ReplicaAssignments = ReplicaAssignments::of;
    let _: fn(&VoterSet) -> ReplicaAssignments = ReplicaAssignments::of_deciders;
    fn _aliases(it: &ReplicaAssignments) { it.has_type::<&quorate::reconfiguration::Seats>(); it.has_type::<&quorate::seats::ReplicaAssignments>(); it.has_type::<&quorate::seats::Seats>(); }
}
fn reconfiguration_ReplicaProgress() {
    fn _shape(it: &ReplicaProgress) { let ReplicaProgress { counting, settled } = it; (counting, settled).has_type::<(&std::collections::BTreeSet<NodeId>, &std::collections::BTreeSet<NodeId>)>() }
    { fn f(it: ReplicaProgress) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ReplicaProgress) { it.has_type::<&quorate::reconfiguration::Progress>(); it.has_type::<&quorate::seats::Progress>(); it.has_type::<&quorate::seats::ReplicaProgress>(); }
}
fn reconfiguration_ReplicaState() {
    { fn f(it: ReplicaState) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    { const fn f(a: NodeId, b: DiskId, c: ReplicaAssignments) -> ReplicaState { ReplicaState::empty(a, b, c) } }
    let _: fn(NodeId, DiskId, ReplicaAssignments) -> ReplicaState = ReplicaState::founding;
    { const fn f(a: &ReplicaState) -> NodeId { ReplicaState::node(a) } }
    { const fn f(a: &ReplicaState) -> DiskId { ReplicaState::disk(a) } }
    { const fn f(a: &ReplicaState) -> &std::collections::BTreeSet<NodeId> { ReplicaState::merged(a) } }
    { const fn f(a: &ReplicaState) -> &ReplicaAssignments { ReplicaState::seats(a) } }
    let _: fn(&mut ReplicaState, &ReplicaAssignments) = ReplicaState::follow;
    let _: fn(&ReplicaState, Epoch) -> bool = ReplicaState::serves;
    let _: fn(&ReplicaState) -> ReplicaStatus = ReplicaState::worth;
    let _: fn(&ReplicaState, &ReplicaAssignments) -> ReplicaStatus = ReplicaState::worth_in;
    let _: fn(&ReplicaState) -> bool = ReplicaState::counted_before;
    let _: fn(&mut ReplicaState, NodeId) = ReplicaState::merge;
    let _: fn(&ReplicaState) -> bool = ReplicaState::is_settled;
    let _: fn(&ReplicaState, &std::collections::BTreeSet<NodeId>, &std::collections::BTreeSet<NodeId>) -> bool = ReplicaState::may_drop;
    let _: fn(&ReplicaState, &PurgeAgreement) -> bool = ReplicaState::may_purge;
    fn _aliases(it: &ReplicaState) { it.has_type::<&quorate::reconfiguration::Holding>(); it.has_type::<&quorate::seats::Holding>(); it.has_type::<&quorate::seats::ReplicaState>(); }
}
fn reconfiguration_ReplicaStatus() {
    fn _shape(it: &ReplicaStatus) { match it {
        ReplicaStatus::Counts | ReplicaStatus::Joins | ReplicaStatus::Spare => (),
    } }
    { fn f(it: ReplicaStatus) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &ReplicaStatus) { it.has_type::<&quorate::reconfiguration::Worth>(); it.has_type::<&quorate::seats::ReplicaStatus>(); it.has_type::<&quorate::seats::Worth>(); }
}
fn reconfiguration_SplitBuilder() {
    { fn f<'a>(it: SplitBuilder<'a>) -> impl Send + Sync + Unpin { it } }
    { fn f<'a>(a: &'a Layout, b: u32) -> Result<SplitBuilder<'a>, SplitError> { <SplitBuilder<'a>>::new(a, b) } }
    { const fn f<'a>(a: &SplitBuilder<'a>) -> usize { <SplitBuilder<'a>>::range_count(a) } }
    { fn f<'a>(a: SplitBuilder<'a>) -> Option<LayoutDraft> { <SplitBuilder<'a>>::finish(a) } }
    { fn f<'a>(a: &mut SplitBuilder<'a>, b: &bytes::Bytes, c: u8, d: &[bytes::Bytes]) -> Result<(), SplitError> { <SplitBuilder<'a>>::split(a, b, c, d) } }
    { fn f<'a>(a: &mut SplitBuilder<'a>, b: &bytes::Bytes, c: u8, d: u8) -> Result<(), SplitError> { <SplitBuilder<'a>>::set_replicas(a, b, c, d) } }
    { fn f<'a>(a: &mut SplitBuilder<'a>, b: &[u8]) -> Result<(), SplitError> { <SplitBuilder<'a>>::drop_deleted_shard(a, b) } }
    { fn f<'a>(a: SplitBuilder<'a>) -> Result<LayoutDraft, SplitError> { <SplitBuilder<'a>>::double_ring(a) } }
    fn _aliases<'a>(it: &SplitBuilder<'a>) { it.has_type::<&quorate::seats::SplitBuilder<'a>>(); }
}
fn reconfiguration_SplitError() {
    fn _shape(it: &SplitError) { match it {
        SplitError::Layout(f0) => f0.has_type::<&LayoutError>(),
        SplitError::PlanInProgress | SplitError::Joining | SplitError::TooManyRanges => (),
    } }
    { fn f(it: SplitError) -> impl Clone + Eq + From<LayoutError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &SplitError) { it.has_type::<&quorate::seats::SplitError>(); }
}
fn reconfiguration_StepInput() {
    fn _shape<'a>(it: &StepInput<'a>) { let StepInput { told, copies, word } = it; (told, copies, word).has_type::<(&&'a std::collections::BTreeMap<NodeId, MoveProgress>, &&'a std::collections::BTreeSet<usize>, &u32)>() }
    { fn f<'a>(it: StepInput<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &StepInput<'a>) { it.has_type::<&quorate::reconfiguration::Around<'a>>(); it.has_type::<&quorate::seats::Around<'a>>(); it.has_type::<&quorate::seats::StepInput<'a>>(); }
}
fn reconfiguration_Vote() {
    fn _shape(it: &Vote) { let Vote { accepted, promised } = it; (accepted, promised).has_type::<(&Option<Ballot>, &Ballot)>() }
    { fn f(it: Vote) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(Vote, Vote) -> bool = Vote::agrees;
    fn _aliases(it: &Vote) { it.has_type::<&quorate::seats::Vote>(); }
}
fn reconfiguration_advance() {
    let _: fn(&Layout, &StepInput<'_>) -> Option<LayoutDraft> = quorate::reconfiguration::advance;
    let _ = [quorate::reconfiguration::advance, quorate::seats::advance];
}
fn reconfiguration_advance_with_min_length() {
    let _: fn(&Layout, &StepInput<'_>, usize) -> Option<LayoutDraft> = quorate::reconfiguration::advance_with_min_length;
    let _ = [quorate::reconfiguration::advance_with_min_length, quorate::reconfiguration::advance_keeping, quorate::seats::advance_keeping, quorate::seats::advance_with_min_length];
}
fn reconfiguration_has_merged_enough() {
    let _: fn(&ReplicaAssignments, &std::collections::BTreeSet<NodeId>, Option<NodeId>) -> bool = quorate::reconfiguration::has_merged_enough;
    let _ = [quorate::reconfiguration::has_merged_enough, quorate::seats::has_merged_enough];
}
fn reconfiguration_may_drop_replica() {
    let _: fn(&ReplicaAssignments, NodeId, &std::collections::BTreeSet<NodeId>, &std::collections::BTreeSet<NodeId>) -> bool = quorate::reconfiguration::may_drop_replica;
    let _ = [quorate::reconfiguration::may_drop_replica, quorate::seats::may_drop_replica];
}
fn reconfiguration_may_purge_tombstones() {
    let _: fn(&ReplicaAssignments, &PurgeAgreement) -> bool = quorate::reconfiguration::may_purge_tombstones;
    let _ = [quorate::reconfiguration::may_purge_tombstones, quorate::seats::may_purge_tombstones];
}
fn reconfiguration_replica_counts() {
    let _: fn(Epoch, Option<Epoch>) -> bool = quorate::reconfiguration::replica_counts;
    let _ = [quorate::reconfiguration::replica_counts, quorate::seats::replica_counts];
}
fn registry_ALLOW_ACCOUNT_PREFIX() {
    quorate::registry::ALLOW_ACCOUNT_PREFIX.has_type::<&str>();
    let _ = [quorate::registry::ALLOW_ACCOUNT_PREFIX, quorate::directory::ALLOW_ACCOUNT_PREFIX];
}
fn registry_BucketEntry() {
    fn _shape(it: &BucketEntry) { let BucketEntry { name, owner, created, n, level, versioning, lock, settings } = it; (name, owner, created, n, level, versioning, lock, settings).has_type::<(&BucketName, &OwnerId, &UnixMillis, &u8, &Level, &Versioning, &Option<LockRule>, &BucketSettings)>() }
    { fn f(it: BucketEntry) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &BucketEntry) { it.has_type::<&quorate::directory::BucketEntry>(); }
}
fn registry_BucketName() {
    { fn f(it: BucketName) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + TryFrom<String, Error = InvalidBucketName> + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = InvalidBucketName> { it } }
    { fn f(it: String) -> impl From<BucketName> { it } }
    let _: fn(&BucketName) -> &str = BucketName::as_str;
    fn _aliases(it: &BucketName) { it.has_type::<&quorate::catalog::BucketName>(); it.has_type::<&quorate::directory::BucketName>(); }
}
fn registry_BucketRecord() {
    fn _shape(it: &BucketRecord) { let BucketRecord { id, name, owner, created, epoch, n, index_shards, level, versioning, lock, asked, plain_since, settings } = it; (id, name, owner, created, epoch, n, index_shards, level, versioning, lock, asked, plain_since, settings).has_type::<(&BucketId, &BucketName, &OwnerId, &UnixMillis, &u64, &u8, &u16, &Level, &Versioning, &Option<LockRule>, &Option<Level>, &Option<u64>, &std::sync::Arc<BucketSettings>)>() }
    { fn f(it: BucketRecord) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    let _: fn(&BucketRecord) -> bool = BucketRecord::is_versioned;
    let _: fn(&BucketRecord, &OwnerId, Right) -> bool = BucketRecord::lets;
    let _: fn(&BucketRecord, Option<Level>) -> Result<BucketRecord, LevelNotAllowed> = BucketRecord::at_level;
    fn _aliases(it: &BucketRecord) { it.has_type::<&quorate::catalog::BucketRecord>(); it.has_type::<&quorate::directory::BucketRecord>(); }
}
fn registry_CreateBucket() {
    fn _shape(it: &CreateBucket) { let CreateBucket { name, owner, level, n, locking, settings } = it; (name, owner, level, n, locking, settings).has_type::<(&BucketName, &OwnerId, &Option<Level>, &Option<u8>, &ObjectLocking, &std::sync::Arc<BucketSettings>)>() }
    { fn f(it: CreateBucket) -> impl Clone + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(BucketName, OwnerId, Level) -> CreateBucket = CreateBucket::new;
    fn _aliases(it: &CreateBucket) { it.has_type::<&quorate::catalog::CreateBucket>(); it.has_type::<&quorate::directory::CreateBucket>(); }
}
fn registry_Credential() {
    fn _shape(it: &Credential) { let Credential { access_key_id, secret_access_key, owner, name, created } = it; (access_key_id, secret_access_key, owner, name, created).has_type::<(&String, &String, &OwnerId, &String, &UnixMillis)>() }
    { fn f(it: Credential) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &Credential) { it.has_type::<&quorate::catalog::Credential>(); it.has_type::<&quorate::directory::Credential>(); }
}
fn registry_CredentialEntry() {
    { fn f(it: CredentialEntry) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &CredentialEntry) { it.has_type::<&quorate::directory::CredentialEntry>(); }
}
fn registry_DEFAULT_BACKLOG_LIMIT() {
    quorate::registry::DEFAULT_BACKLOG_LIMIT.has_type::<u64>();
    let _ = [quorate::registry::DEFAULT_BACKLOG_LIMIT, quorate::directory::DEFAULT_BACKLOG_LIMIT];
}
fn registry_DecidingSite() {
    fn _shape(it: &DecidingSite) { match it {
        DecidingSite::Local(f0) => f0.has_type::<&u64>(),
        DecidingSite::Remote => (),
    } }
    { fn f(it: DecidingSite) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DecidingSite) { it.has_type::<&quorate::directory::DecidingSite>(); }
}
fn registry_DeletingSite() {
    fn _shape(it: &DeletingSite) { match it {
        DeletingSite::Local | DeletingSite::Remote => (),
    } }
    { fn f(it: DeletingSite) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DeletingSite) { it.has_type::<&quorate::directory::DeletingSite>(); }
}
fn registry_EmptinessCheck() {
    fn _supertraits(it: impl EmptinessCheck) -> impl Send + Sync { it }
    fn _dyn(_: &dyn EmptinessCheck) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> EmptinessCheck for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn is_empty<'life0, 'life1, 'async_trait>(self: &'life0 Self, _: &'life1 BucketRecord, _: Level) -> std::pin::Pin<Box<dyn Future<Output = Result<bool, ReplicationError>> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait, 'life1: 'async_trait { any() }
    }
    fn _aliases(it: impl EmptinessCheck) -> impl quorate::directory::Contents + quorate::directory::EmptinessCheck + quorate::registry::Contents { it }
}
fn registry_EncryptedRowSet() {
    fn _shape(it: &EncryptedRowSet) { let EncryptedRowSet { count, ids } = it; (count, ids).has_type::<(&u64, &Vec<String>)>() }
    { fn f(it: EncryptedRowSet) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &EncryptedRowSet) { it.has_type::<&quorate::directory::EncryptedRowSet>(); it.has_type::<&quorate::directory::SealedRows>(); it.has_type::<&quorate::registry::SealedRows>(); }
}
fn registry_Entry() {
    fn _shape(it: &Entry) { match it {
        Entry::Credential(f0) => f0.has_type::<&Box<CredentialEntry>>(),
        Entry::Bucket(f0) => f0.has_type::<&Box<BucketEntry>>(),
    } }
    { fn f(it: Entry) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Entry) -> EntryKey = Entry::key;
    let _: fn(&Entry) -> EntryDigest = Entry::digest;
    let _: fn(&Entry) -> bool = Entry::is_root_credential;
    let _: fn(&Entry, &Entry) -> bool = Entry::is_equivalent;
    fn _aliases(it: &Entry) { it.has_type::<&quorate::directory::Entry>(); }
}
fn registry_EntryDigest() {
    { fn f(it: EntryDigest) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    EntryDigest::UNREADABLE.has_type::<EntryDigest>();
    fn _aliases(it: &EntryDigest) { it.has_type::<&quorate::directory::EntryDigest>(); }
}
fn registry_EntryKey() {
    fn _shape(it: &EntryKey) { match it {
        EntryKey::Credential(f0) => f0.has_type::<&String>(),
        EntryKey::Bucket(f0) => f0.has_type::<&BucketName>(),
    } }
    { fn f(it: EntryKey) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display { it } }
    let _: fn(&EntryKey) -> bool = EntryKey::is_encryption_key;
    let _: fn(&EntryKey) -> bool = EntryKey::is_global;
    fn _aliases(it: &EntryKey) { it.has_type::<&quorate::directory::EntryKey>(); }
}
fn registry_ExportError() {
    fn _shape(it: &ExportError) { match it {
        ExportError::Corrupt(f0) => f0.has_type::<&&'static str>(),
        ExportError::UnknownVersion(f0) => f0.has_type::<&u64>(),
        ExportError::Registry(f0) => f0.has_type::<&RegistryError>(),
        ExportError::NotAnExport | ExportError::Truncated | ExportError::WeakPassphrase | ExportError::PassphraseRequired | ExportError::WrongPassphrase | ExportError::WrongClusterSecret => (),
    } }
    { fn f(it: ExportError) -> impl Clone + Eq + From<RegistryError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &ExportError) { it.has_type::<&quorate::directory::ExportError>(); }
}
fn registry_ExportFile() {
    fn _shape(it: &ExportFile) { let ExportFile { format, version, created_unix_ms, cluster_id, contents, omitted, protection, salt, data, sha256 } = it; (format, version, created_unix_ms, cluster_id, contents, omitted, protection, salt, data, sha256).has_type::<(&String, &u32, &u64, &String, &Vec<String>, &Vec<String>, &ExportProtection, &String, &String, &String)>() }
    { fn f(it: ExportFile) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&[u8]) -> Result<ExportFile, ExportError> = ExportFile::parse;
    fn _aliases(it: &ExportFile) { it.has_type::<&quorate::directory::ExportFile>(); }
}
fn registry_ExportProtection() {
    fn _shape(it: &ExportProtection) { match it {
        ExportProtection::Passphrase | ExportProtection::ClusterSecret => (),
    } }
    { fn f(it: ExportProtection) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ExportProtection) { it.has_type::<&quorate::directory::ExportProtection>(); }
}
fn registry_InvalidBucketName() {
    fn _shape(it: &InvalidBucketName) { let InvalidBucketName { name, reason } = it; (name, reason).has_type::<(&String, &&'static str)>() }
    { fn f(it: InvalidBucketName) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &InvalidBucketName) { it.has_type::<&quorate::catalog::InvalidBucketName>(); it.has_type::<&quorate::directory::InvalidBucketName>(); }
}
fn registry_InvalidKeyName() {
    { fn f(it: InvalidKeyName) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &InvalidKeyName) { it.has_type::<&quorate::directory::InvalidKeyName>(); }
}
fn registry_InvalidTargetUrl() {
    { fn f(it: InvalidTargetUrl) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &InvalidTargetUrl) { it.has_type::<&quorate::directory::InvalidTargetUrl>(); }
}
fn registry_KeyName() {
    { fn f(it: KeyName) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + TryFrom<String, Error = InvalidKeyName> + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = InvalidKeyName> { it } }
    { fn f(it: String) -> impl From<KeyName> { it } }
    let _: fn() -> KeyName = KeyName::usual;
    let _: fn(&KeyName) -> &str = KeyName::as_str;
    fn _aliases(it: &KeyName) { it.has_type::<&quorate::directory::KeyName>(); }
}
fn registry_LevelNotAllowed() {
    fn _shape(it: &LevelNotAllowed) { match it {
        LevelNotAllowed::TooMany { level, n } => (level, n).has_type::<(&Level, &u8)>(),
        LevelNotAllowed::Sloppy { own, asked } => (own, asked).has_type::<(&Level, &Level)>(),
        LevelNotAllowed::Rounds { own, asked } => (own, asked).has_type::<(&Level, &Level)>(),
    } }
    { fn f(it: CatalogError) -> impl From<LevelNotAllowed> { it } }
    { fn f(it: LevelNotAllowed) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: RegistryError) -> impl From<LevelNotAllowed> { it } }
    fn _aliases(it: &LevelNotAllowed) { it.has_type::<&quorate::catalog::LevelRefused>(); it.has_type::<&quorate::directory::LevelNotAllowed>(); it.has_type::<&quorate::directory::LevelRefused>(); it.has_type::<&quorate::registry::LevelRefused>(); }
}
fn registry_LockRule() {
    fn _shape(it: &LockRule) { let LockRule { default } = it; default.has_type::<&Option<(RetentionMode, RetentionPeriod)>>() }
    { fn f(it: LockRule) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&LockRule, UnixMillis) -> Option<Retention> = LockRule::retention;
    fn _aliases(it: &LockRule) { it.has_type::<&quorate::catalog::LockRule>(); it.has_type::<&quorate::directory::LockRule>(); }
}
fn registry_LossRecords() {
    { fn f(it: LossRecords) -> impl Clone + Default + Eq + Format + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&LossRecords) -> bool = LossRecords::is_empty;
    let _: fn(&mut LossRecords, &LossRecords) = LossRecords::merge;
    let _: fn(&mut LossRecords, ShardId, HybridTime) = LossRecords::record;
    { fn f(a: &LossRecords) -> impl Iterator<Item = (ShardId, HybridTime)> + '_ { LossRecords::unacknowledged(a) } }
    let _: fn(&mut LossRecords) = LossRecords::acknowledge_shards;
    let _: fn(&LossRecords, ShardId) -> u64 = LossRecords::acknowledged_objects;
    let _: fn(&mut LossRecords, ShardId, u64) = LossRecords::set_acknowledged_objects;
    fn _aliases(it: &LossRecords) { it.has_type::<&quorate::directory::LossRecords>(); }
}
fn registry_MAX_REPLICATION_FACTOR() {
    quorate::registry::MAX_REPLICATION_FACTOR.has_type::<u8>();
    let _ = [quorate::registry::MAX_REPLICATION_FACTOR, quorate::catalog::COPIES_MAX, quorate::directory::COPIES_MAX, quorate::directory::MAX_REPLICATION_FACTOR, quorate::registry::COPIES_MAX];
}
fn registry_MEMBERSHIP_DOCUMENT() {
    quorate::registry::MEMBERSHIP_DOCUMENT.has_type::<&str>();
    let _ = [quorate::registry::MEMBERSHIP_DOCUMENT, quorate::directory::MEMBERSHIP_DOCUMENT];
}
fn registry_Manifest() {
    fn _shape(it: &Manifest) { let Manifest { digest, entries } = it; (digest, entries).has_type::<(&EntryDigest, &std::collections::BTreeMap<EntryKey, EntryDigest>)>() }
    { fn f(it: Manifest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Manifest) -> EntryDigest = Manifest::digest_without_keys;
    fn _aliases(it: &Manifest) { it.has_type::<&quorate::directory::Manifest>(); }
}
fn registry_NamedKey() {
    fn _shape(it: &NamedKey) { let NamedKey { name, generation, created, secret } = it; (name, generation, created, secret).has_type::<(&KeyName, &u32, &UnixMillis, &WrappingKey)>() }
    { fn f(it: NamedKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &NamedKey) { it.has_type::<&quorate::directory::NamedKey>(); }
}
fn registry_ObjectLocking() {
    fn _shape(it: &ObjectLocking) { match it {
        ObjectLocking::Off | ObjectLocking::On => (),
    } }
    { fn f(it: ObjectLocking) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ObjectLocking) { it.has_type::<&quorate::catalog::ObjectLocking>(); it.has_type::<&quorate::directory::ObjectLocking>(); }
}
fn registry_OnConflict() {
    fn _shape(it: &OnConflict) { match it {
        OnConflict::Refuse | OnConflict::Keep | OnConflict::Overwrite => (),
    } }
    { fn f(it: OnConflict) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &OnConflict) { it.has_type::<&quorate::directory::OnConflict>(); }
}
fn registry_OwnerId() {
    fn _shape(it: &OwnerId) { let OwnerId(f0) = it; f0.has_type::<&String>() }
    { fn f(it: OwnerId) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    fn _aliases(it: &OwnerId) { it.has_type::<&quorate::catalog::OwnerId>(); it.has_type::<&quorate::directory::OwnerId>(); }
}
fn registry_PayloadFormat() {
    fn _shape(it: &PayloadFormat) { match it {
        PayloadFormat::Minio | PayloadFormat::Aws => (),
    } }
    { fn f(it: PayloadFormat) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &PayloadFormat) { it.has_type::<&quorate::directory::PayloadFormat>(); }
}
fn registry_Principal() {
    { fn f(it: Principal) -> impl Clone + From<std::sync::Arc<Credential>> + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&Principal) -> std::collections::BTreeSet<(String, String)> = Principal::named_objects;
    let _: fn(&Principal) -> &OwnerId = Principal::account;
    let _: fn(&Principal) -> AccountNumber = Principal::account_number;
    let _: fn(&Principal) -> &str = Principal::account_name;
    { const fn f(a: &Principal) -> PrincipalKind { Principal::kind(a) } }
    { const fn f(a: &Principal) -> Option<&std::sync::Arc<quorate::registry::iam::Identity>> { Principal::identity(a) } }
    let _: fn(&Principal) -> &str = Principal::name;
    let _: fn(&Principal) -> &str = Principal::access_key_id;
    let _: fn(&Principal) -> &str = Principal::secret_access_key;
    { const fn f(a: &Principal) -> bool { Principal::is_session(a) } }
    let _: fn(&Principal) -> Option<&str> = Principal::session_name;
    let _: fn(&Principal) -> Option<&str> = Principal::parent_access_key_id;
    let _: fn(&Principal) -> Option<UnixMillis> = Principal::expires;
    let _: fn(&Principal) -> bool = Principal::is_restricted;
    let _: fn(&Principal) -> bool = Principal::is_unrestricted_root;
    let _: fn(&Principal) -> bool = Principal::has_all_rights;
    let _: fn(&Principal) -> String = Principal::arn;
    let _: fn(&Principal) -> String = Principal::user_id;
    let _: fn(&Principal) -> quorate::registry::settings::policy::Requester<'_> = Principal::requester;
    let _: fn(&Principal, &ConditionKey) -> Vec<String> = Principal::foreign_condition_values;
    let _: fn(&Principal, &ConditionKey) -> Vec<String> = Principal::condition_values;
    let _: fn(&Principal, &PolicyQuery<'_>) -> PolicyDecision = Principal::decide;
    let _: fn(&Principal, &str, &str, &CallContext) -> bool = Principal::allows_iam;
    let _: fn(&Principal, &str, &str, &CallContext) -> bool = Principal::denies_iam;
    let _: fn(&Principal, &Account, &quorate::registry::iam::Identity, &str, &CallContext) -> bool = Principal::may_assume;
    fn _aliases(it: &Principal) { it.has_type::<&quorate::registry::iam::Principal>(); it.has_type::<&quorate::directory::Principal>(); it.has_type::<&quorate::directory::iam::Principal>(); }
}
fn registry_Protocol() {
    fn _shape(it: &Protocol) { match it {
        Protocol::Http | Protocol::Kafka | Protocol::Nats | Protocol::Amqp => (),
    } }
    { fn f(it: Protocol) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &Protocol) { it.has_type::<&quorate::directory::Protocol>(); }
}
fn registry_REGISTRY_SERVICE() {
    quorate::registry::REGISTRY_SERVICE.has_type::<ServiceId>();
    let _ = [quorate::registry::REGISTRY_SERVICE, quorate::catalog::CATALOG_SERVICE, quorate::directory::DIRECTORY_SERVICE, quorate::directory::REGISTRY_SERVICE, quorate::registry::DIRECTORY_SERVICE];
}
fn registry_Registry() {
    { fn f(it: Registry) -> impl Clone + Send + Sync + Unpin { it } }
    { async fn f(a: &Registry, b: &BucketRecord, c: &OwnerId) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::set_owner(a, b, c).await } }
    { async fn f(a: &Registry, b: &BucketRecord) -> Result<BucketId, RegistryError> { Registry::renew_bucket_id(a, b).await } }
    { async fn f(a: &Registry, b: &BucketRecord, c: SettingsChange) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::change_settings(a, b, c).await } }
    let _: fn(&Registry, &str) -> Result<(), RegistryError> = Registry::require_upgraded_members;
    { async fn f(a: &Registry, b: &BucketRecord, c: Versioning) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::set_versioning(a, b, c).await } }
    { async fn f(a: &Registry, b: &BucketRecord, c: LockRule) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::set_lock(a, b, c).await } }
    { async fn f(a: &Registry, b: CreateBucket) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::create_bucket(a, b).await } }
    { async fn f(a: &Registry, b: Message) -> Result<Message, HandlerError> { Registry::serve(a, b).await } }
    { async fn f(a: &Registry, b: &str, c: Option<(String, String)>) -> Result<std::sync::Arc<Credential>, RegistryError> { Registry::create_credential(a, b, c).await } }
    { async fn f(a: &Registry, b: &Credential) -> Result<Credential, RegistryError> { Registry::rotate_secret(a, b).await } }
    { async fn f(a: &Registry, b: &str, c: Quota) -> Result<(), RegistryError> { Registry::set_quota(a, b, c).await } }
    { async fn f(a: &Registry, b: &str) -> Result<(), RegistryError> { Registry::delete_credential(a, b).await } }
    { async fn f(a: &Registry, b: &BucketRecord) -> Result<(), RegistryError> { Registry::delete_bucket(a, b).await } }
    { async fn f(a: &Registry, b: &BucketRecord) -> Result<bool, RegistryError> { Registry::is_bucket_empty(a, b).await } }
    { fn f<T: serde::de::DeserializeOwned + Send + Sync + 'static>(a: &Registry, b: &str) -> Result<Option<std::sync::Arc<T>>, RegistryError> { Registry::document::<T>(a, b) } }
    let _: fn(&Registry, &str) -> Vec<String> = Registry::document_names;
    { async fn f<T, R, E>(a: &Registry, b: &str, c: impl FnMut(&mut Option<T>) -> Result<R, E> + Send) -> Result<R, E> where T: serde::Serialize + serde::de::DeserializeOwned, R: Send, E: From<RegistryError> + Send { Registry::change_document::<T, R, E>(a, b, c).await } }
    { async fn f(a: &Registry, b: &str) -> Result<bool, RegistryError> { Registry::remove_document(a, b).await } }
    let _: fn(&Registry, &EntryKey) -> StoredEntry = Registry::entry;
    { async fn f(a: &Registry, b: &EntryKey) -> Result<StoredEntry, RegistryError> { Registry::committed_entry(a, b).await } }
    let _: fn(&Registry) -> std::sync::Arc<Manifest> = Registry::manifest;
    { async fn f(a: &Registry, b: &EntryKey, c: RowVersion, d: Option<&Entry>) -> Result<(), RegistryError> { Registry::swap_entry(a, b, c, d).await } }
    { async fn f(a: &Registry, b: NodeId) -> Result<bool, RegistryError> { Registry::agrees_with(a, b).await } }
    { async fn f(a: &Registry, b: Option<&str>) -> Result<ExportFile, ExportError> { Registry::export(a, b).await } }
    { async fn f(a: &Registry, b: &ExportFile, c: Option<&str>, d: Option<&SecretBox>) -> Result<Vec<Entry>, ExportError> { Registry::open_export(a, b, c, d).await } }
    let _: fn(&Registry, &str, Option<&str>) -> Result<std::sync::Arc<Principal>, PrincipalError> = Registry::principal;
    let _: fn(&Registry, SessionRequest<'_>) -> Result<SessionCredentials, IamError> = Registry::issue_session;
    let _: fn() -> OwnerId = Registry::root_account;
    let _: fn(&Registry, &OwnerId) -> Result<std::sync::Arc<Account>, IamError> = Registry::account;
    let _: fn(&Registry, &str) -> Option<OwnerId> = Registry::account_by_number;
    let _: fn(&Registry, &str) -> Result<(), RegistryError> = Registry::require_identity_support;
    { async fn f<T: Send>(a: &Registry, b: &OwnerId, c: impl FnMut(&mut AccountEdit<'_>) -> Result<T, IamError> + Send) -> Result<T, IamError> { Registry::change_account::<T>(a, b, c).await } }
    { async fn f(a: &Registry, b: &BucketRecord, c: Level) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::set_level(a, b, c).await } }
    let _: fn(&Registry) -> Result<LossRecords, ReplicationError> = Registry::losses;
    { async fn f(a: &Registry, b: impl FnOnce(&mut LossRecords) + Send) -> Result<(), ReplicationError> { Registry::update_losses(a, b).await } }
    { async fn f(a: &Registry, b: &Layout, c: Partition, d: impl Fn(usize) -> bool + Send) -> Result<(), ReplicationError> { Registry::record_lost_partition(a, b, c, d).await } }
    let _: fn(&Registry) -> bool = Registry::encrypts_all;
    { async fn f(a: &Registry) -> Result<(), RegistryError> { Registry::encrypt_all(a).await } }
    { async fn f(a: &Registry) -> Result<(), RegistryError> { Registry::encrypt_as_asked(a).await } }
    let _: fn(&Registry) -> Vec<NamedKey> = Registry::named_keys;
    let _: fn(&Registry, &KeyName, u32) -> Option<NamedKey> = Registry::named_key;
    let _: fn(&Registry, &KeyName) -> Option<NamedKey> = Registry::newest_key;
    { async fn f(a: &Registry) -> Result<NamedKey, RegistryError> { Registry::usual_key(a).await } }
    { async fn f(a: &Registry, b: &KeyName) -> Result<NamedKey, RegistryError> { Registry::create_key(a, b).await } }
    { async fn f(a: &Registry, b: &KeyName) -> Result<NamedKey, RegistryError> { Registry::rotate_key(a, b).await } }
    let _: fn(&Registry, &KeyName, u32) -> bool = Registry::is_key_retired;
    let _: fn(&Registry, &KeyName, u32) -> Result<(), RegistryError> = Registry::check_retirable;
    { async fn f(a: &Registry, b: &KeyName, c: u32) -> Result<(), RegistryError> { Registry::retire_key(a, b, c).await } }
    let _: fn(&Registry, &OwnerId) -> RateLimits = Registry::rate_limits_of;
    { async fn f(a: &Registry, b: &OwnerId, c: RateLimitsChange) -> Result<(), RegistryError> { Registry::change_rate_limits(a, b, c).await } }
    { async fn f(a: &Registry, b: &BucketRecord, c: &std::collections::BTreeMap<String, Vec<ReplicationRule>>) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::set_replication(a, b, c).await } }
    { async fn f(a: &Registry, b: &BucketRecord, c: &[SubscriptionId]) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::request_resync(a, b, c).await } }
    let _: fn(&Registry, Vec<Entry>, OnConflict) -> RestorePlan = Registry::plan_restore;
    { async fn f(a: &Registry, b: &RestorePlan) -> Result<(), RegistryError> { Registry::restore(a, b).await } }
    { async fn f(a: &Registry, b: &str, c: &str) -> Result<RootChange, RegistryError> { Registry::keep_root(a, b, c).await } }
    { async fn f(a: &Registry, b: &str) -> Result<Vec<String>, RegistryError> { Registry::end_former_roots(a, b).await } }
    let _: fn(&Registry) -> SecretState = Registry::secret_state;
    { async fn f(a: &Registry, b: NodeId) -> Result<SecretState, RegistryError> { Registry::secret_state_of(a, b).await } }
    { async fn f(a: &Registry) -> Result<u64, RegistryError> { Registry::rewrap_secrets(a).await } }
    let _: fn() -> Tables = Registry::tables;
    let _: fn(Coordinator, std::sync::Arc<RegistryCache>, std::sync::Arc<dyn EmptinessCheck>, std::time::Duration) -> Result<Registry, ReplicationError> = Registry::new;
    let _: fn(&Registry, &std::sync::Arc<Repair>) = Registry::rely_on;
    let _: fn(&Registry) -> [Worker; 3] = Registry::workers;
    let _: fn(&Registry) -> Option<String> = Registry::unready;
    { const fn f(a: &Registry) -> &std::sync::Arc<RegistryCache> { Registry::copy(a) } }
    let _: fn(&Registry, &str) -> Option<std::sync::Arc<BucketRecord>> = Registry::bucket;
    let _: fn(&Registry, BucketId) -> Option<std::sync::Arc<BucketRecord>> = Registry::bucket_by_id;
    let _: fn(&Registry) -> Vec<std::sync::Arc<BucketRecord>> = Registry::buckets;
    let _: fn(&Registry) -> Vec<u8> = Registry::copies_ever;
    let _: fn(&Registry, BucketId) -> bool = Registry::is_deleted;
    let _: fn(&Registry, &str) -> Option<std::sync::Arc<Credential>> = Registry::credential;
    let _: fn(&Registry, &OwnerId) -> Option<std::sync::Arc<Credential>> = Registry::credential_of;
    let _: fn(&Registry, &OwnerId) -> Option<(String, Quota)> = Registry::quota_of;
    let _: fn(&Registry) -> Vec<std::sync::Arc<Credential>> = Registry::credentials;
    let _: fn(&Registry) -> bool = Registry::is_locked;
    let _: fn(&Registry) -> Vec<String> = Registry::sealed_credentials;
    let _: fn(&Registry) -> Registry = Registry::local_site;
    let _: fn(&Registry) -> bool = Registry::has_sites;
    let _: fn(&Registry) -> bool = Registry::is_change_coordinator;
    let _: fn(&Registry, std::sync::Weak<dyn SiteLink>) = Registry::link_sites;
    let _: fn(&Registry) -> Vec<String> = Registry::keys_disabled_here;
    { async fn f(a: &Registry, b: &str) -> Result<(), RegistryError> { Registry::disable_key_here(a, b).await } }
    { async fn f(a: &Registry, b: &str) -> Result<(), RegistryError> { Registry::enable_key_here(a, b).await } }
    { async fn f(a: &Registry) -> Result<(), RegistryError> { Registry::share_sessions(a).await } }
    { async fn f(a: &Registry) -> Result<(), RegistryError> { Registry::stop_sharing_sessions(a).await } }
    let _: fn(&Registry) -> bool = Registry::has_subscriptions;
    let _: fn(&Registry, &str) -> Result<(), RegistryError> = Registry::require_outbox_support;
    { async fn f(a: &Registry, b: &BucketRecord, c: impl Fn(&mut BucketSettings) -> Result<(), RegistryError> + Send + Sync) -> Result<std::sync::Arc<BucketRecord>, RegistryError> { Registry::change_settings_fenced(a, b, c).await } }
    let _: fn(&Registry, &str) -> Option<std::sync::Arc<Target>> = Registry::target;
    let _: fn(&Registry) -> Vec<std::sync::Arc<Target>> = Registry::targets;
    let _: fn(&Registry, &str) -> Option<std::sync::Arc<Target>> = Registry::target_by_arn;
    let _: fn(&Registry, &str) -> Vec<std::sync::Arc<BucketRecord>> = Registry::buckets_using_target;
    { async fn f(a: &Registry, b: Target) -> Result<Target, TargetError> { Registry::add_target(a, b).await } }
    { async fn f(a: &Registry, b: &str, c: impl Fn(&mut Target) -> Result<(), TargetError> + Send + Sync) -> Result<Target, TargetError> { Registry::update_target(a, b, c).await } }
    { async fn f(a: &Registry, b: &str) -> Result<(), TargetError> { Registry::remove_target(a, b).await } }
    fn _aliases(it: &Registry) { it.has_type::<&quorate::directory::Directory>(); it.has_type::<&quorate::directory::Registry>(); it.has_type::<&quorate::registry::Directory>(); }
}
fn registry_RegistryCache() {
    { fn f(it: RegistryCache) -> impl Guard + Send + Sync + Unpin { it } }
    let _: fn(&Rows, SecretBox) -> Result<std::sync::Arc<RegistryCache>, ReplicationError> = RegistryCache::open;
    let _: fn(&std::sync::Arc<RegistryCache>) -> std::collections::BTreeMap<TableId, Watcher> = RegistryCache::watchers;
    fn _aliases(it: &RegistryCache) { it.has_type::<&quorate::directory::LocalCopy>(); it.has_type::<&quorate::directory::RegistryCache>(); it.has_type::<&quorate::registry::LocalCopy>(); }
}
fn registry_RegistryError() {
    fn _shape(it: &RegistryError) { match it {
        RegistryError::Refused { reason } => reason.has_type::<&String>(),
        RegistryError::Unversionable { level } => level.has_type::<&Level>(),
        RegistryError::Lockless { reason } => reason.has_type::<&String>(),
        RegistryError::Unavailable { outcome, reason } => (outcome, reason).has_type::<(&quorate::replication::Outcome, &String)>(),
        RegistryError::Internal { reason } => reason.has_type::<&String>(),
        RegistryError::NoSuchBucket | RegistryError::BucketTaken | RegistryError::BucketOwned | RegistryError::BucketNotEmpty | RegistryError::NoSuchCredential | RegistryError::CredentialExists | RegistryError::BucketChanging | RegistryError::Superseded | RegistryError::Overtaken => (),
    } }
    { fn f(it: CatalogError) -> impl From<RegistryError> { it } }
    { fn f(it: ExportError) -> impl From<RegistryError> { it } }
    { fn f(it: IamError) -> impl From<RegistryError> { it } }
    { fn f(it: ImportError) -> impl From<RegistryError> { it } }
    { fn f(it: PlacementError) -> impl From<RegistryError> { it } }
    { fn f(it: RegistryError) -> impl Clone + Eq + From<DecodeError> + From<EncodeError> + From<LevelNotAllowed> + From<ReplicationError> + From<SiteError> + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: ReplicatorError) -> impl From<RegistryError> { it } }
    { fn f(it: RetireError) -> impl From<RegistryError> { it } }
    { fn f(it: SiteError) -> impl From<RegistryError> { it } }
    { fn f(it: TargetError) -> impl From<RegistryError> { it } }
    fn _aliases(it: &RegistryError) { it.has_type::<&quorate::directory::DirectoryError>(); it.has_type::<&quorate::directory::RegistryError>(); it.has_type::<&quorate::registry::DirectoryError>(); }
}
fn registry_RemoteBucket() {
    fn _shape(it: &RemoteBucket) { let RemoteBucket { bucket, region, access_key_id, secret_access_key } = it; (bucket, region, access_key_id, secret_access_key).has_type::<(&String, &String, &String, &quorate::registry::iam::Secret)>() }
    { fn f(it: RemoteBucket) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &RemoteBucket) { it.has_type::<&quorate::directory::RemoteBucket>(); }
}
fn registry_RestoreAction() {
    fn _shape(it: &RestoreAction) { match it {
        RestoreAction::Create | RestoreAction::Unchanged | RestoreAction::Overwrite | RestoreAction::Keep | RestoreAction::Conflict => (),
    } }
    { fn f(it: RestoreAction) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &RestoreAction) { it.has_type::<&quorate::directory::RestoreAction>(); }
}
fn registry_RestorePlan() {
    fn _shape(it: &RestorePlan) { let RestorePlan { entries, .. } = it; entries.has_type::<&Vec<RestoredEntry>>() }
    { fn f(it: RestorePlan) -> impl Send + Sync + Unpin { it } }
    { fn f(a: &RestorePlan) -> impl Iterator<Item = &str> { RestorePlan::conflicts(a) } }
    fn _aliases(it: &RestorePlan) { it.has_type::<&quorate::directory::RestorePlan>(); }
}
fn registry_RestoredEntry() {
    fn _shape(it: &RestoredEntry) { let RestoredEntry { entry, action, reason } = it; (entry, action, reason).has_type::<(&String, &RestoreAction, &String)>() }
    { fn f(it: RestoredEntry) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &RestoredEntry) { it.has_type::<&quorate::directory::RestoredEntry>(); }
}
fn registry_Retention() {
    fn _shape(it: &Retention) { let Retention { mode, until } = it; (mode, until).has_type::<(&RetentionMode, &UnixMillis)>() }
    { fn f(it: Retention) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &Retention) { it.has_type::<&quorate::catalog::Retention>(); it.has_type::<&quorate::directory::Retention>(); }
}
fn registry_RetentionMode() {
    fn _shape(it: &RetentionMode) { match it {
        RetentionMode::Governance | RetentionMode::Compliance => (),
    } }
    { fn f(it: RetentionMode) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &RetentionMode) { it.has_type::<&quorate::catalog::RetentionMode>(); it.has_type::<&quorate::directory::RetentionMode>(); }
}
fn registry_RetentionPeriod() {
    fn _shape(it: &RetentionPeriod) { match it {
        RetentionPeriod::Days(f0) => f0.has_type::<&u32>(),
        RetentionPeriod::Years(f0) => f0.has_type::<&u32>(),
    } }
    { fn f(it: RetentionPeriod) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &RetentionPeriod) { it.has_type::<&quorate::catalog::RetentionPeriod>(); it.has_type::<&quorate::directory::RetentionPeriod>(); }
}
fn registry_RootChange() {
    fn _shape(it: &RootChange) { match it {
        RootChange::None | RootChange::Created | RootChange::Secret => (),
    } }
    { fn f(it: RootChange) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &RootChange) { it.has_type::<&quorate::directory::RootChange>(); }
}
fn registry_RowVersion() {
    { fn f(it: RowVersion) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: RowVersion) -> bool { RowVersion::was_written(a) } }
    fn _aliases(it: &RowVersion) { it.has_type::<&quorate::directory::RowVersion>(); }
}
fn registry_SecretBox() {
    { fn f(it: SecretBox) -> impl Send + Sync + Unpin { it } }
    let _: fn(&[u8]) -> Result<SecretBox, SecretDecryptionError> = SecretBox::new;
    let _: fn(SecretBox, &[u8]) -> Result<SecretBox, SecretDecryptionError> = SecretBox::with_previous;
    let _: fn(&SecretBox, &str, &str, &dyn Entropy) -> Result<Vec<u8>, SecretDecryptionError> = SecretBox::seal;
    let _: fn(&SecretBox, &str, &[u8]) -> Result<String, SecretDecryptionError> = SecretBox::open;
    fn _aliases(it: &SecretBox) { it.has_type::<&quorate::catalog::SecretBox>(); it.has_type::<&quorate::directory::SecretBox>(); }
}
fn registry_SecretDecryptionError() {
    fn _shape(it: &SecretDecryptionError) { let SecretDecryptionError = it; () }
    { fn f(it: SecretDecryptionError) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &SecretDecryptionError) { it.has_type::<&quorate::catalog::CannotOpen>(); it.has_type::<&quorate::directory::CannotOpen>(); it.has_type::<&quorate::directory::SecretDecryptionError>(); it.has_type::<&quorate::registry::CannotOpen>(); }
}
fn registry_SecretState() {
    fn _shape(it: &SecretState) { let SecretState { current, previous, seals_under_previous, under_previous, unreadable } = it; (current, previous, seals_under_previous, under_previous, unreadable).has_type::<(&String, &Option<String>, &bool, &EncryptedRowSet, &EncryptedRowSet)>() }
    { fn f(it: SecretState) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &SecretState) { it.has_type::<&quorate::directory::SecretState>(); }
}
fn registry_ShardId() {
    fn _shape(it: &ShardId) { let ShardId { bucket, index } = it; (bucket, index).has_type::<(&BucketId, &u16)>() }
    { fn f(it: ShardId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { fn f(a: &BucketRecord) -> impl Iterator<Item = (ShardId, bytes::Bytes)> + use<> { ShardId::all_of(a) } }
    fn _aliases(it: &ShardId) { it.has_type::<&quorate::directory::ShardId>(); }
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
    fn _aliases(it: impl SiteLink) -> impl quorate::directory::SiteLink { it }
}
fn registry_StoredEntry() {
    fn _shape(it: &StoredEntry) { let StoredEntry { entry, digest, version, changed } = it; (entry, digest, version, changed).has_type::<(&Option<Entry>, &Option<EntryDigest>, &RowVersion, &UnixMillis)>() }
    { fn f(it: StoredEntry) -> impl Clone + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &StoredEntry) { it.has_type::<&quorate::directory::StoredEntry>(); }
}
fn registry_Target() {
    fn _shape(it: &Target) { let Target { name, url, s3, ca_pem, auth_token, allow, format, backlog_limit, overflow, created } = it; (name, url, s3, ca_pem, auth_token, allow, format, backlog_limit, overflow, created).has_type::<(&String, &TargetUrl, &Option<RemoteBucket>, &Option<String>, &Option<quorate::registry::iam::Secret>, &Vec<String>, &PayloadFormat, &u64, &OverflowPolicy, &UnixMillis)>() }
    { fn f(it: Target) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&str, TargetUrl) -> Target = Target::new;
    { const fn f(a: &Target) -> TargetKind { Target::kind(a) } }
    let _: fn(&Target) -> String = Target::arn;
    let _: fn(&Target, &BucketRecord) -> bool = Target::allows;
    let _: fn(&Target) -> Result<Option<rustls::RootCertStore>, TargetError> = Target::trusted_roots;
    let _: fn(&Target) -> Result<(), TargetError> = Target::validate;
    fn _aliases(it: &Target) { it.has_type::<&quorate::directory::Target>(); }
}
fn registry_TargetError() {
    fn _shape(it: &TargetError) { match it {
        TargetError::NoSuchTarget(f0) => f0.has_type::<&String>(),
        TargetError::Exists(f0) => f0.has_type::<&String>(),
        TargetError::Invalid(f0) => f0.has_type::<&String>(),
        TargetError::Registry(f0) => f0.has_type::<&RegistryError>(),
    } }
    { fn f(it: TargetError) -> impl Clone + Eq + From<RegistryError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &TargetError) { it.has_type::<&quorate::directory::TargetError>(); }
}
fn registry_TargetKind() {
    fn _shape(it: &TargetKind) { match it {
        TargetKind::Webhook | TargetKind::S3 | TargetKind::Kafka | TargetKind::Nats | TargetKind::Amqp => (),
    } }
    { fn f(it: TargetKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: TargetKind) -> &'static str { TargetKind::name(a) } }
    fn _aliases(it: &TargetKind) { it.has_type::<&quorate::directory::TargetKind>(); }
}
fn registry_TargetUrl() {
    { fn f(it: String) -> impl From<TargetUrl> { it } }
    { fn f(it: TargetUrl) -> impl Clone + Eq + PartialEq + Send + Sync + TryFrom<String, Error = InvalidTargetUrl> + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::str::FromStr<Err = InvalidTargetUrl> { it } }
    let _: fn(&TargetUrl) -> &str = TargetUrl::expose;
    let _: fn(&TargetUrl) -> String = TargetUrl::without_credentials;
    { const fn f(a: &TargetUrl) -> Protocol { TargetUrl::protocol(a) } }
    { const fn f(a: &TargetUrl) -> bool { TargetUrl::is_encrypted(a) } }
    let _: fn(&TargetUrl) -> Option<&str> = TargetUrl::user;
    let _: fn(&TargetUrl) -> Option<&str> = TargetUrl::password;
    let _: fn(&TargetUrl) -> &[(String, u16)] = TargetUrl::servers;
    { const fn f(a: &TargetUrl) -> bool { TargetUrl::has_query(a) } }
    let _: fn(&TargetUrl, &str) -> Option<String> = TargetUrl::parameter;
    let _: fn(&TargetUrl) -> String = TargetUrl::resource;
    fn _aliases(it: &TargetUrl) { it.has_type::<&quorate::directory::TargetUrl>(); }
}
fn registry_Versioning() {
    fn _shape(it: &Versioning) { match it {
        Versioning::Never | Versioning::Enabled | Versioning::Suspended => (),
    } }
    { fn f(it: Versioning) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Versioning) -> bool = Versioning::is_never;
    fn _aliases(it: &Versioning) { it.has_type::<&quorate::catalog::Versioning>(); it.has_type::<&quorate::directory::Versioning>(); }
}
fn registry_check_credential() {
    let _: fn(&str, &str) -> Result<(), RegistryError> = quorate::registry::check_credential;
    let _ = [quorate::registry::check_credential, quorate::directory::check_credential];
}
fn registry_parse_target_arn() {
    let _: fn(&str) -> Option<(&str, Option<&str>)> = quorate::registry::parse_target_arn;
    let _ = [quorate::registry::parse_target_arn, quorate::directory::parse_target_arn];
}
fn registry_iam_AccessKey() {
    fn _shape(it: &AccessKey) { let AccessKey { id, secret, user, created, is_disabled, expires, policy, name, description, .. } = it; (id, secret, user, created, is_disabled, expires, policy, name, description).has_type::<(&String, &quorate::registry::iam::Secret, &Option<String>, &UnixMillis, &bool, &Option<UnixMillis>, &Option<IdentityPolicy>, &String, &String)>() }
    { fn f(it: AccessKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&AccessKey, UnixMillis) -> bool = AccessKey::is_usable;
    fn _aliases(it: &AccessKey) { it.has_type::<&quorate::directory::iam::AccessKey>(); }
}
fn registry_iam_Account() {
    { fn f(it: Account) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: OwnerId) -> Account { Account::new(a) } }
    { const fn f(a: &Account) -> &OwnerId { Account::owner(a) } }
    let _: fn(&Account) -> AccountNumber = Account::number;
    let _: fn(&Account, &str) -> String = Account::arn;
    let _: fn(&Account, &quorate::registry::iam::Identity) -> String = Account::identity_arn;
    let _: fn(&Account, &ManagedPolicy) -> String = Account::policy_arn;
    let _: fn(&Account, &OidcProvider) -> String = Account::provider_arn;
    { fn f<'s>(a: &'s Account, b: IdentityKind) -> impl Iterator<Item = &'s std::sync::Arc<quorate::registry::iam::Identity>> { Account::identities(a, b) } }
    let _: for<'s> fn(&'s Account, IdentityKind, &str) -> Result<&'s std::sync::Arc<quorate::registry::iam::Identity>, IamError> = Account::identity;
    { fn f<'s>(a: &'s Account, b: &quorate::registry::iam::Identity) -> impl Iterator<Item = &'s std::sync::Arc<quorate::registry::iam::Identity>> + use<'s> { Account::members(a, b) } }
    { fn f<'a>(a: &'a Account, b: &'a quorate::registry::iam::Identity) -> impl Iterator<Item = &'a std::sync::Arc<quorate::registry::iam::Identity>> { Account::groups_of(a, b) } }
    { fn f(a: &Account) -> impl Iterator<Item = &std::sync::Arc<ManagedPolicy>> { Account::custom_policies(a) } }
    let _: for<'s> fn(&'s Account, &PolicyId) -> Result<&'s std::sync::Arc<ManagedPolicy>, IamError> = Account::policy;
    let _: for<'s> fn(&'s Account, &str) -> Result<&'s std::sync::Arc<ManagedPolicy>, IamError> = Account::policy_by_name;
    let _: for<'s> fn(&'s Account, &str) -> Result<&'s std::sync::Arc<ManagedPolicy>, IamError> = Account::policy_by_arn;
    { fn f<'a>(a: &'a Account, b: &'a quorate::registry::iam::Identity) -> impl Iterator<Item = &'a std::sync::Arc<ManagedPolicy>> { Account::attached_to(a, b) } }
    { fn f<'s>(a: &'s Account, b: &ManagedPolicy) -> impl Iterator<Item = &'s std::sync::Arc<quorate::registry::iam::Identity>> + use<'s> { Account::holders_of(a, b) } }
    { fn f(a: &Account) -> impl Iterator<Item = &OidcProvider> { Account::providers(a) } }
    let _: for<'s> fn(&'s Account, &str) -> Result<&'s OidcProvider, IamError> = Account::provider;
    { fn f(a: &Account) -> impl Iterator<Item = &std::sync::Arc<AccessKey>> { Account::keys(a) } }
    { fn f<'s>(a: &'s Account, b: Option<&str>) -> impl Iterator<Item = &'s std::sync::Arc<AccessKey>> + use<'s> { Account::keys_of(a, b) } }
    let _: for<'s> fn(&'s Account, &str) -> Result<&'s std::sync::Arc<AccessKey>, IamError> = Account::key;
    let _: fn(&Account, &quorate::registry::iam::Identity) -> Vec<IdentityPolicy> = Account::effective_policies;
    let _: fn(&Account, &quorate::registry::iam::Identity) -> Vec<String> = Account::dependents_of;
    let _: fn(&Account, &quorate::registry::iam::Identity, &str, &str, &CallContext) -> bool = Account::trusts_provider;
    fn _aliases(it: &Account) { it.has_type::<&quorate::directory::iam::Account>(); }
}
fn registry_iam_AccountEdit() {
    { fn f(it: AccountEdit<'static>) -> impl std::ops::Deref<Target = Account> { it } }
    { fn f<'a>(it: AccountEdit<'a>) -> impl Unpin { it } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: NewAccessKey) -> Result<std::sync::Arc<AccessKey>, IamError> { <AccountEdit<'i>>::create_key(a, b) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: impl FnOnce(&mut AccessKey)) -> Result<std::sync::Arc<AccessKey>, IamError> { <AccountEdit<'i>>::update_key(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str) -> Result<(), IamError> { <AccountEdit<'i>>::delete_key(a, b) } }
    { const fn f<'i>(a: &AccountEdit<'i>) -> UnixMillis { <AccountEdit<'i>>::now(a) } }
    { const fn f<'i>(a: &mut AccountEdit<'i>) { <AccountEdit<'i>>::revoke_all_sessions(a) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: &str) -> Result<std::sync::Arc<quorate::registry::iam::Identity>, IamError> { <AccountEdit<'i>>::create_user(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: &str) -> Result<std::sync::Arc<quorate::registry::iam::Identity>, IamError> { <AccountEdit<'i>>::create_group(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: &str, d: RoleSettings) -> Result<std::sync::Arc<quorate::registry::iam::Identity>, IamError> { <AccountEdit<'i>>::create_role(a, b, c, d) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: RoleSettings) -> Result<(), IamError> { <AccountEdit<'i>>::set_role_settings(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str, d: Option<&str>, e: Option<&str>) -> Result<(), IamError> { <AccountEdit<'i>>::rename(a, b, c, d, e) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str) -> Result<(), IamError> { <AccountEdit<'i>>::delete_identity(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str) -> Result<(), IamError> { <AccountEdit<'i>>::delete_identity_and_dependents(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str) -> Result<(), IamError> { <AccountEdit<'i>>::disable(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str) -> Result<(), IamError> { <AccountEdit<'i>>::enable(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str) -> Result<(), IamError> { <AccountEdit<'i>>::revoke_sessions(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str, d: TagMap) -> Result<(), IamError> { <AccountEdit<'i>>::set_tags(a, b, c, d) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: &str) -> Result<(), IamError> { <AccountEdit<'i>>::add_member(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: &str) -> Result<(), IamError> { <AccountEdit<'i>>::remove_member(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str, d: &str, e: IdentityPolicy) -> Result<(), IamError> { <AccountEdit<'i>>::put_inline_policy(a, b, c, d, e) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str, d: &str) -> Result<(), IamError> { <AccountEdit<'i>>::delete_inline_policy(a, b, c, d) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str, d: &PolicyId) -> Result<(), IamError> { <AccountEdit<'i>>::attach_policy(a, b, c, d) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: IdentityKind, c: &str, d: &PolicyId) -> Result<(), IamError> { <AccountEdit<'i>>::detach_policy(a, b, c, d) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: &str, d: &str, e: IdentityPolicy) -> Result<std::sync::Arc<ManagedPolicy>, IamError> { <AccountEdit<'i>>::create_policy(a, b, c, d, e) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: IdentityPolicy) -> Result<(), IamError> { <AccountEdit<'i>>::put_policy(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &PolicyId, c: IdentityPolicy) -> Result<PolicyVersion, IamError> { <AccountEdit<'i>>::create_policy_version(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &PolicyId, c: u32) -> Result<(), IamError> { <AccountEdit<'i>>::set_default_version(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &PolicyId, c: u32) -> Result<(), IamError> { <AccountEdit<'i>>::delete_policy_version(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &PolicyId, c: TagMap) -> Result<(), IamError> { <AccountEdit<'i>>::set_policy_tags(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &PolicyId) -> Result<(), IamError> { <AccountEdit<'i>>::delete_policy(a, b) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: Vec<String>, d: Vec<String>) -> Result<OidcProvider, IamError> { <AccountEdit<'i>>::create_provider(a, b, c, d) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str, c: impl FnOnce(&mut OidcProvider)) -> Result<(), IamError> { <AccountEdit<'i>>::update_provider(a, b, c) } }
    { fn f<'i>(a: &mut AccountEdit<'i>, b: &str) -> Result<(), IamError> { <AccountEdit<'i>>::delete_provider(a, b) } }
    fn _aliases<'a>(it: &AccountEdit<'a>) { it.has_type::<&quorate::directory::iam::AccountEdit<'a>>(); }
}
fn registry_iam_CallContext() {
    { fn f(it: CallContext) -> impl Clone + ConditionContext + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(UnixMillis, Option<Caller>) -> CallContext = CallContext::new;
    { fn f(a: CallContext, b: &str, c: impl Into<String>) -> CallContext { CallContext::with(a, b, c) } }
    let _: fn(CallContext, &TagMap) -> CallContext = CallContext::with_request_tags;
    let _: fn(CallContext, &TagMap) -> CallContext = CallContext::with_resource_tags;
    fn _aliases(it: &CallContext) { it.has_type::<&quorate::directory::iam::CallContext>(); }
}
fn registry_iam_IamError() {
    fn _shape(it: &IamError) { match it {
        IamError::NoSuchEntity(f0) => f0.has_type::<&String>(),
        IamError::EntityAlreadyExists(f0) => f0.has_type::<&String>(),
        IamError::DeleteConflict(f0) => f0.has_type::<&String>(),
        IamError::LimitExceeded(f0) => f0.has_type::<&String>(),
        IamError::MalformedPolicyDocument(f0) => f0.has_type::<&String>(),
        IamError::ValidationError(f0) => f0.has_type::<&String>(),
        IamError::PackedPolicyTooLarge(f0) => f0.has_type::<&String>(),
        IamError::AccessDenied(f0) => f0.has_type::<&String>(),
        IamError::Registry(f0) => f0.has_type::<&RegistryError>(),
    } }
    { fn f(it: IamError) -> impl Clone + Eq + From<MalformedPolicy> + From<RegistryError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: &IamError) -> &'static str { IamError::code(a) } }
    { const fn f(a: &IamError) -> u16 { IamError::status(a) } }
    fn _aliases(it: &IamError) { it.has_type::<&quorate::directory::iam::IamError>(); }
}
fn registry_iam_Identity() {
    fn _shape(it: &quorate::registry::iam::Identity) { let quorate::registry::iam::Identity { kind, id, name, path, created, is_disabled, tags, inline, attached, groups, role, .. } = it; (kind, id, name, path, created, is_disabled, tags, inline, attached, groups, role).has_type::<(&IdentityKind, &String, &String, &String, &UnixMillis, &bool, &TagMap, &std::collections::BTreeMap<String, quorate::registry::iam::InlinePolicy>, &std::collections::BTreeSet<PolicyId>, &std::collections::BTreeSet<String>, &Option<RoleSettings>)>() }
    { fn f(it: quorate::registry::iam::Identity) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &quorate::registry::iam::Identity) { it.has_type::<&quorate::directory::iam::Identity>(); }
}
fn registry_iam_IdentityKind() {
    fn _shape(it: &IdentityKind) { match it {
        IdentityKind::User | IdentityKind::Group | IdentityKind::Role => (),
    } }
    { fn f(it: IdentityKind) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    IdentityKind::ALL.has_type::<[IdentityKind; 3]>();
    { const fn f(a: IdentityKind) -> &'static str { IdentityKind::noun(a) } }
    fn _aliases(it: &IdentityKind) { it.has_type::<&quorate::directory::iam::IdentityKind>(); }
}
fn registry_iam_InlinePolicy() {
    fn _shape(it: &quorate::registry::iam::InlinePolicy) { let quorate::registry::iam::InlinePolicy { name, document } = it; (name, document).has_type::<(&String, &IdentityPolicy)>() }
    { fn f(it: quorate::registry::iam::InlinePolicy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &quorate::registry::iam::InlinePolicy) { it.has_type::<&quorate::directory::iam::InlinePolicy>(); }
}
fn registry_iam_ManagedPolicy() {
    fn _shape(it: &ManagedPolicy) { let ManagedPolicy { id, name, path, description, created, tags, versions, default_version, is_builtin, .. } = it; (id, name, path, description, created, tags, versions, default_version, is_builtin).has_type::<(&String, &String, &String, &String, &UnixMillis, &TagMap, &Vec<PolicyVersion>, &u32, &bool)>() }
    { fn f(it: ManagedPolicy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&ManagedPolicy) -> PolicyId = ManagedPolicy::reference;
    let _: for<'s> fn(&'s ManagedPolicy, u32) -> Result<&'s PolicyVersion, IamError> = ManagedPolicy::version;
    let _: fn(&ManagedPolicy) -> IdentityPolicy = ManagedPolicy::document;
    let _: fn(&ManagedPolicy) -> UnixMillis = ManagedPolicy::updated;
    fn _aliases(it: &ManagedPolicy) { it.has_type::<&quorate::directory::iam::ManagedPolicy>(); }
}
fn registry_iam_NewAccessKey() {
    fn _shape(it: &NewAccessKey) { let NewAccessKey { user, id, secret, expires, policy, name, description } = it; (user, id, secret, expires, policy, name, description).has_type::<(&Option<String>, &Option<String>, &Option<quorate::registry::iam::Secret>, &Option<UnixMillis>, &Option<IdentityPolicy>, &String, &String)>() }
    { fn f(it: NewAccessKey) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &NewAccessKey) { it.has_type::<&quorate::directory::iam::NewAccessKey>(); }
}
fn registry_iam_OidcProvider() {
    fn _shape(it: &OidcProvider) { let OidcProvider { url, client_ids, thumbprints, created, tags } = it; (url, client_ids, thumbprints, created, tags).has_type::<(&String, &Vec<String>, &Vec<String>, &UnixMillis, &TagMap)>() }
    { fn f(it: OidcProvider) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&OidcProvider) -> &str = OidcProvider::name;
    fn _aliases(it: &OidcProvider) { it.has_type::<&quorate::directory::iam::OidcProvider>(); }
}
fn registry_iam_PolicyId() {
    fn _shape(it: &PolicyId) { match it {
        PolicyId::Builtin(f0) => f0.has_type::<&String>(),
        PolicyId::Custom(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: PolicyId) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &PolicyId) { it.has_type::<&quorate::directory::iam::PolicyId>(); }
}
fn registry_iam_PolicyVersion() {
    fn _shape(it: &PolicyVersion) { let PolicyVersion { number, created, document } = it; (number, created, document).has_type::<(&u32, &UnixMillis, &IdentityPolicy)>() }
    { fn f(it: PolicyVersion) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &PolicyVersion) { it.has_type::<&quorate::directory::iam::PolicyVersion>(); }
}
fn registry_iam_PrincipalError() {
    fn _shape(it: &PrincipalError) { match it {
        PrincipalError::UnknownKey | PrincipalError::InvalidToken | PrincipalError::ExpiredToken | PrincipalError::Behind => (),
    } }
    { fn f(it: PrincipalError) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &PrincipalError) { it.has_type::<&quorate::directory::iam::PrincipalError>(); }
}
fn registry_iam_PrincipalKind() {
    fn _shape(it: &PrincipalKind) { match it {
        PrincipalKind::Root | PrincipalKind::User | PrincipalKind::Role | PrincipalKind::External => (),
    } }
    { fn f(it: PrincipalKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: PrincipalKind) -> &'static str { PrincipalKind::name(a) } }
    fn _aliases(it: &PrincipalKind) { it.has_type::<&quorate::directory::iam::PrincipalKind>(); }
}
fn registry_iam_RoleSettings() {
    fn _shape(it: &RoleSettings) { let RoleSettings { trust, description, max_session_seconds } = it; (trust, description, max_session_seconds).has_type::<(&TrustPolicy, &String, &u32)>() }
    { fn f(it: RoleSettings) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &RoleSettings) { it.has_type::<&quorate::directory::iam::RoleSettings>(); }
}
fn registry_iam_Secret() {
    fn _shape(it: &quorate::registry::iam::Secret) { let quorate::registry::iam::Secret(f0) = it; f0.has_type::<&String>() }
    { fn f(it: quorate::registry::iam::Secret) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &quorate::registry::iam::Secret) { it.has_type::<&quorate::directory::iam::Secret>(); }
}
fn registry_iam_SessionCredentials() {
    fn _shape(it: &SessionCredentials) { let SessionCredentials { access_key_id, secret, token, expires, arn, user_id } = it; (access_key_id, secret, token, expires, arn, user_id).has_type::<(&String, &quorate::registry::iam::Secret, &quorate::registry::iam::Secret, &UnixMillis, &String, &String)>() }
    { fn f(it: SessionCredentials) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &SessionCredentials) { it.has_type::<&quorate::directory::iam::SessionCredentials>(); }
}
fn registry_iam_SessionRequest() {
    fn _shape<'a>(it: &SessionRequest<'a>) { let SessionRequest { subject, name, seconds, policy, tags, claims } = it; (subject, name, seconds, policy, tags, claims).has_type::<(&SessionSubject<'a>, &&'a str, &u32, &Option<IdentityPolicy>, &TagMap, &std::collections::BTreeMap<String, Vec<String>>)>() }
    { fn f<'a>(it: SessionRequest<'a>) -> impl Clone + Send + Sync + Unpin { it } }
    fn _aliases<'a>(it: &SessionRequest<'a>) { it.has_type::<&quorate::directory::iam::SessionRequest<'a>>(); }
}
fn registry_iam_SessionSubject() {
    fn _shape<'a>(it: &SessionSubject<'a>) { match it {
        SessionSubject::Caller(f0) => f0.has_type::<&&'a Principal>(),
        SessionSubject::Role { account, role, caller } => (account, role, caller).has_type::<(&&'a Account, &&'a quorate::registry::iam::Identity, &Option<&'a Principal>)>(),
        SessionSubject::External { account, policies } => (account, policies).has_type::<(&&'a Account, &&'a [String])>(),
    } }
    { fn f<'a>(it: SessionSubject<'a>) -> impl Clone + Copy + Send + Sync + Unpin { it } }
    fn _aliases<'a>(it: &SessionSubject<'a>) { it.has_type::<&quorate::directory::iam::SessionSubject<'a>>(); }
}
fn registry_iam_TagMap() {
    fn _shape(it: &TagMap) { it.has_type::<&(std::collections::BTreeMap<String, String>)>(); }
    fn _aliases(it: &TagMap) { it.has_type::<&quorate::directory::iam::TagMap>(); }
}
fn registry_iam_builtin_policies() {
    let _: fn() -> &'static [std::sync::Arc<ManagedPolicy>] = quorate::registry::iam::builtin_policies;
    let _ = [quorate::registry::iam::builtin_policies, quorate::directory::iam::builtin_policies];
}
fn registry_iam_limits_ACCOUNT_BYTES_MAX() {
    quorate::registry::iam::limits::ACCOUNT_BYTES_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::ACCOUNT_BYTES_MAX, quorate::directory::iam::limits::ACCOUNT_BYTES_MAX];
}
fn registry_iam_limits_GROUPS_MAX() {
    quorate::registry::iam::limits::GROUPS_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::GROUPS_MAX, quorate::directory::iam::limits::GROUPS_MAX];
}
fn registry_iam_limits_GROUPS_PER_USER_MAX() {
    quorate::registry::iam::limits::GROUPS_PER_USER_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::GROUPS_PER_USER_MAX, quorate::directory::iam::limits::GROUPS_PER_USER_MAX];
}
fn registry_iam_limits_KEYS_PER_HOLDER_MAX() {
    quorate::registry::iam::limits::KEYS_PER_HOLDER_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::KEYS_PER_HOLDER_MAX, quorate::directory::iam::limits::KEYS_PER_HOLDER_MAX];
}
fn registry_iam_limits_KEY_BYTES_PER_USER_MAX() {
    quorate::registry::iam::limits::KEY_BYTES_PER_USER_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::KEY_BYTES_PER_USER_MAX, quorate::directory::iam::limits::KEY_BYTES_PER_USER_MAX];
}
fn registry_iam_limits_POLICIES_MAX() {
    quorate::registry::iam::limits::POLICIES_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::POLICIES_MAX, quorate::directory::iam::limits::POLICIES_MAX];
}
fn registry_iam_limits_POLICIES_PER_IDENTITY_MAX() {
    quorate::registry::iam::limits::POLICIES_PER_IDENTITY_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::POLICIES_PER_IDENTITY_MAX, quorate::directory::iam::limits::POLICIES_PER_IDENTITY_MAX];
}
fn registry_iam_limits_POLICY_BYTES_PER_CALLER_MAX() {
    quorate::registry::iam::limits::POLICY_BYTES_PER_CALLER_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::POLICY_BYTES_PER_CALLER_MAX, quorate::directory::iam::limits::POLICY_BYTES_PER_CALLER_MAX];
}
fn registry_iam_limits_POLICY_VERSIONS_MAX() {
    quorate::registry::iam::limits::POLICY_VERSIONS_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::POLICY_VERSIONS_MAX, quorate::directory::iam::limits::POLICY_VERSIONS_MAX];
}
fn registry_iam_limits_PROVIDERS_MAX() {
    quorate::registry::iam::limits::PROVIDERS_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::PROVIDERS_MAX, quorate::directory::iam::limits::PROVIDERS_MAX];
}
fn registry_iam_limits_ROLES_MAX() {
    quorate::registry::iam::limits::ROLES_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::ROLES_MAX, quorate::directory::iam::limits::ROLES_MAX];
}
fn registry_iam_limits_ROLE_SESSION_SECONDS_DEFAULT() {
    quorate::registry::iam::limits::ROLE_SESSION_SECONDS_DEFAULT.has_type::<u32>();
    let _ = [quorate::registry::iam::limits::ROLE_SESSION_SECONDS_DEFAULT, quorate::directory::iam::limits::ROLE_SESSION_SECONDS_DEFAULT];
}
fn registry_iam_limits_ROLE_SESSION_SECONDS_MAX() {
    quorate::registry::iam::limits::ROLE_SESSION_SECONDS_MAX.has_type::<u32>();
    let _ = [quorate::registry::iam::limits::ROLE_SESSION_SECONDS_MAX, quorate::directory::iam::limits::ROLE_SESSION_SECONDS_MAX];
}
fn registry_iam_limits_SEARCHES_PER_CALLER_MAX() {
    quorate::registry::iam::limits::SEARCHES_PER_CALLER_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::SEARCHES_PER_CALLER_MAX, quorate::directory::iam::limits::SEARCHES_PER_CALLER_MAX];
}
fn registry_iam_limits_SESSION_SECONDS_MAX() {
    quorate::registry::iam::limits::SESSION_SECONDS_MAX.has_type::<u32>();
    let _ = [quorate::registry::iam::limits::SESSION_SECONDS_MAX, quorate::directory::iam::limits::SESSION_SECONDS_MAX];
}
fn registry_iam_limits_SESSION_SECONDS_MIN() {
    quorate::registry::iam::limits::SESSION_SECONDS_MIN.has_type::<u32>();
    let _ = [quorate::registry::iam::limits::SESSION_SECONDS_MIN, quorate::directory::iam::limits::SESSION_SECONDS_MIN];
}
fn registry_iam_limits_TAGS_MAX() {
    quorate::registry::iam::limits::TAGS_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::TAGS_MAX, quorate::directory::iam::limits::TAGS_MAX];
}
fn registry_iam_limits_TOKEN_BYTES_MAX() {
    quorate::registry::iam::limits::TOKEN_BYTES_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::TOKEN_BYTES_MAX, quorate::directory::iam::limits::TOKEN_BYTES_MAX];
}
fn registry_iam_limits_USERS_MAX() {
    quorate::registry::iam::limits::USERS_MAX.has_type::<usize>();
    let _ = [quorate::registry::iam::limits::USERS_MAX, quorate::directory::iam::limits::USERS_MAX];
}
fn registry_settings_AccessLogging() {
    fn _shape(it: &AccessLogging) { let AccessLogging { target_bucket, target_prefix, key_format } = it; (target_bucket, target_prefix, key_format).has_type::<(&BucketName, &String, &Option<LogKeyFormat>)>() }
    { fn f(it: AccessLogging) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &AccessLogging) { it.has_type::<&quorate::catalog::settings::AccessLogging>(); it.has_type::<&quorate::directory::settings::AccessLogging>(); }
}
fn registry_settings_Acl() {
    fn _shape(it: &Acl) { let Acl(f0) = it; f0.has_type::<&Vec<Grant>>() }
    { fn f(it: Acl) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&OwnerId) -> Acl = Acl::of_owner_alone;
    let _: fn(&Acl, Option<&OwnerId>, Permission, GroupGrants) -> bool = Acl::grants;
    let _: fn(&Acl) -> bool = Acl::is_public;
    fn _aliases(it: &Acl) { it.has_type::<&quorate::catalog::settings::Acl>(); it.has_type::<&quorate::directory::settings::Acl>(); }
}
fn registry_settings_BlockedEncryption() {
    fn _shape(it: &BlockedEncryption) { match it {
        BlockedEncryption::Nothing | BlockedEncryption::CustomerKeys => (),
    } }
    { fn f(it: BlockedEncryption) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &BlockedEncryption) { it.has_type::<&quorate::catalog::settings::BlockedEncryption>(); it.has_type::<&quorate::directory::settings::BlockedEncryption>(); }
}
fn registry_settings_BucketSettings() {
    fn _shape(it: &BucketSettings) { let BucketSettings { tags, cors, website, policy, policy_as_given, acl, lifecycle, small_objects, public_access, ownership, grants, class, encryption, quota, rate_limits, logging, subscriptions, placement, site_access, kv, codes } = it; (tags, cors, website, policy, policy_as_given, acl, lifecycle, small_objects, public_access, ownership, grants, class, encryption, quota, rate_limits, logging, subscriptions, placement, site_access, kv, codes).has_type::<(&Tags, &Vec<CorsRule>, &Option<quorate::registry::settings::Website>, &Option<Policy>, &Option<String>, &Option<Acl>, &Vec<LifecycleRule>, &SmallObjectRule, &Option<PublicAccessBlock>, &Option<Ownership>, &std::collections::BTreeMap<OwnerId, Rights>, &StorageClass, &Option<DefaultEncryption>, &Quota, &RateLimits, &Option<AccessLogging>, &Subscriptions, &Option<Box<Placement>>, &SiteAccess, &KvMode, &std::collections::BTreeSet<Code>)>() }
    { fn f(it: BucketSettings) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: BucketSettings) -> impl serde::de::DeserializeOwned where BucketSettings: Default { it } }
    let _: fn(&mut BucketSettings, &str) = BucketSettings::apply_placement;
    let _: fn(&BucketSettings) -> bool = BucketSettings::records_changes;
    let _: fn(&BucketSettings, &ChangeSource) -> Option<String> = BucketSettings::write_refusal;
    let _: fn(&BucketSettings) -> bool = BucketSettings::is_home;
    let _: fn(&BucketSettings) -> bool = BucketSettings::is_writable_home;
    let _: fn(&BucketSettings) -> bool = BucketSettings::has_site_copies;
    let _: fn(&BucketSettings) -> bool = BucketSettings::is_active_active;
    let _: fn(&std::sync::Arc<BucketSettings>) -> bool = BucketSettings::is_default;
    let _: fn(&BucketSettings, SettingsChange) -> BucketSettings = BucketSettings::changed;
    let _: fn(&BucketSettings, &OwnerId) -> Rights = BucketSettings::rights_of;
    let _: fn(&BucketSettings) -> bool = BucketSettings::heeds_acls;
    let _: fn(&BucketSettings) -> PublicAccessBlock = BucketSettings::blocked;
    let _: fn(&BucketSettings) -> bool = BucketSettings::is_public;
    let _: fn(&BucketSettings) -> bool = BucketSettings::is_open;
    fn _aliases(it: &BucketSettings) { it.has_type::<&quorate::catalog::settings::BucketSettings>(); it.has_type::<&quorate::directory::settings::BucketSettings>(); }
}
fn registry_settings_CannedAcl() {
    fn _shape(it: &CannedAcl) { match it {
        CannedAcl::Private | CannedAcl::PublicRead | CannedAcl::PublicReadWrite | CannedAcl::AuthenticatedRead | CannedAcl::BucketOwnerRead | CannedAcl::BucketOwnerFullControl => (),
    } }
    { fn f(it: CannedAcl) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    CannedAcl::ALL.has_type::<[(&'static str, CannedAcl); 6]>();
    let _: fn(CannedAcl, &OwnerId, &OwnerId) -> Option<Acl> = CannedAcl::list;
    fn _aliases(it: &CannedAcl) { it.has_type::<&quorate::catalog::settings::CannedAcl>(); it.has_type::<&quorate::directory::settings::CannedAcl>(); }
}
fn registry_settings_ChangeSource() {
    fn _shape(it: &ChangeSource) { match it {
        ChangeSource::Site(f0) => f0.has_type::<&String>(),
        ChangeSource::Import(f0) => f0.has_type::<&String>(),
        ChangeSource::Client | ChangeSource::Lifecycle | ChangeSource::Replication => (),
    } }
    { fn f(it: ChangeSource) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ChangeSource) { it.has_type::<&quorate::catalog::settings::ChangeSource>(); it.has_type::<&quorate::directory::settings::ChangeSource>(); }
}
fn registry_settings_CorsRequest() {
    fn _shape<'a>(it: &CorsRequest<'a>) { let CorsRequest { origin, method, headers } = it; (origin, method, headers).has_type::<(&&'a str, &&'a str, &Vec<&'a str>)>() }
    { fn f<'a>(it: CorsRequest<'a>) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &CorsRequest<'a>) { it.has_type::<&quorate::catalog::settings::CorsQuestion<'a>>(); it.has_type::<&quorate::catalog::settings::CorsRequest<'a>>(); it.has_type::<&quorate::directory::settings::CorsQuestion<'a>>(); it.has_type::<&quorate::directory::settings::CorsRequest<'a>>(); it.has_type::<&quorate::registry::settings::CorsQuestion<'a>>(); }
}
fn registry_settings_CorsRule() {
    fn _shape(it: &CorsRule) { let CorsRule { id, origins, methods, headers, exposed, max_age } = it; (id, origins, methods, headers, exposed, max_age).has_type::<(&Option<String>, &Vec<String>, &Vec<String>, &Vec<String>, &Vec<String>, &Option<u32>)>() }
    { fn f(it: CorsRule) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&CorsRule, &CorsRequest<'_>) -> bool = CorsRule::allows;
    let _: fn(&CorsRule) -> bool = CorsRule::is_for_all;
    fn _aliases(it: &CorsRule) { it.has_type::<&quorate::catalog::settings::CorsRule>(); it.has_type::<&quorate::directory::settings::CorsRule>(); }
}
fn registry_settings_DefaultEncryption() {
    fn _shape(it: &DefaultEncryption) { let DefaultEncryption { under, bucket_key, blocked } = it; (under, bucket_key, blocked).has_type::<(&DefaultKey, &bool, &Option<BlockedEncryption>)>() }
    { fn f(it: DefaultEncryption) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&DefaultEncryption) -> bool = DefaultEncryption::blocks_customer_keys;
    fn _aliases(it: &DefaultEncryption) { it.has_type::<&quorate::catalog::settings::DefaultEncryption>(); it.has_type::<&quorate::directory::settings::DefaultEncryption>(); }
}
fn registry_settings_DefaultKey() {
    fn _shape(it: &DefaultKey) { match it {
        DefaultKey::Named(f0) => f0.has_type::<&Option<String>>(),
        DefaultKey::Cluster => (),
    } }
    { fn f(it: DefaultKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &DefaultKey) { it.has_type::<&quorate::catalog::settings::DefaultKey>(); it.has_type::<&quorate::directory::settings::DefaultKey>(); }
}
fn registry_settings_DestinationKind() {
    fn _shape(it: &DestinationKind) { match it {
        DestinationKind::Queue | DestinationKind::Topic | DestinationKind::Lambda => (),
    } }
    { fn f(it: DestinationKind) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &DestinationKind) { it.has_type::<&quorate::catalog::settings::DestinationKind>(); it.has_type::<&quorate::directory::settings::DestinationKind>(); }
}
fn registry_settings_EventKind() {
    fn _shape(it: &EventKind) { match it {
        EventKind::Put | EventKind::Post | EventKind::Copy | EventKind::Complete | EventKind::Delete | EventKind::DeleteMarker | EventKind::Expire | EventKind::ExpireMarker | EventKind::Transition | EventKind::PutTagging | EventKind::DeleteTagging | EventKind::PutAcl | EventKind::PutRetention | EventKind::PutLegalHold | EventKind::Existing => (),
    } }
    { fn f(it: EventKind) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: EventKind) -> Option<&'static str> { EventKind::name(a) } }
    let _: fn(EventKind, &str) -> bool = EventKind::is_selected_by;
    { const fn f(a: EventKind) -> bool { EventKind::is_creation(a) } }
    { const fn f(a: EventKind) -> bool { EventKind::is_deletion(a) } }
    { const fn f(a: EventKind) -> bool { EventKind::is_metadata_change(a) } }
    fn _aliases(it: &EventKind) { it.has_type::<&quorate::catalog::settings::EventKind>(); it.has_type::<&quorate::directory::settings::EventKind>(); }
}
fn registry_settings_EventSupport() {
    fn _shape(it: &EventSupport) { match it {
        EventSupport::Supported | EventSupport::Unsupported | EventSupport::Unknown => (),
    } }
    { fn f(it: EventSupport) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&str) -> EventSupport = EventSupport::of;
    fn _aliases(it: &EventSupport) { it.has_type::<&quorate::catalog::settings::EventSupport>(); it.has_type::<&quorate::directory::settings::EventSupport>(); }
}
fn registry_settings_Freeze() {
    fn _shape(it: &Freeze) { let Freeze { to, since, until } = it; (to, since, until).has_type::<(&String, &UnixMillis, &UnixMillis)>() }
    { fn f(it: Freeze) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &Freeze) { it.has_type::<&quorate::catalog::settings::Freeze>(); it.has_type::<&quorate::directory::settings::Freeze>(); }
}
fn registry_settings_Grant() {
    fn _shape(it: &Grant) { it.has_type::<&((Grantee, Permission))>(); }
    fn _aliases(it: &Grant) { it.has_type::<&quorate::catalog::settings::Grant>(); it.has_type::<&quorate::directory::settings::Grant>(); }
}
fn registry_settings_Grantee() {
    fn _shape(it: &Grantee) { match it {
        Grantee::User(f0) => f0.has_type::<&OwnerId>(),
        Grantee::Everybody | Grantee::AnybodySigned => (),
    } }
    { fn f(it: Grantee) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &Grantee) { it.has_type::<&quorate::catalog::settings::Grantee>(); it.has_type::<&quorate::directory::settings::Grantee>(); }
}
fn registry_settings_GroupGrants() {
    fn _shape(it: &GroupGrants) { match it {
        GroupGrants::Heeded | GroupGrants::Ignored => (),
    } }
    { fn f(it: GroupGrants) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &GroupGrants) { it.has_type::<&quorate::catalog::settings::GroupGrants>(); it.has_type::<&quorate::catalog::settings::Groups>(); it.has_type::<&quorate::directory::settings::GroupGrants>(); it.has_type::<&quorate::directory::settings::Groups>(); it.has_type::<&quorate::registry::settings::Groups>(); }
}
fn registry_settings_InvalidStorageClass() {
    fn _shape(it: &InvalidStorageClass) { let InvalidStorageClass { text } = it; text.has_type::<&String>() }
    { fn f(it: InvalidStorageClass) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &InvalidStorageClass) { it.has_type::<&quorate::catalog::settings::InvalidStorageClass>(); it.has_type::<&quorate::directory::settings::InvalidStorageClass>(); }
}
fn registry_settings_InvalidTag() {
    fn _shape(it: &InvalidTag) { match it {
        InvalidTag::TooMany { most } => most.has_type::<&usize>(),
        InvalidTag::Repeated | InvalidTag::Key | InvalidTag::Value | InvalidTag::Reserved => (),
    } }
    { fn f(it: InvalidTag) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &InvalidTag) { it.has_type::<&quorate::catalog::settings::InvalidTag>(); it.has_type::<&quorate::directory::settings::InvalidTag>(); }
}
fn registry_settings_KeyReplacement() {
    fn _shape(it: &KeyReplacement) { match it {
        KeyReplacement::Prefix(f0) => f0.has_type::<&String>(),
        KeyReplacement::Key(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: KeyReplacement) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &KeyReplacement) { it.has_type::<&quorate::catalog::settings::KeyReplacement>(); it.has_type::<&quorate::directory::settings::KeyReplacement>(); }
}
fn registry_settings_KvMode() {
    fn _shape(it: &KvMode) { match it {
        KvMode::Siblings | KvMode::Strong => (),
    } }
    { fn f(it: KvMode) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&str) -> Option<KvMode> = KvMode::from_name;
    fn _aliases(it: &KvMode) { it.has_type::<&quorate::catalog::settings::KvMode>(); it.has_type::<&quorate::directory::settings::KvMode>(); }
}
fn registry_settings_LifecycleRule() {
    fn _shape(it: &LifecycleRule) { let LifecycleRule { id, enabled, filter, expiration, keeps_markers, noncurrent, abort_uploads, transitions, noncurrent_transitions } = it; (id, enabled, filter, expiration, keeps_markers, noncurrent, abort_uploads, transitions, noncurrent_transitions).has_type::<(&String, &bool, &LifecycleFilter, &Option<Expiration>, &bool, &Option<NoncurrentExpiration>, &Option<u32>, &Vec<Transition>, &Vec<NoncurrentTransition>)>() }
    { fn f(it: LifecycleRule) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: LifecycleRule) -> impl serde::de::DeserializeOwned where LifecycleRule: Default { it } }
    let _: fn(&LifecycleRule) -> bool = LifecycleRule::moves;
    fn _aliases(it: &LifecycleRule) { it.has_type::<&quorate::registry::settings::lifecycle::LifecycleRule>(); it.has_type::<&quorate::catalog::settings::LifecycleRule>(); it.has_type::<&quorate::catalog::settings::lifecycle::LifecycleRule>(); it.has_type::<&quorate::directory::settings::LifecycleRule>(); it.has_type::<&quorate::directory::settings::lifecycle::LifecycleRule>(); }
}
fn registry_settings_LogKeyFormat() {
    fn _shape(it: &LogKeyFormat) { match it {
        LogKeyFormat::Simple | LogKeyFormat::PartitionedByEventTime | LogKeyFormat::PartitionedByDeliveryTime => (),
    } }
    { fn f(it: LogKeyFormat) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &LogKeyFormat) { it.has_type::<&quorate::catalog::settings::LogKeyFormat>(); it.has_type::<&quorate::directory::settings::LogKeyFormat>(); }
}
fn registry_settings_NotificationRule() {
    fn _shape(it: &NotificationRule) { let NotificationRule { id, arn, events, prefix, suffix, kind, position } = it; (id, arn, events, prefix, suffix, kind, position).has_type::<(&String, &String, &Vec<String>, &String, &String, &DestinationKind, &u16)>() }
    { fn f(it: NotificationRule) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: NotificationRule) -> impl serde::de::DeserializeOwned where NotificationRule: Default { it } }
    let _: fn(&NotificationRule, &str) -> bool = NotificationRule::matches_key;
    let _: fn(&NotificationRule, EventKind, &str) -> bool = NotificationRule::matches;
    let _: fn(&NotificationRule, &str, &str) -> bool = NotificationRule::matches_name;
    let _: fn(&NotificationRule, &str) -> bool = NotificationRule::may_select_reads;
    let _: fn(&NotificationRule, EventKind) -> Option<&'static str> = NotificationRule::selected_name;
    let _: fn(&NotificationRule, &NotificationRule) -> bool = NotificationRule::overlaps;
    fn _aliases(it: &NotificationRule) { it.has_type::<&quorate::catalog::settings::NotificationRule>(); it.has_type::<&quorate::directory::settings::NotificationRule>(); }
}
fn registry_settings_ObjectChange() {
    fn _shape<'a>(it: &ObjectChange<'a>) { let ObjectChange { kind, key, tags, is_version_deletion, is_observable, source } = it; (kind, key, tags, is_version_deletion, is_observable, source).has_type::<(&EventKind, &&'a str, &&'a Tags, &bool, &bool, &&'a ChangeSource)>() }
    { fn f<'a>(it: ObjectChange<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &ObjectChange<'a>) { it.has_type::<&quorate::catalog::settings::ObjectChange<'a>>(); it.has_type::<&quorate::directory::settings::ObjectChange<'a>>(); }
}
fn registry_settings_OpenUploads() {
    fn _shape(it: &OpenUploads) { let OpenUploads { uploads, parts, bytes } = it; (uploads, parts, bytes).has_type::<(&u64, &u64, &u64)>() }
    { fn f(it: OpenUploads) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &OpenUploads) { it.has_type::<&quorate::catalog::settings::OpenUploads>(); it.has_type::<&quorate::directory::settings::OpenUploads>(); }
}
fn registry_settings_Ownership() {
    fn _shape(it: &Ownership) { match it {
        Ownership::BucketOwnerEnforced | Ownership::BucketOwnerPreferred | Ownership::ObjectWriter => (),
    } }
    { fn f(it: Ownership) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &Ownership) { it.has_type::<&quorate::catalog::settings::Ownership>(); it.has_type::<&quorate::directory::settings::Ownership>(); }
}
fn registry_settings_Permission() {
    fn _shape(it: &Permission) { match it {
        Permission::Read | Permission::Write | Permission::ReadAcp | Permission::WriteAcp | Permission::FullControl => (),
    } }
    { fn f(it: Permission) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    Permission::ALL.has_type::<[(&'static str, Permission); 5]>();
    fn _aliases(it: &Permission) { it.has_type::<&quorate::catalog::settings::Permission>(); it.has_type::<&quorate::directory::settings::Permission>(); }
}
fn registry_settings_Placement() {
    fn _shape(it: &Placement) { let Placement { home, copies, term, mode, stale_reads, frozen, filling, failed, leaving, dropping, verified } = it; (home, copies, term, mode, stale_reads, frozen, filling, failed, leaving, dropping, verified).has_type::<(&String, &std::collections::BTreeSet<String>, &u64, &PlacementMode, &bool, &Option<Freeze>, &std::collections::BTreeSet<String>, &std::collections::BTreeMap<String, UnixMillis>, &std::collections::BTreeSet<String>, &std::collections::BTreeSet<String>, &std::collections::BTreeMap<String, quorate::registry::settings::Verification>)>() }
    { fn f(it: Placement) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: Placement) -> impl serde::de::DeserializeOwned where Placement: Default { it } }
    let _: fn(&str) -> Placement = Placement::at;
    { fn f(a: &Placement) -> impl Iterator<Item = &str> { Placement::sites(a) } }
    let _: fn(&Placement, &str) -> bool = Placement::is_stored_at;
    let _: fn(&Placement, &str) -> bool = Placement::has_usable_copy;
    let _: fn(&Placement, &str) -> bool = Placement::is_readable_at;
    let _: fn(&Placement, &str) -> SiteAccess = Placement::access_of;
    let _: fn(&mut Placement, &PlacementChange) -> Result<(), PlacementConflict> = Placement::apply;
    let _: fn(&Placement, &str) -> bool = Placement::can_take_over;
    let _: fn(&Placement) -> bool = Placement::has_successor;
    let _: fn(&mut Placement, &str) = Placement::abandon_home;
    fn _aliases(it: &Placement) { it.has_type::<&quorate::catalog::settings::Placement>(); it.has_type::<&quorate::directory::settings::Placement>(); }
}
fn registry_settings_PlacementChange() {
    fn _shape(it: &PlacementChange) { match it {
        PlacementChange::Configure { copies, mode, stale_reads } => (copies, mode, stale_reads).has_type::<(&Option<std::collections::BTreeSet<String>>, &Option<PlacementMode>, &Option<bool>)>(),
        PlacementChange::AddCopy(f0) => f0.has_type::<&String>(),
        PlacementChange::Filled(f0, f1) => (f0, f1).has_type::<(&String, &u64)>(),
        PlacementChange::Freeze(f0) => f0.has_type::<&Freeze>(),
        PlacementChange::Switch(f0) => f0.has_type::<&Freeze>(),
        PlacementChange::Move(f0) => f0.has_type::<&Freeze>(),
        PlacementChange::Thaw(f0) => f0.has_type::<&Freeze>(),
        PlacementChange::FailOver { from, to, at } => (from, to, at).has_type::<(&String, &String, &UnixMillis)>(),
        PlacementChange::Rejoined(f0) => f0.has_type::<&String>(),
        PlacementChange::Left(f0) => f0.has_type::<&String>(),
        PlacementChange::Dropped(f0) => f0.has_type::<&String>(),
        PlacementChange::Verified { site, checked, differences } => (site, checked, differences).has_type::<(&String, &UnixMillis, &u64)>(),
        PlacementChange::Forget(f0) => f0.has_type::<&String>(),
    } }
    { fn f(it: PlacementChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &PlacementChange) { it.has_type::<&quorate::catalog::settings::PlacementChange>(); it.has_type::<&quorate::directory::settings::PlacementChange>(); }
}
fn registry_settings_PlacementConflict() {
    fn _shape(it: &PlacementConflict) { match it {
        PlacementConflict::Switching(f0) => f0.has_type::<&String>(),
        PlacementConflict::IsHome(f0) => f0.has_type::<&String>(),
        PlacementConflict::NotHome(f0) => f0.has_type::<&String>(),
        PlacementConflict::NoCopy(f0) => f0.has_type::<&String>(),
        PlacementConflict::Removing(f0) => f0.has_type::<&String>(),
        PlacementConflict::Failed(f0) => f0.has_type::<&String>(),
        PlacementConflict::Thawed => (),
    } }
    { fn f(it: PlacementConflict) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &PlacementConflict) { it.has_type::<&quorate::catalog::settings::PlacementConflict>(); it.has_type::<&quorate::directory::settings::PlacementConflict>(); }
}
fn registry_settings_PlacementMode() {
    fn _shape(it: &PlacementMode) { match it {
        PlacementMode::Follow | PlacementMode::Active => (),
    } }
    { fn f(it: PlacementMode) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &PlacementMode) { it.has_type::<&quorate::catalog::settings::PlacementMode>(); it.has_type::<&quorate::directory::settings::PlacementMode>(); }
}
fn registry_settings_Policy() {
    { fn f(it: Policy) -> impl Clone + Eq + From<String> + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { fn f(it: String) -> impl From<Policy> { it } }
    let _: fn(&str, &str) -> Result<Policy, MalformedPolicy> = Policy::parse;
    let _: fn(&Policy, &dyn Fn(PrincipalRef<'_>) -> Option<String>) -> Result<Option<Policy>, MalformedPolicy> = Policy::with_owner_ids;
    let _: fn(&Policy) -> &str = Policy::text;
    let _: fn(&Policy, &PolicyRequest<'_>) -> PolicyDecision = Policy::opinion;
    let _: fn(&Policy, &PolicyQuery<'_>) -> ResourceDecision = Policy::evaluate;
    let _: fn(&Policy) -> bool = Policy::is_public;
    fn _aliases(it: &Policy) { it.has_type::<&quorate::registry::settings::policy::Policy>(); it.has_type::<&quorate::catalog::settings::Policy>(); it.has_type::<&quorate::catalog::settings::policy::Policy>(); it.has_type::<&quorate::directory::settings::Policy>(); it.has_type::<&quorate::directory::settings::policy::Policy>(); }
}
fn registry_settings_PublicAccessBlock() {
    fn _shape(it: &PublicAccessBlock) { let PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets } = it; (block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets).has_type::<(&bool, &bool, &bool, &bool)>() }
    { fn f(it: PublicAccessBlock) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &PublicAccessBlock) { it.has_type::<&quorate::catalog::settings::PublicAccessBlock>(); it.has_type::<&quorate::directory::settings::PublicAccessBlock>(); }
}
fn registry_settings_Purpose() {
    fn _shape(it: &Purpose) { match it {
        Purpose::Notification | Purpose::Replication | Purpose::Site | Purpose::Import => (),
    } }
    { fn f(it: Purpose) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: Purpose) -> &'static str { Purpose::name(a) } }
    fn _aliases(it: &Purpose) { it.has_type::<&quorate::catalog::settings::Purpose>(); it.has_type::<&quorate::directory::settings::Purpose>(); }
}
fn registry_settings_Quota() {
    fn _shape(it: &Quota) { let Quota { bytes, objects } = it; (bytes, objects).has_type::<(&Option<u64>, &Option<u64>)>() }
    { fn f(it: Quota) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: Quota) -> impl serde::de::DeserializeOwned where Quota: Default { it } }
    let _: fn(&Quota) -> bool = Quota::is_none;
    let _: fn(&Quota, StorageAmount) -> bool = Quota::allows;
    fn _aliases(it: &Quota) { it.has_type::<&quorate::catalog::settings::Quota>(); it.has_type::<&quorate::directory::settings::Quota>(); }
}
fn registry_settings_RateKind() {
    fn _shape(it: &RateKind) { match it {
        RateKind::Reads | RateKind::Writes | RateKind::Lists | RateKind::ReadBytes | RateKind::WriteBytes => (),
    } }
    { fn f(it: RateKind) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug { it } }
    RateKind::ALL.has_type::<[RateKind; 5]>();
    { const fn f(a: RateKind) -> &'static str { RateKind::name(a) } }
    let _: fn(RateKind, u64) -> String = RateKind::describe;
    fn _aliases(it: &RateKind) { it.has_type::<&quorate::catalog::settings::RateKind>(); it.has_type::<&quorate::directory::settings::RateKind>(); }
}
fn registry_settings_RateLimits() {
    fn _shape(it: &RateLimits) { let RateLimits { reads, writes, lists, read_bytes, write_bytes } = it; (reads, writes, lists, read_bytes, write_bytes).has_type::<(&Option<u64>, &Option<u64>, &Option<u64>, &Option<u64>, &Option<u64>)>() }
    { fn f(it: RateLimits) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: RateLimits) -> impl serde::de::DeserializeOwned where RateLimits: Default { it } }
    let _: fn(&RateLimits) -> bool = RateLimits::is_none;
    { const fn f(a: &RateLimits, b: RateKind) -> Option<u64> { RateLimits::get(a, b) } }
    let _: fn(RateLimits, RateLimitsChange) -> RateLimits = RateLimits::changed;
    fn _aliases(it: &RateLimits) { it.has_type::<&quorate::catalog::settings::RateLimits>(); it.has_type::<&quorate::directory::settings::RateLimits>(); }
}
fn registry_settings_RateLimitsChange() {
    fn _shape(it: &RateLimitsChange) { let RateLimitsChange { reads, writes, lists, read_bytes, write_bytes } = it; (reads, writes, lists, read_bytes, write_bytes).has_type::<(&Option<u64>, &Option<u64>, &Option<u64>, &Option<u64>, &Option<u64>)>() }
    { fn f(it: RateLimitsChange) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: RateLimitsChange) -> impl serde::de::DeserializeOwned where RateLimitsChange: Default { it } }
    let _: fn(&RateLimitsChange) -> bool = RateLimitsChange::is_empty;
    let _: fn(RateLimitsChange) -> RateLimits = RateLimitsChange::new_limits;
    let _: fn(RateLimitsChange) -> Result<(), RateTooLow> = RateLimitsChange::validate;
    fn _aliases(it: &RateLimitsChange) { it.has_type::<&quorate::catalog::settings::RateLimitsChange>(); it.has_type::<&quorate::directory::settings::RateLimitsChange>(); }
}
fn registry_settings_RateTooLow() {
    { fn f(it: RateTooLow) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &RateTooLow) { it.has_type::<&quorate::catalog::settings::RateTooLow>(); it.has_type::<&quorate::directory::settings::RateTooLow>(); }
}
fn registry_settings_ReplicationRule() {
    fn _shape(it: &ReplicationRule) { let ReplicationRule { id, arn, enabled, priority, prefix, tags, delete_markers, version_deletions, existing_objects, storage_class, kms_key, since, resynced, form } = it; (id, arn, enabled, priority, prefix, tags, delete_markers, version_deletions, existing_objects, storage_class, kms_key, since, resynced, form).has_type::<(&String, &String, &bool, &i32, &String, &Tags, &bool, &bool, &bool, &Option<StorageClass>, &Option<String>, &UnixMillis, &bool, &ReplicationRuleForm)>() }
    { fn f(it: ReplicationRule) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ReplicationRule) -> impl serde::de::DeserializeOwned where ReplicationRule: Default { it } }
    { fn f<'a>(a: &'a [ReplicationRule], b: &str, c: &Tags) -> Option<&'a ReplicationRule> { ReplicationRule::applicable(a, b, c) } }
    let _: fn(&ReplicationRule, &str, &Tags) -> bool = ReplicationRule::matches;
    let _: fn(&ReplicationRule, &ReplicationRule) -> bool = ReplicationRule::covers;
    { const fn f(a: &ReplicationRule) -> bool { ReplicationRule::backfills(a) } }
    fn _aliases(it: &ReplicationRule) { it.has_type::<&quorate::catalog::settings::ReplicationRule>(); it.has_type::<&quorate::directory::settings::ReplicationRule>(); }
}
fn registry_settings_ReplicationRuleForm() {
    fn _shape(it: &ReplicationRuleForm) { let ReplicationRuleForm { position, role, has_filter, has_prefix, has_priority, delete_markers, version_deletions, existing_objects, kms_objects, replica_modifications } = it; (position, role, has_filter, has_prefix, has_priority, delete_markers, version_deletions, existing_objects, kms_objects, replica_modifications).has_type::<(&usize, &String, &bool, &bool, &bool, &Option<bool>, &Option<bool>, &Option<bool>, &Option<bool>, &Option<bool>)>() }
    { fn f(it: ReplicationRuleForm) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ReplicationRuleForm) -> impl serde::de::DeserializeOwned where ReplicationRuleForm: Default { it } }
    fn _aliases(it: &ReplicationRuleForm) { it.has_type::<&quorate::catalog::settings::ReplicationRuleForm>(); it.has_type::<&quorate::directory::settings::ReplicationRuleForm>(); }
}
fn registry_settings_Right() {
    fn _shape(it: &Right) { match it {
        Right::Read | Right::Write | Right::Owner => (),
    } }
    { fn f(it: Right) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: Rights) -> impl FromIterator<Right> { it } }
    fn _aliases(it: &Right) { it.has_type::<&quorate::catalog::settings::Right>(); it.has_type::<&quorate::directory::settings::Right>(); }
}
fn registry_settings_Rights() {
    fn _shape(it: &Rights) { let Rights { read, write, owner } = it; (read, write, owner).has_type::<(&bool, &bool, &bool)>() }
    { fn f(it: Rights) -> impl Clone + Copy + Default + Eq + FromIterator<Right> + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: Right) -> Rights { Rights::only(a) } }
    { const fn f() -> Rights { Rights::all() } }
    let _: fn(Rights) -> Vec<Right> = Rights::list;
    { const fn f(a: Rights, b: Right) -> bool { Rights::has(a, b) } }
    { const fn f(a: Rights) -> bool { Rights::is_empty(a) } }
    { const fn f(a: Rights, b: Rights) -> Rights { Rights::with(a, b) } }
    { const fn f(a: Rights, b: Rights) -> Rights { Rights::without(a, b) } }
    fn _aliases(it: &Rights) { it.has_type::<&quorate::catalog::settings::Rights>(); it.has_type::<&quorate::directory::settings::Rights>(); }
}
fn registry_settings_RoutingRule() {
    fn _shape(it: &RoutingRule) { let RoutingRule { key_prefix, error_status, host, protocol, replacement, redirect_status } = it; (key_prefix, error_status, host, protocol, replacement, redirect_status).has_type::<(&Option<String>, &Option<u16>, &Option<String>, &Option<WebsiteProtocol>, &Option<KeyReplacement>, &Option<u16>)>() }
    { fn f(it: RoutingRule) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: RoutingRule) -> impl serde::de::DeserializeOwned where RoutingRule: Default { it } }
    fn _aliases(it: &RoutingRule) { it.has_type::<&quorate::catalog::settings::RoutingRule>(); it.has_type::<&quorate::directory::settings::RoutingRule>(); }
}
fn registry_settings_SettingsChange() {
    fn _shape(it: &SettingsChange) { match it {
        SettingsChange::Tags(f0) => f0.has_type::<&Tags>(),
        SettingsChange::Cors(f0) => f0.has_type::<&Vec<CorsRule>>(),
        SettingsChange::Website(f0) => f0.has_type::<&Option<quorate::registry::settings::Website>>(),
        SettingsChange::Policy(f0) => f0.has_type::<&Option<Policy>>(),
        SettingsChange::PolicyAsGiven(f0, f1) => (f0, f1).has_type::<(&Policy, &String)>(),
        SettingsChange::Acl(f0) => f0.has_type::<&Option<Acl>>(),
        SettingsChange::PublicAccess(f0) => f0.has_type::<&Option<PublicAccessBlock>>(),
        SettingsChange::Ownership(f0) => f0.has_type::<&Option<Ownership>>(),
        SettingsChange::Lifecycle(f0, f1) => (f0, f1).has_type::<(&Vec<LifecycleRule>, &SmallObjectRule)>(),
        SettingsChange::Class(f0) => f0.has_type::<&StorageClass>(),
        SettingsChange::Encryption(f0) => f0.has_type::<&Option<DefaultEncryption>>(),
        SettingsChange::Quota(f0) => f0.has_type::<&Quota>(),
        SettingsChange::RateLimits(f0) => f0.has_type::<&RateLimitsChange>(),
        SettingsChange::Logging(f0) => f0.has_type::<&Option<AccessLogging>>(),
        SettingsChange::Grant(f0, f1) => (f0, f1).has_type::<(&OwnerId, &Rights)>(),
        SettingsChange::Revoke(f0, f1) => (f0, f1).has_type::<(&OwnerId, &Rights)>(),
        SettingsChange::Code(f0) => f0.has_type::<&Code>(),
    } }
    { fn f(it: SettingsChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &SettingsChange) { it.has_type::<&quorate::catalog::settings::SettingsChange>(); it.has_type::<&quorate::directory::settings::SettingsChange>(); }
}
fn registry_settings_SiteAccess() {
    fn _shape(it: &SiteAccess) { match it {
        SiteAccess::Writable | SiteAccess::Replica | SiteAccess::Absent => (),
    } }
    { fn f(it: SiteAccess) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &SiteAccess) { it.has_type::<&quorate::catalog::settings::SiteAccess>(); it.has_type::<&quorate::directory::settings::SiteAccess>(); }
}
fn registry_settings_SmallObjectRule() {
    fn _shape(it: &SmallObjectRule) { match it {
        SmallObjectRule::AllClasses | SmallObjectRule::ByClass => (),
    } }
    { fn f(it: SmallObjectRule) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &SmallObjectRule) { it.has_type::<&quorate::registry::settings::lifecycle::SmallObjectRule>(); it.has_type::<&quorate::catalog::settings::SmallObjectRule>(); it.has_type::<&quorate::catalog::settings::SmallObjects>(); it.has_type::<&quorate::catalog::settings::lifecycle::SmallObjectRule>(); it.has_type::<&quorate::catalog::settings::lifecycle::SmallObjects>(); it.has_type::<&quorate::directory::settings::SmallObjectRule>(); it.has_type::<&quorate::directory::settings::SmallObjects>(); it.has_type::<&quorate::directory::settings::lifecycle::SmallObjectRule>(); it.has_type::<&quorate::directory::settings::lifecycle::SmallObjects>(); it.has_type::<&quorate::registry::settings::SmallObjects>(); it.has_type::<&quorate::registry::settings::lifecycle::SmallObjects>(); }
}
fn registry_settings_StorageAmount() {
    fn _shape(it: &StorageAmount) { let StorageAmount { bytes, objects } = it; (bytes, objects).has_type::<(&u64, &u64)>() }
    { fn f(it: StorageAmount) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::iter::Sum + std::ops::Add<Output = StorageAmount> + std::ops::AddAssign + std::ops::Sub<Output = StorageAmount> { it } }
    { const fn f(a: u64) -> StorageAmount { StorageAmount::one(a) } }
    fn _aliases(it: &StorageAmount) { it.has_type::<&quorate::catalog::settings::Amount>(); it.has_type::<&quorate::catalog::settings::StorageAmount>(); it.has_type::<&quorate::directory::settings::Amount>(); it.has_type::<&quorate::directory::settings::StorageAmount>(); it.has_type::<&quorate::registry::settings::Amount>(); }
}
fn registry_settings_StorageClass() {
    fn _shape(it: &StorageClass) { match it {
        StorageClass::Standard | StorageClass::ReducedRedundancy | StorageClass::StandardIa | StorageClass::IntelligentTiering | StorageClass::OnezoneIa | StorageClass::GlacierIr | StorageClass::Glacier | StorageClass::DeepArchive => (),
    } }
    { fn f(it: StorageClass) -> impl Clone + Copy + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = InvalidStorageClass> { it } }
    StorageClass::ALL.has_type::<[StorageClass; 8]>();
    { const fn f(a: StorageClass) -> &'static str { StorageClass::name(a) } }
    { const fn f(a: StorageClass) -> StorageClass { StorageClass::told(a) } }
    { const fn f(a: StorageClass) -> bool { StorageClass::is_cold(a) } }
    let _: fn(&StorageClass) -> bool = StorageClass::is_standard;
    fn _aliases(it: &StorageClass) { it.has_type::<&quorate::catalog::settings::StorageClass>(); it.has_type::<&quorate::directory::settings::StorageClass>(); }
}
fn registry_settings_Subscription() {
    fn _shape(it: &Subscription) { let Subscription { id, target, rules, created, covers_since } = it; (id, target, rules, created, covers_since).has_type::<(&SubscriptionId, &String, &SubscriptionRules, &UnixMillis, &UnixMillis)>() }
    { fn f(it: Subscription) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Subscription) -> &[ReplicationRule] = Subscription::replication_rules;
    { const fn f(a: &Subscription) -> Purpose { Subscription::purpose(a) } }
    let _: fn(&Subscription, &ObjectChange<'_>) -> bool = Subscription::selects;
    fn _aliases(it: &Subscription) { it.has_type::<&quorate::catalog::settings::Subscription>(); it.has_type::<&quorate::directory::settings::Subscription>(); }
}
fn registry_settings_SubscriptionId() {
    fn _shape(it: &SubscriptionId) { let SubscriptionId(f0) = it; f0.has_type::<&u64>() }
    { fn f(it: SubscriptionId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display { it } }
    { const fn f(a: SubscriptionId) -> u64 { SubscriptionId::epoch(a) } }
    fn _aliases(it: &SubscriptionId) { it.has_type::<&quorate::catalog::settings::SubscriptionId>(); it.has_type::<&quorate::directory::settings::SubscriptionId>(); }
}
fn registry_settings_SubscriptionRules() {
    fn _shape(it: &SubscriptionRules) { match it {
        SubscriptionRules::Notification(f0) => f0.has_type::<&Vec<NotificationRule>>(),
        SubscriptionRules::Replication(f0) => f0.has_type::<&Vec<ReplicationRule>>(),
        SubscriptionRules::Site | SubscriptionRules::Import => (),
    } }
    { fn f(it: SubscriptionRules) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: &SubscriptionRules) -> Purpose { SubscriptionRules::purpose(a) } }
    fn _aliases(it: &SubscriptionRules) { it.has_type::<&quorate::catalog::settings::SubscriptionRules>(); it.has_type::<&quorate::directory::settings::SubscriptionRules>(); }
}
fn registry_settings_Subscriptions() {
    { fn f(it: Subscriptions) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    Subscriptions::MAX.has_type::<usize>();
    let _: fn(&Subscriptions) -> bool = Subscriptions::is_empty;
    let _: fn(&Subscriptions) -> bool = Subscriptions::has_copies;
    { fn f(a: &Subscriptions) -> impl Iterator<Item = &Subscription> { Subscriptions::iter(a) } }
    { fn f<'s>(a: &'s Subscriptions, b: Purpose) -> impl Iterator<Item = &'s Subscription> { Subscriptions::of(a, b) } }
    let _: for<'s> fn(&'s Subscriptions, SubscriptionId) -> Option<&'s Subscription> = Subscriptions::get;
    let _: for<'s> fn(&'s mut Subscriptions, SubscriptionId) -> Option<&'s mut Subscription> = Subscriptions::get_mut;
    let _: for<'s> fn(&'s Subscriptions, Purpose, &str) -> Option<&'s Subscription> = Subscriptions::find;
    let _: fn(&mut Subscriptions, Purpose, Vec<(String, SubscriptionRules)>) = Subscriptions::replace;
    fn _aliases(it: &Subscriptions) { it.has_type::<&quorate::catalog::settings::Subscriptions>(); it.has_type::<&quorate::directory::settings::Subscriptions>(); }
}
fn registry_settings_Tags() {
    { fn f(it: Tags) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    Tags::STORED_MAX.has_type::<usize>();
    { fn f(a: impl IntoIterator<Item = (String, String)>, b: usize) -> Result<Tags, InvalidTag> { Tags::new(a, b) } }
    let _: fn(&Tags) -> bool = Tags::is_empty;
    let _: fn(&Tags) -> usize = Tags::len;
    let _: for<'s> fn(&'s Tags, &str) -> Option<&'s str> = Tags::get;
    { fn f(a: &Tags) -> impl Iterator<Item = (&str, &str)> { Tags::iter(a) } }
    fn _aliases(it: &Tags) { it.has_type::<&quorate::catalog::settings::Tags>(); it.has_type::<&quorate::directory::settings::Tags>(); }
}
fn registry_settings_Usage() {
    fn _shape(it: &Usage) { let Usage { objects, open_uploads } = it; (objects, open_uploads).has_type::<(&StorageAmount, &OpenUploads)>() }
    { fn f(it: Usage) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::iter::Sum { it } }
    let _: fn(Usage) -> StorageAmount = Usage::charged;
    fn _aliases(it: &Usage) { it.has_type::<&quorate::catalog::settings::Usage>(); it.has_type::<&quorate::directory::settings::Usage>(); }
}
fn registry_settings_Verification() {
    fn _shape(it: &quorate::registry::settings::Verification) { let quorate::registry::settings::Verification { checked, differences, agreed } = it; (checked, differences, agreed).has_type::<(&UnixMillis, &u64, &Option<UnixMillis>)>() }
    { fn f(it: quorate::registry::settings::Verification) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &quorate::registry::settings::Verification) { it.has_type::<&quorate::catalog::settings::Verification>(); it.has_type::<&quorate::directory::settings::Verification>(); }
}
fn registry_settings_Website() {
    fn _shape(it: &quorate::registry::settings::Website) { match it {
        quorate::registry::settings::Website::RedirectAll { host, protocol } => (host, protocol).has_type::<(&String, &Option<WebsiteProtocol>)>(),
        quorate::registry::settings::Website::Objects(f0) => f0.has_type::<&WebsiteDocuments>(),
    } }
    { fn f(it: quorate::registry::settings::Website) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &quorate::registry::settings::Website) { it.has_type::<&quorate::catalog::settings::Website>(); it.has_type::<&quorate::directory::settings::Website>(); }
}
fn registry_settings_WebsiteDocuments() {
    fn _shape(it: &WebsiteDocuments) { let WebsiteDocuments { index_suffix, error_key, rules } = it; (index_suffix, error_key, rules).has_type::<(&String, &Option<String>, &Vec<RoutingRule>)>() }
    { fn f(it: WebsiteDocuments) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: for<'s> fn(&'s WebsiteDocuments, &str, Option<u16>) -> Option<&'s RoutingRule> = WebsiteDocuments::rule_for;
    fn _aliases(it: &WebsiteDocuments) { it.has_type::<&quorate::catalog::settings::WebsiteDocuments>(); it.has_type::<&quorate::directory::settings::WebsiteDocuments>(); }
}
fn registry_settings_WebsiteProtocol() {
    fn _shape(it: &WebsiteProtocol) { match it {
        WebsiteProtocol::Http | WebsiteProtocol::Https => (),
    } }
    { fn f(it: WebsiteProtocol) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: WebsiteProtocol) -> &'static str { WebsiteProtocol::scheme(a) } }
    fn _aliases(it: &WebsiteProtocol) { it.has_type::<&quorate::catalog::settings::WebsiteProtocol>(); it.has_type::<&quorate::directory::settings::WebsiteProtocol>(); }
}
fn registry_settings_lifecycle_DAY() {
    quorate::registry::settings::lifecycle::DAY.has_type::<std::time::Duration>();
    let _ = [quorate::registry::settings::lifecycle::DAY, quorate::catalog::settings::lifecycle::DAY, quorate::directory::settings::lifecycle::DAY];
}
fn registry_settings_lifecycle_Expiration() {
    fn _shape(it: &Expiration) { match it {
        Expiration::Days(f0) => f0.has_type::<&u32>(),
        Expiration::Date(f0) => f0.has_type::<&UnixMillis>(),
        Expiration::DeleteMarker => (),
    } }
    { fn f(it: Expiration) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &Expiration) { it.has_type::<&quorate::catalog::settings::lifecycle::Expiration>(); it.has_type::<&quorate::directory::settings::lifecycle::Expiration>(); }
}
fn registry_settings_lifecycle_LifecycleFilter() {
    fn _shape(it: &LifecycleFilter) { let LifecycleFilter { prefix, tags, larger_than, smaller_than, is_bare, is_and } = it; (prefix, tags, larger_than, smaller_than, is_bare, is_and).has_type::<(&Option<String>, &Tags, &Option<u64>, &Option<u64>, &bool, &bool)>() }
    { fn f(it: LifecycleFilter) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: LifecycleFilter) -> impl serde::de::DeserializeOwned where LifecycleFilter: Default { it } }
    fn _aliases(it: &LifecycleFilter) { it.has_type::<&quorate::catalog::settings::lifecycle::LifecycleFilter>(); it.has_type::<&quorate::directory::settings::lifecycle::LifecycleFilter>(); }
}
fn registry_settings_lifecycle_LifecycleSubject() {
    fn _shape<'a>(it: &LifecycleSubject<'a>) { let LifecycleSubject { key, object, written, rank } = it; (key, object, written, rank).has_type::<(&&'a str, &Option<(u64, &'a Tags)>, &UnixMillis, &VersionPosition)>() }
    { fn f<'a>(it: LifecycleSubject<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &LifecycleSubject<'a>) { it.has_type::<&quorate::catalog::settings::lifecycle::Aging<'a>>(); it.has_type::<&quorate::catalog::settings::lifecycle::LifecycleSubject<'a>>(); it.has_type::<&quorate::directory::settings::lifecycle::Aging<'a>>(); it.has_type::<&quorate::directory::settings::lifecycle::LifecycleSubject<'a>>(); it.has_type::<&quorate::registry::settings::lifecycle::Aging<'a>>(); }
}
fn registry_settings_lifecycle_NoncurrentExpiration() {
    fn _shape(it: &NoncurrentExpiration) { let NoncurrentExpiration { days, kept } = it; (days, kept).has_type::<(&u32, &Option<u32>)>() }
    { fn f(it: NoncurrentExpiration) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &NoncurrentExpiration) { it.has_type::<&quorate::catalog::settings::lifecycle::NoncurrentExpiration>(); it.has_type::<&quorate::directory::settings::lifecycle::NoncurrentExpiration>(); }
}
fn registry_settings_lifecycle_NoncurrentTransition() {
    fn _shape(it: &NoncurrentTransition) { let NoncurrentTransition { after, class } = it; (after, class).has_type::<(&NoncurrentExpiration, &StorageClass)>() }
    { fn f(it: NoncurrentTransition) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &NoncurrentTransition) { it.has_type::<&quorate::catalog::settings::lifecycle::NoncurrentTransition>(); it.has_type::<&quorate::directory::settings::lifecycle::NoncurrentTransition>(); }
}
fn registry_settings_lifecycle_Transition() {
    fn _shape(it: &Transition) { let Transition { after, class } = it; (after, class).has_type::<(&TransitionTime, &StorageClass)>() }
    { fn f(it: Transition) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &Transition) { it.has_type::<&quorate::catalog::settings::lifecycle::Transition>(); it.has_type::<&quorate::directory::settings::lifecycle::Transition>(); }
}
fn registry_settings_lifecycle_TransitionTime() {
    fn _shape(it: &TransitionTime) { match it {
        TransitionTime::Days(f0) => f0.has_type::<&u32>(),
        TransitionTime::Date(f0) => f0.has_type::<&UnixMillis>(),
    } }
    { fn f(it: TransitionTime) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &TransitionTime) { it.has_type::<&quorate::catalog::settings::lifecycle::TransitionTime>(); it.has_type::<&quorate::directory::settings::lifecycle::TransitionTime>(); }
}
fn registry_settings_lifecycle_VersionPosition() {
    fn _shape(it: &VersionPosition) { match it {
        VersionPosition::Noncurrent { since, newer } => (since, newer).has_type::<(&UnixMillis, &u32)>(),
        VersionPosition::Current | VersionPosition::LoneMarker => (),
    } }
    { fn f(it: VersionPosition) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &VersionPosition) { it.has_type::<&quorate::catalog::settings::lifecycle::Rank>(); it.has_type::<&quorate::catalog::settings::lifecycle::VersionPosition>(); it.has_type::<&quorate::directory::settings::lifecycle::Rank>(); it.has_type::<&quorate::directory::settings::lifecycle::VersionPosition>(); it.has_type::<&quorate::registry::settings::lifecycle::Rank>(); }
}
fn registry_settings_lifecycle_class_due() {
    let _: fn((&[LifecycleRule], SmallObjectRule), (&LifecycleSubject<'_>, StorageClass), UnixMillis, std::time::Duration) -> Option<StorageClass> = quorate::registry::settings::lifecycle::class_due;
    let _ = [quorate::registry::settings::lifecycle::class_due, quorate::catalog::settings::lifecycle::class_due, quorate::directory::settings::lifecycle::class_due];
}
fn registry_settings_lifecycle_common_prefix() {
    let _: fn(&[LifecycleRule]) -> &str = quorate::registry::settings::lifecycle::common_prefix;
    let _ = [quorate::registry::settings::lifecycle::common_prefix, quorate::catalog::settings::lifecycle::common_prefix, quorate::directory::settings::lifecycle::common_prefix];
}
fn registry_settings_lifecycle_due_after() {
    let _: fn(UnixMillis, u32, std::time::Duration) -> UnixMillis = quorate::registry::settings::lifecycle::due_after;
    let _ = [quorate::registry::settings::lifecycle::due_after, quorate::catalog::settings::lifecycle::due_after, quorate::directory::settings::lifecycle::due_after];
}
fn registry_settings_lifecycle_expiry() { { fn f<'a>(a: &'a [LifecycleRule], b: &LifecycleSubject<'_>) -> Option<(UnixMillis, &'a str)> { quorate::registry::settings::lifecycle::expiry(a, b) } } }
fn registry_settings_lifecycle_is_expired() {
    let _: fn(&[LifecycleRule], &LifecycleSubject<'_>, UnixMillis, std::time::Duration) -> bool = quorate::registry::settings::lifecycle::is_expired;
    let _ = [quorate::registry::settings::lifecycle::is_expired, quorate::catalog::settings::lifecycle::is_expired, quorate::catalog::settings::lifecycle::is_over, quorate::directory::settings::lifecycle::is_expired, quorate::directory::settings::lifecycle::is_over, quorate::registry::settings::lifecycle::is_over];
}
fn registry_settings_lifecycle_is_upload_expired() {
    let _: fn(&[LifecycleRule], (&str, UnixMillis), UnixMillis, std::time::Duration) -> bool = quorate::registry::settings::lifecycle::is_upload_expired;
    let _ = [quorate::registry::settings::lifecycle::is_upload_expired, quorate::catalog::settings::lifecycle::is_upload_expired, quorate::catalog::settings::lifecycle::is_upload_over, quorate::directory::settings::lifecycle::is_upload_expired, quorate::directory::settings::lifecycle::is_upload_over, quorate::registry::settings::lifecycle::is_upload_over];
}
fn registry_settings_lifecycle_upload_expiry() { { fn f<'a>(a: &'a [LifecycleRule], b: (&str, UnixMillis), c: std::time::Duration) -> Option<(UnixMillis, &'a str)> { quorate::registry::settings::lifecycle::upload_expiry(a, b, c) } } }
fn registry_settings_policy_AccountNumber() {
    { fn f(it: AccountNumber) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::fmt::Display { it } }
    let _: fn(&str) -> AccountNumber = AccountNumber::of;
    let _: fn(&str) -> Option<AccountNumber> = AccountNumber::parse;
    fn _aliases(it: &AccountNumber) { it.has_type::<&quorate::catalog::settings::policy::AccountNumber>(); it.has_type::<&quorate::directory::settings::policy::AccountNumber>(); }
}
fn registry_settings_policy_CallerIdentity() {
    fn _shape<'a>(it: &CallerIdentity<'a>) { let CallerIdentity { owner, name, access_key_id } = it; (owner, name, access_key_id).has_type::<(&&'a str, &&'a str, &&'a str)>() }
    { fn f<'a>(it: CallerIdentity<'a>) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &CallerIdentity<'a>) { it.has_type::<&quorate::catalog::settings::policy::CallerIdentity<'a>>(); it.has_type::<&quorate::catalog::settings::policy::Who<'a>>(); it.has_type::<&quorate::directory::settings::policy::CallerIdentity<'a>>(); it.has_type::<&quorate::directory::settings::policy::Who<'a>>(); it.has_type::<&quorate::registry::settings::policy::Who<'a>>(); }
}
fn registry_settings_policy_ConditionContext() {
    fn _dyn(_: &dyn ConditionContext) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> ConditionContext for OnlyRequired<(AnyState,)> {
        fn values(self: &Self, _: &ConditionKey) -> Option<Vec<String>> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> ConditionContext for AllItems<(AnyState,)> {
        fn values(self: &Self, _: &ConditionKey) -> Option<Vec<String>> { any() }
        fn is_for_prefix(self: &Self) -> bool { any() }
    }
    fn _aliases(it: impl ConditionContext) -> impl quorate::catalog::settings::policy::ConditionContext + quorate::catalog::settings::policy::Facts + quorate::directory::settings::policy::ConditionContext + quorate::directory::settings::policy::Facts + quorate::registry::settings::policy::Facts { it }
}
fn registry_settings_policy_ConditionKey() {
    fn _shape(it: &ConditionKey) { match it {
        ConditionKey::Header(f0) => f0.has_type::<&&'static str>(),
        ConditionKey::Parameter(f0) => f0.has_type::<&&'static str>(),
        ConditionKey::ExistingObjectTag(f0) => f0.has_type::<&String>(),
        ConditionKey::RequestObjectTag(f0) => f0.has_type::<&String>(),
        ConditionKey::Named(f0) => f0.has_type::<&String>(),
        ConditionKey::CurrentTime | ConditionKey::EpochTime | ConditionKey::SourceIp | ConditionKey::SecureTransport | ConditionKey::UserName | ConditionKey::UserId | ConditionKey::PrincipalArn | ConditionKey::PrincipalType | ConditionKey::IsAwsService | ConditionKey::ResourceAccount | ConditionKey::AuthType | ConditionKey::SignatureVersion | ConditionKey::SignatureAge | ConditionKey::CopySource | ConditionKey::Version | ConditionKey::CreatesObject | ConditionKey::RequestObjectTagKeys | ConditionKey::LockMode | ConditionKey::LockRetainUntil | ConditionKey::LockRemainingDays | ConditionKey::LockLegalHold | ConditionKey::PrincipalAccount => (),
    } }
    { fn f(it: ConditionKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ConditionKey) { it.has_type::<&quorate::catalog::settings::policy::ConditionKey>(); it.has_type::<&quorate::catalog::settings::policy::Fact>(); it.has_type::<&quorate::directory::settings::policy::ConditionKey>(); it.has_type::<&quorate::directory::settings::policy::Fact>(); it.has_type::<&quorate::registry::settings::policy::Fact>(); }
}
fn registry_settings_policy_EvaluationStage() {
    fn _shape(it: &EvaluationStage) { match it {
        EvaluationStage::Early | EvaluationStage::Final => (),
    } }
    { fn f(it: EvaluationStage) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &EvaluationStage) { it.has_type::<&quorate::catalog::settings::policy::EvaluationStage>(); it.has_type::<&quorate::catalog::settings::policy::Stage>(); it.has_type::<&quorate::directory::settings::policy::EvaluationStage>(); it.has_type::<&quorate::directory::settings::policy::Stage>(); it.has_type::<&quorate::registry::settings::policy::Stage>(); }
}
fn registry_settings_policy_IdentityPolicy() {
    { fn f(it: IdentityPolicy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&str) -> Result<IdentityPolicy, MalformedPolicy> = IdentityPolicy::parse;
    let _: fn(&IdentityPolicy) -> &str = IdentityPolicy::text;
    let _: fn(&IdentityPolicy, &PolicyQuery<'_>) -> PolicyDecision = IdentityPolicy::evaluate;
    fn _aliases(it: &IdentityPolicy) { it.has_type::<&quorate::catalog::settings::policy::IdentityPolicy>(); it.has_type::<&quorate::directory::settings::policy::IdentityPolicy>(); }
}
fn registry_settings_policy_MAX_POLICY_BYTES() {
    quorate::registry::settings::policy::MAX_POLICY_BYTES.has_type::<usize>();
    let _ = [quorate::registry::settings::policy::MAX_POLICY_BYTES, quorate::catalog::settings::policy::MAX_POLICY_BYTES, quorate::catalog::settings::policy::POLICY_BYTES_MAX, quorate::directory::settings::policy::MAX_POLICY_BYTES, quorate::directory::settings::policy::POLICY_BYTES_MAX, quorate::registry::settings::policy::POLICY_BYTES_MAX];
}
fn registry_settings_policy_MalformedPolicy() {
    fn _shape(it: &MalformedPolicy) { let MalformedPolicy(f0) = it; f0.has_type::<&String>() }
    { fn f(it: IamError) -> impl From<MalformedPolicy> { it } }
    { fn f(it: MalformedPolicy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &MalformedPolicy) { it.has_type::<&quorate::catalog::settings::policy::MalformedPolicy>(); it.has_type::<&quorate::directory::settings::policy::MalformedPolicy>(); }
}
fn registry_settings_policy_PolicyDecision() {
    fn _shape(it: &PolicyDecision) { match it {
        PolicyDecision::Denied | PolicyDecision::Allowed | PolicyDecision::Silent => (),
    } }
    { fn f(it: PolicyDecision) -> impl Clone + Copy + Eq + From<ResourceDecision> + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &PolicyDecision) { it.has_type::<&quorate::catalog::settings::policy::Opinion>(); it.has_type::<&quorate::catalog::settings::policy::PolicyDecision>(); it.has_type::<&quorate::directory::settings::policy::Opinion>(); it.has_type::<&quorate::directory::settings::policy::PolicyDecision>(); it.has_type::<&quorate::registry::settings::policy::Opinion>(); }
}
fn registry_settings_policy_PolicyQuery() {
    fn _shape<'a>(it: &PolicyQuery<'a>) { let PolicyQuery { requester, action, resource, facts, stage } = it; (requester, action, resource, facts, stage).has_type::<(&quorate::registry::settings::policy::Requester<'a>, &&'a str, &Option<&'a str>, &&'a dyn ConditionContext, &EvaluationStage)>() }
    { fn f<'a>(it: PolicyQuery<'a>) -> impl Clone + Copy + Unpin { it } }
    fn _aliases<'a>(it: &PolicyQuery<'a>) { it.has_type::<&quorate::catalog::settings::policy::PolicyQuery<'a>>(); it.has_type::<&quorate::directory::settings::policy::PolicyQuery<'a>>(); }
}
fn registry_settings_policy_PolicyRequest() {
    fn _shape<'a>(it: &PolicyRequest<'a>) { let PolicyRequest { who, action, resource, facts, stage } = it; (who, action, resource, facts, stage).has_type::<(&Option<CallerIdentity<'a>>, &&'a str, &Option<&'a str>, &&'a dyn ConditionContext, &EvaluationStage)>() }
    { fn f<'a>(it: PolicyRequest<'a>) -> impl Clone + Copy + Unpin { it } }
    fn _aliases<'a>(it: &PolicyRequest<'a>) { it.has_type::<&quorate::catalog::settings::policy::PolicyRequest<'a>>(); it.has_type::<&quorate::catalog::settings::policy::Question<'a>>(); it.has_type::<&quorate::directory::settings::policy::PolicyRequest<'a>>(); it.has_type::<&quorate::directory::settings::policy::Question<'a>>(); it.has_type::<&quorate::registry::settings::policy::Question<'a>>(); }
}
fn registry_settings_policy_PrincipalRef() {
    fn _shape<'a>(it: &PrincipalRef<'a>) { let PrincipalRef { id, name } = it; (id, name).has_type::<(&&'a str, &Option<&'a str>)>() }
    { fn f<'a>(it: PrincipalRef<'a>) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &PrincipalRef<'a>) { it.has_type::<&quorate::catalog::settings::policy::Named<'a>>(); it.has_type::<&quorate::catalog::settings::policy::PrincipalRef<'a>>(); it.has_type::<&quorate::directory::settings::policy::Named<'a>>(); it.has_type::<&quorate::directory::settings::policy::PrincipalRef<'a>>(); it.has_type::<&quorate::registry::settings::policy::Named<'a>>(); }
}
fn registry_settings_policy_Requester() {
    fn _shape<'a>(it: &quorate::registry::settings::policy::Requester<'a>) { match it {
        quorate::registry::settings::policy::Requester::Root(f0) => f0.has_type::<&CallerIdentity<'a>>(),
        quorate::registry::settings::policy::Requester::User { root, name } => (root, name).has_type::<(&CallerIdentity<'a>, &&'a str)>(),
        quorate::registry::settings::policy::Requester::Role { root, name, session } => (root, name, session).has_type::<(&CallerIdentity<'a>, &&'a str, &&'a str)>(),
        quorate::registry::settings::policy::Requester::External { root } => root.has_type::<&CallerIdentity<'a>>(),
        quorate::registry::settings::policy::Requester::Federated(f0) => f0.has_type::<&&'a str>(),
        quorate::registry::settings::policy::Requester::Service(f0) => f0.has_type::<&&'a str>(),
        quorate::registry::settings::policy::Requester::Anonymous => (),
    } }
    { fn f<'a>(it: quorate::registry::settings::policy::Requester<'a>) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f<'a>(a: quorate::registry::settings::policy::Requester<'a>) -> Option<CallerIdentity<'a>> { <quorate::registry::settings::policy::Requester<'a>>::root(a) } }
    fn _aliases<'a>(it: &quorate::registry::settings::policy::Requester<'a>) { it.has_type::<&quorate::catalog::settings::policy::Requester<'a>>(); it.has_type::<&quorate::directory::settings::policy::Requester<'a>>(); }
}
fn registry_settings_policy_ResourceDecision() {
    fn _shape(it: &ResourceDecision) { match it {
        ResourceDecision::Denied | ResourceDecision::AllowedForCaller | ResourceDecision::AllowedForAccount | ResourceDecision::Silent => (),
    } }
    { fn f(it: PolicyDecision) -> impl From<ResourceDecision> { it } }
    { fn f(it: ResourceDecision) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ResourceDecision) { it.has_type::<&quorate::catalog::settings::policy::ResourceDecision>(); it.has_type::<&quorate::directory::settings::policy::ResourceDecision>(); }
}
fn registry_settings_policy_S3_ARN_PREFIX() {
    quorate::registry::settings::policy::S3_ARN_PREFIX.has_type::<&str>();
    let _ = [quorate::registry::settings::policy::S3_ARN_PREFIX, quorate::catalog::settings::policy::S3_ARN_PREFIX, quorate::directory::settings::policy::S3_ARN_PREFIX];
}
fn registry_settings_policy_TrustPolicy() {
    { fn f(it: TrustPolicy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&str) -> Result<TrustPolicy, MalformedPolicy> = TrustPolicy::parse;
    let _: fn(&TrustPolicy) -> &str = TrustPolicy::text;
    let _: fn(&TrustPolicy, &PolicyQuery<'_>) -> ResourceDecision = TrustPolicy::evaluate;
    fn _aliases(it: &TrustPolicy) { it.has_type::<&quorate::catalog::settings::policy::TrustPolicy>(); it.has_type::<&quorate::directory::settings::policy::TrustPolicy>(); }
}
fn replication_CLOCK_DRIFT_MAX() { quorate::replication::CLOCK_DRIFT_MAX.has_type::<std::time::Duration>(); }
fn replication_COORDINATE_SERVICE() { quorate::replication::COORDINATE_SERVICE.has_type::<ServiceId>(); }
fn replication_CatchUpState() {
    { fn f(it: CatchUpState) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &CatchUpState, b: LayoutVersion) -> Result<(), StoreError> { CatchUpState::note_return(a, b).await } }
    let _: fn(&CatchUpState, Partition) -> Option<Epoch> = CatchUpState::joining;
    { async fn f(a: &CatchUpState, b: Partition, c: Epoch) -> Result<(), StoreError> { CatchUpState::note(a, b, c).await } }
    let _: fn(&CatchUpState, LayoutVersion) = CatchUpState::note_settled;
    let _: fn(&CatchUpState, LayoutVersion) -> bool = CatchUpState::has_settled;
    fn _aliases(it: &CatchUpState) { it.has_type::<&quorate::replication::Tenures>(); }
}
fn replication_Change() {
    fn _shape<'a>(it: &quorate::replication::Change<'a>) { let quorate::replication::Change { row, partition, n, before, incoming, after } = it; (row, partition, n, before, incoming, after).has_type::<(&&'a RowKey, &Partition, &u8, &Option<&'a [u8]>, &&'a [u8], &&'a [u8])>() }
    { fn f<'a>(it: quorate::replication::Change<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_ChangeOutcome() {
    fn _shape<E>(it: &ChangeOutcome<E>) { match it {
        ChangeOutcome::Written { record, served } => (record, served).has_type::<(&bytes::Bytes, &ServiceLevel)>(),
        ChangeOutcome::Refused { why, standing } => (why, standing).has_type::<(&E, &RowContents)>(),
    } }
    { fn f<E: std::fmt::Debug>(it: ChangeOutcome<E>) -> impl std::fmt::Debug { it } }
    { fn f<E>(it: ChangeOutcome<E>) -> impl Send where E: Send { it } }
    { fn f<E>(it: ChangeOutcome<E>) -> impl Sync where E: Sync { it } }
    { fn f<E>(it: ChangeOutcome<E>) -> impl Unpin where E: Unpin { it } }
    fn _aliases<E>(it: &ChangeOutcome<E>) { it.has_type::<&quorate::replication::Changed<E>>(); }
}
fn replication_Coordinator() {
    { fn f(it: Coordinator) -> impl Clone + Send + Sync + Unpin + std::ops::Deref<Target = QuorumCoordinator> { it } }
    { async fn f<R: Record, E: Send + 'static>(a: &Coordinator, b: RowToChange<'_, R>, c: impl Fn(Option<&R>, &bytes::Bytes) -> Result<NewRow<R>, E> + Send + Sync + 'static) -> Result<ChangeOutcome<E>, ReplicationError> { Coordinator::change_row::<R, E>(a, b, c).await } }
    { async fn f<R: Record, E: Send + 'static>(a: &Coordinator, b: RowToChange<'_, R>, c: impl Fn(Option<&R>, &bytes::Bytes) -> Result<NewRow<R>, E> + Send + Sync + 'static) -> Result<ChangeOutcome<E>, ReplicationError> { Coordinator::annotate_row::<R, E>(a, b, c).await } }
    let _: fn(CoordinatorParts) -> Coordinator = Coordinator::new;
    { async fn f(a: &Coordinator, b: &RowKey, c: NewWrite) -> Result<WriteReceipt, ReplicationError> { Coordinator::write(a, b, c).await } }
    { async fn f(a: &Coordinator, b: &RowKey, c: usize, d: Level, e: ReadDetail) -> Result<ReadReceipt, ReplicationError> { Coordinator::read(a, b, c, d, e).await } }
    { async fn f(a: &Coordinator, b: &ScanQuery) -> Result<ScanPage, ReplicationError> { Coordinator::scan(a, b).await } }
    let _: fn(&Coordinator, NodeId, Monotonic) = Coordinator::note_compared;
    { async fn f(a: &Coordinator, b: &RowKey, c: PaxosOperation) -> Result<PaxosReceipt, ReplicationError> { Coordinator::resolve(a, b, c).await } }
    { async fn f(a: &Coordinator, b: Message) -> Result<Message, HandlerError> { Coordinator::serve_turn(a, b).await } }
    { async fn f(a: &Coordinator) -> Result<VoterConfigNumber, ReplicationError> { Coordinator::begin_electorate(a).await } }
    let _: fn(&Coordinator, std::time::Duration) -> Vec<Worker> = Coordinator::workers;
}
fn replication_CoordinatorParts() {
    fn _shape(it: &CoordinatorParts) { let CoordinatorParts { replica, kept, layout, transport, peers, patience } = it; (replica, kept, layout, transport, peers, patience).has_type::<(&std::sync::Arc<quorate::replication::Replica>, &std::sync::Arc<HintLedger>, &std::sync::Arc<LayoutHolder>, &std::sync::Arc<dyn Transport>, &std::sync::Arc<dyn PeerView>, &Timeouts)>() }
    { fn f(it: CoordinatorParts) -> impl Send + Sync + Unpin { it } }
}
fn replication_DataPresence() {
    fn _shape(it: &DataPresence) { match it {
        DataPresence::All | DataPresence::Missing => (),
    } }
    { fn f(it: DataPresence) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DataPresence) { it.has_type::<&quorate::replication::BytesHere>(); }
}
fn replication_Digest() { fn _shape(it: &Digest) { it.has_type::<&(Option<[u8; 16]>)>(); } }
fn replication_ExchangeSummary() {
    fn _shape(it: &ExchangeSummary) { let ExchangeSummary { standing, pulled } = it; (standing, pulled).has_type::<(&QuorumStatus, &u64)>() }
    { fn f(it: ExchangeSummary) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ExchangeSummary) { it.has_type::<&quorate::replication::Met>(); }
}
fn replication_ExtentPusher() {
    fn _supertraits(it: impl ExtentPusher) -> impl Send + Sync { it }
    fn _dyn(_: &dyn ExtentPusher) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> ExtentPusher for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn push(self: &Self, _: NodeId, _: RowKey, _: bytes::Bytes) -> futures_util::future::BoxFuture<'static, Result<(), String>> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> ExtentPusher for AllItems<(AnyState,)> where Self: Send + Sync {
        fn push(self: &Self, _: NodeId, _: RowKey, _: bytes::Bytes) -> futures_util::future::BoxFuture<'static, Result<(), String>> { any() }
        fn unreferenced_rows(self: &Self, _: Partition) -> u64 { any() }
    }
    fn _aliases(it: impl ExtentPusher) -> impl quorate::replication::BytesPusher { it }
}
fn replication_Fanout() {
    { fn f<C: Payload>(it: Fanout<C>) -> impl Send { it } }
    { fn f<C: Payload>(it: Fanout<C>) -> impl Unpin where C: Unpin, <C as Payload>::Remark: Unpin { it } }
    { fn f<C: Payload>(a: &QuorumCoordinator, b: &ReplicaPlan, c: C, d: std::time::Duration) -> Fanout<C> { <Fanout<C>>::begin(a, b, c, d) } }
    { async fn f<C: Payload>(a: &mut Fanout<C>) -> bool { <Fanout<C>>::reached(a).await } }
    { fn f<C: Payload>(a: Fanout<C>, b: &std::sync::Arc<tokio::sync::Semaphore>) -> bool { <Fanout<C>>::go_on_behind(a, b) } }
    { fn f<C: Payload>(a: Fanout<C>) -> QuorumFailure<C::Remark> { <Fanout<C>>::refused(a) } }
    fn _aliases<C: Payload>(it: &Fanout<C>) { it.has_type::<&quorate::replication::Spreading<C>>(); }
}
fn replication_Guard() {
    fn _supertraits(it: impl Guard) -> impl Send + Sync { it }
    fn _dyn(_: &dyn Guard) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Guard for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn judge(self: &Self, _: &IncomingWrite<'_>) -> Result<quorate::replication::Verdict, ReplicationError> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> Guard for AllItems<(AnyState,)> where Self: Send + Sync {
        fn judge(self: &Self, _: &IncomingWrite<'_>) -> Result<quorate::replication::Verdict, ReplicationError> { any() }
        fn regime(self: &Self, _: TableId, _: &[u8]) -> quorate::replication::ReplicationMode { any() }
    }
}
fn replication_HYBRID_TIME_KEY() { quorate::replication::HYBRID_TIME_KEY.has_type::<&[u8]>(); }
fn replication_HeldBy() {
    fn _shape(it: &HeldBy) { match it {
        HeldBy::Quorum | HeldBy::Minority => (),
    } }
    { fn f(it: HeldBy) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_HintLedger() {
    { fn f(it: HintLedger) -> impl Guard + Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<NodeContext>, HintLimits) -> std::sync::Arc<HintLedger> = HintLedger::new;
    let _: fn(&HintLedger) -> std::collections::BTreeMap<NodeId, HintStats> = HintLedger::figures;
}
fn replication_HintLimits() {
    fn _shape(it: &HintLimits) { let HintLimits { bytes_max, age_max } = it; (bytes_max, age_max).has_type::<(&ByteCount, &std::time::Duration)>() }
    { fn f(it: HintLimits) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_HintStats() {
    fn _shape(it: &HintStats) { let HintStats { rows, bytes, oldest, damaged } = it; (rows, bytes, oldest, damaged).has_type::<(&u64, &u64, &Option<HybridTime>, &u64)>() }
    { fn f(it: HintStats) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &HintStats) { it.has_type::<&quorate::replication::HintFigures>(); }
}
fn replication_Hints() {
    { fn f(it: Hints) -> impl Send + Sync + Unpin { it } }
    let _: fn(Coordinator, std::sync::Arc<dyn ExtentPusher>) -> std::sync::Arc<Hints> = Hints::new;
    let _: fn(&std::sync::Arc<Hints>) -> Worker = Hints::worker;
    let _: fn(&Hints) -> std::collections::BTreeMap<NodeId, HintStats> = Hints::figures;
    { async fn f(a: &Hints, b: Partition) -> Result<Option<HybridTime>, ReplicationError> { Hints::oldest(a, b).await } }
}
fn replication_IncomingWrite() {
    fn _shape<'a>(it: &IncomingWrite<'a>) { let IncomingWrite { row, partition, purpose, stamp, bucket_epoch, bytes, held, is_rewritten, brings_bytes } = it; (row, partition, purpose, stamp, bucket_epoch, bytes, held, is_rewritten, brings_bytes).has_type::<(&&'a RowKey, &Partition, &WritePurpose, &Option<Stamp>, &Option<u64>, &u64, &bool, &bool, &bool)>() }
    { fn f<'a>(it: IncomingWrite<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases<'a>(it: &IncomingWrite<'a>) { it.has_type::<&quorate::replication::Incoming<'a>>(); }
}
fn replication_InlineInfo() {
    fn _shape(it: &InlineInfo) { let InlineInfo { length, crc } = it; (length, crc).has_type::<(&u32, &Crc32c)>() }
    { fn f(it: InlineInfo) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &InlineInfo) { it.has_type::<&quorate::replication::InlineFacts>(); }
}
fn replication_Inventory() {
    fn _shape(it: &Inventory) { let Inventory { partitions, nodes } = it; (partitions, nodes).has_type::<(&Vec<PartitionRedundancy>, &std::collections::BTreeMap<NodeId, NodeRepairStatus>)>() }
    { fn f(it: Inventory) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&Inventory, u64, std::time::Duration) -> RedundancySummary = Inventory::summary;
}
fn replication_KeyIntervals() {
    { fn f(it: KeyIntervals) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&Layout, Partition, TableId) -> KeyIntervals = KeyIntervals::of;
    let _: fn(&ShardSegment, TableId) -> KeyIntervals = KeyIntervals::of_segment;
    let _: fn(&KeyIntervals, &[u8]) -> Vec<KeyRange> = KeyIntervals::stored_ranges;
}
fn replication_Level() {
    fn _shape(it: &Level) { match it {
        Level::Numbers { r, w } => (r, w).has_type::<(&u8, &u8)>(),
        Level::Eventual | Level::Quorum | Level::Strict | Level::Strong | Level::All => (),
    } }
    { fn f(it: Level) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + TryFrom<String, Error = ParseLevelError> + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseLevelError> { it } }
    { fn f(it: String) -> impl From<Level> { it } }
    let _: fn(Level, usize) -> usize = Level::reads;
    let _: fn(Level, usize) -> usize = Level::writes;
    { const fn f(a: Level) -> bool { Level::is_sloppy(a) } }
    let _: fn(Level, usize) -> bool = Level::overlaps;
    let _: fn(Level, usize, usize) -> Level = Level::widened;
    let _: fn(Level, u8, usize) -> Level = Level::with_reads;
    let _: fn(Level, u8, usize) -> Level = Level::with_writes;
}
fn replication_LocalStatus() {
    fn _shape(it: &LocalStatus) { let LocalStatus { floors, electorates, rebuilt, tenures, .. } = it; (floors, electorates, rebuilt, tenures).has_type::<(&_, &_, &_, &CatchUpState)>() }
    { fn f(it: LocalStatus) -> impl Guard + Send + Sync + Unpin { it } }
    { async fn f(a: &Rows, b: &std::sync::Arc<NodeContext>, c: DataDirectoryState, d: &std::sync::Arc<LayoutHolder>) -> Result<std::sync::Arc<LocalStatus>, ReplicationError> { LocalStatus::open(a, b, c, d).await } }
    let _: fn(&LocalStatus, Partition) -> PartitionStatus = LocalStatus::of;
    fn _aliases(it: &LocalStatus) { it.has_type::<&quorate::replication::OwnStandings>(); }
}
fn replication_METADATA_PARTITION() {
    quorate::replication::METADATA_PARTITION.has_type::<Partition>();
    let _ = [quorate::replication::METADATA_PARTITION, quorate::replication::EVERYBODY];
}
fn replication_NewRow() {
    fn _shape<R>(it: &NewRow<R>) { let NewRow { record, inline } = it; (record, inline).has_type::<(&R, &bytes::Bytes)>() }
    { fn f<R: Clone>(it: NewRow<R>) -> impl Clone { it } }
    { fn f<R: std::fmt::Debug>(it: NewRow<R>) -> impl std::fmt::Debug { it } }
    { fn f<R>(it: NewRow<R>) -> impl Send where R: Send { it } }
    { fn f<R>(it: NewRow<R>) -> impl Sync where R: Sync { it } }
    { fn f<R>(it: NewRow<R>) -> impl Unpin where R: Unpin { it } }
}
fn replication_NewWrite() {
    fn _shape(it: &NewWrite) { let NewWrite { record, inline, n, level, begun } = it; (record, inline, n, level, begun).has_type::<(&bytes::Bytes, &bytes::Bytes, &usize, &Level, &HybridTime)>() }
    { fn f(it: NewWrite) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_NodeContext() {
    fn _shape(it: &NodeContext) { let NodeContext { node, boot, clock, entropy, tasks, clocks, .. } = it; (node, boot, clock, entropy, tasks, clocks).has_type::<(&NodeId, &u32, &std::sync::Arc<dyn Clock>, &std::sync::Arc<dyn Entropy>, &std::sync::Arc<dyn Tasks>, &std::sync::Arc<PeerClocks>)>() }
    { fn f(it: NodeContext) -> impl FrameMetadata + Send + Sync + Unpin { it } }
    let _: fn(NodeId, u32, HybridTime, (std::sync::Arc<dyn Clock>, std::sync::Arc<dyn Entropy>, std::sync::Arc<dyn Tasks>)) -> std::sync::Arc<NodeContext> = NodeContext::new;
    let _: fn(&NodeContext) -> HybridTime = NodeContext::now;
    let _: fn(&NodeContext, u64) = NodeContext::set_layout_version;
    fn _aliases(it: &NodeContext) { it.has_type::<&quorate::replication::Site>(); }
}
fn replication_NodeRepairStatus() {
    fn _shape(it: &NodeRepairStatus) { let NodeRepairStatus { awake_since, paused, building, started, rounds_under_way, rows_pulled, rows_pushed, tombstones_purged, leaves_corrected, bytes_sent, purge_blocked } = it; (awake_since, paused, building, started, rounds_under_way, rows_pulled, rows_pushed, tombstones_purged, leaves_corrected, bytes_sent, purge_blocked).has_type::<(&HybridTime, &bool, &bool, &Option<HybridTime>, &u64, &u64, &u64, &u64, &u64, &u64, &Option<String>)>() }
    { fn f(it: NodeRepairStatus) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &NodeRepairStatus) { it.has_type::<&quorate::replication::NodeRepair>(); }
}
fn replication_OperationKind() {
    fn _shape(it: &quorate::replication::OperationKind) { match it {
        quorate::replication::OperationKind::Write(f0, f1) => (f0, f1).has_type::<(&bytes::Bytes, &bytes::Bytes)>(),
        quorate::replication::OperationKind::Change(f0) => f0.has_type::<&std::sync::Arc<dyn RowChange>>(),
        quorate::replication::OperationKind::Read | quorate::replication::OperationKind::Renewed => (),
    } }
    { fn f(it: quorate::replication::OperationKind) -> impl Clone + Send + Sync + Unpin { it } }
    fn _aliases(it: &quorate::replication::OperationKind) { it.has_type::<&quorate::replication::Wanted>(); }
}
fn replication_OperatorCommand() {
    fn _shape(it: &OperatorCommand) { match it {
        OperatorCommand::Start { partition, since } => (partition, since).has_type::<(&Option<Partition>, &HybridTime)>(),
        OperatorCommand::Pause | OperatorCommand::Resume | OperatorCommand::Tell => (),
    } }
    { fn f(it: OperatorCommand) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &OperatorCommand) { it.has_type::<&quorate::replication::Command>(); }
}
fn replication_Outcome() {
    fn _shape(it: &quorate::replication::Outcome) { match it {
        quorate::replication::Outcome::None | quorate::replication::Outcome::Unknown => (),
    } }
    { fn f(it: quorate::replication::Outcome) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: quorate::replication::Outcome) -> &'static str { quorate::replication::Outcome::name(a) } }
}
fn replication_ParseLevelError() {
    fn _shape(it: &ParseLevelError) { let ParseLevelError { text } = it; text.has_type::<&String>() }
    { fn f(it: ParseLevelError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn replication_PartitionRedundancy() {
    fn _shape(it: &PartitionRedundancy) { let PartitionRedundancy { partition, proven_at, fully_proven_at, ever_proven, copies, wanted, rows_missing } = it; (partition, proven_at, fully_proven_at, ever_proven, copies, wanted, rows_missing).has_type::<(&Partition, &Option<HybridTime>, &Option<HybridTime>, &bool, &u8, &u8, &u64)>() }
    { fn f(it: PartitionRedundancy) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn replication_PartitionStatus() {
    fn _shape(it: &PartitionStatus) { let PartitionStatus { counts, ground } = it; (counts, ground).has_type::<(&QuorumStatus, &PartitionVoteState)>() }
    { fn f(it: PartitionStatus) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &PartitionStatus) { it.has_type::<&quorate::replication::OwnStanding>(); }
}
fn replication_PaxosOperation() {
    fn _shape(it: &PaxosOperation) { let PaxosOperation { n, era, begun, wanted, tombstone } = it; (n, era, begun, wanted, tombstone).has_type::<(&usize, &u32, &HybridTime, &quorate::replication::OperationKind, &bytes::Bytes)>() }
    { fn f(it: PaxosOperation) -> impl Clone + Send + Sync + Unpin { it } }
    fn _aliases(it: &PaxosOperation) { it.has_type::<&quorate::replication::Question>(); }
}
fn replication_PaxosReceipt() {
    fn _shape(it: &PaxosReceipt) { let PaxosReceipt { resolution, served } = it; (resolution, served).has_type::<(&Resolution, &ServiceLevel)>() }
    { fn f(it: PaxosReceipt) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &PaxosReceipt) { it.has_type::<&quorate::replication::Resolved>(); }
}
fn replication_Payload() {
    fn _supertraits(it: impl Payload) -> impl Send + Sync + 'static { it }
    struct OnlyRequired<T>(T);
    impl<AnyState, AnyRemark: std::fmt::Debug + Send + 'static> Payload for OnlyRequired<(AnyState, AnyRemark)> where Self: Send + Sync + 'static {
        type Remark = AnyRemark;
        const HEARS_ALL: bool = any();
        fn bring(self: &Self, _: NodeId, _: Option<NodeId>) -> futures_util::future::BoxFuture<'static, WriteResponse<Self::Remark>> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState, AnyRemark: std::fmt::Debug + Send + 'static> Payload for AllItems<(AnyState, AnyRemark)> where Self: Send + Sync + 'static {
        type Remark = AnyRemark;
        const HEARS_ALL: bool = any();
        fn bring(self: &Self, _: NodeId, _: Option<NodeId>) -> futures_util::future::BoxFuture<'static, WriteResponse<Self::Remark>> { any() }
        fn may_go_elsewhere(_: &Self::Remark) -> bool { any() }
    }
    fn _aliases(it: impl Payload) -> impl quorate::replication::Cargo { it }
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
        fn takes_writes(self: &Self, _: NodeId) -> bool { any() }
        fn are_idle(self: &Self) -> bool { any() }
        fn names(self: &Self) -> std::collections::BTreeMap<NodeId, String> { any() }
        fn name_of(self: &Self, _: NodeId) -> String { any() }
        fn knows_kept(self: &Self, _: NodeId) -> bool { any() }
        fn revision(self: &Self, _: NodeId) -> u32 { any() }
        fn round_trip_micros(self: &Self, _: NodeId) -> u64 { any() }
    }
}
fn replication_QuorumCoordinator() {
    { fn f(it: QuorumCoordinator) -> impl Clone + Send + Sync + Unpin { it } }
    { async fn f(a: &QuorumCoordinator, b: &RowKey, c: usize) -> Result<Vec<(NodeId, Result<Option<bytes::Bytes>, String>)>, ReplicationError> { QuorumCoordinator::holdings(a, b, c).await } }
    { async fn f(a: &QuorumCoordinator, b: &RowKey, c: usize) -> Option<RowContents> { QuorumCoordinator::own_copy(a, b, c).await } }
    { async fn f(a: &QuorumCoordinator, b: NodeId, c: &RowKey, d: u8, e: bytes::Bytes) -> Result<(), ReplicationError> { QuorumCoordinator::replicate(a, b, c, d, e).await } }
    { async fn f<R: Record>(a: &QuorumCoordinator, b: &RowKey, c: usize, d: R, e: HybridTime) -> Result<(), ReplicationError> { QuorumCoordinator::revise::<R>(a, b, c, d, e).await } }
    { async fn f(a: &QuorumCoordinator, b: Message) -> Result<Message, HandlerError> { QuorumCoordinator::serve_replica(a, b).await } }
    { async fn f(a: &QuorumCoordinator, b: NodeId, c: Message) -> Result<Message, HandlerError> { QuorumCoordinator::serve_coordinate(a, b, c).await } }
    let _: fn(&QuorumCoordinator) -> &std::sync::Arc<HintLedger> = QuorumCoordinator::kept;
    { async fn f(a: &QuorumCoordinator, b: NodeId) -> Option<std::collections::BTreeMap<NodeId, HintStats>> { QuorumCoordinator::kept_by(a, b).await } }
    let _: fn(&QuorumCoordinator) -> Timeouts = QuorumCoordinator::patience;
    let _: fn(&QuorumCoordinator) -> &std::sync::Arc<NodeContext> = QuorumCoordinator::site;
    let _: fn(&QuorumCoordinator) -> &std::sync::Arc<quorate::replication::Replica> = QuorumCoordinator::replica;
    let _: fn(&QuorumCoordinator) -> &std::sync::Arc<dyn Transport> = QuorumCoordinator::transport;
    let _: fn(&QuorumCoordinator) -> &std::sync::Arc<dyn PeerView> = QuorumCoordinator::peers;
    let _: fn(&QuorumCoordinator) -> Result<Option<String>, ReplicationError> = QuorumCoordinator::member_behind;
    let _: fn(&QuorumCoordinator, u32) -> Result<Option<String>, ReplicationError> = QuorumCoordinator::member_below;
    let _: fn(&QuorumCoordinator) -> Result<std::sync::Arc<Layout>, ReplicationError> = QuorumCoordinator::layout;
    fn _aliases(it: &QuorumCoordinator) { it.has_type::<&quorate::replication::Stamps>(); }
}
fn replication_QuorumFailure() {
    fn _shape<R>(it: &QuorumFailure<R>) { let QuorumFailure { outcome, answers } = it; (outcome, answers).has_type::<(&quorate::replication::Outcome, &Vec<WriteResponse<R>>)>() }
    { fn f<R: std::fmt::Debug>(it: QuorumFailure<R>) -> impl std::fmt::Debug { it } }
    { fn f<R>(it: QuorumFailure<R>) -> impl Send where R: Send { it } }
    { fn f<R>(it: QuorumFailure<R>) -> impl Sync where R: Sync { it } }
    { fn f<R>(it: QuorumFailure<R>) -> impl Unpin where R: Unpin { it } }
    fn _aliases<R>(it: &QuorumFailure<R>) { it.has_type::<&quorate::replication::Refused<R>>(); }
}
fn replication_QuorumStatus() {
    fn _shape(it: &QuorumStatus) { match it {
        QuorumStatus::Counted | QuorumStatus::Rebuilding => (),
    } }
    { fn f(it: QuorumStatus) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &QuorumStatus) { it.has_type::<&quorate::replication::ReplicaStanding>(); }
}
fn replication_REPAIR_SERVICE() { quorate::replication::REPAIR_SERVICE.has_type::<ServiceId>(); }
fn replication_REPLICA_SERVICE() { quorate::replication::REPLICA_SERVICE.has_type::<ServiceId>(); }
fn replication_ReadDecision() {
    fn _shape(it: &ReadDecision) { match it {
        ReadDecision::Fetch(f0) => f0.has_type::<&Vec<NodeId>>(),
        ReadDecision::Pending | ReadDecision::Agreed | ReadDecision::Merge | ReadDecision::Impossible => (),
    } }
    { fn f(it: ReadDecision) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_ReadDetail() {
    fn _shape(it: &ReadDetail) { match it {
        ReadDetail::Digest | ReadDetail::Record | ReadDetail::RecordAndBytes => (),
    } }
    { fn f(it: ReadDetail) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ReadDetail) { it.has_type::<&quorate::replication::Want>(); }
}
fn replication_ReadReceipt() {
    fn _shape(it: &ReadReceipt) { let ReadReceipt { record, inline, held_by, served } = it; (record, inline, held_by, served).has_type::<(&Option<bytes::Bytes>, &bytes::Bytes, &HeldBy, &ServiceLevel)>() }
    { fn f(it: ReadReceipt) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_ReadTally() {
    { fn f(it: ReadTally) -> impl Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&[NodeId], usize) -> ReadTally = ReadTally::new;
    let _: fn(&mut ReadTally, NodeId, Digest) -> ReadDecision = ReadTally::whole;
    let _: fn(&mut ReadTally, NodeId, Digest) -> ReadDecision = ReadTally::digest;
    let _: fn(&mut ReadTally, NodeId) -> ReadDecision = ReadTally::failed;
    let _: fn(&ReadTally) -> ReadDecision = ReadTally::decision;
    let _: fn(&ReadTally, usize) -> Option<Digest> = ReadTally::held_by;
    let _: fn(&ReadTally, Digest) -> Vec<NodeId> = ReadTally::stale;
}
fn replication_RebuildProgress() {
    fn _shape(it: &quorate::replication::RebuildProgress) { let quorate::replication::RebuildProgress { done, total } = it; (done, total).has_type::<(&usize, &usize)>() }
    { fn f(it: quorate::replication::RebuildProgress) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &quorate::replication::RebuildProgress) { it.has_type::<&quorate::replication::Progress>(); }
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
        fn refusal(self: &Self, _: Option<&Self>) -> Option<String> { any() }
        const LISTED_ABRIDGED: bool = any();
        fn abridged(self: Self) -> Self { any() }
        fn can_lose(self: &Self) -> bool { any() }
        fn inline(self: &Self) -> Option<InlineInfo> { any() }
        fn is_intact(self: &Self) -> bool { any() }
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
fn replication_RedundancySummary() {
    fn _shape(it: &RedundancySummary) { let RedundancySummary { partitions, proven, never_proven, short, rows_missing, oldest_proof_seconds } = it; (partitions, proven, never_proven, short, rows_missing, oldest_proof_seconds).has_type::<(&u32, &u32, &u32, &u32, &u64, &Option<u64>)>() }
    { fn f(it: RedundancySummary) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn replication_Repair() {
    { fn f(it: Repair) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &Repair, b: &Layout, c: Partition, d: &std::collections::BTreeSet<usize>) -> Result<bool, ReplicationError> { Repair::merge_owners(a, b, c, d).await } }
    { async fn f(a: &Repair, b: Partition, c: NodeId) -> Result<bool, ReplicationError> { Repair::take_promises(a, b, c).await } }
    { async fn f(a: &Repair, b: Partition) -> Result<usize, ReplicationError> { Repair::hand_on(a, b).await } }
    { async fn f(a: &Repair, b: Partition, c: NodeId) -> Result<Option<ExchangeSummary>, ReplicationError> { Repair::meet(a, b, c).await } }
    { async fn f(a: &std::sync::Arc<Repair>, b: NodeId, c: Message) -> Result<Message, HandlerError> { Repair::serve(a, b, c).await } }
    let _: fn(&Repair) -> HybridTime = Repair::present;
    let _: fn(&std::sync::Arc<Repair>) -> [Worker; 2] = Repair::workers;
    { async fn f(a: &Repair, b: &[Partition], c: HybridTime) -> Result<(), ReplicationError> { Repair::fence_own(a, b, c).await } }
    { async fn f(a: &Repair, b: OperatorCommand) -> Result<Inventory, ReplicationError> { Repair::inventory(a, b).await } }
    { async fn f(a: &Repair, b: HybridTime) -> Result<bool, ReplicationError> { Repair::is_proven_since(a, b).await } }
    let _: fn(Coordinator, std::sync::Arc<Hints>, RepairSettings, Box<dyn Fn() -> ReplicationFactorRange + Send + Sync>) -> Result<std::sync::Arc<Repair>, ReplicationError> = Repair::open;
    let _: fn(&Repair) -> RepairSettings = Repair::settings;
    let _: fn(&Repair, Partition) -> HybridTime = Repair::purged;
    let _: fn(&Repair, Partition) -> std::collections::BTreeMap<NodeId, QuorumStatus> = Repair::exchanged;
    let _: fn(&Repair) -> NodeRepairStatus = Repair::progress;
    let _: fn(&std::sync::Arc<Repair>) -> Worker = Repair::split_worker;
}
fn replication_RepairSettings() {
    fn _shape(it: &RepairSettings) { let RepairSettings { interval, purge_lag } = it; (interval, purge_lag).has_type::<(&std::time::Duration, &std::time::Duration)>() }
    { fn f(it: RepairSettings) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: &RepairSettings) -> std::time::Duration { RepairSettings::fresh(a) } }
}
fn replication_Replica() {
    { fn f(it: quorate::replication::Replica) -> impl Send + Sync + Unpin { it } }
    { async fn f(a: &quorate::replication::Replica, b: &RowKey, c: Partition, d: Digest) -> Result<bool, ReplicationError> { quorate::replication::Replica::erase(a, b, c, d).await } }
    let _: fn(ReplicaParts) -> std::sync::Arc<quorate::replication::Replica> = quorate::replication::Replica::new;
    { fn f(a: &quorate::replication::Replica) { let _: &_ = quorate::replication::Replica::electorates(a); } }
    { const fn f(a: &quorate::replication::Replica) -> &std::sync::Arc<LocalStatus> { quorate::replication::Replica::standings(a) } }
    let _: fn(&quorate::replication::Replica) -> &Rows = quorate::replication::Replica::rows;
    { async fn f(a: &quorate::replication::Replica, b: RowWrite<'_>) { let _: Result<_, ReplicationError> = quorate::replication::Replica::write(a, b).await; } }
    { async fn f(a: &quorate::replication::Replica, b: RowWrite<'_>, c: Option<&Version>) -> Result<(), ReplicationError> { quorate::replication::Replica::mint(a, b, c, any::<fn(bytes::Bytes) -> _>()).await } }
    { async fn f(a: &quorate::replication::Replica, b: &RowKey, c: Partition) -> Result<(), ReplicationError> { quorate::replication::Replica::refresh(a, b, c).await } }
    let _: fn(&quorate::replication::Replica) -> u32 = quorate::replication::Replica::pause_millis;
    { async fn f(a: &quorate::replication::Replica) -> Result<(), StoreError> { quorate::replication::Replica::flush(a).await } }
    { async fn f(a: &std::sync::Arc<quorate::replication::Replica>, b: &RowKey, c: Partition, d: ReadDetail) -> Result<RowContents, ReplicationError> { quorate::replication::Replica::fetch(a, b, c, d).await } }
    let _: fn(&quorate::replication::Replica, &RowKey, Partition, ReadDetail) -> Result<RowContents, ReplicationError> = quorate::replication::Replica::read;
    { async fn f<T: Default + Send + 'static>(a: &quorate::replication::Replica, b: TableId, c: (Partition, bytes::Bytes), d: impl Fn(&mut T, &[u8]) + Send + 'static) -> Result<T, StoreError> { quorate::replication::Replica::fold_slice::<T>(a, b, c, d).await } }
    { async fn f<T: Default + Send + 'static>(a: &quorate::replication::Replica, b: TableId, c: (Partition, bytes::Bytes), d: impl Fn(&mut T, &[u8], &[u8]) + Send + 'static) -> Result<T, StoreError> { quorate::replication::Replica::fold_slice_rows::<T>(a, b, c, d).await } }
    let _: fn(&quorate::replication::Replica, TableId) -> Result<TableSnapshot, ReplicationError> = quorate::replication::Replica::full_copy;
    let _: fn(&quorate::replication::Replica, TableId, &[u8]) -> Result<bytes::Bytes, ReplicationError> = quorate::replication::Replica::tombstone_of;
}
fn replication_ReplicaParts() {
    fn _shape(it: &ReplicaParts) { let ReplicaParts { rows, tables, site, guards, companions, watchers, standings } = it; (rows, tables, site, guards, companions, watchers, standings).has_type::<(&Rows, &Tables, &std::sync::Arc<NodeContext>, &Vec<std::sync::Arc<dyn Guard>>, &std::collections::BTreeMap<TableId, std::sync::Arc<dyn WriteHook>>, &std::collections::BTreeMap<TableId, Watcher>, &std::sync::Arc<LocalStatus>)>() }
    { fn f(it: ReplicaParts) -> impl Send + Sync + Unpin { it } }
}
fn replication_ReplicaPlan() {
    fn _shape(it: &ReplicaPlan) { let ReplicaPlan { keepers, partition, n, level, owners, fallbacks } = it; (keepers, partition, n, level, owners, fallbacks).has_type::<(&ReplicaSet, &Partition, &u8, &Level, &Vec<NodeId>, &Vec<NodeId>)>() }
    { fn f(it: ReplicaPlan) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&LayoutHolder, &RowKey, usize, Level) -> Result<ReplicaPlan, ReplicationError> = ReplicaPlan::for_row;
    let _: fn(&Layout, Partition, usize, Level) -> Result<ReplicaPlan, ReplicationError> = ReplicaPlan::for_partition;
    let _: fn(&ReplicaPlan) -> usize = ReplicaPlan::reads;
    let _: fn(&ReplicaPlan) -> usize = ReplicaPlan::writes;
    let _: fn(&ReplicaPlan, NodeId) -> bool = ReplicaPlan::is_owner;
    let _: fn(&ReplicaPlan, NodeId, &dyn PeerView) -> Vec<NodeId> = ReplicaPlan::nearest_first;
    let _: fn(&ReplicaPlan, NodeId, &dyn PeerView) -> Vec<NodeId> = ReplicaPlan::candidates;
}
fn replication_ReplicaSet() {
    { fn f(it: ReplicaSet) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&Layout, Partition) -> ReplicaSet = ReplicaSet::of;
    let _: fn(&Layout, Partition) -> ReplicaSet = ReplicaSet::with_guests;
    let _: fn(&Layout) -> ReplicaSet = ReplicaSet::of_everybody;
    let _: fn(&Layout, TableId, Partition) -> ReplicaSet = ReplicaSet::of_rows;
    { fn f(a: &Layout, b: NodeId, c: usize) -> impl Iterator<Item = Partition> + '_ { ReplicaSet::partitions_of(a, b, c) } }
    { const fn f(a: &ReplicaSet) -> Epoch { ReplicaSet::epoch(a) } }
    let _: for<'s> fn(&'s ReplicaSet, usize) -> &'s [NodeId] = ReplicaSet::owners;
    let _: for<'s> fn(&'s ReplicaSet, usize) -> &'s [NodeId] = ReplicaSet::fallbacks;
    let _: fn(&ReplicaSet) -> &[NodeId] = ReplicaSet::all;
    let _: fn(&ReplicaSet, NodeId, usize) -> bool = ReplicaSet::is_owner;
    let _: fn(&ReplicaSet, NodeId) -> bool = ReplicaSet::may_hold;
    let _: fn(&ReplicaSet, NodeId, NodeId) -> Option<usize> = ReplicaSet::shared_from;
    let _: fn(&ReplicaSet, NodeId, NodeId, usize) -> bool = ReplicaSet::owns_all_of;
    fn _aliases(it: &ReplicaSet) { it.has_type::<&quorate::replication::Keepers>(); }
}
fn replication_ReplicationError() {
    fn _shape(it: &ReplicationError) { match it {
        ReplicationError::Unavailable { answered, needed, outcome, reason } => (answered, needed, outcome, reason).has_type::<(&usize, &usize, &quorate::replication::Outcome, &String)>(),
        ReplicationError::Full(f0) => f0.has_type::<&String>(),
        ReplicationError::Busy(f0) => f0.has_type::<&String>(),
        ReplicationError::ClockSkew(f0) => f0.has_type::<&String>(),
        ReplicationError::Rejected(f0) => f0.has_type::<&String>(),
        ReplicationError::TooLate(f0) => f0.has_type::<&String>(),
        ReplicationError::Store(f0) => f0.has_type::<&StoreError>(),
        ReplicationError::Damaged(f0) => f0.has_type::<&String>(),
        ReplicationError::NoLayout | ReplicationError::StaleBucket | ReplicationError::Moved | ReplicationError::Contested | ReplicationError::Overtaken => (),
    } }
    { fn f(it: BlobError) -> impl From<ReplicationError> { it } }
    { fn f(it: CatalogError) -> impl From<ReplicationError> { it } }
    { fn f(it: RegistryError) -> impl From<ReplicationError> { it } }
    { fn f(it: ReplicationError) -> impl Clone + From<FormatError> + From<StoreError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: StartError) -> impl From<ReplicationError> { it } }
    { fn f(it: TopologyError) -> impl From<ReplicationError> { it } }
}
fn replication_ReplicationFactorRange() {
    fn _shape(it: &ReplicationFactorRange) { let ReplicationFactorRange { least, most } = it; (least, most).has_type::<(&usize, &usize)>() }
    { fn f(it: ReplicationFactorRange) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ReplicationFactorRange) { it.has_type::<&quorate::replication::CopiesInUse>(); }
}
fn replication_ReplicationMode() {
    fn _shape(it: &quorate::replication::ReplicationMode) { match it {
        quorate::replication::ReplicationMode::Rounds(f0) => f0.has_type::<&u32>(),
        quorate::replication::ReplicationMode::Stamps(f0) => f0.has_type::<&u32>(),
        quorate::replication::ReplicationMode::Unknown | quorate::replication::ReplicationMode::Nobody => (),
    } }
    { fn f(it: quorate::replication::ReplicationMode) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: quorate::replication::ReplicationMode, b: u32) -> bool { quorate::replication::ReplicationMode::heeds_rounds_of(a, b) } }
    fn _aliases(it: &quorate::replication::ReplicationMode) { it.has_type::<&quorate::replication::Regime>(); }
}
fn replication_Resolution() {
    fn _shape(it: &Resolution) { match it {
        Resolution::Written(f0) => f0.has_type::<&bytes::Bytes>(),
        Resolution::Mismatch(f0) => f0.has_type::<&RowContents>(),
        Resolution::Read(f0) => f0.has_type::<&RowContents>(),
    } }
    { fn f(it: Resolution) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_RowChange() {
    fn _supertraits(it: impl RowChange) -> impl Send + Sync { it }
    fn _dyn(_: &dyn RowChange) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> RowChange for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn apply(self: &Self, _: &RowContents) -> RowDecision { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> RowChange for AllItems<(AnyState,)> where Self: Send + Sync {
        fn apply(self: &Self, _: &RowContents) -> RowDecision { any() }
        fn keeps_base(self: &Self) -> bool { any() }
        fn keeps_origin(self: &Self) -> bool { any() }
    }
}
fn replication_RowContents() {
    fn _shape(it: &RowContents) { let RowContents { record, inline } = it; (record, inline).has_type::<(&Option<bytes::Bytes>, &bytes::Bytes)>() }
    { fn f(it: RowContents) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &RowContents) { it.has_type::<&quorate::replication::HeldRow>(); }
}
fn replication_RowDecision() {
    fn _shape(it: &RowDecision) { match it {
        RowDecision::Write(f0, f1) => (f0, f1).has_type::<(&bytes::Bytes, &bytes::Bytes)>(),
        RowDecision::Mismatch => (),
    } }
    { fn f(it: RowDecision) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_RowKey() {
    fn _shape(it: &RowKey) { let RowKey { table, routing, sort } = it; (table, routing, sort).has_type::<(&TableId, &bytes::Bytes, &bytes::Bytes)>() }
    { fn f(it: RowKey) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    let _: fn(&RowKey, &Layout) -> Partition = RowKey::partition;
    let _: fn(&RowKey, &Layout, Partition) -> Partition = RowKey::partition_near;
    let _: fn(TableId, &bytes::Bytes) -> Option<RowKey> = RowKey::parse;
    let _: fn(&RowKey, Partition) -> bytes::Bytes = RowKey::stored;
}
fn replication_RowLocks() {
    { fn f(it: RowLocks) -> impl Default + Send + Sync + Unpin { it } }
    { async fn f(a: &RowLocks, b: &RowKey) -> tokio::sync::OwnedMutexGuard<()> { RowLocks::wait(a, b).await } }
    { async fn f(a: &RowLocks, b: &RowKey, c: &dyn Clock, d: Monotonic) -> Option<tokio::sync::OwnedMutexGuard<()>> { RowLocks::wait_until(a, b, c, d).await } }
    let _: fn(&RowLocks, &RowKey) -> bool = RowLocks::is_taken;
    fn _aliases(it: &RowLocks) { it.has_type::<&quorate::replication::Turns>(); }
}
fn replication_RowToChange() {
    fn _shape<'a, R>(it: &RowToChange<'a, R>) { let RowToChange { row, n, era, begun, tombstone, keeps_base } = it; (row, n, era, begun, tombstone, keeps_base).has_type::<(&&'a RowKey, &usize, &u32, &HybridTime, &R, &bool)>() }
    { fn f<'a, R>(it: RowToChange<'a, R>) -> impl Send where R: Send { it } }
    { fn f<'a, R>(it: RowToChange<'a, R>) -> impl Sync where R: Sync { it } }
    { fn f<'a, R>(it: RowToChange<'a, R>) -> impl Unpin where R: Unpin { it } }
}
fn replication_RowWrite() {
    fn _shape<'a>(it: &RowWrite<'a>) { let RowWrite { row, partition, n, purpose, record, inline, epoch } = it; (row, partition, n, purpose, record, inline, epoch).has_type::<(&&'a RowKey, &Partition, &u8, &WritePurpose, &&'a bytes::Bytes, &&'a bytes::Bytes, &Option<Epoch>)>() }
    { fn f<'a>(it: RowWrite<'a>) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_ScanEntry() {
    fn _shape(it: &ScanEntry) { match it {
        ScanEntry::Row { sort, record } => (sort, record).has_type::<(&bytes::Bytes, &bytes::Bytes)>(),
        ScanEntry::Prefix(f0) => f0.has_type::<&bytes::Bytes>(),
    } }
    { fn f(it: ScanEntry) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&ScanEntry) -> &bytes::Bytes = ScanEntry::position;
}
fn replication_ScanPage() {
    fn _shape(it: &ScanPage) { let ScanPage { entries, next, served } = it; (entries, next, served).has_type::<(&Vec<ScanEntry>, &Option<bytes::Bytes>, &ServiceLevel)>() }
    { fn f(it: ScanPage) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_ScanQuery() {
    fn _shape(it: &ScanQuery) { let ScanQuery { table, slices, prefix, delimiter, from, max, n, level, shown } = it; (table, slices, prefix, delimiter, from, max, n, level, shown).has_type::<(&TableId, &Vec<bytes::Bytes>, &bytes::Bytes, &Option<bytes::Bytes>, &bytes::Bytes, &usize, &usize, &Level, &ScanVisibility)>() }
    { fn f(it: ScanQuery) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_ScanVisibility() {
    fn _shape(it: &ScanVisibility) { match it {
        ScanVisibility::Ordinary | ScanVisibility::All => (),
    } }
    { fn f(it: ScanVisibility) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ScanVisibility) { it.has_type::<&quorate::replication::Shown>(); }
}
fn replication_ServiceLevel() {
    fn _shape(it: &ServiceLevel) { let ServiceLevel { level, degraded } = it; (level, degraded).has_type::<(&Level, &bool)>() }
    { fn f(it: ServiceLevel) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &ServiceLevel) { it.has_type::<&quorate::replication::Served>(); }
}
fn replication_TURN_SERVICE() { quorate::replication::TURN_SERVICE.has_type::<ServiceId>(); }
fn replication_TableId() {
    fn _shape(it: &TableId) { match it {
        TableId::Objects | TableId::Uploads | TableId::Buckets | TableId::Credentials | TableId::Kv | TableId::Extents | TableId::Versions | TableId::Registers | TableId::Layouts => (),
    } }
    { fn f(it: TableId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    { const fn f(a: TableId) -> Family { TableId::family(a) } }
    { const fn f(a: TableId) -> u8 { TableId::number(a) } }
    let _: fn(TableId, usize) -> Option<usize> = TableId::routing_length;
    let _: fn(u8) -> Option<TableId> = TableId::from_number;
    TableId::ALL.has_type::<[TableId; 9]>();
    TableId::SHARDED.has_type::<[TableId; 6]>();
    { const fn f(a: TableId) -> bool { TableId::has_rounds(a) } }
    { const fn f(a: TableId) -> bool { TableId::is_index(a) } }
    { const fn f(a: TableId) -> bool { TableId::has_bytes_within(a) } }
    { const fn f(a: TableId) -> bool { TableId::is_full_copy(a) } }
}
fn replication_TableSnapshot() {
    fn _shape(it: &TableSnapshot) { let TableSnapshot { rows, undecided } = it; (rows, undecided).has_type::<(&std::collections::BTreeMap<bytes::Bytes, bytes::Bytes>, &UndecidedRows)>() }
    { fn f(it: TableSnapshot) -> impl Clone + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&Rows, TableId) -> Result<TableSnapshot, ReplicationError> = TableSnapshot::read;
    let _: fn(&Rows, TableId, &[u8]) -> Result<TableSnapshot, ReplicationError> = TableSnapshot::read_one;
    let _: fn(TableSnapshot) -> std::collections::BTreeMap<bytes::Bytes, bytes::Bytes> = TableSnapshot::decided;
    fn _aliases(it: &TableSnapshot) { it.has_type::<&quorate::replication::FullCopyRows>(); }
}
fn replication_Tables() {
    { fn f(it: Tables) -> impl Clone + Default + Send + Sync + Unpin { it } }
    { fn f<R: Record>(a: Tables) -> Tables { Tables::with::<R>(a) } }
    let _: fn(&Tables, TableId, &[u8]) -> Option<Result<bytes::Bytes, FormatError>> = Tables::upgraded;
}
fn replication_Timeouts() {
    fn _shape(it: &Timeouts) { let Timeouts { answer, hedge, silent } = it; (answer, hedge, silent).has_type::<(&std::time::Duration, &std::time::Duration, &std::time::Duration)>() }
    { fn f(it: Timeouts) -> impl Clone + Copy + Default + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &Timeouts) { it.has_type::<&quorate::replication::Patience>(); }
}
fn replication_UndecidedRows() {
    fn _shape(it: &UndecidedRows) { it.has_type::<&(std::collections::BTreeMap<bytes::Bytes, bytes::Bytes>)>(); }
    fn _aliases(it: &UndecidedRows) { it.has_type::<&quorate::replication::Undecided>(); }
}
fn replication_Verdict() {
    fn _shape(it: &quorate::replication::Verdict) { match it {
        quorate::replication::Verdict::TakeAbove(f0) => f0.has_type::<&HybridTime>(),
        quorate::replication::Verdict::Take | quorate::replication::Verdict::Outlived => (),
    } }
    { fn f(it: quorate::replication::Verdict) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_Verification() {
    fn _shape(it: &quorate::replication::Verification) { let quorate::replication::Verification { at, copies, owners, missing } = it; (at, copies, owners, missing).has_type::<(&HybridTime, &std::collections::BTreeSet<NodeId>, &std::collections::BTreeSet<NodeId>, &u64)>() }
    { fn f(it: quorate::replication::Verification) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&quorate::replication::Verification) -> bool = quorate::replication::Verification::is_full;
    fn _aliases(it: &quorate::replication::Verification) { it.has_type::<&quorate::replication::Proof>(); }
}
fn replication_VerificationState() {
    fn _shape(it: &VerificationState) { let VerificationState { last, full } = it; (last, full).has_type::<(&quorate::replication::Verification, &Option<HybridTime>)>() }
    { fn f(it: VerificationState) -> impl Clone + Eq + Format + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &VerificationState) { it.has_type::<&quorate::replication::Proven>(); }
}
fn replication_Version() {
    fn _shape(it: &Version) { let Version { era, stamp, dot, seen, context, repeats, lineage, origin } = it; (era, stamp, dot, seen, context, repeats, lineage, origin).has_type::<(&u32, &Stamp, &Dot, &VersionVector, &Option<VersionVector>, &Option<Dot>, &Option<Lineage>, &Option<Ballot>)>() }
    { fn f(it: Version) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn() -> Version = Version::unminted;
    let _: fn(Ballot, Lineage, Option<Ballot>) -> Version = Version::decided;
    { const fn f(a: &Version) -> Ballot { Version::ballot(a) } }
    let _: fn(&Version) -> Ballot = Version::origin;
    let _: fn(&Version) -> VersionOrder = Version::first_order;
    { const fn f(a: &Version) -> bool { Version::is_decided(a) } }
    let _: fn(&Version) -> HybridTime = Version::written;
    let _: fn(&[u8]) -> Option<HybridTime> = Version::written_in;
    let _: fn(Option<&Version>, Actor, Stamp, u32) -> Version = Version::succeed;
    let _: fn(&Version) -> Version = Version::revised;
    { const fn f(a: &Version) -> VersionOrder { Version::order(a) } }
    let _: fn(&mut Version, &Version) = Version::absorb;
    let _: fn(&Version, &Version) -> bool = Version::is_concurrent_with;
    let _: fn(&Version, Dot) -> bool = Version::knew_of;
    let _: fn(Version, Version) -> Version = Version::merge;
}
fn replication_VersionOrder() {
    fn _shape(it: &VersionOrder) { it.has_type::<&((u32, Stamp, Dot))>(); }
    fn _aliases(it: &VersionOrder) { it.has_type::<&quorate::replication::Order>(); }
}
fn replication_Watcher() { fn _shape(it: &Watcher) { it.has_type::<&(Box<dyn Fn(&[u8], &bytes::Bytes) + Send + Sync>)>(); } }
fn replication_WriteAnswer() {
    fn _shape(it: &WriteAnswer) { match it {
        WriteAnswer::Durable | WriteAnswer::NotDone | WriteAnswer::Uncertain => (),
    } }
    { fn f(it: WriteAnswer) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_WriteDecision() {
    fn _shape(it: &WriteDecision) { match it {
        WriteDecision::Pending | WriteDecision::Reached | WriteDecision::Impossible => (),
    } }
    { fn f(it: WriteDecision) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &WriteDecision) { it.has_type::<&quorate::replication::Decision>(); }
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
        fn discard(self: &Self, _: &RowKey, _: &[u8], _: &mut Batch) { any() }
    }
    fn _aliases(it: impl WriteHook) -> impl quorate::replication::Companion { it }
}
fn replication_WritePurpose() {
    fn _shape(it: &WritePurpose) { match it {
        WritePurpose::Client { begun } => begun.has_type::<&HybridTime>(),
        WritePurpose::Round { begun } => begun.has_type::<&HybridTime>(),
        WritePurpose::Hinted { owner, begun } => (owner, begun).has_type::<(&NodeId, &HybridTime)>(),
        WritePurpose::Exchange { floor } => floor.has_type::<&HybridTime>(),
        WritePurpose::Repair => (),
    } }
    { fn f(it: WritePurpose) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: WritePurpose) -> Option<HybridTime> { WritePurpose::begun(a) } }
    fn _aliases(it: &WritePurpose) { it.has_type::<&quorate::replication::Purpose>(); }
}
fn replication_WriteReceipt() {
    fn _shape(it: &WriteReceipt) { let WriteReceipt { record, served } = it; (record, served).has_type::<(&bytes::Bytes, &ServiceLevel)>() }
    { fn f(it: WriteReceipt) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn replication_WriteResponse() {
    fn _shape<R>(it: &WriteResponse<R>) { let WriteResponse { node, answer, remark } = it; (node, answer, remark).has_type::<(&NodeId, &WriteAnswer, &Option<R>)>() }
    { fn f<R: std::fmt::Debug>(it: WriteResponse<R>) -> impl std::fmt::Debug { it } }
    { fn f<R>(it: WriteResponse<R>) -> impl Send where R: Send { it } }
    { fn f<R>(it: WriteResponse<R>) -> impl Sync where R: Sync { it } }
    { fn f<R>(it: WriteResponse<R>) -> impl Unpin where R: Unpin { it } }
    fn _aliases<R>(it: &WriteResponse<R>) { it.has_type::<&quorate::replication::Answered<R>>(); }
}
fn replication_WriteTally() {
    { fn f(it: WriteTally) -> impl Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&[NodeId], usize) -> WriteTally = WriteTally::new;
    let _: fn(&mut WriteTally, NodeId, NodeId) = WriteTally::stand_in;
    let _: fn(&mut WriteTally, NodeId, WriteAnswer) -> WriteDecision = WriteTally::record;
    let _: fn(&WriteTally) -> WriteDecision = WriteTally::decision;
    let _: fn(&mut WriteTally) = WriteTally::demand_owners;
    let _: fn(&WriteTally) -> quorate::replication::Outcome = WriteTally::outcome;
    let _: fn(&WriteTally) -> bool = WriteTally::complete_so_far;
    let _: fn(&WriteTally) -> Vec<NodeId> = WriteTally::unfilled;
    let _: fn(&WriteTally, NodeId) -> Vec<NodeId> = WriteTally::lost_by;
    let _: fn(&WriteTally, NodeId) -> bool = WriteTally::has_stand_in;
}
fn replication_era_of() { let _: fn(u64) -> u32 = quorate::replication::era_of; }
fn replication_leaf_key() { let _: fn(TableId, u8, Partition, Leaf) -> bytes::Bytes = quorate::replication::leaf_key; }
fn replication_max_registry_staleness() {
    let _: fn(usize) -> std::time::Duration = quorate::replication::max_registry_staleness;
    let _ = [quorate::replication::max_registry_staleness, quorate::replication::still_trusting];
}
fn replication_scan_ranges() { let _: fn(&dyn MetaStore, Family, &[KeyRange], &mut dyn FnMut(&[u8], &[u8]) -> Visit) -> Result<(), StoreError> = quorate::replication::scan_ranges; }
fn ring_BoundsChanges() {
    fn _shape(it: &BoundsChanges) { let BoundsChanges { created, changed } = it; (created, changed).has_type::<(&Vec<Descent>, &std::collections::BTreeSet<Partition>)>() }
    { fn f(it: BoundsChanges) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn ring_Capacity() {
    fn _shape(it: &Capacity) { let Capacity(f0) = it; f0.has_type::<&u32>() }
    { fn f(it: Capacity) -> impl Clone + Copy + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash { it } }
    Capacity::GATEWAY.has_type::<Capacity>();
    { const fn f(a: Capacity) -> bool { Capacity::owns(a) } }
}
fn ring_CommittedPlan() {
    fn _shape(it: &CommittedPlan) { let CommittedPlan { version, at, what } = it; (version, at, what).has_type::<(&LayoutVersion, &u64, &Vec<String>)>() }
    { fn f(it: CommittedPlan) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &CommittedPlan) { it.has_type::<&quorate::ring::Commit>(); }
}
fn ring_Descent() {
    fn _shape(it: &Descent) { let Descent { partition, parent } = it; (partition, parent).has_type::<(&Partition, &Partition)>() }
    { fn f(it: Descent) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn ring_Epoch() {
    fn _shape(it: &Epoch) { let Epoch(f0) = it; f0.has_type::<&u64>() }
    { fn f(it: Epoch) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    Epoch::FIRST.has_type::<Epoch>();
    { const fn f(a: LayoutVersion, b: u32) -> Epoch { Epoch::of(a, b) } }
    { const fn f(a: Epoch) -> LayoutVersion { Epoch::version(a) } }
}
fn ring_FragmentPlacement() {
    { fn f(it: FragmentPlacement) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: &FragmentPlacement, b: Code) -> bool { FragmentPlacement::fits(a, b) } }
    let _: fn(&FragmentPlacement, Code) -> Option<usize> = FragmentPlacement::zone_load;
    let _: fn(&FragmentPlacement, Code) -> bool = FragmentPlacement::is_zone_safe;
}
fn ring_HealingState() {
    fn _shape(it: &HealingState) { let HealingState { out, origin_out, maintenance } = it; (out, origin_out, maintenance).has_type::<(&std::collections::BTreeMap<NodeId, OutMember>, &std::collections::BTreeMap<NodeId, OutMember>, &std::collections::BTreeMap<NodeId, u64>)>() }
    { fn f(it: HealingState) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&HealingState) -> bool = HealingState::is_empty;
}
fn ring_LIST_LENGTH_MAX() { quorate::ring::LIST_LENGTH_MAX.has_type::<usize>(); }
fn ring_Layout() {
    { fn f(it: Layout) -> impl Clone + Eq + Format + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Layout) -> &Layout = Layout::target;
    let _: fn(&Layout) -> bool = Layout::is_shrinking;
    let _: fn(&Layout, Partition, Code) -> usize = Layout::zone_load;
    let _: fn(&Layout) -> FragmentPlacement = Layout::fragment_placement;
    let _: fn(ClusterId, PartitionCount, Vec<Member>) -> Result<Layout, LayoutError> = Layout::first;
    let _: fn(&Layout, Vec<Member>) -> Result<Layout, LayoutError> = Layout::next;
    let _: fn(&Layout, LayoutDraft) -> Result<Layout, LayoutError> = Layout::succeeded;
    { const fn f(a: &Layout) -> &Rebalance { Layout::course(a) } }
    let _: for<'s> fn(&'s Layout, Partition) -> Option<&'s Reassignment> = Layout::shift;
    let _: fn(&Layout, Partition) -> Epoch = Layout::epoch;
    let _: fn(&Layout) -> VoterSet = Layout::deciders;
    { const fn f(a: &Layout) -> ClusterId { Layout::cluster(a) } }
    { const fn f(a: &Layout) -> LayoutVersion { Layout::version(a) } }
    { const fn f(a: &Layout) -> PartitionCount { Layout::partitions(a) } }
    { const fn f(a: &Layout) -> PartitionCount { Layout::ring_size(a) } }
    let _: fn(&Layout) -> &[Member] = Layout::members;
    let _: for<'s> fn(&'s Layout, NodeId) -> Option<&'s Member> = Layout::member;
    let _: fn(&Layout) -> usize = Layout::storage_nodes;
    let _: fn(&Layout, Partition) -> PreferenceList = Layout::preference_list;
    { fn f<'s>(a: &'s Layout, b: NodeId, c: usize) -> impl Iterator<Item = Partition> + 's { Layout::owned_by(a, b, c) } }
    { const fn f(a: &Layout) -> [u8; 16] { Layout::digest(a) } }
    let _: fn(&Layout) -> LayoutDraft = Layout::successor;
    { const fn f(a: &Layout) -> &Splits { Layout::splits(a) } }
    { fn f(a: &Layout) -> impl Iterator<Item = Partition> + use<> { Layout::ring_partitions(a) } }
    { fn f(a: &Layout) -> impl Iterator<Item = Partition> + '_ { Layout::all_partitions(a) } }
    let _: fn(&Layout) -> usize = Layout::range_count;
    let _: fn(&Layout) -> usize = Layout::partition_count;
    let _: fn(&Layout, Partition) -> bool = Layout::has_partition;
    let _: fn(&Layout, Partition) -> Option<usize> = Layout::ring_index;
    let _: for<'s> fn(&'s Layout, Partition) -> Option<&'s ShardRange> = Layout::range;
    let _: fn(&Layout, &[u8]) -> Partition = Layout::partition_of;
    let _: fn(&Layout, &[u8], &[u8]) -> Partition = Layout::partition_of_key;
    let _: fn(&Layout, &[u8]) -> Partition = Layout::home_of;
    let _: fn(&Layout, Partition, &[u8]) -> Partition = Layout::ring_partition_in;
    let _: fn(&Layout, &[u8], &[u8]) -> Option<Partition> = Layout::range_of_key;
    let _: fn(&Layout, &bytes::Bytes, &[u8]) -> ShardSegment = Layout::segment_of_key;
    let _: fn(&Layout, &bytes::Bytes) -> Vec<ShardSegment> = Layout::segments_of_shard;
    let _: fn(&Layout, &[u8]) -> Vec<Partition> = Layout::partitions_of_shard;
    let _: fn(&Layout, Partition) -> Option<PartitionBounds> = Layout::bounds;
    let _: fn(&Layout, &Layout) -> BoundsChanges = Layout::bounds_changes_since;
    let _: fn(&Layout, &Layout, usize) -> Movement = Layout::movement;
    let _: fn(&Layout) -> Splits = Layout::placed_splits;
    let _: fn(&Layout) -> LayoutReport = Layout::report;
    let _: fn(&Layout, usize) -> ReplicationFactorReport = Layout::copies_report;
}
fn ring_LayoutAssignment() {
    fn _shape(it: &LayoutAssignment) { let LayoutAssignment { node, since } = it; (node, since).has_type::<(&NodeId, &Epoch)>() }
    { fn f(it: LayoutAssignment) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &LayoutAssignment) { it.has_type::<&quorate::ring::Tenure>(); }
}
fn ring_LayoutDraft() {
    fn _shape(it: &LayoutDraft) { let LayoutDraft { members, lists, course } = it; (members, lists, course).has_type::<(&Vec<Member>, &Vec<Vec<NodeId>>, &Rebalance)>() }
    { fn f(it: LayoutDraft) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &LayoutDraft) { it.has_type::<&quorate::ring::Successor>(); }
}
fn ring_LayoutError() {
    fn _shape(it: &LayoutError) { match it {
        LayoutError::PartitionCount(f0) => f0.has_type::<&u32>(),
        LayoutError::TooManyDoublings { limit } => limit.has_type::<&u8>(),
        LayoutError::DuplicateNode(f0) => f0.has_type::<&NodeId>(),
        LayoutError::TooManyMembers { count, limit } => (count, limit).has_type::<(&usize, &usize)>(),
        LayoutError::TextTooLong { node } => node.has_type::<&NodeId>(),
        LayoutError::NoNextVersion(f0) => f0.has_type::<&u64>(),
        LayoutError::Unsound(f0) => f0.has_type::<&&'static str>(),
        LayoutError::NoStorage => (),
    } }
    { fn f(it: LayoutError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(it: SplitError) -> impl From<LayoutError> { it } }
    { fn f(it: TopologyError) -> impl From<LayoutError> { it } }
}
fn ring_LayoutReport() {
    fn _shape(it: &LayoutReport) { let LayoutReport { version, partitions, nodes, copies } = it; (version, partitions, nodes, copies).has_type::<(&LayoutVersion, &u32, &Vec<NodeReport>, &Vec<ReplicationFactorReport>)>() }
    { fn f(it: LayoutReport) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
}
fn ring_LayoutVersion() {
    fn _shape(it: &LayoutVersion) { let LayoutVersion(f0) = it; f0.has_type::<&u64>() }
    { fn f(it: LayoutVersion) -> impl Clone + Copy + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash { it } }
}
fn ring_MEMBERS_MAX() { quorate::ring::MEMBERS_MAX.has_type::<usize>(); }
fn ring_METADATA_VOTERS_MAX() {
    quorate::ring::METADATA_VOTERS_MAX.has_type::<usize>();
    let _ = [quorate::ring::METADATA_VOTERS_MAX, quorate::ring::DECIDERS_MAX];
}
fn ring_Member() {
    fn _shape(it: &Member) { let Member { node, zone, capacity, tags } = it; (node, zone, capacity, tags).has_type::<(&NodeId, &Zone, &Capacity, &Vec<String>)>() }
    { fn f(it: Member) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn ring_MemberChange() {
    fn _shape(it: &MemberChange) { match it {
        MemberChange::Put(f0) => f0.has_type::<&Member>(),
        MemberChange::Remove(f0) => f0.has_type::<&NodeId>(),
    } }
    { fn f(it: MemberChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: &MemberChange) -> NodeId { MemberChange::node(a) } }
}
fn ring_Movement() {
    fn _shape(it: &Movement) { let Movement { moved, minimum } = it; (moved, minimum).has_type::<(&usize, &usize)>() }
    { fn f(it: Movement) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
}
fn ring_NodeReport() {
    fn _shape(it: &NodeReport) { let NodeReport { node, zone, capacity, partitions, fair, scatter_width } = it; (node, zone, capacity, partitions, fair, scatter_width).has_type::<(&NodeId, &Zone, &Capacity, &usize, &f64, &usize)>() }
    { fn f(it: NodeReport) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
}
fn ring_OutMember() {
    fn _shape(it: &OutMember) { let OutMember { capacity, since } = it; (capacity, since).has_type::<(&Capacity, &u64)>() }
    { fn f(it: OutMember) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn ring_Partition() {
    fn _shape(it: &Partition) { let Partition(f0) = it; f0.has_type::<&u32>() }
    { fn f(it: Partition) -> impl Clone + Copy + Eq + From<u32> + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash { it } }
    { const fn f(a: Partition) -> u32 { Partition::as_u32(a) } }
    { const fn f(a: Partition, b: u16) -> Partition { Partition::in_home(a, b) } }
    { const fn f(a: Partition) -> Partition { Partition::home(a) } }
    { const fn f(a: Partition) -> u16 { Partition::serial(a) } }
    { const fn f(a: Partition) -> bool { Partition::is_range(a) } }
    { const fn f(a: Partition) -> [u8; 4] { Partition::to_be_bytes(a) } }
    { const fn f(a: [u8; 4]) -> Partition { Partition::from_be_bytes(a) } }
    let _: fn([u8; 4]) -> Option<Partition> = Partition::home_from_be_bytes;
}
fn ring_PartitionBounds() {
    fn _shape(it: &PartitionBounds) { match it {
        PartitionBounds::Ring { start, end, split_shards } => (start, end, split_shards).has_type::<(&Vec<u8>, &Option<Vec<u8>>, &Vec<bytes::Bytes>)>(),
        PartitionBounds::Range(f0) => f0.has_type::<&ShardSegment>(),
    } }
    { fn f(it: PartitionBounds) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn ring_PartitionCount() {
    { fn f(it: PartitionCount) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + TryFrom<u32, Error = LayoutError> + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::hash::Hash { it } }
    { fn f(it: u32) -> impl From<PartitionCount> { it } }
    PartitionCount::DEFAULT.has_type::<PartitionCount>();
    { const fn f(a: u32) -> Result<PartitionCount, LayoutError> { PartitionCount::new(a) } }
    { const fn f(a: PartitionCount) -> u32 { PartitionCount::get(a) } }
    let _: fn(PartitionCount, Token) -> Partition = PartitionCount::partition_of;
    let _: fn(PartitionCount, Partition) -> Token = PartitionCount::start_of;
    { fn f(a: PartitionCount) -> impl Iterator<Item = Partition> + use<> { PartitionCount::iter(a) } }
}
fn ring_PreferenceList() {
    { fn f(it: PreferenceList) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(a: impl Iterator<Item = NodeId>) -> PreferenceList { PreferenceList::new(a) } }
    { const fn f(a: PreferenceList, b: u8) -> PreferenceList { PreferenceList::with_replicas(a, b) } }
    let _: fn(&PreferenceList) -> Option<usize> = PreferenceList::fixed_replicas;
    let _: for<'s> fn(&'s PreferenceList, usize) -> &'s [NodeId] = PreferenceList::owners;
    let _: for<'s> fn(&'s PreferenceList, usize) -> &'s [NodeId] = PreferenceList::fallbacks;
    let _: fn(&PreferenceList) -> &[NodeId] = PreferenceList::all;
    let _: fn(&PreferenceList, NodeId, usize) -> bool = PreferenceList::is_owner;
}
fn ring_RANGES_MAX() { quorate::ring::RANGES_MAX.has_type::<usize>(); }
fn ring_Reassignment() {
    fn _shape(it: &Reassignment) { let Reassignment { epoch, tenures, before, leaving } = it; (epoch, tenures, before, leaving).has_type::<(&Epoch, &Vec<LayoutAssignment>, &Vec<LayoutAssignment>, &std::collections::BTreeSet<NodeId>)>() }
    { fn f(it: Reassignment) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Reassignment, NodeId) -> Epoch = Reassignment::since;
    let _: fn(&Reassignment) -> bool = Reassignment::is_over;
    fn _aliases(it: &Reassignment) { it.has_type::<&quorate::ring::Shift>(); }
}
fn ring_Rebalance() {
    fn _shape(it: &Rebalance) { let Rebalance { word, shifts, deciders, goal, origin, lost, staged, is_doubling_staged, history, splits, automatic, healing } = it; (word, shifts, deciders, goal, origin, lost, staged, is_doubling_staged, history, splits, automatic, healing).has_type::<(&u32, &std::collections::BTreeMap<Partition, Reassignment>, &Option<VoterSet>, &Option<Box<Layout>>, &Vec<Member>, &std::collections::BTreeSet<NodeId>, &Vec<MemberChange>, &bool, &Vec<CommittedPlan>, &Splits, &bool, &HealingState)>() }
    { fn f(it: Rebalance) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Rebalance, NodeId) -> bool = Rebalance::is_out;
    let _: fn(&Rebalance, &Reassignment) -> bool = Rebalance::waits_for;
    fn _aliases(it: &Rebalance) { it.has_type::<&quorate::ring::Course>(); }
}
fn ring_ReplicationFactorReport() {
    fn _shape(it: &ReplicationFactorReport) { let ReplicationFactorReport { n, balance, zone_spread, scatter_width, usable_capacity } = it; (n, balance, zone_spread, scatter_width, usable_capacity).has_type::<(&usize, &f64, &usize, &usize, &f64)>() }
    { fn f(it: ReplicationFactorReport) -> impl Clone + Copy + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    fn _aliases(it: &ReplicationFactorReport) { it.has_type::<&quorate::ring::CopiesReport>(); }
}
fn ring_ShardRange() {
    fn _shape(it: &ShardRange) { let ShardRange { partition, start, nodes, replicas } = it; (partition, start, nodes, replicas).has_type::<(&Partition, &bytes::Bytes, &Vec<NodeId>, &u8)>() }
    { fn f(it: ShardRange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&ShardRange) -> PreferenceList = ShardRange::preference_list;
    let _: fn(&ShardRange) -> &[NodeId] = ShardRange::replica_nodes;
    let _: fn(&ShardRange, &ShardRange) -> bool = ShardRange::has_same_replicas;
}
fn ring_ShardSegment() {
    fn _shape(it: &ShardSegment) { let ShardSegment { partition, routing, start, end } = it; (partition, routing, start, end).has_type::<(&Partition, &bytes::Bytes, &bytes::Bytes, &Option<bytes::Bytes>)>() }
    { fn f(it: ShardSegment) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug { it } }
    let _: fn(&ShardSegment) -> bool = ShardSegment::is_whole_shard;
    let _: fn(&ShardSegment, &[u8]) -> bool = ShardSegment::contains;
}
fn ring_SplitShard() {
    fn _shape(it: &SplitShard) { let SplitShard { routing, wanted_replicas, ranges } = it; (routing, wanted_replicas, ranges).has_type::<(&bytes::Bytes, &u8, &Vec<ShardRange>)>() }
    { fn f(it: SplitShard) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn ring_Splits() {
    fn _shape(it: &Splits) { let Splits { doublings, shards, last_serials, changes, needs_placement } = it; (doublings, shards, last_serials, changes, needs_placement).has_type::<(&u8, &Vec<SplitShard>, &std::collections::BTreeMap<Partition, u16>, &u64, &bool)>() }
    { fn f(it: Splits) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: fn(&Splits) -> bool = Splits::is_default;
    let _: for<'s> fn(&'s Splits, &[u8]) -> Option<&'s SplitShard> = Splits::shard;
    let _: fn(&Splits, &[u8]) -> Result<usize, usize> = Splits::position;
    { fn f(a: &Splits) -> impl Iterator<Item = &ShardRange> { Splits::ranges(a) } }
    let _: fn(&mut Splits, Partition) -> Option<Partition> = Splits::allocate_range;
    let _: fn(&Splits, PartitionCount) -> Result<PartitionCount, LayoutError> = Splits::ring_size;
}
fn ring_Token() {
    fn _shape(it: &Token) { let Token(f0) = it; f0.has_type::<&u128>() }
    { fn f(it: Token) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    let _: fn(&[u8]) -> Token = Token::of;
}
fn ring_VoterSet() {
    fn _shape(it: &VoterSet) { let VoterSet { nodes, shift } = it; (nodes, shift).has_type::<(&Vec<NodeId>, &Reassignment)>() }
    { fn f(it: VoterSet) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &VoterSet) { it.has_type::<&quorate::ring::Circle>(); }
}
fn ring_is_valid_boundary() { let _: fn(&[u8]) -> bool = quorate::ring::is_valid_boundary; }
fn s3_ConsolePorts() {
    fn _shape(it: &ConsolePorts) { let ConsolePorts { admin, tls } = it; (admin, tls).has_type::<(&std::net::SocketAddr, &Option<std::net::SocketAddr>)>() }
    { fn f(it: ConsolePorts) -> impl Clone + Copy + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn s3_Health() {
    fn _supertraits(it: impl quorate::s3::Health) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn quorate::s3::Health) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> quorate::s3::Health for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn is_ready(self: &Self) -> bool { any() }
        fn is_cluster_fit<'life0, 'async_trait>(self: &'life0 Self) -> std::pin::Pin<Box<dyn Future<Output = bool> + Send + 'async_trait>> where Self: 'async_trait, 'life0: 'async_trait { any() }
    }
}
fn s3_S3Config() {
    fn _shape(it: &S3Config) { let S3Config { region, root_domains, health, console, default_level, clock, entropy, requests_max, bodies_max } = it; (region, root_domains, health, console, default_level, clock, entropy, requests_max, bodies_max).has_type::<(&Option<String>, &Vec<String>, &std::sync::Arc<dyn quorate::s3::Health>, &ConsolePorts, &Level, &std::sync::Arc<dyn Clock>, &std::sync::Arc<dyn Entropy>, &usize, &usize)>() }
    { fn f(it: S3Config) -> impl Clone + Send + Sync + Unpin { it } }
}
fn s3_S3Frontend() {
    { fn f(it: S3Frontend) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(Catalog, S3Config) -> S3Frontend = S3Frontend::new;
    let _: fn(S3Frontend, WatchHub) -> S3Frontend = S3Frontend::with_watch_hub;
    { async fn f<B>(a: &S3Frontend, b: http::Request<B>) -> http::Response<axum::body::Body> where B: http_body::Body<Data = bytes::Bytes> + Send + 'static, B::Error: Into<Box<dyn std::error::Error + Send + Sync>> { S3Frontend::handle::<B>(a, b).await } }
    let _: fn(S3Frontend, std::sync::Arc<Placements>) -> S3Frontend = S3Frontend::with_placements;
    fn _aliases(it: &S3Frontend) { it.has_type::<&quorate::s3::S3Front>(); }
}
fn s3_WebsiteFrontend() {
    { fn f(it: WebsiteFrontend) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(S3Frontend, Registry, &[String]) -> WebsiteFrontend = WebsiteFrontend::new;
    { async fn f(a: WebsiteFrontend, b: http::Request<axum::body::Body>) -> http::Response<axum::body::Body> { WebsiteFrontend::handle(a, b).await } }
}
fn sites_AddSite() {
    fn _shape(it: &AddSite) { let AddSite { site, invitation, local } = it; (site, invitation, local).has_type::<(&SiteAddress, &String, &Option<SiteAddress>)>() }
    { fn f(it: AddSite) -> impl Clone + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned { it } }
}
fn sites_BucketFailover() {
    fn _shape(it: &BucketFailover) { let BucketFailover { bucket, to, pending, replicated_until_unix_ms } = it; (bucket, to, pending, replicated_until_unix_ms).has_type::<(&String, &String, &Option<u64>, &Option<u64>)>() }
    { fn f(it: BucketFailover) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_BucketPlacement() {
    fn _shape(it: &BucketPlacement) { let BucketPlacement { bucket, home, home_urls, term, mode, stale_reads, frozen, copies } = it; (bucket, home, home_urls, term, mode, stale_reads, frozen, copies).has_type::<(&String, &String, &Vec<String>, &u64, &PlacementMode, &bool, &Option<FreezeStatus>, &Vec<CopyStatus>)>() }
    { fn f(it: BucketPlacement) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_ClientApi() {
    fn _shape(it: &ClientApi) { match it {
        ClientApi::S3 | ClientApi::Kv => (),
    } }
    { fn f(it: ClientApi) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_Conflict() {
    fn _shape(it: &Conflict) { let Conflict { site, bucket, key, kind, written_unix_ms, size, saved_bucket, saved_key } = it; (site, bucket, key, kind, written_unix_ms, size, saved_bucket, saved_key).has_type::<(&String, &String, &String, &ConflictKind, &u64, &u64, &String, &String)>() }
    { fn f(it: Conflict) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_ConflictAction() {
    fn _shape(it: &ConflictAction) { match it {
        ConflictAction::List | ConflictAction::Delete => (),
    } }
    { fn f(it: ConflictAction) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_ConflictKind() {
    fn _shape(it: &ConflictKind) { match it {
        ConflictKind::Put | ConflictKind::Delete | ConflictKind::Unsaved => (),
    } }
    { fn f(it: ConflictKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    { const fn f(a: ConflictKind) -> &'static str { ConflictKind::name(a) } }
}
fn sites_ConflictReport() {
    fn _shape(it: &ConflictReport) { let ConflictReport { conflicts, is_truncated, unreachable } = it; (conflicts, is_truncated, unreachable).has_type::<(&Vec<Conflict>, &bool, &Vec<String>)>() }
    { fn f(it: ConflictReport) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_CopiesReport() {
    fn _shape(it: &CopiesReport) { let CopiesReport { bucket, finished, phase, copies } = it; (bucket, finished, phase, copies).has_type::<(&String, &bool, &String, &Vec<CopyComparison>)>() }
    { fn f(it: CopiesReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_CopyComparison() {
    fn _shape(it: &CopyComparison) { let CopyComparison { site, started_unix_ms, versions, pending, differing_keys, queued, differences } = it; (site, started_unix_ms, versions, pending, differing_keys, queued, differences).has_type::<(&String, &u64, &u64, &u64, &u64, &u64, &Vec<DifferingKey>)>() }
    { fn f(it: CopyComparison) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_CopyState() {
    fn _shape(it: &CopyState) { match it {
        CopyState::Filling | CopyState::Ready | CopyState::Failed | CopyState::Removing => (),
    } }
    { fn f(it: CopyState) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_CopyStatus() {
    fn _shape(it: &CopyStatus) { let CopyStatus { site, state, pending, pending_to_home, lag_ms, error, agreed_unix_ms, differences } = it; (site, state, pending, pending_to_home, lag_ms, error, agreed_unix_ms, differences).has_type::<(&String, &CopyState, &Option<u64>, &Option<u64>, &Option<u64>, &Option<String>, &Option<u64>, &u64)>() }
    { fn f(it: CopyStatus) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_DifferingKey() {
    fn _shape(it: &DifferingKey) { let DifferingKey { key, version_id, difference } = it; (key, version_id, difference).has_type::<(&String, &Option<String>, &String)>() }
    { fn f(it: DifferingKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_FailoverReport() {
    fn _shape(it: &FailoverReport) { let FailoverReport { site, finished, is_reachable, last_report_unix_ms, new_principal, buckets, without_copy } = it; (site, finished, is_reachable, last_report_unix_ms, new_principal, buckets, without_copy).has_type::<(&String, &bool, &bool, &Option<u64>, &Option<String>, &Vec<BucketFailover>, &Vec<String>)>() }
    { fn f(it: FailoverReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_FailoverRequest() {
    fn _shape(it: &FailoverRequest) { let FailoverRequest { site, to, buckets, force } = it; (site, to, buckets, force).has_type::<(&String, &Option<String>, &Vec<String>, &bool)>() }
    { fn f(it: FailoverRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_Forwarded() {
    fn _shape(it: &Forwarded) { let Forwarded { host_bucket, .. } = it; host_bucket.has_type::<&Option<String>>() }
    { fn f(it: Forwarded) -> impl Clone + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_FreezeStatus() {
    fn _shape(it: &FreezeStatus) { let FreezeStatus { to, since_unix_ms, until_unix_ms } = it; (to, since_unix_ms, until_unix_ms).has_type::<(&String, &u64, &u64)>() }
    { fn f(it: FreezeStatus) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_PlacementError() {
    fn _shape(it: &PlacementError) { match it {
        PlacementError::NotFound(f0) => f0.has_type::<&String>(),
        PlacementError::Refused(f0) => f0.has_type::<&String>(),
        PlacementError::Unavailable { outcome, reason } => (outcome, reason).has_type::<(&quorate::replication::Outcome, &String)>(),
    } }
    { fn f(it: AdminError) -> impl From<PlacementError> { it } }
    { fn f(it: PlacementError) -> impl Clone + Eq + From<CatalogError> + From<RegistryError> + From<SiteError> + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn sites_PlacementProblem() {
    fn _shape(it: &PlacementProblem) { match it {
        PlacementProblem::Frozen | PlacementProblem::HomeDown | PlacementProblem::FailedOver | PlacementProblem::Differs | PlacementProblem::Conflicts => (),
    } }
    { fn f(it: PlacementProblem) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn sites_Placements() {
    { fn f(it: Placements) -> impl Delivery + Send + Sync + Unpin { it } }
    { async fn f(a: &Placements, b: ConflictAction) -> Result<ConflictReport, PlacementError> { Placements::conflicts(a, b).await } }
    { async fn f(a: &std::sync::Arc<Placements>, b: FailoverRequest) -> Result<FailoverReport, PlacementError> { Placements::fail_over(a, b).await } }
    let _: fn(&Placements) -> std::collections::BTreeMap<PlacementProblem, Vec<String>> = Placements::problems;
    let _: fn(&Placements, Option<&str>) -> Option<Box<Placement>> = Placements::initial_placement;
    { async fn f(a: &Placements, b: &str, c: &RoutedRequest, d: http::Request<axum::body::Body>) -> Result<http::Response<axum::body::Body>, PlacementError> { Placements::forward(a, b, c, d).await } }
    let _: fn(&Placements, &http::Request<axum::body::Body>) -> bool = Placements::recognizes;
    { async fn f(a: &Placements, b: http::Request<axum::body::Body>) -> SiteRequest { Placements::accept(a, b).await } }
    { async fn f(a: &Placements) -> Vec<BucketPlacement> { Placements::list(a).await } }
    { async fn f(a: &Placements, b: &str) -> Result<BucketPlacement, PlacementError> { Placements::show(a, b).await } }
    { async fn f(a: &Placements, b: &str, c: SetPlacementRequest) -> Result<BucketPlacement, PlacementError> { Placements::configure(a, b, c).await } }
    { async fn f(a: &Placements, b: &RoutedRequest) -> Result<Option<String>, PlacementError> { Placements::route(a, b).await } }
    { async fn f(a: &Placements, b: &RoutedRequest) { Placements::echo_write(a, b).await } }
    let _: fn(&Placements, &BucketRecord) -> bool = Placements::is_readable_here;
    { async fn f(a: &std::sync::Arc<Placements>, b: &str, c: SwitchKind, d: SwitchRequest) -> Result<SwitchReport, PlacementError> { Placements::switch(a, b, c, d).await } }
    { async fn f(a: &Placements, b: &str) -> Result<BucketPlacement, PlacementError> { Placements::cancel_switch(a, b).await } }
    { async fn f(a: &std::sync::Arc<Placements>, b: &str, c: VerifyCopiesRequest) -> Result<CopiesReport, PlacementError> { Placements::verify(a, b, c).await } }
    let _: fn(Sites, Catalog, UsageSource) -> std::sync::Arc<Placements> = Placements::new;
    let _: fn(&std::sync::Arc<Placements>) -> [Worker; 2] = Placements::workers;
    let _: fn(&Placements) -> bool = Placements::is_active;
    let _: fn(&Placements, &str) -> bool = Placements::is_site;
}
fn sites_Removal() {
    fn _shape(it: &Removal) { match it {
        Removal::Safe | Removal::DropCopies | Removal::AbandonBuckets => (),
    } }
    { fn f(it: Removal) -> impl Clone + Copy + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_RequestClass() {
    fn _shape(it: &RequestClass) { match it {
        RequestClass::HomeWrite(f0) => f0.has_type::<&Option<Key>>(),
        RequestClass::Upload(f0, f1) => (f0, f1).has_type::<(&Key, &UploadId)>(),
        RequestClass::Read | RequestClass::Home | RequestClass::PlainWrite => (),
    } }
    { fn f(it: RequestClass) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn sites_RoutedRequest() {
    fn _shape(it: &RoutedRequest) { let RoutedRequest { api, bucket, is_virtual_hosted, class, forwarded } = it; (api, bucket, is_virtual_hosted, class, forwarded).has_type::<(&ClientApi, &String, &bool, &RequestClass, &Option<std::sync::Arc<Forwarded>>)>() }
    { fn f(it: RoutedRequest) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn sites_SITE_HEADER() { quorate::sites::SITE_HEADER.has_type::<&str>(); }
fn sites_SetPlacementRequest() {
    fn _shape(it: &SetPlacementRequest) { let SetPlacementRequest { copies, mode, stale_reads } = it; (copies, mode, stale_reads).has_type::<(&Option<Vec<String>>, &Option<PlacementMode>, &Option<bool>)>() }
    { fn f(it: SetPlacementRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_Site() {
    fn _shape(it: &Site) { let Site { name, endpoints, ca, cluster } = it; (name, endpoints, ca, cluster).has_type::<(&String, &Vec<String>, &Option<String>, &String)>() }
    { fn f(it: Site) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_SiteAddress() {
    fn _shape(it: &SiteAddress) { let SiteAddress { name, endpoints, ca } = it; (name, endpoints, ca).has_type::<(&String, &Vec<String>, &Option<String>)>() }
    { fn f(it: SiteAddress) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_SiteError() {
    fn _shape(it: &SiteError) { match it {
        SiteError::UnknownSite(f0) => f0.has_type::<&String>(),
        SiteError::Unreachable { site, reason, outcome } => (site, reason, outcome).has_type::<(&String, &String, &quorate::replication::Outcome)>(),
        SiteError::Unauthenticated(f0) => f0.has_type::<&String>(),
        SiteError::NotPrincipal(f0) => f0.has_type::<&String>(),
        SiteError::Invalid(f0) => f0.has_type::<&String>(),
        SiteError::Refused(f0) => f0.has_type::<&String>(),
        SiteError::Dangerous(f0) => f0.has_type::<&String>(),
        SiteError::Registry(f0) => f0.has_type::<&RegistryError>(),
        SiteError::NoSites | SiteError::Conflict => (),
    } }
    { fn f(it: AdminError) -> impl From<SiteError> { it } }
    { fn f(it: PlacementError) -> impl From<SiteError> { it } }
    { fn f(it: RegistryError) -> impl From<SiteError> { it } }
    { fn f(it: SiteError) -> impl Clone + Eq + From<DecodeError> + From<EncodeError> + From<RegistryError> + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn sites_SiteList() {
    fn _shape(it: &SiteList) { let SiteList { sites, principal, term, handover_from, .. } = it; (sites, principal, term, handover_from).has_type::<(&Vec<Site>, &String, &u64, &Option<String>)>() }
    { fn f(it: SiteList) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    let _: for<'s> fn(&'s SiteList, &str) -> Option<&'s Site> = SiteList::site;
}
fn sites_SiteReport() {
    fn _shape(it: &SiteReport) { let SiteReport { name, endpoints, local, principal, reachable, error, unreachable_seconds, round_trip_ms, registry_age_seconds, unapplied, lost_changes, home_buckets, copy_buckets } = it; (name, endpoints, local, principal, reachable, error, unreachable_seconds, round_trip_ms, registry_age_seconds, unapplied, lost_changes, home_buckets, copy_buckets).has_type::<(&String, &Vec<String>, &bool, &bool, &bool, &Option<String>, &u64, &Option<u64>, &Option<u64>, &Vec<String>, &Vec<String>, &u64, &u64)>() }
    { fn f(it: SiteReport) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: SiteReport) -> impl serde::de::DeserializeOwned where SiteReport: Default { it } }
}
fn sites_SiteRequest() {
    fn _shape(it: &SiteRequest) { match it {
        SiteRequest::Client(f0, f1) => (f0, f1).has_type::<(&ClientApi, &http::Request<axum::body::Body>)>(),
        SiteRequest::Answered(f0) => f0.has_type::<&http::Response<axum::body::Body>>(),
    } }
    { fn f(it: SiteRequest) -> impl Send + Unpin { it } }
}
fn sites_Sites() {
    { fn f(it: Sites) -> impl Clone + Send + Sync + Unpin { it } }
    { async fn f(a: &Sites, b: &str, c: http::Request<OutboundBody>) -> Result<http::Response<OutboundBody>, SiteError> { Sites::send(a, b, c).await } }
    let _: fn(&Sites, &http::Method, &http::Uri, &http::HeaderMap) -> Result<Option<String>, SiteError> = Sites::verify;
    { async fn f<Q: serde::Serialize + Sync + ?Sized, R: serde::de::DeserializeOwned>(a: &Sites, b: &str, c: &str, d: &Q, e: std::time::Duration) -> Result<R, SiteError> { Sites::call::<Q, R>(a, b, c, d, e).await } }
    { fn f<B>(a: &http::Request<B>) -> bool { Sites::is_call::<B>(a) } }
    { async fn f(a: &Sites, b: http::Request<OutboundBody>) -> http::Response<OutboundBody> { Sites::serve(a, b).await } }
    { async fn f(a: &Sites) -> Result<(String, UnixMillis), SiteError> { Sites::invite(a).await } }
    { async fn f(a: &Sites, b: AddSite) -> Result<(), SiteError> { Sites::add(a, b).await } }
    { async fn f(a: &Sites, b: &BucketName, c: &[String]) -> Result<(), SiteError> { Sites::await_bucket(a, b, c).await } }
    { async fn f(a: &Sites, b: &BucketName, c: &[String], d: impl Fn(&mut BucketSettings) -> Result<(), RegistryError> + Send + Sync) -> Result<std::sync::Arc<BucketRecord>, SiteError> { Sites::change_bucket_settings(a, b, c, d).await } }
    { async fn f(a: &Sites, b: SiteAddress) -> Result<(), SiteError> { Sites::update(a, b).await } }
    { async fn f(a: &Sites, b: &str, c: Removal) -> Result<(), SiteError> { Sites::remove(a, b, c).await } }
    { async fn f(a: &Sites, b: &str) -> Result<(), SiteError> { Sites::promote(a, b).await } }
    { async fn f(a: &Sites, b: &str) -> Result<(), SiteError> { Sites::force_promote(a, b).await } }
    { async fn f(a: &Sites) -> Result<(), SiteError> { Sites::acknowledge_lost_changes(a).await } }
    let _: fn(&Sites) -> SitesReport = Sites::report;
    let _: fn(Catalog, std::sync::Arc<dyn Connector>) -> Sites = Sites::new;
    let _: fn(&Sites) -> &Catalog = Sites::catalog;
    let _: fn(&Sites) -> &Registry = Sites::registry;
    let _: fn(&Sites) -> &dyn Clock = Sites::clock;
    let _: fn(&Sites) -> bool = Sites::is_active;
    let _: fn(&Sites) -> Option<std::sync::Arc<SiteList>> = Sites::list;
    let _: fn(&Sites) -> Option<String> = Sites::local;
    let _: fn(&Sites) -> Option<String> = Sites::principal;
    { fn f<Q, R, F>(a: &Sites, b: &'static str, c: impl Fn(Sites, String, Q) -> F + Send + Sync + 'static) where Q: serde::de::DeserializeOwned, R: serde::Serialize, F: Future<Output = Result<R, SiteError>> + Send + 'static { Sites::add_route::<Q, R, F>(a, b, c) } }
    let _: fn(&Sites) -> Worker = Sites::worker;
    { async fn f(a: &Sites) { Sites::poll(a).await } }
    let _: fn(&Sites, &str) -> bool = Sites::is_reachable;
}
fn sites_SitesReport() {
    fn _shape(it: &SitesReport) { let SitesReport { local, principal, term, handover_from, sites, disabled_keys } = it; (local, principal, term, handover_from, sites, disabled_keys).has_type::<(&Option<String>, &Option<String>, &u64, &Option<String>, &Vec<SiteReport>, &Vec<String>)>() }
    { fn f(it: SitesReport) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: SitesReport) -> impl serde::de::DeserializeOwned where SitesReport: Default { it } }
}
fn sites_SwitchKind() {
    fn _shape(it: &SwitchKind) { match it {
        SwitchKind::Switch | SwitchKind::Move => (),
    } }
    { fn f(it: SwitchKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn sites_SwitchReport() {
    fn _shape(it: &SwitchReport) { let SwitchReport { finished, phase, placement } = it; (finished, phase, placement).has_type::<(&bool, &String, &BucketPlacement)>() }
    { fn f(it: SwitchReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_SwitchRequest() {
    fn _shape(it: &SwitchRequest) { let SwitchRequest { to, timeout_seconds, abort_uploads, compare_first } = it; (to, timeout_seconds, abort_uploads, compare_first).has_type::<(&String, &Option<u64>, &bool, &bool)>() }
    { fn f(it: SwitchRequest) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn sites_UsageSource() { fn _shape(it: &UsageSource) { it.has_type::<&(Box<dyn Fn() -> Option<f64> + Send + Sync>)>(); } }
fn sites_VerifyCopiesRequest() {
    fn _shape(it: &VerifyCopiesRequest) { let VerifyCopiesRequest { repair } = it; repair.has_type::<&bool>() }
    { fn f(it: VerifyCopiesRequest) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn store_Batch() {
    { fn f(it: Batch) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f() -> Batch { Batch::new() } }
    { fn f(a: &mut Batch, b: Family, c: impl Into<bytes::Bytes>, d: impl Into<bytes::Bytes>) { Batch::put(a, b, c, d) } }
    { fn f(a: &mut Batch, b: Family, c: impl Into<bytes::Bytes>) { Batch::delete(a, b, c) } }
    { fn f(a: &mut Batch, b: Family, c: impl Into<bytes::Bytes>, d: u128) { Batch::add(a, b, c, d) } }
    let _: fn(&Batch) -> &[Operation] = Batch::operations;
    let _: fn(&Batch) -> bool = Batch::is_empty;
    let _: fn(&Batch) -> usize = Batch::weight;
}
fn store_Cached() {
    fn _shape(it: &Cached) { match it {
        Cached::Known(f0) => f0.has_type::<&Option<bytes::Bytes>>(),
        Cached::Unknown => (),
    } }
    { fn f(it: Cached) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_CachedExtent() {
    { fn f(it: CachedExtent) -> impl Send + Sync + Unpin { it } }
    let _: fn(&CachedExtent, u32) -> Option<CheckedChunk> = CachedExtent::chunk;
    fn _aliases(it: &CachedExtent) { it.has_type::<&quorate::store::InMemory>(); }
}
fn store_CapacityUse() {
    fn _shape(it: &CapacityUse) { let CapacityUse { held, most } = it; (held, most).has_type::<(&u64, &u64)>() }
    { fn f(it: CapacityUse) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_CheckedChunk() { fn _shape(it: &CheckedChunk) { it.has_type::<&((Crc32c, bytes::Bytes))>(); } }
fn store_CommitLimits() {
    fn _shape(it: &CommitLimits) { let CommitLimits { group_count_max, group_bytes_max, queue_count_max } = it; (group_count_max, group_bytes_max, queue_count_max).has_type::<(&usize, &usize, &usize)>() }
    { fn f(it: CommitLimits) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_CompactionLimits() {
    fn _shape(it: &CompactionLimits) { let CompactionLimits { dead_percent_min, copied_max } = it; (dead_percent_min, copied_max).has_type::<(&u8, &ByteCount)>() }
    { fn f(it: CompactionLimits) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_CompactionReport() {
    fn _shape(it: &CompactionReport) { let CompactionReport { step, segments, moved_extents, copied_bytes, freed_bytes, damaged } = it; (step, segments, moved_extents, copied_bytes, freed_bytes, damaged).has_type::<(&CompactionStep, &Vec<u32>, &u64, &u64, &u64, &Vec<(ExtentId, u8)>)>() }
    { fn f(it: CompactionReport) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_CompactionStep() {
    fn _shape(it: &CompactionStep) { match it {
        CompactionStep::Idle | CompactionStep::Copied | CompactionStep::Kept | CompactionStep::Removed => (),
    } }
    { fn f(it: CompactionStep) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_CorruptSpan() {
    fn _shape(it: &CorruptSpan) { let CorruptSpan { segment, start, end } = it; (segment, start, end).has_type::<(&u32, &u64, &u64)>() }
    { fn f(it: CorruptSpan) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &CorruptSpan) { it.has_type::<&quorate::store::DamagedSpan>(); }
}
fn store_Create() {
    fn _shape(it: &Create) { match it {
        Create::MustExist | Create::IfMissing => (),
    } }
    { fn f(it: Create) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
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
        fn location(self: &Self) -> std::path::PathBuf { any() }
    }
}
fn store_DiskChangeError() {
    fn _shape(it: &DiskChangeError) { match it {
        DiskChangeError::NoSuchDisk(f0) => f0.has_type::<&String>(),
        DiskChangeError::NotNamed(f0) => f0.has_type::<&String>(),
        DiskChangeError::NoRoom { folder, held, room } => (folder, held, room).has_type::<(&String, &ByteCount, &ByteCount)>(),
        DiskChangeError::InUse(f0) => f0.has_type::<&String>(),
        DiskChangeError::NotRetiring(f0) => f0.has_type::<&String>(),
        DiskChangeError::StillThere(f0) => f0.has_type::<&String>(),
        DiskChangeError::Unusable { folder, reason } => (folder, reason).has_type::<(&String, &String)>(),
        DiskChangeError::Store(f0) => f0.has_type::<&StoreError>(),
    } }
    { fn f(it: DiskChangeError) -> impl From<StoreError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &DiskChangeError) { it.has_type::<&quorate::store::DiskRefusal>(); }
}
fn store_DiskCondition() {
    fn _shape(it: &DiskCondition) { match it {
        DiskCondition::Ok | DiskCondition::Full | DiskCondition::Tables | DiskCondition::Retired | DiskCondition::Retiring | DiskCondition::Unused | DiskCondition::Missing | DiskCondition::Failed => (),
    } }
    { fn f(it: DiskCondition) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    DiskCondition::ALL.has_type::<[DiskCondition; 8]>();
    { const fn f(a: DiskCondition) -> &'static str { DiskCondition::name(a) } }
}
fn store_DiskDetails() {
    fn _shape(it: &DiskDetails) { let DiskDetails { folder, id, condition, reason, space, figures, extents_left } = it; (folder, id, condition, reason, space, figures, extents_left).has_type::<(&String, &Option<DiskId>, &DiskCondition, &Option<String>, &Option<DiskSpace>, &Option<SegmentStats>, &Option<u64>)>() }
    { fn f(it: DiskDetails) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DiskDetails) { it.has_type::<&quorate::store::DiskFacts>(); }
}
fn store_DiskDirectories() {
    fn _shape(it: &DiskDirectories) { let DiskDirectories { home, named } = it; (home, named).has_type::<(&String, &Vec<String>)>() }
    { fn f(it: DiskDirectories) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DiskDirectories) { it.has_type::<&quorate::store::DiskFolders>(); }
}
fn store_DiskFile() {
    fn _supertraits(it: impl DiskFile) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn DiskFile) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> DiskFile for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn write_at(self: &Self, _: u64, _: &[&[u8]]) -> Result<(), StoreError> { any() }
        fn read_at(self: &Self, _: u64, _: &mut [u8]) -> Result<usize, StoreError> { any() }
        fn sync(self: &Self) -> Result<(), StoreError> { any() }
        fn length(self: &Self) -> Result<u64, StoreError> { any() }
        fn truncate(self: &Self, _: u64) -> Result<(), StoreError> { any() }
    }
    struct AllItems<T>(T);
    impl<AnyState> DiskFile for AllItems<(AnyState,)> where Self: Send + Sync + 'static {
        fn write_at(self: &Self, _: u64, _: &[&[u8]]) -> Result<(), StoreError> { any() }
        fn read_at(self: &Self, _: u64, _: &mut [u8]) -> Result<usize, StoreError> { any() }
        fn read_new(self: &Self, _: u64, _: usize) -> Result<Vec<u8>, StoreError> { any() }
        fn read_parts(self: &Self, _: u64, _: &[usize]) -> Result<Vec<bytes::Bytes>, StoreError> { any() }
        fn read_cached(self: &Self, _: u64, _: usize) -> Option<bytes::Bytes> { any() }
        fn sync(self: &Self) -> Result<(), StoreError> { any() }
        fn uncache(self: &Self, _: std::ops::Range<u64>) { any() }
        fn length(self: &Self) -> Result<u64, StoreError> { any() }
        fn truncate(self: &Self, _: u64) -> Result<(), StoreError> { any() }
    }
}
fn store_DiskSpace() {
    fn _shape(it: &DiskSpace) { let DiskSpace { free, total } = it; (free, total).has_type::<(&u64, &u64)>() }
    { fn f(it: DiskSpace) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_Disks() {
    { fn f(it: Disks) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(&Disks, Option<u64>) = Disks::limit_to;
    let _: fn(&Disks) -> Option<CapacityUse> = Disks::capacity_use;
    let _: fn(&Disks, u64) -> Result<(), StoreError> = Disks::check_headroom;
    let _: fn(&Disks, u64) -> Result<(), StoreError> = Disks::check_room_for_rows;
    let _: fn(&Disks) -> Option<std::path::PathBuf> = Disks::take_rejection;
    let _: fn(&Disks, usize) = Disks::set_full_nodes;
    let _: fn(&Disks) -> bool = Disks::is_reclaim_urgent;
    let _: fn(&Disks) -> Result<(), StoreError> = Disks::measure_headroom;
    let _: fn(&Disks) -> Vec<DiskId> = Disks::to_probe;
    let _: fn(&Disks) -> std::sync::Arc<tokio::sync::Notify> = Disks::troubled;
    { async fn f(a: &Disks, b: DiskId) { Disks::probe(a, b).await } }
    let _: fn(&Disks, DiskId, String) = Disks::fail;
    let _: fn(&Disks) -> Vec<DrainingDisk> = Disks::to_empty;
    { async fn f(a: &Disks, b: usize) -> Result<(), StoreError> { Disks::note_unflagged(a, b).await } }
    { async fn f(a: &Disks, b: DiskId, c: Option<(ExtentId, u8)>, d: usize) -> Result<Vec<StoredExtent>, StoreError> { Disks::held_on(a, b, c, d).await } }
    { async fn f(a: &Disks, b: ExtentId, c: u8, d: &SealedExtent, e: bytes::Bytes) -> Result<bool, StoreError> { Disks::relocate(a, b, c, d, e).await } }
    { async fn f(a: &Disks, b: DiskId) -> Result<(), StoreError> { Disks::settle(a, b).await } }
    { async fn f(a: &Disks, b: &str) -> Result<(), DiskChangeError> { Disks::retire(a, b).await } }
    { async fn f(a: &Disks, b: &str) -> Result<(), DiskChangeError> { Disks::keep(a, b).await } }
    { async fn f(a: &Disks, b: &str) -> Result<(), DiskChangeError> { Disks::replace(a, b).await } }
    let _: fn(&Disks, ExtentId, u8) -> Result<Option<SealedExtent>, StoreError> = Disks::find;
    let _: fn(&Disks, ExtentId, u8) -> bool = Disks::is_out;
    let _: fn(&Disks, ExtentId, u8) -> Option<CachedExtent> = Disks::in_memory;
    { async fn f(a: &Disks, b: ExtentId, c: u8, d: std::ops::Range<u32>) -> Result<Option<Vec<Result<CheckedChunk, StoreError>>>, StoreError> { Disks::read_many(a, b, c, d).await } }
    { async fn f(a: &Disks, b: ExtentId, c: u8) -> Result<Option<VerifiedExtent>, StoreError> { Disks::verify(a, b, c).await } }
    { async fn f(a: &Disks, b: Option<(ExtentId, u8)>, c: usize) -> Result<Vec<StoredExtent>, StoreError> { Disks::held(a, b, c).await } }
    { async fn f(a: &Disks, b: usize) -> Result<Vec<UnregisteredExtent>, StoreError> { Disks::fresh(a, b).await } }
    let _: fn(&Disks) -> Result<Vec<ExtentId>, StoreError> = Disks::incomplete;
    let _: fn(&Disks, ExtentId, u8, &mut Batch) = Disks::registered;
    let _: fn(&Disks) -> std::sync::Arc<tokio::sync::Notify> = Disks::freshened;
    let _: fn(&Disks) -> Vec<DiskDetails> = Disks::facts;
    { async fn f(a: &Disks, b: ExtentId, c: u8, d: u32, e: Crc32c, f: bytes::Bytes) -> Result<(), StoreError> { Disks::append(a, b, c, d, e, f).await } }
    { async fn f(a: &Disks, b: ExtentId, c: u8, d: u32, e: bytes::Bytes) -> Result<(), StoreError> { Disks::seal(a, b, c, d, e).await } }
    { async fn f(a: &Disks, b: ExtentId, c: u8, d: Vec<(Crc32c, bytes::Bytes)>, e: bytes::Bytes) -> Result<(), StoreError> { Disks::put_whole(a, b, c, d, e).await } }
    let _: fn(&Disks, ExtentId, u8) = Disks::abandon;
    let _: fn(&Disks, ExtentId, u8, &mut Batch) = Disks::forget;
    { async fn f(a: &Disks, b: ExtentId, c: u8) -> Result<bool, StoreError> { Disks::forget_unsealed(a, b, c).await } }
    { async fn f(a: DisksDependencies) -> Result<Disks, StoreError> { Disks::open(a).await } }
    let _: fn(&Disks) -> Disks = Disks::for_repairs;
    let _: fn(&Disks) -> bool = Disks::are_several;
    let _: fn(&Disks) -> Vec<SegmentLog> = Disks::logs;
    let _: fn(&Disks) -> Option<StoreError> = Disks::stopped;
    { async fn f(a: &Disks) -> Result<(), StoreError> { Disks::checkpoint(a).await } }
    let _: fn(&Disks) -> SegmentStats = Disks::figures;
    let _: fn(&Disks) -> Result<DiskSpace, StoreError> = Disks::space;
}
fn store_DisksDependencies() {
    fn _shape(it: &DisksDependencies) { let DisksDependencies { folders, home, home_id, mounts, meta, tasks, entropy, segment_size } = it; (folders, home, home_id, mounts, meta, tasks, entropy, segment_size).has_type::<(&DiskDirectories, &std::sync::Arc<dyn Disk>, &DiskId, &std::sync::Arc<dyn Mounts>, &std::sync::Arc<dyn MetaStore>, &std::sync::Arc<dyn Tasks>, &std::sync::Arc<dyn Entropy>, &Box<dyn Fn(u64) -> ByteCount + Send + Sync>)>() }
    { fn f(it: DisksDependencies) -> impl Send + Sync + Unpin { it } }
    fn _aliases(it: &DisksDependencies) { it.has_type::<&quorate::store::DisksParts>(); }
}
fn store_DrainingDisk() {
    fn _shape(it: &DrainingDisk) { let DrainingDisk { disk, is_out } = it; (disk, is_out).has_type::<(&DiskId, &bool)>() }
    { fn f(it: DrainingDisk) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DrainingDisk) { it.has_type::<&quorate::store::DiskToEmpty>(); }
}
fn store_Durability() {
    fn _shape(it: &Durability) { match it {
        Durability::Synced | Durability::Derived => (),
    } }
    { fn f(it: Durability) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_Family() {
    fn _shape(it: &Family) { match it {
        Family::Local | Family::Objects | Family::Inline | Family::Uploads | Family::Extents | Family::Chunks | Family::Fresh | Family::Buckets | Family::Credentials | Family::Kv | Family::ExtentRows | Family::Leaves | Family::Hints | Family::Fetches | Family::Unrefs | Family::Conflicts | Family::Votes | Family::Versions | Family::Registers | Family::Layouts => (),
    } }
    { fn f(it: Family) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash { it } }
    Family::ALL.has_type::<[Family; 20]>();
    { const fn f(a: Family) -> &'static str { Family::name(a) } }
}
fn store_FamilyVersion() {
    { fn f(it: FamilyVersion) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &FamilyVersion) { it.has_type::<&quorate::store::Edition>(); }
}
fn store_FamilyVisitor() { fn _shape<'a>(it: &FamilyVisitor<'a>) { it.has_type::<&(dyn FnMut(Family, &[u8], &[u8]) -> Visit + 'a)>(); } }
fn store_InlineStorage() {
    fn _shape(it: &InlineStorage) { match it {
        InlineStorage::Tables | InlineStorage::BlobFiles => (),
    } }
    { fn f(it: InlineStorage) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_KeyRange() {
    fn _shape(it: &KeyRange) { let KeyRange { start, end } = it; (start, end).has_type::<(&Vec<u8>, &Option<Vec<u8>>)>() }
    { fn f(it: KeyRange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { fn f(a: impl Into<Vec<u8>>) -> KeyRange { KeyRange::prefix(a) } }
}
fn store_MetaOptions() {
    fn _shape(it: &MetaOptions) { let MetaOptions { block_cache, write_buffers } = it; (block_cache, write_buffers).has_type::<(&ByteCount, &ByteCount)>() }
    { fn f(it: MetaOptions) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_MetaStats() {
    fn _shape(it: &MetaStats) { let MetaStats { memtable_bytes, cache_bytes, disk_bytes, rows_estimated } = it; (memtable_bytes, cache_bytes, disk_bytes, rows_estimated).has_type::<(&u64, &u64, &u64, &Vec<(&'static str, u64)>)>() }
    { fn f(it: MetaStats) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &MetaStats) { it.has_type::<&quorate::store::MetaFigures>(); }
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
        fn scan_backward(self: &Self, _: Family, _: &KeyRange, _: &mut dyn FnMut(&[u8], &[u8]) -> Visit) -> Result<(), StoreError> { any() }
        fn scan_together(self: &Self, _: &[(Family, KeyRange)], _: &mut FamilyVisitor<'_>) -> Result<(), StoreError> { any() }
        fn write(self: &Self, _: &[Batch], _: Durability) -> Result<(), StoreError> { any() }
        fn sync(self: &Self) -> Result<(), StoreError> { any() }
        fn working_room(self: &Self) -> u64 { any() }
        fn approximate_bytes(self: &Self, _: Family, _: &KeyRange) -> u64 { any() }
        fn figures(self: &Self) -> MetaStats { any() }
        fn update_metrics(self: &Self) { any() }
    }
}
fn store_Mounts() {
    fn _supertraits(it: impl Mounts) -> impl Send + Sync + 'static { it }
    fn _dyn(_: &dyn Mounts) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Mounts for OnlyRequired<(AnyState,)> where Self: Send + Sync + 'static {
        fn open(self: &Self, _: &str) -> Result<std::sync::Arc<dyn Disk>, StoreError> { any() }
    }
}
fn store_Operation() {
    fn _shape(it: &Operation) { match it {
        Operation::Put { family, key, value } => (family, key, value).has_type::<(&Family, &bytes::Bytes, &bytes::Bytes)>(),
        Operation::Delete { family, key } => (family, key).has_type::<(&Family, &bytes::Bytes)>(),
        Operation::Add { family, key, amount } => (family, key, amount).has_type::<(&Family, &bytes::Bytes, &u128)>(),
    } }
    { fn f(it: Operation) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_OsDisk() {
    { fn f(it: OsDisk) -> impl Disk + Send + Sync + Unpin { it } }
    let _: fn(&std::path::Path) -> Result<OsDisk, StoreError> = OsDisk::open;
    fn _aliases(it: &OsDisk) { it.has_type::<&quorate::store::FolderDisk>(); }
}
fn store_OsMounts() {
    fn _shape(it: &OsMounts) { let OsMounts = it; () }
    { fn f(it: OsMounts) -> impl Mounts + Send + Sync + Unpin { it } }
    fn _aliases(it: &OsMounts) { it.has_type::<&quorate::store::FolderMounts>(); }
}
fn store_RecoveryReport() {
    fn _shape(it: &RecoveryReport) { let RecoveryReport { segments, replayed_bytes, replayed_seals, torn, damage, damage_count, suspects } = it; (segments, replayed_bytes, replayed_seals, torn, damage, damage_count, suspects).has_type::<(&u64, &u64, &u64, &Option<TornTail>, &Vec<CorruptSpan>, &u64, &Vec<(ExtentId, u8)>)>() }
    { fn f(it: RecoveryReport) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_RocksMeta() {
    { fn f(it: RocksMeta) -> impl MetaStore + Send + Sync + Unpin { it } }
    let _: fn(&std::path::Path, MetaOptions) -> Result<RocksMeta, StoreError> = RocksMeta::open;
    let _: fn(&std::path::Path, MetaOptions, InlineStorage) -> Result<RocksMeta, StoreError> = RocksMeta::open_with;
}
fn store_RowUpdate() {
    fn _shape<T>(it: &RowUpdate<T>) { let RowUpdate { batch, outcome } = it; (batch, outcome).has_type::<(&Batch, &T)>() }
    { fn f<T: Clone>(it: RowUpdate<T>) -> impl Clone { it } }
    { fn f<T: Eq>(it: RowUpdate<T>) -> impl Eq { it } }
    { fn f<T: PartialEq>(it: RowUpdate<T>) -> impl PartialEq { it } }
    { fn f<T: std::fmt::Debug>(it: RowUpdate<T>) -> impl std::fmt::Debug { it } }
    { fn f<T>(it: RowUpdate<T>) -> impl Send where T: Send { it } }
    { fn f<T>(it: RowUpdate<T>) -> impl Sync where T: Sync { it } }
    { fn f<T>(it: RowUpdate<T>) -> impl Unpin where T: Unpin { it } }
    fn _aliases<T>(it: &RowUpdate<T>) { it.has_type::<&quorate::store::Decided<T>>(); }
}
fn store_Rows() {
    { fn f(it: Rows) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(std::sync::Arc<dyn MetaStore>, std::sync::Arc<dyn Tasks>, CommitLimits) -> Rows = Rows::start;
    let _: fn(&Rows, Family, &[u8]) -> Result<Option<bytes::Bytes>, StoreError> = Rows::get;
    { async fn f(a: &Rows, b: Family, c: &bytes::Bytes) -> Result<Option<bytes::Bytes>, StoreError> { Rows::fetch(a, b, c).await } }
    let _: fn(&Rows, Family, &[u8]) -> Result<Option<bytes::Bytes>, StoreError> = Rows::newest;
    let _: fn(&Rows) -> Option<StoreError> = Rows::stopped;
    let _: fn(&Rows) -> usize = Rows::waiting;
    { async fn f<T: Send + 'static>(a: &Rows, b: impl FnOnce(&dyn MetaStore) -> Result<T, StoreError> + Send + 'static) -> Result<T, StoreError> { Rows::scan_with::<T>(a, b).await } }
    { fn f<'s>(a: &'s Rows, b: Family, c: &KeyRange) -> impl ScanCache + use<'s> { Rows::notes_for(a, b, c) } }
    { async fn f<T, E>(a: &Rows, b: Family, c: bytes::Bytes, d: impl FnOnce(Option<&[u8]>) -> Result<RowUpdate<T>, E>) -> Result<Result<T, E>, StoreError> { Rows::update::<T, E>(a, b, c, d).await } }
    let _: fn(&Rows, Family) -> Option<FamilyVersion> = Rows::edition;
    let _: fn(&Rows) -> u64 = Rows::failures;
    { async fn f(a: &Rows, b: Batch) -> Result<(), StoreError> { Rows::commit(a, b).await } }
    { async fn f(a: &Rows) -> Result<(), StoreError> { Rows::barrier(a).await } }
    let _: fn(&Rows) -> &std::sync::Arc<dyn MetaStore> = Rows::meta;
}
fn store_ScanCache() {
    fn _dyn(_: &dyn ScanCache) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> ScanCache for OnlyRequired<(AnyState,)> {
        fn find(self: &Self, _: &[u8]) -> Option<ScanSummary> { any() }
        fn leave(self: &Self, _: bytes::Bytes, _: ScanSummary) { any() }
    }
    fn _aliases(it: impl ScanCache) -> impl quorate::store::NoteKeeper { it }
}
fn store_ScanSummary() {
    fn _shape(it: &ScanSummary) { let ScanSummary { last, text } = it; (last, text).has_type::<(&bytes::Bytes, &bytes::Bytes)>() }
    { fn f(it: ScanSummary) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &ScanSummary) { it.has_type::<&quorate::store::Note>(); }
}
fn store_Scratch() {
    { fn f(it: Scratch) -> impl AsRef<[u8]> + Send + Sync + Unpin + std::convert::AsMut<[u8]> { it } }
    { fn f(it: bytes::Bytes) -> impl From<Scratch> { it } }
    let _: fn(usize) -> Scratch = Scratch::new;
}
fn store_SealedExtent() {
    fn _shape(it: &SealedExtent) { let SealedExtent { length, chunks, record } = it; (length, chunks, record).has_type::<(&u64, &u32, &bytes::Bytes)>() }
    { fn f(it: SealedExtent) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_SegmentLog() {
    { fn f(it: SegmentLog) -> impl Clone + Send + Sync + Unpin { it } }
    { async fn f(a: &SegmentLog, b: CompactionLimits) -> Result<CompactionReport, StoreError> { SegmentLog::compact(a, b).await } }
    { async fn f(a: &SegmentLog, b: Option<(ExtentId, u8)>, c: usize) -> Result<Vec<StoredExtent>, StoreError> { SegmentLog::held(a, b, c).await } }
    { async fn f(a: &SegmentLog, b: ExtentId, c: u8) -> Result<Option<VerifiedExtent>, StoreError> { SegmentLog::verify(a, b, c).await } }
    { async fn f(a: &SegmentLog, b: usize) -> Result<Vec<UnregisteredExtent>, StoreError> { SegmentLog::fresh(a, b).await } }
    let _: fn(&SegmentLog) -> Result<Vec<ExtentId>, StoreError> = SegmentLog::incomplete;
    let _: fn(&SegmentLog, ExtentId, u8, &mut Batch) = SegmentLog::registered;
    let _: fn(&SegmentLog) -> std::sync::Arc<tokio::sync::Notify> = SegmentLog::freshened;
    { async fn f(a: std::sync::Arc<dyn Disk>, b: std::sync::Arc<dyn MetaStore>, c: std::sync::Arc<dyn Tasks>, d: SegmentOptions) -> Result<(SegmentLog, RecoveryReport), StoreError> { SegmentLog::open(a, b, c, d).await } }
    let _: fn(&SegmentLog) -> SegmentLog = SegmentLog::for_repairs;
    let _: fn(&SegmentLog, u64) -> Result<(), StoreError> = SegmentLog::check_headroom;
    let _: fn(&SegmentLog) -> Result<(), StoreError> = SegmentLog::measure_headroom;
    { async fn f(a: &SegmentLog, b: ExtentId, c: u8, d: u32, e: Crc32c, f: bytes::Bytes) -> Result<(), StoreError> { SegmentLog::append(a, b, c, d, e, f).await } }
    { async fn f(a: &SegmentLog, b: ExtentId, c: u8, d: u32, e: bytes::Bytes) -> Result<(), StoreError> { SegmentLog::seal(a, b, c, d, e).await } }
    { async fn f(a: &SegmentLog, b: ExtentId, c: u8, d: Vec<(Crc32c, bytes::Bytes)>, e: bytes::Bytes) -> Result<(), StoreError> { SegmentLog::put_whole(a, b, c, d, e).await } }
    let _: fn(&SegmentLog, ExtentId, u8) = SegmentLog::abandon;
    let _: fn(&SegmentLog, ExtentId, u8, &mut Batch) = SegmentLog::forget;
    { async fn f(a: &SegmentLog, b: ExtentId, c: u8) -> Result<bool, StoreError> { SegmentLog::forget_unsealed(a, b, c).await } }
    let _: fn(&SegmentLog, ExtentId, u8) -> Result<Option<SealedExtent>, StoreError> = SegmentLog::find;
    { async fn f(a: &SegmentLog, b: ExtentId, c: u8, d: std::ops::Range<u32>) -> Result<Option<Vec<Result<CheckedChunk, StoreError>>>, StoreError> { SegmentLog::read_many(a, b, c, d).await } }
    { async fn f(a: &SegmentLog) -> Result<(), StoreError> { SegmentLog::checkpoint(a).await } }
    let _: fn(&SegmentLog) -> Option<StoreError> = SegmentLog::stopped;
    let _: fn(&SegmentLog) -> SegmentStats = SegmentLog::figures;
    { async fn f(a: &SegmentLog) -> Result<DiskSpace, StoreError> { SegmentLog::space(a).await } }
}
fn store_SegmentOptions() {
    fn _shape(it: &SegmentOptions) { let SegmentOptions { disk, segment_size, queue_bytes_max, open_extents_max } = it; (disk, segment_size, queue_bytes_max, open_extents_max).has_type::<(&DiskId, &ByteCount, &ByteCount, &usize)>() }
    { fn f(it: SegmentOptions) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    { const fn f(a: DiskId) -> SegmentOptions { SegmentOptions::new(a) } }
}
fn store_SegmentStats() {
    fn _shape(it: &SegmentStats) { let SegmentStats { segments, bytes, live_bytes, dead_bytes, open_extents } = it; (segments, bytes, live_bytes, dead_bytes, open_extents).has_type::<(&u64, &u64, &u64, &u64, &u64)>() }
    { fn f(it: SegmentStats) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &SegmentStats) { it.has_type::<&quorate::store::SegmentFigures>(); }
}
fn store_StoreError() {
    fn _shape(it: &StoreError) { match it {
        StoreError::Full { path } => path.has_type::<&std::path::PathBuf>(),
        StoreError::Stopped { path, reason } => (path, reason).has_type::<(&std::path::PathBuf, &String)>(),
        StoreError::Damaged { path, reason } => (path, reason).has_type::<(&std::path::PathBuf, &String)>(),
        StoreError::TooManyFiles { path } => path.has_type::<&std::path::PathBuf>(),
        StoreError::Io { action, path, reason } => (action, path, reason).has_type::<(&&'static str, &std::path::PathBuf, &String)>(),
        StoreError::Stopping => (),
    } }
    { fn f(it: BootstrapError) -> impl From<StoreError> { it } }
    { fn f(it: DiskChangeError) -> impl From<StoreError> { it } }
    { fn f(it: IdentityError) -> impl From<StoreError> { it } }
    { fn f(it: ReplicationError) -> impl From<StoreError> { it } }
    { fn f(it: StartError) -> impl From<StoreError> { it } }
    { fn f(it: StoreError) -> impl Clone + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    { fn f(a: &'static str, b: impl Into<std::path::PathBuf>, c: &std::io::Error) -> StoreError { StoreError::io(a, b, c) } }
}
fn store_StoredExtent() {
    fn _shape(it: &StoredExtent) { let StoredExtent { extent, fragment, length } = it; (extent, fragment, length).has_type::<(&ExtentId, &u8, &Option<u64>)>() }
    { fn f(it: StoredExtent) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &StoredExtent) { it.has_type::<&quorate::store::HeldExtent>(); }
}
fn store_TornTail() {
    fn _shape(it: &TornTail) { let TornTail { segment, offset, bytes } = it; (segment, offset, bytes).has_type::<(&u32, &u64, &u64)>() }
    { fn f(it: TornTail) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_UnregisteredExtent() {
    fn _shape(it: &UnregisteredExtent) { let UnregisteredExtent { extent, fragment, record } = it; (extent, fragment, record).has_type::<(&ExtentId, &u8, &bytes::Bytes)>() }
    { fn f(it: UnregisteredExtent) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &UnregisteredExtent) { it.has_type::<&quorate::store::FreshExtent>(); }
}
fn store_VerifiedExtent() {
    fn _shape(it: &VerifiedExtent) { let VerifiedExtent { chunks, verified_bytes, damaged } = it; (chunks, verified_bytes, damaged).has_type::<(&u32, &u64, &Vec<u32>)>() }
    { fn f(it: VerifiedExtent) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_Visit() {
    fn _shape(it: &Visit) { match it {
        Visit::Seek(f0) => f0.has_type::<&Vec<u8>>(),
        Visit::Next | Visit::Stop => (),
    } }
    { fn f(it: Visit) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
}
fn store_decode_sum() { let _: fn(&[u8]) -> u128 = quorate::store::decode_sum; }
fn store_encode_sum() { let _: fn(u128) -> [u8; 16] = quorate::store::encode_sum; }
fn store_has_unflagged_missing_extents() {
    let _: fn(&dyn MetaStore) -> Result<bool, StoreError> = quorate::store::has_unflagged_missing_extents;
    let _ = [quorate::store::has_unflagged_missing_extents, quorate::store::lacks_unflagged];
}
fn store_max_connections_for_limit() {
    let _: fn(u64) -> usize = quorate::store::max_connections_for_limit;
    let _ = [quorate::store::max_connections_for_limit, quorate::store::connections_within];
}
fn store_max_peer_connections() {
    let _: fn(u64) -> usize = quorate::store::max_peer_connections;
    let _ = [quorate::store::max_peer_connections, quorate::store::pipes_within];
}
fn store_next_prefix() { let _: fn(&[u8]) -> Option<Vec<u8>> = quorate::store::next_prefix; }
fn store_raise_descriptor_limit() { let _: fn() -> u64 = quorate::store::raise_descriptor_limit; }
fn topology_CommitInfo() {
    fn _shape(it: &CommitInfo) { let CommitInfo { version, at_unix_ms, what } = it; (version, at_unix_ms, what).has_type::<(&u64, &u64, &Vec<String>)>() }
    { fn f(it: CommitInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_DEFAULT_SPLIT_SIZE() { quorate::topology::DEFAULT_SPLIT_SIZE.has_type::<ByteCount>(); }
fn topology_DangerPolicy() {
    fn _shape(it: &DangerPolicy) { match it {
        DangerPolicy::Refused | DangerPolicy::Accepted => (),
    } }
    { fn f(it: DangerPolicy) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug { it } }
    fn _aliases(it: &DangerPolicy) { it.has_type::<&quorate::topology::Dangers>(); }
}
fn topology_HealingMember() {
    fn _shape(it: &HealingMember) { let HealingMember { name, node_id, zone, capacity, liveness, down_seconds, out_since_unix_ms, maintenance_seconds, hold, explanation, remedy, is_blocked } = it; (name, node_id, zone, capacity, liveness, down_seconds, out_since_unix_ms, maintenance_seconds, hold, explanation, remedy, is_blocked).has_type::<(&String, &NodeId, &Zone, &ByteCount, &Liveness, &Option<u64>, &Option<u64>, &Option<u64>, &Option<String>, &Option<String>, &Option<String>, &bool)>() }
    { fn f(it: HealingMember) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_HealingReport() {
    fn _shape(it: &HealingReport) { let HealingReport { out_after_seconds, in_after_seconds, members } = it; (out_after_seconds, in_after_seconds, members).has_type::<(&u64, &u64, &Vec<HealingMember>)>() }
    { fn f(it: HealingReport) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_HealingSettings() {
    fn _shape(it: &HealingSettings) { let HealingSettings { out_after, in_after } = it; (out_after, in_after).has_type::<(&std::time::Duration, &std::time::Duration)>() }
    { fn f(it: HealingSettings) -> impl Clone + Copy + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    HealingSettings::DISABLED.has_type::<HealingSettings>();
}
fn topology_LayoutInfo() {
    fn _shape(it: &LayoutInfo) { let LayoutInfo { version, partitions, members, is_moving, partitions_left, staged, history } = it; (version, partitions, members, is_moving, partitions_left, staged, history).has_type::<(&u64, &u32, &Vec<MemberInfo>, &bool, &u32, &Vec<StagedInfo>, &Vec<CommitInfo>)>() }
    { fn f(it: LayoutInfo) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_LayoutRow() { { fn f(it: LayoutRow) -> impl Clone + Eq + Format + PartialEq + Record + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } } }
fn topology_MAINTENANCE_MAX() { quorate::topology::MAINTENANCE_MAX.has_type::<std::time::Duration>(); }
fn topology_MemberInfo() {
    fn _shape(it: &MemberInfo) { let MemberInfo { name, node_id, zone, capacity, partitions, decides, leaves } = it; (name, node_id, zone, capacity, partitions, decides, leaves).has_type::<(&String, &NodeId, &Zone, &ByteCount, &u32, &bool, &bool)>() }
    { fn f(it: MemberInfo) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_MemberPlan() {
    fn _shape(it: &MemberPlan) { let MemberPlan { name, node_id, zone, capacity, before, after, joins, leaves } = it; (name, node_id, zone, capacity, before, after, joins, leaves).has_type::<(&String, &NodeId, &Zone, &ByteCount, &u32, &u32, &bool, &bool)>() }
    { fn f(it: MemberPlan) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_NodeTransfer() {
    fn _shape(it: &NodeTransfer) { let NodeTransfer { name, transfer } = it; (name, transfer).has_type::<(&String, &TransferProgress)>() }
    { fn f(it: NodeTransfer) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_PlanProgress() {
    fn _shape(it: &PlanProgress) { let PlanProgress { what, elapsed_seconds, partitions, done, left_seconds, stalled } = it; (what, elapsed_seconds, partitions, done, left_seconds, stalled).has_type::<(&Vec<String>, &u64, &u32, &u32, &Option<u64>, &Option<String>)>() }
    { fn f(it: PlanProgress) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_PlanReport() {
    fn _shape(it: &PlanReport) { let PlanReport { staged, members, moved, minimum, bytes, least_seconds, warnings, dangers } = it; (staged, members, moved, minimum, bytes, least_seconds, warnings, dangers).has_type::<(&Vec<StagedInfo>, &Vec<MemberPlan>, &u32, &u32, &Option<ByteCount>, &Option<u64>, &Vec<String>, &Vec<String>)>() }
    { fn f(it: PlanReport) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_RANGE_PLAN_DESCRIPTION() { quorate::topology::RANGE_PLAN_DESCRIPTION.has_type::<&str>(); }
fn topology_Reencoder() {
    fn _supertraits(it: impl Reencoder) -> impl Send + Sync { it }
    fn _dyn(_: &dyn Reencoder) {}
    struct OnlyRequired<T>(T);
    impl<AnyState> Reencoder for OnlyRequired<(AnyState,)> where Self: Send + Sync {
        fn progress(self: &Self, _: &Layout) -> ReencodingProgress { any() }
        fn notes(self: &Self, _: &Layout, _: &Layout) -> Vec<String> { any() }
    }
}
fn topology_StageRequest() {
    fn _shape(it: &StageRequest) { let StageRequest { wishes } = it; wishes.has_type::<&Vec<StagedChange>>() }
    { fn f(it: StageRequest) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_StagedChange() {
    fn _shape(it: &StagedChange) { match it {
        StagedChange::Add { node } => node.has_type::<&String>(),
        StagedChange::Remove { node } => node.has_type::<&String>(),
        StagedChange::Replace { node, by } => (node, by).has_type::<(&String, &String)>(),
        StagedChange::Set { node, capacity, zone } => (node, capacity, zone).has_type::<(&String, &Option<ByteCount>, &Option<Zone>)>(),
    } }
    { fn f(it: StagedChange) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &StagedChange) { it.has_type::<&quorate::topology::Wish>(); }
}
fn topology_StagedInfo() {
    fn _shape(it: &StagedInfo) { let StagedInfo { what } = it; what.has_type::<&String>() }
    { fn f(it: StagedInfo) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_TOPOLOGY_SERVICE() { quorate::topology::TOPOLOGY_SERVICE.has_type::<ServiceId>(); }
fn topology_Topology() {
    { fn f(it: Topology) -> impl Clone + Send + Sync + Unpin { it } }
    let _: fn(&Topology, &Layout) -> Result<PlanReport, TopologyError> = Topology::cancel_plan;
    { async fn f(a: &Topology) -> Result<LayoutInfo, TopologyError> { Topology::cancel(a).await } }
    { async fn f(a: &Topology, b: DangerPolicy) -> Result<LayoutInfo, TopologyError> { Topology::cancel_with(a, b).await } }
    { async fn f(a: &Topology) -> Result<LayoutInfo, TopologyError> { Topology::stage_doubling(a).await } }
    let _: fn(&Topology, &Layout) -> Result<PlanReport, TopologyError> = Topology::plan;
    { async fn f(a: &Topology, b: &str, c: std::time::Duration) -> Result<HealingReport, TopologyError> { Topology::set_maintenance(a, b, c).await } }
    let _: fn(&Topology, &Layout) -> HealingReport = Topology::healing_report;
    let _: fn(&Topology, HealingSettings) = Topology::configure_healing;
    let _: fn(&Topology) -> Worker = Topology::healing_worker;
    { async fn f(a: &Topology, b: &StageRequest) { Topology::await_newcomers(a, b).await } }
    { async fn f(a: &Topology, b: &StageRequest) -> Result<LayoutInfo, TopologyError> { Topology::stage(a, b).await } }
    { async fn f(a: &Topology) -> Result<LayoutInfo, TopologyError> { Topology::clear_staged(a).await } }
    let _: fn(&Topology, &Layout, &StageRequest) -> Result<PlanReport, TopologyError> = Topology::plan_with;
    { async fn f(a: &Topology, b: DangerPolicy) -> Result<LayoutInfo, TopologyError> { Topology::commit(a, b).await } }
    let _: fn(&Topology) -> Result<std::sync::Arc<Layout>, TopologyError> = Topology::layout;
    let _: fn(&Topology, std::sync::Arc<dyn Reencoder>) = Topology::rely_on_reencoder;
    let _: fn(&Topology, &Layout) -> u32 = Topology::partitions_left;
    let _: fn(&Topology, &Layout) -> Option<PlanProgress> = Topology::progress;
    let _: fn(&Topology, &Layout) -> LayoutInfo = Topology::info;
    let _: fn(&Topology, &Layout) -> TransferProgress = Topology::own_progress;
    { async fn f(a: &Topology, b: &Layout) -> Transfers { Topology::transfers(a, b).await } }
    let _: fn(&Topology, &Layout, &std::collections::BTreeSet<NodeId>) -> Vec<String> = Topology::losses;
    let _: fn(&Registry, &Blobs, &std::sync::Arc<Repair>, &std::sync::Arc<Hints>, &std::sync::Arc<Membership>) -> Topology = Topology::new;
    let _: fn(&Topology) -> [Worker; 4] = Topology::workers;
    let _: fn(&Topology) = Topology::heed_layout;
    { async fn f(a: &Topology, b: Message) -> Result<Message, HandlerError> { Topology::serve(a, b).await } }
    let _: fn(&Topology, ByteCount) = Topology::set_split_size;
    let _: fn(&Topology) -> [Worker; 2] = Topology::range_workers;
    { async fn f(a: &Topology, b: &Layout) { Topology::survey_uncounted(a, b).await } }
    let _: fn(&Topology, &Layout) -> UncountedReplicas = Topology::uncounted;
}
fn topology_TopologyError() {
    fn _shape(it: &TopologyError) { match it {
        TopologyError::Refused(f0) => f0.has_type::<&String>(),
        TopologyError::Dangerous(f0) => f0.has_type::<&String>(),
        TopologyError::Unavailable { outcome, reason } => (outcome, reason).has_type::<(&quorate::replication::Outcome, &String)>(),
        TopologyError::Overtaken => (),
    } }
    { fn f(it: TopologyError) -> impl Clone + From<BootstrapError> + From<LayoutError> + From<ReplicationError> + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn topology_TransferProgress() {
    fn _shape(it: &TransferProgress) { let TransferProgress { to_copy, copied, joining, to_hand_on, extents_missing, bytes_fetched, is_paused, waits, safe_to_power_off, keep_disks, reencoding } = it; (to_copy, copied, joining, to_hand_on, extents_missing, bytes_fetched, is_paused, waits, safe_to_power_off, keep_disks, reencoding).has_type::<(&u32, &u32, &u32, &u32, &u64, &u64, &bool, &Vec<String>, &bool, &Option<String>, &Option<ReencodingProgress>)>() }
    { fn f(it: TransferProgress) -> impl Clone + Default + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
    fn _aliases(it: &TransferProgress) { it.has_type::<&quorate::topology::OwnTransfer>(); }
}
fn topology_Transfers() {
    fn _shape(it: &Transfers) { let Transfers { version, is_moving, progress, partitions_left, partitions, nodes, silent } = it; (version, is_moving, progress, partitions_left, partitions, nodes, silent).has_type::<(&u64, &bool, &Option<PlanProgress>, &u32, &u32, &Vec<NodeTransfer>, &Vec<String>)>() }
    { fn f(it: Transfers) -> impl Clone + PartialEq + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug { it } }
}
fn topology_UncountedReplicas() {
    fn _shape(it: &UncountedReplicas) { it.has_type::<&(std::collections::BTreeMap<NodeId, std::collections::BTreeSet<Partition>>)>(); }
    fn _aliases(it: &UncountedReplicas) { it.has_type::<&quorate::topology::Uncounted>(); }
}
fn topology_WIDENING_RANGES_MAX() { quorate::topology::WIDENING_RANGES_MAX.has_type::<usize>(); }
fn topology_is_range_plan() { let _: fn(&Layout) -> bool = quorate::topology::is_range_plan; }
fn topology_is_removed() { let _: fn(&Layout, &PeerState) -> bool = quorate::topology::is_removed; }
fn topology_metadata_replicas_wanted() { let _: fn(&BucketRecord) -> u8 = quorate::topology::metadata_replicas_wanted; }
fn types_BucketId() {
    { fn f(it: BucketId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseIdError> { it } }
    { const fn f(a: [u8; 16]) -> BucketId { BucketId::from_bytes(a) } }
    { const fn f(a: &BucketId) -> &[u8; 16] { BucketId::as_bytes(a) } }
    let _: fn(&BucketId) -> String = BucketId::short;
}
fn types_ByteCount() {
    fn _shape(it: &ByteCount) { let ByteCount(f0) = it; f0.has_type::<&u64>() }
    { fn f(it: ByteCount) -> impl Clone + Copy + Default + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseByteCountError> { it } }
    { const fn f(a: u64) -> ByteCount { ByteCount::kib(a) } }
    { const fn f(a: u64) -> ByteCount { ByteCount::mib(a) } }
    { const fn f(a: u64) -> ByteCount { ByteCount::gib(a) } }
    let _: fn(ByteCount) -> usize = ByteCount::as_usize;
}
fn types_ClusterId() {
    { fn f(it: ClusterId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseIdError> { it } }
    { const fn f(a: [u8; 16]) -> ClusterId { ClusterId::from_bytes(a) } }
    { const fn f(a: &ClusterId) -> &[u8; 16] { ClusterId::as_bytes(a) } }
    let _: fn(&ClusterId) -> String = ClusterId::short;
}
fn types_Code() {
    { fn f(it: Code) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseCodeError> { it } }
    Code::DATA_MIN.has_type::<u8>();
    Code::DATA_MAX.has_type::<u8>();
    Code::PARITY_MAX.has_type::<u8>();
    { const fn f(a: u8, b: u8) -> Option<Code> { Code::new(a, b) } }
    { const fn f(a: Code) -> usize { Code::data(a) } }
    { const fn f(a: Code) -> usize { Code::parity(a) } }
    { const fn f(a: Code) -> usize { Code::fragments(a) } }
}
fn types_DiskId() {
    { fn f(it: DiskId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseIdError> { it } }
    { const fn f(a: [u8; 16]) -> DiskId { DiskId::from_bytes(a) } }
    { const fn f(a: &DiskId) -> &[u8; 16] { DiskId::as_bytes(a) } }
    let _: fn(&DiskId) -> String = DiskId::short;
}
fn types_ExtentId() {
    { fn f(it: ExtentId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseIdError> { it } }
    { const fn f(a: [u8; 16]) -> ExtentId { ExtentId::from_bytes(a) } }
    { const fn f(a: &ExtentId) -> &[u8; 16] { ExtentId::as_bytes(a) } }
    let _: fn(&ExtentId) -> String = ExtentId::short;
}
fn types_InvalidKey() {
    fn _shape(it: &InvalidKey) { match it {
        InvalidKey::TooLong { length } => length.has_type::<&usize>(),
        InvalidKey::Empty | InvalidKey::NotUtf8 => (),
    } }
    { fn f(it: InvalidKey) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn types_KEY_BYTES_MAX() { quorate::types::KEY_BYTES_MAX.has_type::<usize>(); }
fn types_Key() {
    { fn f(it: Key) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash { it } }
    { fn f(a: impl Into<bytes::Bytes>) -> Result<Key, InvalidKey> { Key::new(a) } }
    let _: fn(&Key) -> &[u8] = Key::as_bytes;
    let _: fn(&Key) -> &str = Key::as_str;
    let _: fn(&Key) -> bytes::Bytes = Key::to_bytes;
}
fn types_Network() {
    { fn f(it: Network) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::str::FromStr<Err = ParseNetworkError> { it } }
    let _: fn(&Network, std::net::IpAddr) -> bool = Network::has;
    let _: fn(&Network) -> bool = Network::is_narrow;
}
fn types_NodeId() {
    { fn f(it: NodeId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseIdError> { it } }
    { const fn f(a: [u8; 16]) -> NodeId { NodeId::from_bytes(a) } }
    { const fn f(a: &NodeId) -> &[u8; 16] { NodeId::as_bytes(a) } }
    let _: fn(&NodeId) -> String = NodeId::short;
}
fn types_OperationId() {
    { fn f(it: OperationId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseIdError> { it } }
    { const fn f(a: [u8; 16]) -> OperationId { OperationId::from_bytes(a) } }
    { const fn f(a: &OperationId) -> &[u8; 16] { OperationId::as_bytes(a) } }
    let _: fn(&OperationId) -> String = OperationId::short;
}
fn types_ParseByteCountError() {
    fn _shape(it: &ParseByteCountError) { let ParseByteCountError { text } = it; text.has_type::<&String>() }
    { fn f(it: ParseByteCountError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn types_ParseCodeError() {
    fn _shape(it: &ParseCodeError) { let ParseCodeError { text } = it; text.has_type::<&String>() }
    { fn f(it: ParseCodeError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn types_ParseIdError() {
    fn _shape(it: &ParseIdError) { let ParseIdError { kind, text } = it; (kind, text).has_type::<(&&'static str, &String)>() }
    { fn f(it: ParseIdError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn types_ParseNetworkError() {
    fn _shape(it: &ParseNetworkError) { let ParseNetworkError { text } = it; text.has_type::<&String>() }
    { fn f(it: ParseNetworkError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
}
fn types_ReencodingProgress() {
    fn _shape(it: &ReencodingProgress) { let ReencodingProgress { objects_left, bytes_left, objects_done, bytes_done, shards_unchecked, blocks_plan, waits } = it; (objects_left, bytes_left, objects_done, bytes_done, shards_unchecked, blocks_plan, waits).has_type::<(&u64, &u64, &u64, &u64, &u64, &bool, &Vec<String>)>() }
    { fn f(it: ReencodingProgress) -> impl Clone + Default + Eq + PartialEq + Send + Sync + Unpin + serde::Serialize + std::fmt::Debug { it } }
    { fn f(it: ReencodingProgress) -> impl serde::de::DeserializeOwned where ReencodingProgress: Default { it } }
}
fn types_StringOrNumber() {
    fn _shape(it: &StringOrNumber) { let StringOrNumber(f0) = it; f0.has_type::<&String>() }
    { fn f(it: StringOrNumber) -> impl Send + Sync + Unpin + serde::de::DeserializeOwned { it } }
    fn _aliases(it: &StringOrNumber) { it.has_type::<&quorate::types::Written>(); }
}
fn types_TextDecodeError() {
    fn _shape(it: &TextDecodeError) { match it {
        TextDecodeError::Encoding { line } => line.has_type::<&usize>(),
        TextDecodeError::Zeros => (),
    } }
    { fn f(it: TextDecodeError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { it } }
    fn _aliases(it: &TextDecodeError) { it.has_type::<&quorate::types::NotText>(); }
}
fn types_UploadId() {
    { fn f(it: UploadId) -> impl Clone + Copy + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash + std::str::FromStr<Err = ParseIdError> { it } }
    { const fn f(a: [u8; 16]) -> UploadId { UploadId::from_bytes(a) } }
    { const fn f(a: &UploadId) -> &[u8; 16] { UploadId::as_bytes(a) } }
    let _: fn(&UploadId) -> String = UploadId::short;
}
fn types_Zone() {
    { fn f(it: Zone) -> impl Clone + Eq + Ord + PartialEq + PartialOrd + Send + Sync + Unpin + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + std::hash::Hash { it } }
    { fn f(a: impl Into<String>) -> Zone { Zone::new(a) } }
    let _: fn(&Zone) -> &str = Zone::as_str;
}
fn types_counted() { let _: fn(u64, &str) -> String = quorate::types::counted; }
fn types_decode_text() {
    let _: fn(Vec<u8>) -> Result<String, TextDecodeError> = quorate::types::decode_text;
    let _ = [quorate::types::decode_text, quorate::types::text_of];
}
fn types_scale_decimal() {
    let _: fn(&str, u64) -> Option<u64> = quorate::types::scale_decimal;
    let _ = [quorate::types::scale_decimal, quorate::types::times];
}
fn types_trim_value() {
    let _: fn(&str) -> &str = quorate::types::trim_value;
    let _ = [quorate::types::trim_value, quorate::types::bare];
}
fn types_with_causes() { let _: fn(&(dyn std::error::Error + 'static)) -> String = quorate::types::with_causes; }
fn types_with_names() { let _: fn(&str, &std::collections::BTreeMap<NodeId, String>) -> String = quorate::types::with_names; }
