#!/usr/bin/env bash
# runc.sh ARCH LIBRARIES FILE builds a static runc for amd64 or arm64, in the Go module of the current folder. LIBRARIES has the
# files of Debian's libc6-dev, libseccomp-dev and linux-libc-dev for that architecture; "/" takes those of this machine.
set -euo pipefail
case $#:${1-} in
3:amd64) triplet=x86_64-linux-gnu ;;
3:arm64) triplet=aarch64-linux-gnu ;;
*) echo 'usage: runc.sh amd64|arm64 LIBRARIES FILE' >&2 && exit 2 ;;
esac
root=$(realpath "$2")
root=${root%/} lib=${root%/}/usr/lib/$triplet

# A cross compiler has its own glibc, which it prefers to that of --sysroot. The build IDs would depend on these paths.
GOOS=linux GOARCH=$1 GOFIPS140=off CGO_ENABLED=1 CC=$triplet-gcc PKG_CONFIG_PATH='' PKG_CONFIG_LIBDIR=$lib/pkgconfig PKG_CONFIG_SYSROOT_DIR=$root \
	CGO_CPPFLAGS="--sysroot=$root/ -isystem $root/usr/include/$triplet -isystem $root/usr/include" CGO_CFLAGS='-O2 -g' \
	CGO_LDFLAGS="--sysroot=$root/ -B$lib -L$lib -static" \
	go build -trimpath -buildvcs=false -tags seccomp,netgo,osusergo -o "$3" \
	-ldflags '-s -w -buildid= -linkmode external -extldflags -Wl,--build-id=none' github.com/opencontainers/runc
