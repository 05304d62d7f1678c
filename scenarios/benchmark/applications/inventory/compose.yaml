# An API that reserves stock, and a warehouse that packs a parcel for each reservation.
x-node: &node
  image: ${REGISTRY:-127.0.0.1:5517}/benchmark/node:1
  working_dir: /app
  volumes: ["./:/app:ro"]
  environment:
    DATABASE_URL: postgres://postgres@db/postgres

services:
  db:
    image: ${REGISTRY:-127.0.0.1:5517}/benchmark/postgres:1
    restart: unless-stopped
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres]

  api:
    <<: *node
    command: [node, api.mjs]
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8080/health"]

  warehouse:
    <<: *node
    command: [node, warehouse.mjs]
    restart: unless-stopped
    depends_on:
      api: {condition: service_healthy}

  tests:
    <<: *node
    profiles: [test]
    environment:
      API_URL: http://api:8080

volumes:
  db:

x-chaosrun:
  load: "tests: sh tests.sh load"
  check: "tests: sh tests.sh check"
