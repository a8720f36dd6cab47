# One image for all three services, from Debian's packages.
FROM debian:13-slim
# The user gets a fixed id, because it owns the files in the volumes. Patroni creates the database, so the package must not.
#
# The "sed" makes Patroni repeat a request that a stopping member of etcd has interrupted. Otherwise the primary gives up its role
# but keeps the lock, and a drain can stop the database until the lock expires.
RUN groupadd --gid 999 postgres && useradd --uid 999 --gid 999 --home-dir /tmp postgres \
 && install -d -o postgres -g postgres -m 700 /data \
 && mkdir /etc/postgresql-common && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql-17 patroni python3-etcd etcd-server etcd-client haproxy curl \
 && etcd3=/usr/lib/python3/dist-packages/patroni/dcs/etcd3.py \
 && sed -i 's/(DeadlineExceeded, FailedPrecondition/&, Unknown/' $etcd3 \
 && grep -q 'FailedPrecondition, Unknown))' $etcd3 \
 && rm -rf /var/lib/apt/lists/*
