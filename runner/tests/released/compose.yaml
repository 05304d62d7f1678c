# The server writes its page only at its first start, and keeps it in memory.
name: stack
services:
  web:
    image: localhost/busybox:1
    command: sh -c '[ -e /started ] || echo kept >/srv/page; touch /started; sync; exec httpd -f -h /srv'
    tmpfs: [/srv]
    restart: always
x-chaosrun:
  load: "web: wget -qO- web/page || true"
  check: "web: wget -qO- web/page"
