#!/bin/bash
# health-helper.sh is a part of package.sh. It tests the helper process of health checks with cgroup v2 and AppArmor, which a lab lacks.
helper='$(pgrep -fx /.skep-hc)' server='$(pgrep -fx "sleep 30000")'
# The check records its parent, its profile and its cgroup. runc's processes have the parent 0.
vm 'mkdir -m 777 /srv/checked && cat >/srv/checked/check <<"END"
[ -e /data/hang ] && echo waiting && exec sleep 30001
echo "$(cat /proc/$PPID/comm) $(cat /proc/self/attr/current /proc/self/cgroup | xargs)" >/data/new && mv /data/new /data/seen
END' >/dev/null
seen="grep -qx '.skep-hc skep-default (enforce) 0::/' /srv/checked/seen"
must 'a service with a command as health check runs' "ctl service create -q --name checked --network shop --user 7 --limit-memory 64M --limit-pids 100 \
	--health-cmd 'exec sh /data/check' --health-interval 1s --health-timeout 10s --health-retries 1 --health-start-period 1m --health-action withdraw \
	--mount type=bind,source=/srv/checked,target=/data --update-monitor 1s --stop-grace-period 1s alpine sleep 30000 && rm /srv/checked/seen"
until_vm 'a helper starts its check, under AppArmor and in its cgroup' "$seen"
must 'the helper is confined as the program is' "grep -x 'skep-default (enforce)' /proc/$helper/attr/current && grep '^0::/skep/' /proc/$helper/cgroup &&
	cmp /proc/$helper/cgroup /proc/$server/cgroup && grep -x 'Seccomp:.2' /proc/$helper/status"
was=$(vm "echo $helper"); vm 'touch /srv/checked/hang'
until_vm 'a check that takes too long fails with its output' 'ctl service ps --no-trunc checked | grep "the check took longer than 10s: waiting"' 200
vm 'rm /srv/checked/hang'
until_vm 'the task returns' 'ctl service ls | grep "checked .* 1/1 "' 200
must 'the same helper runs, and the slow check does not' "[ $helper = '$was' ] && ! pgrep -fx 'sleep 30001'"
must 'the daemon is killed' 'systemctl kill --kill-who=main -s KILL skep'
until_vm 'the next daemon replaces the helper' "[ \$(echo $helper | wc -w) = 1 ] && [ $helper != '$was' ]" 300
until_vm 'the swarm answers again' 'ctl service ls | grep "checked .* 1/1 "' 300
must 'AppArmor has refused nothing to the helper' '! journalctl -k -b | grep "apparmor=.DENIED.*comm=..skep-hc"'
must 'the service opts out' "ctl service update -q --no-health-helper checked && ! pgrep -fx /.skep-hc && ! $seen && ! ctl exec checked.1 ls /.skep-hc"
must 'the service is removed' 'ctl service rm checked'
until_vm 'its program has ended' '! pgrep -fx "sleep 30000"'
