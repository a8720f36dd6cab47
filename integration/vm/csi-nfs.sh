#!/bin/bash
# csi-nfs.sh A B tests cluster volumes with the public csi-driver-nfs on the new machines A and B. A is the manager and the file
# server. It prints "ok" or "NOT OK" for each check, and exits with the number of failed checks (at most 99).
# "machine.sh net up" must have run with SKEP_CSI_NFS: the absolute path of a tar archive with the files of the driver's image.
cd "$(dirname "$(realpath "$0")")"; a=${1:-2} b=${2:-3}
[ -n "${SKEP_CSI_NFS-}" ] || { echo '--      skipped csi-driver-nfs: SKEP_CSI_NFS is not set'; exit; }
. ./checks.sh
export CPU=${CPU:-Westmere} # two such machines are emulated twice as fast on two busy CPUs
T=300 driver=nfs.csi.k8s.io
create="ctl volume create --driver $driver --opt server=10.99.0.1$a --mount-option nfsvers=4.1"
mounted="grep ' /var/lib/skep/csi/.* nfs4 ' /proc/1/mounts"
rows='/srv/nfs/skep-*/rows'
# writes_on N: the last row is a new one of machine N.
writes_on() {
	local before; before=$(n=$a vm "cat $rows 2>/dev/null | wc -l")
	n=$a until_vm "the writer adds rows on vm$1" "[ \$(cat $rows | wc -l) -gt $before ] && tail -n 1 $rows | grep -x vm$1" 400
}
move_to_b() { n=$a must "an update moves the writer to vm$b" "ctl node update --availability active vm$b && ctl service update -q --constraint-add node.hostname==vm$b db &&
	ctl service update -q --constraint-rm node.hostname==vm$b db"; writes_on "$b"; }

start_new "$a" "$b" || exit 99
echo "--      booted in $SECONDS s"
for n in "$a" "$b"; do
	must "vm$n installs and starts" 'apt-get install -y --no-install-recommends /root/skep.deb </dev/null && systemctl start skep'
done
n=$a
# The server recalls what a dead client holds only after the lease.
must 'creates a swarm and a file server' "ctl swarm init --advertise-addr 10.99.0.1$a && mkdir -p /srv/nfs /etc/nfs.conf.d &&
	echo '/srv/nfs 10.99.0.0/24(rw,no_subtree_check,no_root_squash)' >/etc/exports &&
	printf '[nfsd]\nlease-time=10\ngrace-time=10\n' >/etc/nfs.conf.d/lease.conf && systemctl start nfs-server"
token=$(vm 'ctl swarm join-token -q worker')
n=$b must 'joins the swarm' "ctl swarm join --token $token 10.99.0.1$a:2377"
# An emulated CPU needs five minutes to unpack an image of 200 MB.
T=900 must 'runs the driver as one service' "ctl service create -q --name nfs --mode global --csi-node $driver --csi-controller $driver --update-monitor 1s \
	--env 'NODE={{.Node.Hostname}}' csi-nfs /nfsplugin '--endpoint=\$(CSI_ENDPOINT)' '--nodeid=\$(NODE)'"
must 'a volume on a missing share is stored' "$create --opt share=/missing --detach wrong"
until_vm "explain shows the driver's text" 'ctl explain wrong | grep -i "no such file"'
must 'another volume is created meanwhile' "$create --opt share=/srv/nfs --required-bytes 1G data && ls -d /srv/nfs/skep-*"
must 'the wrong one is removed' 'ctl volume rm --yes wrong'

must 'starts a writer' "ctl service create -q --name db --exclusive --init --update-monitor 1s --constraint node.hostname==vm$b --env 'NODE={{.Node.Hostname}}' \
	--mount type=cluster,source=data,target=/data alpine sh -c 'while echo \$NODE >>/data/rows; do sleep 1; done'"
writes_on "$b"
n=$b must "the driver's mount reaches the host" "$mounted"
n=$b must 'AppArmor confines the writer, but not the driver' 'grep -x unconfined /proc/$(pgrep -ox nfsplugin)/attr/current &&
	grep -x "skep-default (enforce)" /proc/$(pgrep -of "^sh -c while echo")/attr/current'
must 'the list of volumes has its node and its task' "ctl volume ls --cluster | grep -w data | grep vm$b | grep db"
task=$(vm 'ctl service ps -q --filter desired-state=running db')
must 'updates the driver' 'ctl service update -q --force nfs'
n=$b must 'restarts the daemon' 'systemctl restart skep'
writes_on "$b"
must 'the writer has kept its task' "[ \$(ctl service ps -q --filter desired-state=running db) = $task ]"
must 'the volume grows' 'ctl volume update --required-bytes 2G data'

must 'drains the node' "ctl service update -q --constraint-rm node.hostname==vm$b db && ctl node update --availability drain vm$b"
writes_on "$a"
n=$b until_vm 'the drained node has no mount and no driver' "! $mounted && ! pgrep -x nfsplugin" 300

move_to_b
seconds=$(./machine.sh reboot "$b") || exit 99
echo "--      the host of the writer has shut down in $seconds s"
must 'the writer has left the rebooted host by itself' "tail -n 1 $rows | grep -x vm$a"

move_to_b
n=$b vm sync; ./machine.sh off "$b"; rm -f "ssh$b"
until_vm 'after a power cut, explain names the command that frees the volume' 'ctl explain db | grep "ctl volume detach data"' 300
must 'the volume waits, and its node cannot be removed' "tail -n 1 $rows | grep -x vm$b && ! ctl node rm vm$b"
must 'detaches the volume' 'ctl volume detach --yes data'
writes_on "$a"
./machine.sh up "$b" && ./machine.sh wait "$b" || exit 99
move_to_b
must 'the hosts have written one after the other' "[ \"\$(uniq $rows | xargs)\" = 'vm$b vm$a vm$b vm$a vm$b vm$a vm$b' ]"

must 'both nodes write to a volume with the scope multi' "$create --opt share=/srv/nfs --scope multi uploads &&
	ctl service create -q --name web --mode global --init --update-monitor 1s --env 'NODE={{.Node.Hostname}}' --mount type=cluster,source=uploads,target=/data \
		alpine sh -c 'touch /data/\$NODE; exec sleep 1d' && ls /srv/nfs/skep-*/vm$a /srv/nfs/skep-*/vm$b"
must 'a driver with attachments stays' '! ctl service rm nfs'
must 'removes the writer' 'ctl service rm db'
until_vm 'its volume is available' 'ctl volume ls --cluster | grep -w data | grep -i available'
must 'a prune deletes no data' "ctl volume prune --all --force && ls $rows"
must 'volume rm deletes it' "ctl volume rm --yes data && ! ls $rows"
n=$b must 'purges the package of a node with a mounted volume' "$mounted && apt-get purge -y skep </dev/null"
must 'that volume still has its files' "ls /srv/nfs/skep-*/vm$a /srv/nfs/skep-*/vm$b"
./machine.sh off "$b"; ./machine.sh off "$a"
finish
