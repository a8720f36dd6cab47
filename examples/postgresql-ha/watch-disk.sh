# Runs a member of etcd or PostgreSQL, and kills all processes of the container if the disk of the member hangs.
# Patroni would otherwise keep renewing its lock, and etcd would keep serving an outdated lock.
limit=60 # seconds for one write; twice Linux's default timeout for a disk request

# Prints a line whenever the disk has answered. An error, such as a full disk, is an answer too.
probe() {
	while sleep 2; do
		dd if=/dev/zero of=/data/disk-probe bs=4k count=1 conv=notrunc,fdatasync status=none
		echo
	done
}

# Uses only commands that are built into bash, because the image can be on the same disk. It counts its own seconds,
# so a pause of the container or of the host does not look like a hung disk.
kill_on_silence() {
	local silent=0
	while ((silent < limit)); do
		read -r -t 1
		case $? in
		0) silent=0 ;;
		1) return ;; # the probe has ended
		*) silent=$((silent + 1)) ;;
		esac
	done
	echo "the disk has not finished a write for $limit s; killing this member" >&2 & # the output can hang too
	read -r -t 1
	kill -KILL -1
}

probe | kill_on_silence &
exec "$@"
