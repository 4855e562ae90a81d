#!/bin/sh
# Starts etcd. A member that has lost its data must leave the cluster, and join it as a new one.
set -eu
member() { etcdctl --endpoints etcd-1:2379,etcd-2:2379,etcd-3:2379 --command-timeout 2s member "$@"; }

if [ ! -d "$ETCD_DATA_DIR/member/wal" ] && members=$({ member list || member list || member list; } 2>/dev/null); then
    # Only a member that has run before has an address for clients.
    earlier=$(echo "$members" | grep -F "$ETCD_ADVERTISE_CLIENT_URLS" | cut -d, -f1)
    [ -z "$earlier" ] || member remove "$earlier"
    member list | grep -qF "$ETCD_INITIAL_ADVERTISE_PEER_URLS" || member add "$ETCD_NAME" --peer-urls "$ETCD_INITIAL_ADVERTISE_PEER_URLS"
    export ETCD_INITIAL_CLUSTER_STATE=existing
fi
exec etcd
