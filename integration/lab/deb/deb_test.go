//go:build lab

package deb

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// TestThePackageFromInstallToPurge installs, upgrades, removes and purges the package on
// a host.
func TestThePackageFromInstallToPurge(t *testing.T) {
	first, again, second := packages(t)
	checkIdentical(t, first, again)
	s := fixture.NewHostsWithoutPower(t, "d1")
	prepareHost(s, map[string]string{"first.deb": first, "second.deb": second})
	inOrder(s, []step{
		{"installing starts nothing", install},
		{"programs, manual pages and completions work", checkPrograms},
		{"the unit starts a swarm", startSwarm},
		{"an upgrade leaves containers running", upgrade},
		{"removing ends containers and keeps the node", remove},
		{"installing again restores the node", reinstall},
		{"purging leaves only the volumes", purge},
		{"purging keeps containers of another containerd", purgeBesideContainers},
	})
}

// A step is a subtest that needs the host as the one before has left it.
type step struct {
	name string
	run  func(*fixture.Stage)
}

func inOrder(s *fixture.Stage, steps []step) {
	for _, step := range steps {
		if !s.Subtest(step.name, func(t *testing.T) { step.run(s.In(t)) }) {
			return
		}
	}
}

func checkIdentical(t *testing.T, first, again string) {
	t.Helper()
	a, err := os.ReadFile(first)
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(again)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(a, b) {
		t.Errorf("packages of the same programs differ: %s, %s", first, again)
	}
}

