scope: db
# Not `etcd3`: with that, a primary of Patroni 3.0.2 that returns from a partition can overwrite its successor's lock, and rows are
# lost (patroni/patroni#2689).
etcd: {hosts: "etcd-1:2379,etcd-2:2379,etcd-3:2379"}
restapi: {listen: "0.0.0.0:8008"}
bootstrap:
  dcs:
    # The shortest lock that Patroni allows. A lost primary is replaced when it has expired.
    ttl: 20
    loop_wait: 2
    retry_timeout: 6
    # Only the synchronous secondary can take over, and that lacks no row. After a restore, all replicas seem to lag far behind.
    maximum_lag_on_failover: 9000000000000000000
    # A commit waits until a second replica has it, and only that one can take over.
    synchronous_mode: true
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
      parameters: {wal_keep_size: 1GB, wal_sender_timeout: 10s, wal_receiver_timeout: 10s}
  initdb: [data-checksums]
postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgres
  pgpass: /tmp/pgpass
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba: [local all all trust, host all all all scram-sha-256, host replication all all scram-sha-256]
