# PostgreSQL that loses no row with its machine: Patroni replicates and elects, and etcd holds its lock.
x-member: &member
  image: ${PATRONI_IMAGE:-patroni:3}
  pull_policy: never
  restart: always
  init: true
  # Docker then answers at once that a stopped replica has no address, and asks no DNS server, which may be out of reach.
  dns_opt: ["ndots:1"]
  dns_search: ["."]

services:
  web:
    <<: *member
    command: python3 /web.py
    configs: [web.py]
    environment: {DATABASE: "postgres://postgres:${PASSWORD:-example}@db:5432"}
    ports: ["8000:8000"]
    depends_on: {db: {condition: service_healthy}}
    healthcheck: {test: "curl -fs localhost:8000/health", interval: 5s}

  db:
    <<: *member
    command: patroni /patroni.yaml
    configs: [patroni.yaml]
    deploy: {replicas: 3}
    x-mesita:
      templates: true
      primary: {port: 8008, path: /primary}
    environment:
      PATRONI_NAME: db-{{.Task.Slot}}
      PATRONI_RESTAPI_CONNECT_ADDRESS: db-{{.Task.Slot}}:8008
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: db-{{.Task.Slot}}:5432
      PATRONI_SUPERUSER_PASSWORD: ${PASSWORD:-example}
      PATRONI_REPLICATION_PASSWORD: ${PASSWORD:-example}
      PGUSER: postgres
    volumes: ["db:/data"]
    depends_on: {etcd: {condition: service_healthy}}
    healthcheck:
      test: psql -Atc "SELECT NOT pg_is_in_recovery() OR EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')" | grep -x t
      interval: 3s
      start_period: 2m
    pre_stop:
      # Just after the end of another replica, no secondary may be synchronous yet.
      - command:
          - sh
          - -c
          - |
            for _ in $$(seq 10); do
              curl -fs localhost:8008/primary | grep -q streaming || exit 0
              patronictl -c /patroni.yaml switchover --force | grep Successfully && exit 0
              sleep 2
            done
            exit 1
    stop_grace_period: 1m

  etcd:
    <<: *member
    command: sh /etcd.sh
    configs: [etcd.sh]
    deploy: {replicas: 3}
    x-mesita: {templates: true}
    environment:
      ETCD_NAME: etcd-{{.Task.Slot}}
      ETCD_DATA_DIR: /data/etcd
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-{{.Task.Slot}}:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-{{.Task.Slot}}:2379
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
      ETCD_AUTO_COMPACTION_RETENTION: 1h
      ETCD_ENABLE_V2: "true"
      ETCD_PRE_VOTE: "true"
    volumes: ["etcd:/data"]
    healthcheck: {test: "curl -fs localhost:2379/health", interval: 3s, start_period: 1m}

volumes:
  db: {name: "${COMPOSE_PROJECT_NAME}_db-{{.Task.Slot}}"}
  etcd: {name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"}

configs:
  web.py: {file: web.py}
  patroni.yaml: {file: patroni.yaml}
  etcd.sh: {file: etcd.sh}
