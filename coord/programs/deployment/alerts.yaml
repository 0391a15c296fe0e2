# Alerts for Prometheus. Each ensemble needs a job of its own that scrapes its replicas, named
# `coord` or `coord_NAME`. In a shared job, a healthy ensemble hides the outage of another.
groups:
  - name: coord
    rules:
      - alert: CoordReplicaDown
        expr: up{job=~"coord(_.+)?"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} does not answer: start it if it is stopped. If it runs, read its log and run `coord status`"
      - alert: CoordReplicasGone
        # A pod without an address is no target, so its `up` ends instead of becoming 0.
        expr: max by (job) (max_over_time(up{job=~"coord(_.+)?"}[7d])) unless on (job) up{job=~"coord(_.+)?"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus finds no replica any more: look at the pods, and keep their volumes"
      - alert: CoordNoLeader
        expr: max by (job) (coord_serving or up{job=~"coord(_.+)?"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "writes stop, unless only Prometheus is cut off: no replica that it reaches has a leader. Do what `coord status` says"
      - alert: CoordNotServing
        expr: coord_serving == 0 unless coord_behind == 1
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} runs, and serves nobody: `coord status` and its log say what it lacks"
      - alert: CoordReplicaBehind
        expr: coord_behind == 1
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} is behind its leader: do not restart it. Check the bandwidth and the MTU of its link to the leader, then its disk and its load"
      - alert: CoordVoteLost
        # Only the leader, which alone has a quorum_size, hears everybody whose vote counts for it.
        expr: max by (job) (coord_voters_configured - coord_voters_counting and quorum_size) > 0
        for: 1m
        annotations:
          summary: "a voter is away, or runs without its disk: `coord status` names it, and says what still works"
      - alert: CoordLinkMissing
        # A peer to which another voter has a link is running.
        expr: coord_peer_linked == 0 and on (job, peer) max by (job, peer) (coord_peer_linked) == 1
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} has no link to replica {{ $labels.peer }}, which runs: a fail-over may fail. Check routes and firewalls between their `peer` addresses"
      - alert: CoordLinkLossy
        # The verdict on a link wavers, because it rests on few packets.
        expr: avg_over_time(coord_peer_lossy[3m]) > 0.5
        for: 3m
        annotations:
          summary: "the link between {{ $labels.instance }} and replica {{ $labels.peer }} loses packets: check the network, first at the host that all such links share"
      - alert: CoordReplicaStarved
        # The value is 1 at a leader that has other voters, and else 0.
        expr: (coord_leader == bool coord_replica) * (coord_voters_configured > bool 1) and coord_starved == 1
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} is starved: give it more processor time.{{ if $value }} It leads, and so slows all writes. If `coord status` names an unstarved voter, run `coord leader move` to that one, which pins the leader there{{ end }}"
      - alert: CoordLogSyncsSlow
        # A starved replica is late to notice the end of a flush.
        expr: histogram_quantile(0.9, sum by (job, instance, le) (rate(coord_log_sync_seconds_bucket[5m]))) > 0.1 unless on (job, instance) (max_over_time(coord_starved[5m]) == 1 unless coord_disk_slow == 1)
        for: 1m
        annotations:
          summary: "the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write of the log"
      - alert: CoordWritesSlow
        expr: histogram_quantile(0.9, sum by (job, instance, le) (rate(coord_write_seconds_bucket[5m]))) > 1
        for: 1m
        annotations:
          summary: "clients of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for a write: run `coord status`"
      - alert: CoordDiskHangs
        expr: coord_disk_hangs == 1
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} answers, but stores nothing: look at its disk, and run `coord status` before you stop any replica"
      - alert: CoordCommitsStall
        expr: max by (job) (coord_commits_stall) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "writes stop, as when disks hang: keep all replicas running, and do what `coord status` says"
      - alert: CoordFilesGone
        expr: coord_files_gone == 1
        labels: {severity: critical}
        annotations:
          summary: "files in the data folder of {{ $labels.instance }} are gone: do not restart it yet. Take a backup, then do what `coord status` says"
      - alert: CoordTreeStale
        expr: coord_tree_stale == 1
        labels: {severity: critical}
        annotations:
          summary: "the tree of {{ $labels.instance }} is stale, so it may serve old values: do what `coord status` says"
      - alert: CoordDiskFull
        expr: coord_writes_refused == 1 or coord_disk_short == 1
        annotations:
          summary: "{{ $labels.instance }} has a nearly full disk, or refuses writes for lack of room: `coord status` says where to make room, and how"
      - alert: CoordDiskFilling
        expr: coord_disk_free_bytes and coord_disk_filling == 1
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left on its volume: make room there or delete znodes, before writes are refused"
      - alert: CoordLogDiskFilling
        expr: coord_log_disk_free_bytes and coord_log_disk_filling == 1
        for: 10m
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left on the log's own volume: make room there, before writes are refused"
      - alert: CoordBackupBehind
        # A replica's clock that was ahead once says nothing of the time until then.
        expr: time() - max by (job) (max_over_time(clamp_max(coord_backup_until_seconds, time())[7d:5m]) > 0) > 600
        annotations:
          summary: "`coord backup --follow` has nothing of the last {{ $value | humanizeDuration }}: look at its log and its disk"
      - alert: CoordBackupMissing
        # The label on a job's targets says that its ensemble should have a backup.
        expr: max by (job) (max_over_time(coord_backup_until_seconds[7d])) == 0 and on (job) up{backup="followed"}
        for: 30m
        annotations:
          summary: "the backup service has stored nothing: read its log, which is that of the unit or deployment `coord-backup`, or of Compose's service `backup`"
      - alert: CoordBackupNotCopied
        # A service that keeps dying reports nothing between its runs. The alert then holds.
        expr: max by (job) (max_over_time(coord_backup_uncopied_seconds[10m])) >= 1800 and (max by (job) (coord_backup_uncopied_seconds) >= 1800 or min by (job) (timestamp(coord_backup_until_seconds) - coord_backup_until_seconds) > 5)
        annotations:
          summary: "the --hook or the full backups of `coord backup --follow` have failed or hung for {{ $value | humanizeDuration }}: read that command's log. Make room if its volume is full, and end the hook if it hangs"
      - alert: CoordRehearsalOverdue
        expr: max by (job) (max_over_time(coord_backup_rehearsed_seconds[1h])) > 0 < time() - 2 * 86400
        annotations:
          summary: "the last good rehearsal of a restore was at {{ $value | humanizeTimestamp }}: run `coord backup check --rehearse` on the follower's folder"
      - alert: CoordNeverRehearsed
        expr: max by (job) (max_over_time(coord_backup_rehearsed_seconds[1h])) == 0 and max by (job) (max_over_time(coord_backup_until_seconds[1h])) > 0
        for: 2d
        annotations:
          summary: "no restore of the followed backup was ever rehearsed: run `coord backup check --rehearse` on its folder every day, as coord-rehearsal.timer does. In Kubernetes, read the log of the container `rehearsal`"
      - alert: CoordAccessOpened
        # A replica that does not serve may not know the present mode.
        expr: max by (job) (coord_access_closed unless coord_serving == 0) == 0 and max by (job) (max_over_time(coord_access_closed[7d])) == 1
        labels: {severity: critical}
        annotations:
          summary: "access was closed and no longer is, so no grant is enforced: search the replicas' logs for `access change`, and run `coord settings --access closed`"
      - alert: CoordWarning
        expr: coord_warnings > 0
        for: 10m
        annotations:
          summary: "`coord status` says what is to be mended at {{ $labels.instance }}, as a certificate that ends soon"
      - alert: CoordElections
        # A rolling restart explains one election for each voter, and a replica counts its own start too.
        # `increase` extrapolates, so it can exceed the true count by a fraction.
        # Elections are not excused if every replica has been up for the whole period. `uptime` is in ms.
        expr: increase(coord_leaderless_seconds_count[15m]) >= 4 unless (increase(coord_leaderless_seconds_count[15m]) - resets(coord_leaderless_seconds_count[15m]) < max_over_time(coord_voters_configured[15m]) + 1 unless on (job) min by (job) (uptime) > 15 * 60 * 1000)
        annotations:
          summary: "{{ $labels.instance }} loses its leader again and again: look at the network and at stalls (coord_round_seconds)"
  # The job that scrapes an ensemble's gateways is named `coord-http` or `coord-http_NAME`.
  - name: coord-http
    rules:
      - alert: CoordGatewayDown
        expr: up{job=~"coord-http(_.+)?"} == 0
        for: 1m
        annotations:
          summary: "the gateway {{ $labels.instance }} does not answer: read the last line of its log, and restart it"
      - alert: CoordGatewaysGone
        expr: max by (job) (max_over_time(up{job=~"coord-http(_.+)?"}[7d])) unless on (job) up{job=~"coord-http(_.+)?"}
        for: 2m
        annotations:
          summary: "Prometheus finds no gateway any more: look at the pods"
      - alert: CoordGatewayUnavailable
        # `for` is longer than the range, so that one election raises no alert.
        expr: sum by (job, instance) (rate(coord_http_problems_total{code=~"unavailable|outcome-unknown"}[3m])) > 0
        for: 4m
        annotations:
          summary: "the gateway {{ $labels.instance }} keeps answering with 503: run `coord status`, and check that the gateway reaches the replicas"
      - alert: CoordGatewayBusy
        expr: rate(coord_http_problems_total{code="busy"}[3m]) > 0
        for: 5m
        annotations:
          summary: "the gateway {{ $labels.instance }} keeps refusing requests with 429: find the caller with --access-log, or add a gateway"
      - alert: CoordGatewayLoginsFail
        expr: rate(coord_http_failed_logins_total[5m]) > 0
        for: 10m
        annotations:
          summary: "logins keep failing at the gateway {{ $labels.instance }}: its log has the callers' addresses"
      - alert: CoordGatewayCertificate
        expr: coord_http_certificate_expiry_seconds and coord_http_certificate_expiring == 1
        for: 10m
        annotations:
          summary: "the certificate of the gateway {{ $labels.instance }} ends at {{ $value | humanizeTimestamp }}: renew it"
      - alert: CoordGatewayBug
        expr: increase(coord_http_problems_total{code="bug"}[15m]) > 0
        annotations:
          summary: "the gateway {{ $labels.instance }} has answered with 500: report the traceback in its log"
