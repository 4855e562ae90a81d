# The recipes of docs/guides/backups.md, which scripts/recipes.sh tests.
name: recipes

x-store: &store {to: "node:one:${STORE:-/backups}", schedule: "@yearly"}

services:
  postgres:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: shop}
    volumes: ["postgres:/var/lib/postgresql/data"]
  mariadb:
    image: mariadb:10.11
    environment: {MARIADB_ROOT_PASSWORD: secret, MARIADB_DATABASE: shop}
    volumes: ["mariadb:/var/lib/mysql"]
  redis:
    image: redis:7
    volumes: ["redis:/data"]
  sqlite:
    image: sqlite:local
    init: true
    command: sleep infinity
    volumes: ["sqlite:/data"]

volumes:
  postgres:
    x-mesita:
      backup:
        <<: *store
        dump: pg_dump -U postgres --clean --if-exists --create shop
        load: psql -U postgres -d template1 -q -v ON_ERROR_STOP=1
  mariadb:
    x-mesita:
      backup:
        <<: *store
        dump: mariadb-dump -p"$$MARIADB_ROOT_PASSWORD" --single-transaction --routines --events --add-drop-database --databases shop
        load: mariadb -p"$$MARIADB_ROOT_PASSWORD"
  redis:
    x-mesita:
      backup:
        <<: *store
        before: |
          info() { redis-cli INFO persistence | grep -q "^$$1"; }
          while info rdb_bgsave_in_progress:1; do sleep 1; done
          redis-cli -e BGSAVE || info rdb_bgsave_in_progress:1 || exit
          while info rdb_bgsave_in_progress:1; do sleep 1; done
          info rdb_last_bgsave_status:ok
        verify_command: |
          while redis-cli DBSIZE 2>&1 | grep -q LOADING; do sleep 1; done
          test "$$(redis-cli DBSIZE)" -gt 0
  sqlite:
    x-mesita:
      backup:
        <<: *store
        pause: true
        verify_command: test -s /data/shop.db && test "$$(sqlite3 /data/shop.db 'PRAGMA integrity_check')" = ok
