# Alertmanager for the alerts in rules.yml. Replace the addresses of the receivers.
route:
  receiver: tickets
  # Group the alerts of a cluster into one notification per severity.
  group_by: [cluster, severity]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 3d
  routes:
    # A planned rotation can cause these alerts, so they are muted during its window.
    - matchers: [planned_rotation = "expected"]
      receiver: tickets
      mute_time_intervals: [planned-rotations]
    # These need an immediate response.
    - matchers: [severity = "page"]
      receiver: on-call
      group_wait: 10s
      repeat_interval: 1h

time_intervals:
  # Matches `rotation_schedule='0 3 * * SAT'`, plus time for clients to pick up the change. At other times:
  #   amtool silence add planned_rotation=expected --duration 2h --comment 'rotation of database passwords'
  - name: planned-rotations
    time_intervals:
      - weekdays: [saturday]
        times:
          - start_time: "03:00"
            end_time: "04:30"

inhibit_rules:
  # If no node can be scraped, the other alerts carry no information.
  - source_matchers: [alertname = "HoldfastUnreachable"]
    target_matchers: [alertname =~ "Holdfast.+", alertname != "HoldfastUnreachable"]
    equal: [cluster]
  - source_matchers: [alertname = "HoldfastNoLeader"]
    target_matchers:
      - alertname =~ "HoldfastErrorBudgetBurn|HoldfastErrorBudgetLeak|HoldfastExpiryOverdue|HoldfastProbeFailing|HoldfastSlowFetches|HoldfastWarning"
    equal: [cluster]
  - source_matchers: [alertname = "HoldfastNoSpareNode"]
    target_matchers: [alertname =~ "HoldfastNodeDown|HoldfastProbeFailing"]
    equal: [cluster]
  - source_matchers: [alertname = "HoldfastStoringRefused"]
    target_matchers: [alertname = "HoldfastDiskFilling"]
    equal: [cluster]

receivers:
  - name: on-call
    webhook_configs:
      - url: http://127.0.0.1:9099/page
  - name: tickets
    webhook_configs:
      - url: http://127.0.0.1:9099/ticket
        send_resolved: false
