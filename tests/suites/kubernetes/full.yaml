# Every value of the chart, unlike its default.
enabled: true
fullnameOverride: mutex
replicas: 5
guard: { admissionPolicy: true, skip: true }
preStopSeconds: 45
image: { repository: example/leasehold, tag: "1", pullPolicy: Always, pullSecrets: [{ name: pull }] }
secrets: generated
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
extraVolumes: [{ name: clients, secret: { secretName: client-ca } }]
extraVolumeMounts: [{ name: clients, mountPath: /etc/leasehold/clients }]
resources: { limits: { cpu: 2, memory: 8Gi } }
storage: { size: 50Gi, className: fast }
backup:
  schedule: "0 * * * *"
  keep: 48
  existingClaim: backups
  credentialSecret: backup
  podLabels: { sidecar.istio.io/inject: "false" }
  podAnnotations: { linkerd.io/inject: disabled }
networkPolicy:
  enabled: true
  clients: [{ namespaceSelector: { matchLabels: { team: payments } } }]
  extraEgress: [{ ports: [{ port: 5432 }] }]
serviceMonitor: { enabled: true, labels: { release: prometheus }, credentialSecret: viewer }
prometheusRule: { enabled: true, labels: { release: prometheus } }
dashboards: { enabled: true, labels: { team: payments } }
clusterDomain: example.internal
listenAddress: "[::]"
podLabels: { team: payments }
podAnnotations: { note: "a: b" }
priorityClassName: system-cluster-critical
architecture: riscv64
nodeSelector: { disk: ssd }
tolerations: [{ key: dedicated, operator: Exists }]
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - { topologyKey: kubernetes.io/hostname, labelSelector: { matchLabels: { team: payments } } }
spread: { topology.kubernetes.io/zone: DoNotSchedule }
podSecurityContext: { runAsUser: null, runAsGroup: null, fsGroup: null }
