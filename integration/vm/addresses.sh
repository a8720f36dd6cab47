#!/bin/bash
# addresses.sh is a part of network.sh and old-kernel.sh. The root of machine A uses addresses that are not its own. Unlike "ctl tunnel", the kernel's
# WireGuard does not look at the frames, so only the rules of B can drop them.
router='nsenter --net=/run/skep/netns/router'
spoofed() { n=$b vm "$router nft list counter $1 skep spoofed" | awk '$1 == "packets" { print $2 }'; }
# dropped WHAT FAMILY BEFORE: B has counted more packets than before.
dropped() { n=$b until_vm "$1" "[ \$($router nft list counter $2 skep spoofed | awk '\$1 == \"packets\" { print \$2 }') -gt $3 ]" 20; }

n=$a must 'creates a network with IPv6 and a container on each node' "ctl network create --ipv6 dual &&
	ctl service create -q --name six --network dual --constraint node.hostname==vm$b alpine httpd -f -p '[::]:80' -h /etc &&
	ctl service create -q --name asker --network dual --constraint node.hostname==vm$a alpine sleep 1d"
n=$a must 'they reach each other over IPv6' "address=\$(ctl network inspect -f '{{range .Containers}}{{if eq .Name \"six.1\"}}{{.IPv6Address}}{{end}}{{end}}' dual) &&
	ctl exec asker.1 timeout 10 wget -q -O - http://[\${address%/*}]/passwd | grep -q root"
for family in ip ip6; do
	field=IPv${family#ip}Address; [ $family = ip ] && field=IPv4Address
	server=$(n=$a vm "ctl network inspect -f '{{range .Containers}}{{if eq .Name \"six.1\"}}{{.$field}}{{end}}{{end}}' dual")
	server=${server%/*} before=$(spoofed $family)
	if [ $family = ip ]; then url=$server stolen=${server%.*}.250; else url=[$server] stolen=${server%??}fa; fi
	request="ctl exec asker.1 timeout 5 wget -q -O /dev/null 'http://$url/passwd'"
	n=$a must "$family: a request with the address of its container passes" "$request"
	n=$b must "$family: and no packet is dropped" "[ $(spoofed $family) = $before ]"
	n=$a must "$family: one with another address fails" "$router nft 'table $family thief { chain steal { type nat hook postrouting priority 90; oifname vx tcp dport 80 snat to $stolen; }; }' &&
		! $request && $router nft delete table $family thief"
	dropped "$family: the other node has dropped it" $family "$before"
done

# send_frame SOURCE sends an empty frame from A through the tunnel.
send_frame() {
	n=$a vm "printf '\x08\0\0\0\0\0\x4d\0$(sed 's/:\?\(..\)/\\x\1/g' <<<"$mac_b:$1")\x08\0' >/tmp/frame && $router bash -c 'cat /tmp/frame >/dev/udp/$tunnel_b/4789'"
}
mac_a=$(n=$a vm "$router ip -br link show vx" | awk '{ print $3 }') mac_b=$(n=$b vm "$router ip -br link show vx" | awk '{ print $3 }')
tunnel_b=$(n=$b vm "$router ip -4 -br address show wg" | awk '{ sub("/.*", "", $3); print $3 }') before=$(spoofed ip)
send_frame "$mac_a"
send_frame "${mac_a%??}63"
dropped 'a frame with the hardware address of another node is dropped' ip "$before"
n=$b must 'one with its own is not' "[ $(spoofed ip) = $((before + 1)) ]"