// prepareHost boots d1 with files in /run/skep-lab/host, by their names there.
func prepareHost(s *fixture.Stage, files map[string]string) {
	s.Helper()
	h := s.Hosts["d1"]
	for name, from := range files {
		if _, err := command(s.Ctx, nil, "cp", from, filepath.Join(h.Dir(), name)); err != nil {
			s.Fatal(err)
		}
	}
	for _, from := range []string{"/var/lib/dpkg", "testdata/systemctl", "testdata/host.sh"} {
		if _, err := command(s.Ctx, nil, "cp", "-a", from, h.Dir()); err != nil {
			s.Fatal(err)
		}
	}
	if err := h.Boot(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Must("d1", "sh /run/skep-lab/host/host.sh")
	s.MustExit("d1", "touch /read-only-test", 1, "Read-only file system")
	s.MustExit("d1", "command -v ctl", 127)
}

func install(s *fixture.Stage) {
	s.Must("d1", "dpkg -i /run/skep-lab/host/first.deb", "To start it now:\n    systemctl start skep\n")
	s.Must("d1", "stat -c '%A %U %n' /usr/lib/skep/* /usr/lib/systemd/system/skep.service /etc/default/skep /var/lib/skep",
		"-rwxr-xr-x root /usr/lib/skep/containerd\n",
		"-rwxr-xr-x root /usr/lib/skep/containerd-shim-runc-v2\n",
		"-rwxr-xr-x root /usr/lib/skep/ctl\n",
		"-rwxr-xr-x root /usr/lib/skep/runc\n",
		"-rwxr-xr-x root /usr/lib/skep/skep-restic\n",
		"-rwxr-xr-x root /usr/lib/skep/skep-verify\n",
		"-rw-r--r-- root /usr/lib/systemd/system/skep.service\n",
		"-rw-r----- root /etc/default/skep\n",
		"drwx------ root /var/lib/skep\n")
	s.Must("d1", "dpkg-query -W -f '${Recommends}' skep", "nftables (>= 0.9.8)")
	if changed := s.Must("d1", "dpkg --verify skep"); changed != "" {
		s.Errorf("installed files differ from the package:\n%s", changed)
	}
	s.Must("d1", "readlink /etc/systemd/system/multi-user.target.wants/skep.service", "/lib/systemd/system/skep.service\n")
	// Systemd never gives up starting the daemon. It ignores this setting outside the section Unit.
	s.Must("d1", `sed '/^\[Service]/,$d' /usr/lib/systemd/system/skep.service`, "\nStartLimitIntervalSec=0\n")
	s.MustExit("d1", "systemctl is-active skep || exit 1", 1)
	nothingRuns(s)
}

// nothingRuns checks that no program of the package runs.
func nothingRuns(s *fixture.Stage) {
	s.Helper()
	s.MustExit("d1", "ls -l /proc/*/exe 2>/dev/null | grep /usr/lib/skep/", 1)
}

func checkPrograms(s *fixture.Stage) {
	version := strings.TrimSpace(s.Must("d1", "ctl version --format '{{.Client.Version}}'"))
	if version == "" || version == laterVersion {
		s.Errorf("ctl reports the version %q, want that of the first package", version)
	}
	s.Must("d1", "systemd-analyze verify /usr/lib/systemd/system/skep.service")
	s.Must("d1", "for f in /usr/share/man/man[18]/ctl*.gz; do zcat $f | mandoc -T ascii >/tmp/page && [ $(wc -l </tmp/page) -gt 9 ] || { echo $f; exit 1; }; done")
	s.Must("d1", "zcat /usr/share/man/man8/ctl-daemon.8.gz | mandoc -T ascii | col -b", "--state-dir", version)
	s.Must("d1", "zcat /usr/share/man/man1/ctl-service-create.1.gz | mandoc -T ascii | col -b", "--replicas")
	s.Must("d1", "zcat /usr/share/doc/skep/changelog.gz", "# Changelog")
	s.Must("d1", "ctl metrics alerts | cmp - /usr/share/skep/alerts.yml && ctl metrics dashboard | cmp - /usr/share/skep/dashboard.json")
	s.Must("d1", "zcat /usr/share/doc/skep/changelog.Debian.gz", "skep (")
	s.Must("d1", `bash -c '. /usr/share/bash-completion/completions/ctl; complete -p ctl'`, "-F _ctl ctl")
	s.Must("d1", `HOME=/tmp zsh -fc 'autoload -Uz compinit; compinit -u -D; autoload +X _ctl; print $_comps[ctl]; whence -w _ctl'`, "_ctl\n_ctl: function\n")
	s.Must("d1", `HOME=/tmp fish -c 'complete -C "ctl swarm in"'`, "init\t")
}

// listContainerProcesses prints the processes of the containers in the test's service.
const listContainerProcesses = `grep -zlx '1[d]' /proc/[0-9]*/cmdline | tr '\n' ' '`

func containerProcesses(s *fixture.Stage) string {
	s.Helper()
	return s.Must("d1", listContainerProcesses)
}

func startSwarm(s *fixture.Stage) {
	s.Must("d1", "systemctl start skep")
	s.Until("d1", "ctl info", "Swarm: inactive")
	s.Must("d1", "ls -l /proc/$(cat /run/skep.main)/exe", "/usr/lib/skep/ctl\n")
	s.Must("d1", "ctl swarm init")
	s.Must("d1", "ip address add fd99::1/64 dev eth0 nodad")
	s.Must("d1", "ctl swarm update --data-path-encryption off && ctl network create --ipv6 shop")
	s.Must("d1", "ctl service create --name idle --network shop --replicas 2 --stop-grace-period 1s --restart-delay 500ms --update-monitor 1s alpine sh -c 'trap \"exit 0\" TERM; sleep 1d & wait'", "Service converged")
	s.Must("d1", "ls -l /proc/*/exe 2>/dev/null", "/usr/lib/skep/containerd\n", "/usr/lib/skep/containerd-shim-runc-v2\n")
	s.Must("d1", "nft list table ip skep")
	s.Until("d1", "nft list table ip6 skep && cat "+forwardingIPv6, "\n1\n")
	s.Must("d1", `nft 'table ip filter { chain FORWARD { type filter hook forward priority filter; policy drop; iifname "docker0" accept; }; }'`)
	s.Until("d1", listForeignRules, `iifname "skep0"`)
	s.Must("d1", "iptables-legacy -A FORWARD -j REJECT")
	s.Until("d1", "iptables-legacy -S FORWARD", "-i skep0")
}

// forwardingIPv6 says whether the host forwards IPv6 packets.
const forwardingIPv6 = "/proc/sys/net/ipv6/conf/all/forwarding"

// listForeignRules prints the rules of another firewall that drops forwarded packets.
const listForeignRules = "nft list chain ip filter FORWARD"

// listDNSServers prints the processes that answer the containers' DNS queries.
const listDNSServers = `pgrep -fx '/usr/lib/skep/ctl dns-server .*'`

// containerdProgram prints the file from which containerd runs. " (deleted)" follows if an upgrade has replaced it.
const containerdProgram = "readlink /proc/$(cat /run/skep/containerd/containerd.pid)/exe"

const tasks = "ctl service ps -q --no-trunc --filter desired-state=running idle | sort"

func upgrade(s *fixture.Stage) {
	was, ran, server := s.Must("d1", tasks), containerProcesses(s), s.Must("d1", listDNSServers)
	s.Must("d1", `sed -i 's/^SKEP_FLAGS=.*/SKEP_FLAGS="--log-level debug"/' /etc/default/skep`)
	s.Must("d1", "dpkg -i /run/skep-lab/host/second.deb", "Unpacking skep (99.0.0~rc1-1) over (")
	s.Until("d1", "ctl version --format '{{.Server.Version}}'", laterVersion)
	s.Must("d1", "tr '\\0' ' ' </proc/$(cat /run/skep.main)/cmdline", "/usr/bin/ctl daemon --log-level debug ")
	s.Until("d1", containerdProgram, "/usr/lib/skep/containerd\n")
	s.Until("d1", "ctl service ls", "2/2")
	if now := s.Must("d1", tasks); now != was {
		s.Errorf("tasks after the upgrade:\n%swant the same as before:\n%s", now, was)
	}
	if now := containerProcesses(s); now != ran || len(strings.Fields(ran)) != 2 {
		s.Errorf("containers after the upgrade are processes %q, want the same two as before: %q", now, ran)
	}
	s.Until("d1", fmt.Sprintf(`now=$(%s); [ $(echo $now | wc -w) = 1 ] && [ $now != %s ] && echo replaced`, listDNSServers, strings.TrimSpace(server)), "replaced")
	// The daemon controls the containers that it found after the restart.
	s.Must("d1", "ctl service scale idle=1", "Service converged")
	s.Until("d1", "[ $("+listContainerProcesses+" | wc -w) -lt 2 ] && echo stopped", "stopped")
	if now := strings.Fields(containerProcesses(s)); len(now) != 1 || !strings.Contains(ran, now[0]) {
		s.Errorf("after scaling to 1, containers are processes %q, want one of %q", now, ran)
	}
}

func remove(s *fixture.Stage) {
	s.Must("d1", "dpkg -r skep", "its node is kept in /var/lib/skep")
	nothingRuns(s)
	if left := containerProcesses(s); left != "" {
		s.Errorf("containers still run as processes %q", left)
	}
	s.MustExit("d1", "grep -E ' /(run|var/lib)/skep/' /proc/self/mounts", 1)
	s.MustExit("d1", "ls -d /sys/fs/cgroup/skep /sys/fs/cgroup/*/skep 2>/dev/null", 2)
	s.MustExit("d1", "nft list ruleset | grep skep", 1)
	s.MustExit("d1", "iptables-legacy -S FORWARD | grep skep", 1)
	s.Must("d1", "cat "+forwardingIPv6, "0\n")
	if rules := s.Must("d1", listForeignRules, "docker0"); strings.Contains(rules, "skep") {
		s.Errorf("another firewall still has rules for containers:\n%s", rules)
	}
	s.MustExit("d1", "ip link show skep0", 1)
	s.MustExit("d1", "command -v ctl", 127)
	s.Must("d1", "stat -c '%A %n' /var/lib/skep /var/lib/skep/keys/identity.json", "drwx------ /var/lib/skep\n", "-rw------- /var/lib/skep/keys/identity.json\n")
	s.Must("d1", "cat /etc/default/skep", `SKEP_FLAGS="--log-level debug"`)
	s.Must("d1", "tail -n 3 /run/systemctl.log", "stop skep.service\n")
}

func reinstall(s *fixture.Stage) {
	s.Must("d1", "dpkg -i /run/skep-lab/host/second.deb", "the daemon starts when the host does. To start it now:")
	s.Must("d1", "systemctl disable skep && dpkg -i /run/skep-lab/host/second.deb", "the daemon is disabled, and does not start with the host. To start it now:")
	s.Must("d1", "systemctl reenable skep")
	s.Must("d1", "systemctl start skep")
	s.Until("d1", listContainerProcesses, "/proc/")
	s.Until("d1", "ctl node ls", "Ready")
	if now := strings.Fields(containerProcesses(s)); len(now) != 1 {
		s.Errorf("containers run as processes %q, want one", now)
	}
}

func purge(s *fixture.Stage) {
	s.Must("d1", "ctl volume create db && echo row >/var/lib/skep/volumes/db/_data/table")
	s.Must("d1", "dpkg -P skep", "deleting this node: keys, certificate, swarm state and images in /var/lib/skep, task logs in /var/log/skep",
		"the volumes are kept in /var/lib/skep/volumes")
	nothingRuns(s)
	s.Must("d1", "grep row /var/lib/skep/volumes/db/_data/table && rm -r /var/lib/skep/volumes && rmdir /var/lib/skep")
	if left := s.Must("d1", `find /etc /var/lib /run/skep /run/containerd -xdev -name '*skep*' 2>/dev/null || true; find /run/over/usr/upper -type f -not -name systemctl`); left != "" {
		s.Errorf("left behind:\n%s", left)
	}
	s.MustExit("d1", "dpkg-query -W skep", 1, "no packages found")
}

// purgeBesideContainers purges the package while a process runs that looks like the shim of
// a container in another containerd. Without runc's state, nobody could stop that container.
func purgeBesideContainers(s *fixture.Stage) {
	s.Must("d1", "dpkg -i /run/skep-lab/host/second.deb")
	s.Must("d1", "mkdir -p /var/lib/skep/keys /run/containerd/runc/skep/x && echo kept >/run/containerd/runc/skep/x/state.json")
	s.Must("d1", "sh -c 'sleep 1d; :' containerd-shim-runc-v2 -namespace skep -id x </dev/null >/dev/null 2>&1 &")
	s.Must("d1", "dpkg -P skep", `containers of the node still run in another containerd; "ctr --namespace skep task ls" lists them`)
	s.Must("d1", "cat /run/containerd/runc/skep/x/state.json", "kept\n")
}
