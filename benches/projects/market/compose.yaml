# A market with eight bugs, for `mesita fault explore --invariant ./invariant.sh -- ./check.sh`.
# FIX names the ones that are fixed, or is `all`; README.md lists them.
x-app: &app
  image: python:3.11
  init: true
  working_dir: /app
  environment: {FIX: "${FIX:-}", PYTHONDONTWRITEBYTECODE: "1", PYTHONUNBUFFERED: "1"}
  volumes: ["./app:/app:ro"]
  # The name of a crashed service goes to the machine's resolver, which may not answer.
  dns_opt: ["timeout:1", "attempts:1"]
x-server: &server
  <<: *app
  healthcheck: {test: "curl -fsS http://127.0.0.1:8000/health", interval: 5s, start_period: 1m, start_interval: 500ms}
x-migrated: &migrated
  migrate: {condition: service_completed_successfully}

services:
  proxy:
    image: nginx:1
    command: sh /market/proxy.sh
    environment: {FIX: "${FIX:-}"}
    volumes: ["./proxy.sh:/market/proxy.sh:ro"]
    ports: ["127.0.0.1:18080:80"]
    depends_on:
      web: {condition: service_healthy}
      search: {condition: service_healthy}

  web:
    <<: *server
    command: gunicorn --bind :8000 --threads 8 web:application
    depends_on:
      stock: {condition: service_healthy}

  search:
    <<: *server
    command: gunicorn --bind :8000 --threads 4 search:application
    depends_on: *migrated

  stock:
    <<: *server
    command: gunicorn --bind :8000 --threads 8 stock:application
    depends_on: *migrated

  orders:
    <<: *server
    command: gunicorn --bind :8000 --threads 8 orders:application
    depends_on: *migrated

  reviews:
    <<: *server
    command: gunicorn --bind :8000 --threads 8 reviews:application
    depends_on: *migrated

  mail:
    <<: *server
    command: gunicorn --bind :8000 mail:application

  shipper:
    <<: *app
    command: python3 shipper.py
    restart: on-failure
    healthcheck: {test: "true", interval: 5s}
    depends_on:
      orders: {condition: service_healthy}

  mailer:
    <<: *app
    command: python3 mailer.py
    restart: on-failure
    healthcheck: {test: "sh mailer-health.sh", interval: 2s}
    depends_on: *migrated

  migrate:
    <<: *app
    command: python3 migrate.py
    depends_on:
      db: {condition: service_healthy}

  db:
    image: postgres:15
    environment: {POSTGRES_HOST_AUTH_METHOD: trust}
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck: {test: "pg_isready -h 127.0.0.1 -U postgres", interval: 5s}

  redis:
    image: redis:7
    command: redis-server --protected-mode no
    healthcheck: {test: "redis-cli ping", interval: 5s}

volumes:
  db:
