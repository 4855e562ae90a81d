FROM debian:12-slim
RUN apt-get update \
 && apt-get install -y --no-install-recommends curl etcd-client etcd-server patroni postgresql-15 python3-etcd \
 && install -d -o postgres -g postgres /data
ENV PATH=$PATH:/usr/lib/postgresql/15/bin LANG=C.UTF-8
USER postgres
