# The API queues uploaded photos, and the workers render each of them once into its album.
x-python: &python
  image: ${REGISTRY:-127.0.0.1:5517}/benchmark/python:1
  init: true
  working_dir: /app
  volumes: ["./:/app:ro"]
  environment:
    PYTHONUNBUFFERED: "1"
    REDIS_URL: redis://redis:6379
    API: api:8000

services:
  redis:
    image: ${REGISTRY:-127.0.0.1:5517}/benchmark/redis:1
    command: redis-server --dir /data --appendonly yes --appendfsync always --save "" --protected-mode no
    restart: unless-stopped
    volumes: ["redis:/data"]
    healthcheck:
      test: redis-cli ping | grep -q PONG
  api:
    <<: *python
    command: python3 api.py
    restart: unless-stopped
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1:8000/health"]
  worker:
    <<: *python
    command: python3 worker.py
    restart: unless-stopped
    deploy: {replicas: 2}
  tests:
    <<: *python
    profiles: [test]

volumes:
  redis:

x-chaosrun:
  load: "tests: python3 tests.py load"
  check: "tests: python3 tests.py check"
