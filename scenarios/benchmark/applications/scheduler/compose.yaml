# Build the program first:
#   CGO_ENABLED=0 GO111MODULE=off GOPATH=/usr/share/gocode go build -o app .
x-app: &app
  image: ${REGISTRY:-127.0.0.1:5517}/benchmark/go:1
  volumes: ["./app:/usr/local/bin/app:ro"]
  environment:
    REDIS: redis:6379
    SCHEDULER: http://scheduler:8080
    RESULTS: http://results:8080
    DATA: /data

x-server: &server
  <<: *app
  restart: unless-stopped
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8080/health"]
    interval: 5s

services:
  redis:
    image: ${REGISTRY:-127.0.0.1:5517}/benchmark/redis:1
    command: redis-server --dir /data --appendonly yes --appendfsync always --save "" --protected-mode no
    restart: unless-stopped
    volumes: ["redis:/data"]
    healthcheck:
      test: [CMD-SHELL, "redis-cli ping | grep -q PONG"]
      interval: 5s
  scheduler:
    <<: *server
    command: [app, scheduler]
    deploy: {replicas: 2}
    depends_on:
      redis: {condition: service_healthy}
      results: {condition: service_healthy}
  results:
    <<: *server
    command: [app, results]
    volumes: ["./app:/usr/local/bin/app:ro", "results:/data"]
  tests:
    <<: *app
    command: [app, check]
    profiles: [test]

volumes:
  redis:
  results:

x-chaosrun:
  load: "tests: app load"
  check: "tests: app check"
