{{- if .Values.backup.enabled }}
{{- $name := printf "%s-backup" (include "leasehold.name" .) }}
{{- $backup := .Values.backup }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "leasehold.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A job that hangs must not keep the next one from starting.
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            {{- include "leasehold.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
            {{- with $backup.podLabels }}{{ toYaml . | nindent 12 }}{{ end }}
          annotations: {{ $backup.podAnnotations | default dict | toJson }}
        spec:
          {{- include "leasehold.pod" . | nindent 10 }}
          restartPolicy: Never
          automountServiceAccountToken: false
          containers:
            - name: backup
              {{- include "leasehold.container" . | nindent 14 }}
              args: [backup, /backups, --keep, {{ int $backup.keep | quote }}]
              env:
                - { name: LEASEHOLD_SERVER, value: "{{ include "leasehold.scheme" . }}://{{ include "leasehold.host" . }}:7070" }
                - { name: LEASEHOLD_CREDENTIAL_FILE, value: /etc/leasehold/credential }
                {{- if .Values.tls.enabled }}
                - { name: LEASEHOLD_SERVER_CA, value: /etc/leasehold/ca.crt }
                {{- end }}
              # The check of a backup reads its whole state.
              resources: {{ toJson .Values.resources }}
              volumeMounts:
                - { name: backups, mountPath: /backups }
                - { name: access, mountPath: /etc/leasehold, readOnly: true }
          volumes:
            - name: backups
              persistentVolumeClaim: { claimName: {{ $backup.existingClaim | default $name | quote }} }
            - name: access
              projected:
                defaultMode: 288
                sources:
                  - secret:
                      name: {{ $backup.credentialSecret | default (include "leasehold.keys" .) | quote }}
                      items: [{ key: {{ empty $backup.credentialSecret | ternary "admin.secret" "credential" }}, path: credential }]
                  {{- if .Values.tls.enabled }}
                  - secret: { name: {{ include "leasehold.tls" . | quote }}, items: [{ key: {{ include "leasehold.caFile" . }}, path: ca.crt }] }
                  {{- end }}
{{- if not $backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {{- include "leasehold.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
    # The claim may stay unbound until the first backup.
    argocd.argoproj.io/ignore-healthcheck: "true"
spec: {{- include "leasehold.claim" $backup | nindent 2 }}
{{- end }}
{{- end }}
