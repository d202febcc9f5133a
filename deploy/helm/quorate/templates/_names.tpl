{{/* Names, addresses and labels. */}}

{{/*
The prefix of every resource's name. It leaves room for `-backup` within the 52 characters of a CronJob's name. A release
name may also be longer, have dots or start with a digit, unlike a Service's name. A hash then keeps the result unique.
*/}}
{{- define "quorate.name" -}}
{{- $name := contains "quorate" .Release.Name | ternary .Release.Name (printf "%s-quorate" .Release.Name) }}
{{- if regexMatch "^[a-z][a-z0-9-]{0,43}$" $name }}{{ $name }}
{{- else }}{{ printf "quorate-%s" .Release.Name | replace "." "-" | trunc 35 }}-{{ sha256sum .Release.Name | trunc 8 }}{{ end -}}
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

{{/* The same names as JSON with the lists `dns` and `ips`, because clients look for an IP address only among the latter. */}}
{{- define "quorate.certificateNames" -}}
{{- $names := dict "dns" list "ips" list }}
{{- range include "quorate.dnsNames" . | fromJsonArray }}
{{- $kind := regexMatch "^[0-9.]+$|:" . | ternary "ips" "dns" }}
{{- $_ := set $names $kind (append (get $names $kind) .) }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{- define "quorate.ipFamily" -}}
{{ .Values.ipFamily | default "IPv4" }}
{{- end }}

{{/* Turns a version into a label's value. */}}
{{- define "quorate.labelValue" -}}
{{ replace "+" "_" . | trunc 63 | trimAll "-_." | quote }}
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
app.kubernetes.io/version: {{ include "quorate.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "quorate.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- end }}
