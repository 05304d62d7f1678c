name: lone
services:
  only: { image: "localhost/chaosrun-probe:1", command: sleep 600, volumes: ["data:/data"] }
volumes: { data: {} }
