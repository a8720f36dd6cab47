#!/usr/bin/env bash
# old-nft.sh DIR unpacks nftables 0.9.8 of Debian 11, the oldest version that Skep supports. DIR/nft runs it. It installs nothing.
# The other libraries come from this machine's package nftables.
set -euo pipefail
[ "$(dpkg --print-architecture)" = amd64 ] || { echo "$0 has only the packages for amd64" >&2 && exit 1; }
rm -rf --one-file-system "$1"
mkdir -p "$1"
cd "$1"
while read -r sum package; do
	# Debian moves the packages of a release to its archive when the support ends.
	for host in deb.debian.org archive.debian.org; do
		! /usr/lib/apt/apt-helper -qq -o APT::Sandbox::User=root download-file "http://$host/debian/pool/main/$package" package.deb "SHA256:$sum" || break
	done
	sha256sum --check --quiet <<<"$sum  package.deb"
	dpkg-deb -x package.deb .
	rm package.deb
done <<'END'
a00b1bba3985c4a94c85d21e1cc25ced077456c7b1aef567e0892c149e1e5a68 n/nftables/nftables_0.9.8-3.1+deb11u2_amd64.deb
5e1ee33354c08401f2b88ffb9544fc57385eaf3a63623f54def0adf9a9f93ab0 n/nftables/libnftables1_0.9.8-3.1+deb11u2_amd64.deb
04da1ce7c71a3b1f3b52a2315e844dda6f7130db0857262d79d983182e86ccd7 libn/libnftnl/libnftnl11_1.1.9-1_amd64.deb
END
cat >nft.new <<'END'
#!/bin/sh
LD_LIBRARY_PATH=${0%/*}/usr/lib/x86_64-linux-gnu exec "${0%/*}/usr/sbin/nft" "$@"
END
chmod 0755 nft.new
./nft.new --version
mv nft.new nft
