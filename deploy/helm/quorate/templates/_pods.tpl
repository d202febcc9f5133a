{{/* The parts that the pods of the StatefulSet and of the Jobs share. */}}

{{- define "quorate.podMetadata" -}}
labels:
  {{- include "quorate.releaseLabels" .root | nindent 2 }}
  app.kubernetes.io/component: {{ .component }}
  {{- with .root.Values.podLabels }}{{ toYaml . | nindent 2 }}{{ end }}
{{- with .root.Values.podAnnotations }}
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
command: [quorate]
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
`podCount` pods, which defaults to `nodes`.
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
      args: {{ toJson .args }}
      env:
        {{- include "quorate.cliEnv" (dict "root" $.root "count" ($.podCount | default $.root.Values.nodes) "user" "admin") | nindent 8 }}
        {{- with .passwordSecret }}
        - name: QUORATE_NEW_PASSWORD
          valueFrom: { secretKeyRef: {{ toJson . }} }
        {{- end }}
      resources: {{- toYaml $.root.Values.jobResources | nindent 8 }}
      volumeMounts: {{- include "quorate.mounts" $.root | nindent 8 }}
    {{- end }}
  {{- end }}
  {{- end }}
  volumes: {{- include "quorate.volumes" (dict "root" .root "user" "admin" "tlsFiles" (list "ca.crt")) | nindent 4 }}
{{- end }}
