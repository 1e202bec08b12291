apiVersion: v1
kind: Service
metadata:
  name: {{ include "leasehold.name" . }}
  labels:
    {{- include "leasehold.labels" . | nindent 4 }}
    app.kubernetes.io/component: api
spec:
  selector: {{- include "leasehold.nodes" . | nindent 4 }}
  ports:
    - { name: api, port: 7070, targetPort: api, appProtocol: {{ include "leasehold.scheme" . }} }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "leasehold.name" . }}-peers
  labels: {{- include "leasehold.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "leasehold.nodes" . | nindent 4 }}
  ports:
    - { name: api, port: 7070, targetPort: api }
    - { name: tcp-peer, port: 7171, targetPort: peer }
