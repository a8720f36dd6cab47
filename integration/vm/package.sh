#!/bin/bash
# package.sh N tests the life cycle of the Debian package on the new machine N: install,
# swarm, limits, NFS, journal, a stopped shim, secret variables, probes, one-off jobs, exclusive services, user namespaces, teams, snapshots, restart, reboot, upgrade, remove, purge. It prints "ok" or "NOT OK" for
# each check, and exits with the number of failed checks (at most 99).
# "machine.sh net up" must have run.
cd "$(dirname "$(realpath "$0")")"; n=${1:-3}
. ./checks.sh
# pids prints the first process of each container.
pids='for g in /sys/fs/cgroup/skep/*/; do [[ $g == */containerd/ ]] || head -n 1 $g/cgroup.procs; done | sort -n | tr "\n" " "'
containerd='pgrep -x containerd'
dns='pgrep -fx "/[^ ]*ctl dns-server .*"'
group='g=$(ls -d /sys/fs/cgroup/skep/$(ctl service ps -q --no-trunc lim | head -n 1)); cat $g'

start_new "$n" || exit 99
echo "--      booted in $SECONDS s"
T=300 must 'installs, is enabled, is not started' 'apt-get install -y --no-install-recommends /root/skep.deb </dev/null && systemctl is-enabled skep && ! systemctl is-active skep'
must 'starts, and creates a swarm' 'systemctl start skep && ctl swarm init && ctl swarm update --data-path-encryption off && ctl network create shop'
must 'systemd never gives up starting the daemon' 'v=$(systemctl show -P StartLimitIntervalUSec skep); echo "$v"; [ "$v" = 0 ]'
vm 'mkdir -p /srv/t && cp /root/t/report-signal.sh /srv/t/
for s in TERM INT; do ctl service create -q -d --name on-$s --env NAME=on-$s --stop-signal $s --mount type=bind,source=/srv/t,target=/data alpine sh /data/report-signal.sh; done
ctl service create -q -d --name web --network shop alpine sleep infinity
ctl service create -q --name lim --limit-memory 64M --limit-cpu 0.5 --mount type=bind,source=/srv/t,target=/data alpine sh -c "exec >/data/look 2>&1; cat /sys/fs/cgroup/memory.max; ls /run; exec sleep 10000"' >/dev/null
until_vm 'four services run' '[ $(ctl service ls | grep -c " 1/1 ") = 4 ]'
must 'limits are in the cgroup' "[ \"\$($group/memory.max) \$($group/cpu.max)\" = '67108864 50000 100000' ]"
must 'a container sees its own limits' 'grep -x 67108864 /srv/t/look || { cat /srv/t/look; false; }'
must 'a container has the /run of its image' 'grep -x mysqld /srv/t/look'
must 'AppArmor confines containers' 'f=/proc/$(pgrep -fx "sleep infinity")/attr/current; grep -x "skep-default (enforce)" $f || { cat $f; false; }'
must 'the profile refuses a mount, also with SYS_ADMIN' 'aa-exec -p skep-default -- mount --version && ! aa-exec -p skep-default -- mount -t tmpfs none /mnt'
stacked="aa-exec -p 'skep-default//&unconfined' --"
must 'a process with a stacked AppArmor label signals its child, but not the host' "$stacked sh -c 'sleep 60 & kill \$!' && ! $stacked sh -c 'kill -s CONT 1'"
must 'a daemon replaces the profile of an earlier one' "echo 'profile skep-default flags=(attach_disconnected,complain) { file, signal, }' | apparmor_parser -Kr && systemctl restart skep"
until_vm 'its rules are in force' 'grep -qx "skep-default (enforce)" /sys/kernel/security/apparmor/profiles'
must 'a service writes to a file server' "mkdir /srv/nfs && echo '/srv/nfs 127.0.0.1(rw,no_subtree_check,no_root_squash)' >/etc/exports && systemctl start nfs-server &&
	ctl service create -q --name share --mount 'type=volume,source=share,target=/share,volume-opt=type=nfs,volume-opt=device=:/srv/nfs,\"volume-opt=o=addr=127.0.0.1,vers=4\"' \
		--log-driver journald --log-opt tag=shop-web alpine sh -c 'echo row >/share/table; echo sold; echo failed >&2; exec sleep 10000' && grep -x row /srv/nfs/table"
until_vm 'the journal has its output' 'journalctl -t shop-web -p 6..6 -o cat | grep -qx sold && journalctl -t shop-web -p err -o cat | grep -qx failed'
# Without its server, nfsdcld logs an error in a loop, which takes a whole CPU.
must 'its volume is unmounted after it' 'ctl service rm share && for i in $(seq 100); do grep -q volumes/share /proc/mounts || break; sleep 0.3; done
	! grep volumes/share /proc/mounts && ctl volume rm share && [ -s /srv/nfs/table ] && systemctl stop nfs-server nfsdcld'
