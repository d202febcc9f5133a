{{- /*
The nodes. A pod can join a cluster but never creates one, so a pod with an empty volume can't start a second cluster.
With three or more nodes, the pod template doesn't depend on the number of nodes, so scaling restarts no pod.
*/}}
{{- $name := include "quorate.name" . }}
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
      initContainers:
        {{- /* While /data/hold exists, the node doesn't start, so `kubectl exec` can run commands on its volume. */}}
        - name: hold
          {{- include "quorate.nodeContainer" . | nindent 10 }}
          command: [node]
          args:
            - --eval
            - (function wait() { if (fs.existsSync(process.argv[1])) setTimeout(wait, 1000); })()
            - /data/hold
      containers:
        - name: quorate
          {{- include "quorate.nodeContainer" . | nindent 10 }}
          command: [quorate]
          {{- /* Use environment variables, not flags. A node remembers some flags after they are removed. */}}
          args: [server]
          ports:
            - { name: grpc, containerPort: 7600 }
            - { name: peer, containerPort: 7650 }
            - { name: redis, containerPort: 7379 }
            - { name: redis-cluster, containerPort: 7479 }
            - { name: sentinel, containerPort: 7529 }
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
      volumes: {{- include "quorate.volumes" (dict "root" . "user" "admin" "tlsFiles" (list "ca.crt" "tls.crt" "tls.key")) | nindent 8 }}
        {{- with .Values.encryption.existingSecret }}
        - name: encryption
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            items:
              - { key: keys, path: keys }
        {{- end }}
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
          requests: { storage: {{ toJson .Values.persistence.size }} }
