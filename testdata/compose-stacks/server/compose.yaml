# The stack of scripts/labs/server.sh, with worker.json. The times allow for an emulated processor.
name: server

services:
  db:
    image: postgres:15
    restart: always
    environment:
      POSTGRES_PASSWORD: secret
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    stop_grace_period: 1m
    healthcheck: {test: pg_isready -h 127.0.0.1 -U postgres -t 30, interval: 20s, timeout: 1m, start_period: 10m}

  web:
    image: busybox:latest
    restart: unless-stopped
    init: true
    command: httpd -f -h /www
    environment:
      VERSION: ${VERSION:-1}
    configs:
      - {source: version, target: /www/cgi-bin/version, mode: 0555}
    x-mesita:
      ingress: server.example

configs:
  version:
    content: |
      #!/bin/sh
      # Prints the version only if PostgreSQL is reachable by its name. It answers this SSLRequest with N.
      printf 'Content-Type: text/plain\r\n\r\n'
      [ "$$(printf '\0\0\0\10\4\322\26\57' | nc -w 10 db 5432)" = N ] && echo "$$VERSION"

volumes:
  data:
