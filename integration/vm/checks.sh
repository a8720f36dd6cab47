#!/bin/bash
# checks.sh has the functions of the tests on virtual machines. The tests set n to the number of
# the machine that a command runs on, or to "lan" for the bridge between them; faults counts the failed checks.
faults=0
vm() {
	if [ "$n" = lan ]; then set -- lan "$@"; else set -- ssh "$n" "$@"; fi
	timeout --verbose "${T:-180}" ./machine.sh "$@"
}
must() { # must WHAT COMMAND: the command succeeds on the machine
	# The output goes to a file, because the shared connection of ssh keeps a pipe open after the time limit.
	local status=0
	vm "$2" >check.log 2>&1 || status=$?
	out=$(<check.log); rm check.log
	./machine.sh no-panic || exit 99
	if [ $status = 0 ]; then echo "ok      $1"; else faults=$((faults + 1)); echo "NOT OK  $1"; echo "$out" | tail -n 4 | cut -c1-160 | sed 's/^/          /'; fi
}
until_vm() { must "$1" "for i in \$(seq ${3:-100}); do if $2; then exit 0; fi; sleep 0.3; done; exit 1"; }
start_new() { # start_new N…: machines with new disks
	local n
	for n in "$@"; do ./machine.sh rm "$n"; rm -f "ssh$n"; ./machine.sh up "$n" || return; done
	for n in "$@"; do ./machine.sh wait "$n" || return; done
}
finish() { # finish: report and exit with the number of failed checks, at most 99
	./machine.sh no-panic || exit 99
	echo "--      $faults faults, $SECONDS s"
	exit $((faults > 99 ? 99 : faults))
}
