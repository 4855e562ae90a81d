#!/usr/bin/env bash
# Updates a PostgreSQL again and again while a client writes without pause: database.sh [UPDATES] [app|compose]
#
# With `app`, the data is in a host directory, and each update sends the whole app back as a GET shows it, with one
# variable changed. With `compose`, the data is in a named volume, and each update changes a variable of the compose
# file and runs `mesita up -d`. Afterwards every row that was acknowledged must be there, and never may two servers have
# run on the data. Needs Docker with an image postgres:15, psql, curl and python3.
set -euo pipefail
cd "$(dirname "$0")/../.."
updates=${1:-50}
mode=${2:-app}
program=$(realpath "${MESITA:-target/debug/mesita}")
work=$(mktemp -d)
project=database-test-$$
port=31432
api=http://127.0.0.1:18080
export PGPASSWORD=secret PGCONNECT_TIMEOUT=2

cleanup() {
    touch "$work/stop"
    if [ "$mode" = compose ]; then (cd "$work" && "$program" down --volumes) >/dev/null || true; fi
    kill "${cluster:-}" "${events:-}" 2>/dev/null || true
    wait 2>/dev/null || true
    rm -rf "$work"
}

query() { psql -qAtX -h 127.0.0.1 -p "$port" -U postgres -c "$1"; }

settle() {
    for _ in $(seq 1200); do
        [ "$(curl -s "$api/v2/deployments")" = '[]' ] && return
        sleep 0.1
    done
    curl -s "$api/v2/explain/db" >&2
    echo "the deployment did not end" >&2
    exit 1
}

start_app() {
    mkdir "$work/data"
    "$program" dev --master-addr 127.0.0.1:0 --agent-addr 127.0.0.1:0 --marathon-addr 127.0.0.1:18080 \
        --docker-host-paths "$work" \
        --agent-resources 'cpus:2;mem:2048;disk:1024;ports:[31400-31499]' >"$work/dev.log" 2>&1 &
    cluster=$!
    until curl -sf "$api/ping" >/dev/null; do sleep 0.1; done
    python3 - "$work/data" "$port" "$project" >"$work/app.json" <<'PYTHON'
import json, sys
print(json.dumps({
    "id": "/db", "cpus": 0.5, "mem": 256, "env": {"POSTGRES_PASSWORD": "secret", "ROUND": "0"},
    "networks": [{"mode": "container/bridge"}],
    "container": {"type": "DOCKER",
        "docker": {"image": "postgres:15", "parameters": [{"key": "label", "value": "test=" + sys.argv[3]}]},
        "volumes": [{"containerPath": "/var/lib/postgresql/data", "hostPath": sys.argv[1], "mode": "RW"}],
        "portMappings": [{"containerPort": 5432, "hostPort": int(sys.argv[2])}]},
}))
PYTHON
    curl -sf -X POST "$api/v2/apps" -H 'Content-Type: application/json' -d "@$work/app.json" >/dev/null
    settle
}

update_app() {
    curl -sf "$api/v2/apps/db" | python3 -c '
import json, sys
app = json.load(sys.stdin)["app"]
app["env"]["ROUND"] = sys.argv[1]
print(json.dumps(app))' "$1" >"$work/next.json"
    curl -sf -X PUT "$api/v2/apps/db" -H 'Content-Type: application/json' -d "@$work/next.json" >/dev/null
    settle
}

update_compose() {
    cat >"$work/compose.yaml" <<YAML
name: $project
services:
  db:
    image: postgres:15
    environment: { POSTGRES_PASSWORD: secret, ROUND: "$1" }
    labels: { test: $project }
    ports: ["127.0.0.1:$port:5432"]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: { test: pg_isready -U postgres -h 127.0.0.1, interval: 1s }
volumes:
  data:
YAML
    (cd "$work" && "$program" up -d) >>"$work/up.log" 2>&1 || { cat "$work/up.log" >&2; exit 1; }
}

start_compose() { update_compose 0; }

case $mode in app | compose) ;; *) echo "the mode is app or compose, not $mode" >&2; exit 2 ;; esac
trap cleanup EXIT
docker events --filter type=container --filter event=start --filter event=die --filter "label=test=$project" \
    --format '{{.Action}}' >"$work/events" &
events=$!
"start_$mode"
until query 'create table if not exists rows (id int primary key)' 2>/dev/null; do sleep 0.2; done

(
    id=0
    while [ ! -e "$work/stop" ]; do
        id=$((id + 1))
        if query "insert into rows values ($id)" 2>/dev/null; then echo "$id" >>"$work/acknowledged"; fi
    done
) &
writer=$!

for round in $(seq "$updates"); do
    "update_$mode" "$round"
    # The client gets something written to each of them.
    before=$(wc -l <"$work/acknowledged")
    for _ in $(seq 300); do
        [ "$(wc -l <"$work/acknowledged")" -gt "$before" ] && break
        sleep 0.1
    done
done
touch "$work/stop"
wait "$writer"

query 'select id from rows' | sort >"$work/there"
missing=$(sort "$work/acknowledged" | comm -23 - "$work/there" | wc -l)
starts=$(grep -c start "$work/events")
most=$(awk '/start/ { n++ } /die/ { n-- } n > most { most = n } END { print most + 0 }' "$work/events")
echo "$updates updates, $starts starts, $(wc -l <"$work/acknowledged") rows acknowledged, $missing missing," \
    "at most $most servers at once"
[ "$missing" -eq 0 ] && [ "$most" -eq 1 ] && [ "$starts" -gt "$updates" ]
