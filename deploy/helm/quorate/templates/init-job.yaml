{{- /*
Creates the cluster if it doesn't exist, and then creates the users. This can't be a post-install hook:
`helm install --wait` runs such hooks only when the pods are ready, and the pods aren't ready without a cluster.
*/}}
{{- $args := list "init" "--nodes" .Values.nodes "--if-needed" "--wait" "10m" "--replicas" .Values.bootstrap.replicas "--shards" .Values.bootstrap.shards "--record" "/record/cluster-id" }}
{{- $claim := printf "%s-record" (include "quorate.name" .) }}
{{- $steps := list (dict "name" "init" "args" (toStrings $args)) }}

{{- $users := .Values.auth.users }}
{{- $secret := include "quorate.authSecret" . }}
{{- if and .Values.monitoring.serviceMonitor.enabled (not .Values.insecure) }}
{{- $users = append $users (dict "name" "metrics" "rules" "+quorate|metrics" "passwordSecret" (dict "name" $secret "key" "metrics-password")) }}
{{- end }}
{{- if and .Values.backup.enabled (not .Values.insecure) }}
{{- $users = append $users (dict "name" "backup" "rules" "+quorate|backup +quorate|status" "passwordSecret" (dict "name" $secret "key" "backup-password")) }}
{{- end }}
{{- range $users }}
{{- $args := list "user" "add" .name "--replace" }}
{{- range .roles }}{{ $args = append $args (printf "--role=%s" .) }}{{ end }}
{{- with .rules }}{{ $args = append $args (printf "--rules=%s" .) }}{{ end }}
{{- $steps = append $steps (dict "name" (printf "user-%s" .name) "args" $args "passwordSecret" .passwordSecret) }}
{{- end }}

{{- $pod := include "quorate.adminPod" (dict "root" . "component" "init" "steps" $steps "recordClaim" $claim) }}
{{- /*
This volume remembers that the cluster was created. The Job can't tell that from the pods: after a rollback or a
reinstall with fewer nodes, all of them may be empty while other volumes have the data.
*/}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.persistence.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: { storage: {{ toJson .Values.persistence.recordSize }} }
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job can't be changed or run again, so each revision and each pod template gets a new one. */}}
  name: {{ include "quorate.name" . }}-init-{{ print .Release.Revision $pod | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: init
spec:
  backoffLimit: 20
  template: {{- $pod | nindent 4 }}
