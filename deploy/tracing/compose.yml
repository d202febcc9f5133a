# Adds an OpenTelemetry collector and Jaeger to the demo cluster (docs/operations/tracing.md). From the repository root:
#   docker compose -f docker-compose.yml -f deploy/tracing/compose.yml up --build
# Jaeger is then at http://127.0.0.1:16686, and programs on this machine send their spans to http://127.0.0.1:4318.

x-traced: &traced
  environment:
    QUORATE_TRACING_ENDPOINT: http://collector:4318
    # Trace every request, so that even the first command shows up. The default is one in a thousand.
    QUORATE_TRACING_SAMPLE_RATIO: '1'

services:
  n1: *traced
  n2: *traced
  n3: *traced

  collector:
    image: otel/opentelemetry-collector:0.135.0
    command: [--config, /etc/collector.yml]
    volumes: ['./deploy/tracing/collector.yml:/etc/collector.yml:ro']
    ports: ['127.0.0.1:4318:4318']
    depends_on: [jaeger]
    restart: unless-stopped

  # Jaeger keeps the traces in memory.
  jaeger:
    image: jaegertracing/jaeger:2.10.0
    environment: { JAEGER_LISTEN_HOST: 0.0.0.0 }
    ports: ['127.0.0.1:16686:16686']
    restart: unless-stopped
