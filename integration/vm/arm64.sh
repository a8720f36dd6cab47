#!/bin/bash
# arm64.sh DIR runs containers with networks on an emulated arm64 machine, which has the kernel and nftables of Debian 12, and busybox.
# DIR has the one file ctl, or a plain ctl and its runtime. The checks are in arm64-init.sh. Run it as root, in the sources.
set -euo pipefail
. packaging/release/debian.sh
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
image=$work/image root=$work/root

mmdebstrap --quiet --variant=extract --architectures=arm64 --include=nftables,iproute2,busybox-static bookworm "$root"
debian_open "$work/apt" arm64
debian_unpack "$work/kernel" "$(apt-cache "${apt_options[@]}" depends linux-image-cloud-arm64 | sed -n 's/.*Depends: //p' | head -n 1)"
cp -a "$work/kernel/lib/modules" "$root/lib/"
depmod -b "$root" "$(ls "$root/lib/modules")"

mkdir -p "$image"/{bin,dev,etc,proc,sys,tmp} "$root"/{busybox,dev,opt,proc,run,sys,tmp}
cp "$root/bin/busybox" "$image/bin/"
for name in sh sleep uname grep httpd wget cat timeout; do ln -s busybox "$image/bin/$name"; done
echo 'root:x:0:0::/:/bin/sh' >"$image/etc/passwd" && echo 'root:x:0:' >"$image/etc/group"
tar -C "$image" -cf "$root/image.tar" .
install "$1"/* "$root/opt/"
GOARCH=arm64 go build -ldflags '-s -w' -o "$root/opt/registry" ./integration/vm/registry
install integration/vm/arm64-init.sh "$root/init"
mke2fs -q -t ext4 -d "$root" "$work/disk" 2G >/dev/null

timeout 1800 qemu-system-aarch64 -machine virt -cpu cortex-a72 -smp 1 -m 2048 -nodefaults -no-user-config -display none -no-reboot -nic none \
	-device virtio-rng-pci -drive "file=$work/disk,format=raw,if=none,id=disk,cache=unsafe" -device nvme,drive=disk,serial=arm -serial "file:$work/console" \
	-kernel "$work"/kernel/boot/vmlinuz-* -append 'root=/dev/nvme0n1 rootwait rw init=/init console=ttyAMA0 quiet oops=panic panic=-1' </dev/null ||
	echo "QEMU has ended with $?" >&2
# The console also has the report of a kernel that has panicked.
tr -cd '[:print:]\n' <"$work/console"
grep -aq '^--      0 faults' "$work/console"
