#!/bin/bash
# one-file.sh N tests the life cycle of the one file on the new machine N, as package.sh does for the package.
cd "$(dirname "$(realpath "$0")")"; n=${1:-3}
. ./checks.sh
container='pgrep -fx "sleep infinity"' daemon='systemctl show -P MainPID skep'

start_new "$n" || exit 99
must 'one command installs and starts the daemon' '/root/ctl install && systemctl is-enabled skep && systemctl is-active skep'
must 'it runs a published service' 'ctl swarm init && ctl service create -q --name web --publish 8080:80 --init alpine sh -c "echo hello >/srv/index.html; httpd -h /srv; exec sleep infinity"'
until_vm 'the port answers' 'exec 3<>/dev/tcp/127.0.0.1/8080 && printf "GET / HTTP/1.0\r\n\r\n" >&3 && grep -q hello <&3'
must 'the static runc applies seccomp and AppArmor' "p=/proc/\$($container); grep -Px 'Seccomp:\t2' \$p/status && grep -x 'skep-default (enforce)' \$p/attr/current"
was=$(vm "$container; $daemon"); must 'a second installation restarts nothing' "/root/ctl install && [ \"\$($container; $daemon)\" = '$was' ]"
vm "head -c -1 /root/ctl >/root/later && if [ \$(tail -c 1 /root/ctl) = 0 ]; then printf 1; else printf 0; fi >>/root/later && chmod +x /root/later" # another id of the runtime
was=$(vm "$container") before=$(vm "$daemon")
must 'an upgrade restarts the daemon, but no container' "/root/later install && [ \$($container) = $was ] && [ \$($daemon) != $before ]"
./machine.sh reboot "$n" >/dev/null || exit 99
until_vm 'after a reboot the container runs, and the former runtime is gone' "$container && [ \$(ls /var/lib/skep/runtime | wc -l) = 1 ]" 150
must 'purging leaves nothing' 'ctl swarm leave --force && ctl uninstall --purge && ! pgrep "containerd|sleep|^ctl$" &&
	! find / -xdev \( -name "*skep*" -o -name ctl \) -not -path "/root/*" -not -path "/proc/*" | grep .'
must 'no unit has failed' '! systemctl --failed --no-legend | grep .'
./machine.sh off "$n"
finish
