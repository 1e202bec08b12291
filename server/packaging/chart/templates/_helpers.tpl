{{/* The alert rules look for jobs with "leasehold" in their names, and a job is named after its Service. */}}
{{- define "leasehold.name" -}}
{{- $name := contains "leasehold" .Release.Name | ternary .Release.Name (printf "%s-leasehold" .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if gt (len $name) 45 }}{{ fail (printf "%s has over 45 characters: choose a shorter release name" $name) }}{{ end -}}
{{- $name -}}
{{- end }}

{{- define "leasehold.labels" -}}
app.kubernetes.io/name: leasehold
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "leasehold.nodes" -}}
{{ include "leasehold.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "leasehold.scheme" }}{{ ternary "https" "http" .Values.tls.enabled }}{{ end }}
{{- define "leasehold.host" }}{{ include "leasehold.name" . }}.{{ .Release.Namespace }}.svc{{ end }}
{{- define "leasehold.keys" }}{{ .Values.keysSecret | default .Values.secrets | default (printf "%s-keys" (include "leasehold.name" .)) }}{{ end }}
{{- define "leasehold.tls" }}{{ .Values.tls.secret | default .Values.secrets | default (printf "%s-tls" (include "leasehold.name" .)) }}{{ end }}

{{/* Not empty if the TLS files have the names that `leasehold generate secrets` gives them. */}}
{{- define "leasehold.hasGeneratedTls" }}{{ if and .Values.secrets (not .Values.tls.secret) }}true{{ end }}{{ end }}
{{- define "leasehold.caFile" }}{{ empty (include "leasehold.hasGeneratedTls" .) | ternary "ca.crt" "ca.pem" }}{{ end }}

{{/*
Where the nodes get the keys of service accounts: "apiServer", "issuer", or nothing without that sign-in.
EKS publishes its signing keys at the issuer's URL, and its API server may lack them.
*/}}
{{- define "leasehold.signInKeys" -}}
{{- $signIn := .Values.serviceAccountSignIn -}}
{{- if $signIn.enabled -}}
{{- $eksIssuer := `^https://oidc[.-]eks\.[a-z0-9-]+\.(amazonaws\.|api\.aws/|api\.amazonwebservices\.)` -}}
{{- $automatic := regexMatch $eksIssuer $signIn.issuer | ternary "issuer" "apiServer" -}}
{{- $chosen := $signIn.keys | default "auto" -}}
{{- eq $chosen "auto" | ternary $automatic $chosen -}}
{{- end -}}
{{- end }}

{{/* What the pods of the nodes and of the backup share. */}}
{{- define "leasehold.pod" -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  seccompProfile: { type: RuntimeDefault }
  fsGroupChangePolicy: OnRootMismatch
  {{- with .Values.podSecurityContext }}{{ toYaml . | nindent 2 }}{{ end }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
{{- $machines := deepCopy (.Values.nodeSelector | default dict) }}
{{- with .Values.architecture }}{{ $machines = merge $machines (dict "kubernetes.io/arch" .) }}{{ end }}
nodeSelector: {{ toJson $machines }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "leasehold.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | replace "+" "_" }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{- define "leasehold.claim" -}}
accessModes: [ReadWriteOnce]
resources: { requests: { storage: {{ quote .size }} } }
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- /*
The grants_max that fits the memory limit, by the formula in docs/operating.md, with about an eighth of
the room left for connections and request ids. Empty if the server's default fits, or if the limit
is missing or in another unit.
*/}}
{{- define "leasehold.grantsMax" -}}
{{- $limit := ((.Values.resources).limits).memory | toString }}
{{- $unit := regexFind "[A-Za-z]*$" $limit }}
{{- $unitBytes := get (dict "" 1 "M" 1e6 "G" 1e9 "Mi" 1048576 "Gi" 1073741824) $unit }}
{{- $mib := div (mulf (trimSuffix $unit $limit) $unitBytes | int64) 1048576 }}
{{- $isSmall := le $mib 256 }}
{{- $baseMib := ternary 64 86 $isSmall }}
{{- $grantsPerMib := ternary 416 430 $isSmall }}
{{- $serverDefault := 2000000 }}
{{- $grants := mul (sub $mib $baseMib) $grantsPerMib }}
{{- if and (gt $grants 0) (lt $grants $serverDefault) }}{{ $grants }}{{ end }}
{{- end }}
