#!/bin/bash
# hardened.sh N tests the one file on the new machine N, which has the settings of harden.sh: SELinux, firewalld, NetworkManager and strict sysctls.
cd "$(dirname "$(realpath "$0")")"; n=${1:-1}
. ./checks.sh
. ./ports.sh
is_hardened() {
	T=300 until_vm 'firewalld runs' 'firewall-cmd --state' 60
	must 'SELinux enforces, NetworkManager has the link, and the strict settings hold' "set -ex; [ \$(getenforce) = Enforcing ]; nmcli -t connection show --active | grep ^vm$n:
		[ \$(umask) = 0077 ]; [ \$(sysctl -n net.ipv4.conf.all.rp_filter) = 1 ]; findmnt -no OPTIONS /tmp | grep noexec"
}

start_new "$n" || exit 99
echo "--      booted in $SECONDS s"
is_hardened
add_clients
must 'NetworkManager adds the second address, its routing rule and IPv6' "nmcli connection modify vm$n +ipv4.addresses $second/24 \
	ipv4.routes '0.0.0.0/0 10.98.0.1 table=100' ipv4.routing-rules 'priority 100 from $second/32 table 100' \
	ipv6.method manual ipv6.addresses fd99::1$n/64 && nmcli connection up vm$n"
must 'the host check passes, and names SELinux, user namespaces and the closed ports' '/root/ctl host check >/root/check; status=$?; cat /root/check; [ $status = 0 ] &&
	for check in selinux user-namespaces firewall-ports; do grep -q "^$check  *works without" /root/check || exit; done'
must 'the command that it prints opens the ports' "sed -n '/^firewall-ports/,/^firewall /s/^ *fix: //p' /root/check | bash -ex && /root/ctl host check | grep '^firewall-ports  *works$'"
must 'firewalld gets a runtime rule' "firewall-cmd --add-port 4444/tcp"
T=300 must 'installs, and creates a swarm' "/root/ctl install && ctl swarm init --advertise-addr $first"
publish_ports
n=lan must 'firewalld keeps the published port closed' "$(closed 10.99.0.2 "$first:8080")"
must 'firewalld opens the published ports' 'for permanent in "" --permanent; do firewall-cmd $permanent --add-port={8080,5432,6379}/tcp; done'
check_ports 'after the installation'
must 'the runtime rule has stayed' "firewall-cmd --query-port 4444/tcp"
must 'reloads firewalld and the sysctls, and restarts NetworkManager' "firewall-cmd --reload && sysctl --system && systemctl restart NetworkManager && nmcli connection up vm$n"
check_ports 'after the reloads'
./machine.sh reboot "$n" >/dev/null || exit 99
is_hardened
check_ports 'after a reboot'
must 'the link of the containers is in the zone skep' '[ $(firewall-cmd --get-zone-of-interface skep0) = skep ]'
must 'the node has no fault' "ctl node ls --format '{{.Status}}' | tee /dev/stderr | grep -x Ready"
T=300 must 'purging leaves nothing in firewalld, and no rule' 'ctl swarm leave --force && ctl uninstall --purge &&
	! { firewall-cmd --permanent --get-zones; firewall-cmd --permanent --get-policies; ip rule; nft list tables; } | grep -E "skep|169\.254"'
./machine.sh off "$n"
finish
