# A three-node demo cluster with Prometheus and Grafana: docker compose up --build
# It has no users or TLS, so its ports are published only on this machine.
# docs/operations/deployment.md#run-in-docker shows how to add them.

x-quorate: &quorate # The `token` service builds this image. No registry has it.
  image: quorate
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ['no-new-privileges:true']

x-node: &node
  <<: *quorate
  command: [server]
  environment: &environment
    QUORATE_GRPC: 0.0.0.0:7600
    # Cluster and Sentinel clients are sent to n1, n2 and n3. Outside the containers, they need an address map.
    QUORATE_RESP: 0.0.0.0:7379 0.0.0.0:7479,routing=moved 0.0.0.0:7529,routing=sentinel
    QUORATE_JOIN: n1:7600,n2:7600,n3:7600
    QUORATE_JOIN_TOKEN_FILE: /token/join-token
    QUORATE_INSECURE: 'true'
    QUORATE_HTTP_API: 'on'
    QUORATE_MEMORY_MAX: 512mb
    # For a cache that evicts this prefix when it is full, add this before the first start:
    # QUORATE_RULE: rows:*,evict=lfu
  depends_on:
    token: { condition: service_completed_successfully }
  # Longer than shutdown.timeoutMs, so that a node has time to shut down gracefully.
  stop_grace_period: 45s
  restart: unless-stopped

services:
  # Writes a join token that is valid for an hour. The nodes authenticate with it until they have the cluster secret.
  token:
    <<: *quorate
    build: .
    command: [join-token, --new-cluster, --out, /data/join-token]
    volumes: ['token:/data']
    healthcheck: { disable: true }
    restart: 'no'

  n1:
    <<: *node
    environment: { <<: *environment, QUORATE_ADVERTISE_HOST: n1, QUORATE_LABEL: host=n1 }
    volumes: ['n1:/data', 'token:/token:ro']
    ports:
      [
        '127.0.0.1:7600:7600',
        '127.0.0.1:7379:7379',
        '127.0.0.1:7479:7479',
        '127.0.0.1:7529:7529',
        '127.0.0.1:7700:7700',
      ]
  n2:
    <<: *node
    environment: { <<: *environment, QUORATE_ADVERTISE_HOST: n2, QUORATE_LABEL: host=n2 }
    volumes: ['n2:/data', 'token:/token:ro']
    ports:
      [
        '127.0.0.1:7601:7600',
        '127.0.0.1:7380:7379',
        '127.0.0.1:7480:7479',
        '127.0.0.1:7530:7529',
        '127.0.0.1:7701:7700',
      ]
  n3:
    <<: *node
    environment: { <<: *environment, QUORATE_ADVERTISE_HOST: n3, QUORATE_LABEL: host=n3 }
    volumes: ['n3:/data', 'token:/token:ro']
    ports:
      [
        '127.0.0.1:7602:7600',
        '127.0.0.1:7381:7379',
        '127.0.0.1:7481:7479',
        '127.0.0.1:7531:7529',
        '127.0.0.1:7702:7700',
      ]

  # Creates the cluster. If the cluster already exists, this changes nothing.
  init:
    <<: *quorate
    command: [init, --endpoint, 'n1:7600,n2:7600,n3:7600', --nodes, '3', --if-needed, --wait, 60s]
    healthcheck: { disable: true }
    restart: 'no'
    depends_on:
      n1: { condition: service_healthy }
      n2: { condition: service_healthy }
      n3: { condition: service_healthy }

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes: ['./deploy/prometheus:/etc/prometheus:ro', 'prometheus:/prometheus']
    ports: ['127.0.0.1:9090:9090']
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.1.0
    environment:
      # Viewing needs no account. To edit dashboards, log in as admin with the password admin.
      GF_AUTH_ANONYMOUS_ENABLED: 'true'
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/quorate.json
    volumes:
      - ./deploy/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./deploy/grafana/dashboards:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    ports: ['127.0.0.1:3000:3000']
    restart: unless-stopped

volumes:
  token:
  n1:
  n2:
  n3:
  prometheus:
  grafana:
