#!/bin/sh
# Starts and stops the members. They tell each other names, because an address holds on one machine only.
set -eu
ask() { host=$1 && shift && timeout 2 redis-cli -h "$host" -p 26379 sentinel "$@" 2>/dev/null; }
is_primary() { redis-cli role | grep -qx master; }
# The primary on which two sentinels agree.
elected() { for slot in 1 2 3; do ask "sentinel-$slot" get-master-addr-by-name main | head -n 1; done | sort | uniq -d | grep .; }
# Asks the replica in a slot.
ask_redis() { slot=$1 && shift && timeout 2 redis-cli -h "redis-$slot" "$@" 2>/dev/null; }
running_primary() { for slot in 1 2 3; do ask_redis "$slot" role | grep -qx master && echo "redis-$slot" && return; done; }

# Sentinel promotes the replica with the lowest priority, and never one with 0. An empty replica has 0, and one that has replicated
# since its start has 100. Any other has a higher number, which grows with the age of its data.
SYNCED_AT=/data/appendonlydir/synced-at
priority_at_start() { if [ -s $SYNCED_AT ]; then echo $((3000000000 - $(cat $SYNCED_AT))); else echo 0; fi; }
record_sync() {
    while sleep 1; do
        redis-cli info replication 2>/dev/null | grep -Eq '^(master_link_status:up|min_slaves_good_slaves:[1-9])' || continue
        # Writes in place, so that a crash leaves no empty file.
        date +%s 1<>$SYNCED_AT
        redis-cli config set replica-priority 100 >/dev/null
    done
}

# The secondaries copy whatever their primary has. So a primary that starts leaves its role to any replica with newer data.
has_newest_data() {
    answers=0
    for other in $(for slot in 1 2 3; do ask_redis "$slot" config get replica-priority | grep -x '[0-9][0-9]*' || true; done); do
        answers=$((answers + 1))
        [ "$other" -ne 0 ] || continue
        # Replicas that stop together record times that differ by a few seconds.
        [ "$priority" -ne 0 ] && [ "$other" -gt $((priority - 5)) ] || return 1
    done
    # An empty one must hear from both others that they are empty, too.
    [ $answers -ge $((priority == 0 ? 2 : 1)) ]
}

case $1 in
redis)
    priority=$(priority_at_start)
    echo "Waiting until the sentinels name another primary, or the other replicas show that they have no newer data."
    until primary=$(elected) && { [ "$primary" != "$NAME" ] || has_newest_data; }; do sleep 0.5; done
    set -- --dir /data --appendonly yes --protected-mode no --replica-announce-ip "$NAME" --replica-priority "$priority" \
        --min-replicas-to-write 1 --min-replicas-max-lag 3
    [ "$primary" = "$NAME" ] || set -- "$@" --replicaof "$primary" 6379
    (set +e && record_sync) &
    exec redis-server "$@"
    ;;
sentinel)
    if [ ! -s /data/sentinel.conf ]; then
        primary=$(elected || running_primary || echo redis-1)
        # Sentinel would learn of the secondaries only from a primary that runs.
        printf 'sentinel %s\n' 'resolve-hostnames yes' 'announce-hostnames yes' "announce-ip $NAME" "monitor main $primary 6379 2" \
            'down-after-milliseconds main 4000' 'failover-timeout main 10000' 'known-replica main redis-1 6379' \
            'known-replica main redis-2 6379' 'known-replica main redis-3 6379' | grep -v "replica main $primary" >/data/sentinel.conf
    fi
    exec redis-server /data/sentinel.conf --sentinel
    ;;
check)
    ask localhost ckquorum main | grep ^OK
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
