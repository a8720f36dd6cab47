# member.sh redis|sentinel [FLAG] starts a member. At the first start, redis1 is the primary.
set -eu
me=$(hostname)

redis() {
	echo "appendonly yes"
	echo "appendfsync always"
	echo "replica-announce-ip $me"
	echo "repl-diskless-sync-delay 0"
	[ "$me" = redis1 ] || echo "replicaof redis1 6379"
}

sentinel() {
	echo "sentinel resolve-hostnames yes"
	echo "sentinel announce-hostnames yes"
	echo "sentinel announce-ip $me"
	echo "sentinel monitor cache redis1 6379 2"
	echo "sentinel down-after-milliseconds cache 5000"
	echo "sentinel failover-timeout cache 15000"
}

[ -s /data/member.conf ] || { echo "port 6379"; echo "protected-mode no"; "$1"; } >/data/member.conf
shift
exec redis-server /data/member.conf "$@"
