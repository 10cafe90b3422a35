# Rules for Prometheus, whose targets are the nodes' admin ports (/metrics, no token; admin.listen lets
# only the node's own machine in unless it is changed).
# Counters appear when they first count, so rules about damage look at their value, not at its growth: they
# are silent again once the node was restarted.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: max without (instance) (quorate_gossip_peers{liveness="down"}) > 0
        for: 5m
        annotations:
          summary: "{{ $value }} nodes are down. quorate status names them: start them again."
      - alert: QuorateNotHeard
        # All other rules are silent then.
        expr: absent(quorate_disk_bytes)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus hears no node: all are down, or their admin ports are not reached."
      - alert: QuorateNodeRestarts
        expr: changes(quorate_started_seconds[30m]) > 2
        annotations:
          summary: "This node was started {{ $value }} times in half an hour. Its log says why it ends."
      - alert: QuorateNoQuorum
        expr: max without (instance) (quorate_partitions_without_quorum) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Too few owners of {{ $value }} partitions serve '{{ $labels.keys }}': quorate status."
      - alert: QuorateObjectsUnreadable
        expr: sum without (instance) (quorate_objects_at_risk{state=~"unreadable|lost"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} objects are {{ $labels.state }}. quorate object list --unreadable names them."
      - alert: QuorateDataLost
        expr: max without (instance) (quorate_lost_shards) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} index shards lost all their replicas. quorate loss list names the buckets."
      - alert: QuorateDiskStopped
        expr: quorate_disk_stopped > 0
        labels:
          severity: critical
        annotations:
          summary: "A write or sync failed. Look at the log and the disk of this node, then start it again."
      - alert: QuorateDiskOut
        expr: quorate_disks{state=~"failed|missing|unused"} > 0
        annotations:
          summary: "A disk of this node is {{ $labels.state }}, and the others do its work: quorate disk list."
      - alert: QuorateCapacityNearlyReached
        expr: quorate_capacity_bytes{kind="held"} / ignoring (kind) quorate_capacity_bytes{kind="most"} > 0.9
        for: 10m
        annotations:
          summary: "This node soon holds what its capacity allows. Delete objects, add nodes, or raise it."
      - alert: QuorateDiskNearlyFull
        expr: >-
          quorate_disk_bytes{kind="free"} / ignoring (kind) quorate_disk_bytes{kind="total"} < 0.1
          or quorate_disk_room_bytes{kind="free"} / ignoring (kind) quorate_disk_room_bytes{kind="total"} < 0.05
        for: 10m
        annotations:
          summary: "Less than a tenth of the disk is free. Make room, or delete objects."
      - alert: QuorateDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(quorate_store_write_seconds_bucket[10m]))) > 0.5
        for: 10m
        annotations:
          summary: "One synced write in a hundred takes more than half a second."
      - alert: QuorateDiskHangs
        expr: min_over_time(quorate_store_commit_queue[3m]) > 0 unless rate(quorate_store_commits_total[3m]) > 0
        # A node that has just started has no rate yet.
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Writes wait for a sync that does not end. Look at this node's disk and its kernel's log."
      - alert: QuorateDamage
        expr: quorate_store_damaged_reads_total > 0 or quorate_store_damaged_rows_total > 0 or quorate_scrub_damaged_total > 0
        labels:
          severity: critical
        annotations:
          summary: "This disk damages data. It is mended from other copies; replace the disk."
      - alert: QuorateNotProven
        # Three times repair.interval; -1 if some partition has no proof at all.
        expr: quorate_repair_oldest_proof_seconds > 1800 or quorate_repair_oldest_proof_seconds < 0
        for: 1h
        annotations:
          summary: "Not all copies are known to agree: quorate repair status."
      - alert: QuorateBytesMissing
        expr: quorate_extents_missing > 0 unless increase(quorate_extents_fetched_total[10m]) > 0
        for: 1h
        annotations:
          summary: "This node lacks the bytes of {{ $value }} extents, and finds no good copy: are nodes down?"
      - alert: QuorateRequestsFail
        expr: >-
          sum without (instance, operation, status) (rate(quorate_s3_requests_total{status="5xx"}[5m]))
          / sum without (instance, operation, status) (rate(quorate_s3_requests_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "More than one S3 request in a hundred is answered with 5xx: quorate status."
      - alert: QuorateKvRequestsFail
        expr: >-
          sum without (instance, operation, status) (rate(quorate_kv_requests_total{status="5xx"}[5m]))
          / sum without (instance, operation, status) (rate(quorate_kv_requests_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "More than one key-value request in a hundred is answered with 5xx: quorate status."
      - alert: QuorateOverloaded
        # These are answered 503 before they are counted as requests.
        expr: rate(quorate_http_requests_refused_total[5m]) > 0.1
        for: 5m
        annotations:
          summary: "'{{ $labels.listener }}' refuses {{ $value }} requests a second: raise limits.requests, or add nodes."
      - alert: QuorateVaultFault
        expr: quorate_vault_fault > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "This node cannot use Vault ({{ $labels.kind }}). quorate status shows the remedy."
      - alert: QuorateObjectsZoneUnsafe
        expr: quorate_zone_unsafe_objects > 0
        for: 1h
        annotations:
          summary: "{{ $value }} objects would not survive the loss of a zone: quorate status gives the remedy."
      - alert: QuorateReencodingFails
        expr: increase(quorate_reencoding_failures_total[30m]) > 0 and increase(quorate_reencoded_bytes_total[30m]) == 0
        for: 1h
        annotations:
          summary: "Re-encoding fails on this node and makes no progress: quorate transfers says why."
      - alert: QuorateSecretMismatch
        expr: quorate_peer_secret_mismatches > 0
        for: 5m
        annotations:
          summary: "This node and {{ $value }} peers have different cluster secrets: quorate status."
      - alert: QuorateSecretRotationUnfinished
        expr: quorate_previous_secret_accepted > 0
        for: 24h
        annotations:
          summary: "This node still accepts the previous cluster secret: quorate secret status."
      - alert: QuorateNoVote
        expr: quorate_strong_vote < 1
        for: 1h
        annotations:
          summary: "This node has no vote on what is strong. It gets it back once all nodes are up together."
