# Every value of the chart, unlike its default.
replicas: 5
image: { repository: example/leasehold, tag: "1", pullPolicy: Always, pullSecrets: [{ name: pull }] }
keysSecret: keys
tls: { secret: certificate }
serviceAccountSignIn: { issuer: "https://issuer.example", audience: locks }
settings:
  grants_max: 5000000
  log-requests: true
  trusted_proxies: [10.0.0.0/8, 192.168.0.1]
  cluster_name: production
  client_grants_max: null
extraEnv:
  - { name: LEASEHOLD_FENCE_URL, valueFrom: { secretKeyRef: { name: database, key: url } } }
resources: { limits: { cpu: 2, memory: 8Gi } }
storage: { size: 50Gi, className: fast }
backup: { schedule: "0 * * * *", keep: 48, existingClaim: backups, credentialSecret: backup }
serviceMonitor: { enabled: true, labels: { release: prometheus }, credentialSecret: viewer }
prometheusRule: { enabled: true, labels: { release: prometheus } }
dashboards: { enabled: true, labels: { team: payments } }
clusterDomain: example.internal
listenAddress: "[::]"
podLabels: { team: payments }
podAnnotations: { note: "a: b" }
priorityClassName: system-cluster-critical
nodeSelector: { disk: ssd }
tolerations: [{ key: dedicated, operator: Exists }]
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { team: payments } } }
spread: { topology.kubernetes.io/zone: DoNotSchedule }
podSecurityContext: { runAsUser: null, runAsGroup: null, fsGroup: null }
