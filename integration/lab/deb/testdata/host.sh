# Prepares the lab host that runs this script for dpkg: with the machine's programs,
# a copy of its dpkg database, and neither the lab's files nor the machine's own Skep.
set -e
umount /run/skep-lab/bin /var/lib/skep
rmdir /var/lib/skep
for dir in /usr /var/cache /var/log; do
	over=/run/over$dir
	mkdir -p "$over/upper" "$over/work"
	mount -t overlay overlay -o "lowerdir=$dir,upperdir=$over/upper,workdir=$over/work" "$dir"
done
mkdir -p /var/lib/dpkg /var/lib/systemd /run/systemd/system
mount --bind /run/skep-lab/host/dpkg /var/lib/dpkg
if [ -e /var/lib/dpkg/info/skep.list ]; then
	rm -f /var/lib/dpkg/info/skep.prerm /var/lib/dpkg/info/skep.postrm # only the files have to go
	dpkg --purge skep >/dev/null
fi
[ ! -e /usr/local/lib/skep/installed ] || cut -d ' ' -f 3- /usr/local/lib/skep/installed | xargs rm -f
rm -rf /usr/local/lib/skep /etc/default/skep /etc/systemd/system/skep.service* /etc/systemd/system/*.wants/skep.service
install -m 0755 /run/skep-lab/host/systemctl /usr/local/bin/systemctl
rm -f /usr/sbin/policy-rc.d # container images use it to forbid starting services
mount -o remount,bind,ro /
