//go:build lab

package deb

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

// The programs that a host of TestTheOneFileFromInstallToPurge has. The second one has a runtime with the id secondRuntime.
const (
	firstFile     = "/run/skep-lab/host/first"
	secondFile    = "/run/skep-lab/host/second"
	secondRuntime = "0000000000000002"
)

// TestTheOneFileFromInstallToPurge installs, upgrades and removes the one file on a host, and changes to the package and back.
func TestTheOneFileFromInstallToPurge(t *testing.T) {
	bin, nfpm := tools(t)
	files := oneFiles(t, filepath.Join(bin, "ctl"))
	var err error
	if files["skep.deb"], err = command(t.Context(), []string{fastCompression}, root+"/packaging/deb.sh", bin, nfpm, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	s := fixture.NewHostsWithoutPower(t, "d1")
	prepareHost(s, files)
	inOrder(s, []step{
		{"a plain ctl installs nothing", refusePlain},
		{"one command starts the daemon, and can be repeated", installFile},
		{"containers keep their runtime after an upgrade", upgradeFile},
		{"the previous version returns once", returnToPrevious},
		{"an upgrade leaves a disabled or stopped daemon as it is", upgradeWithOperatorsChoice},
		{"the package takes its place", changeToPackage},
		{"it takes the node and the settings of a removed package", changeFromPackage},
		{"the package returns, and starts with the host", changeToPackage},
		{"and the one file again", changeFromPackage},
		{"uninstalling ends containers and keeps the node", uninstallFile},
		{"purging leaves nothing", purgeFile},
		{"with a read-only /usr, all of this happens below /opt", installBelowOpt},
	})
}

// oneFiles returns the plain ctl and two that contain a runtime, by their names on the host.
func oneFiles(t *testing.T, ctl string) map[string]string {
	t.Helper()
	bundle, err := os.ReadFile(testenv.Built(t, "SKEP_BUNDLE"))
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile(ctl)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"plain": ctl}
	later := slices.Concat(bundle[:bytes.LastIndexByte(bundle, ' ')+1], []byte(secondRuntime)) // the id is the end of the archive
	for name, archive := range map[string][]byte{"first": bundle, "second": later} {
		files[name] = filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(files[name], slices.Concat(program, archive), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

const (
	listPrograms = "ls -l /proc/*/exe 2>/dev/null | sed 's/.* -> //' | grep -E 'skep/|/ctl' | sort -u"
	// listOwnFiles prints what an installation or a node has left on the host.
	listOwnFiles = `find /etc /var/lib /var/log /usr/local/bin /usr/local/lib /usr/local/share /run/skep /run/containerd -xdev \( -name '*skep*' -o -name 'ctl*' -o -name _ctl \) 2>/dev/null || true`
)

func wantOutput(s *fixture.Stage, line, want string) {
	s.Helper()
	if got := s.Must("d1", line); got != want {
		s.Errorf("%s: got %q, want %q", line, got, want)
	}
}

func refusePlain(s *fixture.Stage) {
	before := s.Must("d1", listOwnFiles)
	s.MustExit("d1", "/run/skep-lab/host/plain install", 1, "this build of ctl contains no container runtime", "make install")
	s.MustExit("d1", firstFile+" uninstall", 1, "has installed nothing")
	wantOutput(s, listOwnFiles, before)
}

func installFile(s *fixture.Stage) {
	s.Must("d1", "umask 077; "+firstFile+" install", `the daemon runs. Next: "ctl swarm init"`)
	s.Must("d1", "stat -c '%A %n' /usr/local/bin/ctl /etc/default/skep /var/lib/skep /usr/local/share/man/man8/ctl-daemon.8",
		"-rwxr-xr-x /usr/local/bin/ctl\n", "-rw-r----- /etc/default/skep\n", "drwx------ /var/lib/skep\n", "-rw-r--r-- /usr/local/share/man")
	s.Must("d1", "systemctl is-enabled skep && systemd-analyze verify /etc/systemd/system/skep.service && sha256sum --quiet -c /usr/local/lib/skep/installed")
	s.MustExit("d1", "ldd /var/lib/skep/runtime/*/runc", 1, "not a dynamic executable")
	s.Must("d1", "ctl swarm init && ctl service create --name idle --replicas 2 --stop-grace-period 1s --restart-delay 500ms --update-monitor 500ms alpine sh -c 'trap \"exit 0\" TERM; sleep 1d & wait'")
	daemon := s.Must("d1", "cat /run/skep.main")
	s.Must("d1", "ip link add vpn up type vxlan id 7 dstport 51820 && "+firstFile+" install 2>&1 && ip link delete vpn && ctl install",
		"warning: host check data-port: does not work", "the daemon runs")
	wantOutput(s, "cat /run/skep.main", daemon)
	s.MustExit("d1", "ctl install --previous", 1, "this host has no previous version")
}

// keepsContainers runs a line that restarts the daemon, and checks that the containers stay.
func keepsContainers(s *fixture.Stage, line string, want ...string) {
	s.Helper()
	daemon, ran := s.Must("d1", "cat /run/skep.main"), containerProcesses(s)
	s.Must("d1", line, want...)
	s.Until("d1", "ctl node ls", "Ready")
	if now := s.Must("d1", "cat /run/skep.main"); now == daemon || ran == "" {
		s.Errorf("the daemon is the process %s as before, and the containers are %q", now, ran)
	}
	wantOutput(s, listContainerProcesses, ran)
}

func upgradeFile(s *fixture.Stage) {
	first := strings.TrimSpace(s.Must("d1", "ls /var/lib/skep/runtime"))
	keepsContainers(s, secondFile+" install")
	s.Must("d1", "cmp "+secondFile+" /usr/local/bin/ctl && ls /var/lib/skep/runtime", first, secondRuntime)
	s.Until("d1", containerdProgram, "/var/lib/skep/runtime/"+secondRuntime+"/containerd\n")
	s.Until("d1", "ctl exec idle.1 echo runc works", "runc works") // the process of containerd exists before it listens
	s.Must("d1", "ctl service scale idle=1", "converged")

	// The shims are the last processes of the first runtime.
	s.Must("d1", "ctl service scale idle=0")
	s.Until("d1", "pgrep -fc '^/var/lib/skep/runtime/.*shim' || true", "0")
	s.Must("d1", "systemctl restart skep")
	s.Until("d1", "ctl node ls", "Ready")
	s.Must("d1", "ctl service scale idle=1", "converged")
	wantOutput(s, "ls /var/lib/skep/runtime", secondRuntime+"\n")
}

func returnToPrevious(s *fixture.Stage) {
	keepsContainers(s, "ctl install --previous")
	s.MustExit("d1", "ctl install --previous", 1, "this host has no previous version")
	s.Must("d1", "cmp "+firstFile+" /usr/local/bin/ctl && cmp "+secondFile+" /usr/local/lib/skep/ctl.newer")
}

func upgradeWithOperatorsChoice(s *fixture.Stage) {
	s.Must("d1", "systemctl disable skep")
	keepsContainers(s, secondFile+" install", "the daemon stays disabled", "the daemon runs")
	s.Must("d1", "systemctl stop skep && "+secondFile+" install", "To start its daemon")
	s.MustExit("d1", "systemctl is-active skep || systemctl is-enabled skep", 1, "inactive", "disabled")
	s.Must("d1", "systemctl reenable skep && ctl install --previous", "To start its daemon")
	s.MustExit("d1", "systemctl is-enabled skep && systemctl is-active skep", 3, "inactive")
	s.Must("d1", "ctl install", "the daemon runs")
	s.Until("d1", "ctl node ls", "Ready")
}

func changeToPackage(s *fixture.Stage) {
	s.Must("d1", "echo '# edited' >>/etc/systemd/system/skep.service")
	keepsContainers(s, "dpkg -i --force-confold /run/skep-lab/host/skep.deb", `removing the files of "ctl install"`, "is now /etc/systemd/system/skep.service.saved")
	s.Must("d1", "rm /etc/systemd/system/skep.service.saved")
	wantOutput(s, "("+listOwnFiles+") | grep -E '^/usr/local|^/etc/systemd/system/skep' || true", "")
	s.Must("d1", "readlink /proc/$(cat /run/skep.main)/exe && readlink -e /etc/systemd/system/multi-user.target.wants/skep.service", "/usr/lib/skep/ctl\n", "/usr/lib/systemd/system/skep.service\n")
	s.MustExit("d1", firstFile+" install", 1, "the package skep is installed", "apt")
}

func changeFromPackage(s *fixture.Stage) {
	s.Must("d1", "echo '# mine' >>/etc/default/skep && dpkg -r skep")
	wantOutput(s, listPrograms+"; "+listContainerProcesses, "")
	s.Must("d1", firstFile+" install && dpkg -P skep && cat /etc/default/skep", "isn't installed", "# mine")
	s.Must("d1", "readlink -e /etc/systemd/system/multi-user.target.wants/skep.service && systemctl restart skep", "/etc/systemd/system/skep.service\n")
	s.Until("d1", "ctl service ls", "1/1")
	s.Until("d1", listContainerProcesses, "/proc/")
}

// disk is the place of a disk that the operator has mounted for a volume.
const disk = "/var/lib/skep/volumes/db/_data"

func uninstallFile(s *fixture.Stage) {
	s.Must("d1", "systemctl stop skep && mkdir -p "+disk+" && mount -t tmpfs disk "+disk+" && touch "+disk+"/table")
	s.MustExit("d1", "ctl uninstall --purge", 1, "this node is a manager", "ctl swarm leave --force")
	s.Must("d1", "ctl uninstall --force && ls "+disk, "The node stays in /var/lib/skep", "table")
	wantOutput(s, listPrograms+"; "+listContainerProcesses, "")
	s.MustExit("d1", "command -v ctl || nft list ruleset | grep skep", 1)
	s.Must("d1", firstFile+" install")
	s.Until("d1", listContainerProcesses, "/proc/")
}

func purgeFile(s *fixture.Stage) {
	s.MustExit("d1", "ctl swarm leave --force && ctl uninstall --purge", 1, "a file system is mounted at "+disk)
	s.Must("d1", "ls "+disk+" && umount "+disk+" && ctl uninstall --purge", "table", "the node is deleted")
	wantOutput(s, listPrograms+"; "+listOwnFiles, "")
}

func installBelowOpt(s *fixture.Stage) {
	s.Must("d1", "mount -t tmpfs -o ro opt /opt && mount -o remount,bind,ro /usr")
	s.Must("d1", firstFile+" host check", `works without "ctl install": /usr/local and /opt are read-only`)
	s.Must("d1", "mount -o remount,rw /opt && mount -o remount,noexec /var/lib")
	s.Must("d1", firstFile+" install", "the program is /opt/bin/ctl", "the daemon runs")
	s.Must("d1", "ls /opt/lib/skep/runtime/*/runc && /opt/bin/ctl host check", "runtime          works\n")
	s.Must("d1", "mount -o remount,bind,rw /usr") // an installation does not move
	s.Must("d1", secondFile+" install && cmp "+secondFile+" /opt/bin/ctl")
	s.Must("d1", "/opt/bin/ctl install --previous && cmp "+firstFile+" /opt/bin/ctl && readlink /proc/$(cat /run/skep.main)/exe", "/opt/bin/ctl\n")
	s.Must("d1", "mount -o remount,bind,ro /usr && /opt/bin/ctl uninstall --purge", "the node is deleted")
	wantOutput(s, listPrograms+"; "+listOwnFiles+"; find /opt ! -type d -o -name skep", "")
}
