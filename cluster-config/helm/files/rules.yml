# Recording rules and alerts for a Holdfast cluster. docs/operations/runbooks.md has a runbook for each alert.
#
# The SLOs: over 30 days, 99.9% of secret requests and logins do not fail through a fault of the cluster
# (the outcomes `unavailable`, `internal` and `sealed`), and 99% of reads take less than 250 ms.
# Without a leader, most requests fail before they are routed, so they have the class `unknown`.
groups:
  - name: holdfast-records
    rules:
      - record: cluster_region:holdfast_fetches:rate5m
        expr: >-
          sum by (cluster, region, outcome) (rate(holdfast_requests_total{class=~"fetch|unknown"}[5m])
          * on (cluster, instance) group_left (region) holdfast_node_info)
      - record: cluster_region:holdfast_fetch_seconds:p99_5m
        expr: >-
          histogram_quantile(0.99, sum by (cluster, region, le) (rate(holdfast_request_seconds_bucket{class="fetch"}[5m])
          * on (cluster, instance) group_left (region) holdfast_node_info))
      - record: cluster:holdfast_errors:increase1h
        expr: >-
          sum by (cluster) (increase(holdfast_requests_total{class!="system", outcome=~"unavailable|internal|sealed"}[1h]))
      - record: cluster:holdfast_errors:ratio_rate5m
        expr: >-
          sum by (cluster) (rate(holdfast_requests_total{class!="system", outcome=~"unavailable|internal|sealed"}[5m]))
          / sum by (cluster) (rate(holdfast_requests_total{class!="system"}[5m]))
      - record: cluster:holdfast_errors:ratio_rate30m
        expr: >-
          sum by (cluster) (rate(holdfast_requests_total{class!="system", outcome=~"unavailable|internal|sealed"}[30m]))
          / sum by (cluster) (rate(holdfast_requests_total{class!="system"}[30m]))
      - record: cluster:holdfast_errors:ratio_rate1h
        expr: >-
          sum by (cluster) (rate(holdfast_requests_total{class!="system", outcome=~"unavailable|internal|sealed"}[1h]))
          / sum by (cluster) (rate(holdfast_requests_total{class!="system"}[1h]))
      - record: cluster:holdfast_errors:ratio_rate6h
        expr: >-
          sum by (cluster) (rate(holdfast_requests_total{class!="system", outcome=~"unavailable|internal|sealed"}[6h]))
          / sum by (cluster) (rate(holdfast_requests_total{class!="system"}[6h]))
      - record: cluster:holdfast_errors:ratio_rate3d
        expr: >-
          sum by (cluster) (rate(holdfast_requests_total{class!="system", outcome=~"unavailable|internal|sealed"}[3d]))
          / sum by (cluster) (rate(holdfast_requests_total{class!="system"}[3d]))
      - record: cluster:holdfast_slow_fetches:ratio_rate30m
        expr: >-
          1 - sum by (cluster) (rate(holdfast_request_seconds_bucket{class="fetch", le="0.25"}[30m]))
          / sum by (cluster) (rate(holdfast_request_seconds_count{class="fetch"}[30m]))
      - record: cluster:holdfast_slow_fetches:ratio_rate6h
        expr: >-
          1 - sum by (cluster) (rate(holdfast_request_seconds_bucket{class="fetch", le="0.25"}[6h]))
          / sum by (cluster) (rate(holdfast_request_seconds_count{class="fetch"}[6h]))
  # Pages: these need an immediate response.
  - name: holdfast-pages
    rules:
      - alert: HoldfastUnreachable
        expr: >-
          max by (cluster) (up{job="holdfast"}) == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "No node of {{ $labels.cluster }} can be scraped: all are down or sealed"
          runbook: "docs/operations/runbooks.md#holdfastunreachable"
      - alert: HoldfastNoLeader
        expr: >-
          max by (cluster) (holdfast_raft_has_leader) == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }} has no leader, so writes fail"
          runbook: "docs/operations/runbooks.md#holdfastnoleader"
      # A node that does not reach all others reports too little, never too much. Nodes of 0.3.0 lack the metric.
      - alert: HoldfastNoSpareNode
        expr: >-
          max by (cluster) (holdfast_failure_tolerance) == 0 and max by (cluster) (holdfast_raft_voters) > 2
          or count by (cluster) (holdfast_node_info{voter="true"}) <= floor(max by (cluster) (holdfast_raft_voters) / 2) + 1
          and count by (cluster) (holdfast_node_info{voter="true"}) < max by (cluster) (holdfast_raft_voters)
          unless max by (cluster) (holdfast_failure_tolerance) > 0
        for: 10m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }} stops if one more node fails"
          runbook: "docs/operations/runbooks.md#holdfastnosparenode"
      - alert: HoldfastErrorBudgetBurn
        expr: >-
          (cluster:holdfast_errors:ratio_rate1h > 14.4 * 0.001 and cluster:holdfast_errors:ratio_rate5m > 14.4 * 0.001
          or cluster:holdfast_errors:ratio_rate6h > 6 * 0.001 and cluster:holdfast_errors:ratio_rate30m > 6 * 0.001)
          and cluster:holdfast_errors:increase1h > 10
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.cluster }} fail: the error budget is burning fast"
          runbook: "docs/operations/runbooks.md#holdfasterrorbudgetburn"
      - alert: HoldfastStoringRefused
        expr: >-
          max by (cluster) (holdfast_storing_refused) == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "The disks of {{ $labels.cluster }} are full: new secrets are refused"
          runbook: "docs/operations/runbooks.md#holdfaststoringrefused"
      - alert: HoldfastDateUnknown
        expr: >-
          max by (cluster) (abs(holdfast_clock_gap_seconds) and on (cluster, instance) holdfast_raft_state_age_seconds < 5) > 15
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "The date of {{ $labels.cluster }} differs from its clocks by {{ $value | humanizeDuration }}"
          runbook: "docs/operations/runbooks.md#holdfastdateunknown"
      - alert: HoldfastAuditFailing
        expr: >-
          sum by (cluster, instance, device) (rate(holdfast_audit_failures_total[5m])) > 0
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} cannot write audit records to {{ $labels.device }}"
          runbook: "docs/operations/runbooks.md#holdfastauditfailing"
  # Tickets: these need a response within days.
  - name: holdfast-tickets
    rules:
      - alert: HoldfastNodeDown
        expr: >-
          up{job="holdfast"} == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} is down, is sealed or rejects Prometheus's token"
          runbook: "docs/operations/runbooks.md#holdfastnodedown"
      - alert: HoldfastNodeSealed
        expr: >-
          max by (cluster, peer) (holdfast_peer_sealed) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.cluster }} is sealed"
          runbook: "docs/operations/runbooks.md#holdfastnodesealed"
      # The second part finds a node that is scraped, but reaches no peer that could report it.
      - alert: HoldfastLinkBroken
        expr: >-
          max by (cluster) (holdfast_broken_links) > 0
          or min by (cluster) (holdfast_peer_reachable
          and on (cluster, peer) label_replace(holdfast_node_info{voter="true"}, "peer", "$1", "node", "(.*)")) == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Running nodes of {{ $labels.cluster }} cannot reach each other"
          runbook: "docs/operations/runbooks.md#holdfastlinkbroken"
      - alert: HoldfastAutoUnsealFailing
        expr: >-
          holdfast_auto_unseal_healthy == 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "The seal {{ $labels.seal }} would not unseal {{ $labels.instance }} after a restart"
          runbook: "docs/operations/runbooks.md#holdfastautounsealfailing"
      - alert: HoldfastNodeQuarantined
        expr: >-
          max by (cluster, peer) (holdfast_peer_quarantined) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.cluster }} is quarantined and must be replaced"
          runbook: "docs/operations/runbooks.md#holdfastnodequarantined"
      - alert: HoldfastNodeBehind
        expr: >-
          max by (cluster, peer) (holdfast_peer_lag_entries) > 10000
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.cluster }} lags by {{ $value }} log entries"
          runbook: "docs/operations/runbooks.md#holdfastnodebehind"
      - alert: HoldfastClockOff
        expr: >-
          min by (cluster, peer) (abs(holdfast_peer_clock_skew_seconds)) > 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Clock skew of {{ $value }} s on node {{ $labels.peer }} of {{ $labels.cluster }}"
          runbook: "docs/operations/runbooks.md#holdfastclockoff"
      - alert: HoldfastTimeJumped
        expr: >-
          max by (cluster) (abs(holdfast_clock_unconfirmed_jump_seconds)) > 0
        labels:
          severity: ticket
        annotations:
          summary: "The date of {{ $labels.cluster }} jumped by {{ $value | humanizeDuration }}"
          runbook: "docs/operations/runbooks.md#holdfasttimejumped"
      - alert: HoldfastWarning
        expr: >-
          max by (cluster, instance) (holdfast_warning) == 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} reports a warning in sys/health"
          runbook: "docs/operations/runbooks.md#holdfastwarning"
      - alert: HoldfastDiskStalled
        expr: >-
          max by (cluster, peer) (holdfast_peer_disk_stalled) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "The disk of node {{ $labels.peer }} of {{ $labels.cluster }} is stalled"
          runbook: "docs/operations/runbooks.md#holdfastdiskstalled"
      - alert: HoldfastDiskSlow
        expr: >-
          histogram_quantile(0.99, rate(holdfast_raft_log_sync_seconds_bucket[10m])) > 0.25
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Syncs on {{ $labels.instance }} take more than 250 ms"
          runbook: "docs/operations/runbooks.md#holdfastdiskslow"
      - alert: HoldfastDiskFilling
        expr: >-
          holdfast_disk_free_bytes / holdfast_disk_total_bytes < 0.15
          or predict_linear(holdfast_disk_free_bytes[6h], 4 * 86400) < 0
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "The disk of {{ $labels.instance }} is almost full, or will be within four days"
          runbook: "docs/operations/runbooks.md#holdfastdiskfilling"
      - alert: HoldfastCertificateExpires
        expr: >-
          holdfast_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: "docs/operations/runbooks.md#holdfastcertificateexpires"
      - alert: HoldfastNoBackup
        expr: >-
          count by (cluster) (up{job="holdfast"} == 1)
          unless count by (cluster) (holdfast_scheduled_snapshot_age_seconds)
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }} has no scheduled snapshots"
          runbook: "docs/operations/runbooks.md#holdfastnobackup"
      - alert: HoldfastBackupOld
        expr: >-
          max by (cluster) (holdfast_scheduled_snapshot_age_seconds) > 26 * 3600
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "The last snapshot of {{ $labels.cluster }} is {{ $value | humanizeDuration }} old"
          runbook: "docs/operations/runbooks.md#holdfastbackupold"
      - alert: HoldfastContinuousBackupLag
        expr: >-
          max by (cluster, schedule) (holdfast_continuous_backup_lag_seconds) > 10
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The continuous backup {{ $labels.schedule }} of {{ $labels.cluster }} lags by {{ $value | humanizeDuration }}"
          runbook: "docs/operations/runbooks.md#holdfastcontinuousbackuplag"
      - alert: HoldfastContinuousBackupStopped
        expr: >-
          count by (cluster, schedule) (holdfast_continuous_backup_gaps_total)
          unless count by (cluster, schedule) (holdfast_continuous_backup_lag_seconds)
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "No node of {{ $labels.cluster }} writes the continuous backup {{ $labels.schedule }}"
          runbook: "docs/operations/runbooks.md#holdfastcontinuousbackupstopped"
      - alert: HoldfastContinuousBackupDamaged
        expr: >-
          max by (cluster, schedule) (holdfast_continuous_backup_damaged) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "A file of the continuous backup {{ $labels.schedule }} of {{ $labels.cluster }} is lost or damaged"
          runbook: "docs/operations/runbooks.md#holdfastcontinuousbackupdamaged"
      - alert: HoldfastContinuousBackupGap
        expr: >-
          max by (cluster, schedule) (increase(holdfast_continuous_backup_gaps_total[1h])) > 0
        labels:
          severity: ticket
        annotations:
          summary: "The continuous backup {{ $labels.schedule }} of {{ $labels.cluster }} has a new gap"
          runbook: "docs/operations/runbooks.md#holdfastcontinuousbackupgap"
      - alert: HoldfastBackupFailing
        expr: >-
          max by (cluster) (holdfast_scheduled_snapshots_failing) > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "Scheduled snapshots of {{ $labels.cluster }} are failing"
          runbook: "docs/operations/runbooks.md#holdfastbackupfailing"
      - alert: HoldfastAuditWaiting
        expr: >-
          holdfast_audit_waiting_bytes > 50e6 or holdfast_audit_waiting_bytes > 0 and holdfast_audit_failing == 1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} cannot send the audit records of {{ $labels.device }}"
          runbook: "docs/operations/runbooks.md#holdfastauditwaiting"
      - alert: HoldfastExpiryOverdue
        expr: >-
          min by (cluster) (holdfast_expiry_overdue_seconds) > 120
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "Expired tokens and leases of {{ $labels.cluster }} are not being revoked"
          runbook: "docs/operations/runbooks.md#holdfastexpiryoverdue"
      - alert: HoldfastLeaseNotRevoked
        expr: >-
          sum by (cluster) (increase(holdfast_lease_revocations_total{outcome="given_up"}[1d])) > 0
          or max by (cluster) (holdfast_leases_irrevocable) > 0
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }} could not revoke a dynamic credential"
          runbook: "docs/operations/runbooks.md#holdfastleasenotrevoked"
      - alert: HoldfastRotationFailing
        expr: >-
          sum by (cluster) (increase(holdfast_rotations_total{outcome="failed"}[4h])) > 2
          and sum by (cluster) (increase(holdfast_rotations_total{outcome="failed"}[70m])) > 0
        for: 5m
        labels:
          severity: ticket
          planned_rotation: expected
        annotations:
          summary: "{{ $labels.cluster }} cannot rotate a credential in an external system"
          runbook: "docs/operations/runbooks.md#holdfastrotationfailing"
      - alert: HoldfastUnusualAccess
        expr: >-
          sum by (cluster) (increase(holdfast_unusual_access_total[1h])) > 0
        labels:
          severity: ticket
        annotations:
          summary: "Anomalous access to secrets of {{ $labels.cluster }}"
          runbook: "docs/operations/runbooks.md#holdfastunusualaccess"
      - alert: HoldfastKeyHoldersOverdue
        expr: >-
          max by (cluster) (holdfast_key_holders_proven < holdfast_key_holders_wanted)
          or max by (cluster) (holdfast_key_holders_recovery_missing > 0)
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "Too few key holders of {{ $labels.cluster }} have recently proved custody"
          runbook: "docs/operations/runbooks.md#holdfastkeyholdersoverdue"
      - alert: HoldfastSecretsOverdue
        expr: >-
          max by (cluster, class) (holdfast_secrets_overdue) > 0
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} secrets of {{ $labels.cluster }} are overdue for rotation (class: {{ $labels.class }})"
          runbook: "docs/operations/runbooks.md#holdfastsecretsoverdue"
      - alert: HoldfastLoginsRefused
        expr: >-
          sum by (cluster, method) (rate(holdfast_logins_total{outcome="refused"}[10m])) > 1
        for: 10m
        labels:
          severity: ticket
          planned_rotation: expected
        annotations:
          summary: "Many {{ $labels.method }} logins to {{ $labels.cluster }} are failing"
          runbook: "docs/operations/runbooks.md#holdfastloginsrefused"
      - alert: HoldfastProbeFailing
        expr: >-
          min by (cluster, node, step) (holdfast_probe_success) == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The synthetic probe of {{ $labels.cluster }} fails on node {{ $labels.node }}: {{ $labels.step }}"
          runbook: "docs/operations/runbooks.md#holdfastprobefailing"
      - alert: HoldfastTurnedAway
        expr: >-
          sum by (cluster, instance) (rate(holdfast_turned_away_total[5m])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} is overloaded and rejects requests"
          runbook: "docs/operations/runbooks.md#holdfastturnedaway"
      - alert: HoldfastSlowFetches
        expr: >-
          cluster:holdfast_slow_fetches:ratio_rate6h > 6 * 0.01
          and cluster:holdfast_slow_fetches:ratio_rate30m > 6 * 0.01
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value | humanizePercentage }} of the reads from {{ $labels.cluster }} take more than 250 ms"
          runbook: "docs/operations/runbooks.md#holdfastslowfetches"
      - alert: HoldfastErrorBudgetLeak
        expr: >-
          cluster:holdfast_errors:ratio_rate3d > 0.001 and cluster:holdfast_errors:ratio_rate6h > 0.001
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }} will miss its SLO: {{ $value | humanizePercentage }} of the requests fail"
          runbook: "docs/operations/runbooks.md#holdfasterrorbudgetleak"
