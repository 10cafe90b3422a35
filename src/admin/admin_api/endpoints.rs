//! The declarations of all endpoints that require the admin token, grouped by OpenAPI tag.
//!
//! A declaration has the form `NAME: METHOD "path", input => STATUS response;`. The name in camel
//! case is the OpenAPI operation ID, so it must stay stable. The first sentence of the comment is
//! the operation's summary, and the rest is its description.

use std::any::type_name;
use std::marker::PhantomData;

use http::{Method, StatusCode};

use quorate_access::audit::trace::{TraceQuery, TraceReport};
use quorate_registry::ExportFile;
use quorate_registry::settings::RateLimitsChange;
use quorate_sync::backup::{BackupStatus, RecordTestRequest, SaveBackupRequest, SetBackupRequest};
use quorate_sync::bucket_import::CancelReport;
use quorate_sync::bucket_replication::{
    ReplicaVerification, ReplicationReport, ResyncRequest, VerifyReplicasRequest,
};
use quorate_sync::restore::{RestoreBackupRequest, RestoreStatus};
use quorate_sync::sites::{
    AddSite, BucketPlacement, ConflictReport, CopiesReport, FailoverReport, FailoverRequest,
    SetPlacementRequest, SitesReport, SwitchReport, SwitchRequest, VerifyCopiesRequest,
};
use quorate_topology::{HealingReport, LayoutInfo, PlanPreview, StageRequest, Transfers};

use super::api::{
    BucketInfo, BytesReport, CreateBucketRequest, CreateKeyRequest, GrantRequest, HistoryQuery,
    HistoryReport, InitReport, InitRequest, KeyCreated, LocateQuery, SetBucketRequest,
    SetKeyRequest,
};
use super::bucket_owner::{OwnerReport, SetOwnerRequest};
use super::charts::TrafficReport;
use super::compression::{CompressionReport, SetCompressionRequest};
use super::disks::{DiskChange, DisksReport, UsageReport};
use super::encryption::{
    EncryptionChange, EncryptionReport, KeyUsageQuery, KeyUsageReport, RetireReport, RetireRequest,
    RewrapReport, RewrapRequest,
};
use super::endpoint::{Body, Endpoint, Input, Operation, OptionalBody, Query, parameter_count};
use super::export::{ExportRequest, RestoreReport, RestoreRequest, StartedRestore};
use super::iam_import::{IamImportReport, IamImportRequest};
use super::identity::{
    AccessKeyCreated, AccessKeyInfo, AccountInfo, CreateAccessKeyRequest, CreateGroupRequest,
    CreatePolicyRequest, CreateProviderRequest, CreateRoleRequest, CreateUserRequest, DeleteQuery,
    GroupInfo, PolicyInfo, ProviderInfo, RevokeSessionsRequest, RoleInfo, SessionsRevoked,
    SetAccessKeyRequest, SetGroupRequest, SetPolicyRequest, SetProviderRequest, SetRoleRequest,
    SetUserRequest, UserInfo,
};
use super::imports::{
    BucketImportReport, CancelImportRequest, FinishImportQuery, StartImportReport,
    StartImportRequest,
};
use super::layout::CommitRequest;
use super::links::LinksReport;
use super::migration::{
    ChangesQuery, CompareMigrationRequest, FinishMigrationRequest, LatestMigration, MigrationPlan,
    StartMigrationRequest,
};
use super::model::{ClusterStatus, HintsReport, Location, RingReport};
use super::nodes::{MaintenanceRequest, StopReport, StopRequest};
use super::object_health::{LossReport, ObjectList, ObjectListQuery};
use super::ranges::{BucketOverview, PartitionMap};
use super::rate_limits::{BucketSummary, KeyReport};
use super::rebuild::{RebuildApproval, RebuildState};
use super::repair::{RepairReport, RepairRequest};
use super::secret::{SecretChange, SecretReport};
use super::server::{ServerDiskChange, ServerReport};
use super::settings::{NodeDiagnostics, ReloadReport, SettingsReport};
use super::setup::{SetupExport, SetupQuery, SetupReport, SetupRequest};
use super::sites::{PromoteSiteRequest, RemoveSiteQuery, SetSiteRequest, SiteInvitation};
use super::storage::{BucketSurvival, StorageReport};
use super::targets::{TargetInfo, TargetRequest, TargetTest};
use super::time::{ConfirmTimeRequest, TimeReport};
use super::upgrade::{FinalizeRequest, UpgradeReport};
use super::workers::{BacklogsReport, WorkersReport};
use quorate_sync::bucket_import::migration::{ChangesPage, MigrationStatus};

