# Starts one member of etcd.
set -eu
me=$(hostname)
peer=https://$me:2380
id=/run/identity
state=new

# If this member has no data although the cluster runs, the member is on a new host and must join again.
if [ ! -d /data/etcd/member/wal ] && members=$(etcdctl member list); then
	state=existing
	# Only a member that has run before has a URL for clients.
	previous=$(echo "$members" | grep "$peer, https://" | cut -d, -f1)
	[ -z "$previous" ] || etcdctl member remove "$previous"
	until etcdctl member list | grep -q "$peer"; do
		etcdctl member add "$me" --peer-urls "$peer" || sleep 2
	done
fi

exec etcd --name "$me" --data-dir /data/etcd --logger zap --log-level warn --auto-compaction-retention 1h \
	--pre-vote --heartbeat-interval 200 --election-timeout 2000 \
	--initial-cluster etcd1=https://etcd1:2380,etcd2=https://etcd2:2380,etcd3=https://etcd3:2380 --initial-cluster-state $state \
	--listen-peer-urls https://0.0.0.0:2380 --initial-advertise-peer-urls "$peer" \
	--peer-cert-file $id/tls.crt --peer-key-file $id/tls.key --peer-trusted-ca-file $id/ca.crt \
	--peer-client-cert-auth --peer-cert-allowed-cn pg_etcd \
	--listen-client-urls https://0.0.0.0:2379 --advertise-client-urls "https://$me:2379" \
	--cert-file $id/tls.crt --key-file $id/tls.key --trusted-ca-file $id/ca.crt --client-cert-auth \
	--listen-metrics-urls http://127.0.0.1:2381
