# Gives the lab host that runs this script a root directory of its own, with the system's directories of this machine.
# So a user of the host does not depend on the mode of this machine's root directory, and a package does not change that.
set -e
new=/run/root
mkdir $new
mount -t tmpfs -o mode=0755 --make-unbindable root $new
for dir in /bin /dev /etc /lib /lib64 /proc /root /run /sbin /sys /tmp /usr /var; do
	if [ -L $dir ]; then
		cp -P $dir $new
	elif [ -d $dir ]; then
		mkdir $new$dir
		mount --rbind $dir $new$dir
		mountpoint -q $dir || mount -o remount,bind,ro $new$dir
	fi
done
mount --make-private $new
mkdir $new/old $new/opt
pivot_root $new $new/old
cd /
umount -l /old
mount -t tmpfs -o mode=1777 tmp /var/tmp