macro_rules! endpoints {
    ($($tag:literal {$(
        $(#[doc = $doc:literal])+
        $name:ident: $method:ident $path:literal, $input:ty => $status:ident $response:ty;
    )+})+) => {
        $($(
            $(#[doc = $doc])+
            pub const $name: Endpoint<{ parameter_count($path) }, $input, $response> = Endpoint {
                operation: &Operation {
                    name: stringify!($name),
                    tag: $tag,
                    text: concat!($($doc),+),
                    method: Method::$method,
                    path: $path,
                    input: <$input as Input>::KIND,
                    input_type: type_name::<<$input as Input>::Value>,
                    status: StatusCode::$status,
                    response_type: type_name::<$response>,
                },
                types: PhantomData,
            };
        )+)+

        /// All operations, in the order of their declarations.
        pub const ALL: &[&Operation] = &[$($($name.operation,)+)+];
    };
}

endpoints! {
    "cluster" {
        /// Initialize the cluster by creating its first layout.
        INIT: POST "/v1/cluster/init", Body<InitRequest> => OK InitReport;
        /// Trust the system clock of this node, if its time is not confirmed.
        CONFIRM_TIME: POST "/v1/cluster/confirm-time", Body<ConfirmTimeRequest> => OK TimeReport;
        /// Get the health of the cluster and the status of its nodes.
        STATUS: GET "/v1/status", () => OK ClusterStatus;
        /// Get the servers and disks of the cluster, its usable space and the failures it survives.
        STORAGE: GET "/v1/storage", () => OK StorageReport;
        /// Get each node's share of the ring.
        RING: GET "/v1/ring", () => OK RingReport;
        /// List each partition's replicas and latest verification.
        PARTITIONS: GET "/v1/ring/partitions", () => OK PartitionMap;
        /// Get the requests, errors, latency and bytes of the last hour.
        TRAFFIC: GET "/v1/traffic", () => OK TrafficReport;
        /// Poll a trace of the requests of all nodes. The first poll starts the session, and each
        /// later poll returns or counts the requests that have ended since the previous one.
        TRACE: POST "/v1/trace", Body<TraceQuery> => OK TraceReport;
        /// List the background workers of this node.
        WORKERS: GET "/v1/workers", () => OK WorkersReport;
        /// Get the size and age of each backlog of background work on this node.
        BACKLOGS: GET "/v1/backlogs", () => OK BacklogsReport;
        /// Get the release of each member, and whether the cluster can be rolled back.
        UPGRADE_STATUS: GET "/v1/upgrade", () => OK UpgradeReport;
        /// Keep the current formats until the upgrade is finalized. All sites share the hold.
        HOLD_UPGRADE: POST "/v1/upgrade/hold", () => OK UpgradeReport;
        /// End the hold and start the new formats. The cluster cannot be rolled back afterwards.
        FINALIZE_UPGRADE: POST "/v1/upgrade/finalize", OptionalBody<FinalizeRequest> => OK UpgradeReport;
        /// List the disks of this server and the states of their nodes. A node that was not started
        /// as a server with several disks returns 404.
        SERVER: GET "/v1/server", () => OK ServerReport;
        /// Start or stop using a disk of this server. The members of the cluster do not change.
        CHANGE_SERVER_DISK: POST "/v1/server/disks", Body<ServerDiskChange> => OK ServerReport;
        /// List the disks of this node.
        DISKS: GET "/v1/disks", () => OK DisksReport;
        /// Retire or replace a disk of this node, or cancel a retirement.
        CHANGE_DISK: POST "/v1/disks", Body<DiskChange> => OK DisksReport;
        /// Get the logical and raw bytes of the cluster, by medium and storage class.
        USAGE: GET "/v1/usage", () => OK UsageReport;
        /// Get the effective settings of all nodes, without secrets.
        SETTINGS: GET "/v1/config", () => OK SettingsReport;
        /// Make all nodes reread their configuration and TLS certificate. If a node finds an invalid
        /// file, no node changes anything, and the response has the status 200 too.
        RELOAD_SETTINGS: POST "/v1/config/reload", () => OK ReloadReport;
        /// Get the round-trip times and the faults of the links between all nodes.
        LINKS: GET "/v1/links", () => OK LinksReport;
        /// Get the metrics, workers and disks of any node.
        NODE_DIAGNOSTICS: GET "/v1/nodes/{name}/diagnostics", () => OK NodeDiagnostics;
    }

    "export" {
        /// Export the buckets, settings, identities, targets and encryption keys.
        EXPORT_CLUSTER: POST "/v1/cluster/export", Body<ExportRequest> => OK ExportFile;
        /// Import an export. The request fails with `DANGEROUS` if entries differ and `on_conflict`
        /// is `refuse`.
        IMPORT_CLUSTER: POST "/v1/cluster/import", Body<RestoreRequest> => OK RestoreReport;
    }

    "sites" {
        /// List the sites. The node contacts each site first.
        LIST_SITES: GET "/v1/sites", () => OK SitesReport;
        /// Add a cluster as a site. If `local.endpoints` is empty, the HTTP ports of this cluster's
        /// nodes are used.
        ADD_SITE: POST "/v1/sites", Body<AddSite> => OK SitesReport;
        /// Replace the endpoints of a site.
        SET_SITE: PATCH "/v1/sites/{name}", Body<SetSiteRequest> => OK SitesReport;
        /// Remove a site that is not a bucket's home.
        REMOVE_SITE: DELETE "/v1/sites/{name}", Query<RemoveSiteQuery> => NO_CONTENT ();
        /// Make a site the principal.
        PROMOTE_SITE: POST "/v1/sites/{name}/promote", Body<PromoteSiteRequest> => OK SitesReport;
        /// Allow another cluster to add this one.
        INVITE_SITE: POST "/v1/site/invitation", () => OK SiteInvitation;
        /// Clear this site's report of the changes that a forced promotion discarded.
        ACKNOWLEDGE_LOST_CHANGES: DELETE "/v1/site/lost-changes", () => NO_CONTENT ();
        /// Reject a key at this site.
        DISABLE_KEY_AT_SITE: POST "/v1/site/disabled-keys/{id}", () => OK SitesReport;
        /// Accept a key again.
        ENABLE_KEY_AT_SITE: DELETE "/v1/site/disabled-keys/{id}", () => NO_CONTENT ();
    }

    "placements" {
        /// List the home and the copies of each bucket.
        LIST_PLACEMENTS: GET "/v1/placements", () => OK Vec<BucketPlacement>;
        /// Get a bucket's home and copies.
        GET_PLACEMENT: GET "/v1/buckets/{name}/placement", () => OK BucketPlacement;
        /// Change a bucket's copies or mode.
        SET_PLACEMENT: PATCH "/v1/buckets/{name}/placement",
            Body<SetPlacementRequest> => OK BucketPlacement;
        /// Make a copy the bucket's home.
        SWITCH_BUCKET: POST "/v1/buckets/{name}/switch", Body<SwitchRequest> => OK SwitchReport;
        /// End the pause of a switch.
        CANCEL_SWITCH: DELETE "/v1/buckets/{name}/switch", () => OK BucketPlacement;
        /// Move a bucket to another site.
        MOVE_BUCKET: POST "/v1/buckets/{name}/move", Body<SwitchRequest> => OK SwitchReport;
        /// Compare a bucket's copies with its home.
        VERIFY_COPIES: POST "/v1/buckets/{name}/placement/verify",
            Body<VerifyCopiesRequest> => OK CopiesReport;
        /// Plan or force the failover of a site.
        FAIL_OVER: POST "/v1/failover", Body<FailoverRequest> => OK FailoverReport;
        /// List the writes that were set aside after a failover.
        LIST_CONFLICTS: GET "/v1/conflicts", () => OK ConflictReport;
        /// Delete the listed conflicts and their data.
        DELETE_CONFLICTS: DELETE "/v1/conflicts", () => OK ConflictReport;
    }

    "membership" {
        /// Get the members, the staged changes and the recent plans.
        LAYOUT: GET "/v1/layout", () => OK LayoutInfo;
        /// Stage membership changes.
        STAGE: POST "/v1/layout/stage", Body<StageRequest> => OK LayoutInfo;
        /// Stage a doubling of the ring.
        STAGE_DOUBLING: POST "/v1/layout/stage/double-partitions", () => OK LayoutInfo;
        /// Discard the staged changes.
        CLEAR: POST "/v1/layout/clear", () => OK LayoutInfo;
        /// Preview a commit of the staged changes.
        PLAN: GET "/v1/layout/plan", () => OK PlanPreview;
        /// Preview a commit with additional changes. The additional changes are not staged.
        PLAN_WITH: POST "/v1/layout/plan", Body<StageRequest> => OK PlanPreview;
        /// Commit the staged changes.
        COMMIT: POST "/v1/layout/commit", Body<CommitRequest> => OK LayoutInfo;
        /// Cancel the running plan and restore the previous membership. Without `force`, a
        /// dangerous cancellation is rejected with `DANGEROUS`.
        CANCEL: POST "/v1/layout/cancel", OptionalBody<CommitRequest> => OK LayoutInfo;
        /// Preview the cancellation of the running plan. The request changes nothing.
        CANCEL_PLAN: POST "/v1/layout/cancel/plan", () => OK PlanPreview;
        /// Get each node's progress on the running plan.
        TRANSFERS: GET "/v1/transfers", () => OK Transfers;
        /// Approve the rebuild of a member that is down. The member is rebuilt if it next starts
        /// with an empty data directory.
        APPROVE_REBUILD: POST "/v1/nodes/{name}/rebuild", () => OK RebuildApproval;
        /// Get the risks of rebuilding a member, and the progress of its rebuild.
        REBUILD_STATE: GET "/v1/nodes/{name}/rebuild", () => OK RebuildState;
        /// List the members with their self-healing state.
        LIST_NODES: GET "/v1/nodes", () => OK HealingReport;
        /// Start, change or end a member's maintenance period, during which the member is neither
        /// marked out nor taken back in.
        SET_MAINTENANCE: POST "/v1/nodes/{name}/maintenance",
            Body<MaintenanceRequest> => OK HealingReport;
        /// Start, change or end the maintenance period of all members of a zone.
        SET_ZONE_MAINTENANCE: POST "/v1/zones/{zone}/maintenance",
            Body<MaintenanceRequest> => OK HealingReport;
        /// Check whether all data stays readable and writable if some members stop now. The request
        /// stops no node.
        OK_TO_STOP: POST "/v1/ok-to-stop", Body<StopRequest> => OK StopReport;
    }

    "repair" {
        /// List the hints that nodes store for replicas that were unreachable.
        HINTS: GET "/v1/hints", () => OK HintsReport;
        /// Get the status of anti-entropy repair.
        REPAIR_STATUS: GET "/v1/repair", () => OK RepairReport;
        /// Start, pause or resume repair.
        REPAIR: POST "/v1/repair", Body<RepairRequest> => OK RepairReport;
        /// List the buckets that have lost data.
        LOSSES: GET "/v1/losses", () => OK LossReport;
        /// Acknowledge all known losses. The request clears the health finding `DATA_LOST`, returns
        /// the losses, and changes no data.
        ACKNOWLEDGE_LOSSES: POST "/v1/losses/acknowledge", () => OK LossReport;
    }

    "buckets" {
        /// List all buckets.
        LIST_BUCKETS: GET "/v1/buckets", () => OK Vec<BucketSummary>;
        /// Create a bucket.
        CREATE_BUCKET: POST "/v1/buckets", Body<CreateBucketRequest> => CREATED BucketInfo;
        /// Get a bucket's settings and usage.
        GET_BUCKET: GET "/v1/buckets/{name}", () => OK BucketOverview;
        /// Change a bucket's consistency level, storage class or quota.
        SET_BUCKET: PATCH "/v1/buckets/{name}", Body<SetBucketRequest> => OK BucketSummary;
        /// Change a bucket's rate limits.
        SET_BUCKET_RATE_LIMITS: PATCH "/v1/buckets/{name}/rate-limits",
            Body<RateLimitsChange> => OK BucketSummary;
        /// Get a bucket's compression mode and the space that compression saves.
        GET_COMPRESSION: GET "/v1/buckets/{name}/compression", () => OK CompressionReport;
        /// Get the failures of disks, servers and zones that a bucket survives now.
        BUCKET_SURVIVAL: GET "/v1/buckets/{name}/survival", () => OK BucketSurvival;
        /// Change a bucket's compression mode.
        SET_COMPRESSION: PATCH "/v1/buckets/{name}/compression",
            Body<SetCompressionRequest> => OK CompressionReport;
        /// Change a bucket's owner.
        SET_BUCKET_OWNER: POST "/v1/buckets/{name}/owner", Body<SetOwnerRequest> => OK OwnerReport;
        /// List the running and ended imports.
        LIST_IMPORTS: GET "/v1/imports", () => OK Vec<BucketImportReport>;
        /// Import a bucket from a target.
        START_IMPORT: POST "/v1/buckets/{name}/import",
            Body<StartImportRequest> => OK StartImportReport;
        /// Show the progress of an import.
        GET_IMPORT: GET "/v1/buckets/{name}/import", () => OK BucketImportReport;
        /// Start the last comparison.
        FINISH_IMPORT: POST "/v1/buckets/{name}/import/finish",
            Query<FinishImportQuery> => OK BucketImportReport;
        /// End an import early.
        CANCEL_IMPORT: POST "/v1/buckets/{name}/import/cancel",
            Body<CancelImportRequest> => OK CancelReport;
        /// Delete an empty bucket.
        DELETE_BUCKET: DELETE "/v1/buckets/{name}", () => NO_CONTENT ();
        /// Change a credential's permissions on a bucket that it does not own.
        CHANGE_GRANT: PATCH "/v1/buckets/{name}/grants", Body<GrantRequest> => OK BucketInfo;
    }

    "bucket replication" {
        /// Get the replication state of all buckets.
        REPLICATION: GET "/v1/replication", () => OK ReplicationReport;
        /// Get the replication state of a bucket.
        BUCKET_REPLICATION: GET "/v1/buckets/{name}/replication", () => OK ReplicationReport;
        /// Start comparing a bucket with its destinations on this node.
        VERIFY_REPLICATION: POST "/v1/buckets/{name}/replication/verify",
            Body<VerifyReplicasRequest> => OK ReplicaVerification;
        /// Get this node's latest comparison of a bucket with its destinations.
        REPLICATION_VERIFICATION: GET "/v1/buckets/{name}/replication/verify",
            () => OK ReplicaVerification;
        /// Queue every object that a bucket's replication rules select.
        RESYNC_REPLICATION: POST "/v1/buckets/{name}/replication/resync",
            Body<ResyncRequest> => OK ReplicationReport;
    }

    "setup" {
        /// Get the setup file that describes an account, without secrets.
        EXPORT_SETUP: GET "/v1/setup", Query<SetupQuery> => OK SetupExport;
        /// Apply a setup file, or report its differences from the cluster.
        APPLY_SETUP: POST "/v1/setup", Body<SetupRequest> => OK SetupReport;
    }

    "migration" {
        /// Get the progress of the latest migration.
        GET_MIGRATION: GET "/v1/migration", () => OK LatestMigration;
        /// Start to migrate the buckets and identities of another installation.
        START_MIGRATION: POST "/v1/migration", Body<StartMigrationRequest> => OK MigrationPlan;
        /// Start a new comparison with the source.
        COMPARE_MIGRATION: POST "/v1/migration/compare",
            Body<CompareMigrationRequest> => OK MigrationStatus;
        /// Finish the migration after a clean comparison. A takeover removes MinIO's files.
        FINISH_MIGRATION: POST "/v1/migration/finish",
            Body<FinishMigrationRequest> => OK MigrationStatus;
        /// List the writes to a bucket that the source lacks.
        MIGRATION_CHANGES: GET "/v1/buckets/{name}/migration/changes",
            Query<ChangesQuery> => OK ChangesPage;
    }

    "backup" {
        /// Get the state of the cluster's backup.
        GET_BACKUP: GET "/v1/backup", () => OK BackupStatus;
        /// Start or change the backup. `quorate backup setup` prepares the destination first.
        SET_BACKUP: PUT "/v1/backup", Body<SetBackupRequest> => OK BackupStatus;
        /// Stop the backup. The destination keeps its data.
        STOP_BACKUP: DELETE "/v1/backup", () => NO_CONTENT ();
        /// Record the result of a test of the backup.
        RECORD_BACKUP_TEST: POST "/v1/backup/tests", Body<RecordTestRequest> => OK BackupStatus;
        /// Save the pending changes to the archive now. The status shows when that is done.
        SAVE_BACKUP: POST "/v1/backup/saves", Body<SaveBackupRequest> => OK BackupStatus;
        /// List the restores from archives.
        LIST_RESTORES: GET "/v1/backup/restores", () => OK Vec<RestoreStatus>;
        /// Import settings from an archive, and start or continue the restores of buckets.
        START_RESTORE: POST "/v1/backup/restores", Body<RestoreBackupRequest> => OK StartedRestore;
        /// End the restore of a bucket, which keeps what it has.
        CANCEL_RESTORE: DELETE "/v1/backup/restores/{bucket}", () => NO_CONTENT ();
    }

    "targets" {
        /// List the targets with their backlogs.
        LIST_TARGETS: GET "/v1/targets", () => OK Vec<TargetInfo>;
        /// Add a target. Repeating the request has no effect.
        ADD_TARGET: POST "/v1/targets", Body<TargetRequest> => CREATED TargetInfo;
        /// Get a target.
        GET_TARGET: GET "/v1/targets/{name}", () => OK TargetInfo;
        /// Change a target. Its backlog is kept.
        SET_TARGET: PATCH "/v1/targets/{name}", Body<TargetRequest> => OK TargetInfo;
        /// Remove a target. Without `force`, the request fails with `DANGEROUS` if a bucket uses
        /// the target.
        REMOVE_TARGET: DELETE "/v1/targets/{name}", Query<DeleteQuery> => NO_CONTENT ();
        /// Test a target from this node. A failed test has the status 200 too.
        TEST_TARGET: POST "/v1/targets/{name}/test", () => OK TargetTest;
    }

    "objects" {
        /// Get the replicas of a key and the version that each one stores.
        LOCATE: GET "/v1/locate", Query<LocateQuery> => OK Location;
        /// List one page of the objects that are not at full redundancy.
        OBJECTS_AT_RISK: GET "/v1/objects", Query<ObjectListQuery> => OK ObjectList;
        /// Get the encoding and location of an object's data.
        OBJECT_BYTES: GET "/v1/object/bytes", Query<HistoryQuery> => OK BytesReport;
        /// Get the current write of a key and the writes that lost a conflict.
        OBJECT_HISTORY: GET "/v1/object/history", Query<HistoryQuery> => OK HistoryReport;
    }

    "encryption" {
        /// Get the encryption settings and keys.
        ENCRYPTION: GET "/v1/encryption", () => OK EncryptionReport;
        /// Change the encryption settings, or create, rotate or retire a key.
        CHANGE_ENCRYPTION: POST "/v1/encryption", Body<EncryptionChange> => OK EncryptionReport;
        /// Rewrap one page of a bucket's objects, versions, open uploads and values.
        REWRAP: POST "/v1/encryption/rewrap", Body<RewrapRequest> => OK RewrapReport;
        /// Delete a key generation. Without `force`, the request fails with 409 if records depend
        /// on the generation, and with 503 if the records cannot all be counted.
        RETIRE: POST "/v1/encryption/retire", Body<RetireRequest> => OK RetireReport;
        /// Count the records that depend on each key generation. The request reads every record on
        /// every node.
        KEY_USAGE: GET "/v1/encryption/usage", Query<KeyUsageQuery> => OK KeyUsageReport;
        /// Get the state of the cluster secret on all members. The response also reports the data
        /// that depends on the previous secret.
        SECRET: GET "/v1/secret", () => OK SecretReport;
        /// Apply one step of a cluster secret rotation. A `rewrap` handles up to 100 rows, so
        /// repeat it while the stage is `needs_rewrap`.
        CHANGE_SECRET: POST "/v1/secret", Body<SecretChange> => OK SecretReport;
    }

    "credentials" {
        /// Import users, groups, policies and access keys from MinIO into one account atomically.
        IMPORT_IAM: POST "/v1/iam-import", Body<IamImportRequest> => OK IamImportReport;
        /// List all credentials.
        LIST_KEYS: GET "/v1/keys", () => OK Vec<KeyReport>;
        /// Create a credential.
        CREATE_KEY: POST "/v1/keys", Body<CreateKeyRequest> => CREATED KeyCreated;
        /// Get a credential without its secret access key.
        GET_KEY: GET "/v1/keys/{id}", () => OK KeyReport;
        /// Change the combined quota of all buckets that a credential owns.
        SET_KEY: PATCH "/v1/keys/{id}", Body<SetKeyRequest> => OK KeyReport;
        /// Change the rate limits of a credential's account.
        SET_KEY_RATE_LIMITS: PATCH "/v1/keys/{id}/rate-limits",
            Body<RateLimitsChange> => OK KeyReport;
        /// Delete a credential. Its buckets are not deleted. Without `force`, the request fails
        /// with `DANGEROUS` if the credential's account has identities, which would be deleted.
        DELETE_KEY: DELETE "/v1/keys/{id}", Query<DeleteQuery> => NO_CONTENT ();
        /// Replace a credential's secret access key. The old secret stops working.
        ROTATE_KEY: POST "/v1/keys/{id}/rotate", () => OK KeyCreated;
    }

    "identities" {
        /// List all accounts.
        LIST_ACCOUNTS: GET "/v1/accounts", () => OK Vec<AccountInfo>;
        /// Revoke the temporary credentials of a person or of a whole account.
        REVOKE_SESSIONS: POST "/v1/accounts/{account}/revoke-sessions",
            Body<RevokeSessionsRequest> => OK SessionsRevoked;
        /// List the users of an account.
        LIST_USERS: GET "/v1/accounts/{account}/users", () => OK Vec<UserInfo>;
        /// Create a user.
        CREATE_USER: POST "/v1/accounts/{account}/users",
            Body<CreateUserRequest> => CREATED UserInfo;
        /// Get a user.
        GET_USER: GET "/v1/accounts/{account}/users/{name}", () => OK UserInfo;
        /// Enable or disable a user, or change its policies.
        SET_USER: PATCH "/v1/accounts/{account}/users/{name}", Body<SetUserRequest> => OK UserInfo;
        /// Delete a user. Without `force`, the request fails with `DANGEROUS` if the user has
        /// access keys or inline policies, or if a policy names the user.
        DELETE_USER: DELETE "/v1/accounts/{account}/users/{name}",
            Query<DeleteQuery> => NO_CONTENT ();
        /// Invalidate all existing temporary credentials of a user.
        REVOKE_USER_SESSIONS: POST "/v1/accounts/{account}/users/{name}/revoke-sessions",
            () => OK UserInfo;
        /// List the groups of an account.
        LIST_GROUPS: GET "/v1/accounts/{account}/groups", () => OK Vec<GroupInfo>;
        /// Create a group.
        CREATE_GROUP: POST "/v1/accounts/{account}/groups",
            Body<CreateGroupRequest> => CREATED GroupInfo;
        /// Get a group.
        GET_GROUP: GET "/v1/accounts/{account}/groups/{name}", () => OK GroupInfo;
        /// Enable or disable a group, or change its members or policies.
        SET_GROUP: PATCH "/v1/accounts/{account}/groups/{name}",
            Body<SetGroupRequest> => OK GroupInfo;
        /// Delete a group. Without `force`, the request fails with `DANGEROUS` if the group has
        /// members or inline policies.
        DELETE_GROUP: DELETE "/v1/accounts/{account}/groups/{name}",
            Query<DeleteQuery> => NO_CONTENT ();
        /// List the roles of an account.
        LIST_ROLES: GET "/v1/accounts/{account}/roles", () => OK Vec<RoleInfo>;
        /// Create a role.
        CREATE_ROLE: POST "/v1/accounts/{account}/roles",
            Body<CreateRoleRequest> => CREATED RoleInfo;
        /// Get a role.
        GET_ROLE: GET "/v1/accounts/{account}/roles/{name}", () => OK RoleInfo;
        /// Change the settings or policies of a role.
        SET_ROLE: PATCH "/v1/accounts/{account}/roles/{name}", Body<SetRoleRequest> => OK RoleInfo;
        /// Delete a role. Without `force`, the request fails with `DANGEROUS` if the role has
        /// inline policies, or if a policy names the role.
        DELETE_ROLE: DELETE "/v1/accounts/{account}/roles/{name}",
            Query<DeleteQuery> => NO_CONTENT ();
        /// Invalidate all existing temporary credentials of a role.
        REVOKE_ROLE_SESSIONS: POST "/v1/accounts/{account}/roles/{name}/revoke-sessions",
            () => OK RoleInfo;
        /// List the custom and built-in policies of an account.
        LIST_POLICIES: GET "/v1/accounts/{account}/policies", () => OK Vec<PolicyInfo>;
        /// Create a managed policy.
        CREATE_POLICY: POST "/v1/accounts/{account}/policies",
            Body<CreatePolicyRequest> => CREATED PolicyInfo;
        /// Get a managed policy.
        GET_POLICY: GET "/v1/accounts/{account}/policies/{name}", () => OK PolicyInfo;
        /// Add, select or delete a version of a managed policy.
        SET_POLICY: PATCH "/v1/accounts/{account}/policies/{name}",
            Body<SetPolicyRequest> => OK PolicyInfo;
        /// Delete a managed policy. Without `force`, the request fails with `DANGEROUS` if the
        /// policy is attached.
        DELETE_POLICY: DELETE "/v1/accounts/{account}/policies/{name}",
            Query<DeleteQuery> => NO_CONTENT ();
        /// List the OpenID Connect providers of an account.
        LIST_PROVIDERS: GET "/v1/accounts/{account}/oidc-providers", () => OK Vec<ProviderInfo>;
        /// Create an OpenID Connect provider.
        CREATE_PROVIDER: POST "/v1/accounts/{account}/oidc-providers",
            Body<CreateProviderRequest> => CREATED ProviderInfo;
        /// Get an OpenID Connect provider.
        GET_PROVIDER: GET "/v1/accounts/{account}/oidc-providers/{name}", () => OK ProviderInfo;
        /// Change the audiences of an OpenID Connect provider.
        SET_PROVIDER: PATCH "/v1/accounts/{account}/oidc-providers/{name}",
            Body<SetProviderRequest> => OK ProviderInfo;
        /// Delete an OpenID Connect provider. Without `force`, the request fails with `DANGEROUS`
        /// if a role trusts the provider.
        DELETE_PROVIDER: DELETE "/v1/accounts/{account}/oidc-providers/{name}",
            Query<DeleteQuery> => NO_CONTENT ();
        /// List the additional access keys of an account.
        LIST_ACCESS_KEYS: GET "/v1/accounts/{account}/access-keys", () => OK Vec<AccessKeyInfo>;
        /// Create an access key.
        CREATE_ACCESS_KEY: POST "/v1/accounts/{account}/access-keys",
            Body<CreateAccessKeyRequest> => CREATED AccessKeyCreated;
        /// Get an access key.
        GET_ACCESS_KEY: GET "/v1/accounts/{account}/access-keys/{name}", () => OK AccessKeyInfo;
        /// Enable, disable, expire or narrow an access key.
        SET_ACCESS_KEY: PATCH "/v1/accounts/{account}/access-keys/{name}",
            Body<SetAccessKeyRequest> => OK AccessKeyInfo;
        /// Delete an access key.
        DELETE_ACCESS_KEY: DELETE "/v1/accounts/{account}/access-keys/{name}",
            Query<DeleteQuery> => NO_CONTENT ();
    }
}
