# A small shop: nginx in front of a web service, which uses PostgreSQL and Redis.
# It has a planted bug: a crash of `db` loses orders that were acknowledged. FIXED=1 removes the bug.
# push-images.sh makes the images.
name: shop

x-database: &database
  PGHOST: db
  PGUSER: shop
  PGDATABASE: postgres

services:
  db:
    image: ${REGISTRY:-localhost:5000}/shop/db:1
    restart: unless-stopped
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: ["CMD", "pg_isready", "--quiet", "--host=127.0.0.1", "--dbname=postgres"]
      interval: 2s
      timeout: 5s
      retries: 30

  cache:
    image: ${REGISTRY:-localhost:5000}/shop/cache:1
    restart: unless-stopped
    command: ["--save", "", "--protected-mode", "no"]

  migrate:
    image: ${REGISTRY:-localhost:5000}/shop/migrate:1
    environment: *database
    volumes:
      - shared:/shared
    depends_on:
      db:
        condition: service_healthy

  web:
    image: ${REGISTRY:-localhost:5000}/shop/web:1
    restart: unless-stopped
    init: true
    environment:
      <<: *database
      FIXED: ${FIXED:-0}
    volumes:
      - shared:/shared
    depends_on:
      cache:
        condition: service_started
      migrate:
        condition: service_completed_successfully

  proxy:
    image: ${REGISTRY:-localhost:5000}/shop/proxy:1
    restart: unless-stopped
    volumes:
      - shared:/shared:ro
    depends_on:
      - web

  client:
    image: ${REGISTRY:-localhost:5000}/shop/client:1
    init: true
    depends_on:
      - proxy

volumes:
  data:
  shared:
