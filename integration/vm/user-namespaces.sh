#!/bin/bash
# user-namespaces.sh is a part of package.sh. Unlike a lab, the machine has cgroup v2, AppArmor, and the capability with which
# another user than root creates the namespaces.
process='$(pgrep -fx "sleep 20000")'
must 'a service gets a user namespace' "ctl service create -q --name private --userns private --network shop --limit-memory 64M --stop-grace-period 1s \
	--health-cmd 'test -e /data/row' --health-interval 2s --mount type=volume,source=private,target=/data alpine sh -c 'touch /data/row; exec sleep 20000'"
must 'its root is nobody on the host' "[ \$(stat -c %u /proc/$process) -ge 2000300000 ] && ctl exec private.1 id -u | grep -x 0"
must 'its files in a volume belong to root' 'find /var/lib/skep/volumes/private -name row -uid 0 | grep row'
must 'AppArmor confines it' "grep -x 'skep-default (enforce)' /proc/$process/attr/current"
must 'it sees its own limits' 'ctl exec private.1 cat /sys/fs/cgroup/memory.max | grep -x 67108864'
must 'a copy into it belongs to its root' 'ctl cp /etc/passwd private.1:/copy && ctl exec private.1 stat -c %u /copy | grep -x 0'
must 'an exclusive service gets a user namespace' 'ctl service create -q --name guarded --exclusive --userns private --network shop --stop-grace-period 1s alpine sleep 1d'
must 'nothing of them remains' 'ctl service rm private guarded && for i in $(seq 300); do grep -q /userns/ /proc/mounts || break; sleep 0.3; done
	! grep /userns/ /proc/mounts && ctl volume prune --all --force'
