//! The table of health codes, and the only constructors of findings.
//!
//! Every entry has a severity, a meaning and an action for the operator, so a check cannot raise an
//! undocumented code. `make reference` generates `docs/reference/health-codes.md` from this table.
//! Scripts and alerts match on the names, so a name must never change.

use crate::admin_api::{CREDENTIALS_SEALED, Finding, HealthLevel, READ_ONLY};

/// The health level at which a code is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    /// A risk that the operator may have chosen. It affects neither health nor exit codes.
    Notice,
    Warning,
    Critical,
    /// A warning that becomes critical under a condition which the code's meaning states.
    Conditional,
}

macro_rules! health_codes {
    ($($variant:ident = $name:expr, $severity:ident,
        meaning: $meaning:literal, action: $action:literal;)*) => {
        /// The stable identifier of one kind of finding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum HealthCode {
            $(#[doc = $meaning] $variant,)*
        }

        impl HealthCode {
            pub(super) const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the code as it appears in `quorate status` and the admin API.
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            pub(super) const fn severity(self) -> Severity {
                match self { $(Self::$variant => Severity::$severity,)* }
            }

            /// Returns the meaning of the code and the operator's action, in Markdown.
            #[cfg(test)]
            pub(super) const fn documentation(self) -> (&'static str, &'static str) {
                match self { $(Self::$variant => ($meaning, $action),)* }
            }
        }
    };
}

