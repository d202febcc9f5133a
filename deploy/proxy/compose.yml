# Adds an application with a proxy sidecar to the demo cluster (docs/guides/proxy.md). From the repository root:
#   docker compose -f docker-compose.yml -f deploy/proxy/compose.yml up --build
# The application keeps counting, without a gap or a repetition, if you kill any one node.

services:
  proxy:
    image: quorate
    pull_policy: never
    # The image's health check uses port 7700.
    command: [proxy, --nodes, 'n1:7379,n2:7379,n3:7379', --listen, /data/redis.sock, --http, '0.0.0.0:7700']
    # Unlike a shared network namespace, a socket in a volume survives the restart of either container.
    volumes: ['proxy-socket:/data']
    read_only: true
    cap_drop: [ALL]
    security_opt: ['no-new-privileges:true']
    depends_on:
      init: { condition: service_completed_successfully }
    stop_grace_period: 20s
    restart: unless-stopped

  # Replace this with your application. If it runs as another user than the proxy, pass --socket-mode to the proxy.
  app:
    image: redis:7.2-alpine
    user: '1000:1000'
    command: [redis-cli, -s, /run/quorate/redis.sock, -r, '-1', -i, '1', INCR, counter]
    volumes: ['proxy-socket:/run/quorate']
    depends_on:
      proxy: { condition: service_healthy }
    restart: unless-stopped

volumes:
  proxy-socket:
