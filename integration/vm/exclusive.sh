#!/bin/bash
# exclusive.sh N tests an exclusive service on the new machine N. package.sh includes this file, and uses its own machine and
# swarm. It prints "ok" or "NOT OK" for each check, and exits with the number of failed checks (at most 99).
# "machine.sh net up" must have run.
if [ "$0" = "${BASH_SOURCE[0]}" ]; then
	cd "$(dirname "$(realpath "$0")")"; n=${1:-3}
	. ./checks.sh
	start_new "$n" || exit 99
	echo "--      booted in $SECONDS s"
	must 'installs, starts, and creates a swarm' 'apt-get install -y --no-install-recommends /root/skep.deb </dev/null && systemctl start skep && ctl swarm init --default-network host'
fi
program='pgrep -fx "sleep 7654321"'
# Without KVM, a restart of the only manager can take longer than the default lease.
lease=40
must 'the lease is longer' "ctl swarm update --lease ${lease}s"
must 'an exclusive service runs' 'ctl service create -q --name only --exclusive --cap-add SYS_PTRACE --network host --update-monitor 1s --stop-grace-period 1s alpine sleep 7654321'
must 'its guard is process 1' 'ctl exec only.1 cat /proc/1/cmdline | tr "\0" " " | grep "^skep-guard "'
# AppArmor refuses even to list the directory. Without AppArmor, it has only the program of the guard.
must 'SYS_PTRACE shows nothing of the host' 'got=$(ctl exec only.1 sh -c "ls -A /proc/1/root/ 2>&1; echo end" | tr "\n" " "); echo "$got"
	case $got in "guard end "|"ls: /proc/1/root/: Permission denied end ") ;; *) false ;; esac'
must 'SYS_PTRACE cannot change the program of the guard' 'ctl exec only.1 sh -c ": >>/proc/1/exe" 2>&1 | grep "create /proc/1/exe"'
token=$(vm 'ctl service fence only.1')
must 'a container dies with its guard' "was=\$($program) && kill -9 \$(pgrep -fx 'skep-guard guard run') && for i in \$(seq 20); do [ -d /proc/\$was ] || exit 0; sleep 0.1; done; exit 1"
until_vm 'its successor has a greater fencing token' "[ \"\$(ctl service fence only.1)\" -gt '$token' ] && $program"
must 'the reason is known' 'ctl explain only | grep "only.1: it runs, after a failure"'
was=$(vm "$program"); must 'a restart of the daemon adopts the container, whose lease is renewed' "systemctl restart skep && sleep $((lease + 10)) && [ \"\$($program)\" = '$was' ]"
must 'the container runs on when the daemon stops, and ends with its lease' "systemctl stop skep && sleep 5 && [ \"\$($program)\" = '$was' ] && sleep $((lease + 2)) && ! $program"
must 'the daemon starts again' 'systemctl start skep'
T=$((lease + 120)) until_vm 'the service gets another container' "$program" 300 # the new leader waits for a whole lease
must 'its end is known' 'ctl service ps --no-trunc only | grep "the managers did not confirm its node in time"'
must 'the service is removed' "ctl service rm only && for i in \$(seq 100); do $program || exit 0; sleep 0.3; done; exit 1"
must 'the lease is the default again' 'ctl swarm update --lease 10s'
if [ "$0" = "${BASH_SOURCE[0]}" ]; then
	./machine.sh off "$n"
	finish
fi
