#!/usr/bin/env bash
# check-rebuild.sh RELEASE builds a release again from the current commit, and compares all files. The build has a fresh Debian root, empty caches,
# and another folder, host name, time zone and umask. It needs no private key. Go and the downloaded modules come from this machine.
#
# With KEEP_GOCACHE=1, it also has this machine's compiled packages. That takes minutes, and does not check the compiler's output.
. "$(dirname "$0")/check.sh"
root=$work/root
[ "$(tools/version.sh)" = "$version" ] || die "this clone is at $(tools/version.sh): check out the commit of $version"

packages=make,git,gcc,libc6-dev,pkg-config,ca-certificates
case $(go env GOHOSTARCH) in
amd64) packages+=,gcc-aarch64-linux-gnu ;;
*) packages+=,gcc-x86-64-linux-gnu ;;
esac
mmdebstrap --quiet --variant=apt --include="$packages" --dpkgopt=force-unsafe-io bookworm "$root"
git clone -q --no-local -c advice.detachedHead=false . "$root/srv/again"
for module in . tools/runtime tools/verify tools/restic tools/nfpm; do go mod download -C "$root/srv/again/$module"; done
[ ! -f "$release/skep.signers" ] || cp "$release/skep.signers" "$root/srv/key"
[ -z "${APT_SOURCES-}" ] || cp "$APT_SOURCES" "$root/srv/sources.list"
cp /etc/hosts "$root/etc/"

# The mounts have their own namespace, so that they are gone when the root is deleted.
cat >"$work/build" <<'EOF'
lend() { mkdir -p "$root$2" && mount --bind -o "$3" "$1" "$root$2"; }
lend "$(go env GOROOT)" /opt/go ro
lend "$(go env GOMODCACHE)/cache/download" /srv/modules ro
[ -z "${KEEP_GOCACHE-}" ] || lend "$(go env GOCACHE)" /srv/cache/go-build rw
mount -t proc proc "$root/proc"
hostname again
umask 077
env -i HOME=/root XDG_CACHE_HOME=/srv/cache PATH=/opt/go/bin:/usr/sbin:/usr/bin TZ=Asia/Tokyo GOPROXY=file:///srv/modules ${APT_SOURCES:+APT_SOURCES=/srv/sources.list} \
	chroot "$root" make -C /srv/again --no-print-directory release-files RELEASE=/srv/release PUBLIC_KEY="$([ ! -f "$root/srv/key" ] || echo /srv/key)"
EOF
root=$root unshare --mount --uts bash -eu "$work/build"
if ! diff "$release/SHA256SUMS" "$root/srv/release/SHA256SUMS" >&2; then
	kept=$(mktemp -d "$release.again.XXXXXX")
	mv -T "$root/srv/release" "$kept"
	die "a second build has other bytes. It is in $kept, whose sbom.cdx.json has the sum of each program"
fi
ok 'a second build has the same bytes'
