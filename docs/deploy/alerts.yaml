# Alerts on the metrics of kvd, for `rule_files` of Prometheus. The job of the scrapes is called kvd.
groups:
  - name: kvd
    rules:
      - alert: KvdReplicaDown
        # Quiet while all members answer: then this one was removed, and only Prometheus still lists it.
        expr: |
          up{job="kvd"} == 0 unless on () (
            count(up{job="kvd"} == 1) >= max(sum without (role) (kvd_members))
            and max(kvd_peers_connected) + 1 >= max(sum without (role) (kvd_members))
          )
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer. The cluster survives one failure less."
      - alert: KvdMetricsRefused
        expr: kvd_ready == 1 unless kvd_revision
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} gives no metrics to Prometheus without a valid token, so most alerts cannot fire."
      - alert: KvdNoQuorum
        expr: max(kvd_ready) == 0 or max(up{job="kvd"}) == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "No replica takes writes: a majority is missing."
      - alert: KvdNotReady
        expr: kvd_ready == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} cannot reach a leader. Its /readyz and its log say why."
      - alert: KvdStopped
        expr: kvd_role{role="stopped"} == 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "Replica {{ $labels.replica }} runs, but does not vote. `kvctl status` says why, and what helps."
      - alert: KvdApplyFailed
        expr: kvd_apply_failed_slot > 0
        labels: { severity: critical }
        annotations:
          summary: 'A bug stops replica {{ $labels.replica }} at slot {{ $value | printf "%.0f" }}. `kvctl status` names the command, and RECOVERY.md has the procedure.'
      - alert: KvdLeaderChanges
        expr: sum(increase(kvd_elections_won_total[1h])) > 5
        labels: { severity: warning }
        annotations:
          summary: "A leader was lost {{ $value | humanize }} times in an hour: a machine stalls, or the timing is too tight."
      - alert: KvdBehind
        expr: max(kvd_chosen_through_slot) - on () group_right () kvd_applied_through_slot > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} stays behind the others."
      - alert: KvdSlowDisk
        expr: histogram_quantile(0.99, sum by (replica, le) (rate(kvd_log_write_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A synced write of replica {{ $labels.replica }} takes {{ $value | humanizeDuration }} (p99)."
      - alert: KvdStorageFailed
        # Ends when a disk that was full has room again.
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
          summary: "Replica {{ $labels.replica }} found its {{ $labels.part }} damaged and mended it: its disk may fail soon. `kvctl status` says more."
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
          summary: "The disk of replica {{ $labels.replica }} is full. It lives on its reserve, and stops voting after that."
      - alert: KvdFewOpenFiles
        expr: process_open_fds{job="kvd"} > 0.9 * process_max_fds
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} has {{ $value }} open files, and may soon take no connection."
      - alert: KvdTokenCrowds
        expr: kvd_token_held_back == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The token {{ $labels.token }} keeps taking more than its share of the cluster."
      - alert: KvdClockWrong
        expr: abs(kvd_clock_offset_seconds) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of replica {{ $labels.replica }} is {{ $value | humanizeDuration }} off."
      # These two are of `kvctl archive run --metrics`, whose job is called kvd-archive.
      - alert: KvdArchiveBehind
        expr: kvd_archive_behind_seconds > 300 or up{job="kvd-archive"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} does not follow the cluster. Its log says why."
      - alert: KvdArchiveGap
        # After a long stop the count begins anew, and has the gap in its first value.
        expr: |
          increase(kvd_archive_gaps_total[1h]) > 0
          or max_over_time((kvd_archive_gaps_total > 0 unless last_over_time(kvd_archive_gaps_total[5m] offset 2m))[1h:1m])
        labels: { severity: warning }
        annotations:
          summary: "The archive on {{ $labels.instance }} has a gap: `kvctl archive status` shows what cannot be brought back."
      - alert: KvdCertificateEnds
        expr: kvd_tls_expiry_timestamp_seconds - time() < 21 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.of }} of replica {{ $labels.replica }} ends in {{ $value | humanizeDuration }}."
