# Scrapes the nodes in docker-compose.yml. The `node` label identifies them in alerts.yml and in the dashboard.
# For a cluster with TLS and users, see docs/operations/monitoring.md#set-up-prometheus-and-alerts.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: quorate
    static_configs:
      - targets: ['n1:7700', 'n2:7700', 'n3:7700']
    relabel_configs:
      - source_labels: [__address__]
        regex: '([^:]+):\d+'
        target_label: node
