# What scripts/disaster.sh adds to compose.yaml: a built image, a secret, uploads, and backups of both volumes.
x-bucket: &bucket
  to: s3://backups/orders
  s3_endpoint: ${S3_ENDPOINT:-https://s3.example}
  schedule: "30 3 * * *"
  keep: {daily: 7, weekly: 4, monthly: 6}

services:
  db:
    environment: !override
      POSTGRES_PASSWORD_FILE: /run/secrets/password
    secrets: [password]
    # On an empty volume, this check also passes with the temporary server of the image.
    healthcheck: {test: pg_isready -U postgres}

  web:
    build: .
    pull_policy: build
    environment:
      DATABASE_URL: postgres://postgres:${PASSWORD:-secret}@db/postgres
      UPLOADS: /uploads
    volumes: ["uploads:/uploads"]
    deploy: !override {}

secrets:
  password: {environment: PASSWORD}

volumes:
  data:
    x-mesita:
      # The script adds `dump` and `load` from the guide.
      backup: *bucket
  uploads:
    x-mesita:
      backup: {<<: *bucket, pause: true}
