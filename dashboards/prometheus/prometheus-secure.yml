# As prometheus.yml, for nodes with TLS and authentication.
# Fill in your targets, and put ca.pem and prometheus.secret beside it.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - recording.yml
  - alerts.yml

scrape_configs:
  - job_name: leasehold
    scheme: https
    tls_config:
      ca_file: ca.pem
    authorization:
      # A viewer without a scope.
      credentials_file: prometheus.secret
    static_configs:
      - targets: ["127.0.0.1:7071", "127.0.0.1:7072", "127.0.0.1:7073"]
