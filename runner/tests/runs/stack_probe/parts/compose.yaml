services:
  included:
    image: localhost/chaosrun-probe:1
    mem_limit: 256m
    command: sleep 600
    networks: [front]
