#!/usr/bin/env bash
# check-arm64.sh RELEASE runs a container with the one file for arm64, on an emulated machine that has Debian's kernel, busybox and
# no network card.
. "$(dirname "$0")/check.sh"
. packaging/release/debian.sh

debian_open "$work/apt" arm64
kernel=$(apt-cache "${apt_options[@]}" depends linux-image-cloud-arm64 | sed -n 's/.*Depends: //p' | head -n 1)
debian_unpack "$work/debian" "$kernel" busybox-static

image=$work/image root=$work/root
mkdir -p "$image"/{bin,dev,etc,proc,sys,tmp} "$root"/{bin,files}
cp "$work/debian/bin/busybox" "$image/bin/" && cp "$image/bin/busybox" "$root/bin/"
for name in sh sleep uname grep; do ln -s busybox "$image/bin/$name"; done
echo 'root:x:0:0::/:/bin/sh' >"$image/etc/passwd" && echo 'root:x:0:' >"$image/etc/group"
tar -C "$image" -cf "$root/files/image.tar" .
gzip -dc "$release/ctl_linux_arm64.gz" >"$root/bin/ctl"
GOARCH=arm64 go build -ldflags '-s -w' -o "$root/bin/registry" ./integration/vm/registry
find "$work/debian/lib/modules" -name overlay.ko -exec cp {} "$root/files/" \;
cp packaging/release/arm64-init.sh "$root/init"
chmod 0755 "$root/init" "$root/bin/ctl"
(cd "$root" && find . | cpio --quiet -o -H newc -R 0:0 >"$work/initrd")

# The emulation takes some minutes.
timeout 900 qemu-system-aarch64 -machine virt -cpu cortex-a72 -smp 2 -m 3072 -nodefaults -no-user-config -display none -no-reboot -nic none \
	-device virtio-rng-pci -serial "file:$work/console" -kernel "$work"/debian/boot/vmlinuz-* -initrd "$work/initrd" -append 'console=ttyAMA0 quiet panic=-1' </dev/null ||
	echo "QEMU has ended with $?" >&2
results=$(tr -d '\r' <"$work/console" | sed -n 's/^result: //p')
want=$(printf '%s\n' "$version arm64" 'aarch64' $'Seccomp:\t2')
[ "$results" = "$want" ] || tail -n 60 "$work/console" >&2
same 'a container runs on arm64, with seccomp' "$results" "$want"
