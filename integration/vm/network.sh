#!/bin/bash
# network.sh A B tests a network between the new machines A and B, which the kernel's WireGuard
# encrypts, and at the end a process on A with the kernel on B. It prints "ok" or "NOT OK" for each check,
# and exits with the number of failed checks (at most 99). "machine.sh net up" must have run.
cd "$(dirname "$(realpath "$0")")"; a=${1:-2} b=${2:-3}
. ./checks.sh
wg='nsenter --net=/run/skep/netns/router wg show wg'

start_new "$a" "$b" || exit 99
echo "--      booted in $SECONDS s"
for n in "$a" "$b"; do
	must "vm$n installs and starts" 'apt-get install -y --no-install-recommends /root/skep.deb </dev/null && systemctl start skep && mkdir /srv/t'
done
n=$a must 'creates a swarm' "ctl swarm init --advertise-addr 10.99.0.1$a && ctl network create shop"
token=$(n=$a vm 'ctl swarm join-token -q worker')
n=$b must 'joins the swarm' "ctl swarm join --token $token 10.99.0.1$a:2377"
# Each client writes a line for each request: "ok" or "failed".
client="--network shop --mount type=bind,source=/srv/t,target=/data alpine \
	sh -c 'while sleep 0.1; do if printf \"GET /passwd HTTP/1.0\r\n\r\n\" | nc -w 5 web 80 | grep -q root; then echo ok; else echo failed; fi >>/data/log; done'"
n=$a must 'creates a server and a client on different nodes' "
ctl service create -q -d --name web --network shop --constraint node.hostname==vm$a --stop-grace-period 2s alpine httpd -f -p 80 -h /etc &&
ctl service create -q -d --name client --constraint node.hostname==vm$b $client"
n=$b
until_vm 'the client reaches the server by name' 'grep -q ok /srv/t/log' 300
must 'the kernel encrypts, not a process' "$wg public-key && ! pgrep -fx '/[^ ]*ctl tunnel .*'"
must 'the requests are in the tunnel' "$wg transfer | awk '\$2 > 1000 && \$3 > 1000 { found = 1 } END { exit !found }'"
. ./addresses.sh
n=$a must 'runs a server with a large file' "truncate -s 100M /srv/t/large && ctl service create -q --name files --network shop --constraint node.hostname==vm$a \
	--stop-grace-period 2s --mount type=bind,source=/srv/t,target=/srv,readonly alpine httpd -f -p 80 -h /srv"
T=300 n=$a must 'a container on the other node reads it' "began=\$(date +%s%N); ctl exec client.1 wget -q -O /dev/null http://files/large &&
	echo \$((100 * 1048576 * 8000 / (\$(date +%s%N) - began))) >/srv/t/rate"
echo "--      $(n=$a vm cat /srv/t/rate) Mbit/s through the kernel's WireGuard"
was=$(vm "$wg public-key; : >/srv/t/log")
n=$a must 'replaces the CA' 'ctl swarm ca --rotate >/dev/null'
until_vm 'the WireGuard key is replaced with the certificate' "[ \$($wg public-key) != $was ]" 300
until_vm 'requests go on with the new key' '[ $(grep -c ok /srv/t/log) -gt 50 ]' 200
must 'no request has failed' '! grep -n failed /srv/t/log'
n=$a
must 'runs a server on each node, and a client on the first' "ctl service update -q --constraint-rm node.hostname==vm$a --replicas 2 web >/dev/null &&
	[ \$(ctl service ps web --filter desired-state=running --format '{{.Node}}' | sort -u | wc -l) = 2 ] &&
	ctl service create -q --name client-2 --constraint node.hostname==vm$a $client"
until_vm 'the client on the first node sends requests' '[ $(grep -c ok /srv/t/log) -gt 20 ]' 200
./machine.sh reboot "$b" >/dev/null || exit 99
must 'no request fails while the other host shuts down and starts' "[ \$(grep -c ok /srv/t/log) -gt 50 ] && ! grep -n failed /srv/t/log"
. ./floating.sh
# Now the client on the second node needs the path between the hosts for each request.
must 'runs the server on the first node only' "ctl service update -q --replicas 1 --constraint-add node.hostname==vm$a web >/dev/null"
must 'lets a process encrypt there' "mkdir -p /etc/systemd/system/skep.service.d &&
	printf '[Service]\nEnvironment=SKEP_TUNNEL_ONLY=1\n' >/etc/systemd/system/skep.service.d/tunnel.conf &&
	systemctl daemon-reload && systemctl stop skep && nsenter --net=/run/skep/netns/router ip link del wg && systemctl start skep"
until_vm 'the process runs' "pgrep -fx '/[^ ]*ctl tunnel .*'"
n=$b
must 'the other node still uses its kernel' "$wg public-key && ! pgrep -fx '/[^ ]*ctl tunnel .*'"
must 'forgets the former requests' "began=\$($wg transfer | awk '{ print \$2 }') && echo \$began >/srv/t/began && : >/srv/t/log"
until_vm 'kernel and process understand each other' '[ $(grep -c ok /srv/t/log) -gt 50 ]' 300
must 'the requests are in the tunnel' "[ \$($wg transfer | awk '{ print \$2 }') -gt \$((\$(cat /srv/t/began) + 10000)) ]"
n=$a must 'kills the process' "kill -KILL \$(pgrep -fx '/[^ ]*ctl tunnel .*')"
must 'forgets the requests until then' ': >/srv/t/log'
until_vm 'requests go on with the next process' '[ $(grep -c ok /srv/t/log) -gt 50 ]' 300
remove_holder
for n in "$a" "$b"; do ./machine.sh off "$n"; done
finish
