# Gives the lab host that runs this script an empty home with the test's key, and starts sshd.
set -e
files=/run/skep-lab/host
mount -t tmpfs -o mode=0700 home /root
mkdir -p /root/.ssh /run/sshd
grep -q ^sshd: /etc/passwd || useradd -l -M -r sshd
install -m 0600 $files/key /root/.ssh/id_ed25519
install -m 0644 $files/key.pub /etc/ssh/test_keys
install -m 0755 $files/gate /run/gate
echo "* $(cat $files/key.pub)" >/root/.ssh/known_hosts
/usr/sbin/sshd -f /dev/null -h /root/.ssh/id_ed25519 -o AuthorizedKeysFile=/etc/ssh/test_keys -o StrictModes=no -o PidFile=none -o UsePAM=no \
	-o PasswordAuthentication=no -o ForceCommand=/run/gate
