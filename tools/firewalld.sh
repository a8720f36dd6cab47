#!/usr/bin/env bash
# firewalld.sh DIR creates a root directory of Debian 13 with firewalld 2.3, as root. Debian 12 has firewalld 1.3.
set -euo pipefail
rm -rf --one-file-system "$1"
mkdir -p "${1%/*}"
mmdebstrap --variant=essential --include=firewalld,dbus,iptables,netbase --dpkgopt=force-unsafe-io \
	--dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/doc/*' trixie "$1"
