# Each service prints what it sees. `expected.txt` has what it would print under Docker.
name: probe
include: [parts/compose.yaml]

x-service: &service
  image: localhost/chaosrun-probe:1
  mem_limit: 256m

services:
  owner:
    <<: *service
    command: sh -c 'chown 1000:1000 /data && echo prepared > /data/note'
    networks: [front]
    volumes: [data:/data]

  app:
    <<: *service
    command: sh /probe/probe.sh app
    user: "1000"
    group_add: ["77"]
    hostname: box
    working_dir: /tmp
    environment: { PLAIN: "a b", EMPTY: "" }
    extra_hosts: ["legacy:192.0.2.7"]
    ulimits: { nofile: { soft: 1111, hard: 2222 }, nproc: 3333 }
    sysctls: { net.ipv4.tcp_keepalive_time: 55 }
    shm_size: 32m
    tmpfs: ["/scratch:size=8m,mode=1770"]
    networks: [front]
    depends_on:
      owner: { condition: service_completed_successfully }
      web: { condition: service_started }
      replica: { condition: service_started }
      included: { condition: service_started }
    volumes:
      - ./probe.sh:/probe/probe.sh:ro
      - data:/data
      - ./tree:/tree:ro
      - ./tree/private:/data/nested:ro
      - ./writable:/writable

  web:
    <<: *service
    command: httpd -f -h /etc
    container_name: named
    networks:
      front: { aliases: [storefront] }
      back: { aliases: [backend] }

  sidecar:
    <<: *service
    command: sh /probe/probe.sh sidecar
    network_mode: service:web
    ulimits: { nofile: 4444, nproc: 3333 }
    volumes: [./probe.sh:/probe/probe.sh:ro]

  replica:
    <<: *service
    command: sleep 600
    networks: [front]
    deploy: { replicas: 2 }

  hidden:
    <<: *service
    command: sleep 600
    networks: [back]

networks: { front: {}, back: {} }
volumes: { data: {} }
