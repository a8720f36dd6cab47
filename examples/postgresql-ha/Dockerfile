# One image for all three services, from Debian's packages.
FROM debian:12-slim
# The user gets a fixed id, because it owns the files in the volumes. Patroni creates the database, so the package must not.
#
# The first "sed" repairs Patroni 3.0.2, which can overwrite the lock of another member. A previous primary does that when it returns from a
# partition and reads an outdated member of etcd. It then becomes the primary again, and all rows since the failover are lost.
# With the added line, the write succeeds only if the lock has not changed since Patroni has read it.
#
# The second "sed" makes Patroni repeat a request that a stopping member of etcd has interrupted. Otherwise the primary gives up its role
# but keeps the lock, and a drain can stop the database until the lock expires.
RUN groupadd --gid 999 postgres && useradd --uid 999 --gid 999 --home-dir /tmp postgres \
 && install -d -o postgres -g postgres -m 700 /data \
 && mkdir /etc/postgresql-common && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql-15 patroni python3-etcd etcd-server etcd-client haproxy curl \
 && etcd3=/usr/lib/python3/dist-packages/patroni/dcs/etcd3.py \
 && sed -i 's/^\( *\)if leader_lease != self._lease:$/&\n\1    return bool(self._run_and_handle_exceptions(self._client.put, self.leader_path, self._name, self._lease, mod_revision=cluster.leader.index if leader_lease else 0, retry=_retry))/' $etcd3 \
 && grep -q 'if leader_lease else 0' $etcd3 \
 && sed -i 's/(DeadlineExceeded, Unavailable, FailedPrecondition/&, Unknown/' $etcd3 \
 && grep -q 'FailedPrecondition, Unknown))' $etcd3 \
 && rm -rf /var/lib/apt/lists/*
