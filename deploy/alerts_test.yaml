# `make lint` plays these with promtool.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: all is well
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="a"}', values: '3x120'}
      - {series: 'ringkv_ring_down_nodes{instance="a"}', values: '0x30 1x3 0x87'} # a restart
      - {series: 'ringkv_ring_evicted_nodes{instance="a"}', values: '0x120'}
      - {series: 'ringkv_replica_slots{instance="a"}', values: '4096x120'}
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x50 stale 3x68'} # a restart
      - {series: 'ringkv_cluster_unavailable_slots{instance="g"}', values: '0x50 stale 4096 0x67'}
      - {series: 'ringkv_ring_age_seconds{instance="a"}', values: '5x120'}
      - {series: 'ringkv_consul_refusals{instance="a"}', values: '0x120'}
      - {series: 'ringkv_store_damaged{instance="a"}', values: '2x120'}
      - {series: 'ringkv_replica_commit_failures_total{instance="a"}', values: '0x120'}
      - {series: 'ringkv_replica_too_far_ahead_total{instance="a"}', values: '0x120'}
      - {series: 'ringkv_clock_offset_seconds{instance="a"}', values: '0x120'}
      - {series: 'ringkv_ring_foreign_nodes{instance="a"}', values: '0x120'}
      - {series: 'ringkv_limit_reached_total{instance="a",limit="gateways"}', values: '0x30 5x90'} # one burst
      - {series: 'ringkv_replica_slots_unsettled{instance="a"}', values: '4000-50x80 0x40'}
      - {series: 'ringkv_replica_slots_unsettled{instance="b"}', values: '4000x120'} # a long prefill
      - {series: 'ringkv_replica_slots_prefilled{instance="b"}', values: '0+30x120'}
      - {series: 'ringkv_store_disk_free_bytes{instance="a"}', values: '60x120'}
      - {series: 'ringkv_store_disk_size_bytes{instance="a"}', values: '100x120'}
      - {series: 'ringkv_http_requests_total{route="/kv",outcome="ok"}', values: '0+60000x120'}
      - {series: 'ringkv_http_requests_total{route="/kv",outcome="overloaded"}', values: '0+1x120'}
      - {series: 'ringkv_http_requests_total{route="/health-check",outcome="not_ready"}', values: '0+600x120'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{op="read",le="0.1"}', values: '0+999x120'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{op="read",le="+Inf"}', values: '0+1000x120'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[2h])', eval_time: 2h, exp_samples: []}

  - name: nothing is well
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_down_nodes{instance="a"}', values: '1x60 2x60'}
      - {series: 'ringkv_replica_slots{instance="a"}', values: '4096x120'}
      - {series: 'ringkv_cluster_unavailable_slots{instance="g"}', values: '9x60 stale'}
      - {series: 'ringkv_ring_age_seconds{instance="a"}', values: '0+60x120'}
      - {series: 'ringkv_consul_refusals{instance="a"}', values: '1x120'}
      - {series: 'ringkv_store_damaged{instance="a"}', values: '0x90 1x30'}
      - {series: 'ringkv_replica_commit_failures_total{instance="a"}', values: '0+1x120'}
      - {series: 'ringkv_replica_too_far_ahead_total{instance="a"}', values: '0+1x120'}
      - {series: 'ringkv_clock_offset_seconds{instance="a"}', values: '-60x120'}
      - {series: 'ringkv_ring_foreign_nodes{instance="a"}', values: '1x120'}
      - {series: 'ringkv_limit_reached_total{instance="a",limit="gateways"}', values: '0+1x120'}
      - {series: 'ringkv_replica_slots_unsettled{instance="a"}', values: '7x120'}
      - {series: 'ringkv_store_disk_free_bytes{instance="a"}', values: '10x120'}
      - {series: 'ringkv_store_disk_size_bytes{instance="a"}', values: '100x120'}
      - {series: 'ringkv_http_requests_total{route="/kv",outcome="ok"}', values: '0+99x120'}
      - {series: 'ringkv_http_requests_total{route="/kv",outcome="quorum_unavailable"}', values: '0+1x120'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{op="read",le="0.5"}', values: '0+50x120'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{op="read",le="+Inf"}', values: '0+50x120'}
    alert_rule_test:
      - alertname: RingkvRequestsFail
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: critical, outcome: quorum_unavailable}
            exp_annotations:
              summary: '1% of KV requests fail with quorum_unavailable'
              page: deploy/docs/troubleshooting.md
              line: '`quorum_unavailable`'
      - alertname: RingkvClockOff
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: 'The clock of a is off by -1m 0s'
              page: deploy/docs/troubleshooting.md
              line: '"the clock of'
    promql_expr_test: # each of the alarms has fired
      - expr: 'count(count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[2h])))'
        eval_time: 2h
        exp_samples: [{labels: '{}', value: 17}]

  - name: two of five nodes are evicted without traffic, and started later
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x30'}
      - {series: 'ringkv_ring_down_nodes{instance="g"}', values: '2 0x29'}
      - {series: 'ringkv_ring_evicted_nodes{instance="g"}', values: '0 2x19 0x9'}
      - {series: 'ringkv_cluster_unavailable_slots{instance="g"}', values: '1200x20 0x9'}
    promql_expr_test:
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="RingkvKeysUnavailable",severity="critical"}', value: 1}
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RingkvKeysUnavailable",severity="critical"}', value: 1}
          - {labels: '{alertname="RingkvNodeDown",severity="warning"}', value: 1}
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 22m
        exp_samples: []

  - name: one of four nodes is evicted, and given up later
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x30'}
      - {series: 'ringkv_ring_down_nodes{instance="g"}', values: '1 0x29'}
      - {series: 'ringkv_ring_evicted_nodes{instance="g"}', values: '0 1x19 0x9'}
      - {series: 'ringkv_cluster_unavailable_slots{instance="g"}', values: '0x30'}
    promql_expr_test:
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RingkvNodeDown",severity="warning"}', value: 1}
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 22m
        exp_samples: []

  - name: two nodes are down, and all keys are served
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x30'}
      - {series: 'ringkv_ring_down_nodes{instance="g"}', values: '2x30'}
      - {series: 'ringkv_ring_evicted_nodes{instance="g"}', values: '0x30'}
      - {series: 'ringkv_cluster_unavailable_slots{instance="g"}', values: '0x30'}
    promql_expr_test:
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RingkvNodeDown",severity="warning"}', value: 1}

  - name: two nodes are down, and no gateway judges
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x30'}
      - {series: 'ringkv_ring_down_nodes{instance="g"}', values: '2x30'}
    promql_expr_test:
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RingkvNodesDown",severity="critical"}', value: 1}
          - {labels: '{alertname="RingkvNodeDown",severity="warning"}', value: 1}

  - name: the only gateway is gone for a while
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="a"}', values: '3x30'}
      - {series: 'ringkv_replica_slots{instance="a"}', values: '4096x30'}
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x4 stale _x10 3x14'}
    promql_expr_test:
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="RingkvNoGateway",severity="critical"}', value: 1}
      - expr: 'count by (alertname, severity) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples: []

  # Time begins at 0 here. The gateway h has yet to read the note.
  - name: backups begin late, and end
    interval: 5m
    input_series:
      - {series: 'ringkv_backup_timestamp_seconds{instance="g"}', values: '0x335 100800x330'} # at 28h
      - {series: 'ringkv_backup_timestamp_seconds{instance="h"}', values: '0x666'}
    alert_rule_test:
      - eval_time: 27h
        alertname: RingkvBackupOld
        exp_alerts: &old
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'No backup has succeeded in the last 26 hours'
              page: deploy/docs/troubleshooting.md
              line: The last backup is old, or there is none
      - {eval_time: 29h, alertname: RingkvBackupOld, exp_alerts: []}
      - {eval_time: 53h50m, alertname: RingkvBackupOld, exp_alerts: []}
      - {eval_time: 54h30m, alertname: RingkvBackupOld, exp_alerts: *old}

  # The mirror of app/ dies after 10 minutes, and is promoted after 40. The gateway h has an old time of web/.
  - name: a mirror dies, and is promoted
    interval: 1m
    input_series:
      - {series: 'ringkv_mirror_timestamp_seconds{job="dc2",instance="g",folder="app/"}', values: '0+60x10 600x28 stale'}
      - {series: 'ringkv_mirror_timestamp_seconds{job="dc2",instance="h",folder="app/"}', values: '0+60x10 600x30 stale'}
      - {series: 'ringkv_mirror_timestamp_seconds{job="dc3",instance="g",folder="app/"}', values: '0+60x60'}
      - {series: 'ringkv_mirror_timestamp_seconds{job="dc2",instance="g",folder="web/"}', values: '0+60x60'}
      - {series: 'ringkv_mirror_timestamp_seconds{job="dc2",instance="h",folder="web/"}', values: '60x60'}
    alert_rule_test:
      - {eval_time: 20m, alertname: RingkvMirrorBehind, exp_alerts: []}
      - eval_time: 22m
        alertname: RingkvMirrorBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: dc2, folder: app/}
            exp_annotations:
              summary: 'The mirror of app/ is 12m 0s behind its source'
              page: deploy/docs/troubleshooting.md
              line: A mirror is behind
      - {eval_time: 42m, alertname: RingkvMirrorBehind, exp_alerts: []}

  # The first copy of big/ takes 25 minutes. That of all keys never ends, and is promoted after 50.
  - name: a first copy never ends
    interval: 1m
    input_series:
      - {series: 'ringkv_mirror_timestamp_seconds{instance="g"}', values: '0x49 stale'}
      - {series: 'ringkv_mirror_timestamp_seconds{instance="g",folder="big/"}', values: '0x24 1500+60x35'}
      - {series: 'ringkv_mirror_timestamp_seconds{instance="h",folder="big/"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 24m, alertname: RingkvMirrorIncomplete, exp_alerts: []}
      - {eval_time: 24m, alertname: RingkvMirrorBehind, exp_alerts: []}
      - eval_time: 31m
        alertname: RingkvMirrorIncomplete
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The mirror of all keys has not finished its first copy in 30 minutes'
              page: deploy/docs/troubleshooting.md
              line: A mirror is behind
      - {eval_time: 51m, alertname: RingkvMirrorIncomplete, exp_alerts: []}

  # The mirror of app/ repairs three keys after 10 minutes. That of web/ did so long ago, and the gateway h is new.
  - name: a mirror repairs keys
    interval: 1m
    input_series:
      - {series: 'ringkv_mirror_repaired_keys_total{job="dc2",instance="g",folder="app/"}', values: '0x9 3x80'}
      - {series: 'ringkv_mirror_repaired_keys_total{job="dc2",instance="g",folder="web/"}', values: '5x90'}
      - {series: 'ringkv_mirror_repaired_keys_total{job="dc2",instance="h",folder="web/"}', values: '_x5 5x85'}
    alert_rule_test:
      - {eval_time: 9m, alertname: RingkvMirrorRepaired, exp_alerts: []}
      - eval_time: 12m
        alertname: RingkvMirrorRepaired
        exp_alerts:
          - exp_labels: {severity: warning, job: dc2, folder: app/}
            exp_annotations:
              summary: 'The mirror of app/ has repaired keys that differed from its source'
              page: deploy/docs/troubleshooting.md
              line: A mirror has repaired keys
      - {eval_time: 75m, alertname: RingkvMirrorRepaired, exp_alerts: []}

  # prod has every trouble that is counted over a cluster, and staging has none. The two share addresses.
  - name: a healthy cluster hides nothing of another job
    interval: 5m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{job="prod",instance="a"}', values: '1x5'}
      - {series: 'ringkv_replica_slots{job="prod",instance="a"}', values: '4096x5'}
      - {series: 'ringkv_ring_down_nodes{job="prod",instance="a"}', values: '2x5'}
      - {series: 'ringkv_ring_foreign_nodes{job="prod",instance="a"}', values: '1x5'}
      - {series: 'ringkv_ring_age_seconds{job="prod",instance="a"}', values: '90x5'}
      - {series: 'ringkv_backup_timestamp_seconds{job="prod",instance="g"}', values: '-100000x5'} # 28h ago
      - {series: 'ringkv_ring_passing_nodes{job="staging",instance="a"}', values: '3x5'}
      - {series: 'ringkv_ring_down_nodes{job="staging",instance="a"}', values: '0x5'}
      - {series: 'ringkv_cluster_unavailable_slots{job="staging",instance="a"}', values: '0x5'}
      - {series: 'ringkv_backup_timestamp_seconds{job="staging",instance="a"}', values: '0+300x5'}
      - {series: 'ringkv_ring_passing_nodes{job="staging",instance="b"}', values: '3x5'}
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RingkvNoGateway",job="prod"}', value: 1}
          - {labels: '{alertname="RingkvNodesDown",job="prod"}', value: 1}
          - {labels: '{alertname="RingkvNodeDown",job="prod"}', value: 1}
          - {labels: '{alertname="RingkvForeignNode",job="prod"}', value: 1}
          - {labels: '{alertname="RingkvConsulSilent",job="prod"}', value: 1}
          - {labels: '{alertname="RingkvBackupOld",job="prod"}', value: 1}

  - name: the traffic of another job dilutes no failures and no latency
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{job="prod",instance="g"}', values: '3x30'}
      - {series: 'ringkv_cluster_unavailable_slots{job="prod",instance="g"}', values: '9x30'}
      - {series: 'ringkv_http_requests_total{job="prod",route="/kv",outcome="ok"}', values: '0+99x30'}
      - {series: 'ringkv_http_requests_total{job="prod",route="/kv",outcome="no_ring"}', values: '0+1x30'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{job="prod",op="read",le="0.1"}', values: '0x30'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{job="prod",op="read",le="0.5"}', values: '0+50x30'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{job="prod",op="read",le="+Inf"}', values: '0+50x30'}
      - {series: 'ringkv_http_requests_total{job="busy",route="/kv",outcome="ok"}', values: '0+60000x30'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{job="busy",op="read",le="0.1"}', values: '0+60000x30'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{job="busy",op="read",le="0.5"}', values: '0+60000x30'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{job="busy",op="read",le="+Inf"}', values: '0+60000x30'}
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="RingkvRequestsFail",job="prod"}', value: 1}
          - {labels: '{alertname="RingkvKeysUnavailable",job="prod"}', value: 1}
          - {labels: '{alertname="RingkvSlow",job="prod"}', value: 1}

  - name: one job vanishes, and then the last one
    interval: 5m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{job="prod",instance="g"}', values: '3x2 stale'}
      - {series: 'ringkv_ring_passing_nodes{job="staging",instance="g"}', values: '3x12 stale'}
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RingkvSilent",job="prod"}', value: 1}
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="RingkvSilent",job="prod"}', value: 1}
          - {labels: '{alertname="RingkvSilent",job="staging"}', value: 1}
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 26h
        exp_samples:
          - {labels: '{alertname="RingkvSilent"}', value: 1}

  - name: a lock has another holder in Consul, and only one gateway sees that
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x10'}
      - {series: 'ringkv_cluster_split_locks{instance="g"}', values: '0x4 1x5'}
      - {series: 'ringkv_cluster_split_locks{instance="h"}', values: '0x10'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 4m
        exp_samples: []
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="RingkvSplitBrain"}', value: 1}

  - name: the cluster is open for five minutes, and later for twenty
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x40'}
      - {series: 'ringkv_cluster_open{instance="g"}', values: '1x4 0x4 1x19 0x10'}
      - {series: 'ringkv_cluster_open{instance="h"}', values: '0x40'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 4m
        exp_samples: []
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="RingkvOpen"}', value: 1}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 31m
        exp_samples: []

  - name: one disk is full, and then one node is down
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '4x120'}
      - {series: 'ringkv_ring_down_nodes{instance="g"}', values: '0x60 1x60'}
      - {series: 'ringkv_cluster_state{instance="g",state="short"}', values: '1x120'}
      - {series: 'ringkv_cluster_room_lacking_bytes{instance="g"}', values: '1000x60 0x60'}
      - {series: 'ringkv_store_disk_full{instance="a"}', values: '1x60 0x60'}
      - {series: 'ringkv_replica_commit_failures_total{instance="a"}', values: '0+1x60 60x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="RingkvCopiesMissing"}', value: 1}
          - {labels: '{alertname="RingkvNoRoomToReplace"}', value: 1}
          - {labels: '{alertname="RingkvDiskFull"}', value: 1}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 67m
        exp_samples:
          - {labels: '{alertname="RingkvNodeDown"}', value: 1}

  - name: keys fill the memory, then the disk, and a folder is stopped
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x120'}
      - {series: 'ringkv_store_memory_size_bytes{instance="a"}', values: '100x120'}
      - {series: 'ringkv_store_memory_free_bytes{instance="a"}', values: '30x20 20x20 90x80'}
      - {series: 'ringkv_store_disk_size_bytes{instance="a"}', values: '120x120'}
      - {series: 'ringkv_store_live_bytes{instance="a"}', values: '70x60 80x60'}
      - {series: 'ringkv_store_disk_room_bytes{instance="a"}', values: '30x60 20x60'}
      - {series: 'ringkv_store_stopped_folders{instance="a"}', values: '0x80 1x40'}
      # b has -store memory, and knows no limit.
      - {series: 'ringkv_store_memory_size_bytes{instance="b"}', values: '0x120'}
      - {series: 'ringkv_store_memory_free_bytes{instance="b"}', values: '0x120'}
      - {series: 'ringkv_store_disk_size_bytes{instance="b"}', values: '0x120'}
      - {series: 'ringkv_store_live_bytes{instance="b"}', values: '70x120'}
      - {series: 'ringkv_store_disk_room_bytes{instance="b"}', values: '0x120'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples: []
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="RingkvMemoryNearlyFull"}', value: 1}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="RingkvKeysFillDisk"}', value: 1}
          - {labels: '{alertname="RingkvFolderStopped"}', value: 1}

  - name: one node evicts history for its size, and another one is new
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x60'}
      - {series: 'ringkv_store_history_seconds{instance="a"}', values: '1980x60'}
      - {series: 'ringkv_store_history_short{instance="a"}', values: '0x4 1x35 0x20'}
      - {series: 'ringkv_store_history_seconds{instance="b"}', values: '0+60x60'}
      - {series: 'ringkv_store_history_short{instance="b"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 10m, alertname: RingkvHistoryShort, exp_alerts: []}
      - eval_time: 30m
        alertname: RingkvHistoryShort
        exp_alerts:
          - exp_labels: {instance: a, severity: warning}
            exp_annotations:
              summary: >-
                The history on a reaches back only 33m 0s, for lack of room. ringkv status names the key that fills it
              page: deploy/docs/troubleshooting.md
              line: History is shorter than it should be
      - {eval_time: 45m, alertname: RingkvHistoryShort, exp_alerts: []}

  - name: a damaged record is repaired only after 100 minutes
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x120'}
      - {series: 'ringkv_store_damaged{instance="a"}', values: '0x5 1x115'}
      - {series: 'ringkv_store_unrepaired{instance="a"}', values: '0x5 1x95 0x20'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples: &damage
          - {labels: '{alertname="RingkvDiskDamages"}', value: 1}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 90m
        exp_samples: *damage
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 110m
        exp_samples: []

  - name: one certificate is renewed late, one expires, and a short-lived one is fine
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{instance="g"}', values: '3x60'}
      - {series: 'ringkv_certificate_expiry_timestamp_seconds{instance="g",use="https"}', values: '1728600x19 31536000x40'}
      - {series: 'ringkv_certificate_expiring{instance="g",use="https"}', values: '1x19 0x40'}
      - {series: 'ringkv_certificate_expiry_timestamp_seconds{instance="g",use="consul"}', values: '10000x60'}
      - {series: 'ringkv_certificate_expiring{instance="g",use="consul"}', values: '0x60'}
      - {series: 'ringkv_certificate_expiry_timestamp_seconds{instance="a",use="consul"}', values: '1800x60'}
      - {series: 'ringkv_certificate_expiring{instance="a",use="consul"}', values: '0x14 1x45'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RingkvCertificateExpiring
        exp_alerts:
          - exp_labels: {instance: g, use: https, severity: warning}
            exp_annotations:
              summary: The https certificate of g expires in 20d 0h 0m 0s
              page: deploy/docs/troubleshooting.md
              line: A certificate expires
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="RingkvCertificateExpiring",instance="a"}', value: 1}
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="RingkvCertificateExpired",instance="a"}', value: 1}

  - name: slow components are named, however many programs see them
    interval: 1m
    input_series:
      - {series: 'ringkv_ring_passing_nodes{job="prod",instance="g"}', values: '3x40'}
      - {series: 'ringkv_slow_component{job="prod",instance="a",kind="node",name="n1",cause="disk"}', values: '1x20 stale'}
      - {series: 'ringkv_slow_component{job="prod",instance="g",kind="node",name="n1",cause="disk"}', values: '1x20 stale'}
      - {series: 'ringkv_slow_component{job="prod",instance="b",kind="node",name="n2",cause="cpu"}', values: '1x20 0x20'}
      - {series: 'ringkv_slow_component{job="prod",instance="g",kind="node",name="n3",cause="network"}', values: '1x20 stale'}
      # n4 flaps, and is missing from every other scrape. n5 is slow for a moment, and n6 never.
      - {series: 'ringkv_slow_component{job="prod",instance="g",kind="node",name="n4",cause="network"}', values: '1 stale 1 stale 1 stale 1 stale 1 stale 1 stale'}
      - {series: 'ringkv_slow_component{job="prod",instance="g",kind="node",name="n5",cause="disk"}', values: '_x5 1 1 stale'}
      - {series: 'ringkv_slow_component{job="prod",instance="f",kind="node",name="n6",cause="cpu"}', values: '0x40'}
      - {series: 'ringkv_slow_component{job="prod",instance="g",kind="gateway",name="web1-8001",cause="cpu"}', values: '1x20 0x20'}
      - {series: 'ringkv_slow_component{job="prod",instance="a",kind="consul",name="consul",cause="unknown"}', values: '1x20 stale'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{job="prod",op="write",le="0.5"}', values: '0+50x40'}
      - {series: 'ringkv_coordinator_quorum_seconds_bucket{job="prod",op="write",le="+Inf"}', values: '0+50x40'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RingkvNodeSlow
        exp_alerts:
          - exp_labels: {job: prod, name: n1, cause: disk, severity: warning}
            exp_annotations:
              summary: 'Node n1 is slow or flapping. Likely cause: disk'
              page: deploy/docs/troubleshooting.md
              line: ringkv is slow
          - exp_labels: {job: prod, name: n2, cause: cpu, severity: warning}
            exp_annotations:
              summary: 'Node n2 is slow or flapping. Likely cause: cpu'
              page: deploy/docs/troubleshooting.md
              line: ringkv is slow
          - exp_labels: {job: prod, name: n3, cause: network, severity: warning}
            exp_annotations:
              summary: 'Node n3 is slow or flapping. Likely cause: network'
              page: deploy/docs/troubleshooting.md
              line: ringkv is slow
          - exp_labels: {job: prod, name: n4, cause: network, severity: warning}
            exp_annotations:
              summary: 'Node n4 is slow or flapping. Likely cause: network'
              page: deploy/docs/troubleshooting.md
              line: ringkv is slow
      - eval_time: 10m
        alertname: RingkvGatewaySlow
        exp_alerts:
          - exp_labels: {job: prod, name: web1-8001, cause: cpu, severity: warning}
            exp_annotations:
              summary: 'Gateway web1-8001 is slow. Likely cause: cpu'
              page: deploy/docs/troubleshooting.md
              line: ringkv is slow
      - eval_time: 10m
        alertname: RingkvConsulSlow
        exp_alerts:
          - exp_labels: {job: prod, name: consul, cause: unknown, severity: warning}
            exp_annotations:
              summary: 'Consul answers slowly, and locks wait for it. Check the disk and the CPU of its leader'
              page: deploy/docs/troubleshooting.md
              line: ringkv is slow
      - {eval_time: 20m, alertname: RingkvSlow, exp_alerts: []}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 24m, exp_samples: []}
