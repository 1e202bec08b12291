# docs/kubernetes.md explains the installation. NAME is the name of the release, with "-leasehold"
# appended unless it contains that word.

# Replaces NAME, and so renames the claims and the nodes' addresses. To change it later, follow
# "Move to another namespace" in docs/kubernetes.md.
fullnameOverride: ""

# 3 or 5.
replicas: 3

# The guard refuses a rollout while a pod is not ready, and a scale-down that would stop ready pods.
guard:
  # Also enforces it in the API server, for kubectl and Argo CD. This needs Kubernetes 1.30, and
  # the right to create a ValidatingAdmissionPolicy and its binding, which are cluster-scoped.
  admissionPolicy: false
  # Turns the guard off. Set it to false again afterwards.
  skip: false

# How long a deleted pod keeps serving, from Kubernetes 1.30 on. Make it as long as your DNS caches
# an answer, so that the pod that restarted before it can be found under its new address.
preStopSeconds: 30

image:
  # Where you have pushed the image. The default is invalid, so that it cannot pull a stranger's image.
  repository: registry.invalid/leasehold
  # The chart's version, if empty.
  tag: ""
  pullPolicy: IfNotPresent
  # Like [{ name: registry }].
  pullSecrets: []

# The Secret with the files of `leasehold generate secrets`. The chart makes no Secret.
secrets: ""
# The Secret with cluster.key and admin.secret; if empty, `secrets` or else NAME-keys.
keysSecret: ""

tls:
  # Turn it off only if a mesh encrypts the API. The nodes then get LEASEHOLD_INSECURE, but still
  # require credentials and the cluster key.
  enabled: true
  # The Secret with tls.crt, tls.key and ca.crt; if empty, `secrets` or else NAME-tls.
  secret: ""

# Lets pods authenticate with the JWT of their service account (OIDC).
serviceAccountSignIn:
  enabled: true
  # `kubectl get --raw /.well-known/openid-configuration` shows it.
  issuer: https://kubernetes.default.svc.cluster.local
  audience: leasehold
  # Where the nodes get the keys that sign those JWTs: apiServer, issuer (by OIDC discovery, with the
  # system's CAs), or auto, which means issuer on EKS and apiServer elsewhere.
  keys: auto

# Any setting of `leasehold serve` that the chart does not set, by its key.
settings:
  # These two keep one client from using up the memory below.
  client_grants_max: 100000
  answers_max_bytes: 67108864
# For settings that come from Secrets, such as LEASEHOLD_FENCE_URL.
extraEnv: []
# For the nodes' files from other Secrets or ConfigMaps, such as a client CA.
extraVolumes: []
extraVolumeMounts: []

# Threads follow the CPU limit. The memory limit decides the caches, the connections and the default of
# settings.grants_max, 403340 for 1Gi, which is fixed at bootstrap. docs/operating.md has the formula.
# Without a request for memory, Kubernetes takes the limit.
resources:
  requests: { cpu: 500m }
  limits: { memory: 1Gi }

storage:
  # docs/kubernetes.md has the steps to change it.
  size: 10Gi
  # The cluster's default, if empty. Each grant waits for a sync of this disk.
  className: ""

# A CronJob. Its claim stays when the release is removed.
backup:
  enabled: true
  schedule: "0 3 * * *"
  keep: 14
  # An existing claim to use. size and className are then ignored.
  existingClaim: ""
  size: 20Gi
  className: ""
  # A Secret whose key `credential` has the operator role and no scope; the admin credential if empty.
  credentialSecret: ""
  # For the job's pod, for example to opt out of a sidecar that would keep the job from ending.
  podLabels: {}
  podAnnotations: {}

networkPolicy:
  enabled: false
  # Who may reach the API, as the `from` of a rule; everybody if empty. Include Prometheus.
  clients: []
  # More egress rules for the nodes, such as for an OIDC issuer, a fence's database or a trace collector.
  extraEgress: []

serviceMonitor:
  enabled: false
  labels: {}
  # A Secret whose key `credential` has the viewer role and no scope; NAME-metrics if empty.
  credentialSecret: ""
prometheusRule:
  # The rules cover all namespaces, so enable them in one release.
  enabled: false
  labels: {}
dashboards:
  # A ConfigMap for the sidecar of Grafana.
  enabled: false
  labels: { grafana_dashboard: "1" }

clusterDomain: cluster.local
# "[::]" for IPv6.
listenAddress: 0.0.0.0

# For the pods of the nodes.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
# Pods run only on machines of this architecture; on any if empty. A packaged chart sets it to match its image.
architecture: ""
nodeSelector: {}
tolerations: []
affinity: {}
# The nodes spread evenly over these topologies. By default, each needs a machine of its own.
spread:
  kubernetes.io/hostname: DoNotSchedule
  topology.kubernetes.io/zone: ScheduleAnyway
# On OpenShift, set these to null.
podSecurityContext: { runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532 }
