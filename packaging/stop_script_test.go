package packaging

import (
	"path/filepath"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

// twoDaemons starts a daemon, and another one in a PID namespace of its own, as on a host of "ctl lab". It runs the stop script,
// and prints the names of the daemons that are left.
const twoDaemons = `set -e
mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /sys/fs/cgroup
cp /bin/sh ctl && mkfifo never started
daemon='echo >&3; read line <>never'
exec 3<>started
./ctl -c "$daemon" daemon of-the-host &
unshare --pid --fork sh -c './ctl -c "$0" daemon of-the-lab; true' "$daemon" &
read line <&3 && read line <&3
SKEP_PROGRAM=$PWD/ctl sh stop remove
for process in /proc/[0-9]*; do
	[ ! $process/exe -ef ctl ] || tr '\0' '\n' <$process/cmdline | tail -n 1
done`

func TestTheStopScriptEndsNoDaemonOfALab(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	dir := t.TempDir()
	write(t, dir+"/stop", StopScript)
	if left := run(t, dir, "unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "sh", "-c", twoDaemons); left != "of-the-lab" {
		t.Errorf("these daemons are left: %q, want of-the-lab", left)
	}
}

// purgeWithABusyVolume purges a node with a cluster volume that is on the same device and cannot be unmounted. It prints the
// files that are left.
const purgeWithABusyVolume = `set -e
for dir in /run /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
mkdir stubs && ln -s /bin/false stubs/umount && ln -s /bin/true stubs/deb-systemd-helper && PATH=$PWD/stubs:$PATH
cd /var/lib
mkdir -p storage skep/csi/_records skep/csi/disks/busy/target skep/csi/disks/free/target
touch storage/table skep/lock skep/csi/_records/busy.volume
mount --bind storage skep/csi/disks/busy/target
sh "$0" purge >/dev/null 2>&1
find skep -type f -o -empty`

func TestAPurgeDeletesNoDataOfAClusterVolume(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	script, err := filepath.Abs("deb/postrm")
	if err != nil {
		t.Fatal(err)
	}
	const want = "skep/csi/disks/busy/target/table"
	if left := run(t, t.TempDir(), "unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "sh", "-c", purgeWithABusyVolume, script); left != want {
		t.Errorf("left: %q, want %q", left, want)
	}
}