must 'a program is killed while its shim is stopped' 'ctl service create -q --name sick --network host --update-monitor 1s --restart-condition none --stop-grace-period 1s alpine sleep 1234567 &&
	p=$(pgrep -fx "sleep 1234567") && shim=$(ps -o ppid= -p $p | tr -d " ") && grep containerd-shim /proc/$shim/comm && echo $shim >/tmp/shim && kill -STOP $shim && kill -KILL $p'
until_vm 'its cgroup shows its end, and the node reports it' 'ctl explain sick | grep "its program has ended"'
must 'the shim continues, and the service is removed' 'kill -CONT $(cat /tmp/shim); ctl service rm sick'
until_vm 'nothing of it is left' '[ ! -d /proc/$(cat /tmp/shim) ] && ! pgrep -fx "sleep 1234567" && ! ctl node ls | grep unresponsive' 300
must 'a service with a secret variable passes its HTTP probe' 'printf hunter2 | ctl secret create pw - &&
	ctl service create -q --name probed --network shop --user 7 --secret pw --env "PW={{secret \"pw\"}}" --limit-memory 64M --limit-pids 32 \
		--health-http 8080/hostname --health-interval 2s --update-monitor 1s --stop-grace-period 1s alpine httpd -f -p 8080 -h /etc'
must 'its program has the value, and is confined' 'ctl exec probed.1 cat /proc/1/environ | grep -qzx PW=hunter2 && ctl exec probed.1 grep "skep-default (enforce)" /proc/1/attr/current'
must 'a one-off command gets input and the value, and returns its code' 'v=$(echo "echo \$PW; exit 7" | ctl service run -i probed sh); v="$v $?"; echo "$v"; [ "$v" = "hunter2 7" ]'
must 'that service and its secret are removed' 'ctl service rm probed && ctl secret rm pw'
until_vm 'its program has ended' '! pgrep -fx "httpd -f -p 8080 -h /etc"'
. ./exclusive.sh
. ./user-namespaces.sh
. ./teams.sh
. ./snapshot.sh
was=$(vm "$pids; $containerd; $dns"); must 'a restart leaves containers, containerd and the DNS server running' "systemctl restart skep && sleep 3 && [ \"\$($pids; $containerd; $dns)\" = '$was' ]"
must 'a restart leaves no warnings of systemd' '! journalctl -b -u skep | grep "left-over process"'
took=$(./machine.sh reboot "$n") || exit 99
must "a host with containers shuts down within 40 s ($took s)" "[ $took -lt 40 ]"
must 'a container can clean up when its host shuts down' '[ $(grep -c "cleaned up" /srv/t/log) = 2 ] || { cat /srv/t/log; false; }'
must 'a reboot stops a container with its stop signal' 'grep -q "on-INT got INT" /srv/t/log || { grep got /srv/t/log; false; }'
until_vm 'containers run again after the reboot' '[ $(grep -c "on-.* started" /srv/t/log) = 4 ] && [ $(ctl service ls | grep -c " 1/1 ") = 4 ]' 150
was=$(vm "$pids") server=$(vm "$dns"); T=300 must 'an upgrade leaves containers running' "apt-get install -y --no-install-recommends /root/skep-2.deb </dev/null && sleep 3 && [ \"\$($pids)\" = '$was' ]"
until_vm 'an upgrade replaces containerd' "[ /proc/\$($containerd)/exe -ef /usr/lib/skep/containerd ]"
until_vm 'an upgrade replaces the DNS server' "now=\$($dns); [ \$(echo \$now | wc -w) = 1 ] && [ \$now != '$server' ]"
must 'the host forwards packets of containers' 'nft list table ip skep && grep -qx 2 /proc/sys/net/ipv4/conf/skep0/forwarding'
since=$(vm 'rm /srv/t/log; date +%s')
must 'removing stops all processes and keeps the node' 'apt-get remove -y skep </dev/null && ! pgrep "containerd|sleep|^ctl$" && ! grep skep /proc/mounts && [ -e /var/lib/skep/keys/identity.json ]'
must 'removing leaves no firewall rules and no forwarding' '! nft list ruleset | grep skep && ! cat /proc/sys/net/ipv[46]/conf/*/forwarding | grep -vx 0'
must 'removing stops a container with its stop signal' 'grep -q "on-INT got INT" /srv/t/log || { cat /srv/t/log; false; }'
must 'systemd does not restart the daemon during the removal' "journalctl -u skep --since @$since >/tmp/log; grep -q Stopped /tmp/log && ! grep 'Scheduled restart' /tmp/log"
must 'purging keeps the volumes' 'apt-get purge -y skep </dev/null && [ "$(ls -A /var/lib/skep)" = volumes ] && find /var/lib/skep/volumes -type f | grep -q .'
must 'purging leaves nothing else' 'rm -r /var/lib/skep && ! find / -xdev -name "*skep*" -not -path "/root/*" -not -path "/proc/*" | grep .'
must 'no unit has failed' '! systemctl --failed --no-legend | grep .'
./machine.sh off "$n"
finish
