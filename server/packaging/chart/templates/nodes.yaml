{{- $name := include "leasehold.name" . }}
{{- $domain := printf "%s-peers.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain }}
{{- $url := printf "%s://$(POD_NAME).%s:7070" (include "leasehold.scheme" .) $domain }}
{{- $join := list }}
{{- range until (int .Values.replicas) }}{{ $join = append $join (printf "%s-%d.%s:7171" $name . $domain) }}{{ end }}
{{- $own := dict
  "node_id" "auto"
  "data_dir" "/data/node"
  "listen" (printf "%s:7070" .Values.listenAddress)
  "peer_listen" (printf "%s:7171" .Values.listenAddress)
  "advertise_http" (printf "$(POD_NAME).%s:7070" $domain)
  "advertise_peer" (printf "$(POD_NAME).%s:7171" $domain)
  "auth" "required"
  "admin_credential_file" "/etc/leasehold/keys/admin.secret"
  "cluster_key_file" "/etc/leasehold/keys/cluster.key" }}
{{- if .Values.tls.enabled }}
{{- $own = merge $own (dict "tls_cert" "/etc/leasehold/tls/tls.crt" "tls_key" "/etc/leasehold/tls/tls.key") }}
{{- end }}
{{- with .Values.serviceAccountSignIn }}{{ if .enabled }}
{{- $own = merge $own (dict "jwt_issuer" .issuer "jwt_audience" .audience) }}
{{- end }}{{ end }}
{{- $asksApiServer := eq (include "leasehold.signInKeys" .) "apiServer" }}
{{- if $asksApiServer }}
{{- $account := "/var/run/secrets/kubernetes.io/serviceaccount" }}
{{- $own = merge $own (dict
  "jwt_keys" "https://kubernetes.default.svc/openid/v1/jwks"
  "jwt_ca_file" (printf "%s/ca.crt" $account)
  "jwt_bearer_file" (printf "%s/token" $account)) }}
{{- end }}
{{- $settings := dict "cluster_name" (printf "%s/%s" .Release.Namespace $name | trunc 64) }}
{{- with include "leasehold.grantsMax" . }}{{ $_ := set $settings "grants_max" . }}{{ end }}
{{- /* These values are a choice against a protection, without which a node would refuse to start. */}}
{{- if not .Values.tls.enabled }}{{ $_ := set $settings "insecure" "true" }}{{ end }}
{{- range .Values.extraEnv }}
{{- if and (eq .name "LEASEHOLD_AUTH") (has (toString .value) (list "off" "transitional")) }}{{ $_ := set $settings "insecure" "true" }}{{ end }}
{{- end }}
{{- /* The API server refuses a variable that is listed twice. */}}
{{- range .Values.extraEnv }}
{{- if eq .name "LEASEHOLD_GRANTS_MAX" }}{{ $_ := unset $settings "grants_max" }}{{ end }}
{{- if eq .name "LEASEHOLD_INSECURE" }}{{ $_ := unset $settings "insecure" }}{{ end }}
{{- end }}
{{- range $key, $value := .Values.settings }}
{{- $key = replace "-" "_" $key | lower }}
{{- if or (hasKey $own $key) (has $key (list "join" "peers" "ops_listen")) }}
{{- fail (printf "settings.%s: the chart decides this" $key) }}
{{- end }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $settings $key $value }}{{ end }}
{{- end }}
{{- $canSleep := semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- $pause := ternary (int .Values.preStopSeconds) 0 $canSleep }}
# Nothing in the pod template may depend on `replicas`, or scaling would also restart the other voters.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-peers
  labels: {{- include "leasehold.labels" . | nindent 4 }}
data:
  join: {{ join "," $join | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "leasehold.nodes" . | nindent 4 }}
  annotations:
    leasehold/skip-guard: {{ .Values.guard.skip | default false | quote }}
    # As it was typed: the API server rewrites the quantity in the claim template.
    leasehold/storage-size: {{ quote .Values.storage.size }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No node is ready without a second one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "leasehold.nodes" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "leasehold.nodes" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "leasehold.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      # The service account's JWT reads the keys from the API server, and has no role.
      automountServiceAccountToken: {{ $asksApiServer }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      affinity: {{ toJson .Values.affinity }}
      topologySpreadConstraints:
        {{- range $topology, $otherwise := .Values.spread }}
        - topologyKey: {{ $topology }}
          whenUnsatisfiable: {{ $otherwise }}
          maxSkew: 1
          {{- if and (eq $topology "kubernetes.io/hostname") (eq $otherwise "DoNotSchedule") }}
          # The largest `replicas`. It allows one pod on each machine, so three pods need only three.
          minDomains: 5
          {{- end }}
          labelSelector:
            matchLabels: {{- include "leasehold.nodes" $ | nindent 14 }}
        {{- end }}
      # The pause counts against this. The node keeps the usual 30 s to hand over and drain.
      terminationGracePeriodSeconds: {{ add $pause 30 }}
      containers:
        - name: leasehold
          {{- include "leasehold.container" . | nindent 10 }}
          args: [serve]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: CACHE_DIRECTORY
              value: /var/cache/leasehold
            - name: LEASEHOLD_JOIN
              valueFrom: { configMapKeyRef: { name: {{ $name }}-peers, key: join } }
            {{- range $key, $value := merge $own $settings }}
            - name: LEASEHOLD_{{ upper $key }}
              {{- /* Helm would print a large number with an exponent. */}}
              value: {{ kindIs "float64" $value | ternary (toJson $value) (join "," $value) | quote }}
            {{- end }}
            # For `kubectl exec POD -- leasehold ...`.
            - { name: LEASEHOLD_SERVER, value: {{ quote $url }} }
            - { name: LEASEHOLD_CREDENTIAL_FILE, value: /etc/leasehold/keys/admin.secret }
            {{- if .Values.tls.enabled }}
            - { name: LEASEHOLD_SERVER_CA, value: /etc/leasehold/tls/ca.crt }
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - { name: api, containerPort: 7070 }
            - { name: peer, containerPort: 7171 }
          # A node answers both without TLS, and /livez from its first moment.
          livenessProbe:
            httpGet: { path: /livez, port: api }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: api }
            periodSeconds: 2
            timeoutSeconds: 2
          {{- if $pause }}
          lifecycle:
            preStop: { sleep: { seconds: {{ $pause }} } }
          {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: policy-cache, mountPath: /var/cache/leasehold }
            - { name: keys, mountPath: /etc/leasehold/keys, readOnly: true }
            {{- if .Values.tls.enabled }}
            - { name: tls, mountPath: /etc/leasehold/tls, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: policy-cache
          emptyDir: {}
        - name: keys
          secret: { secretName: {{ include "leasehold.keys" . | quote }}, defaultMode: 288 }
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "leasehold.tls" . | quote }}
            defaultMode: 288
            {{- if include "leasehold.hasGeneratedTls" . }}
            items: [{ key: node.pem, path: tls.crt }, { key: node.key, path: tls.key }, { key: ca.pem, path: ca.crt }]
            {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: {{- include "leasehold.claim" .Values.storage | nindent 8 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "leasehold.labels" . | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "leasehold.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "leasehold.nodes" . | nindent 6 }}
