# The stack of scripts/labs/production.sh: a web service behind HTTPS, and its PostgreSQL.
name: orders

services:
  db:
    image: postgres:15
    restart: always
    environment:
      POSTGRES_PASSWORD: secret
    ports: ["5432:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1 -U postgres, interval: 5s, start_period: 2m}
    deploy:
      placement:
        constraints: [node.hostname == one]

  web:
    image: orders-web:local
    pull_policy: never
    restart: always
    environment:
      DATABASE_URL: postgres://postgres:secret@db/postgres
      VERSION: ${VERSION:-1}
    depends_on:
      db: {condition: service_healthy}
    healthcheck: {test: "curl -fsS http://127.0.0.1:8000/", interval: 5s, start_period: 2m}
    deploy:
      replicas: 3
      update_config: {order: start-first, failure_action: rollback}
    x-mesita:
      ingress: {host: orders.example, port: 8000}

volumes:
  data:
