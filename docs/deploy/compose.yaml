# A NATS server, workers and a coordinator. Copy this file into the project that has search.kdl.
name: chaosrun

x-server: &server nats://chaosrun:${NATS_PASSWORD:?choose a password of letters and digits}@nats:4222

x-client: &client
  image: ${CHAOSRUN_IMAGE:-chaosrun}
  pull_policy: never
  init: true
  # The coordinator writes to the project directory, so this must be its owner.
  user: ${CHAOSRUN_USER:-1000}
  depends_on:
    nats:
      condition: service_healthy

services:
  nats:
    image: nats:2.11-alpine
    entrypoint: [nats-server]
    command: [--jetstream, --store_dir=/data, --http_port=8222, --user=chaosrun, "--pass=${NATS_PASSWORD}"]
    volumes: [nats:/data]
    restart: unless-stopped
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8222/healthz"]
      interval: 2s
      retries: 30

  worker:
    <<: *client
    command: [worker, *server, --jobs, "4"]
    restart: unless-stopped

  # Started with `docker compose run`. It is never restarted, because its exit code is the verdict.
  coordinator:
    <<: *client
    profiles: [coordinator]
    entrypoint: [sh, -euc]
    command:
      - |
        out=chaosrun-out/search
        if [ -e "$$out/checkpoint.json" ]; then exec chaosrun resume "$$out" --on "$$SERVER"; fi
        exec chaosrun explore search.kdl --out "$$out" --on "$$SERVER"
    environment:
      SERVER: *server
    volumes: [".:/work", "cache:/cache"]

volumes:
  nats:
  cache:
