#!/bin/busybox sh
# shellcheck shell=sh
# The first process of the machine of check-arm64.sh. Its lines with "result:" are compared.
export PATH=/bin
if [ $# = 0 ]; then # runc cannot leave the kernel's first root file system
	busybox mkdir /new && busybox mount -t tmpfs -o size=90% root /new && busybox cp -a /bin /files /init /new/
	exec busybox switch_root /new /init again
fi
/bin/busybox --install -s /bin
mkdir -p /dev /proc /sys /run /tmp /etc /var/lib /var/log
mount -t devtmpfs dev /dev && mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t cgroup2 cgroup /sys/fs/cgroup
mkdir /dev/pts && mount -t devpts pts /dev/pts
insmod /files/overlay.ko
hostname arm && echo '127.0.0.1 localhost arm' >/etc/hosts && : >/etc/resolv.conf
ip link set lo up && ip address add 10.99.0.11/32 dev lo

# retry COMMAND... repeats a command for five minutes.
retry() {
	end=$(($(date +%s) + 300))
	until "$@" >/tmp/out 2>&1; do
		[ "$(date +%s)" -lt $end ] || { cat /tmp/out && return 1; }
		sleep 3
	done
}
has_output() { ctl service logs --raw probe | grep -B 1 Seccomp:; }

registry 127.0.0.1:5000 probe:latest=/files/image.tar 2>/tmp/registry.log &
ctl daemon &
retry grep serving /tmp/registry.log &&
	retry test -S /run/skep/ctl.sock &&
	ctl swarm init --advertise-addr 10.99.0.11 >/dev/null &&
	echo "result: $(ctl version --format '{{.Server.Version}} {{.Client.Arch}}')" &&
	ctl service create --detach --name probe --network host 127.0.0.1:5000/probe sh -c 'uname -m; grep Seccomp: /proc/self/status; exec sleep 3600' &&
	retry has_output && sed 's/^/result: /' /tmp/out ||
	ctl service ps --no-trunc probe
poweroff -f
