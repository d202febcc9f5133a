{{/* Names, addresses and labels. */}}

{{/* The prefix of every resource's name. */}}
{{- define "quorate.name" -}}
{{- if contains "quorate" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-quorate{{ end -}}
{{- end }}

{{- define "quorate.tlsSecret" -}}
{{- if .Values.tls.certManager.enabled }}{{ include "quorate.name" . }}-certificate
{{- else }}{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "quorate.name" .)) }}{{ end -}}
{{- end }}

{{- define "quorate.authSecret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-auth" (include "quorate.name" .)) }}
{{- end }}

{{/* The DNS name of the Service for clients. */}}
{{- define "quorate.serviceHost" -}}
{{ include "quorate.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS domain in which every pod has a name. */}}
{{- define "quorate.podDomain" -}}
{{ include "quorate.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS names of the first `count` pods, each followed by `suffix` and separated by commas. */}}
{{- define "quorate.podHosts" -}}
{{- range $ordinal := until (int .count) -}}
{{ if $ordinal }},{{ end }}{{ include "quorate.name" $.root }}-{{ $ordinal }}.{{ include "quorate.podDomain" $.root }}{{ $.suffix }}
{{- end -}}
{{- end }}

{{/* The names in the nodes' certificate, as a JSON list. The wildcard covers pods that are added later. */}}
{{- define "quorate.dnsNames" -}}
{{- $name := include "quorate.name" . -}}
{{- $inNamespace := printf "%s.%s" $name .Release.Namespace -}}
{{- $pods := printf "*.%s" (include "quorate.podDomain" .) -}}
{{- $names := list $pods (include "quorate.serviceHost" .) (printf "%s.svc" $inNamespace) $inNamespace $name "localhost" -}}
{{ concat $names .Values.tls.extraDnsNames | toJson }}
{{- end }}

{{- define "quorate.releaseLabels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the nodes, but not the pods of Jobs. */}}
{{- define "quorate.nodeLabels" -}}
{{ include "quorate.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "quorate.labels" -}}
{{ include "quorate.releaseLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}
