# shellcheck shell=bash
# This file has the versions of the C libraries in the static runc of a release, and functions that download files of Debian 12
# without a change of this machine. APT_SOURCES names another sources.list, such as one of snapshot.debian.org.

GLIBC=2.36-9+deb12u15
LIBSECCOMP=2.5.4-1+deb12u1
# Only the headers are used, so this is the version of the point release. The next security update would remove a newer one.
LINUX=6.1.176-1

# debian_open DIR ARCH reads the lists of packages for an architecture into a new directory.
debian_open() {
	mkdir -p "$1/lists/partial" "$1/cache"
	: >"$1/status"
	if [ -n "${APT_SOURCES-}" ]; then
		cp "$APT_SOURCES" "$1/sources.list"
	else
		local key='[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]' kind
		for kind in deb deb-src; do
			echo "$kind $key http://deb.debian.org/debian bookworm main"
			echo "$kind $key http://deb.debian.org/debian-security bookworm-security main"
		done >"$1/sources.list"
	fi
	apt_options=(-o "Dir::Etc::sourcelist=$1/sources.list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$1/lists" -o "Dir::State::status=$1/status"
		-o "Dir::Cache=$1/cache" -o "APT::Architecture=$2" -o "APT::Architectures=$2" -o "APT::Sandbox::User=$(id -un)" -o Acquire::Languages=none)
	apt-get "${apt_options[@]}" -qq update --error-on=any
}

# debian_get DIR COMMAND... runs "apt-get download" or "apt-get source" in a directory.
debian_get() { (mkdir -p "$1" && cd "$1" && apt-get "${apt_options[@]}" -qq "${@:2}"); }

# debian_unpack DIR PACKAGE[=VERSION]... unpacks packages into a directory.
debian_unpack() {
	local file
	debian_get "$1" download "${@:2}" || return
	for file in "$1"/*.deb; do
		dpkg-deb -x "$file" "$1" && rm "$file" || return
	done
}