health_codes! {
    AuditLogIncomplete = "AUDIT_LOG_INCOMPLETE", Warning,
        meaning: "A node has dropped lines of its audit log in the last 15 minutes, or has been \
            unable to deliver them for 30 seconds. Requests are still served.",
        action: "Repair the file or the webhook that the finding names. If the destination is only \
            too slow, raise `audit.webhook_batch_size` or `audit.queue_size`. Dropped lines cannot \
            be recovered.";
    BacklogGrowing = "BACKLOG_GROWING", Warning,
        meaning: "Background work of a node is overdue, and its amount has grown for five minutes. \
            The disks can fill with data that clients have already replaced or deleted.",
        action: "Resolve the other findings first, because most work waits for replicas that are \
            down. `quorate workers` on that node shows each backlog and the errors of the workers.";
    BackupIncomplete = "BACKUP_INCOMPLETE", Warning,
        meaning: "The backup lacks the current settings, or the copy of a bucket does not advance.",
        action: "Remove the cause that `quorate backup status` names, and repeat `quorate backup setup`.";
    BackupTestAge = "BACKUP_TEST_AGE", Notice,
        meaning: "The cluster has a backup. The notice gives the age of its last successful test.",
        action: "Run `quorate backup test` regularly.";
    BackupTestFailed = "BACKUP_TEST_FAILED", Warning,
        meaning: "The last test could not read the backup, or found that it lacks writes.",
        action: "Repair the backup, repeat `quorate backup setup`, and test it again.";
    BackupUntested = "BACKUP_UNTESTED", Warning,
        meaning: "The backup has passed no test for 35 days.",
        action: "Run `quorate backup test`.";
    BucketCopyDiffers = "BUCKET_COPY_DIFFERS", Warning,
        meaning: "The last comparison of a bucket's copy with its home found keys that differ, \
            although no change of them was in transit, or the copy has lost data.",
        action: "Run `quorate site verify` to list the keys. With `--repair`, the sites exchange \
            them, and the next comparison clears the finding.";
    BucketFailedOver = "BUCKET_FAILED_OVER", Warning,
        meaning: "A bucket was failed over, and its former home has not delivered its last writes \
            yet. The new home keeps every change for that site meanwhile.",
        action: "Start the failed site. If it is lost, give it up with `quorate site remove`, and \
            add a copy at another site.";
    BucketFrozen = "BUCKET_FROZEN", Warning,
        meaning: "A switch between sites has paused the writes to a bucket for more than 10 \
            seconds. The pause ends by itself at the timeout of the switch.",
        action: "Wait for the switch, run the command again to resume it, or end it with \
            `quorate site switch BUCKET --cancel`.";
    BucketHomeDown = "BUCKET_HOME_DOWN", Warning,
        meaning: "The home site of a bucket has not responded for 10 seconds, so the requests that \
            need the home fail.",
        action: "Restore the site or the network. If the site is lost, run \
            `quorate site failover SITE`.";
    BytesMissing = "BYTES_MISSING", Warning,
        meaning: "Some rows refer to object data that is missing or corrupt on a replica.",
        action: "Start any node that is down. Repair then fetches the data; `quorate repair status` \
            shows the progress.";
    CapacityExceedsDisks = "CAPACITY_EXCEEDS_DISKS", Warning,
        meaning: "A node's capacity in the layout is larger than its disks, so the disks will fill \
            up before the node holds its share. Only nodes that set `node.disks` or \
            `node.capacity_is_limit` report this code.",
        action: "Add a disk to the node, or lower its capacity with \
            `quorate layout stage set NAME --capacity SIZE` and `quorate layout commit`.";
    CapacityReached = "CAPACITY_REACHED", Warning,
        meaning: "A node that sets `node.capacity_is_limit` has reached its capacity and rejects \
            new data.",
        action: "Delete objects, add nodes, or raise the capacity with \
            `quorate layout stage set NAME --capacity SIZE` and `quorate layout commit`.";
    CertificateExpired = "CERTIFICATE_EXPIRED", Warning,
        meaning: "The TLS certificate of the queried node has expired, is not valid yet, or has \
            less than a week and less than a quarter of its lifetime left.",
        action: "Renew the files in `s3.tls_cert` and `s3.tls_key`, then send `SIGHUP` to the node.";
    ClassesDiffer = "CLASSES_DIFFER", Warning,
        meaning: "The nodes have different settings for a storage class. The class uses its default \
            until they agree.",
        action: "Configure the same `[classes]` section on all nodes and restart them.";
    ClassTooWide = "CLASS_TOO_WIDE", Warning,
        meaning: "The erasure code of a storage class has more fragments than the cluster has \
            storage nodes.",
        action: "Add nodes, or configure a narrower code in `[classes]` on all nodes and restart \
            them.";
    ClassZoneUnsafe = "CLASS_ZONE_UNSAFE", Warning,
        meaning: "The erasure code of a storage class would not survive the loss of a zone, because \
            one zone would hold more fragments than the code can lose. Within a single zone, the \
            codes that end in `ZONE_UNSAFE` refer to servers.",
        action: "Configure the code that the finding suggests on all nodes, and restart them one at \
            a time. Stored objects are then re-encoded in the background.";
    ClockSkew = "CLOCK_SKEW", Warning,
        meaning: "A node's system clock differs from cluster time by more than 5 seconds. The node \
            uses cluster time instead.",
        action: "Synchronize the node's clock, for example with `chronyc makestep`.";
    ClusterMismatch = "CLUSTER_MISMATCH", Warning,
        meaning: "A node that belongs to a different cluster uses this cluster's secret.",
        action: "Give each cluster its own `cluster.secret`.";
    CredentialsSealed = CREDENTIALS_SEALED, Conditional,
        meaning: "The queried node cannot decrypt some stored credentials or encryption keys, \
            because they were encrypted under a different `cluster.secret`. The finding is critical \
            if all credentials or any encryption key are affected.",
        action: "Restart the nodes with their original `cluster.secret`, or set the original as \
            `cluster.previous_secret`. If that secret is lost, create new credentials and delete the \
            ones that `quorate secret status` lists.";
    DataDamaged = "DATA_DAMAGED", Warning,
        meaning: "A node has found corrupt, truncated or missing data on its disks, and has not \
            repaired it yet.",
        action: "Keep all nodes running, and check the disks of that node. If a corrupt \
            metadata block remains, rebuild the node from other replicas. Without other replicas, \
            use `quorate salvage`.";
    DataLost = "DATA_LOST", Critical,
        meaning: "A partition lost all of its replicas, or the data of some objects is lost. Keys in \
            a lost partition return 404. The finding survives restarts until you acknowledge it.",
        action: "Run `quorate loss list`, restore the listed buckets from a backup, then run \
            `quorate loss acknowledge`.";
    DisksShareDevice = "DISKS_SHARE_DEVICE", Notice,
        meaning: "Several directories of a server are on one device, so they fail together.",
        action: "Give each directory its own disk, or set `node.accept_no_redundancy`.";
    DiskDown = "DISK_DOWN", Warning,
        meaning: "A disk of a running server is missing, empty, hung, failed or still starting.",
        action: "Mount the disk. If it is lost, mount a new disk in its place and run \
            `quorate disk replace PATH` on that server.";
    DiskFailed = "DISK_FAILED", Warning,
        meaning: "One of a node's data disks has failed. The node restores that disk's data from \
            other replicas onto its remaining disks.",
        action: "Mount an empty disk at the same path and run `quorate disk replace PATH`, or stop \
            using the disk with `quorate disk retire PATH`.";
    DiskFull = "DISK_FULL", Warning,
        meaning: "A node's disk is full, and the node rejects new objects. It still serves reads and \
            deletions.",
        action: "Free space on the disk, add a disk to `node.disks`, or delete objects and their old \
            versions. By default, space is reclaimed 60 to 90 seconds after a deletion.";
    DiskHung = "DISK_HUNG", Warning,
        meaning: "A disk has not responded for 10 seconds. If it holds the metadata or is the only \
            data disk, the node is unready and stores no writes until the disk responds. One of \
            several data disks is reported as `DISK_FAILED` after a minute.",
        action: "Check the kernel log, and the disk's load, connection and SMART data. Do not stop \
            other nodes meanwhile.";
    DiskMediumFull = "DISK_MEDIUM_FULL", Warning,
        meaning: "The fast or the regular disks of a node lack space, so some of their data is on \
            the other kind of disk. The data moves back once there is space.",
        action: "Add a disk of that kind, delete objects, or move objects to a storage class on the \
            other medium. `quorate disk usage` shows the amounts.";
    DiskMediumMissing = "DISK_MEDIUM_MISSING", Warning,
        meaning: "A storage class uses fast or regular disks, but a storage node has no such disk in \
            service. The node stores that data on its other disks.",
        action: "Replace the failed disk, or add a disk to `node.fast_disks` or `node.disks` and \
            restart the node.";
    DiskMissing = "DISK_MISSING", Warning,
        meaning: "A node did not find one of its data disks at startup. The node restores that \
            disk's data from other replicas onto its remaining disks.",
        action: "Mount the disk and restart the node. If the disk is lost, proceed as for \
            `DISK_FAILED`.";
    DiskNearlyFull = "DISK_NEARFULL", Warning,
        meaning: "Less than 10% of a node's disk space is free.",
        action: "Free space on the disk, or delete objects.";
    DiskRetiring = "DISK_RETIRING", Warning,
        meaning: "A disk is being retired, and some of its data has not moved to other disks yet.",
        action: "Keep all nodes running. `quorate disk list` shows how much data remains.";
    DiskSlow = "DISK_SLOW", Warning,
        meaning: "Reads from a disk have been slow for at least a minute, because the disk is \
            failing or overloaded. Clients are served from other replicas where possible.",
        action: "Check the disk's load and SMART data, and the kernel log. If the disk is failing, \
            run `quorate disk retire PATH`, or replace the node if it has no other disk.";
    DiskStopped = "DISK_STOPPED", Warning,
        meaning: "A write or fsync failed on a node. The node serves reads, but rejects writes until \
            it is restarted. A server restarts the nodes of its disks itself.",
        action: "Check the node's log and disk, then restart the node. If the log reports corrupt \
            tables, rebuild the node from other replicas. Without other replicas, keep its \
            directories and use `quorate salvage`.";
    DiskSyncSlow = "DISK_SYNC_SLOW", Warning,
        meaning: "For 20 seconds, every probe of a disk has taken at least 400 ms to fsync. Writes \
            are slow whenever their quorum needs this node.",
        action: "Check the kernel log, and the disk's load, connection and SMART data.";
    DiskUnused = "DISK_UNUSED", Warning,
        meaning: "A directory is listed in `node.disks`, but the node does not use it.",
        action: "Run `quorate disk list` to see the reason. Mount the correct, empty disk there and \
            run `quorate disk replace PATH`.";
    FilterEncodingLiteral = "FILTER_ENCODING_LITERAL", Notice,
        meaning: "An earlier release stored a notification filter with a `+` or a percent escape, which \
            is compared literally. Amazon S3 and new rules decode it.",
        action: "Give the rule a new ID to have its filter decoded. Write a real `+` as `%2B`.";
    FilterWildcardLiteral = "FILTER_WILDCARD_LITERAL", Notice,
        meaning: "The key filter of a notification rule contains a `*` that matches only an asterisk, \
            as in Amazon S3. The rule probably selects no events.",
        action: "Remove the `*` from the filter, for example by changing the suffix `*.jpg` to `.jpg`.";
    DataDirectoryRolledBack = "FOLDER_ROLLED_BACK", Critical,
        meaning: "The queried node's data directory is older than the one that its peers last saw, \
            because a snapshot was restored or the disk lost fsynced writes. The node stops, \
            because it may have lost writes that it acknowledged.",
        action: "If other nodes hold replicas, give the node an empty data directory and empty \
            `node.disks`, and start it once with `--rebuild`. Otherwise, keep its directories and \
            use `quorate salvage`.";
    HealingBlocked = "HEALING_BLOCKED", Warning,
        meaning: "A member has been down for longer than `repair.out_after`, but the cluster cannot \
            mark it out and restore its redundancy. The finding states the reason.",
        action: "Start the member or replace it. `quorate node list` shows the reason for each \
            member.";
    ImportStalled = "IMPORT_STALLED", Conditional,
        meaning: "An import or a migration cannot finish. Either its source is unreachable, so that \
            listings and uncopied objects fail with 503, or something cannot be copied or has \
            changed in the source. The finding is critical while a takeover serves no clients.",
        action: "Run `quorate bucket import status NAME` or `quorate migrate status`, which show the \
            cause. Restore the source, or upload or delete the listed keys. Then finish again.";
    LdapUnreachable = "LDAP_UNREACHABLE", Warning,
        meaning: "A node cannot connect to the LDAP server, bind as `ldap.bind_dn` or search for \
            users and groups. LDAP sign-ins can fail on that node, but existing credentials keep \
            working.",
        action: "Start the LDAP server, or correct the `[ldap]` section and restart the node.";
    LinkBroken = "LINK_BROKEN", Warning,
        meaning: "Two nodes are up, but cannot connect to each other. If only one direction fails, \
            the finding names it. Requests through either node have one replica fewer.",
        action: "Check the routes, and the firewall rules for UDP on the peer port. \
            `quorate node links` shows all links.";
    LinkLossy = "LINK_LOSSY", Warning,
        meaning: "A link persistently loses about 3% of its packets or more, which delays requests.",
        action: "Check the interfaces, cables and switches for errors and overload. \
            `quorate node links` shows the loss.";
    LinkSlow = "LINK_SLOW", Warning,
        meaning: "Round trips between two nodes have taken at least 250 ms for about 20 seconds, \
            usually because the link is saturated.",
        action: "Check the speed and the load of the interfaces, and the CPU load of the nodes.";
    LinkTcpBlocked = "LINK_TCP_BLOCKED", Warning,
        meaning: "A node cannot connect to the peer port of a nearby node over TCP. Large objects \
            use QUIC instead, which needs more CPU.",
        action: "Allow TCP on the peer port and keep other listeners off that port, or set \
            `peer.tcp = false`.";
    MetadataBackupFailed = "METADATA_BACKUP_FAILED", Warning,
        meaning: "A sole storage node cannot back up its metadata to another disk. It retries every \
            five minutes.",
        action: "Remove the cause that the finding names, or change `node.metadata_backup_dir`.";
    MetadataNarrow = "METADATA_NARROW", Warning,
        meaning: "A bucket has fewer metadata replicas than its erasure code needs, so its \
            objects become unavailable after fewer failures. The finding states the reason.",
        action: "Keep all nodes running while the cluster widens the bucket. If it cannot, follow \
            the step in the finding. `quorate bucket info` shows the effect.";
    MetadataZoneUnsafe = "METADATA_ZONE_UNSAFE", Warning,
        meaning: "A bucket has so many metadata replicas, usually for an erasure code, that one of \
            three or more zones holds half of them. Without that zone, no object of the bucket has a \
            majority.",
        action: "Add storage nodes to the smaller zones. Until then, keep objects that must survive \
            a zone in buckets without that erasure code.";
    DuplicateNodes = "NODES_ALIKE", Warning,
        meaning: "Two running nodes have the same name or address. If one of them loses its disk, \
            the cluster cannot tell which member to rebuild.",
        action: "Give each node its own `node.name` and `peer.advertise`, and restart the nodes that \
            you changed.";
    NodeDown = "NODE_DOWN", Warning,
        meaning: "A member has not been heard from for about 2 seconds, is still starting, or runs a \
            release that is too old for a rolling upgrade.",
        action: "Start the node and check its log. If its data is lost, run \
            `quorate node rebuild NAME` and start the node with an empty data directory and the same \
            `node.name`.";
    NodeOut = "NODE_OUT", Warning,
        meaning: "A member stayed down and was marked out, so other nodes store its data. Its former \
            partitions purge no tombstones until it returns, is removed, or is written off after \
            `repair.rebuild_after`.",
        action: "Start the member, which is then taken back in after `repair.in_after`. If it will \
            not return, run `quorate node remove NAME` or `quorate node replace NAME NEW`.";
    NotAMember = "NOT_A_MEMBER", Warning,
        meaning: "The queried node is not a member of the cluster and serves no requests. It has not \
            been added yet, was removed, or was started without its disk.",
        action: "For a new node, run `quorate node add NAME` on a member. For a former member whose \
            disk is not mounted, mount the disk and restart the node. Shut down a removed node.";
    NotVerified = "NOT_PROVEN", Warning,
        meaning: "Some partitions have not been verified in sync within three times \
            `repair.interval`, or since one of their replicas restarted. A new sole server or a cluster \
            without buckets has two minutes for its first verification.",
        action: "Start any node that is down, then run `quorate repair start --wait`.";
    NoLayout = "NO_LAYOUT", Critical,
        meaning: "The cluster has not been initialized and serves no requests.",
        action: "Run `quorate cluster init --expect N`, where N is the number of initial nodes.";
    NoMetadataQuorum = "NO_METADATA_QUORUM", Warning,
        meaning: "No majority of the metadata voters is available, so members, buckets and \
            credentials cannot be changed. Without half of the voters, only sloppy buckets are \
            served.",
        action: "Start the nodes that the finding names. Rebuild any node whose data is lost with \
            `quorate node rebuild NAME`, which needs no quorum.";
    NoRedundancy = "NO_REDUNDANCY", Notice,
        meaning: "The only storage node has several disks, and the failure of any of them loses data.",
        action: "Add nodes, replace the node with a server that runs one node for each disk, or set \
            `node.accept_no_redundancy`.";
    NoStrongQuorum = "NO_STRONG_QUORUM", Critical,
        meaning: "In some partitions, fewer than a majority of the replicas can vote in Paxos rounds. \
            Requests for `strong` keys in those partitions return 503.",
        action: "Start all nodes and keep them running. A restarted node votes again once it has \
            reached a majority of the members. A rebuilt node votes again once all members are up \
            at the same time.";
    NoVote = "NO_VOTE", Warning,
        meaning: "A rebuilt node cannot vote in Paxos rounds yet, so `strong` requests need a \
            majority of all replicas without it.",
        action: "Keep all nodes running. The node regains its vote automatically.";
    ObjectsDegraded = "OBJECTS_DEGRADED", Warning,
        meaning: "Some objects are readable, but a replica or fragment is missing or unreachable.",
        action: "Bring back any node or disk that is down, and let repair finish. \
            `quorate object list --degraded` lists the objects.";
    ObjectsLost = "OBJECTS_LOST", Critical,
        meaning: "Too few replicas or fragments remain to read some objects, even if every node \
            returns. GET requests for them return 503.",
        action: "Run `quorate object list --lost`, then upload each object again or delete it.";
    ObjectsUnderprotected = "OBJECTS_UNDERPROTECTED", Warning,
        meaning: "Some objects on servers survive the loss of fewer disks than the erasure code, \
            usually after an upgrade or after disks were added.",
        action: "Keep all disks running, and leave free space. The objects are rewritten automatically; \
            `quorate transfers` shows the progress.";
    ObjectsUnreadable = "OBJECTS_UNREADABLE", Critical,
        meaning: "Some objects or key-value entries cannot be read because nodes or disks are down, \
            or because their only copy is on a disk that was replaced or retired.",
        action: "Bring back those nodes and disks. `quorate object list --unreadable` lists the \
            objects.";
    ObjectsZoneUnsafe = "OBJECTS_ZONE_UNSAFE", Warning,
        meaning: "Some stored objects use an erasure code that would not survive the loss of a zone.",
        action: "Resolve `NODE_OUT`, `CLASS_ZONE_UNSAFE`, `CLASSES_DIFFER` and `REPAIR_PAUSED` if \
            they are reported. The objects are then re-encoded automatically; `quorate transfers` \
            shows the progress.";
    OidcIssuerUnreachable = "OIDC_ISSUER_UNREACHABLE", Warning,
        meaning: "A node cannot load the discovery document or the signing keys of an OpenID Connect \
            issuer. The node uses the keys that it has for 24 hours, and existing credentials keep \
            working.",
        action: "Start the issuer, or correct its entry in `oidc.issuers` and restart the node.";
    PackingStalled = "PACKING_STALLED", Warning,
        meaning: "A node has failed to pack small objects in three consecutive scans. The objects \
            stay readable, but they remain replicated and take more space.",
        action: "`quorate bucket info` shows the cause. Resolve the findings about nodes and disks \
            first, because a pack needs every node that stores one of its fragments.";
    PartitionReadOnly = READ_ONLY, Critical,
        meaning: "In some partitions, too few replicas have a writable disk to form a write quorum. \
            Writes to those partitions are rejected. This is the only critical code that does not \
            make `/health/cluster` fail.",
        action: "Free space on full disks, and resolve every `DISK_STOPPED` finding.";
    PartitionUnavailable = "PARTITION_UNAVAILABLE", Critical,
        meaning: "Some partitions have too few replicas for a quorum, and requests for their keys \
            return 503. Joining and rebuilding replicas do not count. One node failure is enough for \
            a bucket with `--n 1`, at level `all`, or at level `strong` with `--n 2`.",
        action: "Start the nodes that the finding names, and keep all nodes running until their \
            replicas have caught up.";
    PlanStalled = "PLAN_STALLED", Warning,
        meaning: "A membership change is paused, has stopped moving partitions, or is waiting for \
            a node that is down.",
        action: "Run `quorate transfers` to see the cause. Start any node that is down, and resume \
            repair if it is paused.";
    RangeLimit = "RANGE_LIMIT", Warning,
        meaning: "The cluster has the maximum number of ranges, so growing ranges are no longer \
            split and nodes may fill unevenly.",
        action: "Delete buckets that are no longer needed, and raise `index.split_size`.";
    Rebuilding = "REBUILDING", Warning,
        meaning: "A node lost its data directory and is copying its partitions from other replicas. \
            It does not count toward the quorum of a partition until that partition is restored.",
        action: "Keep all nodes running. `quorate repair status` shows the progress.";
    RepairPaused = "REPAIR_PAUSED", Warning,
        meaning: "An operator paused repair on one or more nodes.",
        action: "Run `quorate repair resume`.";
    SecretMismatch = "SECRET_MISMATCH", Conditional,
        meaning: "The queried node and some peers reject each other because their `cluster.secret` \
            differs. The finding is critical on the node whose secret is wrong.",
        action: "Restart the misconfigured nodes with the secret of the other members. During a \
            rotation, also set the old secret as `cluster.previous_secret`.";
    SecretOnDisks = "SECRET_ON_DISKS", Warning,
        meaning: "Data is encrypted, but the data disks store the cluster secret that protects its \
            keys. Or a new secret is configured, and the old one has not left the disks.",
        action: "Restart with a new secret from outside the disks, and run `quorate secret rewrap`.";
    ServerDown = "SERVER_DOWN", Warning,
        meaning: "No disk of a server is reachable.",
        action: "Start the server and check its log. If its disks are lost, run \
            `quorate node rebuild SERVER` and start it with new disks.";
    SetupSkipped = "SETUP_SKIPPED", Warning,
        meaning: "The cluster differs from the setup file or the variables of a node, because the \
            node skipped a value when it started.",
        action: "If the file is right, run `quorate apply FILE`, or change the setting by hand. \
            Otherwise correct the file or the variable, and restart the node.";
    SiteChangesLost = "SITE_CHANGES_LOST", Warning,
        meaning: "Another site was promoted to principal by force, and did not have the latest \
            changes to buckets, identities or settings. This site has discarded those changes. \
            After a restore, the finding also names the buckets that no other site could refill.",
        action: "Repeat the changes that `quorate site list` shows, especially deletions of \
            credentials. Then run `quorate site acknowledge` at this site.";
    SiteRegistryStale = "SITE_REGISTRY_STALE", Warning,
        meaning: "This site has not synchronized its buckets, identities and settings with the \
            principal site for 30 seconds, or cannot apply one of the principal's changes.",
        action: "Run `quorate site list`, which names the cause.";
    SiteRestored = "SITE_RESTORED", Warning,
        meaning: "This site was restored from an older copy of its data directories. It serves no \
            requests until it has caught up with all other sites, and then replaces its copies of \
            buckets.",
        action: "Wait, and make sure that all sites are reachable. Afterwards, return the homes \
            with `quorate site switch`.";
    SiteUnreachable = "SITE_UNREACHABLE", Warning,
        meaning: "Another site has not responded for 5 seconds. Its buckets are unavailable. If it \
            is the principal, buckets, identities and settings cannot change.",
        action: "Restore the site or the network, or correct the site's endpoints with \
            `quorate site set`. If the site is lost, run `quorate site failover`.";
    SiteWriteConflicts = "SITE_WRITE_CONFLICTS", Warning,
        meaning: "A site returned after a failover with writes to keys that the new home had also \
            written. Its writes lost, and were set aside.",
        action: "List them with `quorate site conflicts`, recover what you need, and delete them \
            with `quorate site conflicts --delete --force`.";
    TargetBacklogFull = "TARGET_BACKLOG_FULL", Warning,
        meaning: "An event target has reached its limit of pending events. Depending on its \
            overflow policy, writes that would cause an event are rejected, or their events are \
            dropped.",
        action: "Repair the target, or raise its limit with \
            `quorate target set NAME --backlog-limit NUMBER`.";
    TargetBacklogHigh = "TARGET_BACKLOG_HIGH", Warning,
        meaning: "An event target has reached half of its limit of pending events.",
        action: "Repair the target, or raise its limit with \
            `quorate target set NAME --backlog-limit NUMBER`.";
    TargetDamaged = "TARGET_DAMAGED", Warning,
        meaning: "An exact replica has lost the data of some versions. The source polls it every 30 \
            seconds, and heals it automatically.",
        action: "Repair the disks of the target. If the finding stays, run \
            `quorate replication verify BUCKET --repair`.";
    TargetDiffers = "TARGET_DIFFERS", Warning,
        meaning: "A verification found missing or different objects at a replication target.",
        action: "Run `quorate replication verify BUCKET --repair`.";
    TargetFailing = "TARGET_FAILING", Warning,
        meaning: "Deliveries to a target or a site fail, and a change has been pending for more than \
            10 seconds. Pending changes are retried and are not lost.",
        action: "Run `quorate target test NAME`. Repair the target, or correct its address or secret \
            with `quorate target set NAME`.";
    TargetIncomplete = "TARGET_INCOMPLETE", Warning,
        meaning: "The replication of a change failed permanently, and no verification has been clean \
            since.",
        action: "Correct the cause, or exclude the objects from the rule. Then run \
            `quorate replication verify BUCKET --repair` until nothing differs.";
    TargetLagging = "TARGET_LAGGING", Warning,
        meaning: "A change has been pending for a target or a site for more than 5 minutes, although \
            recent deliveries succeeded.",
        action: "Check with `quorate target list` that the backlog shrinks. Otherwise the target is \
            too slow, or keeps rejecting some keys.";
    TimeUnconfirmed = "TIME_UNCONFIRMED", Conditional,
        meaning: "A node has paused lifecycle rules, expiry and garbage collection, because no peer \
            confirms its time, or because its machine is the only one and its clock has jumped. \
            The finding is critical if the responding node rejects writes for that reason.",
        action: "Correct the clocks, and start the members that are down. On a sole node or \
            server, run a time service, or `quorate cluster confirm-time` if its clock is right.";
    UnderReplicated = "UNDER_REPLICATED", Warning,
        meaning: "Some partitions have a replica that is down. That replica receives the writes it \
            missed when it returns.",
        action: "Start the nodes that are down.";
    UnlistedProxy = "UNLISTED_PROXY", Warning,
        meaning: "In the last 10 minutes, a proxy on an internal network forwarded a request whose \
            client is unknown. Policies that depend on the address or transport deny such requests.",
        action: "Add the proxy to `s3.trusted_proxies`, and make it set `X-Forwarded-For`.";
    UpgradeHeld = "UPGRADE_HELD", Warning,
        meaning: "All members run a new release, but a hold keeps the formats of the previous one. \
            The nodes can be rolled back, and the features that need new formats are off.",
        action: "Run `quorate upgrade finalize` once you trust the release, or roll the nodes back.";
    VaultKeyUnusable = "VAULT_KEY_UNUSABLE", Conditional,
        meaning: "A Vault key is missing or cannot encrypt, or a required version of the key is \
            disabled. The finding is critical if stored objects cannot be read.",
        action: "Check `vault.mount`. Restore the key in Vault, or lower its \
            `min_decryption_version` and run `quorate encryption rewrap`.";
    VaultPermissionDenied = "VAULT_PERMISSION_DENIED", Conditional,
        meaning: "The policy of the Vault token does not allow a path that a node needs. The finding \
            is critical if stored objects cannot be read.",
        action: "Allow the reported path in the token's policy, and check `vault.mount`.";
    VaultSealed = "VAULT_SEALED", Conditional,
        meaning: "Vault is sealed. The finding is critical if the reporting node has read or written \
            an object under a Vault key since it started.",
        action: "Run `vault operator unseal`.";
    VaultTokenRejected = "VAULT_TOKEN_REJECTED", Conditional,
        meaning: "The Vault token is expired, revoked or invalid. The finding is critical if the \
            reporting node has read or written an object under a Vault key since it started.",
        action: "Write a valid token to `vault.token_file`, which needs no restart, or change \
            `vault.token` and restart the node.";
    VaultUnreachable = "VAULT_UNREACHABLE", Conditional,
        meaning: "Requests to Vault fail with a connection error, a timeout or a server error. The \
            finding is critical if the reporting node has read or written an object under a Vault \
            key since it started.",
        action: "Start Vault, or correct `vault.url` and `vault.ca_file`.";
    VotersZoneUnsafe = "VOTERS_ZONE_UNSAFE", Warning,
        meaning: "The storage nodes span three or more zones, but the metadata voters would lose \
            their majority with one of them.",
        action: "The cluster spreads the voters once its members are up. If the \
            widest bucket needs more voters than the small zones can balance, add nodes to those zones.";
    WritesPossiblyLost = "WRITES_POSSIBLY_LOST", Warning,
        meaning: "A majority of a partition's replicas was destroyed, or a corrupt write was \
            discarded. Writes that had reached no other node are lost.",
        action: "Run `quorate loss list`, check the recent writes and deletions in the listed \
            buckets, then run `quorate loss acknowledge`.";
}

impl HealthCode {
    /// Returns the code of `finding`, or `None` if its name is not in the table.
    pub(crate) fn of(finding: &Finding) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.name() == finding.code)
    }

    /// Creates a finding with this code. `next` is the step that the operator should take.
    pub(crate) fn finding(self, summary: impl Into<String>, next: impl Into<String>) -> Finding {
        self.conditional_finding(HealthLevel::Warn, summary, next)
    }

    /// Creates a finding with this code. `level` applies if the severity is
    /// [`Severity::Conditional`]; other codes always have the level that the table gives them.
    pub(crate) fn conditional_finding(
        self,
        level: HealthLevel,
        summary: impl Into<String>,
        next: impl Into<String>,
    ) -> Finding {
        let level = match self.severity() {
            Severity::Critical => HealthLevel::Critical,
            Severity::Notice => HealthLevel::Ok,
            Severity::Warning => HealthLevel::Warn,
            Severity::Conditional => level,
        };
        Finding { code: self.name().to_owned(), level, summary: summary.into(), next: next.into() }
    }
}
