# Prometheus alerting rules for Quorate.
#
# Scrape /metrics on the admin port of every node; it needs no token. By default, admin.listen accepts connections only
# from the node's own machine. The quota alert also needs /metrics/buckets, which requires a token.
#
# A server with several disks is one target, whose series have the label "disk". "This node" then means that disk.
#
# A counter is not exported until its first increment. The corruption alert therefore tests the counters' values rather
# than their rates, and it clears when the node restarts.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: max without (instance, disk) (quorate_gossip_peers{liveness="down"}) > 0
        for: 5m
        annotations:
          summary: "Nodes or disks down: {{ $value }}. Run 'quorate status' to identify them, and restart them."
      - alert: QuorateDiskDown
        expr: quorate_disk_up == 0
        for: 2m
        annotations:
          summary: "The disk {{ $labels.disk }} of this server is down. Run 'quorate disk list' for the remedy."
      - alert: QuorateRedundancyExhausted
        expr: >-
          max without (instance, disk, liveness) (quorate_gossip_peers{liveness="down"})
          - max without (instance, disk, state) (quorate_healing_members{state="out"})
          >= (min without (instance, disk, domain) (quorate_layout_failures_tolerated{domain="disk"}) > 0)
          or (max without (instance, disk, liveness) (quorate_gossip_peers{liveness="down"}) > 0
          and min without (instance, disk) (quorate_disk_losses_survived) == 0)
        for: 1h
        annotations:
          summary: "One more failed disk or node may stop requests. Run 'quorate status' for the remedy."
      - alert: QuorateNoRedundancy
        expr: max without (instance, disk) (quorate_disk_notices) > 0
        for: 1h
        annotations:
          summary: "The failure of one device can lose data ({{ $labels.code }}). Run 'quorate status' for the remedy."
      - alert: QuorateMetadataBackupFails
        expr: quorate_store_backup_failed > 0
        for: 15m
        annotations:
          summary: "This node cannot back up its metadata. Run 'quorate status' for the cause."
      - alert: QuorateHealingBlocked
        expr: max without (instance, disk) (quorate_healing_members{state="blocked"}) > 0
        for: 5m
        annotations:
          summary: "Nodes that are down and whose data cannot be re-replicated: {{ $value }}. Run 'quorate node list' to see why."
      - alert: QuorateNodeOut
        expr: max without (instance, disk) (quorate_healing_members{state="out"}) > 0
        for: 1d
        annotations:
          summary: "Nodes that have been marked out for a day: {{ $value }}. Start, remove or replace them."
      - alert: QuorateNotHeard
        # Without metrics, none of the other rules can fire.
        expr: absent(quorate_disk_bytes)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus receives no metrics from any node. Either all nodes are down, or their admin ports are unreachable."
      - alert: QuorateNodeRestarts
        expr: changes(quorate_started_seconds[30m]) > 2
        annotations:
          summary: "This node restarted {{ $value }} times in 30 minutes. Check its log for the cause."
      - alert: QuorateNoQuorum
        expr: max without (instance, disk) (quorate_partitions_without_quorum) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Partitions without a quorum (keys={{ $labels.keys }}): {{ $value }}. Run 'quorate status' to see which nodes are missing."
      - alert: QuorateObjectsUnreadable
        expr: sum without (instance, disk) (quorate_objects_at_risk{state=~"unreadable|lost"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Objects that are {{ $labels.state }}: {{ $value }}. Run 'quorate object list --unreadable' to list them."
      - alert: QuorateDataLost
        expr: max without (instance, disk) (quorate_lost_shards) > 0
        labels:
          severity: critical
        annotations:
          summary: "Index shards that lost all replicas: {{ $value }}. Run 'quorate loss list' to see the affected buckets."
      - alert: QuorateWritesPossiblyLost
        expr: max without (instance, disk) (quorate_possible_loss_shards) > 0
        labels:
          severity: warning
        annotations:
          summary: "Index shards that may have lost writes: {{ $value }}. Run 'quorate loss list' to see the affected buckets."
      - alert: QuorateDiskStopped
        expr: quorate_disk_stopped > 0
        labels:
          severity: critical
        annotations:
          summary: "A write or fsync failed, and this node rejects writes. Check its log and its disk, then restart it."
      - alert: QuorateDiskHung
        expr: quorate_disks_unresponsive{state="hung"} > 0
        labels:
          severity: critical
        annotations:
          summary: "A disk of this node does not respond. Run 'quorate status' for its directory, and check the kernel log."
      - alert: QuorateDiskSyncSlow
        expr: quorate_disks_unresponsive{state="slow"} > 0
        for: 5m
        annotations:
          summary: "Every fsync on a disk of this node takes at least 400 ms. Run 'quorate status' for its directory."
      - alert: QuorateLinkFaulty
        expr: quorate_peer_links{state!="ok"} > 0
        for: 2m
        annotations:
          summary: "Links from this node that are {{ $labels.state }}: {{ $value }}. Run 'quorate node links'."
      - alert: QuorateSlowReplica
        expr: increase(quorate_slow_replica_writes_total[5m]) > 0
        for: 15m
        annotations:
          summary: "Uploads through this node keep leaving a slow replica to repair. Run 'quorate status' and 'quorate node links'."
      - alert: QuorateLogLinesDropped
        expr: increase(quorate_log_lines_dropped_total[10m]) > 0
        annotations:
          summary: "This node drops log lines because its stderr is blocked or failing. Check the log collector and its disk."
      - alert: QuorateDiskOut
        expr: quorate_disks{state=~"failed|missing|unused"} > 0
        annotations:
          summary: "A disk of this node is {{ $labels.state }}, and the remaining disks have taken over. Run 'quorate disk list'."
      - alert: QuorateDiskReadsSlow
        expr: quorate_disk_slow > 0
        for: 10m
        annotations:
          summary: "Reads from the disk {{ $labels.folder }} are persistently slow. Run 'quorate disk list'."
      - alert: QuorateCapacityNearlyReached
        expr: quorate_capacity_bytes{kind="held"} / ignoring (kind) quorate_capacity_bytes{kind="most"} > 0.9
        for: 10m
        annotations:
          summary: "This node has used more than 90% of its capacity. Delete objects, add nodes, or raise the capacity."
      - alert: QuorateDiskNearlyFull
        expr: >-
          quorate_disk_bytes{kind="free"} / ignoring (kind) quorate_disk_bytes{kind="total"} < 0.1
          or quorate_disk_room_bytes{kind="free"} / ignoring (kind) quorate_disk_room_bytes{kind="total"} < 0.05
        for: 10m
        annotations:
          summary: "Less than 10% of this node's disk space, or less than 5% of one disk, is free. Free space or delete objects."
      - alert: QuorateDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, disk, le) (rate(quorate_store_write_seconds_bucket[10m]))) > 0.5
        for: 10m
        annotations:
          summary: "The p99 latency of fsynced writes on this node exceeds 500 ms. Check its disk."
      - alert: QuorateWritesStalled
        expr: avg_over_time(quorate_store_writes_stalled[10m]) > 0.25
        for: 10m
        annotations:
          summary: "RocksDB delays this node's writes because compaction is behind. Use a faster metadata disk, raise limits.memory, or add nodes."
      - alert: QuorateTooManyTableFiles
        expr: sum without (kind) (quorate_store_files) > quorate_store_open_files_max
        for: 1h
        annotations:
          summary: "The metadata store has more files than it may keep open, which slows reads. Raise the open file limit (LimitNOFILE) and restart the node."
      - alert: QuorateDiskHangs
        expr: min_over_time(quorate_store_commit_queue[3m]) > 0 unless rate(quorate_store_commits_total[3m]) > 0
        # A node that has just started has no rate yet.
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Writes on this node are blocked by an fsync that does not complete. Check its disk and the kernel log."
      - alert: QuorateDamage
        expr: >-
          quorate_store_damaged_reads_total > 0 or quorate_store_damaged_rows_total > 0 or quorate_scrub_damaged_total > 0
          or quorate_extents_damaged_total > 0 or quorate_inline_mended_total > 0
        labels:
          severity: critical
        annotations:
          summary: "This node found corrupt data on its disk. The data is repaired from other replicas, but the disk should be replaced."
      - alert: QuorateDamageUnrepaired
        expr: quorate_damage_pending > 0
        for: 15m
        annotations:
          summary: "This node has damaged data that is not repaired yet (kind={{ $labels.kind }}). Run 'quorate status'."
      - alert: QuorateNotProven
        # The threshold is three times the default repair.interval. The value -1 means that a partition was never verified.
        expr: quorate_repair_oldest_proof_seconds > 1800 or quorate_repair_oldest_proof_seconds < 0
        for: 1h
        annotations:
          summary: "Some partitions have not been verified in sync recently. Run 'quorate repair status'."
      - alert: QuorateBytesMissing
        expr: quorate_extents_missing > 0 unless increase(quorate_extents_fetched_total[10m]) > 0
        for: 1h
        annotations:
          summary: "This node cannot fetch missing data from any replica (extents missing: {{ $value }}). Check whether nodes are down."
      - alert: QuorateRequestsFail
        expr: >-
          sum without (instance, disk, operation, status) (rate(quorate_s3_requests_total{status="5xx"}[5m]))
          / sum without (instance, disk, operation, status) (rate(quorate_s3_requests_total{status!="throttled"}[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "More than 1% of S3 requests fail with a 5xx status. Run 'quorate status'."
      - alert: QuorateKvRequestsFail
        expr: >-
          sum without (instance, disk, operation, status) (rate(quorate_kv_requests_total{status="5xx"}[5m]))
          / sum without (instance, disk, operation, status) (rate(quorate_kv_requests_total{status!="throttled"}[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "More than 1% of key-value requests fail with a 5xx status. Run 'quorate status'."
      - alert: QuorateConfigurationInvalid
        expr: max without (disk) (quorate_config_reload_failed == 1)
        for: 10m
        annotations:
          summary: "The node rejected its configuration and would not restart with it. Run 'quorate config reload' to see the cause."
      - alert: QuorateOverloaded
        # These requests receive a 503 response before the per-API request counters see them.
        expr: sum without (disk) (rate(quorate_http_requests_refused_total[5m])) > 0.1
        for: 5m
        annotations:
          summary: "The '{{ $labels.listener }}' listener rejects {{ $value }} requests per second. Raise limits.requests or add nodes."
      - alert: QuorateQuotaNearlyReached
        expr: max without (instance, disk) (quorate_bucket_quota_used_percent) >= 90
        for: 10m
        annotations:
          summary: "The {{ $labels.scope }} {{ $labels.name }} has used {{ $value }}% of its quota. Delete objects, or raise the quota."
      - alert: QuorateTenantThrottled
        expr: sum without (instance, disk) (rate(quorate_rate_limit_rejections_total[5m])) > 1
        for: 15m
        annotations:
          summary: "A rate limit ({{ $labels.scope }}, {{ $labels.limit }}) rejects {{ $value }} requests per second. Run 'quorate top --by principal --status 503' to identify the tenant."
      - alert: QuorateIdentityProviderDown
        expr: max without (disk) (quorate_oidc_issuer_up == 0 or quorate_ldap_up == 0)
        for: 5m
        annotations:
          summary: "This node cannot use an OpenID Connect issuer or the LDAP server. Run 'quorate status' for the cause."
      - alert: QuorateVaultFault
        expr: max without (disk) (quorate_vault_fault > 0)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "This node cannot use Vault ({{ $labels.kind }}). Run 'quorate status' for the remedy."
      - alert: QuorateObjectsZoneUnsafe
        expr: sum without (disk) (quorate_zone_unsafe_objects) > 0
        for: 1h
        annotations:
          summary: "Objects that would not survive the loss of a zone or server: {{ $value }}. Run 'quorate status' for the remedy."
      - alert: QuorateReencodingFails
        expr: increase(quorate_reencoding_failures_total[30m]) > 0 and increase(quorate_reencoded_bytes_total[30m]) == 0
        for: 1h
        annotations:
          summary: "Re-encoding on this node keeps failing and makes no progress. Run 'quorate transfers' for the cause."
      - alert: QuorateMetadataNarrow
        expr: max without (disk) (quorate_layout_narrow_buckets > 0)
        for: 1h
        annotations:
          summary: "Buckets whose metadata survives fewer failures than their erasure code: {{ $value }}. Run 'quorate status' for the reason."
      - alert: QuorateRangeLimitNear
        expr: max without (disk) (quorate_layout_ranges > 0.9 * 32768)
        for: 1h
        annotations:
          summary: "The cluster has {{ $value }} of at most 32,768 ranges. Delete unused buckets, or raise index.split_size."
      - alert: QuorateBacklogGrowing
        expr: quorate_backlog_growing > 0
        for: 15m
        annotations:
          summary: "The backlog {{ $labels.backlog }} of this node keeps growing. Run 'quorate status' and 'quorate workers'."
      - alert: QuoratePackingFails
        expr: increase(quorate_packing_failures_total[30m]) > 0 and increase(quorate_packed_bytes_total[30m]) == 0
        for: 1h
        annotations:
          summary: "Packing on this node keeps failing and makes no progress. Run 'quorate workers' for the cause."
      - alert: QuorateSecretMismatch
        expr: max without (disk) (quorate_peer_secret_mismatches > 0)
        for: 5m
        annotations:
          summary: "Peers whose cluster secret differs from this node's: {{ $value }}. Run 'quorate status'."
      - alert: QuorateSecretRotationUnfinished
        expr: max without (disk) (quorate_previous_secret_accepted > 0)
        for: 24h
        annotations:
          summary: "This node still accepts the previous cluster secret. Run 'quorate secret status' and finish the rotation."
      - alert: QuorateNoVote
        expr: quorate_strong_vote < 1
        for: 1h
        annotations:
          summary: "This node cannot vote in Paxos rounds for strong keys. It regains its vote once all nodes are up at the same time."
      - alert: QuorateReplicaIncomplete
        expr: max without (disk) (quorate_replication_problems > 0)
        for: 5m
        annotations:
          summary: "Replications whose target lacks data: {{ $value }}. Run 'quorate replication status'."
      - alert: QuorateBackupFailing
        expr: max without (disk) (quorate_backup_buckets{state="failing"} > 0)
        for: 15m
        annotations:
          summary: "Buckets whose backup fails: {{ $value }}. Run 'quorate backup status'."
      - alert: QuorateImportStalled
        expr: max without (disk) (quorate_import_stalled > 0)
        for: 5m
        annotations:
          summary: "Imports that cannot finish: {{ $value }}. Run 'quorate bucket import status'."
      - alert: QuorateImportOriginFailing
        expr: increase(quorate_import_client_requests_total{result="failed"}[2m]) > 0
        for: 2m
        annotations:
          summary: "Clients receive 503 because this node cannot read from the origin of an import. Run 'quorate bucket import status'."
      - alert: QuorateTargetFailing
        expr: >
          sum by (job, target, purpose) (rate(quorate_outbox_deliveries_total{result="retry"}[2m])) > 0
          and max by (job, target, purpose) (quorate_outbox_lag_seconds) > 60
        for: 5m
        annotations:
          summary: "Deliveries to {{ $labels.target }} ({{ $labels.purpose }}) keep failing. Run 'quorate status' for the cause."
      - alert: QuorateReplicationIncomplete
        # The counter appears with the first failure, which increase() alone would miss.
        expr: >
          increase(quorate_outbox_deliveries_total{purpose="replication",result="failed"}[1h]) > 0
          or (quorate_outbox_deliveries_total{purpose="replication",result="failed"}
          unless quorate_outbox_deliveries_total offset 1h)
        annotations:
          summary: "{{ $labels.target }} permanently rejected changes. Run 'quorate replication status' for the cause."
      - alert: QuorateTargetLagging
        expr: max by (job, target, purpose) (quorate_outbox_lag_seconds) > 900
        for: 5m
        annotations:
          summary: "A change has been pending for {{ $labels.target }} ({{ $labels.purpose }}) for over 15 minutes. Run 'quorate status'."
      - alert: QuorateTargetBacklogHigh
        expr: >
          sum by (job, target) (quorate_outbox_pending{purpose="notification"})
          >= max by (job, target) (quorate_notification_backlog_limit) / 2
        for: 1m
        annotations:
          summary: "The target {{ $labels.target }} has reached half of its backlog limit. Run 'quorate target list'."
      - alert: QuorateTargetBacklogFull
        expr: >
          sum by (job, target) (quorate_outbox_pending{purpose="notification"})
          >= max by (job, target) (quorate_notification_backlog_limit)
        annotations:
          summary: "The target {{ $labels.target }} has reached its backlog limit, so writes are rejected or their events are dropped."
      - alert: QuorateEventsDropped
        expr: increase(quorate_outbox_dropped_total[15m]) > 0
        annotations:
          summary: "This node has dropped events for {{ $labels.target }}, whose backlog is full. Run 'quorate target list'."
      - alert: QuorateAuditLinesDropped
        expr: increase(quorate_audit_lines_dropped_total[15m]) > 0
        annotations:
          summary: "This node has dropped audit log lines for its {{ $labels.destination }}. Run 'quorate status' for the cause."
      - alert: QuorateAuditLogFailing
        expr: increase(quorate_audit_failures_total[2m]) > 0
        for: 5m
        annotations:
          summary: "This node keeps failing to deliver its audit log to its {{ $labels.destination }}. Run 'quorate workers' for the cause."
      - alert: QuorateAccessLogRecordsDropped
        expr: increase(quorate_access_log_records_dropped_total{reason!="rejected"}[15m]) > 0
        annotations:
          summary: "This node has dropped S3 server access log records ({{ $labels.reason }}). Run 'quorate status' and 'quorate workers'."
      - alert: QuorateBucketFrozen
        expr: max without (disk) (quorate_site_placement_problems{problem="frozen"} > 0)
        for: 1m
        annotations:
          summary: "A switch between sites has paused the writes to buckets: {{ $value }}. Run 'quorate site buckets'."
      - alert: QuorateBucketHomeDown
        expr: max without (disk) (quorate_site_placement_problems{problem="home_down"} > 0)
        for: 1m
        annotations:
          summary: "The home site of buckets is unreachable: {{ $value }}. Restore it, or run 'quorate site failover SITE'."
      - alert: QuorateBucketFailedOver
        expr: max without (disk) (quorate_site_placement_problems{problem="failed_over"} > 0)
        for: 1h
        annotations:
          summary: "Buckets whose former home has not returned since their failover: {{ $value }}. Run 'quorate site buckets'."
      - alert: QuorateBucketCopyDiffers
        expr: max without (disk) (quorate_site_placement_problems{problem="differs"} > 0)
        for: 30m
        annotations:
          summary: "Buckets with a copy that differs from the home: {{ $value }}. Run 'quorate site verify'."
      - alert: QuorateSiteWriteConflicts
        expr: max without (disk) (quorate_site_placement_problems{problem="conflicts"} > 0)
        for: 5m
        annotations:
          summary: "Writes were set aside after a failover. Run 'quorate site conflicts'."
      - alert: QuorateClockSkew
        expr: max without (disk) (abs(quorate_time_offset_seconds) > 5)
        for: 5m
        annotations:
          summary: "This node's clock differs from cluster time by {{ $value }} s. Run 'chronyc makestep'."
      - alert: QuorateTimeUnconfirmed
        expr: max without (disk) (quorate_time_confirmed == 0)
        for: 5m
        annotations:
          summary: "This node has paused automatic deletions, because its time is not confirmed. Run 'quorate status'."
      - alert: QuorateSiteUnreachable
        expr: max without (disk) (quorate_site_reachable == 0)
        for: 2m
        annotations:
          summary: "This node cannot reach the site {{ $labels.site }}. Run 'quorate site list' for the cause."
      - alert: QuorateSiteRegistryStale
        expr: max without (disk) (quorate_site_registry_age_seconds > 60 or quorate_site_registry_age_seconds < 0)
        for: 2m
        annotations:
          summary: "This site lacks recent buckets, identities or settings of the principal site. Run 'quorate site list'."
      - alert: QuorateSiteRestored
        expr: max without (disk) (quorate_site_restored > 0)
        annotations:
          summary: "This site was restored from an older copy and is catching up. Run 'quorate site list'."
      - alert: QuorateSiteChangesLost
        expr: max without (disk) (quorate_site_lost_changes > 0)
        annotations:
          summary: "A forced promotion discarded changes at this site: {{ $value }}. Run 'quorate site list'."
