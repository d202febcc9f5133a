{{- /* Rejects unsafe values that values.schema.json can't describe. This file renders nothing. */}}
{{- $name := include "quorate.name" . }}
{{- $longestHost := printf "%s-%d.%s" $name (sub .Values.nodes 1) (include "quorate.podDomain" .) }}
{{- if gt (len $longestHost) 253 }}
{{- fail (printf "the DNS name %s would have more than 253 characters; choose a shorter release name or namespace" $longestHost) }}
{{- end }}

{{- with .Values }}
{{- if lt (int .nodes) (int .bootstrap.replicas) }}
{{- fail (printf "nodes is %d, but each shard has %d replicas; raise nodes, or lower bootstrap.replicas (in a running cluster, run `quorate config set replicas N` first)" (int .nodes) (int .bootstrap.replicas)) }}
{{- end }}

{{- if and .tls.existingSecret .tls.certManager.enabled }}
{{- fail "tls.existingSecret and tls.certManager.enabled are both set; choose one source for the certificate" }}
{{- end }}
{{- if and .tls.certManager.issuerRef (not .tls.certManager.enabled) }}
{{- fail "tls.certManager.issuerRef has no effect; also set tls.certManager.enabled=true" }}
{{- end }}
{{- if and .encryption.existingSecret (hasKey .settings "encryption.keyCommand") }}
{{- fail "encryption.existingSecret and the setting encryption.keyCommand are both set; choose one source for the master key" }}
{{- end }}
{{- if and .insecure (or .auth.existingSecret .auth.users) }}
{{- fail "insecure=true lets every client in without a password; remove it, or remove auth.existingSecret and auth.users" }}
{{- end }}
{{- if and .insecure (ne .service.type "ClusterIP") }}
{{- fail "insecure=true would give clients outside Kubernetes full access; remove it, or set service.type=ClusterIP" }}
{{- end }}

{{- $taken := list "admin" "default" "metrics" "backup" }}
{{- range .auth.users }}
{{- if has .name $taken }}
{{- fail (printf "auth.users can't define %s, because it is listed twice or is one of admin, default, metrics and backup; choose another name" .name) }}
{{- end }}
{{- $taken = append $taken .name }}
{{- end }}

{{- range list "name" "instance" "component" }}
{{- if hasKey $.Values.podLabels (printf "app.kubernetes.io/%s" .) }}
{{- fail (printf "the chart selects its nodes by the label app.kubernetes.io/%s; remove it from podLabels" .) }}
{{- end }}
{{- end }}

{{- range $setting, $_ := .settings }}
{{- if regexMatch "^(data|storage|grpc|peer|resp|http|advertiseHost|join.*|rejoinIfRemoved|single|shards|replicas|insecure|process.*|encryption\\.keyFile|(tls|auth|shutdown)\\..*)$" $setting }}
{{- fail (printf "the chart manages the setting %s; remove it from settings" $setting) }}
{{- end }}
{{- end }}

{{- if not (or (dig "limits" "memory" "" (.resources | default dict)) (hasKey .settings "memory.max")) }}
{{- fail "without a memory limit, a node would use two thirds of its host's memory; set resources.limits.memory" }}
{{- end }}
{{- range $value, $resources := dict "resources" .resources "jobResources" .jobResources "backup.resources" .backup.resources }}
{{- range $kind := list "requests" "limits" }}
{{- $memory := get (get ($resources | default dict) $kind | default dict) "memory" | toString }}
{{- if hasSuffix "m" $memory }}
{{- fail (printf "%s.%s.memory is %s, which Kubernetes reads as thousandths of a byte; use the suffix Mi" $value $kind $memory) }}
{{- end }}
{{- end }}
{{- end }}

{{- if and .monitoring.prometheusRule.enabled (not .monitoring.serviceMonitor.enabled) }}
{{- fail "the alerts select the ServiceMonitor's targets; also set monitoring.serviceMonitor.enabled=true" }}
{{- end }}
{{- if and .backup.enabled (eq (empty .backup.existingClaim) (empty .backup.s3.url)) }}
{{- fail "backups need exactly one target; set either backup.existingClaim or backup.s3.url" }}
{{- end }}
{{- end }}

{{- /* Changes that would damage a running cluster. `lookup` finds nothing during `helm template`. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $env := dict }}
{{- range (first .spec.template.spec.containers).env }}{{ $_ := set $env .name .value }}{{ end }}
{{- if ne (hasKey $env "QUORATE_INSECURE") $.Values.insecure }}
{{- fail "insecure can't be changed after the installation; install a new release, and restore a backup into it" }}
{{- end }}
{{- if and (hasKey $env "QUORATE_ENCRYPTION_KEY_FILE") (not (or $.Values.encryption.existingSecret (hasKey $.Values.settings "encryption.keyCommand"))) }}
{{- fail "the nodes can't read their volumes without the master key; restore encryption.existingSecret" }}
{{- end }}
{{- if not (hasSuffix (include "quorate.podDomain" $) (get $env "QUORATE_ADVERTISE_HOST")) }}
{{- fail "clusterDomain can't be changed after the installation, because it is part of the nodes' addresses; restore its previous value" }}
{{- end }}
{{- if and (gt (int .spec.replicas) (int $.Values.nodes)) (not $.Values.scaleDownHooks) }}
{{- fail "lowering nodes without draining them can lose data; set scaleDownHooks=true" }}
{{- end }}
{{- end }}
