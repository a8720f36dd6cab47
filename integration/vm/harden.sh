#!/bin/bash
# harden.sh ROOT gives the root directory of a machine the settings of a hardened RHEL host. image.sh calls it after all other changes,
# because it also labels the files for SELinux.
set -euo pipefail
cd "$1"
# The network settings of the CIS benchmarks, and the STIG's ban on user namespaces.
{
	printf 'net.ipv4.%s\n' ip_forward=0 icmp_echo_ignore_broadcasts=1 icmp_ignore_bogus_error_responses=1 tcp_syncookies=1 \
		conf.{all,default}.{{send,accept,secure}_redirects=0,accept_source_route=0,log_martians=1,rp_filter=1}
	printf 'net.ipv6.%s\n' conf.all.forwarding=0 conf.{all,default}.accept_{redirects,source_route,ra}=0
	printf '%s\n' kernel.yama.ptrace_scope=2 fs.suid_dumpable=0 user.max_user_namespaces=0
} >etc/sysctl.d/99-hardened.conf
printf 'tmpfs %s tmpfs noexec,nosuid,nodev 0 0\n' /tmp /dev/shm >>etc/fstab
grep -qx 'umask 077' root/.bashrc || sed -i '1i umask 077' root/.bashrc
mkdir -p etc/systemd/system/skep.service.d
printf '[Service]\nUMask=0077\n' >etc/systemd/system/skep.service.d/umask.conf
# Emulated machines start slowly.
mkdir -p etc/systemd/system.conf.d
printf '[Manager]\nDefaultTimeoutStartSec=600\nDefaultDeviceTimeoutSec=600\n' >etc/systemd/system.conf.d/slow.conf

rm etc/systemd/network/vm?.network
for n in 1 2 3; do
	(umask 077 && cat >"etc/NetworkManager/system-connections/vm$n.nmconnection") <<END
[connection]
id=vm$n
type=ethernet
[ethernet]
mac-address=52:54:00:00:00:1$n
[ipv4]
method=manual
address1=10.99.0.1$n/24
[ipv6]
method=link-local
END
done

# With Debian's policy, firewalld cannot answer even the firewall-cmd of root, and cannot run the callbacks of libffi.
if [ ! -d var/lib/selinux/default/active/modules/400/usable-firewalld ]; then
	printf '%s\n' '(allow firewalld_t domain (dbus (send_msg)))' '(allow firewalld_t firewalld_tmpfs_t (file (execute map)))' >root/usable-firewalld.cil
	chroot . semodule --noreload --install /root/usable-firewalld.cil
fi
sed -i 's/^SELINUX=.*/SELINUX=enforcing/' etc/selinux/config
chroot . setfiles -F -m /etc/selinux/default/contexts/files/file_contexts /
