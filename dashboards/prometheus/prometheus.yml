# Scrapes the three nodes of docs/cluster.md and loads the rules.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - recording.yml
  - alerts.yml

scrape_configs:
  # One job for each cluster, with "leasehold" in its name. List every node, never a load balancer.
  - job_name: leasehold
    static_configs:
      - targets: ["127.0.0.1:7071", "127.0.0.1:7072", "127.0.0.1:7073"]
