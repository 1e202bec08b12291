{{- $name := include "leasehold.name" . }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ include "leasehold.labels" . | fromYaml | merge (dict) .Values.serviceMonitor.labels | toJson }}
spec:
  selector:
    matchLabels:
      {{- include "leasehold.labels" . | nindent 6 }}
      app.kubernetes.io/component: api
  endpoints:
    - port: api
      interval: 15s
      scheme: {{ include "leasehold.scheme" . }}
      {{- if not (contains "leasehold" $name) }}
      # The alert rules look for this word.
      relabelings: [{ action: replace, targetLabel: job, replacement: {{ $name }}-leasehold }]
      {{- end }}
      authorization:
        credentials:
          name: {{ .Values.serviceMonitor.credentialSecret | default (printf "%s-metrics" $name) | quote }}
          key: credential
      {{- if .Values.tls.enabled }}
      tlsConfig:
        serverName: {{ include "leasehold.host" . }}
        ca: { secret: { name: {{ include "leasehold.tls" . | quote }}, key: {{ include "leasehold.caFile" . }} } }
      {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
{{- range list "recording" "alerts" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}-{{ . }}
  labels: {{ include "leasehold.labels" $ | fromYaml | merge (dict) $.Values.prometheusRule.labels | toJson }}
spec: {{- $.Files.Get (printf "files/%s.yml" .) | nindent 2 }}
{{- end }}
{{- end }}
{{- if .Values.dashboards.enabled }}
{{- range $path, $_ := .Files.Glob "files/grafana/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-{{ base $path | trimSuffix ".json" }}
  labels: {{ include "leasehold.labels" $ | fromYaml | merge (dict) $.Values.dashboards.labels | toJson }}
data:
  leasehold-{{ base $path }}: {{ $.Files.Get $path | toJson }}
{{- end }}
{{- end }}
