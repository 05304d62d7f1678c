# Model 2 translates most of these keys differently, or ignores them.
name: golden

x-service: &service
  image: localhost/chaosrun-probe:1
  mem_limit: 256m

services:
  migrate:
    <<: *service
    command: sh -c 'echo prepared > /data/note'
    networks: [front]
    volumes: [data:/data]

  web:
    <<: *service
    command: httpd -f -h /site
    container_name: named
    networks:
      front: { aliases: [storefront] }
    volumes: [{ type: bind, source: ./node.sh, target: /site/node.sh, read_only: true }]

  app:
    <<: *service
    command: sh -c 'while :; do wget -qO- storefront/node.sh | cat - /data/note /etc/hosts; sleep 1; done'
    links: ["web:site"]
    extra_hosts: ["legacy:192.0.2.7"]
    ulimits: { nofile: 1111 }
    sysctls: { net.ipv4.tcp_keepalive_time: 55 }
    shm_size: 32m
    networks: [front]
    deploy: { replicas: 2 }
    depends_on:
      migrate: { condition: service_completed_successfully }
      web: { condition: service_started }
    volumes: [data:/data]

networks: { front: {} }
volumes: { data: {} }
