# A service that accepts events and delivers each at least once to a customer's endpoint, the receiver.
x-node: &node
  image: ${REGISTRY:-127.0.0.1:5517}/benchmark/node:1
  working_dir: /app
  volumes: ["./:/app:ro"]

services:
  redis:
    image: ${REGISTRY:-127.0.0.1:5517}/benchmark/redis:1
    command: [redis-server, --dir, /data, --appendonly, "yes", --appendfsync, always, --save, "", --hz, "1"]
    restart: unless-stopped
    volumes: ["redis:/data"]
    healthcheck:
      test: [CMD-SHELL, "redis-cli ping | grep -q PONG"]

  webhooks:
    <<: *node
    command: [node, webhooks.mjs]
    restart: unless-stopped
    environment:
      REDIS_URL: redis://redis:6379
      ENDPOINT_URL: http://receiver:8081/hook
    depends_on:
      redis: {condition: service_healthy}
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8080/health"]

  receiver:
    <<: *node
    command: [node, receiver.mjs]
    restart: unless-stopped
    environment:
      DATA_DIR: /data
    volumes: ["./:/app:ro", "receiver:/data"]
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8081/health"]

  tests:
    <<: *node
    profiles: [test]
    environment:
      WEBHOOKS_URL: http://webhooks:8080
      RECEIVER_URL: http://receiver:8081

volumes:
  redis:
  receiver:

x-chaosrun:
  load: "tests: sh tests.sh load"
  check: "tests: sh tests.sh check"
