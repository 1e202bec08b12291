# A Prometheus for the dashboards. Skip this file if Grafana already has one.
apiVersion: 1
datasources:
  - name: Leasehold Prometheus
    uid: leasehold-prometheus
    type: prometheus
    access: proxy
    url: http://127.0.0.1:9090
    jsonData:
      # The scrape interval. Grafana derives rate windows from it: too short a value empties panels.
      timeInterval: 15s
