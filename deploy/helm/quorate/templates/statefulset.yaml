{{- /*
The nodes. A pod can join a cluster but never creates one, so a pod with an empty volume can't start a second cluster.
With three or more nodes, the pod template doesn't depend on the number of nodes, so scaling restarts no pod.
*/}}
{{- $name := include "quorate.name" . }}
{{- $seedCount := min .Values.nodes 3 }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.nodes }}
  serviceName: {{ $name }}-nodes
  {{- /* No pod is ready without a quorum, so pods can't wait for each other to start. */}}
  podManagementPolicy: Parallel
  {{- /* Without an explicit partition, a pod that is deleted during a stalled update returns with the old template. */}}
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  minReadySeconds: 5
  persistentVolumeClaimRetentionPolicy: { whenScaled: {{ .Values.persistence.whenScaled }}, whenDeleted: Retain }
  selector:
    matchLabels: {{- include "quorate.nodeLabels" . | nindent 6 }}
  template:
    metadata: {{- include "quorate.podMetadata" (dict "root" . "component" "node") | nindent 6 }}
    spec:
      {{- include "quorate.podSpec" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add .Values.shutdownTimeoutSeconds 15 }}
      affinity:
        podAntiAffinity:
          {{- $sameHost := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "quorate.nodeLabels" . | fromYaml)) }}
          {{- if eq .Values.spread.hosts "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $sameHost | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: {{- list (dict "weight" 100 "podAffinityTerm" $sameHost) | toYaml | nindent 12 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "quorate.nodeLabels" . | nindent 14 }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          {{- /* Use environment variables, not flags. A node saves its flags, so removing one later has no effect. */}}
          args: [server]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: HOST_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - name: ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- /* /data is owned by root and may contain lost+found, so the node gets a private subdirectory. */}}
            - { name: QUORATE_DATA, value: /data/node }
            - { name: QUORATE_GRPC, value: '0.0.0.0:7600' }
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
            {{- /* These make `kubectl exec POD -- quorate status` work. */}}
            {{- include "quorate.cliEnv" (dict "root" . "count" $seedCount "user" "admin") | nindent 12 }}
            {{- /* ZONE is empty unless Kubernetes copies the host's zone to the pod. `k8s:` avoids an empty label. */}}
            {{- $defaults := dict "label" "zone=k8s:$(ZONE),host=$(HOST_NAME)" "httpHosts" (include "quorate.serviceHost" .) }}
            {{- range $setting, $value := mergeOverwrite $defaults .Values.settings }}
            - name: QUORATE_{{ regexReplaceAll "([A-Z])" $setting "_${1}" | replace "." "_" | upper }}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          ports:
            - { name: grpc, containerPort: 7600 }
            - { name: peer, containerPort: 7650 }
            - { name: redis, containerPort: 7379 }
            - { name: http, containerPort: 7700 }
          {{- $scheme := .Values.insecure | ternary "HTTP" "HTTPS" }}
          startupProbe:
            httpGet: { path: /healthz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: {{ div .Values.startupTimeoutSeconds 2 }}
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            {{- /* A node that hangs can't shut down gracefully, so it doesn't get the pod's long grace period. */}}
            terminationGracePeriodSeconds: 30
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- include "quorate.mounts" . | nindent 12 }}
      volumes: {{- include "quorate.volumes" (dict "root" . "user" "admin" "tlsFiles" (list "ca.crt" "tls.crt" "tls.key")) | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.persistence.size }} }
