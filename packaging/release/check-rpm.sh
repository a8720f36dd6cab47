#!/usr/bin/env bash
# check-rpm.sh RELEASE installs, upgrades and erases the rpm for this architecture in an empty root, whose systemctl records its calls.
# The scripts of the package end processes, so they get a process namespace of their own.
[ $$ = 1 ] || exec unshare --mount --net --pid --fork --mount-proc "$0" "$@"
. "$(dirname "$0")/check.sh"
package=$release/skep-${version#v}.$(uname -m).rpm root=$work/root

mkdir -p "$root"/{usr/bin,dev,proc,tmp,etc/default,var/tmp,run/systemd/system,usr/local/{bin,lib/skep}}
ln -s usr/bin "$root/bin"
cp "$(command -v busybox)" "$root/usr/bin/" && chroot "$root" /usr/bin/busybox --install -s /usr/bin
mknod -m 0666 "$root/dev/null" c 1 3
printf 'root:x:0:0::/:/bin/sh\n' >"$root/etc/passwd" && printf 'root:x:0:\n' >"$root/etc/group"
mount -t proc proc "$root/proc"
trap 'umount "$root/proc"; rm -rf --one-file-system "$work"' EXIT
cat >"$root/usr/bin/systemctl" <<'EOF'
#!/bin/sh
echo "$*$([ ! -e /run/skep/stop-containers ] || echo ' and its containers')" >>/calls
[ "$2" != is-active ] || [ -e /active ]
EOF
chmod +x "$root/usr/bin/systemctl"

in_root() { command rpm --root "$root" --dbpath /var/lib/rpm "$@"; }
# calls ARGUMENT... runs rpm and prints the calls of systemctl. The root has no packages, so rpm cannot check dependencies.
calls() {
	: >"$root/calls"
	in_root --nodeps --force-debian "$@" >"$work/said" 2>&1 && ! grep -q 'scriptlet failed' "$work/said" || cat "$work/said"
	cat "$root/calls"
}
lines() { printf '%s\n' "$@"; }
first=$(lines '--no-reload --quiet enable skep.service' daemon-reload 'try-restart skep.service' '--quiet is-active skep.service')
erased=$(lines '--no-reload --quiet disable skep.service' 'stop skep.service and its containers' daemon-reload)

same 'the installation enables the daemon and does not start it' "$(calls --install "$package")" "$first"
same 'the program runs without libraries' "$(chroot "$root" ctl --version)" "ctl version $version"
same 'so does runc' "$(chroot "$root" /usr/lib/skep/runc --version | grep -o '^libseccomp')" libseccomp
same 'the programs are in a folder that SELinux labels bin_t' "$(chroot "$root" realpath /usr/bin/ctl /usr/lib/skep/runc)" "$(lines /usr/libexec/skep/{ctl,runc})"
same 'rpm finds the files as the package lists them' "$(in_root --verify --nodeps skep 2>&1)" ''
same 'only root reads the node and its settings' "$(stat -c %a "$root/var/lib/skep" "$root/etc/default/skep")" "$(lines 700 640)"

mkdir "$root/var/lib/skep/keys" && touch "$root/var/lib/skep/keys/identity.json" "$root/active"
echo 'SKEP_FLAGS=--fips' >"$root/etc/default/skep"
mkdir "$work/later"
cp "$root"/usr/lib/skep/* "$work/later/"
printf '#!/bin/sh\n[ "$3" != version ] || exec echo v99.0.0\nexec %s "$@"\n' "$work/later/ctl" >"$work/ctl" && chmod +x "$work/ctl"
later=$(ARCH=$(go env GOHOSTARCH) CTL=$work/ctl COMPRESSION=gzip:1 packaging/rpm.sh "$work/later" "$NFPM" "$work")
same 'an upgrade restarts the daemon and stops no container' "$(calls --upgrade "$later")" "$(tail -n 3 <<<"$first")"
same 'it replaces the package' "$(in_root --query --queryformat '%{VERSION}\n' skep)" 99.0.0
same 'it keeps the settings' "$(cat "$root/etc/default/skep")" SKEP_FLAGS=--fips

# Debian's busybox lacks this program of coreutils.
{ echo /usr/bin/install && ldd /usr/bin/install | grep -o '/[^ ]*'; } | xargs cp --dereference --parents -t "$root"
same 'erasing stops the daemon and its containers' "$(calls --erase skep)" "$erased"
same 'it leaves only the node and the changed settings' "$(cd "$root" && find etc usr var \( -path '*skep*' -o -name '*ctl*' \) ! -path 'usr/local/*' ! -name systemctl ! -lname '*busybox' | sort)" \
	"$(lines etc/default/skep.rpmsave var/lib/skep var/lib/skep/keys var/lib/skep/keys/identity.json)"

# What "ctl install" leaves on a host.
mv "$root/etc/default/skep"{.rpmsave,}
echo program >"$root/usr/local/bin/ctl"
chroot "$root" sha256sum /usr/local/bin/ctl >"$root/usr/local/lib/skep/installed"
same 'after "ctl install", the package restarts the daemon' "$(calls --install "$package")" "$first"
same 'it removes the one file, and keeps its settings' "$(find "$root/usr/local" -type f; cat "$root/etc/default/skep")" SKEP_FLAGS=--fips
