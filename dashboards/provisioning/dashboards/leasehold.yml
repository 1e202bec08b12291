# Loads the dashboards. Copy dashboards/grafana/*.json to the path below.
apiVersion: 1
providers:
  - name: leasehold
    folder: Leasehold
    type: file
    allowUiUpdates: false
    updateIntervalSeconds: 30
    options:
      path: /var/lib/grafana/dashboards/leasehold
