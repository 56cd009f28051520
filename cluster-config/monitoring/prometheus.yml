# Prometheus for a Holdfast cluster. docs/operations/monitoring.md says how to create the token.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - rules.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: [127.0.0.1:9093]

scrape_configs:
  # The rules depend on the job name `holdfast` and the label `cluster`.
  - job_name: holdfast
    metrics_path: /v1/sys/metrics
    scheme: https
    authorization:
      credentials_file: holdfast-token
    tls_config:
      ca_file: ca.pem
    static_configs:
      # List every node by its own address, not through a load balancer.
      - targets: [10.0.0.1:8200, 10.0.0.2:8200, 10.0.0.3:8200]
        labels:
          cluster: production
