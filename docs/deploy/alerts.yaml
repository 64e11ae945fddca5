# Alerts on the metrics of kvd and kvd/log, for `rule_files` of Prometheus. A cluster is a scrape job or, if its targets
# have the label `cluster`, those with the same value of it.
# docs/reference/ALERTS.md is generated from this file by `npm run docs:reference`.
groups:
  - name: kvd
    rules:
      # `up` for the replicas. A target that is down has no metrics, so it is known by the name of its job, or else by
      # the metrics that it had in the last day.
      - record: kvd:up
        expr: |
          up{job=~"kvd(-.+)?", job!~"kvd-archive.*"}
          or (up and on (job, cluster, instance) last_over_time(kvd_ready[1d]))
      - alert: KvdReplicaDown
        # Does not fire while all members respond: this target was then removed, and only Prometheus still lists it.
        expr: |
          kvd:up == 0 unless on (job, cluster) (
            count by (job, cluster) (kvd:up == 1) >= max by (job, cluster) (sum without (role) (kvd_members))
            and max by (job, cluster) (kvd_peers_connected) + 1 >= max by (job, cluster) (sum without (role) (kvd_members))
          )
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not responding. The cluster can tolerate one fewer failure."
          description: "A member does not respond."
          remedy: "Restart it, or replace its machine. Until then, the cluster tolerates one failure fewer."
          manual: "docs/guide/OPERATIONS.md#replace-a-machine"
      - alert: KvdMetricsRefused
        expr: kvd_ready == 1 unless kvd_revision unless kvd_machine_index
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses metrics because Prometheus has no valid token, so most alerts cannot fire."
          description: "Prometheus has no valid token."
          remedy: "Give it a valid token. Most other alerts cannot fire until you do."
      - alert: KvdNoQuorum
        expr: max by (job, cluster) (kvd_ready) == 0 or max by (job, cluster) (kvd:up) == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "No replica of {{ $labels.job }} accepts writes: there is no quorum."
          description: "No replica is ready, or none responds."
          remedy: "Start the stopped replicas, or repair the network between them. If most disks are lost for good, begin disaster recovery."
          manual: "docs/guide/BACKUP.md#a-majority-is-lost"
      - alert: KvdNotReady
        expr: kvd_ready == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.job }} cannot reach a leader. See its /readyz and its log for the reason."
          description: "A replica cannot serve linearizable requests."
          remedy: "Look for the reason in `kvctl status` and in its log, and check its connections to the other replicas."
      - alert: KvdStopped
        expr: kvd_role{role="stopped"} == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.job }} is running but not voting. `kvctl status` shows the reason and the fix."
          description: "A replica is running, but has stopped participating."
          remedy: "`kvctl status` shows the reason and the remedy."
      - alert: KvdApplyFailed
        expr: kvd_apply_failed_slot > 0
        labels: { severity: critical }
        annotations:
          summary: 'A bug stops replica {{ $labels.replica }} of {{ $labels.job }} at slot {{ $value | printf "%.0f" }}. `kvctl status` names the command.'
          description: "A bug prevents a replica from applying a command."
          remedy: "Follow the recovery procedure. A restart does not help."
          manual: "docs/guide/BACKUP.md#a-command-cannot-be-applied"
      - alert: KvdLeaderChanges
        expr: sum by (job, cluster) (increase(kvd_elections_won_total[1h])) > 5
        labels: { severity: warning }
        annotations:
          summary: "The leader of {{ $labels.job }} failed {{ $value | humanize }} times in an hour: a machine is stalling, or the election timeout is too short."
          description: "There were more than five elections in an hour. Planned leadership transfers do not count."
          remedy: "Find the machine that stalls."
          manual: "docs/guide/TROUBLESHOOTING.md#the-leader-changes-frequently"
      - alert: KvdBehind
        expr: max by (job, cluster) (kvd_chosen_through_slot) - on (job, cluster) group_right () kvd_applied_through_slot > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.job }} is lagging behind the others."
          description: "A replica is more than 10,000 slots behind."
          remedy: "If it is receiving a snapshot, wait. Otherwise check its disk, CPU and network."
      - alert: KvdSlowDisk
        expr: histogram_quantile(0.99, sum by (job, cluster, replica, le) (rate(kvd_log_write_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A synced log write on replica {{ $labels.replica }} of {{ $labels.job }} takes {{ $value | humanizeDuration }} (p99)."
          description: "The 99th percentile of a replica's synced log writes exceeds 100 ms."
          remedy: "Give it a faster disk, or one that it does not share. If it leads, transfer leadership."
          manual: "docs/guide/OPERATIONS.md#transfer-leadership"
      - alert: KvdStorageFailed
        # Resolves when a disk that was full has free space again.
        expr: |
          increase(kvd_storage_failures_total[10m]) > 0
          unless ignoring (part) (kvd_disk_reserve_used == 0 and max_over_time(kvd_disk_reserve_used[10m]) == 1)
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.part }} of replica {{ $labels.replica }} of {{ $labels.job }} failed: its disk is full or broken."
          description: "A replica's log or state has had a storage failure in the last 10 minutes."
          remedy: "Free space if the disk is full. Otherwise check the disk, and replace it if it is broken."
          manual: "docs/guide/OPERATIONS.md#replace-a-failed-disk"
      - alert: KvdDiskDamaged
        expr: kvd_damage_repaired{part!="divergence"} > 0
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.job }} found its {{ $labels.part }} corrupted and repaired it: its disk may fail soon. See `kvctl status` for details."
          description: "A replica has found and repaired corruption."
          remedy: "Check the disk, which may fail soon. Then delete the file `repairs` in the data directory."
          manual: "docs/guide/OPERATIONS.md#data-corruption"
      - alert: KvdMachineDiverged
        expr: kvd_machine_divergences > 0
        labels: { severity: critical }
        annotations:
          summary: "The machine of replica {{ $labels.replica }} of {{ $labels.job }} has differed from the majority, and may have given wrong results. `kvctl status` has the index."
          description: "The same commands have given a replica of kvd/log other outcomes, or another hash, than the majority."
          remedy: "Check that all replicas run the same program, that `apply()` is deterministic, and that changed rules have a new `version`. Then delete the file `repairs` in the data directory."
          manual: "docs/guide/STATE-MACHINE.md#detecting-replicas-that-differ"
      - alert: KvdDamageUnrepaired
        expr: kvd_damage_unrepaired > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.job }} has damaged log entries, and no other replica has supplied a copy."
          description: "A replica has found corruption in its log, and cannot repair it."
          remedy: "Start or reconnect the other replicas, which may have the only intact copy, and keep their data. Then check the disk."
          manual: "docs/guide/OPERATIONS.md#data-corruption"
      - alert: KvdDiskFillsUp
        expr: kvd_disk_free_bytes < 0.1 * kvd_disk_total_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of replica {{ $labels.replica }} of {{ $labels.job }} has {{ $value | humanize1024 }}B left."
          description: "Less than 10% of a replica's disk is free."
          remedy: "Add space, or shorten the history retention."
          manual: "docs/guide/WATCHES.md#how-long-versions-are-kept"
      - alert: KvdDiskFull
        expr: kvd_disk_reserve_used == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of replica {{ $labels.replica }} of {{ $labels.job }} is full. It is using its reserved space, and will stop voting when that runs out."
          description: "A replica's disk is full, and it is using its reserve."
          remedy: "Free space before the replica stops voting."
          manual: "docs/guide/OPERATIONS.md#full-disk"
      - alert: KvdFewOpenFiles
        expr: |
          (process_open_fds{job=~"kvd(-.+)?"} or (process_open_fds and on (job, cluster, instance) kvd_ready))
          > 0.9 * process_max_fds
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.job }} has {{ $value }} open files, and may soon be unable to accept connections."
          description: "A replica uses more than 90% of its file descriptors."
          remedy: "Raise the limit on open files, or look for a client that leaks connections."
          manual: "docs/guide/SIZING.md#open-files"
      - alert: KvdTokenCrowds
        expr: kvd_token_held_back == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The token {{ $labels.token }} keeps exceeding its fair share, and is being throttled."
          description: "A token is throttled, because it exceeds its fair share."
          remedy: "Reduce that application's load, or give its token a rate limit."
          manual: "docs/guide/SECURITY.md#rate-limits-and-quotas"
      - alert: KvdClockWrong
        expr: abs(kvd_clock_offset_seconds) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of replica {{ $labels.replica }} of {{ $labels.job }} is {{ $value | humanizeDuration }} off."
          description: "A replica's clock differs from the others by more than 5 seconds."
          remedy: "Synchronize it with NTP. Times in the history may be wrong, and certificates may appear to be expired."
      - alert: KvdLogTimeAhead
        expr: max by (job, cluster) (kvd_machine_time_ahead_seconds) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The time of the log {{ $labels.job }} is {{ $value | humanizeDuration }} ahead of the clocks."
          description: "The commands of `kvd/log` get a time that is more than 5 seconds ahead of the replicas' clocks."
          remedy: "Clocks were fast, so check NTP. Until the log's time has met them, recover to an index, and not to a time."
          manual: "docs/guide/LOG-READERS-AND-TIMERS.md#timers"
      - alert: KvdQueueStuck
        # A replica that is cut off or lags sees jobs that have long since run, so the lowest age counts.
        expr: |
          min by (job, cluster, queue) (kvd_queue_oldest_waiting_seconds and on (job, cluster, instance) kvd_ready == 1) > 600
          unless on (job, cluster, queue) kvd_queue_paused == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A job in the queue {{ $labels.queue }} of {{ $labels.job }} has been ready to run for {{ $value | humanizeDuration }}. Its workers are missing, stuck or too slow."
          description: "A job has been ready to run for more than 10 minutes. Paused queues do not count."
          remedy: "Check the queue and its workers with `kvctl queue status NAME`. Raise the threshold for a queue in which a backlog is normal."
          manual: "docs/guide/TROUBLESHOOTING.md#jobs-do-not-run"
      - alert: KvdJobsFailing
        # The second part is for a new queue, whose first value already includes the failure.
        expr: |
          max by (job, cluster, queue) (increase(kvd_queue_failed_total[15m])) > 0
          or (
            max by (job, cluster, queue) (kvd_queue_failed_total) > 0
            unless on (job, cluster, queue) last_over_time(kvd_queue_failed_total[1h] offset 15m)
          )
        labels: { severity: warning }
        annotations:
          summary: "Jobs in the queue {{ $labels.queue }} of {{ $labels.job }} have failed and will not be retried. `kvctl queue failed` shows their errors."
          description: "A job has failed for good in the last 15 minutes, or its compensation has failed or was skipped. Clean cancellations, and attempts that will be retried, do not count."
          remedy: "Read the errors with `kvctl queue failed NAME`, fix the cause, and run `kvctl queue retry NAME --all`."
      - alert: KvdJobsPostponed
        # A postponed job is offered again at least once a minute.
        expr: max by (job, cluster, queue) (increase(kvd_queue_postponed_total[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No worker of the queue {{ $labels.queue }} of {{ $labels.job }} can replay some of its jobs. `kvctl queue list` shows why."
          description: "Workers keep postponing jobs, because their code does not match the histories."
          remedy: "Complete the deployment, or start a worker with the code that has begun those jobs."
          manual: "docs/guide/TROUBLESHOOTING.md#a-job-is-postponed"
      - alert: KvdQueueMetricsRefused
        expr: max by (job, cluster) (kvd_queues_omitted{reason="permission"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The token of Prometheus may not see {{ $value }} queues, so their alerts cannot fire. It needs `--read kvd/metrics/`."
          description: "The token of Prometheus lacks permission to see some queues."
          remedy: "Grant it `--read kvd/metrics/`. `KvdQueueStuck` and `KvdJobsFailing` cannot fire for these queues until you do."
          manual: "docs/guide/MONITORING.md#job-queues"
      - alert: KvdPurgeOutstanding
        # A replica that is cut off may not know that a purge is complete, so only those that are ready count.
        expr: min by (job, cluster) (kvd_purge_outstanding_seconds and on (job, cluster, instance) kvd_ready == 1) > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A replica may still have values that were erased {{ $value | humanizeDuration }} ago. `kvctl erasures` shows which, and why."
          description: "A replica has not purged an erasure that is more than an hour old."
          remedy: "`kvctl erasures` names the replica and the reason."
          manual: "docs/guide/PERSONAL-DATA.md#verifying-an-erasure"
      # These three are for the state machine of an application that uses kvd/log.
      - alert: KvdMachineStalled
        expr: kvd_machine_pending_commands > 0 and changes(kvd_machine_index[2m]) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Commands are waiting at replica {{ $labels.replica }} of {{ $labels.job }}, but its machine applies none."
          description: "A replica of `kvd/log` has pending commands, and has applied none for 2 minutes."
          remedy: "`kvctl status` shows whether there is a quorum. If there is, look for the reason in `status()` and in the application's log."
          manual: "docs/guide/LOG-IN-PRODUCTION.md#monitoring"
      - alert: KvdMachineBehind
        # A healthy member lags by the commands of one heartbeat interval, which are many under load.
        expr: |
          kvd_machine_lag_commands > 10000
          unless kvd_machine_lag_commands < ignoring (member) group_left () 10 * deriv(kvd_machine_index[5m])
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Member {{ $labels.member }} of {{ $labels.job }} has {{ $value | humanize }} commands to apply."
          description: "A member of `kvd/log` lags by more than 10,000 commands, and by more than those of 10 seconds."
          remedy: "If it is receiving a snapshot, wait. Otherwise check its disk, and how long its `apply()` takes."
          manual: "docs/guide/LOG-IN-PRODUCTION.md#monitoring"
      - alert: KvdMachineSnapshotFailed
        expr: kvd_machine_snapshot_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.job }} cannot write a snapshot of its machine, so its log keeps growing."
          description: "The last snapshot of a replica of `kvd/log` has failed."
          remedy: "Read `snapshotError` in `status()`. Free disk space, or fix the machine's `snapshot()`."
          manual: "docs/guide/LOG-IN-PRODUCTION.md#disk-space"
      # These three use the metrics of `kvctl archive run --metrics`, for the archive of a store or of a log.
      - alert: KvdArchiveBehind
        expr: |
          kvd_archive_behind_seconds > 300
          or up{job=~"kvd-archive.*"} == 0
          or (up == 0 and on (job, cluster, instance) last_over_time(kvd_archive_behind_seconds[1d]))
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} is not keeping up with the cluster. See its log for the reason."
          description: "The archiver is down or lags by more than 5 minutes."
          remedy: "Look for the reason in its log, and fix it before a gap forms."
          manual: "docs/guide/BACKUP.md#when-the-archiver-is-offline"
      - alert: KvdArchiveGap
        # After a long outage the series restarts, and its first value already includes the gap.
        expr: |
          increase(kvd_archive_gaps_total[1h]) > 0
          or max_over_time((kvd_archive_gaps_total > 0 unless last_over_time(kvd_archive_gaps_total[5m] offset 2m))[1h:1m])
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} has a gap: `kvctl archive status` shows what cannot be restored."
          description: "The archive has acquired a gap in the last hour."
          remedy: "`kvctl archive status` shows which period cannot be restored. Find out why the archiver fell behind."
      - alert: KvdArchiveDamaged
        # What an archiver finds when it starts is already in the first value of its series.
        expr: |
          increase(kvd_archive_damages_total[1h]) > 0
          or max_over_time((kvd_archive_damages_total > 0 unless last_over_time(kvd_archive_damages_total[5m] offset 2m))[1h:1m])
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} had a damaged or missing file: `kvctl archive check` shows what remains."
          description: "The archiver has found a damaged or missing file in the last hour."
          remedy: "The archiver repairs what it can, and `kvctl archive check` shows the rest. Check the disk, and whether another program deletes files."
          manual: "docs/guide/BACKUP.md#when-an-archive-is-damaged"
      - alert: KvdArchivePurgeOutstanding
        expr: kvd_archive_purge_outstanding == 1 unless kvd_archive_purge_overdue_seconds < 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} has not purged erased values in time. See its log for the reason."
          description: "An erasure is still in the archive an hour after its `--purge-within` has passed."
          remedy: "Look for the reason in the archiver's log. A purge needs free space."
          manual: "docs/guide/PERSONAL-DATA.md#purging-an-archive"
      - alert: KvdCertificateEnds
        expr: kvd_tls_expiry_timestamp_seconds - time() < 21 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.of }} of replica {{ $labels.replica }} of {{ $labels.job }} expires in {{ $value | humanizeDuration }}."
          description: "A replica's certificate or the CA expires within 21 days."
          remedy: "Renew the certificates."
          manual: "docs/guide/SECURITY.md#rotating-and-revoking-certificates"
