#!/bin/bash
# teams.sh is a part of package.sh. It checks the limits of teams with cgroup v2.
teams=/sys/fs/cgroup/skep/teams
must 'a team runs two tasks' 'ctl team create --constraint node.role==manager red &&
	ctl service create -q --name red_app --replicas 2 --limit-memory 32M --limit-pids 4 --stop-grace-period 1s --mount type=tmpfs,target=/scratch alpine sleep 30000'
must 'they are in the cgroup of all teams' 'grep "^0::/skep/teams/" /proc/$(pgrep -ofx "sleep 30000")/cgroup'
must 'teams leave memory to the host' "[ \$(cat $teams/memory.max) -le \$(( \$(awk '/MemTotal/ { print \$2 }' /proc/meminfo) * 1024 * 9 / 10 )) ]"
must 'teams leave process ids to the host' "[ \$(cat $teams/pids.max) -le \$(( \$(cat /proc/sys/kernel/threads-max) * 3 / 4 )) ]"
until_vm 'teams have the CPU weight of their tasks' "grep -x 200 $teams/cpu.weight"
T=300 must 'a copy to the disk can exceed the memory limit' 'truncate -s 64M /tmp/large && ctl cp /tmp/large red_app.1:/large && ctl cp red_app.1:/large /tmp/back && cmp /tmp/large /tmp/back'
must 'a copy to a tmpfs cannot' 'ctl cp /tmp/large red_app.1:/scratch/ 2>&1 | grep "memory limit of the task"'
must 'no cgroup of their tasks remains' "rm /tmp/large /tmp/back && ctl service rm red_app && for i in \$(seq 300); do ls -d $teams/*/ | grep . || break; sleep 0.3; done
	! ls -d $teams/*/ | grep . && ctl team rm red </dev/null"
