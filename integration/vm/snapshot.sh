#!/bin/bash
# package.sh includes this file. It kills and stops the daemon while the snapshot of a volume has frozen a container.
# The last pass over a tmpfs reads all files again, so the pause is long enough to be seen.
snapshot_data=/var/lib/skep/volumes/db/_data
snapshot_shell='writer=$(pgrep -fx "sleep 2345678") && group=/sys/fs/cgroup$(cut -d: -f3 /proc/$writer/cgroup) || exit 1
daemon=$(systemctl show -P MainPID skep)
frozen() { local state; read -r state <$group/cgroup.freeze; [ "$state" = 1 ]; }
freezer() { pgrep -f "^/proc/self/exe freeze-containers "; }
job() { ctl service create -q "${@:2}" --name $1 --mode replicated-job --restart-condition none --network host \
	--mount source=db,target=/data,volume-snapshot=freeze,volume-snapshot-max-pause=10s alpine grep -x row /data/table; }
# catch JOB stops the daemon in the pause of a new job.
catch() {
	job $1 -d </dev/null >/tmp/snapshot.log 2>&1 &
	until frozen; do [ $SECONDS -lt 120 ] || { cat /tmp/snapshot.log; ctl service ps --no-trunc $1; return 1; }; sleep 0.01; done
	trap "kill -CONT $daemon 2>/dev/null" EXIT
	kill -STOP $daemon
	until grep -qx "frozen 1" $group/cgroup.events; do frozen || { echo "the pause was missed"; return 1; }; done
}
thaws_within() { local end=$((SECONDS + $1)); while frozen; do [ $SECONDS -le $end ] || return 1; sleep 0.1; done; }
'
snapshot_clean() { # snapshot_clean JOB
	until_vm 'the daemon answers, and the job is removed' "ctl service rm $1" 300
	until_vm 'no snapshot is left' "! find $snapshot_data/../snapshots /run/skep/frozen /run/skep/volume-snapshots -mindepth 1 | grep ." 300
}

must 'a service writes to a pinned volume' "mkdir -p $snapshot_data && mount -t tmpfs tmpfs $snapshot_data &&
	echo row >$snapshot_data/table && head -c 64M /dev/zero | split -b 256K - $snapshot_data/ &&
	ctl service create -q --name db --network host --update-monitor 1s --stop-grace-period 1s --mount source=db,target=/data,volume-opt=pin=true alpine sleep 2345678"
was=$(vm 'pgrep -fx "sleep 2345678"')
must 'a job reads its snapshot' "$snapshot_shell job reads && ! frozen"
snapshot_clean reads
must 'a frozen container continues when the daemon is killed' "$snapshot_shell catch killed && kill -KILL \$daemon && thaws_within 3"
snapshot_clean killed
must 'it continues at the limit while the daemon is stopped' "$snapshot_shell catch stopped && thaws_within 11"
until_vm 'that snapshot is refused' 'ctl service ps --no-trunc stopped | grep -e --max-pause'
snapshot_clean stopped
must 'the unit thaws it when both processes are killed' "$snapshot_shell catch both && kill -KILL \$(freezer) && frozen && kill -KILL \$daemon &&
	systemctl stop skep && ! frozen"
must 'the daemon starts again' 'systemctl start skep'
snapshot_clean both
must 'the service still has its first container' "[ \"\$(pgrep -fx 'sleep 2345678')\" = '$was' ] && ctl service rm db"
until_vm 'its volume is removed' "! pgrep -fx 'sleep 2345678' && { umount $snapshot_data; ctl volume rm db; }" 300
