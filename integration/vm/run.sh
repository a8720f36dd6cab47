#!/bin/bash
# run.sh PART runs the script of one part of "make vm-test" in a new network, and cuts the power of all machines afterwards.
cd "$(dirname "$(realpath "$0")")" || exit
./machine.sh net down 2>/dev/null # that of an interrupted run
./machine.sh net up || exit
trap './machine.sh net down' EXIT
"./$1.sh"
