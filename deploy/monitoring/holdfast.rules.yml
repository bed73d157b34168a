# Alerts. With severity "page", somebody must act now; with "ticket", the next morning is early enough.
# holdfast.rules.test.yml tests each of them.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastNoLeader
        expr: sum(holdfast_metad_is_leader) == 0 or absent(holdfast_metad_is_leader)
        for: 30s
        labels: {severity: page}
        annotations:
          summary: No metadata node leads, so every mount waits.
          action: Start the nodes that are down (`holdfast cluster status`). Two of three must run and reach each other.

      - alert: HoldfastNodeDown
        expr: up{job="holdfast-metad"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The metadata node {{ $labels.instance }} does not answer. Another loss may stop the cluster.
          action: "`systemctl status metad` there. If its disk or the machine is gone, see docs/operate/failures.md."

      - alert: HoldfastNodeSick
        # Each node reports on all members, because the sick one may no longer answer.
        expr: max by (member, cause) (holdfast_metad_member_sick) == 1
        labels: {severity: page}
        annotations:
          summary: Metadata node {{ $labels.member }} runs, but cannot do its work ({{ $labels.cause }}).
          action: "`holdfast cluster status` says what to do. Restart no other node meanwhile."

      - alert: HoldfastDnsFails
        expr: holdfast_metad_dns_failing_names > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The metadata node {{ $labels.instance }} cannot resolve the names of other nodes.
          action: Repair DNS. Running nodes and mounts use the last known addresses, but new ones cannot connect.

      - alert: HoldfastNodeNotReady
        expr: holdfast_metad_ready == 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: The metadata node {{ $labels.instance }} runs, but cannot serve.
          action: "`curl http://127.0.0.1:9470/ready` on that machine says why."

      - alert: HoldfastFollowerSilent
        expr: holdfast_metad_follower_answers == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: The leader does not reach member {{ $labels.member }}.
          action: Look whether it runs, and whether port 9460 is open between the nodes.

      - alert: HoldfastFollowerBehind
        expr: holdfast_metad_follower_lag_entries > 20000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Member {{ $labels.member }} lacks {{ $value }} log entries, and does not catch up.
          action: Its disk or its network is too slow. Look at holdfast_metad_wal_flush_seconds there.

      - alert: HoldfastDiskNearlyFull
        # The shorter range ends the alert after a single large step.
        expr: >
          holdfast_metad_disk_nearly_full == 1
          or (predict_linear(holdfast_metad_disk_free_bytes[6h], 86400) < 0
          and predict_linear(holdfast_metad_disk_free_bytes[1h], 86400) < 0)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: The disk of metadata node {{ $labels.instance }} is nearly full, or will be within a day.
          action: Give it room. With two full disks of three, nobody can create files any more.

      - alert: HoldfastSlowDisk
        expr: histogram_quantile(0.99, rate(holdfast_metad_wal_flush_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: On {{ $labels.instance }} one log flush in a hundred takes {{ $value | humanizeDuration }}.
          action: Every change waits for the flushes of a majority. Give metad a disk of its own.

      - alert: HoldfastDiskThrottled
        expr: holdfast_metad_disk_sync_seconds >= 0.75
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: The disk of {{ $labels.instance }} needs {{ $value | humanizeDuration }} for a sync.
          action: Check its load, its IOPS limit and its burst credits. With two such disks of three, all changes wait.

      - alert: HoldfastMemoryNearlyFull
        expr: holdfast_metad_memory_used_bytes / holdfast_metad_memory_limit_bytes > 0.9
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The metadata node {{ $labels.instance }} is near its memory limit, so the kernel may kill it.
          action: Raise the limit, or lower memory-mib and restart the node. See docs/operate/sizing.md.

      - alert: HoldfastAuditLinesDropped
        expr: increase(holdfast_metad_audit_lines_dropped_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: The audit log of {{ $labels.instance }} is incomplete, because the node has dropped lines.
          action: Look at what reads its stderr, such as journald or the container runtime, and at that program's disk.

      - alert: HoldfastClockWrong
        expr: abs(holdfast_metad_clock_ahead_seconds) > 0.5
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: The clock of {{ $labels.instance }} is {{ $value }} s off those of the other nodes.
          action: Look at its NTP client (`timedatectl`).

      - alert: HoldfastLeaderChangesOften
        expr: increase(holdfast_metad_leader_changes_total[15m]) > 6
        labels: {severity: ticket}
        annotations:
          summary: The cluster has changed its leader again and again.
          action: Look for packet loss between the nodes, and for machines or disks that stall.

      - alert: HoldfastCertificateEnds
        expr: (holdfast_metad_certificate_ends_timestamp_seconds > 0) - time() < 21 * 86400
        labels: {severity: ticket}
        annotations:
          summary: >-
            The certificate of {{ $labels.instance }}
            {{ if lt $value 0.0 }}has expired{{ else }}ends in {{ $value | humanizeDuration }}{{ end }}.
          action: Renew it as docs/operate/access.md says.

      - alert: HoldfastClientCertificateEnds
        expr: (holdfast_metad_client_certificate_ends_timestamp_seconds > 0) - time() < 21 * 86400
        labels: {severity: ticket}
        annotations:
          summary: >-
            The certificate of a client of {{ $labels.instance }}
            {{ if lt $value 0.0 }}has expired{{ else }}ends in {{ $value | humanizeDuration }}{{ end }}.
          action: Find the client with `holdfast cluster status`, and renew it as docs/operate/access.md says.

      - alert: HoldfastSecretsUnreadable
        expr: holdfast_metad_secrets_unreadable == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The secrets.key of {{ $labels.instance }} cannot decrypt the credentials of a store.
          action: Do what `holdfast cluster status` says, before you restart any node.

      - alert: HoldfastBackupOld
        expr: time() - holdfast_metad_backup_timestamp_seconds > 3 * 3600
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The metadata of volume {{ $labels.volume }} was not backed up for three hours, or never.
          action: See the log of the service or pod holdfast-upkeep.

      - alert: HoldfastBackupStopped
        expr: time() - max without (instance) (holdfast_metad_backup_followed_timestamp_seconds) > 300
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: The backup of volume {{ $labels.volume }} has saved no changes for five minutes.
          action: See the log of holdfast-upkeep. If you have stopped it on purpose, one `holdfast backup` ends this.

      - alert: HoldfastOwnerInDoubt
        expr: max without (instance) (holdfast_metad_owner_in_doubt) == 1
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: Another cluster may use the objects of volume {{ $labels.volume }}, so nothing is deleted.
          action: Run `holdfast owner {{ $labels.volume }}`, which says what to do.

      - alert: HoldfastReplicaOld
        expr: time() - max without (instance) (holdfast_metad_replica_timestamp_seconds) > 900
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Replica {{ $labels.replica }} of volume {{ $labels.volume }} has no state of the last 15 minutes.
          action: See `holdfast replica list`, and the log of holdfast-upkeep or of the copier.

      - alert: HoldfastReplicaIncomplete
        expr: max without (instance) (holdfast_metad_replica_lacking_blocks) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Replica {{ $labels.replica }} of volume {{ $labels.volume }} lacks blocks that were never uploaded.
          action: Mount again on the machine that has them, or remove the files that `holdfast fsck` names.

      - alert: HoldfastCheckFails
        expr: max without (instance) (holdfast_metad_check_failed) == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.check }} of volume {{ $labels.volume }} has found a problem, or cannot finish."
          action: "`holdfast volumes` says what is wrong."

      - alert: HoldfastProbeFails
        expr: max without (instance) (holdfast_metad_probe_failed) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "The bucket of volume {{ $labels.volume }} fails the step {{ $labels.step }} of its probe."
          action: "`holdfast doctor` says what is wrong."

      - alert: HoldfastCheckOverdue
        expr: time() > max without (instance) (holdfast_metad_check_deadline_timestamp_seconds)
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.check }} of volume {{ $labels.volume }} has not succeeded for two periods."
          action: Enable holdfast-upkeep, or see its log. A scrub may need a higher --scrub-rate.

      - alert: HoldfastObjectsExpire
        expr: sum(increase(holdfast_mount_object_expiring_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: A lifecycle rule of a bucket will delete the contents of files.
          action: Remove the rule. `holdfast fsck` warns for each volume that has it.

      - alert: HoldfastSnapshotsStopped
        # From node_exporter's textfile collector. A job with the label "auto" is expected to run each day.
        expr: holdfast_snapshot_failed == 1 or time() - holdfast_snapshot_timestamp_seconds{label="auto"} > 26 * 3600
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The last snapshot of {{ $labels.directory }} on {{ $labels.instance }} has failed, or is overdue.
          action: See the log of the job that runs `holdfast snapshot` on that machine.

      - alert: HoldfastScheduleStopped
        expr: max without (instance) (holdfast_metad_snapshot_schedules_stopped) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: A scheduled snapshot of volume {{ $labels.volume }} has failed, or is overdue.
          action: Run `holdfast doctor`, which names the directory and the cause.

      - alert: HoldfastClaimSnapshotsStopped
        # From kube-state-metrics: the chart's CronJob has not succeeded since it was started last.
        expr: >
          kube_cronjob_status_last_schedule_time{cronjob="holdfast-snapshots"}
          unless kube_cronjob_status_last_successful_time >= kube_cronjob_status_last_schedule_time
        for: 2h
        labels: {severity: ticket}
        annotations:
          summary: The scheduled snapshots of {{ $labels.cronjob }} fail for some claims.
          action: The log of its last pod names them.

      - alert: HoldfastDataOnlyOnClient
        # Only the leader has the series, so the range bridges a change of leader.
        expr: >
          time() - max by (volume, host) (last_over_time(holdfast_metad_unsaved_since_timestamp_seconds[1m])) > 600
        labels: {severity: ticket}
        annotations:
          summary: >-
            Only the machine {{ $labels.host }} has some data of volume {{ $labels.volume }},
            for {{ $value | humanizeDuration }} now.
          action: >-
            Keep that machine and its disk. `holdfast status {{ $labels.volume }}` says under "unsaved" whether a mount
            still uploads. If not, mount the volume there with the same --cache-dir.

      - alert: HoldfastNobodyDoesJobs
        # Only the leader has the series. A new leader counts from its election on.
        expr: time() - max by (volume) (holdfast_metad_jobs_waiting_since_timestamp_seconds) > 3600
        labels: {severity: ticket}
        annotations:
          summary: Space is not being freed, because no client deletes or packs objects of volume {{ $labels.volume }}.
          action: >-
            If writers have their own keys, run `holdfast upkeep`. Otherwise, and for packing, mount the volume
            somewhere with a full grant, without --read-only and --no-bgjob.

      - alert: HoldfastVersionsDiffer
        expr: count(count by (version) (holdfast_metad_build_info)) > 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The metadata nodes run different versions.
          action: Finish the upgrade.

      - alert: HoldfastMountFails
        expr: sum by (instance) (increase(holdfast_mount_failures_total[5m])) > 0
        labels: {severity: page}
        annotations:
          summary: Applications on {{ $labels.instance }} saw errors of the filesystem (EIO).
          action: The mount's log says which, /var/log/holdfast-VOLUME.log.

      - alert: HoldfastObjectStoreFails
        expr: sum by (instance) (rate(holdfast_mount_object_failures_total[5m])) > 0.1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The object store does not answer {{ $labels.instance }} reliably. Requests are repeated for 30 s.
          action: Look at the store. After 30 s without an answer, applications see EIO.
