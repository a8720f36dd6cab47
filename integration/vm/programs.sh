#!/bin/bash
# programs.sh N runs nginx, PostgreSQL and Redis, as integration/lab/programs has them, with user namespaces on the new machine N.
# It prints "ok" or "NOT OK" for each check, and exits with the number of failed checks (at most 99).
# "machine.sh net up" must have run.
cd "$(dirname "$(realpath "$0")")"; n=${1:-1}
. ./checks.sh
T=600
# is_private PROGRAM: its first process has a private id, AppArmor's profile and the cgroup of a task.
is_private() {
	must "$1 runs in a user namespace under AppArmor and cgroup v2" "set -ex; p=\$(pgrep -ox $1); [ \$(stat -c %u /proc/\$p) -ge 2000300000 ]
		grep -x 'skep-default (enforce)' /proc/\$p/attr/current; grep '^0::/skep/' /proc/\$p/cgroup"
}
sql() { echo "ctl exec db.1 psql -U postgres -Atc '$1'"; }
has_rows() { must "$1" "$(sql 'SELECT count(*) FROM orders') | grep -x $2"; }
add_rows=$(sql 'INSERT INTO orders SELECT generate_series(1, 1000)')

start_new "$n" || exit 99
echo "--      booted in $SECONDS s"
must 'creates a swarm with user namespaces by default' 'apt-get install -y --no-install-recommends /root/skep.deb </dev/null && systemctl start skep &&
	ctl swarm init --default-userns private && ctl network create shop'

must 'nginx starts with a config, a secret and a published port' "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=shop -keyout - -out - | ctl secret create web.pem - &&
	echo 'server { listen 80; listen 443 ssl; ssl_certificate /run/secrets/web.pem; ssl_certificate_key /run/secrets/web.pem; return 200 honey; }' | ctl config create page - &&
	ctl service create -q --name web --publish 8443:443 --secret web.pem --config source=page,target=/etc/nginx/conf.d/default.conf \
		--health-cmd 'wget -qO /dev/null http://127.0.0.1' --health-start-interval 2s --update-monitor 1s nginx"
must 'it answers over TLS' "printf 'GET / HTTP/1.0\r\n\r\n' | openssl s_client -quiet -connect 10.99.0.1$n:8443 | grep honey"
is_private nginx

must 'Redis stores a key in its volume' 'ctl service rm web && ctl service create -q --name cache --update-monitor 5s --mount source=cache,target=/data,volume-opt=pin=true redis &&
	ctl exec cache.1 redis-cli set bee honey'
is_private redis-server
must 'its next task, with other ids, has the key' 'ctl service update -q --force cache && ctl exec cache.1 redis-cli get bee | grep -x honey && ctl service rm cache'

must "PostgreSQL writes rows with the users of the host" "printf password | ctl secret create db-password - && ctl service create -q --name db --userns host --network shop \
	--secret db-password --env POSTGRES_PASSWORD_FILE=/run/secrets/db-password --mount type=volume,source=db,target=/var/lib/postgresql/data,volume-opt=pin=true \
	--health-cmd 'pg_isready -h 127.0.0.1 -U postgres' --health-start-interval 3s --health-start-period 10m --stop-grace-period 1m --update-monitor 1s postgres:17 &&
	$(sql 'CREATE TABLE orders (id int)') && $add_rows"
must 'it gets a user namespace, and writes more' "ctl service update -q --userns private db && $add_rows"
is_private postgres
./machine.sh off "$n" && rm -f "ssh$n" && ./machine.sh up "$n" && ./machine.sh wait "$n" || exit 99
until_vm 'it starts after a power cut' 'ctl exec db.1 pg_isready -h 127.0.0.1' 300
has_rows 'it has every row' 2000
must 'it gets the users of the host again' 'ctl service update -q --userns host db'
has_rows 'it still has every row' 2000
must 'no file of its volume has a private id' '[ -d /var/lib/skep/volumes/db ] && ! find /var/lib/skep/volumes/db -uid +65535 | grep .'
./machine.sh off "$n"
finish
