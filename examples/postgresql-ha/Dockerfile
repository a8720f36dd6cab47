# One image for all three services, from Debian's packages.
FROM debian:12-slim
# The user gets a fixed id, because it owns the files in the volumes. Patroni creates the database, so the package must not.
RUN groupadd --gid 999 postgres && useradd --uid 999 --gid 999 --home-dir /tmp postgres \
 && install -d -o postgres -g postgres -m 700 /data \
 && mkdir /etc/postgresql-common && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql-15 patroni python3-etcd etcd-server etcd-client haproxy curl \
 && rm -rf /var/lib/apt/lists/*
