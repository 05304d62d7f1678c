# Build the program first:
#   CGO_ENABLED=0 GO111MODULE=off GOPATH=/usr/share/gocode go build -o app .
x-app: &app
  image: ${REGISTRY:-127.0.0.1:5517}/benchmark/go:1
  volumes: ["./app:/usr/local/bin/app:ro"]
  environment:
    DATABASE: host=db user=postgres dbname=postgres sslmode=disable
    API: http://api:8080
    GATEWAY: http://gateway:8080
    EXPORTER: http://exporter:8080
    DATA: /data

x-server: &server
  <<: *app
  restart: unless-stopped
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8080/health"]
    interval: 5s

services:
  db:
    image: ${REGISTRY:-127.0.0.1:5517}/benchmark/postgres:1
    restart: unless-stopped
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres]
      interval: 5s
  api:
    <<: *server
    command: [app, api]
    depends_on:
      db: {condition: service_healthy}
  gateway:
    <<: *server
    command: [app, gateway]
  exporter:
    <<: *server
    command: [app, exporter]
    volumes: ["./app:/usr/local/bin/app:ro", "export:/data"]
    depends_on:
      api: {condition: service_healthy}
  tests:
    <<: *app
    command: [app, check]
    profiles: [test]

volumes:
  db:
  export:

x-chaosrun:
  load: "tests: app load"
  check: "tests: app check"
