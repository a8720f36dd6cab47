#!/usr/bin/env bash
# build.sh VERSION PUBLIC_KEY OUT writes all files of a release except its signature into the folder OUT. release.sh calls it in a
# new clone, with CACHE, NFPM, RUNTIME_TAGS, SHIM_TAGS, RESTIC_TAGS, FIPS and CLIENT_SYSTEMS from the Makefile. PUBLIC_KEY is empty for a release without a signature.
set -euo pipefail
version=$1 key=$2 out=$3
here=$PWD/packaging/release
. packaging/release/debian.sh
url=https://github.com/skep-project/skep/releases/download/$version
arches=(amd64 arm64)
runtime=(containerd containerd-shim-runc-v2 runc skep-verify skep-restic)

# No setting of this machine may change a byte.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct) GOTOOLCHAIN=go$(sed -n 's/^go //p' go.mod)
export SOURCE_DATE_EPOCH GOTOOLCHAIN LC_ALL=C TZ=UTC GOFLAGS='-trimpath -buildvcs=false' GOWORK=off GOAMD64=v1 GOARM64=v8.0 CGO_ENABLED=0 GOFIPS140=off
unset GOOS GOARCH GOEXPERIMENT GZIP TAR_OPTIONS COMPRESSION
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
step() { echo "release: $*"; }

# fill prints a file with the values of this release.
fill() { sed "s|@VERSION@|$version|g; s|@NUMBER@|${version#v}|g; s|@URL@|$url|g; s|@KEY@|$key|g; s|@COMMIT@|$(git rev-parse HEAD)|g" "$here/$1"; }

libraries=$CACHE/libraries-$(sha256sum <"$here/debian.sh" | cut -c1-16)
get_libraries() {
	local arch next=$work/libraries
	for arch in "${arches[@]}"; do
		debian_open "$work/apt-$arch" "$arch" || return
		debian_unpack "$next/$arch" {libc6,libc6-dev}="$GLIBC" {libseccomp2,libseccomp-dev}="$LIBSECCOMP" linux-libc-dev="$LINUX" || return
	done
	debian_get "$next/sources" source --download-only glibc="$GLIBC" libseccomp="$LIBSECCOMP" || return
	mkdir -p "$CACHE" && rm -rf "$libraries.new" && mv "$next" "$libraries.new" && mv -T "$libraries.new" "$libraries"
}
if [ ! -d "$libraries" ]; then
	step 'downloading glibc and libseccomp'
	get_libraries || { echo 'release: no C libraries; if Debian has replaced a version, see "The C libraries" in docs/dev/release.md' >&2 && exit 1; }
fi

# Go's own build ID is a sum of all compiled packages, which can vary in bytes that the linker drops. That of ctl names the
# commit, because macOS needs a UUID. The runtime has none: if its bytes change, an upgrade restarts containerd.
runtime_flags='-s -w -buildid='

# build_ctl SYSTEM ARCH FILE
build_ctl() {
	local variable=github.com/skep-project/skep/internal/version
	GOOS=$1 GOARCH=$2 GOFIPS140=$FIPS go build -buildvcs=true -ldflags "-s -w -buildid=$(git rev-parse HEAD)-$1-$2 -X '$variable.ReleaseKey=$key'" -o "$3" ./cmd/ctl
	grep -qF "$key" "$3" || { echo "release: the program lacks the key: the linker has not found $variable.ReleaseKey" >&2 && exit 1; }
}

