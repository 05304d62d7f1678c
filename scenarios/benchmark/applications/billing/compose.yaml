# The API accepts invoices, and the worker collects each of them once from a payment provider.
x-python: &python
  image: ${REGISTRY:-127.0.0.1:5517}/benchmark/python:1
  init: true
  working_dir: /app
  volumes: ["./:/app:ro"]
  environment:
    PYTHONUNBUFFERED: "1"
    PGHOST: db
    PGUSER: postgres
    API: api:8000
    PROVIDER: provider:8001

services:
  db:
    image: ${REGISTRY:-127.0.0.1:5517}/benchmark/postgres:1
    restart: unless-stopped
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres]
  api:
    <<: *python
    command: python3 api.py
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8000/health"]
  worker:
    <<: *python
    command: python3 worker.py
    restart: unless-stopped
    depends_on:
      db: {condition: service_healthy}
  provider:
    <<: *python
    command: python3 provider.py /data
    restart: unless-stopped
    volumes: ["./:/app:ro", "provider:/data"]
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8001/charges"]
  tests:
    <<: *python
    profiles: [test]

volumes:
  db:
  provider:

x-chaosrun:
  load: "tests: python3 tests.py load"
  check: "tests: python3 tests.py check"
