#!/bin/bash
# floating.sh is a part of network.sh, at a time when the kernels of A and B encrypt. It tests floating addresses on links of
# systemd-networkd, and the loss of A, the only manager. At its end, B holds the addresses.
ipv4=10.99.0.100 ipv6=fd99::100
held="ip -o address | grep -cF -e ' $ipv4/32 ' -e ' $ipv6/128 '"
holds_both="[ \$($held) = 2 ]" holds_none="[ \$($held) = 0 ]"
link='$(ip -o -4 address show to 10.99.0.0/24 | cut -d " " -f 2 | head -n 1)'
# tasks prints the number of addresses that a container on B gets for tasks.front. It needs no manager.
tasks='nsenter -t $(pgrep -fx "sleep 424242") -n -m -r /bin/nslookup -type=a tasks.front. | grep -c "^Address: 10\."'
get() { echo "curl -gfsS --noproxy '*' -m 5 -o /dev/null 'http://$1/passwd'"; }
both_answer="$(get $ipv4:8080) && $(get "[$ipv6]:8080")"
both_run='[ $(ctl node ls --format "{{.Status}}" | grep -c ^Ready) = 2 ] && ctl service ls | grep " front .* 2/2 "'

n=lan must 'the bridge has IPv6' 'ip address replace fd99::1/64 dev br0 nodad'
for n in "$a" "$b"; do
	must "networkd configures IPv6 on vm$n" "printf 'Address=fd99::1$n/64\nLinkLocalAddressing=ipv6\n' >>/etc/systemd/network/vm$n.network && networkctl reload"
	until_vm 'the address is ready' "ip -6 address show -tentative | grep fd99::1$n/64"
done
n=$a
# The server ignores its stop signal, so a shutdown takes as long as the grace period.
must 'publishes a port' "ctl service create -q -d --name front --mode global --network shop --publish 8080:80 --stop-grace-period 20s alpine httpd -f -p '[::]:80' -h /etc &&
	ctl service create -q -d --name resolver --network shop --constraint node.hostname==vm$b --stop-grace-period 1s alpine sleep 424242"
until_vm 'each node has a task of it' "$both_run" 300
must 'the address of another machine is refused' "ctl swarm update --address-add 10.99.0.1 2>&1 | grep 'another machine has'"
must 'the second node is the only candidate' "ctl node update --label-add edge=true vm$b"
for address in $ipv4 $ipv6; do # the manager may not have the new subnet yet
	until_vm "adds the floating address $address" "ctl swarm update --address-add address=$address,constraint=node.labels.edge==true"
done
n=$b
until_vm 'the candidate holds both addresses' "$holds_both"
n=lan until_vm 'the port answers at both' "$both_answer"
n=lan must 'ssh is refused at both' "$(get $ipv4:22); [ \$? = 7 ] && { $(get "[$ipv6]:22"); [ \$? = 7 ]; }"
# networkd removes the machine's own address for a moment, so the link is looked up first.
for command in 'networkctl reconfigure $link' 'systemctl restart systemd-networkd' 'systemctl restart skep'; do
	must "${command% \$*}" "link=$link && $command && /lib/systemd/systemd-networkd-wait-online -i \$link"
	until_vm 'the addresses have stayed or returned' "$holds_both"
	n=lan until_vm 'the port answers at both' "$both_answer"
done

n=$a
must 'the first node becomes a candidate, and takes nothing' "ctl node update --label-add edge=true vm$a && $holds_none"
until_vm 'the list of nodes shows the holder' "ctl node ls --format '{{.Hostname}} {{.FloatingAddresses}}' | grep '^vm$b .*$ipv4'"
./machine.sh reboot "$b" >/dev/null & rebooting=$!
until_vm 'the addresses move when their holder shuts down' "$holds_both"
n=lan must 'the former holder is still on the network' "busybox ping -c 1 -W 3 10.99.0.1$b"
n=lan until_vm 'the port answers at both' "$both_answer"
wait $rebooting || exit 99
until_vm 'the host is back' "$both_run" 300
n=$b
until_vm 'its DNS has both tasks' "[ \$($tasks) = 2 ]" 300
must 'the addresses have not moved back' "$holds_none"

n=$a must 'the only manager holds them before its power cut' "$holds_both && sync"
./machine.sh off "$a"; rm -f "ssh$a"
until_vm 'the addresses move without a manager' "$holds_both"
until_vm 'DNS omits the task of the dead host' "[ \$($tasks) = 1 ]"
n=lan until_vm 'the port answers at both' "$both_answer"
n=lan must 'no request goes to the dead host' "for i in \$(seq 20); do $both_answer || exit; done"
must 'the daemon restarts, and the kernel still encrypts' "systemctl restart skep && $wg public-key && ! pgrep -fx '/[^ ]*ctl tunnel .*'"
n=lan must 'still no request goes to the dead host' "while [ \$SECONDS -lt 15 ]; do $both_answer || exit; done"
./machine.sh up "$a" && ./machine.sh wait "$a" || exit 99
n=$a
until_vm 'the manager is back' "$both_run" 300
n=$b until_vm 'DNS has its task again' "[ \$($tasks) = 2 ]" 300
must 'the second node is the only candidate again' "ctl node update --label-rm edge vm$a && ctl service rm resolver"

# remove_holder is the last step of network.sh.
remove_holder() {
	n=$b until_vm 'the second node still holds the floating addresses' "$holds_both"
	n=$b must 'removing the package leaves none' "apt-get remove -y skep </dev/null && $holds_none"
}
