#!/bin/bash
# health.sh N tests the helper process of health checks with cgroup v2 and AppArmor, which a lab lacks, on the new machine N.
# "machine.sh net up" must have run.
cd "$(dirname "$(realpath "$0")")"; n=${1:-3}
. ./checks.sh
helper='$(pgrep -fx /.skep-hc)' server='$(pgrep -fx "sleep 30000")'
# seen PARENT: the latest check had that parent, the container's profile and the container's cgroup.
seen() { echo "grep -qEx '$1 skep-default(//&unconfined)? \(enforce\) 0::/' /srv/checked/seen"; }

start_new "$n" || exit 99
must 'one command installs the daemon, which creates a swarm' '/root/ctl install && ctl swarm init'
vm 'mkdir -m 777 /srv/checked && cat >/srv/checked/check <<"END"
if [ -e /data/hang ]; then echo waiting; sleep 30001 | cat; fi
parent=$(cat /proc/$PPID/comm 2>/dev/null || echo runc) # the parent of a process of runc is outside the container
echo "$parent $(cat /proc/self/attr/current) $(cat /proc/self/cgroup)" >/data/new && mv /data/new /data/seen
END' >/dev/null
must 'a service with a command as health check runs' "ctl service create -q --name checked --user 7 --limit-memory 64M --limit-pids 100 \
	--health-cmd 'exec sh /data/check' --health-interval 1s --health-timeout 10s --health-retries 1 --health-start-period 1m --health-action withdraw \
	--mount type=bind,source=/srv/checked,target=/data --update-monitor 1s --stop-grace-period 1s alpine sleep 30000 && rm /srv/checked/seen"
until_vm 'a helper starts its check, under AppArmor and in its cgroup' "$(seen .skep-hc)"
must 'the helper is confined as the program is' "grep -x 'skep-default (enforce)' /proc/$helper/attr/current && grep '^0::/skep/' /proc/$helper/cgroup &&
	cmp /proc/$helper/cgroup /proc/$server/cgroup && grep -x 'Seccomp:.2' /proc/$helper/status"
was=$(vm "echo $helper"); vm 'touch /srv/checked/hang'
until_vm 'a check that takes too long fails with its output' 'ctl service ps --no-trunc checked | grep "the check took longer than 10s: waiting"' 200
vm 'rm /srv/checked/hang'
until_vm 'the task returns' 'ctl service ls | grep "checked .* 1/1 "' 200
must 'the same helper runs, and the slow check does not' "[ $helper = '$was' ] && ! pgrep -fx 'sleep 30001'"
must 'the program has not inherited a killed process' "p=$server && ! pgrep -P \$p"
must 'the daemon is killed' 'kill -KILL $(systemctl show -P MainPID skep)'
until_vm 'the next daemon replaces the helper' "now=$helper; [ \$(echo \$now | wc -w) = 1 ] && [ \$now != '$was' ]" 300
until_vm 'the swarm answers again' 'ctl service ls | grep "checked .* 1/1 "' 300
must 'the service gives up new privileges' 'ctl service update -q --no-new-privileges checked && rm /srv/checked/seen'
until_vm 'a helper still starts its check' "$(seen .skep-hc) && grep -x 'NoNewPrivs:.1' /proc/$helper/status"
must 'AppArmor has refused nothing to the helper' '! journalctl -k -b | grep "apparmor=.DENIED.*comm=..skep-hc"'
must 'the service opts out' 'ctl service update -q --no-health-helper checked && ! pgrep -fx /.skep-hc && ctl exec checked.1 test ! -e /.skep-hc'
until_vm 'runc starts its check with the same profile and cgroup' "$(seen runc)"
./machine.sh off "$n"
finish
