# An application with a proxy sidecar (docs/guides/proxy.md), for a Helm release named quorate. Needs Kubernetes 1.29.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
spec:
  selector:
    matchLabels: { app: app }
  template:
    metadata:
      labels: { app: app }
    spec:
      # With restartPolicy Always, the proxy starts before the application and stops after it.
      initContainers:
        - name: quorate-proxy
          image: registry.example.com/quorate:0.2.0 # the image that the nodes run
          restartPolicy: Always
          # If the cluster uses TLS, mount its CA certificate and add --tls-ca. With IPv6, use --http '[::]:7790'.
          args: [proxy, --nodes, 'quorate:7379', --http, '0.0.0.0:7790', --buffer-mb, '256']
          ports:
            - { name: proxy-metrics, containerPort: 7790 }
          # These don't use /readyz, because restarting the proxy during an outage would lose its sessions.
          startupProbe:
            httpGet: { path: /healthz, port: 7790 }
            periodSeconds: 1
            failureThreshold: 30
          livenessProbe:
            httpGet: { path: /healthz, port: 7790 }
            timeoutSeconds: 5
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 768Mi }
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
      containers:
        - name: app
          image: registry.example.com/app:1.0.0
          env:
            - { name: REDIS_URL, value: 'redis://127.0.0.1:6379' }
