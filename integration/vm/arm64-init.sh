#!/bin/busybox sh
# shellcheck shell=sh
# The first process of the machine of arm64.sh. It prints "ok" or "NOT OK" for each check. The clients are in a network namespace behind a link.
/bin/busybox --install -s /busybox
export PATH=/opt:/usr/sbin:/sbin:/bin:/busybox
ln -s /busybox/modprobe /sbin/
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t cgroup2 cgroup /sys/fs/cgroup && mount -t tmpfs run /run
mount -t devtmpfs dev /dev && mkdir /dev/pts && mount -t devpts pts /dev/pts
hostname arm && echo '127.0.0.1 localhost arm' >/etc/hosts && : >/etc/resolv.conf
mkdir -p /var/log /var/lib && ln -s /run /var/run
# The shell of busybox prefers its own ip to that of iproute2.
ip() { /bin/ip "$@"; }
ip link set lo up && ip netns add lan && ip link add eth0 type veth peer name eth0 netns lan
ip address add 10.99.0.11/24 dev eth0 && ip link set eth0 up
ip -n lan address add 10.99.0.1/24 dev eth0 && ip -n lan link set eth0 up

faults=0
# must WHAT COMMAND: the command succeeds within TRIES tries.
must() {
	for _ in $(seq "${TRIES:-1}"); do
		if (eval "$2") >/tmp/out 2>&1; then echo "ok      $1" && return; fi
		sleep 3
	done
	faults=$((faults + 1))
	echo "NOT OK  $1" && tail -n 20 /tmp/out
}
client_get() { ip netns exec lan timeout 10 wget -q -O - "http://10.99.0.11:$1/passwd"; }
container_get() { ctl exec client.1 timeout 20 wget -q -O - "http://$1"; }
image=127.0.0.1:5000/probe

registry 127.0.0.1:5000 probe:latest=/image.tar 2>/var/log/registry.log &
ip netns exec lan httpd -p 80 -h /etc
TRIES=3 must 'the host check passes' 'ctl host check'
ctl daemon >/var/log/daemon.log 2>&1 &
TRIES=100 must 'the daemon starts' 'grep serving /var/log/registry.log && test -S /run/skep/ctl.sock'
must 'creates a swarm' "ctl swarm init --advertise-addr 10.99.0.11 && ctl version --format '{{.Client.Arch}}' | grep -x arm64"
must 'creates a server with three published ports, and a client' "ctl network create shop &&
	ctl service create -q -d --name web --network shop --publish 8080:80 --publish published=8081,target=81,from=10.99.0.1 \
		--publish published=8082,target=82,from=10.99.0.2 $image sh -c 'for port in 80 81 82; do httpd -p \$port -h /etc; done; exec sleep 1d' &&
	ctl service create -q -d --name client --network shop --limit-memory 64M $image sleep 1d"
TRIES=100 must 'both services run' '[ $(ctl service ls | tee /dev/stderr | grep -c " 1/1 ") = 2 ]'
must 'a container has seccomp and its memory limit' "ctl exec client.1 sh -c 'uname -m | grep -x aarch64 && grep ^Seccomp:.2 /proc/1/status && grep -x 67108864 /sys/fs/cgroup/memory.max'"
TRIES=10 must 'a container reaches a service by name' 'container_get web/passwd | grep root'
must 'a container reaches another machine' 'container_get 10.99.0.1/hosts | grep arm'
must 'the open port answers a client' 'client_get 8080 | grep root'
must 'a limited port answers its client' 'client_get 8081 | grep root'
must 'a limited port is closed to another client' '! client_get 8082'
must 'the check of the networks passes' 'ctl network check'

[ $faults = 0 ] || tail -n 30 /var/log/daemon.log
echo "--      $faults faults, $(cut -d . -f 1 /proc/uptime) s"
poweroff -f
