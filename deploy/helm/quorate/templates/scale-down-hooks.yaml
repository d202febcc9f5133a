{{- /*
Drains surplus nodes before Helm lowers the number of pods, and removes them afterward. A preStop hook can't do this,
because it can't distinguish a scale-down from a restart.
*/}}
{{- if .Values.scaleDownHooks }}
{{- $name := include "quorate.name" . }}
{{- $remaining := include "quorate.podHosts" (dict "root" . "count" .Values.nodes "suffix" "") }}

{{- /*
The drain fails while the cluster is down, which would block an upgrade that repairs the cluster. So an upgrade skips
the pre-upgrade drain if `lookup` shows that no pod will be removed. A rollback always drains. It runs the hooks that
were stored with its target revision, and those were rendered before the current number of pods was known.
*/}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $drainEvents := "pre-upgrade,pre-rollback" }}
{{- if and $live (le (int $live.spec.replicas) (int .Values.nodes)) }}{{ $drainEvents = "pre-rollback" }}{{ end }}

{{- $flags := list "--all-except" $remaining "--yes" "--timeout" "60m" }}
{{- $drain := dict "name" "drain" "args" (concat (list "node" "drain" "--undrain") $flags) }}
{{- $remove := dict "name" "remove" "args" (concat (list "node" "remove") $flags) }}
{{- /* Connect to the surplus pods too. If they are the only members, the drain would otherwise find no cluster. */}}
{{- $podCount := max .Values.nodes (dig "spec" "replicas" 0 $live) }}
{{- $before := dict "name" "drain" "events" $drainEvents "steps" (list $drain) "podCount" $podCount }}
{{- /*
An abandoned scale-down may have drained nodes that now stay. The second Job repeats the drain step, so that --undrain
puts those nodes back into service even if the first Job was skipped.
*/}}
{{- $after := dict "name" "remove" "events" "post-upgrade,post-rollback" "steps" (list $drain $remove) }}
{{- range list $before $after }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ .name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ .name }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  template: {{- include "quorate.adminPod" (dict "root" $ "component" .name "steps" .steps "podCount" .podCount) | nindent 4 }}
{{- end }}
{{- end }}
