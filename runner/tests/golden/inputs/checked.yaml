name: checked
services:
  web:
    image: localhost/chaosrun-probe:1
    command: httpd -f -h /data
    networks: { outside: { ipv4_address: 10.0.2.9 } }
    volumes: [data:/data]
  sidecar:
    image: localhost/chaosrun-probe:1
    command: sleep 600
    network_mode: service:web
    volumes: [data:/data]
networks: { outside: { external: true } }
volumes: { data: {} }
x-chaosrun:
  load: "web: wget -q web"
  check: "web: true"
