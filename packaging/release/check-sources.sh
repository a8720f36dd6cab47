#!/usr/bin/env bash
# check-sources.sh RELEASE checks that runc-sources.tar.gz has the sources of the C libraries in the bill of materials, and that it
# builds a static runc without a download.
. "$(dirname "$0")/check.sh"
tar -C "$work" -xzf "$release/runc-sources.tar.gz"
cd "$work/runc-sources"

for file in debian/*.dsc; do
	name=$(basename "$file" .dsc)
	dpkg-source -q -x "$file" "$work/$name" 2>"$work/said" >/dev/null || die "$(<"$work/said")"
	unpacked+=("${name/_/@}")
done
same 'the sources are those of the bill' "$(printf '%s\n' "${unpacked[@]}")" "$(sed -n 's|.*"purl": "pkg:deb/debian/\(.*\)?.*|\1|p' "$release/sbom.cdx.json" | sed 's/%2B/+/')"

(cd runc && GOPROXY=off GOMODCACHE=$work/empty ../runc.sh "$(go env GOHOSTARCH)" / "$work/built/runc")
same 'they build a runc that needs no library' "$(unshare --map-root-user --net chroot "$work/built" /runc --version | grep -o '^libseccomp')" libseccomp
