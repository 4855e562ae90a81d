# For scripts/labs/upgrade.sh: a service from a registry, with its data in a bind mount. `GET /cgi-bin/add?ROW` adds a row.
name: journal

services:
  app:
    image: ${JOURNAL_IMAGE:-busybox}
    restart: always
    stop_signal: SIGKILL
    environment:
      ADD: |
        #!/bin/sh
        echo "$$QUERY_STRING" >>/data/rows
        printf 'Status: 201 Created\r\nContent-Length: 0\r\n\r\n'
    command:
      - sh
      - -ec
      - |
        mkdir -p /www/cgi-bin
        printf %s "$$ADD" >/www/cgi-bin/add
        chmod +x /www/cgi-bin/add
        exec httpd -f -p 8000 -h /www
    ports: ["8200:8000"]
    volumes: ["${JOURNAL_DATA:-/srv/journal}:/data"]
    deploy: {placement: {constraints: [node.hostname == one]}}
