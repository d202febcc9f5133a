{{/* The parts that the pods of the StatefulSet and of the Jobs share. */}}

{{/* Protects a user's text in `args` or `env`, where Kubernetes would replace $$ and $(NAME). */}}
{{- define "quorate.literal" -}}
{{ replace "$" "$$" . }}
{{- end }}

{{- define "quorate.podMetadata" -}}
labels:
  {{- include "quorate.releaseLabels" .root | nindent 2 }}
  app.kubernetes.io/component: {{ .component }}
  {{- with .root.Values.podLabels }}{{ toYaml . | nindent 2 }}{{ end }}
{{- /* Without this annotation, `kubectl exec` prints which container it chose. */}}
{{- $own := eq .component "node" | ternary (dict "kubectl.kubernetes.io/default-container" "quorate") dict }}
{{- with merge $own .root.Values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "quorate.podSpec" -}}
automountServiceAccountToken: false
{{- /* Service links would define variables such as QUORATE_PORT, which look like settings. */}}
enableServiceLinks: false
{{- /*
This keeps `quorate` from being process 1. Process 1 ignores a SIGTERM that arrives before it has installed a handler,
so the pod would run until its grace period ends.
*/}}
shareProcessNamespace: true
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "quorate.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* Variables with which the CLI connects to the first `count` pods as `user`. */}}
{{- define "quorate.cliEnv" -}}
- name: QUORATE_ENDPOINTS
  value: {{ include "quorate.podHosts" (dict "root" .root "count" .count "suffix" ":7600") }}
- { name: QUORATE_TLS_CA, value: /etc/quorate/tls/ca.crt }
{{- if not .root.Values.insecure }}
- { name: QUORATE_USER, value: {{ .user }} }
- { name: QUORATE_PASSWORD_FILE, value: /etc/quorate/auth/{{ .user }}-password }
{{- end }}
{{- end }}

{{- define "quorate.mounts" -}}
- { name: tmp, mountPath: /tmp }
- { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
{{- if not .Values.insecure }}
- { name: auth, mountPath: /etc/quorate/auth, readOnly: true }
{{- end }}
{{- end }}

{{/* A pod gets only the password of `user`, and only the files in `tlsFiles`. */}}
{{- define "quorate.volumes" -}}
- { name: tmp, emptyDir: {} }
- name: tls
  secret:
    secretName: {{ include "quorate.tlsSecret" .root | quote }}
    defaultMode: 288 # 0440
    items:
      {{- range .tlsFiles }}
      - { key: {{ . }}, path: {{ . }} }
      {{- end }}
{{- if not .root.Values.insecure }}
- name: auth
  secret:
    secretName: {{ include "quorate.authSecret" .root | quote }}
    defaultMode: 288 # 0440
    items:
      - { key: {{ .user }}-password, path: {{ .user }}-password }
{{- end }}
{{- end }}

{{/*
The pod of a Job that runs `steps` one after another as the admin user. Each step has a `name`, the `args` of a
`quorate` command, and optionally a `passwordSecret` for QUORATE_NEW_PASSWORD. The commands connect to the first
`podCount` pods, which defaults to `nodes`. If `recordClaim` is given, that claim is mounted at /record.
*/}}
{{- define "quorate.adminPod" -}}
metadata: {{- include "quorate.podMetadata" . | nindent 2 }}
spec:
  restartPolicy: Never
  {{- include "quorate.podSpec" .root | nindent 2 }}
  {{- range $field, $steps := dict "initContainers" (initial .steps) "containers" (list (last .steps)) }}
  {{- if $steps }}
  {{ $field }}:
    {{- range $steps }}
    - name: {{ .name }}
      {{- include "quorate.container" $.root | nindent 6 }}
      command: [quorate]
      args: {{ include "quorate.literal" (toJson .args) }}
      env:
        {{- include "quorate.cliEnv" (dict "root" $.root "count" ($.podCount | default $.root.Values.nodes) "user" "admin") | nindent 8 }}
        {{- with .passwordSecret }}
        - name: QUORATE_NEW_PASSWORD
          valueFrom: { secretKeyRef: {{ toJson . }} }
        {{- end }}
      resources: {{- toYaml $.root.Values.jobResources | nindent 8 }}
      volumeMounts: {{- include "quorate.mounts" $.root | nindent 8 }}
        {{- if $.recordClaim }}
        - { name: record, mountPath: /record }
        {{- end }}
    {{- end }}
  {{- end }}
  {{- end }}
  volumes: {{- include "quorate.volumes" (dict "root" .root "user" "admin" "tlsFiles" (list "ca.crt")) | nindent 4 }}
    {{- with .recordClaim }}
    - { name: record, persistentVolumeClaim: { claimName: {{ . }} } }
    {{- end }}
{{- end }}

{{/* The image, settings and volumes of a node. */}}
{{- define "quorate.nodeContainer" -}}
{{- $seedCount := min .Values.nodes 3 -}}
{{- $any := eq (include "quorate.ipFamily" .) "IPv6" | ternary "[::]" "0.0.0.0" -}}
{{ include "quorate.container" . }}
env:
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
  - name: HOST_NAME
    valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
  - name: ZONE
    valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
  {{- /* /data is owned by root and may contain lost+found, so the node gets a private subdirectory. */}}
  - { name: QUORATE_DATA, value: /data/node }
  - { name: QUORATE_GRPC, value: '{{ $any }}:7600' }
  - name: QUORATE_RESP
    value: '{{ $any }}:7379 {{ $any }}:7479,routing=moved {{ $any }}:7529,routing=sentinel{{ if .Values.auth.openSentinel }},auth=off{{ end }}'
  - name: QUORATE_ADVERTISE_HOST
    value: $(POD_NAME).{{ include "quorate.podDomain" . }}
  - name: QUORATE_JOIN
    value: {{ include "quorate.podHosts" (dict "root" . "count" $seedCount "suffix" ":7600") }}
  {{- /* If a scale-down left a removed node's data on the volume, delete it and join as a new node. */}}
  - { name: QUORATE_REJOIN_IF_REMOVED, value: 'true' }
  - { name: QUORATE_SHUTDOWN_TIMEOUT_MS, value: {{ printf "%ds" (int .Values.shutdownTimeoutSeconds) }} }
  - { name: QUORATE_TLS_CERT, value: /etc/quorate/tls/tls.crt }
  - { name: QUORATE_TLS_KEY, value: /etc/quorate/tls/tls.key }
  {{- if .Values.insecure }}
  - { name: QUORATE_INSECURE, value: 'true' }
  {{- /* Nodes still use TLS with each other. They join with the certificate, since a join token expires. */}}
  - { name: QUORATE_TLS_MODE, value: optional }
  - { name: QUORATE_TLS_PEER, value: required }
  {{- else }}
  - { name: QUORATE_AUTH_ADMIN_PASSWORD_FILE, value: /etc/quorate/auth/admin-password }
  {{- end }}
  {{- if .Values.encryption.existingSecret }}
  - { name: QUORATE_ENCRYPTION_KEY_FILE, value: /etc/quorate/encryption/keys }
  {{- end }}
  {{- /* These make `kubectl exec POD -- quorate status` work. */}}
  {{- include "quorate.cliEnv" (dict "root" . "count" $seedCount "user" "admin") | nindent 2 }}
  {{- /* ZONE is empty unless Kubernetes copies the host's zone to the pod. `k8s:` avoids an empty label. */}}
  {{- $defaults := dict "label" "zone=k8s:$(ZONE),host=$(HOST_NAME)" "httpHosts" (include "quorate.serviceHost" .) }}
  {{- with .Values.bootstrap.rules }}
  {{- $_ := set $defaults "rule" (include "quorate.literal" (join " " .)) }}
  {{- end }}
  {{- with .Values.bootstrap.evictionPolicy }}
  {{- $_ := set $defaults "eviction.policy" . }}
  {{- end }}
  {{- with .Values.bootstrap.reads }}
  {{- $_ := set $defaults "reads" . }}
  {{- end }}
  {{- with .Values.bootstrap.leaderZones }}
  {{- $_ := set $defaults "leader.zones" (join "," .) }}
  {{- end }}
  {{- range $setting, $value := mergeOverwrite $defaults .Values.settings }}
  - name: QUORATE_{{ regexReplaceAll "([A-Z])" $setting "_${1}" | replace "." "_" | upper }}
    value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
  {{- end }}
resources: {{- toYaml .Values.resources | nindent 2 }}
volumeMounts:
  - { name: data, mountPath: /data }
  {{- include "quorate.mounts" . | nindent 2 }}
  {{- if .Values.encryption.existingSecret }}
  - { name: encryption, mountPath: /etc/quorate/encryption, readOnly: true }
  {{- end }}
{{- end }}
