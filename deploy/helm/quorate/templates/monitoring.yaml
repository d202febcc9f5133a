{{- /* Scraping and alerts for the Prometheus operator. */}}
{{- $name := include "quorate.name" . }}
{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
{{- if not $.Values.insecure }}
{{- /* A ServiceMonitor can read the user's name only from a Secret. */}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-metrics-user
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "quorate.labels" $ | nindent 4 }}
data:
  username: {{ b64enc "metrics" }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "quorate.labels" $ | fromYaml) .labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "quorate.nodeLabels" $ | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .interval }}
      {{- if not $.Values.insecure }}
      scheme: https
      tlsConfig:
        serverName: {{ include "quorate.serviceHost" $ }}
        ca:
          secret: { name: {{ include "quorate.tlsSecret" $ | quote }}, key: ca.crt }
      basicAuth:
        username: { name: {{ $name }}-metrics-user, key: username }
        password: { name: {{ include "quorate.authSecret" $ | quote }}, key: metrics-password }
      {{- end }}
      relabelings:
        {{- /* The alerts and the dashboard identify a node by this label. */}}
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: node }
{{- end }}
{{- end }}

{{- with .Values.monitoring.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (include "quorate.labels" $ | fromYaml) .labels | toYaml | nindent 4 }}
spec:
  {{- $.Files.Get "files/alerts.yml" | replace "RELEASE_NAMESPACE" $.Release.Namespace | replace "RELEASE_JOB" (printf "%s-nodes" $name) | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- end }}
