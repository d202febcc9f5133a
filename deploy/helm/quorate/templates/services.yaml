{{- /* One Service for clients, and a headless one that gives each pod a stable DNS name. */}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- /* Kubernetes rejects a family that it doesn't have. Otherwise the pods would start, and never be reachable. */}}
  ipFamilies: [{{ include "quorate.ipFamily" . }}]
  selector: {{- include "quorate.nodeLabels" . | nindent 4 }}
  ports:
    - { name: redis, port: 7379, targetPort: redis }
    - { name: redis-cluster, port: 7479, targetPort: redis-cluster }
    - { name: sentinel, port: 7529, targetPort: sentinel }
    - { name: grpc, port: 7600, targetPort: grpc }
    - { name: http, port: 7700, targetPort: http }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  ipFamilies: [{{ include "quorate.ipFamily" . }}]
  {{- /* Nodes must reach each other to become ready, and while they shut down. */}}
  publishNotReadyAddresses: true
  selector: {{- include "quorate.nodeLabels" . | nindent 4 }}
  ports:
    - { name: redis, port: 7379, targetPort: redis }
    - { name: redis-cluster, port: 7479, targetPort: redis-cluster }
    - { name: sentinel, port: 7529, targetPort: sentinel }
    - { name: grpc, port: 7600, targetPort: grpc }
    - { name: peer, port: 7650, targetPort: peer }
    - { name: http, port: 7700, targetPort: http }
