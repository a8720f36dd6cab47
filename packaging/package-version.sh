#!/bin/sh
# package-version.sh VERSION EPOCH prints a version of ctl (see tools/version.sh) in the form in which dpkg and rpm find a
# later commit newer:
#
#   v1.2.0                                  1.2.0
#   v1.2.0-rc.1                             1.2.0~rc.1                            before 1.2.0
#   v1.2.1-0.20261125121546-7fa45f01c310    1.2.1~0.20261125121546.7fa45f01c310   between 1.2.0 and 1.2.1
#   dev                                     0~20261125121546.dev                  by the time EPOCH
set -eu
case "$1" in
v[0-9]*) printf '%s\n' "${1#v}" | sed 's/-/~/; s/-/./g' ;;
*) printf '0~%s.%s\n' "$(date -u -d "@$2" +%Y%m%d%H%M%S)" "$1" | tr - . ;;
esac
