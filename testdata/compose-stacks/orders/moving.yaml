# For scripts/labs/migration.sh: the database may run anywhere, and the web service waits for it.
services:
  db:
    deploy: !reset null

  web:
    environment:
      DATABASE_WAIT_SECONDS: 9
