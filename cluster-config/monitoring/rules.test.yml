# Each alert fires in its own scenario, together with related alerts only, and no alert fires for a healthy cluster.
#   promtool test rules rules.test.yml
rule_files:
  - rules.yml
evaluation_interval: 5m

tests:
  - name: all is well
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_node_info{cluster="c", instance="a", region="north", voter="true"}', values: '1x90' }
      - { series: 'holdfast_raft_has_leader{cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_raft_voters{cluster="c", instance="a"}', values: '3x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="unknown", outcome="unavailable"}', values: '0x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="a", class="fetch", le="0.25"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="a", class="fetch", le="+Inf"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_count{cluster="c", instance="a", class="fetch"}', values: '0+600x90' }
      - { series: 'holdfast_storing_refused{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'holdfast_warning{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'holdfast_disk_free_bytes{cluster="c", instance="a"}', values: '90x90' }
      - { series: 'holdfast_disk_total_bytes{cluster="c", instance="a"}', values: '100x90' }
      - { series: 'holdfast_certificate_expiry_timestamp_seconds{cluster="c", instance="a", certificate="api"}', values: '8000000x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
      - { series: 'holdfast_scheduled_snapshots_failing{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'holdfast_audit_failures_total{cluster="c", instance="a", device="file_1"}', values: '0x90' }
      - { series: 'holdfast_audit_waiting_bytes{cluster="c", instance="a", device="file_1"}', values: '0x90' }
      - { series: 'holdfast_expiry_overdue_seconds{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'holdfast_lease_revocations_total{cluster="c", instance="a", outcome="given_up"}', values: '0x90' }
      - { series: 'holdfast_rotations_total{cluster="c", instance="a", outcome="failed"}', values: '0x90' }
      - { series: 'holdfast_logins_total{cluster="c", instance="a", method="userpass", outcome="refused"}', values: '0+1x90' }
      - { series: 'holdfast_turned_away_total{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_node_info{cluster="c", instance="b", region="north", voter="true"}', values: '1x90' }
      - { series: 'holdfast_raft_has_leader{cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_raft_voters{cluster="c", instance="b"}', values: '3x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="unknown", outcome="unavailable"}', values: '0x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="b", class="fetch", le="0.25"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="b", class="fetch", le="+Inf"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_count{cluster="c", instance="b", class="fetch"}', values: '0+600x90' }
      - { series: 'holdfast_storing_refused{cluster="c", instance="b"}', values: '0x90' }
      - { series: 'holdfast_warning{cluster="c", instance="b"}', values: '0x90' }
      - { series: 'holdfast_disk_free_bytes{cluster="c", instance="b"}', values: '90x90' }
      - { series: 'holdfast_disk_total_bytes{cluster="c", instance="b"}', values: '100x90' }
      - { series: 'holdfast_certificate_expiry_timestamp_seconds{cluster="c", instance="b", certificate="api"}', values: '8000000x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="b"}', values: '0+60x90' }
      - { series: 'holdfast_scheduled_snapshots_failing{cluster="c", instance="b"}', values: '0x90' }
      - { series: 'holdfast_audit_failures_total{cluster="c", instance="b", device="file_1"}', values: '0x90' }
      - { series: 'holdfast_audit_waiting_bytes{cluster="c", instance="b", device="file_1"}', values: '0x90' }
      - { series: 'holdfast_expiry_overdue_seconds{cluster="c", instance="b"}', values: '0x90' }
      - { series: 'holdfast_lease_revocations_total{cluster="c", instance="b", outcome="given_up"}', values: '0x90' }
      - { series: 'holdfast_rotations_total{cluster="c", instance="b", outcome="failed"}', values: '0x90' }
      - { series: 'holdfast_logins_total{cluster="c", instance="b", method="userpass", outcome="refused"}', values: '0+1x90' }
      - { series: 'holdfast_turned_away_total{cluster="c", instance="b"}', values: '0x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_node_info{cluster="c", instance="c", region="north", voter="true"}', values: '1x90' }
      - { series: 'holdfast_raft_has_leader{cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_raft_voters{cluster="c", instance="c"}', values: '3x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="unknown", outcome="unavailable"}', values: '0x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="c", class="fetch", le="0.25"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="c", class="fetch", le="+Inf"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_count{cluster="c", instance="c", class="fetch"}', values: '0+600x90' }
      - { series: 'holdfast_storing_refused{cluster="c", instance="c"}', values: '0x90' }
      - { series: 'holdfast_warning{cluster="c", instance="c"}', values: '0x90' }
      - { series: 'holdfast_disk_free_bytes{cluster="c", instance="c"}', values: '90x90' }
      - { series: 'holdfast_disk_total_bytes{cluster="c", instance="c"}', values: '100x90' }
      - { series: 'holdfast_certificate_expiry_timestamp_seconds{cluster="c", instance="c", certificate="api"}', values: '8000000x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="c"}', values: '0+60x90' }
      - { series: 'holdfast_scheduled_snapshots_failing{cluster="c", instance="c"}', values: '0x90' }
      - { series: 'holdfast_audit_failures_total{cluster="c", instance="c", device="file_1"}', values: '0x90' }
      - { series: 'holdfast_audit_waiting_bytes{cluster="c", instance="c", device="file_1"}', values: '0x90' }
      - { series: 'holdfast_expiry_overdue_seconds{cluster="c", instance="c"}', values: '0x90' }
      - { series: 'holdfast_lease_revocations_total{cluster="c", instance="c", outcome="given_up"}', values: '0x90' }
      - { series: 'holdfast_rotations_total{cluster="c", instance="c", outcome="failed"}', values: '0x90' }
      - { series: 'holdfast_logins_total{cluster="c", instance="c", method="userpass", outcome="refused"}', values: '0+1x90' }
      - { series: 'holdfast_turned_away_total{cluster="c", instance="c"}', values: '0x90' }
      - { series: 'holdfast_peer_sealed{cluster="c", instance="a", peer="2"}', values: '0x90' }
      - { series: 'holdfast_peer_quarantined{cluster="c", instance="a", peer="2"}', values: '0x90' }
      - { series: 'holdfast_peer_lag_entries{cluster="c", instance="a", peer="2"}', values: '5x90' }
      - { series: 'holdfast_peer_clock_skew_seconds{cluster="c", instance="a", peer="2"}', values: '0.02x90' }
      - { series: 'holdfast_probe_success{cluster="c", instance="a", node="2", step="read"}', values: '1x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples: []
  - name: HoldfastUnreachable
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '0x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '0x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '0x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastNodeDown"}', value: 1 }
          - { labels: '{alertname="HoldfastUnreachable"}', value: 1 }
  - name: HoldfastNoLeader
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_raft_has_leader{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_raft_has_leader{cluster="c", instance="b"}', values: '0x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_raft_has_leader{cluster="c", instance="c"}', values: '0x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastNoLeader"}', value: 1 }
  - name: HoldfastNoSpareNode
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="learner"}', values: '1x90' }
      - { series: 'holdfast_node_info{cluster="c", instance="learner", voter="false"}', values: '1x90' }
      - { series: 'holdfast_node_info{cluster="c", instance="b", voter="true"}', values: '1x90' }
      - { series: 'holdfast_node_info{cluster="c", instance="c", voter="true"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '0x90' }
      - { series: 'holdfast_raft_voters{cluster="c", instance="a"}', values: '3x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_raft_voters{cluster="c", instance="b"}', values: '3x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_raft_voters{cluster="c", instance="c"}', values: '3x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastNoSpareNode"}', value: 1 }
          - { labels: '{alertname="HoldfastNodeDown"}', value: 1 }
  - name: HoldfastErrorBudgetBurn
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="unknown", outcome="unavailable"}', values: '0+30x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="unknown", outcome="unavailable"}', values: '0+30x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="unknown", outcome="unavailable"}', values: '0+30x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastErrorBudgetBurn"}', value: 1 }
          - { labels: '{alertname="HoldfastErrorBudgetLeak"}', value: 1 }
  - name: HoldfastStoringRefused
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_storing_refused{cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_storing_refused{cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_storing_refused{cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastStoringRefused"}', value: 1 }
  - name: HoldfastAuditFailing
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_audit_failures_total{cluster="c", instance="a", device="file_1"}', values: '0+5x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_audit_failures_total{cluster="c", instance="b", device="file_1"}', values: '0+5x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_audit_failures_total{cluster="c", instance="c", device="file_1"}', values: '0+5x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastAuditFailing"}', value: 1 }
  - name: HoldfastNodeSealed
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_peer_sealed{cluster="c", instance="a", peer="2"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastNodeSealed"}', value: 1 }
  - name: HoldfastAutoUnsealFailing
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_auto_unseal_healthy{cluster="c", instance="a", seal="kms"}', values: '0x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastAutoUnsealFailing"}', value: 1 }
  - name: HoldfastNodeQuarantined
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_peer_quarantined{cluster="c", instance="a", peer="2"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastNodeQuarantined"}', value: 1 }
  - name: HoldfastNodeBehind
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_peer_lag_entries{cluster="c", instance="a", peer="2"}', values: '20000x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastNodeBehind"}', value: 1 }
  - name: HoldfastClockOff
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_peer_clock_skew_seconds{cluster="c", instance="a", peer="2"}', values: '-3x90' }
      - { series: 'holdfast_peer_clock_skew_seconds{cluster="c", instance="c", peer="2"}', values: '-3x90' }
      - { series: 'holdfast_peer_clock_skew_seconds{cluster="c", instance="b", peer="1"}', values: '3x90' }
      - { series: 'holdfast_peer_clock_skew_seconds{cluster="c", instance="c", peer="1"}', values: '0x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastClockOff"}', value: 1 }
      # The alert names only the node with the skewed clock, not the peers that it measures.
      - expr: group by (peer) (ALERTS{alertname="HoldfastClockOff", alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{peer="2"}', value: 1 }
  - name: HoldfastDateUnknown
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_clock_gap_seconds{cluster="c", instance="a"}', values: '-20x90' }
      - { series: 'holdfast_raft_state_age_seconds{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastDateUnknown"}', value: 1 }
  - name: HoldfastTimeJumped
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_clock_unconfirmed_jump_seconds{cluster="c", instance="a"}', values: '-90000x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastTimeJumped"}', value: 1 }
  - name: HoldfastWarning
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_warning{cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastWarning"}', value: 1 }
  - name: HoldfastDiskStalled
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_peer_disk_stalled{cluster="c", instance="a", peer="2"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastDiskStalled"}', value: 1 }
  - name: HoldfastDiskSlow
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_raft_log_sync_seconds_bucket{cluster="c", instance="a", le="0.25"}', values: '0+50x90' }
      - { series: 'holdfast_raft_log_sync_seconds_bucket{cluster="c", instance="a", le="0.5"}', values: '0+60x90' }
      - { series: 'holdfast_raft_log_sync_seconds_bucket{cluster="c", instance="a", le="+Inf"}', values: '0+60x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastDiskSlow"}', value: 1 }
  - name: HoldfastDiskFilling
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_disk_free_bytes{cluster="c", instance="a"}', values: '90x90' }
      - { series: 'holdfast_disk_total_bytes{cluster="c", instance="a"}', values: '100x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_disk_free_bytes{cluster="c", instance="b"}', values: '90-0.1x90' }
      - { series: 'holdfast_disk_total_bytes{cluster="c", instance="b"}', values: '100x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_disk_free_bytes{cluster="c", instance="c"}', values: '90x90' }
      - { series: 'holdfast_disk_total_bytes{cluster="c", instance="c"}', values: '100x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastDiskFilling"}', value: 1 }
  - name: HoldfastCertificateExpires
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_certificate_expiry_timestamp_seconds{cluster="c", instance="a", certificate="api"}', values: '1000000x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_certificate_expiry_timestamp_seconds{cluster="c", instance="b", certificate="api"}', values: '1000000x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_certificate_expiry_timestamp_seconds{cluster="c", instance="c", certificate="api"}', values: '1000000x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastCertificateExpires"}', value: 1 }
  - name: HoldfastNoBackup
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastNoBackup"}', value: 1 }
  - name: HoldfastBackupOld
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '100000+60x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="b"}', values: '100000+60x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="c"}', values: '100000+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastBackupOld"}', value: 1 }
  - name: HoldfastContinuousBackupLag
    interval: 1m
    input_series:
      - { series: 'holdfast_continuous_backup_lag_seconds{cluster="c", instance="a", schedule="main"}', values: '2x40 60+60x50' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertname=~"HoldfastContinuous.*", alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - expr: group by (alertname) (ALERTS{alertname=~"HoldfastContinuous.*", alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastContinuousBackupLag"}', value: 1 }
  - name: HoldfastContinuousBackupStopped
    interval: 1m
    input_series:
      - { series: 'holdfast_continuous_backup_lag_seconds{cluster="c", instance="a", schedule="main"}', values: '2x40 stale' }
      - { series: 'holdfast_continuous_backup_gaps_total{cluster="c", instance="b", schedule="main"}', values: '0x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertname=~"HoldfastContinuous.*", alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - expr: group by (alertname) (ALERTS{alertname=~"HoldfastContinuous.*", alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastContinuousBackupStopped"}', value: 1 }
  - name: HoldfastContinuousBackupDamaged
    interval: 1m
    input_series:
      - { series: 'holdfast_continuous_backup_damaged{cluster="c", instance="a", schedule="main"}', values: '0x40 1x50' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertname=~"HoldfastContinuous.*", alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - expr: group by (alertname) (ALERTS{alertname=~"HoldfastContinuous.*", alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastContinuousBackupDamaged"}', value: 1 }
  - name: HoldfastContinuousBackupGap
    interval: 1m
    input_series:
      - { series: 'holdfast_continuous_backup_gaps_total{cluster="c", instance="a", schedule="main"}', values: '1x40 2x50' }
      - { series: 'holdfast_continuous_backup_lag_seconds{cluster="c", instance="a", schedule="main"}', values: '2x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertname=~"HoldfastContinuous.*", alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - expr: group by (alertname) (ALERTS{alertname=~"HoldfastContinuous.*", alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastContinuousBackupGap"}', value: 1 }
  - name: HoldfastBackupFailing
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshots_failing{cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshots_failing{cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshots_failing{cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastBackupFailing"}', value: 1 }
  - name: HoldfastAuditWaiting
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_audit_waiting_bytes{cluster="c", instance="a", device="file_1"}', values: '60000000x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_audit_waiting_bytes{cluster="c", instance="b", device="file_1"}', values: '60000000x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_audit_waiting_bytes{cluster="c", instance="c", device="file_1"}', values: '60000000x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastAuditWaiting"}', value: 1 }
  - name: HoldfastExpiryOverdue
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_expiry_overdue_seconds{cluster="c", instance="a"}', values: '0+60x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_expiry_overdue_seconds{cluster="c", instance="b"}', values: '0+60x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_expiry_overdue_seconds{cluster="c", instance="c"}', values: '0+60x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastExpiryOverdue"}', value: 1 }
  - name: HoldfastLeaseNotRevoked
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_lease_revocations_total{cluster="c", instance="a", outcome="given_up"}', values: '0x60 1x30' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_lease_revocations_total{cluster="c", instance="b", outcome="given_up"}', values: '0x60 1x30' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_lease_revocations_total{cluster="c", instance="c", outcome="given_up"}', values: '0x60 1x30' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastLeaseNotRevoked"}', value: 1 }
  - name: HoldfastRotationFailing
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_rotations_total{cluster="c", instance="a", outcome="failed"}', values: '0+1x8 8x60 9x20' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastRotationFailing"}', value: 1 }
  - name: HoldfastUnusualAccess
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_unusual_access_total{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_unusual_access_total{cluster="c", instance="b"}', values: '0x60 1x30' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_unusual_access_total{cluster="c", instance="c"}', values: '0x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastUnusualAccess"}', value: 1 }
  - name: HoldfastKeyHoldersOverdue
    interval: 1m
    input_series:
      - { series: 'holdfast_key_holders_proven{cluster="c", instance="a"}', values: '0x90' }
      - { series: 'holdfast_key_holders_wanted{cluster="c", instance="a"}', values: '4x90' }
      - { series: 'holdfast_key_holders_proven{cluster="enough", instance="b"}', values: '4x90' }
      - { series: 'holdfast_key_holders_wanted{cluster="enough", instance="b"}', values: '4x90' }
      - { series: 'holdfast_key_holders_recovery_missing{cluster="enough", instance="b"}', values: '0x90' }
      - { series: 'holdfast_key_holders_recovery_missing{cluster="passkeys", instance="c"}', values: '1x90' }
    promql_expr_test:
      - expr: group by (cluster) (ALERTS{alertstate="firing", alertname="HoldfastKeyHoldersOverdue"})
        eval_time: 85m
        exp_samples:
          - { labels: '{cluster="c"}', value: 1 }
          - { labels: '{cluster="passkeys"}', value: 1 }
  - name: HoldfastSecretsOverdue
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_secrets_overdue{cluster="c", instance="a", class="pci"}', values: '2x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastSecretsOverdue"}', value: 1 }
  - name: HoldfastLoginsRefused
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_logins_total{cluster="c", instance="a", method="userpass", outcome="refused"}', values: '0+100x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_logins_total{cluster="c", instance="b", method="userpass", outcome="refused"}', values: '0+100x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_logins_total{cluster="c", instance="c", method="userpass", outcome="refused"}', values: '0+100x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastLoginsRefused"}', value: 1 }
  - name: HoldfastProbeFailing
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_probe_success{cluster="c", instance="a", node="2", step="read"}', values: '0x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastProbeFailing"}', value: 1 }
  - name: HoldfastTurnedAway
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_turned_away_total{cluster="c", instance="a"}', values: '0+5x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_turned_away_total{cluster="c", instance="b"}', values: '0+5x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_turned_away_total{cluster="c", instance="c"}', values: '0+5x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastTurnedAway"}', value: 1 }
  - name: HoldfastSlowFetches
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="a", class="fetch", le="0.25"}', values: '0+500x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="a", class="fetch", le="+Inf"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_count{cluster="c", instance="a", class="fetch"}', values: '0+600x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="b", class="fetch", le="0.25"}', values: '0+500x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="b", class="fetch", le="+Inf"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_count{cluster="c", instance="b", class="fetch"}', values: '0+600x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="c", class="fetch", le="0.25"}', values: '0+500x90' }
      - { series: 'holdfast_request_seconds_bucket{cluster="c", instance="c", class="fetch", le="+Inf"}', values: '0+600x90' }
      - { series: 'holdfast_request_seconds_count{cluster="c", instance="c", class="fetch"}', values: '0+600x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastSlowFetches"}', value: 1 }
  - name: HoldfastErrorBudgetLeak
    interval: 1m
    input_series:
      - { series: 'up{job="holdfast", cluster="c", instance="a"}', values: '1x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="a", class="unknown", outcome="unavailable"}', values: '0+2x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="b"}', values: '1x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="b", class="unknown", outcome="unavailable"}', values: '0+2x90' }
      - { series: 'up{job="holdfast", cluster="c", instance="c"}', values: '1x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="fetch", outcome="ok"}', values: '0+600x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="fetch", outcome="denied"}', values: '0+60x90' }
      - { series: 'holdfast_requests_total{cluster="c", instance="c", class="unknown", outcome="unavailable"}', values: '0+2x90' }
      - { series: 'holdfast_scheduled_snapshot_age_seconds{cluster="c", instance="a"}', values: '0+60x90' }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples:
          - { labels: '{alertname="HoldfastErrorBudgetLeak"}', value: 1 }
