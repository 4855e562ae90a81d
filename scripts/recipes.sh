#!/usr/bin/env bash
# Tests the recipes of docs/guides/backups.md. For each database, it makes a backup while a client writes, verifies it, writes more and
# restores it. No write may fail, and the restored data must be of a moment during the backup.
#
# Needs root, and Docker with postgres:15, mariadb:10.11, redis:7 and any image with the program sqlite3, tagged as sqlite:local.
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(mktemp -d)
program=$(realpath "${MESITA:-target/release/mesita}")
# shellcheck source=scripts/hosts.sh
. scripts/hosts.sh
trap cleanup EXIT

mesita() { on one "$program" "$@" </dev/null; }
inside() { mesita exec "/recipes/$database" sh -c "$1"; }
has_rows() { [ "$(inside "$client $count")" -ge "$1" ]; }

add_host one
docker save postgres:15 mariadb:10.11 redis:7 sqlite:local | on one docker load --quiet >/dev/null
start_node one --bootstrap --peer-addr "${address[one]}:5052"
mesita volume backup-key "$work/recovery.key" >/dev/null
STORE=$work/store mesita deploy --file testdata/compose-stacks/recipes/compose.yaml >/dev/null
for database in postgres mariadb redis sqlite; do
    create="'CREATE TABLE orders (id int)'" insert="'INSERT INTO orders VALUES (1)'" count="'SELECT count(*) FROM orders'"
    case $database in
    postgres) client='psql -qAt postgres://postgres:secret@127.0.0.1/shop -c' ;;
    mariadb) client='mariadb -h 127.0.0.1 -psecret -N shop -e' ;;
    redis) client='redis-cli -e' create=PING insert='RPUSH orders 1' count='LLEN orders' ;;
    sqlite) client="sqlite3 -cmd '.timeout 30000' /data/shop.db" ;;
    esac
    wait_until "$database" inside "$client $create"
    inside "until [ -e /tmp/stop ]; do $client $insert || exit; sleep 0.02; done" >/dev/null &
    writer=$!
    wait_until "the first rows" has_rows 20
    before=$(inside "$client $count")
    mesita volume backup "recipes_$database"
    after=$(inside "$client $count")
    mesita volume verify "recipes_$database"
    wait_until "later rows" has_rows $((after + 1))
    inside 'touch /tmp/stop'
    wait "$writer"
    mesita volume restore "recipes_$database" --yes
    wait_until "the restored $database" has_rows 0
    restored=$(inside "$client $count")
    echo "$database: $before to $after rows during the backup, $restored after the restore"
    ((before <= restored && restored <= after))
done
