#!/usr/bin/env bash
# offline.sh COMMAND… runs a command in a network of its own, which has only the loopback interface.
[ "$(id -u)" -eq 0 ] || as_root=--map-root-user
exec unshare --net $as_root sh -c 'PATH=$PATH:/usr/sbin ip link set lo up && exec "$@"' - "$@"
