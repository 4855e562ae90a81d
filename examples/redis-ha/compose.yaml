# Redis that survives its machine: it replicates, and Sentinel elects.
x-member: &member
  image: redis:7
  restart: always
  init: true
  # Docker then answers at once that a stopped replica has no address, and asks no DNS server, which may be out of reach.
  dns_opt: ["ndots:1"]
  dns_search: ["."]
  deploy: {replicas: 3}
  configs: [member.sh]
  environment: {NAME: "{{.Service.Name}}-{{.Task.Slot}}"}
  volumes: ["data:/data"]

services:
  web:
    image: python:3.11
    command: python3 /notes.py
    configs: [notes.py]
    restart: always
    init: true
    ports: ["8000:8000"]
    depends_on: {redis: {condition: service_healthy}}
    healthcheck: {test: "curl -fs localhost:8000/health", interval: 5s}

  redis:
    <<: *member
    command: sh /member.sh redis
    x-mesita:
      templates: true
      primary: {test: "redis-cli role | grep -x master", interval: 1s, timeout: 10s}
    healthcheck: {test: "redis-cli role | grep -Ex 'master|connected'", interval: 2s, start_period: 1m}
    pre_stop:
      - command: sh /member.sh hand-over

  sentinel:
    <<: *member
    command: sh /member.sh sentinel
    x-mesita: {templates: true}
    healthcheck: {test: "sh /member.sh check", interval: 2s, start_period: 1m}

volumes:
  data: {name: "${COMPOSE_PROJECT_NAME}_{{.Service.Name}}-{{.Task.Slot}}"}

configs:
  notes.py: {file: notes.py}
  member.sh: {file: member.sh}
