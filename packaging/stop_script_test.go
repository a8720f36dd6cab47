package packaging

import (
	"path/filepath"
	"strings"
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

// purgeWithVolumes purges a node that has the volumes of its arguments. The data of the volume disk is on a disk of its own. It prints
// the output of the script and the files that are left.
const purgeWithVolumes = `set -e
for dir in /run /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
mkdir stubs && ln -s /bin/true stubs/deb-systemd-helper && PATH=$PWD/stubs:$PATH
cd /var/lib
mkdir -p skep/keys skep/volumes /run/skep && touch skep/keys/identity.json
for volume; do
	mkdir -p skep/volumes/$volume/_data
	[ $volume != disk ] || mount -t tmpfs disk skep/volumes/disk/_data
	touch skep/volumes/$volume/volume.json skep/volumes/$volume/_data/table
done
sh "$0" purge 2>&1 | tail -n +2
find . -path './skep*' \( -type f -o -empty \) | sort`

func TestAPurgeKeepsTheVolumes(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Root)
	script, err := filepath.Abs("deb/postrm")
	if err != nil {
		t.Fatal(err)
	}
	const kept = `skep: the volumes are kept in /var/lib/skep/volumes; delete that directory if you no longer need their data
./skep/volumes/db/_data/table
./skep/volumes/db/volume.json
./skep/volumes/disk/_data/table
./skep/volumes/disk/volume.json`
	for _, tt := range []struct{ consent, volumes, want string }{{"", "db disk", kept}, {"", "", ""}, {"yes", "db disk", ""}} {
		args := []string{"env", "SKEP_PURGE_VOLUMES=" + tt.consent, "unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "sh", "-c", purgeWithVolumes, script}
		if got := run(t, t.TempDir(), append(args, strings.Fields(tt.volumes)...)...); got != tt.want {
			t.Errorf("volumes %q, consent %q: got\n%s\nwant\n%s", tt.volumes, tt.consent, got, tt.want)
		}
	}
}
