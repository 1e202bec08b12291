{{- if .Values.networkPolicy.enabled }}
{{- $name := include "leasehold.name" . }}
{{- $nodes := dict "matchLabels" (include "leasehold.nodes" . | fromYaml) | toJson }}
{{- $release := dict "matchLabels" (include "leasehold.labels" . | fromYaml) | toJson }}
# What the pods of both the nodes and the backup need.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "leasehold.labels" . | nindent 4 }}
spec:
  podSelector: {{ $release }}
  policyTypes: [Ingress, Egress]
  egress:
    - to: [{ podSelector: {{ $nodes }} }]
      ports: [{ port: 7070 }]
    # DNS may be a pod, or a cache on the machine. OpenShift's listens on 5353.
    - ports: [{ port: 53, protocol: UDP }, { port: 53 }, { port: 5353, protocol: UDP }, { port: 5353 }]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "leasehold.labels" . | nindent 4 }}
spec:
  podSelector: {{ $nodes }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from: [{ podSelector: {{ $nodes }} }]
      ports: [{ port: 7171 }]
    - ports: [{ port: 7070 }]
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector: {{ $release }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
  egress:
    - to: [{ podSelector: {{ $nodes }} }]
      ports: [{ port: 7171 }]
    {{- $keys := include "leasehold.signInKeys" . }}
    {{- if eq $keys "apiServer" }}
    # The API server has the issuer's keys, and no selector can name it.
    - ports: [{ port: 443 }, { port: 6443 }]
    {{- else if eq $keys "issuer" }}
    {{- $host := (urlParse .Values.serviceAccountSignIn.issuer).host }}
    {{- $port := regexFind ":[0-9]+$" $host | trimPrefix ":" }}
    # A policy cannot name the issuer's host. Its discovery may point to another one for the keys.
    - ports: [{ port: 443 }{{ with $port }}, { port: {{ . }} }{{ end }}]
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
