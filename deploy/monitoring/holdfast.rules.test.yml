# Each alert must fire after its cause, and not before. Run: promtool test rules holdfast.rules.test.yml
rule_files:
  - holdfast.rules.yml
evaluation_interval: 15s

tests:
  - name: a healthy cluster is silent
    interval: 15s
    input_series: &healthy
      - {series: 'up{job="holdfast-metad", instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_ready{instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_follower_answers{instance="a", member="2"}', values: '1x60'}
      - {series: 'holdfast_metad_follower_lag_entries{instance="a", member="2"}', values: '3x60'}
      - {series: 'holdfast_metad_disk_nearly_full{instance="a"}', values: '0x60'}
      - {series: 'holdfast_metad_disk_free_bytes{instance="a"}', values: '9000000000x60'}
      - {series: 'holdfast_metad_clock_ahead_seconds{instance="a"}', values: '-0.01x60'}
      - {series: 'holdfast_metad_leader_changes_total{instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_certificate_ends_timestamp_seconds{instance="a"}', values: '9000000x60'}
      - {series: 'holdfast_metad_backup_timestamp_seconds{instance="a", volume="v"}', values: '0x60'}
      - {series: 'holdfast_metad_build_info{instance="a", version="1"}', values: '1x60'}
      - {series: 'holdfast_mount_failures_total{instance="c"}', values: '2x60'}
      - {series: 'holdfast_mount_object_failures_total{instance="c"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 14m, exp_samples: [{labels: '{}', value: 0}]}

  - name: the last leader steps down
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x4 0x60'}
      - {series: 'holdfast_metad_is_leader{instance="b"}', values: '0x64'}
    promql_expr_test: &no-leader
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{labels: '{alertname="HoldfastNoLeader"}', value: 1}]

  - name: no node answers
    interval: 15s
    input_series:
      - {series: 'up{job="other"}', values: '1x60'}
    promql_expr_test: *no-leader

  - name: a node is down, another cannot serve
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x60'}
      - {series: 'up{job="holdfast-metad", instance="b"}', values: '1x4 0x60'}
      - {series: 'holdfast_metad_ready{instance="c"}', values: '1x4 0x60'}
      - {series: 'holdfast_metad_follower_answers{instance="a", member="2"}', values: '1x4 0x60'}
      - {series: 'holdfast_metad_follower_lag_entries{instance="a", member="2"}', values: '3x4 30000x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="HoldfastNodeDown"}', value: 1}
          - {labels: '{alertname="HoldfastNodeNotReady"}', value: 1}
          - {labels: '{alertname="HoldfastFollowerSilent"}', value: 1}
          - {labels: '{alertname="HoldfastFollowerBehind"}', value: 1}

  - name: the disk of a node hangs, and its peers say so
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_member_sick{instance="a", member="2", cause="disk-writes-hang"}', values: '_x4 1x60'}
      - {series: 'holdfast_metad_member_sick{instance="c", member="2", cause="disk-writes-hang"}', values: '_x4 1x60'}
      - {series: 'holdfast_metad_member_sick{instance="a", member="3", cause="disk-fails"}', values: '0x60'}
    promql_expr_test:
      - expr: 'count by (alertname, member, cause) (ALERTS{alertstate="firing"})'
        eval_time: 1m
        exp_samples: [{labels: '{alertname="HoldfastNodeSick", member="2", cause="disk-writes-hang"}', value: 1}]

  - name: DNS fails
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_dns_failing_names{instance="a"}', values: '0x4 2x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 8m
        exp_samples: [{labels: '{alertname="HoldfastDnsFails"}', value: 1}]

  - name: a backup stops following, and another cluster claims a volume
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_backup_followed_timestamp_seconds{instance="a", volume="v"}', values: '0+15x12 180x48'}
      - {series: 'holdfast_metad_owner_in_doubt{instance="a", volume="v"}', values: '0x24 1x36'}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 6m, exp_samples: [{labels: '{}', value: 0}]}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="HoldfastBackupStopped"}', value: 1}
          - {labels: '{alertname="HoldfastOwnerInDoubt"}', value: 1}

  - name: disks fill up, one at once and one by tomorrow
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_disk_nearly_full{instance="a"}', values: '1x60'}
      - {series: 'holdfast_metad_disk_free_bytes{instance="b"}', values: '9000000000-3000000x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{alertname="HoldfastDiskNearlyFull"}', value: 2}]

  - name: one large step is no trend
    interval: 1m
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x300'}
      - {series: 'holdfast_metad_disk_free_bytes{instance="a"}', values: '90000000000x60 50000000000x200'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="HoldfastDiskNearlyFull"}) or vector(0)', eval_time: 180m, exp_samples: [{labels: '{}', value: 0}]}

  - name: a disk stalls, a clock is wrong, leaders change
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x100'}
      - {series: 'holdfast_metad_wal_flush_seconds_bucket{instance="a", le="0.25"}', values: '0+90x100'}
      - {series: 'holdfast_metad_wal_flush_seconds_bucket{instance="a", le="1"}', values: '0+100x100'}
      - {series: 'holdfast_metad_wal_flush_seconds_bucket{instance="a", le="+Inf"}', values: '0+100x100'}
      - {series: 'holdfast_metad_disk_sync_seconds{instance="b"}', values: '3.5x100'}
      - {series: 'holdfast_metad_clock_ahead_seconds{instance="b"}', values: '-7200x100'}
      - {series: 'holdfast_metad_leader_changes_total{instance="b"}', values: '0+1x100'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HoldfastSlowDisk"}', value: 1}
          - {labels: '{alertname="HoldfastDiskThrottled"}', value: 1}
          - {labels: '{alertname="HoldfastClockWrong"}', value: 1}
          - {labels: '{alertname="HoldfastLeaderChangesOften"}', value: 1}

  - name: a client was not renewed, and a node has a wrong key
    interval: 5m
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x10'}
      - {series: 'holdfast_metad_client_certificate_ends_timestamp_seconds{instance="a"}', values: '1000000x10'}
      - {series: 'holdfast_metad_client_certificate_ends_timestamp_seconds{instance="b"}', values: '0x10'}
      - {series: 'holdfast_metad_secrets_unreadable{instance="a"}', values: '0x10'}
      - {series: 'holdfast_metad_secrets_unreadable{instance="b"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastClientCertificateEnds"}', value: 1}
          - {labels: '{alertname="HoldfastSecretsUnreadable"}', value: 1}

  - name: nobody has renewed a certificate, made a backup or finished an upgrade
    interval: 5m
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x100'}
      - {series: 'holdfast_metad_certificate_ends_timestamp_seconds{instance="a"}', values: '1000000x100'}
      - {series: 'holdfast_metad_certificate_ends_timestamp_seconds{instance="b"}', values: '0x100'}
      - {series: 'holdfast_metad_backup_timestamp_seconds{instance="a", volume="v"}', values: '60x100'}
      - {series: 'holdfast_metad_build_info{instance="a", version="1"}', values: '1x100'}
      - {series: 'holdfast_metad_build_info{instance="b", version="2"}', values: '1x100'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="HoldfastCertificateEnds"}', value: 1}
          - {labels: '{alertname="HoldfastBackupOld"}', value: 1}
          - {labels: '{alertname="HoldfastVersionsDiffer"}', value: 1}

  - name: one copier has stopped, and another one goes on without some blocks
    interval: 1m
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x40'}
      - {series: 'holdfast_metad_replica_timestamp_seconds{volume="v", replica="x"}', values: '60x40'}
      - {series: 'holdfast_metad_replica_timestamp_seconds{volume="v", replica="y"}', values: '0+60x40'}
      - {series: 'holdfast_metad_replica_lacking_blocks{volume="v", replica="y"}', values: '3x40'}
    promql_expr_test:
      - expr: 'count by (alertname, replica) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="HoldfastReplicaOld", replica="x"}', value: 1}
          - {labels: '{alertname="HoldfastReplicaIncomplete", replica="y"}', value: 1}

  - name: a scrub finds damage, nobody runs gc, and the bucket gets a lifecycle rule
    interval: 5m
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x100'}
      - {series: 'holdfast_metad_check_failed{volume="v", check="scrub"}', values: '0x30 1x70'}
      - {series: 'holdfast_metad_probe_failed{volume="v", step="blocks"}', values: '0x30 1x70'}
      - {series: 'holdfast_metad_check_deadline_timestamp_seconds{volume="v", check="gc"}', values: '9000x100'}
      - {series: 'holdfast_mount_object_expiring_total{instance="c"}', values: '0x30 1+1x70'}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 2h, exp_samples: [{labels: '{}', value: 0}]}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="HoldfastCheckFails"}', value: 1}
          - {labels: '{alertname="HoldfastCheckOverdue"}', value: 1}
          - {labels: '{alertname="HoldfastObjectsExpire"}', value: 1}
          - {labels: '{alertname="HoldfastProbeFails"}', value: 1}

  - name: one schedule of snapshots fails, one has stopped, and one works
    interval: 5m
    input_series:
      - {series: 'holdfast_snapshot_failed{directory="/failing", label="hourly"}', values: '1x400'}
      - {series: 'holdfast_snapshot_failed{directory="/working", label="auto"}', values: '0x400'}
      - {series: 'holdfast_snapshot_timestamp_seconds{directory="/stopped", label="auto"}', values: '0x400'}
      - {series: 'holdfast_snapshot_timestamp_seconds{directory="/working", label="auto"}', values: '0+300x400'}
      - {series: 'kube_cronjob_status_last_schedule_time{cronjob="holdfast-snapshots"}', values: '0x100 30000x300'}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="holdfast-snapshots"}', values: '9x400'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~".*SnapshotsStopped", alertstate="firing"})
        eval_time: 5h
        exp_samples:
          - {labels: '{alertname="HoldfastSnapshotsStopped"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertname=~".*SnapshotsStopped", alertstate="firing"})
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="HoldfastSnapshotsStopped"}', value: 2}
          - {labels: '{alertname="HoldfastClaimSnapshotsStopped"}', value: 1}

  - name: a schedule of snapshots fails once in one volume, and for good in another
    interval: 1m
    input_series:
      - {series: 'holdfast_metad_snapshot_schedules_stopped{instance="a", volume="once"}', values: '0x10 1x2 0x10'}
      - {series: 'holdfast_metad_snapshot_schedules_stopped{instance="a", volume="full"}', values: '1x24'}
    promql_expr_test:
      - expr: count by (volume) (ALERTS{alertname="HoldfastScheduleStopped", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{volume="full"}', value: 1}

  - name: one machine cannot upload its stage for a quarter of an hour, and another keeps up
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x100'}
      # The leader changes after 12 minutes.
      - series: 'holdfast_metad_unsaved_since_timestamp_seconds{instance="a", volume="v", host="stuck"}'
        values: '0x48 stale'
      - series: 'holdfast_metad_unsaved_since_timestamp_seconds{instance="b", volume="v", host="stuck"}'
        values: '_x51 0x9 stale'
      - series: 'holdfast_metad_unsaved_since_timestamp_seconds{instance="a", volume="v", host="busy"}'
        values: '0+15x100'
    alert_rule_test:
      - {alertname: HoldfastDataOnlyOnClient, eval_time: 9m}
      - alertname: HoldfastDataOnlyOnClient
        eval_time: 12m30s
        exp_alerts:
          - exp_labels: {severity: ticket, volume: v, host: stuck}
            exp_annotations:
              summary: Only the machine stuck has some data of volume v, for 12m 30s now.
              action: >-
                Keep that machine and its disk. `holdfast status v` says under "unsaved" whether a mount
                still uploads. If not, mount the volume there with the same --cache-dir.
      - {alertname: HoldfastDataOnlyOnClient, eval_time: 17m}

  - name: a node drops audit lines once, and another nears its memory limit
    interval: 1m
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x30'}
      - {series: 'holdfast_metad_audit_lines_dropped_total{instance="a"}', values: '0x4 70x25'}
      - {series: 'holdfast_metad_memory_limit_bytes{instance="b"}', values: '1000x30'}
      - {series: 'holdfast_metad_memory_used_bytes{instance="b"}', values: '800x9 950x20'}
    promql_expr_test:
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="HoldfastAuditLinesDropped", instance="a"}', value: 1}
      - expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="HoldfastMemoryNearlyFull", instance="b"}', value: 1}

  - name: a volume has only read-only mounts for an hour and a half
    interval: 1m
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x100'}
      - {series: 'holdfast_metad_jobs_waiting_since_timestamp_seconds{instance="a", volume="v"}', values: '0x90 stale'}
    alert_rule_test:
      - {alertname: HoldfastNobodyDoesJobs, eval_time: 59m}
      - alertname: HoldfastNobodyDoesJobs
        eval_time: 62m
        exp_alerts:
          - exp_labels: {severity: ticket, volume: v}
            exp_annotations:
              summary: Space is not being freed, because no client deletes or packs objects of volume v.
              action: >-
                If writers have their own keys, run `holdfast upkeep`. Otherwise, and for packing, mount the volume
                somewhere with a full grant, without --read-only and --no-bgjob.
      - {alertname: HoldfastNobodyDoesJobs, eval_time: 95m}

  - name: applications see errors, because the object store is away
    interval: 15s
    input_series:
      - {series: 'holdfast_metad_is_leader{instance="a"}', values: '1x60'}
      - {series: 'holdfast_mount_failures_total{instance="c"}', values: '0x20 3x40'}
      - {series: 'holdfast_mount_object_failures_total{instance="c"}', values: '0+10x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="HoldfastMountFails"}', value: 1}
          - {labels: '{alertname="HoldfastObjectStoreFails"}', value: 1}
