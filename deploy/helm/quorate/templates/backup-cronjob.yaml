{{- /* Scheduled backups to a volume or to S3, as a user that can do nothing else. */}}
{{- if .Values.backup.enabled }}
{{- $backup := .Values.backup }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "quorate.name" . }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ int $backup.timeoutSeconds }}
      template:
        metadata: {{- include "quorate.podMetadata" (dict "root" . "component" "backup") | nindent 10 }}
        spec:
          restartPolicy: Never
          {{- include "quorate.podSpec" . | nindent 10 }}
          {{- with $backup.serviceAccountName }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          containers:
            - name: backup
              {{- include "quorate.container" . | nindent 14 }}
              command: [quorate]
              args: [backup, create, {{ include "quorate.literal" ($backup.s3.url | default "/backups/quorate") | quote }}, --keep, {{ int $backup.keep | quote }}]
              env:
                {{- include "quorate.cliEnv" (dict "root" . "count" .Values.nodes "user" "backup") | nindent 16 }}
                {{- if $backup.keySecret }}
                - { name: QUORATE_BACKUP_KEY_FILE, value: /etc/quorate/backup/backup.key }
                {{- end }}
                {{- with $backup.s3.region }}
                - { name: AWS_REGION, value: {{ quote . }} }
                {{- end }}
                {{- with $backup.s3.endpoint }}
                - { name: AWS_ENDPOINT_URL, value: {{ quote . }} }
                {{- end }}
              {{- with $backup.s3.credentialsSecret }}
              envFrom:
                - secretRef: { name: {{ quote . }} }
              {{- end }}
              resources: {{- toYaml $backup.resources | nindent 16 }}
              volumeMounts:
                {{- include "quorate.mounts" . | nindent 16 }}
                {{- if $backup.existingClaim }}
                - { name: backups, mountPath: /backups }
                {{- end }}
                {{- if $backup.keySecret }}
                - { name: backup-key, mountPath: /etc/quorate/backup, readOnly: true }
                {{- end }}
          volumes:
            {{- include "quorate.volumes" (dict "root" . "user" "backup" "tlsFiles" (list "ca.crt")) | nindent 12 }}
            {{- with $backup.existingClaim }}
            - name: backups
              persistentVolumeClaim: { claimName: {{ quote . }} }
            {{- end }}
            {{- with $backup.keySecret }}
            - name: backup-key
              secret:
                secretName: {{ quote . }}
                defaultMode: 288 # 0440
                items:
                  - { key: backup.key, path: backup.key }
            {{- end }}
{{- end }}
