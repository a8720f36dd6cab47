#!/bin/sh
# Installs Skep on this host, after it has checked the signature of the release. "sh install.sh --help" lists the options.
#
# The braces make the script one command, so that no part of an incomplete download runs.
{
	set -eu

	published='@URL@' own_version='@VERSION@'
	from=$published
	keys='@KEY@'
	installed=/usr/local/bin/ctl
	[ ! -e /opt/lib/skep/installed ] || installed=/opt/bin/ctl # the place on a host whose /usr/local is read-only
	# Limits in MiB, for the program and for the other files. A larger file is refused.
	max_program=1024 max_text=1

	say() { printf 'install.sh: %s\n' "$*" >&2; }
	die() { say "$@" && exit 1; }
	misuse() { say "$*; \"sh install.sh --help\" lists the options" && exit 2; }
	has() { command -v "$1" >/dev/null 2>&1; }

	usage() {
		cat <<'EOF'
usage: sh install.sh [OPTION...]

Checks a release of Skep, and runs its "ctl install" as root.

  --from DIR|URL  the release; default: the folder of this script if it has the
                  program, or else the address at which the release is published
  --key FILE      accept the public SSH keys in FILE, in place of the built-in key
  --unsigned      check only the sums, not the signature
  --previous      also install a version that is older than the installed one
  --no-start      do not start or restart the daemon now
  --force         upgrade a manager although its swarm or one of the nodes is older than the previous release
EOF
	}

	read_options() {
		chosen='' unsigned='' previous='' no_start='' force=''
		while [ $# -gt 0 ]; do
			case $1 in
			--from=* | --key=*) option=$1 && shift && set -- "${option%%=*}" "${option#*=}" "$@" && continue ;;
			--from | --key) [ -n "${2-}" ] || misuse "$1 needs a value" ;;
			esac
			case $1 in
			--from) from=${2%/} chosen=yes && shift ;;
			--key) read_keys "$2" && shift ;;
			--unsigned) unsigned=yes ;;
			--previous) previous=yes ;;
			--no-start) no_start=--no-start ;;
			--force) force=--force ;;
			-h | --help) usage && exit ;;
			*) misuse "there is no option $1" ;;
			esac
			shift
		done
	}

	# read_keys FILE takes public keys, or a list of signers such as skep.signers. It refuses other names and options, such as
	# valid-before, because ignoring one would trust a key more than the file does.
	read_keys() {
		[ -r "$1" ] || die "cannot read the key $1"
		# tr removes what editors of Windows add.
		keys=$(LC_ALL=C tr -d '\000\r\357\273\277\376\377' <"$1" | LC_ALL=C awk '
			NF == 0 || $1 ~ /^#/ { next }
			{ at = $1 != "release@skep" ? 1 : $2 == "namespaces=\"skep-release\"" ? 3 : 2 }
			$at !~ "^(ssh|ecdsa|sk)-[a-z0-9@.-]+$" || $(at + 1) !~ "^AAAA[A-Za-z0-9+/=]+$" { refused = NR; exit }
			{ keys = keys $at " " $(at + 1) "\n" }
			END { printf "%s", refused ? refused : keys; exit refused > 0 }') ||
			die "$1, line $keys: want a public SSH key such as \"ssh-ed25519 AAAA...\", with at most release@skep and its namespace before it"
		[ -n "$keys" ] || die "$1 has no public SSH key: want a line such as \"ssh-ed25519 AAAA...\""
	}

	choose_program() {
		case "$(uname -s) $(uname -m)" in
		'Linux x86_64' | 'Linux amd64') program=ctl_linux_amd64 ;;
		'Linux aarch64' | 'Linux arm64') program=ctl_linux_arm64 ;;
		*) die "there is no program for $(uname -s) on $(uname -m): want Linux on x86_64 or aarch64" ;;
		esac
		# In a pipe, $0 is the shell.
		if [ -z "$chosen" ] && [ "${0##*/}" = install.sh ] && [ -f "$(dirname "$0")/$program.gz" ]; then
			from=$(dirname "$0")
		fi
	}

	# make_dir makes a private directory in which a program can run. Many hosts mount /tmp with noexec.
	make_dir() {
		for parent in "${TMPDIR:-/tmp}" /var/tmp "${HOME:-/root}"; do
			dir=$(mktemp -d "$parent/skep.XXXXXX" 2>/dev/null) || continue
			if echo '#!/bin/sh' >"$dir/probe" && chmod 700 "$dir/probe" && "$dir/probe" 2>/dev/null; then
				trap 'rm -rf "$dir"' EXIT
				trap 'exit 1' HUP INT TERM
				return
			fi
			rm -rf "$dir"
		done
		die "no program can run in ${TMPDIR:-/tmp}, /var/tmp or the home directory: set TMPDIR to another directory"
	}

	# download FILE MIB copies a file of the release, and stops writing when that is larger than MIB.
	download() (
		trap '' XFSZ
		ulimit -f $(($2 * 2048 + 1)) 2>/dev/null || true # in blocks of 512 bytes; it fails if the limit is already lower
		case $from in
		http://* | https://*)
			if has curl; then
				curl -fsSL --retry 2 --connect-timeout 30 --speed-limit 1 --speed-time 60 -o "$dir/$1" "$from/$1"
			elif has wget; then
				wget -q -O "$dir/$1" "$from/$1" # with -T, the wget of Debian's busybox crashes
			else
				die "this host has neither curl nor wget: install one, or copy the release here and use --from DIR"
			fi
			;;
		*) cat <"$from/$1" >"$dir/$1" ;;
		esac
	)

	# get FILE MIB [HINT] is download with its errors.
	get() {
		: >"$dir/$1"
		failed='' && download "$1" "$2" || failed=yes
		[ "$(wc -c <"$dir/$1")" -le $(($2 * 1048576)) ] || die "$1 has more than $2 MiB; nothing was installed"
		[ -z "$failed" ] || die "cannot get $1 from $(echo "$from" | sed 's|//[^/]*@|//|')${3-}" # without a password
	}

	check_signature() {
		[ -n "$keys" ] || die 'this script is from a release without a signature; use --unsigned if you trust it, or --key FILE'
		has ssh-keygen || die 'the check of the signature needs ssh-keygen: install the package openssh-client or openssh'
		get SHA256SUMS.sig $max_text '; copy it with the other files, or use --unsigned if the release has no signature and you trust it'
		echo "$keys" | sed 's/^/release@skep /' >"$dir/signers"
		answer=$(ssh-keygen -Y verify -f "$dir/signers" -I release@skep -n skep-release -s "$dir/SHA256SUMS.sig" <"$dir/SHA256SUMS" 2>&1) && return
		case $answer in
		*'option -- Y'*) die 'the check of the signature needs OpenSSH 8.1 or later: check the release on another host, copy it here and use --unsigned' ;;
		*FIPS*) ;;
		*'Could not verify signature'*) die "SHA256SUMS is changed, or is signed with another key; nothing was installed. ssh-keygen says: $answer" ;;
		esac
		die "ssh-keygen cannot check the signature here: check the release on another host, copy it here and use --unsigned. It says: $answer"
	}

	# get_listed FILE MIB copies a file and compares it with SHA256SUMS.
	get_listed() {
		get "$1" "$2"
		sum=$(sha256sum <"$dir/$1")
		grep -Fqx "${sum%% *}  $1" "$dir/SHA256SUMS" || die "$1 is incomplete or changed: its sum is not that in SHA256SUMS; nothing was installed"
	}

	# is_older A B succeeds if both are semantic versions, and A comes before B.
	is_older() {
		LC_ALL=C awk -v a="$1" -v b="$2" '
			# key returns a text that sorts as the version does.
			function key(version,  parts, n, i, text) {
				sub(/^v/, "", version); sub(/\+.*/, "", version)
				if (!sub(/-/, ".", version)) version = version ".~"
				n = split(version, parts, ".")
				for (i = 1; i <= n; i++) text = text " " (parts[i] ~ /^[0-9]+$/ ? sprintf("!%03d", length(parts[i])) : "") parts[i]
				return text
			}
			BEGIN { form = "^v[0-9]+[.][0-9]+[.][0-9]+"; exit !(a ~ form && b ~ form && key(a) < key(b)) }'
	}

	# An old release has a valid signature too, so a mirror could offer one with known faults.
	check_version() {
		get_listed VERSION $max_text
		version=$(cat "$dir/VERSION")
		if [ "$from" = "$published" ] && [ "$version" != "$own_version" ]; then
			die "$from has the version $version, want $own_version; nothing was installed"
		fi
		present=$("$installed" --version 2>/dev/null </dev/null) || present=''
		present=${present#ctl version }
		if [ -z "$previous" ] && is_older "$version" "$present"; then
			die "$version is older than the installed $present; use --previous to install it all the same"
		fi
	}

	read_options "$@"
	choose_program
	sudo=''
	if [ "$(id -u)" != 0 ]; then
		has sudo || die 'only root can install Skep, and this host has no sudo: run the script as root'
		sudo=sudo
	fi
	make_dir
	get SHA256SUMS $max_text
	if [ -n "$unsigned" ]; then say 'the signature is not checked'; else check_signature; fi
	check_version
	say "getting Skep $version"
	get_listed "$program.gz" $max_program
	gzip -dc <"$dir/$program.gz" >"$dir/ctl" || die "cannot unpack the program in $dir: set TMPDIR to a directory with 200 MB free"
	chmod 755 "$dir/ctl"
	$sudo "$dir/ctl" install $no_start $force </dev/null
}
