#!/bin/sh
# Starts and stops the members. They tell each other names, because an address holds on one machine only.
set -eu
ask() { host=$1 && shift && timeout 2 redis-cli -h "$host" -p 26379 sentinel "$@" 2>/dev/null; }
is_primary() { redis-cli role | grep -qx master; }
# The primary on which two sentinels agree.
elected() { for slot in 1 2 3; do ask "sentinel-$slot" get-master-addr-by-name main | head -n 1; done | sort | uniq -d | grep .; }

case $1 in
redis)
    # A former primary must not take writes until the sentinels have noticed its return.
    until primary=$(elected); do sleep 0.5; done
    set -- --dir /data --appendonly yes --protected-mode no --replica-announce-ip "$NAME" --min-replicas-to-write 1 --min-replicas-max-lag 3
    [ "$primary" = "$NAME" ] || set -- "$@" --replicaof "$primary" 6379
    exec redis-server "$@"
    ;;
sentinel)
    [ -s /data/sentinel.conf ] || printf 'sentinel %s\n' 'resolve-hostnames yes' 'announce-hostnames yes' "announce-ip $NAME" \
        "monitor main $(elected || echo redis-1) 6379 2" 'down-after-milliseconds main 4000' 'failover-timeout main 10000' >/data/sentinel.conf
    exec redis-server /data/sentinel.conf --sentinel
    ;;
check)
    ask localhost ckquorum main | grep ^OK && [ "$(ask localhost replicas main | grep -cx name)" -ge 2 ]
    ;;
hand-over)
    is_primary || exit 0
    # Otherwise, it would take writes while another one is promoted.
    redis-cli config set min-replicas-to-write 99
    asked=
    for _ in $(seq 30); do
        [ "$(elected || echo "$NAME")" = "$NAME" ] || exit 0
        [ "$asked" = OK ] || asked=$(ask sentinel failover main || true)
        sleep 1
    done
    exit 1
    ;;
esac
