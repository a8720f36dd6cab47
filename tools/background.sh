#!/usr/bin/env bash
# background.sh COMMAND… runs a command at a low priority, and ends all its processes when the
# caller ends, for whatever reason. The command has a session of its own, because Linux first
# shares the CPUs between sessions (see autogroup in sched(7)).
exec setsid --wait setpriv --pdeathsig TERM bash -c '
	set +m
	trap "trap - TERM; kill 0" TERM
	{ echo 5 >/proc/self/autogroup; } 2>/dev/null
	nice -n 10 "$@" &
	wait $!' - "$@"
