#!/usr/bin/env bash
# check-arm64.sh RELEASE runs containers with the one file for arm64, on an emulated machine.
. "$(dirname "$0")/check.sh"

gzip -dc "$release/ctl_linux_arm64.gz" >"$work/ctl"
integration/vm/arm64.sh "$work"