for arch in "${arches[@]}"; do
	step "building for $arch"
	bin=$work/$arch
	build_ctl linux "$arch" "$bin/ctl"
	GOARCH=$arch GOFIPS140=$FIPS go build -C tools/runtime -ldflags "$runtime_flags" -tags "$RUNTIME_TAGS" -o "$bin/" github.com/containerd/containerd/v2/cmd/containerd
	GOARCH=$arch GOFIPS140=$FIPS go build -C tools/runtime -ldflags "$runtime_flags" -tags "$RUNTIME_TAGS $SHIM_TAGS" -o "$bin/" github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2
	(cd tools/runtime && "$here/runc.sh" "$arch" "$libraries/$arch" "$bin/runc")
	GOARCH=$arch GOFIPS140=$FIPS go build -C tools/verify -ldflags "$runtime_flags" -o "$bin/skep-verify" .
	GOARCH=$arch GOFIPS140=$FIPS go build -C tools/restic -ldflags "$runtime_flags" -tags "$RESTIC_TAGS" -o "$bin/skep-restic" github.com/restic/restic/cmd/restic
	go run -C tools/release . "$bin/runtime.zip" "${runtime[@]/#/$bin/}"
	cat "$bin/ctl" "$bin/runtime.zip" | gzip -n >"$out/ctl_linux_$arch.gz"
done
native=$work/$(go env GOHOSTARCH)/ctl
built=$("$native" --version)
[ "$built" = "ctl version $version" ] || { echo "release: the program says \"$built\", want $version" >&2 && exit 1; }

# The clients are not compressed, so that their users can compare the sum of the file that they run.
programs=()
for target in $CLIENT_SYSTEMS; do
	step "building for $target"
	system=${target%/*} arch=${target#*/}
	programs+=("$out/ctl_${system}_$arch$(GOOS=$system go env GOEXE)")
	build_ctl "$system" "$arch" "${programs[-1]}"
done

step 'listing materials and licenses'
for arch in "${arches[@]}"; do programs+=("$work/$arch/ctl" "${runtime[@]/#/$work/$arch/}"); done
go run -C tools/release ./materials -version "$version" -bill "$out/sbom.cdx.json" -licenses "$work/modules.txt" \
	-debian "glibc=$GLIBC libseccomp=$LIBSECCOMP" "${programs[@]}"
section() { printf '\n======== %s\n\n' "$1" && cat "$2"; }
{
	fill licenses.txt
	section Skep LICENSE
	section Go "$(go env GOROOT)/LICENSE"
	section glibc "$libraries/amd64/usr/share/doc/libc6/copyright"
	section libseccomp "$libraries/amd64/usr/share/doc/libseccomp2/copyright"
	section 'glibc and libseccomp: LGPL 2.1' /usr/share/common-licenses/LGPL-2.1
	cat "$work/modules.txt"
} >"$out/LICENSES.txt"

# The LGPL wants the sources of the libraries, and what a user needs to link runc with changed ones.
step 'packing the sources of runc and its libraries'
sources=$work/runc-sources
mkdir -p "$sources/runc"
cp -r "$libraries/sources" "$sources/debian"
cp "$here/runc.sh" "$sources/"
fill sources.md >"$sources/README.md"
cp tools/runtime/go.{mod,sum} "$sources/runc/"
(cd "$sources/runc" && go mod edit -droptool=github.com/containerd/containerd/v2/cmd/{containerd,containerd-shim-runc-v2,ctr} && go mod vendor)
tar -C "$work" --format=gnu --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -c runc-sources |
	gzip -n >"$out/runc-sources.tar.gz"

# The names have the version's "-" in place of the packages' "~", which GitHub would replace.
for arch in "${arches[@]}"; do
	step "packing for $arch"
	export ARCH=$arch CTL=$native LICENSES=$out/LICENSES.txt
	deb=$(packaging/deb.sh "$work/$arch" "$NFPM" "$work")
	rpm=$(packaging/rpm.sh "$work/$arch" "$NFPM" "$work")
	mv "$deb" "$out/skep_${version#v}_$arch.deb"
	mv "$rpm" "$out/skep-${version#v}.${rpm##*-1.}"
done

echo "$version" >"$out/VERSION"
fill install.sh >"$out/install.sh"
fill page.md >"$out/README.md"
if [ -n "$key" ]; then
	echo "release@skep namespaces=\"skep-release\" $key" >"$out/skep.signers"
else
	sed -i '2a **This release has no signature. Do not publish it.** `sh install.sh --unsigned` installs it from its folder.\n' "$out/README.md"
fi
(cd "$out" && sha256sum -- *) >"$work/SHA256SUMS"
cp "$work/SHA256SUMS" "$out/"
