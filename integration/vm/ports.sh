#!/bin/bash
# ports.sh has the checks of published ports that hardened.sh and old-kernel.sh share. Machine n is a swarm of one node.
# It has a second address, 10.98.0.1N, and only a routing rule for that address leads to the client 192.0.2.1.
first=10.99.0.1$n second=10.98.0.1$n ipv6="[fd99::1$n]"
# get CLIENT ADDRESS:PORT is a request of a client on the bridge.
get() { echo "curl -gfsS --noproxy '*' -m 10 -o /dev/null --interface $1 'http://$2/passwd'"; }
# closed CLIENT ADDRESS:PORT succeeds if the connection is refused or gets no answer.
closed() { echo "{ $(get "$@") --connect-timeout 3; status=\$?; [ \$status = 7 ] || [ \$status = 28 ]; }"; }
host_get() { echo "timeout 10 bash -c 'exec 3<>/dev/tcp/$1 && printf \"GET /passwd HTTP/1.0\r\n\r\n\" >&3 && grep -q root <&3'"; }
container_get() { echo "ctl exec client.1 timeout 10 wget -q -O /dev/null http://$1"; }

add_clients() {
	n=lan must 'the bridge has the addresses of the clients' 'for address in 10.99.0.2/24 10.98.0.1/24 192.0.2.1/32; do ip address replace $address dev br0; done
		for address in fd99::1/64 fd99::2/64; do ip address replace $address dev br0 nodad; done'
}

publish_ports() {
	local clients=from=10.99.0.1,from=fd99::1,from=192.0.2.0/24 server="--stop-grace-period 1s alpine sh -c 'for port in 80 81 82; do httpd -p [::]:\$port -h /etc; done; exec sleep 1d'"
	must 'publishes an open port, two limited ports and a loopback port' "ctl network create shop &&
		ctl service create -q -d --name web --network shop --publish 8080:80 --publish published=5432,target=81,$clients \
			--publish published=9187,target=82,from=127.0.0.1 $server &&
		ctl service create -q -d --name direct --publish published=6379,target=80,mode=host,$clients $server &&
		ctl service create -q -d --name client --network shop --user 65534 --limit-memory 64M --stop-grace-period 1s alpine sleep 1d"
}

# check_ports WHEN checks what answers and what stays closed.
check_ports() {
	local port
	echo "--      $1"
	T=300 until_vm 'the services run' '[ $(ctl service ls | grep -c " 1/1 ") = 3 ]' 300
	n=lan until_vm 'the open port answers, with IPv4 and IPv6' "$(get 10.99.0.2 "$first:8080") && $(get fd99::2 "$ipv6:8080")" 30
	n=lan until_vm 'it answers a client behind the routing rule' "$(get 192.0.2.1 "$second:8080")" 10
	for port in 5432 6379; do
		n=lan must "port $port answers its clients" "$(get 10.99.0.1 "$first:$port") && $(get fd99::1 "$ipv6:$port") && $(get 192.0.2.1 "$second:$port")"
		n=lan must "port $port is closed to other clients" "$(closed 10.99.0.2 "$first:$port") && $(closed fd99::2 "$ipv6:$port") && $(closed 10.98.0.1 "$second:$port")"
	done
	must 'the loopback port answers the host' "$(host_get 127.0.0.1/9187)"
	n=lan must 'the loopback port is closed to clients' "$(closed 10.99.0.1 "$first:9187")"
	must 'a container that is not root reaches a service by name, a published port and another machine' \
		"$(container_get web/passwd) && $(container_get "$first:8080/passwd") && $(container_get 10.99.0.1:5000/v2/)"
	must 'the limited ports are closed to that container' "! $(container_get "$first:5432/passwd") && ! $(container_get "$first:9187/passwd")"
	must 'an input rule bans a client' "nft 'add table inet bans; add chain inet bans input { type filter hook input priority -1; }
		insert rule inet bans input ip saddr 10.99.0.2 drop; insert rule inet bans input ip6 saddr fd99::2 tcp dport 8080 drop'"
	n=lan until_vm 'the open port is closed to that client' "$(closed 10.99.0.2 "$first:8080") && $(closed fd99::2 "$ipv6:8080")" 30
	n=lan must 'it answers the others' "$(get 10.99.0.1 "$first:8080") && $(get fd99::1 "$ipv6:8080") && $(get 192.0.2.1 "$second:8080")"
	must 'the ban ends, and the host keeps an input rule' "nft 'flush chain inet bans input; add rule inet bans input accept'"
	must 'the check of the networks passes' 'ctl network check'
}
