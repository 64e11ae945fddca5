# Alerts on the metrics of kvd, for `rule_files` of Prometheus. They expect the scrape job to be named kvd.
groups:
  - name: kvd
    rules:
      - alert: KvdReplicaDown
        # Does not fire while all members respond: this target was then removed, and only Prometheus still lists it.
        expr: |
          up{job="kvd"} == 0 unless on () (
            count(up{job="kvd"} == 1) >= max(sum without (role) (kvd_members))
            and max(kvd_peers_connected) + 1 >= max(sum without (role) (kvd_members))
          )
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not responding. The cluster can tolerate one fewer failure."
      - alert: KvdMetricsRefused
        expr: kvd_ready == 1 unless kvd_revision
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses metrics because Prometheus has no valid token, so most alerts cannot fire."
      - alert: KvdNoQuorum
        expr: max(kvd_ready) == 0 or max(up{job="kvd"}) == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "No replica accepts writes: there is no quorum."
      - alert: KvdNotReady
        expr: kvd_ready == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} cannot reach a leader. See its /readyz and its log for the reason."
      - alert: KvdStopped
        expr: kvd_role{role="stopped"} == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "Replica {{ $labels.replica }} is running but not voting. `kvctl status` shows the reason and the fix."
      - alert: KvdApplyFailed
        expr: kvd_apply_failed_slot > 0
        labels: { severity: critical }
        annotations:
          summary: 'A bug stops replica {{ $labels.replica }} at slot {{ $value | printf "%.0f" }}. `kvctl status` names the command, and RECOVERY.md has the procedure.'
      - alert: KvdLeaderChanges
        expr: sum(increase(kvd_elections_won_total[1h])) > 5
        labels: { severity: warning }
        annotations:
          summary: "The leader failed {{ $value | humanize }} times in an hour: a machine is stalling, or the election timeout is too short."
      - alert: KvdBehind
        expr: max(kvd_chosen_through_slot) - on () group_right () kvd_applied_through_slot > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} is lagging behind the others."
      - alert: KvdSlowDisk
        expr: histogram_quantile(0.99, sum by (replica, le) (rate(kvd_log_write_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A synced log write on replica {{ $labels.replica }} takes {{ $value | humanizeDuration }} (p99)."
      - alert: KvdStorageFailed
        # Resolves when a disk that was full has free space again.
        expr: |
          increase(kvd_storage_failures_total[10m]) > 0
          unless ignoring (part) (kvd_disk_reserve_used == 0 and max_over_time(kvd_disk_reserve_used[10m]) == 1)
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.part }} of replica {{ $labels.replica }} failed: its disk is full or broken."
      - alert: KvdDiskDamaged
        expr: kvd_damage_repaired > 0
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} found its {{ $labels.part }} corrupted and repaired it: its disk may fail soon. See `kvctl status` for details."
      - alert: KvdDiskFillsUp
        expr: kvd_disk_free_bytes < 0.1 * kvd_disk_total_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of replica {{ $labels.replica }} has {{ $value | humanize1024 }}B left."
      - alert: KvdDiskFull
        expr: kvd_disk_reserve_used == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of replica {{ $labels.replica }} is full. It is using its reserved space, and will stop voting when that runs out."
      - alert: KvdFewOpenFiles
        expr: process_open_fds{job="kvd"} > 0.9 * process_max_fds
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} has {{ $value }} open files, and may soon be unable to accept connections."
      - alert: KvdTokenCrowds
        expr: kvd_token_held_back == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The token {{ $labels.token }} keeps exceeding its fair share, and is being throttled."
      - alert: KvdClockWrong
        expr: abs(kvd_clock_offset_seconds) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of replica {{ $labels.replica }} is {{ $value | humanizeDuration }} off."
      - alert: KvdQueueStuck
        # A replica that is cut off or lags sees jobs that have long since run, so the lowest age counts.
        expr: |
          min by (queue) (kvd_queue_oldest_waiting_seconds and on (instance) kvd_ready == 1) > 600
          unless on (queue) kvd_queue_paused == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A job in the queue {{ $labels.queue }} has been ready to run for {{ $value | humanizeDuration }}. Its workers are missing, stuck or too slow."
      - alert: KvdJobsFailing
        # The second part is for a new queue, whose first value already includes the failure.
        expr: |
          max by (queue) (increase(kvd_queue_failed_total[15m])) > 0
          or (
            max by (queue) (kvd_queue_failed_total) > 0
            unless on (queue) last_over_time(kvd_queue_failed_total[1h] offset 15m)
          )
        labels: { severity: warning }
        annotations:
          summary: "Jobs in the queue {{ $labels.queue }} have failed and will not be retried. `kvctl queue failed` shows their errors."
      - alert: KvdQueueMetricsRefused
        expr: max(kvd_queues_omitted{reason="permission"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The token of Prometheus may not see {{ $value }} queues, so their alerts cannot fire. It needs `--read kvd/metrics/`."
      - alert: KvdPurgeOutstanding
        # A replica that is cut off may not know that a purge is complete, so only those that are ready count.
        expr: min(kvd_purge_outstanding_seconds and on (instance) kvd_ready == 1) > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A replica may still have values that were erased {{ $value | humanizeDuration }} ago. `kvctl erasures` shows which, and why."
      # These three use the metrics of `kvctl archive run --metrics`, scraped by a job named kvd-archive.
      - alert: KvdArchiveBehind
        expr: kvd_archive_behind_seconds > 300 or up{job="kvd-archive"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} is not keeping up with the cluster. See its log for the reason."
      - alert: KvdArchiveGap
        # After a long outage the series restarts, and its first value already includes the gap.
        expr: |
          increase(kvd_archive_gaps_total[1h]) > 0
          or max_over_time((kvd_archive_gaps_total > 0 unless last_over_time(kvd_archive_gaps_total[5m] offset 2m))[1h:1m])
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} has a gap: `kvctl archive status` shows what cannot be restored."
      - alert: KvdArchivePurgeOutstanding
        expr: kvd_archive_purge_outstanding == 1 unless kvd_archive_purge_overdue_seconds < 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} has not purged erased values in time. See its log for the reason."
      - alert: KvdCertificateEnds
        expr: kvd_tls_expiry_timestamp_seconds - time() < 21 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.of }} of replica {{ $labels.replica }} expires in {{ $value | humanizeDuration }}."
