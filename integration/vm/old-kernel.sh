#!/bin/bash
# old-kernel.sh tests the one file on Debian 11, which has Linux 5.10 and nftables 0.9.8: first the published ports of one machine,
# and then the rules between two machines.
cd "$(dirname "$(realpath "$0")")"; a=1 b=2 n=1
. ./checks.sh
. ./ports.sh

start_new "$n" || exit 99
echo "--      booted in $SECONDS s"
must 'the machine has Linux 5.10 and nftables 0.9.8' "uname -r | grep '^5\.10\.' && nft --version | grep -F v0.9.8"
add_clients
must 'networkd adds the second address, its routing rule and IPv6' "sed -i 's/^LinkLocalAddressing=.*/LinkLocalAddressing=ipv6/' /etc/systemd/network/vm$n.network &&
	printf '%s\n' Address={$second/24,fd99::1$n/64} '[Route]' Gateway=10.98.0.1 Table=100 '[RoutingPolicyRule]' From=$second Table=100 Priority=100 \
		>>/etc/systemd/network/vm$n.network && systemctl restart systemd-networkd"
must 'the host check passes, and names only user namespaces' '/root/ctl host check >/root/check &&
	[ "$(grep -v " works$" /root/check | tee /dev/stderr | grep -o "^[a-z-]*  ")" = "user-namespaces  " ]'
T=300 must 'installs, and creates a swarm' "/root/ctl install && ctl swarm init --advertise-addr $first"
publish_ports
check_ports 'after the installation'
must 'restarts networkd, and flushes all rules' 'systemctl restart systemd-networkd && nft flush ruleset'
check_ports 'after the reloads'

start_new "$b" || exit 99
token=$(vm 'ctl swarm join-token -q worker') other=10.99.0.1$b floating=10.99.0.100
T=300 n=$b must 'a second machine joins' "/root/ctl install && ctl swarm join --token $token $first:2377"
n=lan until_vm 'the open port answers there, from the task on the first machine' "$(get 10.99.0.2 "$other:8080")" 300
n=$b must "the kernel's WireGuard carries the requests" "nsenter --net=/run/skep/netns/router wg show wg transfer | awk '\$2 > 500 && \$3 > 500 { found = 1 } END { exit !found }'"
n=lan must 'the limited port answers only its clients there' "$(get 10.99.0.1 "$other:5432") && $(closed 10.99.0.2 "$other:5432")"
must 'the second machine gets a floating address' "ctl swarm update --address-add address=$floating,constraint=node.hostname==vm$b"
for port in 5432 6379; do
	n=lan until_vm "port $port answers its client at that address" "$(get 10.99.0.1 "$floating:$port")"
	n=lan must "port $port is closed to another client there" "$(closed 10.99.0.2 "$floating:$port")"
done
. ./addresses.sh
for n in "$a" "$b"; do
	must "the check of the networks passes on vm$n" 'ctl network check'
	must "vm$n has loaded all its rules" '! journalctl -u skep | grep "updating the container network failed"'
done
for n in "$a" "$b"; do ./machine.sh off "$n"; done
finish
