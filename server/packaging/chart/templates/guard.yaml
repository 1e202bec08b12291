{{- /*
The StatefulSet controller restarts pods from the highest number down, whether or not the lower ones
are ready, and ignores the disruption budget. So a rollout may begin only if
- all pods that stay are ready, and none is being replaced (`updatedReplicas` omits a stopping pod),
- no pod is ready, so that there is nothing to lose, or
- an earlier rollout is at its first pod, which is also the first that the new one replaces.

The rules are here twice: for Helm, which needs no extra rights, and for the API server, which sees every tool.
*/}}
{{- $name := include "leasehold.name" . }}
{{- $stopsVoters := "replicas: this would stop ready nodes. First run `leasehold cluster remove ID` for those that are to go" }}
{{- $stopsSecond := "not all pods are ready and up to date, so a rollout could stop a second voter. Wait, fix the pod, or set guard.skip=true" }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $size := dig "metadata" "annotations" "leasehold/storage-size" $.Values.storage.size . }}
{{- if ne $size $.Values.storage.size }}
{{- fail (printf "storage.size: a StatefulSet cannot change from %s to %s. See \"Grow the volumes\" in docs/kubernetes.md" $size $.Values.storage.size) }}
{{- end }}
{{- if not $.Values.guard.skip }}
{{- $ready := int .status.readyReplicas }}
{{- $staying := min .spec.replicas $.Values.replicas }}
{{- $allButOne := sub .spec.replicas 1 }}
{{- $isWhole := and (ge $ready $staying) (ge (int .status.updatedReplicas) $staying) }}
{{- $isRolling := ne (toString .status.currentRevision) (toString .status.updateRevision) }}
{{- $isAtFirstPod := and $isRolling (eq (int .status.currentReplicas) $allButOne) (ge $ready $allButOne) }}
{{- if gt $ready (int $.Values.replicas) }}{{ fail $stopsVoters }}{{ end }}
{{- if not (or $isWhole (eq $ready 0) $isAtFirstPod) }}{{ fail $stopsSecond }}{{ end }}
{{- end }}
{{- end }}

{{- if .Values.guard.admissionPolicy }}
{{- if semverCompare "<1.30.0-0" .Capabilities.KubeVersion.Version }}
{{- fail (printf "guard.admissionPolicy needs Kubernetes 1.30, and this is %s" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- $policy := printf "%s.%s" $name .Release.Namespace }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "leasehold.labels" . | nindent 4 }}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: {{ quote .Release.Namespace }} }
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [{{ quote $name }}]
  matchConditions:
    - name: not-skipped
      expression: object.metadata.?annotations[?'leasehold/skip-guard'].orValue('') != 'true'
  variables:
    - { name: isScale, expression: "request.kind.kind == 'Scale'" }
    - { name: before, expression: "oldObject.?spec.?replicas.orValue(0)" }
    - { name: after, expression: "object.?spec.?replicas.orValue(0)" }
    - { name: ready, expression: "oldObject.status.?readyReplicas.orValue(0)" }
    - { name: staying, expression: "variables.before < variables.after ? variables.before : variables.after" }
    # Scaling to 0 is a deliberate stop, as for a restore.
    - { name: shrinks, expression: "0 < variables.after && variables.after < variables.before" }
    - name: isWhole
      expression: >-
        variables.ready >= variables.staying && oldObject.status.?updatedReplicas.orValue(0) >= variables.staying
    - name: isAtFirstPod
      expression: >-
        oldObject.status.?currentRevision != oldObject.status.?updateRevision
        && oldObject.status.?currentReplicas.orValue(0) == variables.before - 1
        && variables.ready >= variables.before - 1
  validations:
    # A request for the scale subresource does not say how many pods are ready.
    - expression: "!(variables.shrinks && variables.isScale)"
      message: run `leasehold cluster remove ID` for the nodes that are to go, and then set `replicas` in the chart
    - expression: "!variables.shrinks || variables.ready <= variables.after"
      message: {{ quote $stopsVoters }}
    - expression: >-
        variables.isScale || object.spec.template == oldObject.spec.template
        || variables.isWhole || variables.ready == 0 || variables.isAtFirstPod
      message: {{ quote $stopsSecond }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "leasehold.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
{{- end }}
