# shellcheck shell=bash
# deb.sh and rpm.sh read this file. It takes their arguments BIN NFPM OUT, and stages the files that both packages have.
#
# Variables for a release:
#   ARCH      the architecture of the programs in BIN, as Go names it
#   CTL       a ctl of the same version that runs on this machine
#   LICENSES  the licenses of the code in the programs
[ $# = 3 ] || { echo "usage: ${0##*/} BIN NFPM OUT" >&2; exit 2; }
bin=$(realpath "$1") nfpm=$(realpath "$2") out=$(realpath "$3")
cd "$(dirname "$0")/.." || exit

export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --no-show-signature --format=%ct)}
# A daemon that runs here has no say in what is packed.
ctl() { "${CTL:-$bin/ctl}" --host unix:///nonexistent "$@" 2>/dev/null; }
VERSION=$(packaging/package-version.sh "$(ctl version --format '{{.Client.Version}}')" "$SOURCE_DATE_EPOCH")
[ -n "${CTL-}" ] || ARCH=$(ctl version --format '{{.Client.Arch}}')

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/tree
export VERSION ARCH DEFAULT=$work/default SCRIPTS=$work/scripts
put() { install -D -m "$1" "$2" "$tree/$3"; }
zip() { install -d "$(dirname "$tree/$1")" && gzip -9n >"$tree/$1"; }
text() { install -d "$(dirname "$tree/$1")" && cat >"$tree/$1"; }
umask 022

# The daemon looks for its tools beside itself.
for program in ctl containerd containerd-shim-runc-v2 runc skep-verify skep-restic; do
	put 0755 "$bin/$program" "usr/lib/skep/$program"
done
install -d "$tree/usr/bin" && ln -s ../lib/skep/ctl "$tree/usr/bin/ctl"
put 0644 packaging/skep.service usr/lib/systemd/system/skep.service
install -m 0644 packaging/deb/default "$DEFAULT"

ctl man "$work/man"
for page in "$work"/man/man*/*; do
	zip "usr/share/man${page#"$work/man"}.gz" <"$page"
done
ctl completion bash | text usr/share/bash-completion/completions/ctl
ctl completion fish | text usr/share/fish/vendor_completions.d/ctl.fish
zip usr/share/doc/skep/changelog.gz <CHANGELOG.md

# pack FORMAT NAME writes the package and prints its path. In its scripts, a file replaces the line "# include FILE".
pack() {
	mkdir "$SCRIPTS"
	for script in postinst prerm postrm; do
		awk '/^# include / { if (system("cat " $3)) exit 1; next } { print; fflush() }' "packaging/$1/$script" >"$SCRIPTS/$script"
	done
	find "$work" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
	"$nfpm" packaging/nfpm.yaml "$tree" "$out/$2"
	echo "$out/$2"
}
